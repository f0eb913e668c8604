"""The parts of a query in a cluster: making this node's, and gathering all. See `node.fanout.service`."""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from itertools import groupby, islice
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import msgpack
import trio

from gossip.core import Core
from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.base.steps import LATE, DeadlineError, Steps, at_once, until
from node.client.client import Client
from node.config import table as directives
from node.config.config import Config
from node.engine.core.crc16 import key_slot
from node.fanout.packing import pack, packed_bulk, unpacked_bulk
from node.fanout.query import (
    COUNTED,
    PART,
    REPORTED,
    Budget,
    KeyScope,
    Query,
    QueryMemory,
    deadline_of,
)
from node.fanout.scheduler import SLICE_S, QueryJob
from node.proxy.peers.pool import LinkPool, NoLinkError, PoolLink
from node.proxy.peers.retries import RetryingSender, SlotRequest
from node.proxy.peers.topology import SELF, Address
from node.registry.args import SYNTAX
from node.resp.encode import bulk, command, error

if TYPE_CHECKING:
    from node.proxy.service import Proxy

INCOMPLETE = b"CLUSTERDOWN The query needs every slot, and not all of them were served in time"
WAIT_S_MIN = 1.0
PARTIAL_WAIT_S = 0.1  # enough for the nodes to agree on a slot that has just moved
PAUSE_S_MIN, PAUSE_S_MAX = 0.002, 0.25
DELETED_AT_ONCE = 128
_UNCHARGED_BYTES = 8192
_ARRIVING_COPIES = 3  # a link's buffer grows by doubling, and is then copied
_NOT_READY = (b"LOADING", b"MASTERDOWN", b"TRYAGAIN The node cannot confirm")
_NO_SLOTS, _ALL_SLOTS = SlotSet(), SlotSet.all()
_slots_in = lru_cache(maxsize=256)(SlotSet.from_bitmap)


class PartRequest(NamedTuple):
    """What a node is asked for: its own slots, or `imported` ones without some keys."""

    imported: SlotSet | None = None
    excluded: Sequence[bytes] = ()
    argument: Any = None

    def encode(self) -> bytes:
        if self == _OWN_SLOTS:
            return b""
        bitmap = None if self.imported is None else self.imported.bitmap()
        return pack((bitmap, self.excluded, self.argument))

    @classmethod
    def decode(cls, data: bytes) -> PartRequest:
        """Decodes a request. Raises CommandError."""
        if not data:
            return _OWN_SLOTS
        try:
            bitmap, excluded, *rest = msgpack.unpackb(data)
            if bitmap is None:
                return cls(None, (), *rest)
            if all(type(each) is bytes for each in (bitmap, *excluded)):
                return cls(SlotSet.from_bitmap(bitmap), list(excluded), *rest)
        except ValueError, TypeError:
            raise CommandError(SYNTAX) from None
        raise CommandError(SYNTAX)


_OWN_SLOTS = PartRequest()


class ShardResult(NamedTuple):
    """One node's part of the result.

    `migrating` has the ID of the node that a slot's keys go to. Without `slots` there is no content.
    """

    slots: SlotSet
    migrating: dict[int, str]
    reported: list[bytes]
    content: Any


