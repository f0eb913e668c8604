"""WATCH, MULTI and EXEC on the node that owns the keys.

MULTI comes before any key is known, so it starts on any node. A redirection means that nothing has run: the
transaction is discarded there and queued again at the target. A WATCH cannot be carried over like that.

A transaction that cannot go on stays open, and refuses all commands up to EXEC or DISCARD. Otherwise they
would run on their own.
"""

from __future__ import annotations

from contextlib import suppress

from ctl.execute.redirects import REDIRECTS, REDIRECTS_MAX, Redirect
from ctl.shell.execute.connections import SETTINGS, Connection, Value, not_run, unconfirmed
from ctl.shell.execute.router import Request, Retries, Router
from ctl.shell.plan.table import Argv
from node.resp.client import LinkError, ReplyError

_SPREAD = "CROSSSLOT the keys of the transaction are on different nodes, or their slot has moved"
_ABORTED = "EXECABORT Transaction discarded because of previous errors."


class Transaction:
    """Its methods return a reply, or raise ReplyError."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self.reset()

    def reset(self) -> None:
        self.is_open = False
        self.is_watching = False
        self._has_errors = False
        self._connection: Connection | None = None
        self._queued: list[Request] = []

    @property
    def selected(self) -> bytes | None:
        """The argument of the last SELECT that is queued."""
        return next((argv[-1] for spec, argv in reversed(self._queued) if spec.name == "select"), None)

    def mark_incomplete(self) -> None:
        """Notes that a command was not sent, since an open transaction must not run without it."""
        self._has_errors |= self.is_open

    async def watch(self, request: Request) -> Value:
        if self.is_watching:
            return await self._send(request.argv)
        reply, connection = await self._router.deliver(request)
        if not isinstance(reply, ReplyError):
            self._connection, self.is_watching = connection, True
        return reply

    async def begin(self, request: Request) -> Value:
        self.is_open = True
        if self.is_watching:
            reply = await self._send(request.argv)
        else:
            reply, self._connection = await self._router.deliver(request)
        if isinstance(reply, ReplyError):
            await self._abandon()
        return reply

    async def queue(self, request: Request) -> Value:
        reply = await self._send(request.argv)
        if not isinstance(reply, ReplyError):
            self._queued.append(request)
        elif request.spec.name not in ("multi", "watch"):
            self._has_errors = True
        return reply

    async def commit(self) -> Value:
        if self._has_errors or self._connection is None:
            await self.discard()
            return ReplyError(_ABORTED)
        try:
            replies = await self._send([b"EXEC"])
            if isinstance(replies, ReplyError):
                await self.discard()  # some refusals leave it open
            elif replies is not None:
                for (spec, argv), reply in zip(self._queued, replies, strict=False):
                    self._router.note_write(spec, self._connection)
                    if spec.name in SETTINGS and not isinstance(reply, ReplyError):
                        self._router.pool.remember(spec.name, argv, self._connection)
            return replies
        finally:
            self.reset()

    async def discard(self) -> Value:
        """DISCARD, or UNWATCH before MULTI."""
        try:
            await self._leave()
        finally:
            self.reset()
        return b"OK"

    async def _abandon(self) -> None:
        """Makes the transaction fail."""
        if self._connection is not None:
            await self._connection.aclose()
        self._connection = None

    async def _leave(self) -> None:
        """Returns the connection to its normal state, or else closes it."""
        try:
            with suppress(LinkError):
                ending = [b"DISCARD" if self.is_open else b"UNWATCH"]
                if (
                    self._connection
                    and self._connection.is_idle
                    and await self._connection.call(ending) == [b"OK"]
                ):
                    self._connection = None
        finally:
            await self._abandon()

    async def _send(self, argv: Argv) -> Value:
        if self._connection is None:
            raise ReplyError(
                f"ERR the transaction has failed; {'DISCARD' if self.is_open else 'UNWATCH'} ends it"
            )
        try:
            for _ in range(REDIRECTS_MAX):
                reply = await self._call(self._connection, argv)
                redirect = self._router.redirect_in(self._connection.node, reply)
                if redirect is None:
                    return reply
                if self.is_watching:
                    break
                await self._move(redirect)
            raise ReplyError(_SPREAD)
        except BaseException:
            await self._abandon()
            raise

    async def _call(self, connection: Connection, argv: Argv) -> Value:
        router, node = self._router, connection.node
        if not await connection.is_usable() or (router.fails_over and router.topology.has_failed(node)):
            raise not_run(f"{node}: the connection was lost, and the transaction with it")
        try:
            if argv[0].upper() in (b"MULTI", b"WATCH"):
                await router.pool.configure(connection)  # SELECT may have followed WATCH
            return (await connection.call(argv))[0]
        except LinkError as error:
            raise (unconfirmed if argv == [b"EXEC"] else not_run)(error) from error

    async def _move(self, redirect: Redirect) -> None:
        await self._leave()
        retries = Retries(self._router)
        while self._connection is None:
            try:
                self._connection = await self._router.pool.get(redirect.target)
            except LinkError as error:
                await retries.pause(error)
                redirect = redirect._replace(target=self._router.node_for(redirect.slot), is_ask=False)
        try:
            # Two steps: if MULTI were refused, commands sent along with it would run at once.
            begin = [[b"ASKING"]] * redirect.is_ask + [[b"MULTI"]]
            for commands in (begin, [argv for _, argv in self._queued]):
                for reply in await self._connection.call(*commands):
                    if isinstance(reply, ReplyError):
                        raise ReplyError(_SPREAD) if reply.code in REDIRECTS else reply
        except LinkError as error:
            raise not_run(error) from error
