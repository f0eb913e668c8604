"""The parts of a query in a cluster: making this node's, and gathering all. See `node.proxy.spanning`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import lru_cache
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import msgpack
import trio

from gossip.core import Core
from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.base.steps import LATE, LateError, Steps, at_once, until
from node.client.client import Client
from node.config import table as directives
from node.config.config import Config
from node.engine.core.crc16 import key_slot
from node.proxy.courier import Courier, Parcel
from node.proxy.frames import text
from node.proxy.pool import NoLinkError, Pool
from node.proxy.query import COUNTED, REPORTED, Query, Scope
from node.proxy.topology import SELF, Address
from node.resp.encode import bulk, command

if TYPE_CHECKING:
    from node.proxy.service import Proxy

INCOMPLETE = b"CLUSTERDOWN The query needs every slot, and not all of them were served in time"
WAIT_S_MIN = 1.0
PARTIAL_WAIT_S = 0.1  # enough for the nodes to agree on a slot that has just moved
PAUSE_S_MIN, PAUSE_S_MAX = 0.002, 0.25
DELETED_AT_ONCE = 128
_NOT_READY = (b"LOADING", b"MASTERDOWN")
_NO_SLOTS = SlotSet()


class Imported(NamedTuple):
    """What an importing node is asked for."""

    slots: SlotSet
    excluded: Sequence[bytes]


class Part(NamedTuple):
    """`migrating` has the ID of the node that a slot's keys go to. Without `slots` there is no content."""

    slots: SlotSet
    migrating: dict[int, str]
    reported: list[bytes]
    content: Any


class Shard(NamedTuple):
    """This node as one that is asked for parts. The steps raise CommandError."""

    core: Core
    config: Config
    indexed: Callable[[], Steps[None]]

    def encoded_part(self, query: Query, client: Client, wanted: bytes, deadline_s: float) -> Steps[bytes]:
        part = yield from self.part(query, client, _decoded(wanted), deadline_s)
        return bulk(msgpack.packb((part.slots.bitmap(), *part[1:])))

    def part(self, query: Query, client: Client, wanted: Imported | None, deadline_s: float) -> Steps[Part]:
        """A query reads documents between its steps. So it runs at once if keys may come or go."""
        state, owned = self.core.state, self._owned()

        def is_steady() -> bool:
            return not state.migrating and not state.importing and self._owned() == owned

        if is_steady():
            with closing(until(self._part(query, client, wanted), deadline_s)) as steps:
                while is_steady():
                    try:
                        next(steps)
                    except StopIteration as done:
                        part: Part = done.value
                        return part
                    yield
        yield from until(self.indexed(), deadline_s)
        return at_once(until(self._part(query, client, wanted), deadline_s))

    def _owned(self) -> SlotSet | None:
        """None if the node serves no keys."""
        core = self.core
        serves = core.ok or self.config[directives.CLUSTER_ALLOW_READS_WHEN_DOWN]
        return (
            core.state.me.slots if serves and core.state.me.is_primary and not core.copies.original else None
        )

    def _part(self, query: Query, client: Client, wanted: Imported | None) -> Steps[Part]:
        state, owned = self.core.state, self._owned()
        if owned is None:
            return Part(_NO_SLOTS, {}, [], None)
        migrating = {slot: target.node_id for slot, target in state.migrating.items() if slot in owned}
        if wanted is None:
            slots, scope = owned, Scope(_marks(owned, tuple(migrating)))
        else:
            slots = wanted.slots & ((owned | SlotSet(state.importing)) - SlotSet(migrating))
            scope, migrating = Scope(_marks(slots, ()), wanted.excluded), {}
        content = (yield from query.part(client, scope)) if slots else None
        return Part(slots, migrating, scope.reported, content)


@lru_cache(maxsize=4)
def _marks(slots: SlotSet, migrating: tuple[int, ...]) -> bytes:
    marks = bytearray(SLOT_COUNT)
    for first, last in slots.ranges():
        marks[first : last + 1] = bytes([COUNTED]) * (last + 1 - first)
    for slot in migrating:
        marks[slot] = REPORTED
    return bytes(marks)


def _decoded(wanted: bytes) -> Imported | None:
    if not wanted:
        return None
    try:
        bitmap, excluded = msgpack.unpackb(wanted)
        if all(type(each) is bytes for each in (bitmap, *excluded)):
            return Imported(SlotSet.from_bitmap(bitmap), list(excluded))
    except (ValueError, TypeError):
        raise CommandError(b"ERR syntax error") from None
    raise CommandError(b"ERR syntax error")


