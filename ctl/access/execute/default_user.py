"""Sets the default user's password, and sets it back. Setting requirepass replaces all of its passwords."""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from ctl.access.plan.passwords import DEFAULT
from ctl.changes.plan.change import Configure, Step
from ctl.core.execute.connect.fleet import Credentials, Fleet, as_ctl_errors
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.users import users_of
from ctl.inspection import parse_config
from ctl.settings.plan import rules_for
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import ReplyError


def login_during(steps: Iterable[Step], own: Credentials) -> Credentials:
    """A login for all nodes, however many of them these steps have given another requirepass."""
    passwords = [
        values["requirepass"]
        for step in steps
        if isinstance(step, Configure) and "requirepass" in step.values
        for values in (step.values, *step.before.values())
    ]
    known = [each for each in dict.fromkeys([own.password, *passwords]) if each]
    if not (passwords and known) or own.user not in (None, DEFAULT):
        return own
    # A user without a password accepts any, but only if AUTH names the user.
    return replace(own, user=DEFAULT, password=known[0], fallbacks=tuple(known[1:]))


async def password_rules(fleet: Fleet, node: Address) -> str:
    """The ACL rules that restore the present passwords; empty if ACL LIST is denied. Raises CtlError."""
    if not (users := await users_of(fleet, node)):
        return ""
    rules = (rule for rule in users[DEFAULT].split() if rule == "nopass" or rule.startswith("#"))
    return " ".join(["resetpass", *rules])


async def replaced_rules(
    fleet: Fleet,
    snapshot: ClusterSnapshot,
    current: Mapping[str, Mapping[str, str]],
    values: Mapping[str, str],
) -> set[str]:
    """The `password_rules` that setting `values` would end. `current` is CONFIG GET by node id."""
    if "requirepass" not in values:
        return set()
    found = {
        await password_rules(fleet, view.address)
        or rules_for(current[view.myself.node_id].get("requirepass", ""))
        for view in snapshot.views
    }
    return found - {rules_for(values["requirepass"])}


async def set_password(fleet: Fleet, node: Address, requirepass: str, rules: str = "") -> None:
    """Sets requirepass, and at the same moment the `rules` of `password_rules`, if any. Raises CtlError."""
    rules = rules or rules_for(requirepass)
    directive, user = (
        ("CONFIG", "SET", "requirepass", requirepass),
        ("ACL", "SETUSER", DEFAULT, *rules.split()),
    )
    with as_ctl_errors():
        try:
            if rules == rules_for(requirepass):
                await fleet.call(node, *directive)
                if await password_rules(fleet, node) not in ("", rules):  # an unchanged value has no effect
                    await fleet.call(node, *user)
                return
            setting = parse_config(await fleet.call(node, "CONFIG", "GET", "requirepass"))
            if setting == {"requirepass": requirepass} and await password_rules(fleet, node) == rules:
                return  # ACL SETUSER may be denied
            client = await fleet.client(node)
            await client.call("MULTI")  # if this is refused, the rest must not run
            *queued, results = await client.pipeline([directive, user, ("EXEC",)])
            for reply in (*queued, *(results if isinstance(results, list) else [results])):
                if isinstance(reply, ReplyError):
                    raise reply
        except ReplyError as error:
            raise refused(node, "the default user's password", error) from error
