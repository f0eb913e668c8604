"""A session: what looks like one connection to one server, whatever is behind it."""

from collections.abc import Callable
from contextlib import suppress
from functools import cache

from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError, UnreachableError, UsageError
from ctl.roles.plan.failover import find_one
from ctl.shell.execute.connections import CONFINE, SETTINGS, Value, settings_in
from ctl.shell.execute.fanout import broadcast, key_by_key
from ctl.shell.execute.keyspace import on_all_keys
from ctl.shell.execute.proxy import KeysApartError, NoProxyError, SilentProxyError
from ctl.shell.execute.router import Request, Router
from ctl.shell.execute.subscriptions import STREAMS, Subscription
from ctl.shell.execute.transaction import Transaction
from ctl.shell.plan.policies import (
    BY_SLOT_NUMBER,
    CHOOSE_NODE,
    DATABASE_WIDE,
    ON_ALL_KEYS,
    SCRIPTS,
    SPLIT,
    WAITS,
    is_keyless_script,
    needs_node,
    policy_of,
)
from ctl.shell.plan.syntax import Manual
from ctl.shell.plan.table import Argv, Spec
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import ReplyError

_UNSUPPORTED = {
    **dict.fromkeys(("punsubscribe", "sunsubscribe", "unsubscribe"), "Ctrl-C ends a subscription"),
    CONFINE: "it confines scripts by itself, unless you choose a node",
    **dict.fromkeys(
        ("client|reply", "psync", "replconf", "script|debug", "sync"), "it needs one reply to each command"
    ),
}
_NOT_PIPELINED = {"exec", "multi", "reset", "shutdown", "unwatch", "watch"}.union(
    SETTINGS, STREAMS, WAITS, _UNSUPPORTED
)


