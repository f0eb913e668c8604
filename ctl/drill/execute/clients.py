"""The clients of a drill: they write and read keys across all slots, and record the results.

Like any cluster client they keep a slot map and follow MOVED and ASK. When a command fails they fetch a new
map, from any node or from a sentinel (whose one primary then owns all slots). A *group* shares a map and a
set of reachable nodes; a partition has one group on each side. Within a group each shard (one primary's slots
at the start) has its own writer and reader, so trouble in one shard delays no other.

Values are `run:number`. Each number is sent only once and failed writes are never retried, so a write that
succeeded but lost its reply cannot be confused with a retry.
"""

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.identity import IdentityError
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.redirects import REDIRECTS, NotServedError, RetryPolicy, route, send
from ctl.drill.execute.discovery import Discovery
from ctl.drill.plan.history import FOREIGN, Read, Write, WriteOutcome
from ctl.drill.plan.records import ClientError, CompletedWrite, DrillRecords, FinalValue
from ctl.snapshot import OTHER_NODE, Address
from gossip.slots import SLOT_COUNT, SlotSet, key_slot
from node.resp.client import Client, ConnectError, LinkError, Reply, ReplyError, TimedOut

KEY_TTL_S = 3600
PAUSE_AFTER_ERROR_S = 0.01
MAP_AGE_MIN_S = 0.05
READ_EACH = 4  # one read per this many writes
# Errors that a node returns before it executes anything; after any other error the outcome is unknown.
_NOT_DONE = frozenset(
    (
        *REDIRECTS, "CLUSTERDOWN", "READONLY", "LOADING", "MASTERDOWN", "TRYAGAIN", "NOAUTH", "NOPERM",
        "WRONGPASS", "OOM", "MISCONF", "NOREPLICAS", "DENIED", "BUSY",
    )
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ShardSlots:
    """The slots of one primary when the drill began; `name` is its address."""

    name: str
    slots: SlotSet


class RequestError(Exception):
    """A failed command. `sent` means that a node may have executed it anyway."""

    def __init__(self, kind: str, text: str, *, sent: bool) -> None:
        super().__init__(text)
        self.kind = kind
        self.text = text
        self.sent = sent


class ClientGroup:
    """Clients that reach the same nodes. During a partition, `cut` holds the nodes that they cannot reach."""

    def __init__(self, name: str, guide: Discovery, credentials: Credentials, timeout_s: float) -> None:
        self.name = name
        self.cut: frozenset[Address] = frozenset()
        self._guide = guide
        self._seeds = list(guide.seeds)
        self._fleet = Fleet(credentials, timeout_s=timeout_s)
        self._guides = Fleet(guide.credentials, timeout_s=timeout_s)
        self._timeout_s = timeout_s
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._map_at_s = -1.0
        self._asking = trio.Lock()

    def use_seeds(self, seeds: Iterable[Address]) -> None:
        """Asks these nodes for the slot map from now on."""
        self._seeds = list(seeds)

    async def learn(self) -> None:
        """Fetches the slot map from the first node that has one. Concurrent callers share one fetch."""
        wanted_s = trio.current_time()
        async with self._asking:
            if self._map_at_s > wanted_s - MAP_AGE_MIN_S:
                return
            random.shuffle(self._seeds)
            for seed in [seed for seed in self._seeds if seed not in self.cut]:
                if await self._learn_from(seed):
                    self._map_at_s = trio.current_time()
                    return

    async def _learn_from(self, seed: Address) -> bool:
        try:
            async with await self._guides.connect(seed) as client:
                owners = await self._guide.ask(client, seed)
        except LinkError, ReplyError:
            return False
        for first, last, owner in owners:
            self._owners[first : last + 1] = [owner] * (last + 1 - first)
        return bool(owners)

    async def connect(self, node: Address) -> Client:
        """Connects to a node. Raises RequestError, or ReplyError if the node refuses us."""
        if node in self.cut:
            await trio.sleep(self._timeout_s)
            raise RequestError("no answer", f"{node}: no answer (partition)", sent=False)
        try:
            return await self._fleet.connect(node)
        except LinkError as error:
            raise RequestError(_kind_of(error), str(error), sent=False) from error

    def owner(self, slot: int) -> Address | None:
        return self._owners[slot]

    def redirected(self, slot: int, owner: Address) -> None:
        self._owners[slot] = owner


class RoutingClient:
    """One task's connections; routes its commands to the right node."""

    def __init__(self, group: ClientGroup) -> None:
        self._group = group
        self._clients: dict[Address, Client] = {}

    async def call(self, slot: int, *args: str | bytes | int) -> tuple[Reply, Address]:
        """The reply and the node that gave it. Raises RequestError."""

        if (owner := self._group.owner(slot)) is None:
            raise RequestError("no owner", f"no node knows the owner of slot {slot}", sent=False)
        asked = [owner]

        async def exchange(node: Address, _numbers: list[int], asking: bool) -> list[Reply]:
            if not asking and node != asked[-1]:
                await self._group.learn()  # if one slot has moved, others have too
                self._group.redirected(slot, node)
            asked.append(node)
            try:
                return await send((await self._client(node)).pipeline, [args], asking=asking)
            except ReplyError as error:
                raise RequestError(error.code, f"{node}: {error.text}", sent=False) from error

        try:
            [reply] = await route(1, lambda _: owner, exchange, RetryPolicy())
        except NotServedError as error:
            raise RequestError("redirections", error.reason, sent=False) from error
        except LinkError as error:
            raise RequestError(_kind_of(error), str(error), sent=True) from error
        if isinstance(reply, ReplyError):
            raise RequestError(reply.code, f"{asked[-1]}: {reply.text}", sent=reply.code not in _NOT_DONE)
        return reply, asked[-1]

    async def _client(self, node: Address) -> Client:
        known = self._clients.get(node)
        if known is not None and node in self._group.cut:
            await known.aclose()
        if known is None or known.closed:
            known = self._clients[node] = await self._group.connect(node)
        return known

    async def aclose(self) -> None:
        for client in self._clients.values():
            await client.aclose()


def _kind_of(error: LinkError) -> str:
    if isinstance(error, IdentityError):
        return "another node" if error.reason.startswith(OTHER_NODE) else error.reason.partition(" ")[0]
    if isinstance(error, TimedOut) or (isinstance(error, ConnectError) and "no answer" in error.reason):
        return "no answer"
    return "connection refused" if isinstance(error, ConnectError) else "connection lost"


def keys_for(shards: Iterable[ShardSlots], run: str, group: str, count: int) -> Mapping[str, list[str]]:
    """Up to `count` keys per shard, one in each of `count` equal parts of its slots."""
    parts: dict[int, tuple[str, int]] = {}
    for shard in shards:
        slots = list(shard.slots)
        size = max(1, len(slots) // count)
        parts.update((slot, (shard.name, at // size)) for at, slot in enumerate(slots[: size * count]))
    wanted = set(parts.values())
    keys: dict[str, list[str]] = {}
    number = 0
    while wanted:
        key = f"shoal-drill:{run}:{group}:{number}"
        part = parts.get(key_slot(key.encode()))
        if part in wanted:
            wanted.remove(part)
            keys.setdefault(part[0], []).append(key)
        number += 1
    return keys


class Workload:
    """Writers and readers of all groups. `rate` is writes a second, for each shard and group."""

    def __init__(
        self,
        groups: Sequence[ClientGroup],
        shards: Sequence[ShardSlots],
        records: DrillRecords,
        *,
        rate: float,
        keys: int,
    ) -> None:
        self.run_id = f"{random.getrandbits(32):08x}"
        self.records = records
        self.groups = groups
        self.shards = shards
        self._pause_s = 1 / rate
        self._stopped = trio.Event()
        self.keys = {group.name: keys_for(shards, self.run_id, group.name, keys) for group in groups}

    async def run(self) -> None:
        """Runs until `stop`, and returns once all commands in progress have ended."""
        for group in self.groups:
            await group.learn()
        async with trio.open_nursery() as nursery:
            for group in self.groups:
                for shard in self.shards:
                    keys = self.keys[group.name].get(shard.name, [])
                    if keys:
                        nursery.start_soon(self._write, group, shard, keys)
                        nursery.start_soon(self._read, group, keys)

    def stop(self) -> None:
        self._stopped.set()

    @property
    def stopped(self) -> bool:
        return self._stopped.is_set()

    def acked(self, since_s: float = 0.0) -> set[tuple[str, str]]:
        """The (group, shard) pairs that had a write acknowledged since `since_s`."""
        return {
            (each.clients, each.shard)
            for each in self.records.writes
            if each.write.outcome is WriteOutcome.OK and each.write.sent_ms >= since_s * 1000
        }

    async def _write(self, group: ClientGroup, shard: ShardSlots, keys: Sequence[str]) -> None:
        links, number = RoutingClient(group), 0
        try:
            while not self._stopped.is_set():
                key, number = keys[number % len(keys)], number + 1
                began_s = trio.current_time()
                write = await self._one_write(links, key, number)
                self.records.add(CompletedWrite(group.name, shard.name, write))
                if write.outcome is not WriteOutcome.OK:
                    await group.learn()
                    await trio.sleep(PAUSE_AFTER_ERROR_S)
                await trio.sleep(max(0.0, began_s + self._pause_s - trio.current_time()))
        finally:
            await links.aclose()

    async def _one_write(self, links: RoutingClient, key: str, number: int) -> Write:
        sent_ms = now_ms()
        outcome, replaced, node = WriteOutcome.OK, None, ""
        try:
            value = f"{self.run_id}:{number}"
            args = ("SET", key, value, "GET", "EX", KEY_TTL_S)
            reply, owner = await links.call(key_slot(key.encode()), *args)
            replaced, node = self.number_of(reply), str(owner)
        except RequestError as error:
            outcome = WriteOutcome.UNKNOWN if error.sent else WriteOutcome.REFUSED
            self._record_error(error)
        return Write(key, number, sent_ms, now_ms(), outcome, replaced, node)

    async def _read(self, group: ClientGroup, keys: Sequence[str]) -> None:
        links = RoutingClient(group)
        try:
            while not self._stopped.is_set():
                key, sent_ms = random.choice(keys), now_ms()
                try:
                    reply, owner = await links.call(key_slot(key.encode()), "GET", key)
                    done_ms = now_ms()
                    found = self.number_of(reply)
                    self.records.add(Read(key, sent_ms, done_ms, found, str(owner)))
                except RequestError as error:
                    self._record_error(error)
                    await group.learn()
                await trio.sleep(self._pause_s * READ_EACH)
        finally:
            await links.aclose()

    def _record_error(self, error: RequestError) -> None:
        self.records.add(ClientError(now_ms(), error.kind, error.text))

    def number_of(self, reply: Reply) -> int | None:
        """The number in a value; None if there is no value, FOREIGN if the value is not from this run."""
        if reply is None:
            return None
        run, _, number = reply.partition(b":") if isinstance(reply, bytes) else (b"", b"", b"")
        return int(number) if run == self.run_id.encode() and number.isdigit() else FOREIGN

    async def read_all(self, timeout_s: float) -> None:
        """Records the values of all keys that can be read within `timeout_s`."""
        await self._with_all(timeout_s, self._read_one)

    async def _read_one(self, links: RoutingClient, key: str) -> None:
        reply, _ = await links.call(key_slot(key.encode()), "GET", key)
        self.records.add(FinalValue(key, self.number_of(reply)))

    async def remove_all(self, timeout_s: float) -> None:
        """Deletes the keys; unreachable ones expire within an hour."""

        async def remove(links: RoutingClient, key: str) -> None:
            await links.call(key_slot(key.encode()), "DEL", key)

        await self._with_all(timeout_s, remove)

    async def _with_all(self, timeout_s: float, work: Callable[[RoutingClient, str], object]) -> None:
        group = self.groups[0]
        await group.learn()

        async def one(keys: Sequence[str]) -> None:
            links = RoutingClient(group)
            try:
                for key in keys:
                    await self._until_done(group, partial(work, links, key))
            finally:
                await links.aclose()

        with trio.move_on_after(timeout_s):
            async with trio.open_nursery() as nursery:
                for by_shard in self.keys.values():
                    for keys in by_shard.values():
                        nursery.start_soon(one, keys)

    async def _until_done(self, group: ClientGroup, work: Callable[[], object]) -> None:
        async for _ in Polling():
            try:
                await work()  # type: ignore[misc]
                return
            except RequestError:
                await group.learn()


def now_ms() -> float:
    return trio.current_time() * 1000
