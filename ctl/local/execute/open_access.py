"""Finds local nodes that need no password although ctl has one: ACL rules override `requirepass`."""

import secrets
from collections.abc import Iterable

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.plan.steps import Note, OnEvent
from ctl.errors import CtlError, UnreachableError
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

OPEN = "Clients can connect without a password, because the user default has none."
PROBE_TIMEOUT_S = 30.0


async def require_password(cluster: LocalCluster, on_event: OnEvent) -> None:
    """Raises CtlError if the default user's password has no effect.

    With another user's login, an open default user may be intended, so that gets only a note.
    """
    if not await is_open_despite_password(cluster.credentials, map(cluster.address, cluster.servers)):
        return
    if cluster.credentials.user in (None, "default"):
        raise CtlError(
            "the password has no effect: the nodes accept clients without it",
            "ACL rules override requirepass. Put `user default on >PASSWORD ~* &* +@all` among them.",
        )
    on_event(Note(f"{OPEN} To prevent that, give it one in the ACL rules, or turn it off."))


async def is_open_despite_password(login: Credentials, nodes: Iterable[Address]) -> bool:
    """Whether ctl has a password, and yet one of `nodes` needs none. Raises UnreachableError."""
    if not login.password:
        return False
    async with Fleet(Credentials(tls=login.tls), timeout_s=PROBE_TIMEOUT_S) as fleet:
        return True in [await is_open(fleet, node) for node in nodes]


async def is_open(anonymous: Fleet, node: Address) -> bool:
    """Whether the node needs no password.

    A certificate can make PING pass, so AUTH decides. PING comes first to spare the ACL log.
    """
    if await _refusal(anonymous, node, "PING") == "NOAUTH":
        return False
    return await _refusal(anonymous, node, "AUTH", "default", secrets.token_hex()) != "WRONGPASS"


async def _refusal(fleet: Fleet, node: Address, *command: str) -> str | None:
    try:
        await fleet.call(node.expecting(None), *command)
    except ReplyError as error:
        return error.code
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return None
