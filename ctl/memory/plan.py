"""Where the memory goes: the totals of a scan of keys. `ctl.memory.execute` feeds them.

Nothing here grows with the data set. Of each node's keys only the biggest and the hottest are kept. Prefixes
are counted by the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005), in batches: when the table
is full, its smaller half is dropped. A prefix that enters afterwards may have been dropped before, so it is
ranked as if it had been as large as the largest one dropped. So a large prefix cannot be crowded out by many
small ones, and the error of its figure has a known bound.
"""

import heapq
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ctl.memory.compression import Estimate, StringSample
from ctl.snapshot import Member
from ctl.text import name_of

BIG_KEY_BYTES = 1024 * 1024
HOT_FREQUENCY = 100
PREFIXES_KEPT = 20_000
LONGEST_PREFIX_BYTES = 128
LONGEST_NAME = 60


class ScannedKey(NamedTuple):
    """A key and its measurements.

    None stands for what the node was not asked, or did not answer. `frequency` is the LFU counter, 0 to
    255. `ttl_ms` is -1 for a key without a TTL.
    """

    name: bytes
    size_bytes: int | None
    frequency: int | None = None
    type: str | None = None
    ttl_ms: int | None = None
    db: int = 0

    @property
    def text(self) -> str:
        return short_name(self.name) + (f" in database {self.db}" if self.db else "")


def short_name(name: bytes) -> str:
    """A name for display: escaped, and truncated if long."""
    shown = name_of(name[: 8 * LONGEST_NAME])
    return shown if len(shown) <= LONGEST_NAME else shown[: LONGEST_NAME - 1] + "…"


@dataclass(slots=True)
class Usage:
    """The totals of a group of keys."""

    keys: int = 0
    size_bytes: int = 0
    no_ttl_keys: int = 0
    no_ttl_bytes: int = 0

    def add(self, size_bytes: int, ttl_ms: int | None) -> None:
        self.keys += 1
        self.size_bytes += size_bytes
        if ttl_ms == -1:
            self.no_ttl_keys += 1
            self.no_ttl_bytes += size_bytes

    def without(self, parts: Sequence[Usage]) -> Usage:
        return Usage(
            self.keys - sum(part.keys for part in parts),
            self.size_bytes - sum(part.size_bytes for part in parts),
            self.no_ttl_keys - sum(part.no_ttl_keys for part in parts),
            self.no_ttl_bytes - sum(part.no_ttl_bytes for part in parts),
        )


@dataclass(slots=True)
class PrefixUsage(Usage):
    """The totals of one prefix. `error_bytes`: how much more the prefix may have than was counted."""

    error_bytes: int = 0


class PrefixCounter:
    """Usage by prefix: a name up to its `depth`th separator, or to its last if it has fewer. The prefix of a
    name without a separator is empty. Leading parts that are empty or numbers, such as the version in
    Django's `:1:page:…`, do not say what a key is for, so they do not count towards `depth`.
    """

    def __init__(self, separator: bytes = b":", depth: int = 1, capacity: int = PREFIXES_KEPT) -> None:
        self._separator = separator
        self._nameless = re.compile(rb"(?:\d*?%b)*+" % re.escape(separator))
        self._depth = depth
        self._capacity = capacity
        self._table: dict[bytes, PrefixUsage] = {}
        self._dropped_bytes = 0

    def usage_of(self, name: bytes) -> Usage:
        """The totals to which a key of this name belongs."""
        head = name[:LONGEST_PREFIX_BYTES]
        named = self._nameless.sub(b"", head, count=1)
        prefix = head[: len(head) - len(named.split(self._separator, self._depth)[-1])]
        if prefix not in self._table:
            if len(self._table) >= self._capacity:
                self._drop_half()
            self._table[prefix] = PrefixUsage(error_bytes=self._dropped_bytes)
        return self._table[prefix]

    def largest(self, most: int) -> list[tuple[bytes, PrefixUsage]]:
        return heapq.nsmallest(most, self._table.items(), key=lambda each: (-each[1].size_bytes, each[0]))

    def _drop_half(self) -> None:
        ranked = sorted(self._table.items(), key=lambda each: -each[1].size_bytes - each[1].error_bytes)
        kept = self._capacity // 2
        _, dropped = ranked[kept]
        self._dropped_bytes = dropped.size_bytes + dropped.error_bytes
        self._table = dict(ranked[:kept])