class LocalShard(NamedTuple):
    """Computes this node's parts. The steps raise CommandError."""

    core: Core
    config: Config
    memory: QueryMemory
    indexed: Callable[[list[bytes]], Steps[None]]

    def gathering(
        self, proxy: Proxy, job: QueryJob, client: Client, query: Query, argv: list[bytes], version: bytes
    ) -> ClusterShards:
        if not self.core.state.slot_owners():
            raise CommandError(INCOMPLETE)
        return ClusterShards(
            proxy, shard=self, job=job, client=client, query=query, argv=argv, version=version
        )

    def encoded_part(self, query: Query, client: Client, argv: list[bytes], wanted: bytes) -> Steps[bytes]:
        start_s, request = monotonic(), PartRequest.decode(wanted)
        slots, *others = yield from self.part(query, client, argv, request, deadline_of(query))
        if monotonic() - start_s < SLICE_S:  # what is made quickly is small
            reply = bulk(pack([slots.bitmap(), *others]))
            if len(reply) > _UNCHARGED_BYTES:
                self.memory.budget(client).charge(2 * len(reply))
            return reply
        return (yield from packed_bulk([slots.bitmap(), *others], self.memory.budget(client).charge))

    def part(
        self, query: Query, client: Client, argv: list[bytes], wanted: PartRequest, deadline_s: float
    ) -> Steps[ShardResult]:
        """A query reads documents between its steps. So it runs at once if its keys may come or go."""
        state, owned = self.core.state, self._owned()
        if not state.migrating and wanted.imported is None:
            steps = self._part(query, client, wanted, owned)
            try:
                while True:
                    next(steps)
                    if monotonic() >= deadline_s:
                        raise DeadlineError
                    yield
                    if state.migrating or (self._owned() is not owned and self._owned() != owned):
                        break
            except StopIteration as done:
                part: ShardResult = done.value
                return part
            finally:
                steps.close()
        for _ in until(self.indexed(argv), deadline_s) if self._owned() is not None else ():
            yield
            if self._owned() is None:  # a full sync may replace the index
                break
        return at_once(until(self._part(query, client, wanted, self._owned()), deadline_s))

    def _owned(self) -> SlotSet | None:
        """Returns this node's slots, or None if it serves no keys."""
        core = self.core
        serves = core.ok or self.config[directives.CLUSTER_ALLOW_READS_WHEN_DOWN]
        return (
            core.state.me.slots if serves and core.state.me.is_primary and not core.copies.original else None
        )

    def _part(
        self, query: Query, client: Client, wanted: PartRequest, owned: SlotSet | None
    ) -> Steps[ShardResult]:
        if owned is None:
            return ShardResult(_NO_SLOTS, {}, [], None)
        state = self.core.state
        migrating = {slot: target.node_id for slot, target in state.migrating.items() if slot in owned}
        slots = owned
        if wanted.imported is not None:
            slots = wanted.imported & ((owned | SlotSet(state.importing)) - SlotSet(migrating))
            migrating = {}
        if self.core.closed_slots:  # another shard may serve them by now
            slots -= self.core.closed_slots
        scope = KeyScope(_marks(slots.bitmap(), tuple(migrating)), wanted.excluded, [], wanted.argument)
        content = (yield from query.part(client, scope)) if slots else None
        return ShardResult(slots, migrating, scope.reported, content)


@lru_cache(maxsize=4)
def _marks(bitmap: bytes, migrating: tuple[int, ...]) -> bytes:
    marks = bytearray(SLOT_COUNT)
    for first, last in SlotSet.from_bitmap(bitmap).ranges():
        marks[first : last + 1] = bytes([COUNTED]) * (last + 1 - first)
    for slot in migrating:
        marks[slot] = REPORTED
    return bytes(marks)


@lru_cache(maxsize=16)
def _coverage(*bitmaps: bytes) -> tuple[SlotSet, list[int]]:
    """Returns the union of the sets but those that are empty or overlap, and their places from the last."""
    covered, unusable = _NO_SLOTS, []
    for at, slots in reversed(list(enumerate(map(_slots_in, bitmaps)))):
        if slots and not slots & covered:
            covered |= slots
        else:
            unusable.append(at)
    return _ALL_SLOTS if covered == _ALL_SLOTS else covered, unusable


