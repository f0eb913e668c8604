"""The default user's passwords. Setting requirepass replaces them all, and so does setting it back."""

from __future__ import annotations

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, as_ctl_errors
from ctl.execute.users import users_of
from ctl.plan.passwords import DEFAULT
from ctl.snapshot import Address


async def password_rules(fleet: Fleet, node: Address) -> str:
    """The ACL rules that restore the present passwords; empty if ACL LIST is denied. Raises CtlError."""
    if not (users := await users_of(fleet, node)):
        return ""
    rules = (rule for rule in users[DEFAULT].split() if rule == "nopass" or rule.startswith("#"))
    return " ".join(["resetpass", *rules])


async def restore_passwords(fleet: Fleet, node: Address, rules: str) -> None:
    """Applies the result of `password_rules`. Raises CtlError."""
    if not rules:
        return
    with as_ctl_errors():  # a refusal does not matter if nothing has changed
        await fleet.pipeline(node, [("ACL", "SETUSER", DEFAULT, *rules.split())])
    if await password_rules(fleet, node) != rules:
        raise CtlError(f"the default user of {node} has lost its passwords", "ctl's user needs ACL SETUSER.")
