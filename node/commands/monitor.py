"""MONITOR: see node.observe.monitor."""

from __future__ import annotations

from node.base.errors import CommandError
from node.observe.monitor import Monitors
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, command
from node.resp.encode import OK
from node.client.call import Call


@command(
    b"MONITOR", arity=1, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE,
    needs=Monitors,
)  # fmt: skip
def monitor(monitors: Monitors, call: Call, _argv: list[bytes]) -> bytes:
    """Streams every command that the server runs."""
    session = call.session
    if session.deny_blocking:
        raise CommandError(b"ERR MONITOR isn't allowed for DENY BLOCKING client")
    if session.monitors or session.is_replica:
        return b""
    monitors.add(session)
    return OK
