"""WATCH, MULTI and EXEC on the node that owns the keys, or on the proxy port if they are in several slots.

MULTI comes before any key is known, so it starts on any node. A redirection means that nothing has run: the
transaction is discarded there and queued again at the target. It moves to the proxy port in the same way, and
only if it must, since that port refuses SELECT and other commands after MULTI.

A WATCH cannot be carried over like that. So a standby connection to the proxy port watches the same keys.

A transaction that cannot go on stays open, and refuses all commands up to EXEC or DISCARD. Otherwise they
would run on their own.
"""

from contextlib import suppress

from ctl.core.execute.connect.redirects import REDIRECTS, REDIRECTS_MAX, Redirect
from ctl.shell.execute.connections import SETTINGS, Connection, Value, not_run, unconfirmed
from ctl.shell.execute.proxy import NoProxyError
from ctl.shell.execute.router import Request, Retries, Router
from ctl.shell.plan.table import Argv
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

_UNWATCHED = "none has watched its keys: start again with WATCH"
_ABORTED = "EXECABORT Transaction discarded because of previous errors."
_SPLIT = "TRYAGAIN the slot is moving, and some keys may still be on %s; the transaction did not run"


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
        self._standby: Connection | None = None
        self._asked_by: Address | None = None
        self._watched_slot: int | None = None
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
            reply = await self._send(request.argv)
        else:
            reply, connection = await self._router.deliver(request)
            if self._router.needs_proxy("watch", reply):
                reply, connection = await self._router.deliver(request, by_proxy=True)
            if isinstance(reply, ReplyError):
                return reply
            self._connection, self.is_watching = connection, True
            self._watched_slot = self._router.slot_of(request)
            if self._router.is_sharded and self._router.proxy.is_due and not connection.proxied_by:
                with suppress(ReplyError):
                    self._standby = await self._router.proxy.connect()
        if self._standby and not isinstance(reply, ReplyError):
            await self._watch_on(self._standby, request.argv)
        return reply

    async def _watch_on(self, standby: Connection, argv: Argv) -> None:
        """A standby that has missed a key is given up. That matters only if the transaction needs it."""
        self._standby = None
        try:
            with suppress(ReplyError):
                if await self._call(standby, argv) == b"OK":
                    self._standby = standby
        finally:
            if self._standby is None:
                await standby.aclose()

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
            await self._end()

    async def discard(self) -> Value:
        """DISCARD, or UNWATCH before MULTI."""
        try:
            await self._leave()
        finally:
            await self._end()
        return b"OK"

    async def _end(self) -> None:
        standby = self._standby
        self.reset()
        await _release(standby, b"UNWATCH")

    async def _abandon(self) -> None:
        """Makes the transaction fail."""
        if self._connection is not None:
            await self._connection.aclose()
        self._connection = None

    async def _leave(self) -> None:
        connection, self._connection, self._asked_by = self._connection, None, None
        await _release(connection, b"DISCARD" if self.is_open else b"UNWATCH")

    async def _send(self, argv: Argv) -> Value:
        if self._connection is None:
            raise ReplyError(
                f"ERR the transaction has failed; {'DISCARD' if self.is_open else 'UNWATCH'} ends it"
            )
        try:
            for _ in range(REDIRECTS_MAX):
                for request in self._queued if argv == [b"EXEC"] else ():  # only now is the node certain
                    self._router.require_confined(request, self._connection, selects=bool(self.selected))
                if argv == [b"EXEC"] and self._asked_by and self._asked_by != self._connection.node:
                    await self._require_keys_moved(self._asked_by, self._connection.node)
                reply = await self._call(self._connection, argv)
                if self._connection.proxied_by:
                    return reply
                if self._router.needs_proxy(argv[0].lower().decode(errors="replace"), reply):
                    break
                redirect = self._router.redirect_in(self._connection.node, reply)
                if redirect is None:
                    return reply
                if self.is_watching and argv == [b"EXEC"]:
                    raise ReplyError("CROSSSLOT the slot of the transaction has moved since WATCH")
                if redirect.slot == self._watched_slot and not self._standby:
                    raise ReplyError("CROSSSLOT the slot of the watched keys is moving, or has moved")
                source = self._connection.node
                if self.is_watching or not await self._move(redirect):
                    break
                if redirect.is_ask and argv != [b"EXEC"]:  # the reply to EXEC covers all keys
                    self._asked_by = source
            return await self._call(await self._move_to_proxy(), argv)
        except BaseException:
            await self._abandon()
            raise

    async def _call(self, connection: Connection, argv: Argv) -> Value:
        router, node = self._router, connection.proxied_by or connection.node
        if not await connection.is_usable() or (router.fails_over and router.topology.has_failed(node)):
            raise not_run(f"{node}: the connection was lost, and the transaction with it")
        try:
            if argv[0].upper() in (b"MULTI", b"WATCH"):
                await router.pool.configure(connection)  # SELECT may have followed WATCH
            return (await connection.call(argv))[0]
        except LinkError as error:
            raise (unconfirmed if argv == [b"EXEC"] else not_run)(error) from error

    async def _move(self, redirect: Redirect) -> bool:
        """Returns whether the target serves the keys that are queued."""
        await self._leave()
        retries = Retries(self._router)
        while self._connection is None:
            try:
                self._connection = await self._router.pool.get(redirect.target)
            except LinkError as error:
                await retries.pause(error)
                redirect = redirect._replace(target=self._router.node_for(redirect.slot), is_ask=False)
        return await self._queue_again(self._connection, asking=redirect.is_ask)

    async def _require_keys_moved(self, owner: Address, importer: Address) -> None:
        """ASK covers one command, and the importer may have a stale copy of another's key. So the owner must
        redirect them all. It cannot vouch for keys after a SELECT, which it only queues.
        """
        connection = None
        try:
            connection = await self._router.pool.get(owner)
            if isinstance(refusal := (await connection.call([b"MULTI"]))[0], ReplyError):
                raise refusal
            replies = await connection.call(*(argv for _, argv in self._queued))
        except LinkError as error:
            raise not_run(error) from error
        finally:
            await _release(connection, b"DISCARD")
        for (spec, argv), reply in zip(self._queued, replies, strict=True):
            redirect = self._router.redirect_in(owner, reply)
            runs_anywhere = spec.is_known and spec.name != "select" and spec.first_key(argv) is None
            if not (redirect.target == importer if redirect else runs_anywhere):
                raise ReplyError(_SPLIT % str(owner))

    async def _move_to_proxy(self) -> Connection:
        await self._leave()
        proxy = self._standby or await self._router.proxy.connect()
        if self.is_watching and proxy is not self._standby:
            raise NoProxyError(_UNWATCHED)
        self._connection, self._standby = proxy, None
        if self.is_open and not await self._queue_again(proxy, asking=False):
            raise NoProxyError("it has redirected a command")
        return proxy

    async def _queue_again(self, connection: Connection, *, asking: bool) -> bool:
        """Returns False if a command is redirected."""
        try:
            await self._router.pool.configure(connection)
            # Two steps: if MULTI were refused, commands sent along with it would run at once.
            for commands in ([[b"ASKING"]] * asking + [[b"MULTI"]], [argv for _, argv in self._queued]):
                for reply in await connection.call(*commands):
                    if isinstance(reply, ReplyError):
                        if reply.code in REDIRECTS:
                            return False
                        raise reply
        except LinkError as error:
            raise not_run(error) from error
        return True


async def _release(connection: Connection | None, ending: bytes) -> None:
    """Returns a connection to its normal state, or else closes it. A refused EXEC may have ended MULTI."""
    if connection is None:
        return
    reply = None
    try:
        with suppress(LinkError):
            if connection.is_idle:
                [reply] = await connection.call([ending])
    finally:
        if reply != b"OK" and not (isinstance(reply, ReplyError) and "without MULTI" in reply.text):
            await connection.aclose()
