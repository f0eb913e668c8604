"""The handlers that serve commands for the whole cluster, and the errors for commands that cannot be served.

A command that declares `route=Route.SESSION` (`node.registry.spec`) has its handler in any file of
`node.proxy.commands`:

    @gathers(b"DBSIZE")
    async def _dbsize(cluster: Cluster, argv: list[bytes]) -> bytes: ...

A handler that needs the session, or lets the command run at this node too, uses `serves` instead.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from node.base.errors import CommandError
from node.engine.core.crc16 import key_slot
from node.registry.command import Command
from node.registry.spec import Route

if TYPE_CHECKING:
    from node.proxy.sessions.gathering import Gather
    from node.proxy.sessions.session import Session

Work = Callable[[], Awaitable[bytes]]
Plan = tuple[Work | None, bool]
"""The work that the reply waits for, and whether the command runs at this node first."""
Serve = Callable[["Session", Command, list[bytes]], Plan]
ServeT = TypeVar("ServeT", bound=Serve)
GatherT = TypeVar("GatherT", bound="Gather")

HANDLERS: dict[bytes, Serve] = {}
IN_TRANSACTION: set[bytes] = set()  # the commands whose handlers also get requests that are to be queued
SPLIT = (Route.SPLIT_VALUES, Route.SPLIT_COUNTS, Route.SPLIT_PAIRS)
_SHOWN_BYTES = 64


def serves(*names: bytes, in_transaction: bool = False) -> Callable[[ServeT], ServeT]:
    """Registers the handler of these commands. It may raise CommandError."""

    def register(serve: ServeT) -> ServeT:
        IN_TRANSACTION.update(names if in_transaction else ())
        for name in names:
            if HANDLERS.setdefault(name, serve) is not serve:
                raise LookupError(f"{name.decode()} has two handlers for the proxy port")
        return serve

    return register


def gathers(*names: bytes) -> Callable[[GatherT], GatherT]:
    """Registers a coroutine that asks other nodes and returns the reply. It may raise PartFailedError."""

    def register(gather: GatherT) -> GatherT:
        @serves(*names)
        def serve(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
            if cmd.is_write:
                session.written.add_all()
            return partial(session.gather, gather, cmd, argv), False

        return gather

    return register


def refused(command: Command) -> CommandError:
    """Clients that probe for a cluster get the answer of a single server."""
    if command.spec.lacks_route:
        return CommandError(
            b"ERR '%b' has no keys, so a proxy port cannot tell where to run it. "
            b"Declare its route in the module, or use a node's own port." % command.title
        )
    if command.route == Route.CLUSTER_ONLY:
        return CommandError(b"ERR This instance has cluster support disabled")
    return CommandError(
        b"ERR '%b' concerns a single node, and is not available on a proxy port. "
        b"Use ctl, or the node's own port." % command.title
    )


def refused_in_transaction(command: Command) -> CommandError:
    hint = b", or use an unsharded database (SELECT 1)" if command.uses_database else b""
    return CommandError(
        b"ERR '%b' is not allowed in a transaction on a proxy port. Send it outside MULTI%b."
        % (command.title, hint)
    )


def across_slots(keys: list[bytes], *, needs_directive: bool) -> CommandError:
    """For keys of several slots. `needs_directive`: cluster-proxy-transactions would allow the request."""
    other = next((key for key in keys if key_slot(key) != key_slot(keys[0])), None)
    if other is None:
        return CommandError(b"CROSSSLOT The request needs two databases, which are in different slots")
    remedy = b"Set cluster-proxy-transactions to yes, give" if needs_directive else b"Give"
    return CommandError(
        b"CROSSSLOT '%b' and '%b' are in different slots, so nothing was done. "
        b"%b the keys the same hash tag, as in {user1}:name and {user1}:mail, "
        b"or use an unsharded database (SELECT 1)." % (keys[0][:_SHOWN_BYTES], other[:_SHOWN_BYTES], remedy)
    )
