"""Registers the handlers that serve commands for the whole cluster.

A command that declares `route=Route.SESSION` (`node.registry.spec`) has its handler in any file of
`node.proxy.commands`:

    @gathers(b"DBSIZE")
    async def _dbsize(cluster: Cluster, argv: list[bytes]) -> bytes: ...

A handler that needs the session, or lets the command run at this node too, uses `serves` instead.
"""

from collections.abc import Callable
from functools import partial
from typing import TypeVar

from node.proxy.sessions.gathering import Gather
from node.proxy.sessions.session import HANDLERS, IN_TRANSACTION, Plan, Serve, Session
from node.registry.command import Command

ServeT = TypeVar("ServeT", bound=Serve)
GatherT = TypeVar("GatherT", bound=Gather)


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
