"""MONITOR: see node.observe.monitor."""

from node.base.errors import CommandError
from node.client.client import Client
from node.observe.monitor import Monitors
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, command
from node.resp.encode import OK


@command(
    b"MONITOR", arity=1, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE,
    needs=Monitors, route=Route.ONE_NODE,
)  # fmt: skip
def monitor(monitors: Monitors, client: Client, _argv: list[bytes]) -> bytes:
    """Streams every command that the server runs."""
    if client.in_unit:
        raise CommandError(b"ERR MONITOR isn't allowed for DENY BLOCKING client")
    if client.monitors or client.is_replica:
        return b""
    monitors.add(client)
    return OK