class Gathering:
    """The parts for one request. `finish` runs steps between turns. `argv` lacks the `Imported`."""

    def __init__(
        self,
        proxy: Proxy,
        shard: Shard,
        finish: Callable[[Steps[Part]], Awaitable[Part]],
        client: Client,
        query: Query,
        argv: list[bytes],
    ) -> None:
        self._proxy = proxy
        self._topology = proxy.topology
        self._shard = shard
        self._finish = finish
        self._client = client
        self._query = query
        self._argv = argv
        self._deadline_s = 0.0
        self._parts: list[Part] = []  # of the latest attempt; they have no key in common
        self._refusal = INCOMPLETE

    async def gather(self, wait_s: float, deadline_s: float) -> tuple[list[Any], bool]:
        """The parts' contents, and whether any is missing. Raises CommandError."""
        self._deadline_s, allows_partial = deadline_s, self._query.allows_partial
        last_s = monotonic() + (PARTIAL_WAIT_S if allows_partial else max(wait_s, WAIT_S_MIN))
        pause_s, is_complete = PAUSE_S_MIN, False
        with trio.move_on_after(max(deadline_s - monotonic(), 0)):
            while not (is_complete := await self._attempt()) and monotonic() < last_s:
                if allows_partial and self._lacks_shard():
                    break
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
        is_late = monotonic() >= deadline_s
        if not is_complete and not (allows_partial and (self._parts or is_late)):
            raise LateError if is_late else CommandError(self._refusal)
        self._parts.sort(key=lambda part: part.slots.last())
        return [part.content for part in self._parts], not is_complete

    def _lacks_shard(self) -> bool:
        return len(self._topology.primaries()) < len(self._shard.core.state.voters())

    async def _attempt(self) -> bool:
        """Whether the parts are complete."""
        if self._lacks_shard() and not self._query.allows_partial:
            return False
        async with self._proxy.lend_pool(self._client) as pool:
            self._parts, self._refusal = [], INCOMPLETE
            if await self._ask_all(pool, dict.fromkeys(self._topology.primaries())) != SlotSet.all():
                return False
            moving: dict[str, list[int]] = {}
            for part in self._parts:
                for slot, node_id in part.migrating.items():
                    moving.setdefault(node_id, []).append(slot)
            if not moving:
                return True
            reported = [key for part in self._parts for key in part.reported]
            wanted = {
                target: Imported(SlotSet(slots), reported)
                for node_id, slots in moving.items()
                if (target := self._topology.address_of_node(node_id)) is not None
            }
            return len(await self._ask_all(pool, {**wanted})) == sum(map(len, moving.values()))

    async def _ask_all(self, pool: Pool, wanted: dict[Address, Imported | None]) -> SlotSet:
        """Keeps the parts that overlap no earlier one, and returns their slots. Raises CommandError."""
        covered = _NO_SLOTS
        refusals: list[bytes] = []

        async def ask(node: Address) -> None:
            nonlocal covered
            try:
                part = await self._ask(pool, node, wanted[node])
            except CommandError as refused:
                if refused.text.startswith(_NOT_READY):
                    self._refusal = refused.text
                elif refused.text != LATE or not self._query.allows_partial:
                    refusals.append(refused.text)
                    nursery.cancel_scope.cancel()
                return
            if part is not None and part.slots and not part.slots & covered:
                covered |= part.slots
                self._parts.append(part)

        async with trio.open_nursery() as nursery:
            for node in wanted.keys() - {SELF}:
                nursery.start_soon(ask, node)
            if SELF in wanted:
                await trio.lowlevel.checkpoint()  # the others start first
                await ask(SELF)
        if refusals:
            raise CommandError(refusals[0])
        return covered

    async def _ask(self, pool: Pool, node: Address, wanted: Imported | None) -> Part | None:
        """None if the node cannot be reached. Raises CommandError."""
        if node == SELF:
            return await self._finish(self._shard.part(self._query, self._client, wanted, self._deadline_s))
        encoded = b"" if wanted is None else msgpack.packb((wanted.slots.bitmap(), wanted.excluded))
        request = command([*self._argv[:2], encoded, *self._argv[2:]])
        try:
            replies = await (await pool.link_to(node, self._client)).call(request, 1)
        except NoLinkError as failed:
            replies = None if failed.reply is None else [failed.reply]
        if replies is None:
            return None
        if replies[0].startswith(b"-"):
            raise CommandError(replies[0][1:-2])
        bitmap, migrating, reported, content = msgpack.unpackb(text(replies[0]), strict_map_key=False)
        return Part(SlotSet.from_bitmap(bitmap), migrating, reported, content)


async def delete_keys(proxy: Proxy, config: Config, client: Client, keys: list[bytes]) -> None:
    """By ordinary commands, which follow the keys while slots move. Raises CommandError."""
    courier = Courier(config, proxy.topology, client)
    async with proxy.lend_pool(client) as pool:
        for start in range(0, len(keys), DELETED_AT_ONCE):
            batch = keys[start : start + DELETED_AT_ONCE]
            parcels = [Parcel(key_slot(key), pool.requests.encode(b"DEL", key)) for key in batch]
            for reply in await courier.deliver_all(pool, parcels):
                if reply.startswith(b"-"):
                    raise CommandError(reply[1:-2])
