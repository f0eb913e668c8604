"""Queries that name no keys, and that any node answers for the whole cluster, on any of its ports.

A query runs in steps (`node.fanout.query`). If it is not done after a slice, its client is blocked, and the
other slices run between turns (`node.fanout.scheduler`).

In a cluster the node sends the request to every other primary, with PART as its first argument. The links log
in as the client, so each node applies the client's permissions. A primary replies with msgpack: the slots
that it has covered, and its part. Parts are summaries, so they must cover each slot exactly once. If not, a
slot has moved or a primary has failed, and the node asks again until `cluster-proxy-timeout`. That is one
*round*. A query may take several, each with an argument that says what it wants.

While a slot moves key by key, its keys go only from the owner to the importing node. So that node is asked
for the slot after the owner has answered, and leaves out the keys that the owner has counted.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import cached_property
from time import monotonic
from typing import TYPE_CHECKING, Any

import trio

from node.base.errors import CommandError
from node.base.steps import DeadlineError, Steps, at_once, until
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import QUERYING
from node.client.staging import StagedReply
from node.context import NodeContext
from node.dispatch.own_keyspace import has_whole_database
from node.fanout.query import (
    PART,
    KeyScope,
    OneRoundQuery,
    Query,
    QueryMemory,
    Shards,
    SharedDefinitions,
    deadline_of,
)
from node.fanout.scheduler import QueryJob, QueryScheduler
from node.registry.registry import CommandTable
from node.resp.encode import error

if TYPE_CHECKING:
    from gossip.core import Core
    from node.fanout.parts import LocalShard
    from node.proxy.service import Proxy

Parse = Callable[[list[bytes]], Query]

RETURNED_BYTES_MAX, LONG_REPLY_BYTES = 1 << 17, 1 << 20
CATCH_UPS_MAX, CATCH_UP_PAUSE_S = 8, 0.02
_OTHER_DEFINITION = b"TRYAGAIN The nodes have different definitions of the index"
_IN_UNIT = b"ERR '%b' asks every shard of the cluster, so it cannot run in a transaction or a script"


class FanoutQueries:
    """Answers queries over all keys.

    `core` is None outside a cluster. `proxy` gets a nursery, in case it has to start one.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        scheduler: QueryScheduler,
        core: Core | None,
        proxy: Callable[[trio.Nursery], Proxy],
        definitions: SharedDefinitions,
        memory: QueryMemory,
        table: Callable[[], CommandTable],
    ) -> None:
        self._config = context.config
        self._scheduler = scheduler
        self._clients = scheduler.clients
        self._core = core
        self._proxy = proxy
        self._definitions = definitions
        self.memory = memory
        self._table = table

    async def run(self) -> None:
        """The task; runs until cancelled."""
        await self._scheduler.run()

    @cached_property
    def _shard(self) -> LocalShard:
        from node.fanout.parts import LocalShard

        assert self._core is not None
        return LocalShard(
            self._core,
            self._config,
            self.memory,
            lambda argv: self._definitions.indexed(self._declared(argv)),
        )

    def answer(self, client: Client, argv: list[bytes], parse: Parse) -> bytes | Block:
        """The reply to a request, or the client's block. Raises CommandError."""
        if self._core is None or client.db.only_slot >= 0 or _is_in_unit_of_one_shard(client):
            query = parse(argv)
            steps = _steps_of(query, client, _OneNode(query, client))
            try:
                next(steps)  # most are done before the clock is read
            except StopIteration as done:
                whole: bytes = done.value
                return whole
            return self.answer_here(client, _in_time(query, steps))
        if argv[1] == PART and len(argv) > 4:
            wanted, version, argv = argv[2], argv[3], [argv[0], *argv[4:]]
            if version != (self._definitions.version_for(self._declared(argv)) or b""):
                raise CommandError(_OTHER_DEFINITION)
            return self.answer_here(client, self._shard.encoded_part(parse(argv), client, argv, wanted))
        if not client.may_block:
            parse(argv)
            raise CommandError(_IN_UNIT % argv[0].lower())
        job = QueryJob(self._scheduler, client, self._deliver)
        return self._started(job, client, self._gather(job, client, argv, parse))

    def _declared(self, argv: list[bytes]) -> list[bytes]:
        """The request with its command's name before rename-command."""
        command = self._table().lookup(argv[0])
        return argv if command is None else [command.name, *argv[1:]]

    async def gather(self, client: Client, argv: list[bytes], parse: Parse) -> bytes:
        """Returns the whole cluster's reply, for the `work` of `block`. Raises CommandError."""
        send, receive = trio.open_memory_channel[bytes](1)
        job = QueryJob(self._scheduler, client, lambda _client, reply: send.send_nowait(reply))
        try:
            reply = job.run_slice(self._gather(job, client, argv, parse)) or await receive.receive()
        finally:
            job.cancel()
        if reply.startswith(b"-"):
            raise CommandError(reply[1:-2])
        return reply

    def _gather(self, job: QueryJob, client: Client, argv: list[bytes], parse: Parse) -> Steps[bytes]:
        """Runs the query on all shards.

        An error may be due to a definition that a node lacks, so it counts only after catching up.
        """
        definitions, declared, attempt = self._definitions, self._declared(argv), 0
        if definitions.may_be_stale and definitions.version_for(declared):
            yield from job.wait_for(definitions.catch_up)
        while True:
            query, version = None, definitions.version_for(declared)
            try:
                query = parse(argv)
                if (nursery := self._scheduler.nursery) is None:
                    raise CommandError(b"CLUSTERDOWN The node is not serving queries")
                shards = self._shard.gathering(self._proxy(nursery), job, client, query, argv, version or b"")
                return (yield from _in_time(query, _steps_of(query, client, shards)))
            except CommandError as refused:
                if version == b"" and self._core is not None and not self._core.state.assigned:
                    # A node that was removed, or has yet to join, cannot tell which indexes exist.
                    raise CommandError(b"CLUSTERDOWN Hash slot not served") from None
                may_differ = refused.text == _OTHER_DEFINITION or (query is None and not attempt)
                if version is None or not may_differ or attempt == CATCH_UPS_MAX:
                    raise
            yield from job.wait_for(definitions.catch_up)
            if attempt:
                yield from job.wait(monotonic() + attempt * CATCH_UP_PAUSE_S)
            attempt += 1

    def when_current(self, client: Client, reply: Callable[[], bytes]) -> bytes | Block:
        """Answers a command that reads only definitions, once they are up to date."""

        async def later() -> bytes:
            await self._definitions.catch_up()
            return reply()

        return self.block(client, later) if self._core is not None and client.may_block else reply()

    async def delete(self, client: Client, keys: Sequence[bytes]) -> None:
        """Deletes keys of the whole cluster in the client's name. Raises CommandError."""
        from node.fanout.parts import delete_keys

        assert self._scheduler.nursery is not None
        await delete_keys(self._proxy(self._scheduler.nursery), self._config, client, keys)

    def answer_here(self, client: Client, steps: Steps[bytes]) -> bytes | Block:
        """Like `answer`, for steps that need no other node."""
        if self._scheduler.nursery is None or not client.may_block:
            return at_once(steps)
        return self._started(QueryJob(self._scheduler, client, self._deliver), client, steps)

    def _started(self, job: QueryJob, client: Client, steps: Steps[bytes]) -> bytes | Block:
        reply = job.run_slice(steps)
        if reply is not None and len(reply) > RETURNED_BYTES_MAX:
            reply = job.run_slice(self._deferred(job, client, reply))
        return _block_for(job) if reply is None else reply

    def _deferred(self, job: QueryJob, client: Client, reply: bytes) -> Steps[bytes]:
        """Bypasses the reply buffer of commands, which would stay that large and count towards maxmemory."""
        budget = self.memory.budget(client)
        budget.charge(2 * len(reply))
        yield from job.wait(monotonic())
        return reply

    def _deliver(self, client: Client, reply: bytes) -> None:
        if len(reply) < LONG_REPLY_BYTES:
            self._clients.unblock(client, reply)
            return
        job = QueryJob(self._scheduler, client, self._clients.unblock)
        self._clients.block(client, _block_for(job))
        job.start(self._staged(client, reply))

    def _staged(self, client: Client, reply: bytes) -> Steps[bytes]:
        """Writes a long reply itself, and returns an empty one."""
        budget, staged = self.memory.budget(client), StagedReply()
        budget.charge(2 * len(reply))
        yield from staged.fill(reply)
        self._clients.end_block(client)
        staged.answer(client)
        client.resume()
        return b""

    def block(self, client: Client, work: Callable[[], Awaitable[bytes]]) -> Block:
        """Blocks the client until `work` returns the reply or raises CommandError."""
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

        assert self._scheduler.nursery is not None
        self._scheduler.nursery.start_soon(serve)
        return block