class ClusterShards:
    """The `Shards` of one request in a cluster. The steps raise CommandError."""

    is_partial = False
    _received: Budget | None = None  # for the long parts of the latest attempt

    def __init__(
        self,
        proxy: Proxy,
        *,
        shard: LocalShard,
        job: QueryJob,
        client: Client,
        query: Query,
        argv: list[bytes],
        version: bytes,
    ) -> None:
        self._proxy = proxy
        self._shard = shard
        self._job = job
        self._client = client
        self._query = query
        self._argv = argv
        self._version = version
        self._deadline_s = deadline_of(query)
        self._parts: dict[Address, ShardResult] = {}  # of the latest attempt, like the next
        self._imported: dict[Address, ShardResult] = {}
        self._late: set[Address] = set()  # later rounds do not wait for them again
        self._refusal = INCOMPLETE

    @property
    def are_several(self) -> bool:
        return len(self._shard.core.state.members) > 1

    def ask(self, argument: Any = None, keeps: Callable[[Any], bool] | None = None) -> Steps[list[Any]]:
        allows_partial, start_s, pause_s = self._query.allows_partial, monotonic(), PAUSE_S_MIN
        if allows_partial:
            self._deadline_s = deadline_of(self._query)
        kept = {}
        if keeps is not None and not self._imported:
            kept = {node: part for node, part in self._parts.items() if keeps(part.content)}
        while not (yield from self._attempt(argument, kept)):
            wait_s = max(self._shard.config[directives.CLUSTER_PROXY_TIMEOUT] / 1000, WAIT_S_MIN)
            if allows_partial:
                wait_s = 0 if self._late or self._lacks_shard() else PARTIAL_WAIT_S
            is_late = bool(self._late) or monotonic() >= self._deadline_s
            if is_late or monotonic() >= start_s + wait_s:
                if not (allows_partial and (self._parts or is_late)):
                    raise DeadlineError if is_late else CommandError(self._refusal)
                self.is_partial = True
                break
            yield from self._job.wait(min(monotonic() + pause_s, self._deadline_s))
            pause_s, kept = min(2 * pause_s, PAUSE_S_MAX), {}
        parts = sorted([*self._parts.values(), *self._imported.values()], key=lambda part: part.slots.last())
        return [part.content for part in parts]

    def _lacks_shard(self) -> bool:
        return len(self._proxy.topology.primaries()) < len(self._shard.core.state.slot_owners())

    def _attempt(self, argument: Any, kept: dict[Address, ShardResult]) -> Steps[bool]:
        """Returns whether the parts are complete."""
        if monotonic() >= self._deadline_s:
            return False
        topology = self._proxy.topology
        primaries = topology.primaries()
        if len(primaries) < len(self._shard.core.state.slot_owners()) and not self._query.allows_partial:
            return False
        self._parts, self._imported, self._refusal, self._received = kept, {}, INCOMPLETE, None
        request = PartRequest(argument=argument)
        if (yield from self._ask_all(dict.fromkeys(primaries, request), kept)) != _ALL_SLOTS:
            return False
        moving: dict[str, list[int]] = {}
        for part in self._parts.values():
            for slot, node_id in part.migrating.items():
                moving.setdefault(node_id, []).append(slot)
        if not moving:
            return True
        reported = [key for part in self._parts.values() for key in part.reported]
        wanted = {
            target: request._replace(imported=SlotSet(slots), excluded=reported)
            for node_id, slots in moving.items()
            if (target := topology.address_of_node(node_id)) is not None
        }
        return len((yield from self._ask_all(wanted, self._imported))) == sum(map(len, moving.values()))

    def _ask_all(
        self, wanted: dict[Address, PartRequest], parts: dict[Address, ShardResult]
    ) -> Steps[SlotSet]:
        """Adds the missing parts that overlap no other, and returns the slots of all."""
        asked = wanted.keys() - parts.keys() - self._late
        pool = self._proxy.lend_pool(self._client)
        calls = _Calls(self._job, self._client, pool, self._charge)
        try:
            last, request, (name, *args) = None, b"", self._argv
            for node in asked - {SELF}:
                if wanted[node] is not last:
                    last = wanted[node]
                    request = command([name, PART, last.encode(), self._version, *args])
                calls.send(node, request)
            if SELF in asked:
                try:
                    parts[SELF] = yield from self._shard.part(
                        self._query, self._client, self._argv, wanted[SELF], self._deadline_s
                    )
                except CommandError as refused:
                    self._refused(SELF, refused.text)
            while calls.replies or (calls.awaited and monotonic() < self._deadline_s):
                if not calls.replies:
                    yield from self._job.wait(self._deadline_s)
                    continue
                node, reply = calls.pop_reply()
                if not reply.startswith(b"-"):
                    bitmap, migrating, reported, content = yield from unpacked_bulk(reply, self._charge)
                    parts[node] = ShardResult(_slots_in(bitmap), migrating, reported, content)
                else:
                    self._refused(node, reply[1:-2])
            self._late |= calls.awaited
        finally:
            if calls.awaited:
                pool.close()  # which ends the other nodes' work
            else:
                self._proxy.take_back(self._client, pool)
        covered, unusable = _coverage(*[part.slots.bitmap() for part in parts.values()])
        for at in unusable:
            del parts[list(parts)[at]]
        return covered

    def _charge(self, size_bytes: int) -> None:
        if self._received is None:
            self._received = self._shard.memory.budget()
        self._received.charge(size_bytes)

    def _refused(self, node: Address, text: bytes) -> None:
        if text.startswith(_NOT_READY):
            self._refusal = text
        elif text == LATE and self._query.allows_partial:
            self._late.add(node)
        else:
            raise CommandError(text)