class Session:
    """`show` gets the messages of subscriptions."""

    def __init__(self, router: Router, show: Callable[[Value], None]) -> None:
        self.router = router
        self.topology = router.topology
        self.transaction = Transaction(router)
        self._show = show
        self._warn_once = cache(router.notify)
        self._manual = Manual()

    async def start(self, *, node: str | None, db: int, resp3: bool) -> None:
        """Raises CtlError."""
        try:
            await self.topology.refresh()
        except UnreachableError:
            if not (node and await self.topology.outsider_called(node)):
                raise
        await self.pin(node)
        await self.topology.update()
        for is_wanted, command in ((resp3, "HELLO 3"), (db, f"SELECT {db}")):
            if is_wanted:
                reply = await self.execute(self.request(command.encode().split()))
                if isinstance(reply, ReplyError):
                    raise refused(self.router.node_for(None), command, reply)

    async def aclose(self) -> None:
        await self.router.pool.disconnect()
        await self.topology.aclose()

    async def pin(self, name: str | None) -> None:
        """Sends all commands to the node `name`; None ends that. Raises CtlError."""
        if self.transaction.is_open or self.transaction.is_watching:
            raise CtlError("cannot change nodes after MULTI or WATCH")
        if name is None:
            self.router.pinned = None
        elif seed := await self.topology.outsider_called(name):
            self.router.pinned = seed
        elif view := await self.topology.members():
            member = find_one(ClusterSnapshot((view,), {}), name)
            if member.address is None:
                raise CtlError(f"{name} has no known address")
            given = (seed for seed in self.topology.seeds if seed == member.address)
            self.router.pinned = next(given, member.address)  # a busy node cannot say who it is
        else:
            try:
                home = self.topology.home
                self.router.pinned = Address.parse(f"{home.host}:{name}" if name.isdecimal() else name)
            except ValueError as error:
                raise UsageError(str(error)) from None
        if CONFINE in self.router.pool.settings:
            self.router.prepare_for_scripts()

    async def manual(self) -> Manual:
        if not self._manual.has_syntax:
            await self.topology.update()
            names = [spec.title for spec in self.topology.table.specs.values()]
            self._manual = Manual(await self.topology.docs(), names)
        return self._manual

    def request(self, argv: Argv) -> Request:
        return Request(self.topology.table.find(argv), argv)

    def can_pipeline(self, request: Request) -> bool:
        spec = request.spec
        if self.transaction.is_open or spec.name in _NOT_PIPELINED or b"blocking" in spec.flags:
            return False
        return spec.has_one_key if self.router.is_sharded else spec.is_known

    async def execute(self, request: Request) -> Value:
        """Returns the reply, which may be an error. A subscription returns only if it fails."""
        self.topology.is_stale |= request.spec.name in BY_SLOT_NUMBER  # a former owner would not redirect
        self.topology.is_stale |= self.topology.has_one_owner and is_keyless_script(*request)  # likewise
        try:
            await self.topology.update()
            return await self._dispatch(request)
        except ReplyError as error:
            self.transaction.mark_incomplete()
            return error

    async def recover(self) -> bool:
        """Cleans up after a cancellation. Returns whether a reply was outstanding."""
        self.topology.is_stale = True
        self.transaction.mark_incomplete()
        waiting = self.router.pool.waiting
        for connection in waiting:
            self.topology.ask_last(connection.node)
            await connection.aclose()  # ends a blocked command
        return bool(waiting)

    async def _dispatch(self, request: Request) -> Value:
        (spec, argv), transaction = request, self.transaction
        if spec.name in _UNSUPPORTED:
            raise ReplyError(f"ERR the shell does not send {spec.title}: {_UNSUPPORTED[spec.name]}")
        if spec.name in ("discard", "exec", "multi", "reset", "unwatch") and len(argv) > 1:
            raise ReplyError(f"ERR wrong number of arguments for '{spec.name}' command")
        if spec.name == "reset":
            return await self._reset()
        if self.router.is_sharded:
            self._check_scope(request)
        if transaction.is_open:
            return await self._in_transaction(request)
        if spec.name in SCRIPTS or spec.name == "multi":
            self.router.prepare_for_scripts()
        if spec.name == "multi":
            return await transaction.begin(request)
        if spec.name == "watch":
            return await transaction.watch(request)
        if spec.name == "unwatch":
            return await transaction.discard()
        if spec.name in SETTINGS:
            return await self._set(request)
        if spec.name in WAITS:
            await self.router.require_written()
        if spec.name in STREAMS:
            await Subscription(self.router, request, self._show).run()
        return await self._route(request)

    def _check_scope(self, request: Request) -> None:
        """Keeps one node's answer from passing for the cluster's."""
        spec = request.spec
        if spec.name not in STREAMS | SETTINGS and needs_node(
            spec, has_table=bool(self.topology.table.specs)
        ):
            raise ReplyError(f"ERR {spec.title} acts on a single node; {CHOOSE_NODE}")
        if spec.name == "publish":
            self._warn_once("PUBLISH reaches all subscribers, but counts only those of one node")

    @property
    def _is_unsharded(self) -> bool:
        """Whether the next command is sure to run in an unsharded database."""
        return self.router.pool.db in self.topology.unsharded and self.transaction.selected is None

    async def _route(self, request: Request) -> Value:
        if self._spans_shards(request.spec):
            if request.spec.name not in ON_ALL_KEYS and (policy := policy_of(request.spec)):
                return await broadcast(self.router, request, policy)
            return await on_all_keys(self.router, request)
        reply = await self.router.call(request)
        if not self.router.needs_proxy(request.spec.name, reply):
            return reply
        if self.router.proxy.is_due:
            try:
                with suppress(NoProxyError, SilentProxyError):
                    return (await self.router.deliver(request, by_proxy=True))[0]
            except KeysApartError:
                if request.spec.name not in SPLIT:
                    raise
                self._warn_once(f"a slot is half moved, so {request.spec.title} is not atomic")
                return await key_by_key(self.router, request)
        if request.spec.name not in SPLIT:
            return reply
        if self.router.proxy.is_offered:
            self._warn_once(f"the proxy port cannot be reached, so {request.spec.title} is not atomic")
        elif self.router.proxy.is_unknown:
            self._warn_once(
                f"finding a proxy port takes INFO and CLUSTER NODES, so {request.spec.title} is not atomic"
            )
        return await key_by_key(self.router, request)

    def _spans_shards(self, spec: Spec) -> bool:
        is_wide = not self._is_unsharded if spec.name in DATABASE_WIDE else policy_of(spec) is not None
        return is_wide and self.router.is_sharded and not spec.key_at

    async def _in_transaction(self, request: Request) -> Value:
        spec = request.spec
        if spec.name == "exec":
            return await self.transaction.commit()
        if spec.name == "discard":
            return await self.transaction.discard()
        if spec.name in STREAMS or (spec.name in BY_SLOT_NUMBER and self.router.is_sharded):
            raise ReplyError(f"ERR {spec.title} is not allowed in a transaction")
        if self._spans_shards(spec) and not (self.topology.is_one_shard and spec.name in DATABASE_WIDE):
            raise ReplyError(f"ERR {spec.title} needs all shards, so send it outside MULTI")
        return await self.transaction.queue(request)

    async def _set(self, request: Request) -> Value:
        (spec, argv), pool = request, self.router.pool
        before = pool.settings
        if spec.name in ("auth", "hello") and "auth" in settings_in(spec.name, argv):
            pool.settings = {}  # the former password may no longer open a connection
        try:
            reply, connection = await self.router.deliver(request)
        finally:
            pool.settings = before
        if not isinstance(reply, ReplyError):
            pool.remember(spec.name, argv, connection)
            await self.topology.log_in(pool.settings.get("auth"))
            await self.topology.update()
        return reply

    async def _reset(self) -> Value:
        """New connections are in the state that RESET asks for."""
        self.transaction.reset()
        self.router.written.clear()
        self.router.pool.settings = {}
        await self.router.pool.disconnect()
        await self.topology.log_in(None)
        return b"RESET"
