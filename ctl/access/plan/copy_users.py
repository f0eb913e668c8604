"""What a joining node gets from the existing members: their ACL users.

If the members already differ, only the operator knows which is right, so the difference is reported and not
copied. A node that ctl did not start keeps its own settings, except those of the durable mode and those
that the cluster shares. Its differences are reported too.
"""

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ctl.core.plan.engines import is_supported_shoal
from ctl.health.plan.findings.drift import OWN, SECRET, config_drift, function_drift, is_alias, user_drift
from ctl.inspection import Inspection, NodeFacts
from ctl.roles.plan.durable import inherited_directives
from ctl.snapshot import Member, NodeView, server_name

EMPTY = '""'
SHARED = re.compile(
    r"""maxmemory(-policy)? | cluster-((node|machine)-timeout|require-full-coverage|allow-.*)
    | append(only|fsync) | min-replicas-.* | requirepass | masterauth | masteruser
    | notify-keyspace-events | proto-max-bulk-len | timeout""",
    re.VERBOSE,
)
WHERE = "`ctl cluster check` says where"


class Settings(NamedTuple):
    """A node's server and version, and its reply to CONFIG GET *; that is empty if it gave none."""

    server: str
    values: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class UsersToCopy:
    """The ACL users for a joining node.

    `users` are to be copied to the node; `added` are those that it lacks entirely. `unsure` are the users
    that differ between members. `risks` are sentences.
    """

    users: tuple[str, ...]
    added: tuple[str, ...]
    unsure: tuple[str, ...]
    risks: tuple[str, ...]


def plan_user_copy(inspection: Inspection, view: NodeView | None) -> UsersToCopy:
    """Chooses the users to copy to a joining node.

    `view` is that of the joining node, whose facts are in `inspection`; None if it is yet to be started.
    """
    newcomer = view.myself.node_id if view else ""
    members = [member for member in inspection.snapshot.members if member.node_id != newcomer]
    same, unsure = _compared(inspection, members, lambda facts: facts.users)
    facts = inspection.facts.get(newcomer)
    has = (facts.users if facts else None) or {}
    state = next(filter(None, (inspection.facts_of(member).shared for member in members)), None)
    taken: set[str] = set()
    if view and is_supported_shoal(server_name(view.info)) and state and state.is_in_force:
        same, unsure, has = {}, [], {}  # the node takes the cluster's users by itself
        taken = {"requirepass", "masterauth", *(name for kind, name in state.entries if kind == "directive")}
    owners = [member for member in members if member.line.slots]
    shared, libraries = _compared(inspection, owners, lambda facts: facts.functions)
    extra = sorted({*((facts.functions if facts else None) or ())} - {*shared, *libraries})
    own = sorted(has.keys() - same.keys() - {*unsure})
    risks = [
        f"ACL users that differ between nodes are not copied: {_list(unsure)}; {WHERE}.",
        f"Function libraries that differ between primaries are not copied: {_list(libraries)}; {WHERE}.",
        f"It has ACL users that the others lack: {_list(own)}.",
        f"It has function libraries that the others lack, and loses them as a replica: {_list(extra)}.",
    ]
    present = [risk for risk, names in zip(risks, (unsure, libraries, own, extra), strict=True) if names]
    others = [Settings(member.server, inspection.facts_of(member).config or {}) for member in members]
    drift = (
        [*other_settings(others, Settings(server_name(view.info), facts.config or {}), taken)]
        if view and facts
        else [found.text for found in config_drift(inspection) if found.is_problem]
    )
    return UsersToCopy(
        users=tuple(name for name, digest in same.items() if has.get(name) != digest),
        added=tuple(name for name in same if name not in has),
        unsure=tuple(unsure),
        risks=(*present, *(f"{text}." for text in drift)),
    )


def differences(inspection: Inspection) -> list[str]:
    """Sentences about users, functions and important settings that differ between nodes."""
    found = (*user_drift(inspection), *function_drift(inspection), *config_drift(inspection))
    return [f"{each.text}." for each in found if each.is_problem]


def other_settings(others: Sequence[Settings], own: Settings, taken: Container[str] = ()) -> Iterator[str]:
    """Phrases about the settings of a joining node that no member has, except those `taken` from the
    cluster. Members that gave none do not count.

    Defaults differ between servers, so only the important settings are compared with those of another kind.
    """
    known = [each for each in others if each.values]
    if not (known and own.values):
        yield "Its settings cannot be compared with the others', because CONFIG GET is refused"
        return
    alike = [each.values for each in known if each.server == own.server]
    everyone = [each.values for each in known]
    inherited, minor = inherited_directives(everyone, own.values), []
    for name, value in sorted(own.values.items()):
        is_important = SHARED.fullmatch(name)
        theirs = sorted({each[name] for each in (everyone if is_important else alike) if name in each})
        if not theirs or value in theirs or name in inherited or name in taken or OWN.fullmatch(name):
            continue
        if not is_important:
            minor += [] if is_alias(name, own.values) else [name]
        elif SECRET.fullmatch(name):
            yield f"{name} differs from the other nodes"
        else:
            shown = " or ".join(each or EMPTY for each in theirs)
            yield f"{name} is {value or EMPTY} there, and {shown} on the others"
    if minor:
        yield f"These settings differ from the other nodes', and are not copied: {_list(minor)}"


def _compared(
    inspection: Inspection, members: Iterable[Member], pick: Callable[[NodeFacts], Mapping[str, str] | None]
) -> tuple[dict[str, str], list[str]]:
    """The digests, by name, on which all reporting members agree, and the names on which they differ."""
    reported = [named for member in members if (named := pick(inspection.facts_of(member))) is not None]
    names = sorted({name for named in reported for name in named})
    same = {name: reported[0][name] for name in names if len({named.get(name) for named in reported}) == 1}
    return same, [name for name in names if name not in same]


def _list(names: Iterable[str]) -> str:
    return ", ".join(names)