@dataclass(slots=True)
class NodeScan:
    """One primary's part of a scan. `finished`: SCAN has reached the end of every database. `problem`: why
    keys were missed, as a phrase.
    """

    member: Member
    keys: int = 0
    size_bytes: int = 0
    big_count: int = 0
    biggest: list[ScannedKey] = field(default_factory=list)
    frequency_count: int = 0
    hot_count: int = 0
    hottest: list[ScannedKey] = field(default_factory=list)
    finished: bool = False
    problem: str = ""
    unreachable: bool = False

    @property
    def complete(self) -> bool:
        return self.finished and not self.problem

    @property
    def total_keys(self) -> int:
        """The key count that the node reported before the scan."""
        return self.member.view.key_count if self.member.view else 0

    def info_bytes(self, *fields: str) -> int:
        """The sum of INFO fields; a missing one counts as 0."""
        info = self.member.view.info if self.member.view else {}
        return sum(int(info[name]) for name in fields if info.get(name, "").isdecimal())


@dataclass(frozen=True, slots=True)
class Overhead:
    """The memory of primaries that is not in keys. `other_bytes` is the rest of `used_bytes`; it is None
    after a partial scan, which cannot tell it from the keys that it missed.
    """

    used_bytes: int
    resident_bytes: int
    clients_bytes: int
    replication_bytes: int
    aof_bytes: int
    other_bytes: int | None


class MemoryScan:
    """The totals so far. Keeps the `most` biggest and hottest keys of each node."""

    def __init__(self, most: int = 10, prefixes: PrefixCounter | None = None) -> None:
        self.most = most
        self.nodes: dict[str, NodeScan] = {}
        self.total = Usage()
        self.types: dict[str, Usage] = {}
        self.prefixes = prefixes or PrefixCounter()
        self.strings = defaultdict[int, StringSample](StringSample)  # by database
        self.compression_estimate: Estimate | None = None

    @property
    def compression_saved_bytes(self) -> int:
        return sum(node.info_bytes("compression_saved_bytes") for node in self.nodes.values())

    def begin(self, member: Member) -> NodeScan:
        self.nodes[member.node_id] = NodeScan(member)
        return self.nodes[member.node_id]

    def add(self, node: NodeScan, keys: Sequence[ScannedKey]) -> None:
        for name, size_bytes, _, kind, ttl_ms, db in keys:
            if size_bytes is None:
                continue
            node.keys += 1
            node.size_bytes += size_bytes
            node.big_count += size_bytes >= BIG_KEY_BYTES
            self.total.add(size_bytes, ttl_ms)
            self.prefixes.usage_of(name).add(size_bytes, ttl_ms)
            if kind == "string":
                self.strings[db].offer(node.member, name)
            if kind is not None:
                if kind not in self.types:
                    self.types[kind] = Usage()
                self.types[kind].add(size_bytes, ttl_ms)
        node.biggest = _top(self.most, (*node.biggest, *keys), _size)
        if counted := [key for key in keys if key.frequency is not None]:
            node.frequency_count += len(counted)
            node.hot_count += sum(_frequency(key) >= HOT_FREQUENCY for key in counted)
            node.hottest = _top(self.most, (*node.hottest, *counted), _frequency)

    @property
    def complete(self) -> bool:
        return all(node.complete for node in self.nodes.values())

    @property
    def total_keys(self) -> int:
        return sum(node.total_keys for node in self.nodes.values())

    def biggest(self) -> list[tuple[Member, ScannedKey]]:
        """The biggest keys of all nodes, largest first."""
        found = [(node.member, key) for node in self.nodes.values() for key in node.biggest]
        return heapq.nlargest(self.most, found, key=lambda each: _size(each[1]))

    def hottest(self) -> list[tuple[Member, ScannedKey]]:
        """The most used keys of all nodes, in order; empty unless the nodes use an LFU policy."""
        found = [(node.member, key) for node in self.nodes.values() for key in node.hottest]
        return heapq.nlargest(self.most, found, key=lambda each: _frequency(each[1]))

    def largest_types(self) -> list[tuple[str, Usage]]:
        return sorted(self.types.items(), key=lambda each: (-each[1].size_bytes, each[0]))

    def overhead(self) -> Overhead:
        def summed(*fields: str) -> int:
            return sum(node.info_bytes(*fields) for node in self.nodes.values())

        used = summed("used_memory")
        buffers = (
            summed("mem_clients_normal"),
            summed("mem_replication_backlog", "mem_clients_slaves"),
            summed("mem_aof_buffer"),
        )
        other = max(0, used - self.total.size_bytes - sum(buffers)) if self.complete else None
        return Overhead(used, summed("used_memory_rss"), *buffers, other)


def _top(most: int, keys: Iterable[ScannedKey], weight: Callable[[ScannedKey], int]) -> list[ScannedKey]:
    """A key that SCAN has returned twice is listed once."""
    return heapq.nlargest(most, {(key.db, key.name): key for key in keys if weight(key)}.values(), key=weight)


def _size(key: ScannedKey) -> int:
    return key.size_bytes or 0


def _frequency(key: ScannedKey) -> int:
    return key.frequency or 0