class _Calls:
    """Requests to several nodes. An error or the last reply wakes the job. A lost link gives no reply."""

    def __init__(self, job: QueryJob, client: Client, pool: LinkPool, charge: Callable[[int], None]) -> None:
        self._job = job
        self._pool = pool
        self._client = client
        self._charge = charge
        self._charged: dict[Address, int] = {}
        self.awaited: set[Address] = set()
        self.replies: dict[Address, bytes] = {}

    def send(self, node: Address, request: bytes) -> None:
        self.awaited.add(node)
        if (link := self._pool.ready_to(node)) is not None:
            self._ask(link, request)
        else:
            self._job.start_task(partial(self._connect_and_ask, node, request))

    def pop_reply(self) -> tuple[Address, bytes]:
        node, reply = self.replies.popitem()
        if node in self._charged:
            self._charge(-self._charged.pop(node))
        return node, reply

    async def _connect_and_ask(self, node: Address, request: bytes) -> None:
        try:
            self._ask(await self._pool.link_to(node, self._client), request)
        except NoLinkError as failed:
            self._take(node, None, None if failed.reply is None else [failed.reply])

    def _ask(self, link: PoolLink, request: bytes) -> None:
        link.on_long_reply = partial(self._admit, link)
        link.ask(request, 1, partial(self._take, link.node, link))

    def _admit(self, link: PoolLink, size_bytes: int) -> None:
        """Charges for a part before it arrives: those of all nodes together may be too large."""
        try:
            self._charge(_ARRIVING_COPIES * size_bytes)
            self._charged[link.node] = _ARRIVING_COPIES * size_bytes
        except CommandError as refused:
            self.replies[link.node] = error(refused.text)
            link.close()

    def _take(self, node: Address, link: PoolLink | None, replies: list[bytes] | None) -> None:
        self.awaited.remove(node)
        if link is not None:
            link.on_long_reply = None
        if replies is not None:
            self.replies[node] = replies[0]
        if replies is None or replies[0].startswith(b"-"):
            self._job.wake()
        elif not self.awaited:
            self._job.wake(at_once=True)


async def delete_keys(proxy: Proxy, config: Config, client: Client, keys: Sequence[bytes]) -> None:
    """Deletes keys by ordinary commands, which follow them while slots move. Raises CommandError."""
    sender, pool = RetryingSender(config, proxy.topology, client), proxy.lend_pool(client)
    slot_requests = (SlotRequest(key_slot(key), pool.requests.encode(b"DEL", key)) for key in keys)
    try:
        await trio.lowlevel.checkpoint()
        for node, run in groupby(slot_requests, lambda slot_request: proxy.topology.owner(slot_request.slot)):
            while batch := list(islice(run, DELETED_AT_ONCE)):
                link, replies = await sender.reach(pool, node, sender.retry_budget()), None
                if isinstance(link, PoolLink):
                    replies = await link.call(
                        b"".join(slot_request.request for slot_request in batch), len(batch)
                    )
                for at, slot_request in enumerate(batch):
                    if replies is None or replies[at].startswith(b"-"):
                        reply, _ = await sender.deliver(pool, slot_request)
                        if reply.startswith(b"-"):
                            raise CommandError(reply[1:-2])
    except BaseException:
        pool.close()
        raise
    proxy.take_back(client, pool)
