"""Reads the installed changelog, and asks the nodes which of its conditions hold."""

from importlib.resources import files

from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import current_settings
from ctl.restarts.plan.changelog import FEATURES, MODULES, SEARCH, between, notices, parse
from ctl.snapshot import ClusterSnapshot, parse_info

_BUILT_IN_MODULES = (b"bf", b"ReJSON", b"search", b"timeseries", b"vectorset")


async def changelog_notices(fleet: Fleet, snapshot: ClusterSnapshot, target: str) -> tuple[str, ...]:
    """What to know before the nodes run `target`, such as `shoal 0.15.0`. Raises CtlError."""
    try:
        changelog = (files("ctl") / "CHANGELOG.md").read_text(encoding="utf-8")
    except OSError as error:
        return (f"Read CHANGELOG.md first; ctl cannot open its own copy: {error.strerror}.",)
    entries = between(parse(changelog), {member.server or "" for member in snapshot.members}, target)
    if not entries:
        return ()
    directives = {name for entry in entries for name in entry.conditions} - {*FEATURES}
    settings = await current_settings(fleet, snapshot, sorted(directives))
    holding = {name for each in settings.values() for name in each if each[name] not in ("", "0", "no")}
    return notices(entries, holding | await used_features(fleet, snapshot))


async def used_features(fleet: Fleet, snapshot: ClusterSnapshot) -> set[str]:
    """Those of SEARCH and MODULES that some node uses; both if one does not say."""
    used: set[str] = set()
    for answer in await call_each(
        fleet, [view.address for view in snapshot.views], ["INFO", SEARCH, MODULES]
    ):
        used |= _features(answer.reply) if isinstance(answer.reply, bytes) else {SEARCH, MODULES}
    return used


def _features(info: bytes) -> set[str]:
    modules = {each.partition(b",")[0] for each in info.split(b"module:name=")[1:]}
    has_index = parse_info(info.decode(errors="replace")).get("search_number_of_indexes", "0") != "0"
    return ({SEARCH} if has_index else set()) | ({MODULES} if modules - {*_BUILT_IN_MODULES} else set())