class _OneNode:
    """The `Shards` of a node that has all keys."""

    is_partial = are_several = False

    def __init__(self, query: Query, client: Client) -> None:
        self._query = query
        self._client = client

    def ask(self, argument: Any = None, keeps: Callable[[Any], bool] | None = None) -> Steps[list[Any]]:  # noqa: ARG002
        steps = self._query.part(self._client, KeyScope(argument=argument))
        if not self._query.allows_partial:
            return [(yield from steps)]
        try:
            return [(yield from until(steps, deadline_of(self._query)))]
        except DeadlineError:
            self.is_partial = True
            return []


def _block_for(job: QueryJob) -> Block:
    return Block(QUERYING, None, bytes, job.cancel, may_time_out=False)


def _steps_of(query: Query, client: Client, shards: Shards) -> Steps[bytes]:
    return query.run(client, shards) if hasattr(query, "run") else _one_round(query, client, shards)


def _one_round(query: OneRoundQuery, client: Client, shards: Shards) -> Steps[bytes]:
    parts = yield from shards.ask()
    return (yield from query.reply(client, parts, shards.is_partial))


def _in_time(query: Query, steps: Steps[bytes]) -> Steps[bytes]:
    """Where late parts are left out, the timeout applies to each round instead."""
    return steps if query.allows_partial else until(steps, deadline_of(query))


def _is_in_unit_of_one_shard(client: Client) -> bool:
    """A script or a transaction cannot wait for other shards, and with `cluster-one-shard` it need not."""
    if client.may_block or not has_whole_database(client):
        return False
    if client.proxy is None and not client.origin_id:  # a proxy port has counted it
        client.db.policy.count_one_shard_request()
    return True
