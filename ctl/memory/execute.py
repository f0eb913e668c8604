"""Scans the keys of primaries and measures them, for `ctl cluster memory`, `doctor` and the dashboard.

The scan is gentle. A node gets one small pipeline at a time, and then a pause as long as that pipeline took,
so the scan never has more than half of its time. MEMORY USAGE first looks at a few elements of each key.
Collections that may have more are then measured again, only a few in a pipeline.

A scan counts as no access for eviction. TYPE, PTTL and OBJECT FREQ do count as keyspace hits, so scans
that are repeated use them sparingly.

Sources: the pages of SCAN, MEMORY USAGE, TYPE, PTTL and OBJECT FREQ.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.core.execute.keys.scan import Scan
from ctl.errors import CtlError
from ctl.memory.compression import Estimate, mean_saved_bytes
from ctl.memory.plan import MemoryScan, NodeScan, ScannedKey
from ctl.slots.plan.capacity import COMPRESSIBLE_BYTES
from ctl.snapshot import ClusterSnapshot, NodeView, keys_by_database
from node.resp.client import LinkError, Reply, ReplyError

KEYS_AT_ONCE = 250
FIRST_ELEMENTS = 500
SURELY_EXACT_BYTES = 2000
"""A collection of this size has no more than `FIRST_ELEMENTS` elements, or is a single allocation."""
BYTES_AT_ONCE = 2 * 1024 * 1024
SAMPLED_KEYS = 100_000
SAMPLED_WITHIN_S = 10.0
FEW_KEYS = 1000
"""The smallest sample of a node; also after how many keys a node that measures none is given up."""


@dataclass(frozen=True, slots=True)
class ScanOptions:
    """What to ask of a node: at most `keys` keys, and the LFU counters of the first `frequencies`.

    With `elements`, also each key's type and TTL, and its size from that many elements (0: from all).
    """

    keys: int | None = None
    frequencies: int = 0
    elements: int | None = None


async def scan_all(
    fleet: Fleet, snapshot: ClusterSnapshot, scan: MemoryScan, elements: int, on_progress: Callable[[], None]
) -> None:
    """Adds every key of every primary to `scan`, which stays valid if this is cancelled."""
    scope = ScanOptions(elements=elements)
    scanners = [_Scanner(fleet, scan, node, scope, on_progress) for node in _begin(scan, snapshot)]
    await concurrently(scanner.run for scanner in scanners)


async def sample_keys(fleet: Fleet, snapshot: ClusterSnapshot, scan: MemoryScan, keys: int | None) -> None:
    """Adds up to `keys` keys of each primary to `scan`. By default the primaries share `SAMPLED_KEYS` by
    their key counts, and the time is limited.

    Slots and tables order keys by hash, so the first keys are a fair sample, unless many share a hash tag.
    """
    nodes = _begin(scan, snapshot)
    share = SAMPLED_KEYS / max(1, scan.total_keys)

    async def one(node: NodeScan) -> None:
        limit = max(FEW_KEYS, math.ceil(node.total_keys * share)) if keys is None else keys
        lfu = node.member.view and node.member.view.info.get("maxmemory_policy", "").endswith("-lfu")
        await _Scanner(
            fleet, scan, node, ScanOptions(limit, (keys or FEW_KEYS) if lfu else 0), lambda: None
        ).run()

    with trio.move_on_after(SAMPLED_WITHIN_S if keys is None else math.inf):
        await concurrently(partial(one, node) for node in nodes)


async def estimate_compression(fleet: Fleet, scan: MemoryScan) -> Estimate:
    """Reads the strings that the scan has sampled, which does count as an access. Raises CtlError."""
    sampled, saved_bytes = 0, 0.0
    for db, sample in scan.strings.items():
        values = []
        for member, name in sample.keys:
            assert member.view is not None
            try:
                values.append(
                    await fleet.call(member.view.address, "GETRANGE", name, 0, COMPRESSIBLE_BYTES[-1], db=db)
                )
            except (LinkError, ReplyError) as error:
                if not (isinstance(error, ReplyError) and error.code in (*REDIRECTS, "WRONGTYPE")):
                    raise CtlError(f"cannot read strings from {member.name}: {error}") from error
        sampled += len(values)
        saved_bytes += sample.count * mean_saved_bytes([each for each in values if isinstance(each, bytes)])
    return Estimate(sampled, int(saved_bytes))


def _begin(scan: MemoryScan, snapshot: ClusterSnapshot) -> list[NodeScan]:
    """Chooses the nodes to scan.

    A primary without slots may still hold keys, but is not missed if it is down.
    """
    primaries = (member for member in snapshot.primaries if member not in snapshot.witnesses)
    return [scan.begin(member) for member in primaries if member.view or member.line.slots]


@dataclass(slots=True)
class _Scanner:
    """Scans one node. What goes wrong is recorded in `node`, not raised."""

    fleet: Fleet
    scan: MemoryScan
    node: NodeScan
    scope: ScanOptions
    on_progress: Callable[[], None]
    seen: int = 0

    async def run(self) -> None:
        node, view = self.node, self.node.member.view
        if view is None:
            node.problem, node.unreachable = node.member.reason or "it does not answer", True
            return
        try:
            for db in keys_by_database(view.info):
                if not await self._database(view, db):
                    return
            node.finished = True
        except LinkError as error:
            node.problem, node.unreachable = error.reason, True
        except ReplyError as error:
            node.problem = error.text

    async def _database(self, view: NodeView, db: int) -> bool:
        """Whether the scan reached its end."""

        async def call(*command: str | int | bytes) -> Reply:
            return (await self._ask(view, db, [command]))[0]

        scan = Scan(call, KEYS_AT_ONCE)
        while self.scope.keys is None or self.seen < self.scope.keys:
            names = list(dict.fromkeys(await anext(scan)))
            wanted = names if self.scope.keys is None else names[: self.scope.keys - self.seen]
            # COUNT is only a hint. The parts are even, since most replies exceed it by a few keys.
            parts = math.ceil(len(wanted) / (2 * KEYS_AT_ONCE))
            for part in range(parts):
                self.scan.add(self.node, await self._measure(view, db, wanted[part::parts]))
                self.on_progress()
            if scan.is_done:
                return len(wanted) == len(names)
            if self.node.problem and not self.node.keys and self.seen >= FEW_KEYS:
                break
        return False

    async def _measure(self, view: NodeView, db: int, names: list[bytes]) -> list[ScannedKey]:
        """Leaves out keys that are gone."""
        elements, count = self.scope.elements, len(names)
        first = min(elements or FIRST_ELEMENTS, FIRST_ELEMENTS)
        commands: list[Sequence[str | int | bytes]] = [_usage(name, first) for name in names]
        if elements is not None:
            commands += [(command, name) for command in (b"TYPE", b"PTTL") for name in names]
        counted = names[: max(0, self.scope.frequencies - self.seen)]
        replies = await self._ask(view, db, commands + [(b"OBJECT", b"FREQ", name) for name in counted])
        self.seen += count
        self._note_errors(replies[: len(commands)])
        unasked: list[Reply] = [None] * count
        sizes, frequencies = replies[:count], replies[len(commands) :] + unasked
        types, ttls = (unasked, unasked) if elements is None else (replies[count:], replies[2 * count :])
        keys = [
            ScannedKey(name, _int(size), _int(frequency), _text(kind), _int(ttl_ms), db)
            for name, size, frequency, kind, ttl_ms in zip(
                names, sizes, frequencies, types, ttls, strict=False
            )
            if size is not None and kind != b"none" and ttl_ms != -2
        ]
        return keys if elements in (None, first) else await self._measure_again(view, db, keys)

    async def _measure_again(self, view: NodeView, db: int, keys: list[ScannedKey]) -> list[ScannedKey]:
        found = {key.name: key for key in keys}
        large = [key for key in keys if key.type != "string" and (key.size_bytes or 0) > SURELY_EXACT_BYTES]
        for group in _groups(large):
            sizes = await self._ask(view, db, [_usage(key.name, self.scope.elements or 0) for key in group])
            self._note_errors(sizes)
            for key, size in zip(group, sizes, strict=True):
                found[key.name] = key._replace(size_bytes=_int(size))
        return list(found.values())

    async def _ask(
        self, view: NodeView, db: int, commands: Sequence[Sequence[str | int | bytes]]
    ) -> list[Reply]:
        begun_s = trio.current_time()
        replies = await self.fleet.pipeline(view.address, commands, db=db)
        await trio.sleep(trio.current_time() - begun_s)
        return replies

    def _note_errors(self, replies: Iterable[Reply]) -> None:
        error = next((reply for reply in replies if isinstance(reply, ReplyError)), None)
        if error and not self.node.problem:
            moved = error.code in REDIRECTS
            self.node.problem = "keys moved to another node meanwhile" if moved else error.text


def _groups(keys: Iterable[ScannedKey]) -> Iterator[list[ScannedKey]]:
    """Groups of at most `BYTES_AT_ONCE`; a larger key is alone."""
    group: list[ScannedKey] = []
    size_bytes = 0
    for key in keys:
        if group and size_bytes + (key.size_bytes or 0) > BYTES_AT_ONCE:
            yield group
            group, size_bytes = [], 0
        group.append(key)
        size_bytes += key.size_bytes or 0
    if group:
        yield group


def _usage(name: bytes, elements: int) -> tuple[bytes, ...]:
    return b"MEMORY", b"USAGE", name, b"SAMPLES", b"%d" % elements


def _int(reply: Reply) -> int | None:
    return reply if isinstance(reply, int) else None


def _text(reply: Reply) -> str | None:
    return reply.decode(errors="replace") if isinstance(reply, bytes) else None
