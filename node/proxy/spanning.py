"""Queries that name no keys, and that any node answers for the whole cluster, on any of its ports.

A query runs in steps (`node.proxy.query`). If it is not done after a slice, its client is blocked, and the
other slices run between turns.

In a cluster the node sends the request to every other primary, with PART as its first argument. The links log
in as the client, so each node applies the client's permissions. A primary replies with msgpack: the slots
that it has covered, and its part. Parts are summaries, so they must cover each slot exactly once. If not, a
slot has moved or a primary has failed, and the node asks again until `cluster-proxy-timeout`.

While a slot moves key by key, its keys go only from the owner to the importing node. So that node is asked
for the slot after the owner has answered, and leaves out the keys that the owner has counted.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

import trio

from node.base.errors import CommandError
from node.base.steps import LateError, Steps, at_once, until
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import QUERYING, Clients
from node.config import table as directives
from node.config.config import Config
from node.proxy.query import Definitions, Query, Scope
from node.registry.registry import Table
from node.resp.encode import error

if TYPE_CHECKING:
    from gossip.core import Core
    from node.proxy.service import Proxy

T = TypeVar("T")
Parse = Callable[[list[bytes]], Query]

PART = b"SHOAL-PART"
SLICE_S = 0.001
CATCH_UPS_MAX, CATCH_UP_PAUSE_S = 8, 0.02
_OTHER_DEFINITION = b"TRYAGAIN The nodes have different definitions of the index"
_IN_UNIT = b"ERR '%b' asks every shard of the cluster, so it cannot run in a transaction or a script"


class SpanningQueries:
    """One per node. `core` is None outside a cluster. `proxy` gets a nursery, in case it has to start one."""

    def __init__(
        self,
        config: Config,
        clients: Clients,
        core: Core | None,
        proxy: Callable[[trio.Nursery], Proxy],
        end_turn: Callable[[], None],
        definitions: Definitions,
        table: Callable[[], Table],
    ) -> None:
        self._config = config
        self._clients = clients
        self._core = core
        self._proxy = proxy
        self._end_turn = end_turn
        self._definitions = definitions
        self._table = table
        self._nursery: trio.Nursery | None = None
        self._next_slice = trio.Lock()

    async def run(self) -> None:
        """The task; runs until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def answer(self, client: Client, argv: list[bytes], parse: Parse) -> bytes | Block:
        """The reply to a request, or the client's block. Raises CommandError."""
        if self._core is None or client.db.only_slot >= 0:
            query = parse(argv)
            steps = _alone(query, client)
            try:
                next(steps)  # most are done before the clock is read
            except StopIteration as done:
                whole: bytes = done.value
                return whole
            return self.answer_here(client, _in_time(query, client, steps))
        from node.proxy import parts  # only a node that gets such queries loads msgpack

        if argv[1] == PART and len(argv) > 4:
            wanted, version, argv = argv[2], argv[3], [argv[0], *argv[4:]]
            if version != (self._definitions.version_for(self._declared(argv)) or b""):
                raise CommandError(_OTHER_DEFINITION)
            query, shard = (
                parse(argv),
                parts.Shard(
                    self._core, self._config, partial(self._definitions.indexed, self._declared(argv))
                ),
            )
            return self.answer_here(client, shard.encoded_part(query, client, wanted, _deadline_s(query)))
        if not client.may_block:
            parse(argv)
            raise CommandError(_IN_UNIT % argv[0].lower())
        return self.block(client, partial(self.gather, client, argv, parse))

    def _declared(self, argv: list[bytes]) -> list[bytes]:
        """The request with its command's name before rename-command."""
        command = self._table().lookup(argv[0])
        return argv if command is None else [command.name, *argv[1:]]

    async def gather(self, client: Client, argv: list[bytes], parse: Parse) -> bytes:
        """The reply for the whole cluster. Raises CommandError.

        An error may be due to a definition that some node lacks, so it counts only after they have caught up.
        """
        uses_definitions = self._definitions.version_for(self._declared(argv)) is not None
        for attempt in range(CATCH_UPS_MAX if uses_definitions else 0):
            query = None
            try:
                return await self._gather(client, argv, query := parse(argv))
            except CommandError as refused:
                if refused.text != _OTHER_DEFINITION and (query is not None or attempt):
                    raise
            await self._definitions.catch_up()
            await trio.sleep(attempt * CATCH_UP_PAUSE_S)
        return await self._gather(client, argv, parse(argv))

    async def _gather(self, client: Client, argv: list[bytes], query: Query) -> bytes:
        from node.proxy import parts

        assert self._core is not None
        if self._nursery is None or not self._core.state.voters():
            raise CommandError(parts.INCOMPLETE)
        deadline_s, proxy = _deadline_s(query), self._proxy(self._nursery)
        request = [argv[0], PART, self._definitions.version_for(self._declared(argv)) or b"", *argv[1:]]
        shard = parts.Shard(
            self._core, self._config, partial(self._definitions.indexed, self._declared(argv))
        )
        gathering = parts.Gathering(proxy, shard, self._finish, client, query, request)
        wait_s = self._config[directives.CLUSTER_PROXY_TIMEOUT] / 1000
        found, is_partial = await gathering.gather(wait_s, deadline_s)
        steps = query.reply(client, found, is_partial)
        return await self._finish(steps if query.allows_partial else until(steps, deadline_s))

    def when_current(self, client: Client, reply: Callable[[], bytes]) -> bytes | Block:
        """For a command that reads only definitions."""

        async def later() -> bytes:
            await self._definitions.catch_up()
            return reply()

        return self.block(client, later) if self._core is not None and client.may_block else reply()

    async def delete(self, client: Client, keys: list[bytes]) -> None:
        """Deletes keys of the whole cluster in the client's name. Raises CommandError."""
        from node.proxy.parts import delete_keys

        assert self._nursery is not None
        await delete_keys(self._proxy(self._nursery), self._config, client, keys)

    def answer_here(self, client: Client, steps: Steps[bytes]) -> bytes | Block:
        """Like `answer`, for steps that need no other node."""
        try:
            _run_slice(steps)
        except StopIteration as done:
            reply: bytes = done.value
            return reply
        if self._nursery is None or not client.may_block:
            return at_once(steps)
        return self.block(client, partial(self._finish, steps, has_begun=True))

    async def _finish(self, steps: Steps[T], *, has_begun: bool = False) -> T:
        with closing(steps):
            while True:
                if has_begun:
                    async with self._next_slice:  # one slice between two turns, however many queries run
                        await trio.lowlevel.checkpoint()
                has_begun = True
                try:
                    _run_slice(steps)
                except StopIteration as done:
                    result: T = done.value
                    return result

    def block(self, client: Client, work: Callable[[], Awaitable[bytes]]) -> Block:
        """`work` gives the reply, or raises CommandError."""
        scope = trio.CancelScope()
        block = Block(QUERYING, None, lambda: b"", scope.cancel, may_time_out=False)

        async def serve() -> None:
            with scope, self._clients.working_for([client]):
                try:
                    reply = await work()
                except CommandError as refused:
                    reply = error(refused.text)
                if client.blocked is block:
                    self._clients.unblock(client, reply)
            self._end_turn()

        assert self._nursery is not None
        self._nursery.start_soon(serve)
        return block


def _run_slice(steps: Steps[T]) -> None:
    """Raises StopIteration with the result."""
    end_s = monotonic() + SLICE_S
    next(steps)
    while monotonic() < end_s:
        next(steps)


def _deadline_s(query: Query) -> float:
    return monotonic() + query.timeout_ms / 1000 if query.timeout_ms else math.inf


def _alone(query: Query, client: Client) -> Steps[bytes]:
    part = yield from query.part(client, Scope())
    return (yield from query.reply(client, [part], False))


def _in_time(query: Query, client: Client, steps: Steps[bytes]) -> Steps[bytes]:
    try:
        return (yield from until(steps, _deadline_s(query)))
    except LateError:
        if not query.allows_partial:
            raise
    return (yield from query.reply(client, [], True))
