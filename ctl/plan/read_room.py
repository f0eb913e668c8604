"""Whether reading a server costs it keys.

Redis and Valkey count unread replies, notifications and the replication backlog towards maxmemory. No counter
says what a key was evicted for. A full cache evicts for its own clients, and so does one that they have
filled meanwhile. Any other eviction counts as a loss.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ctl.plan.capacity import NEARLY_FULL, Capacity, exempts_buffers
from ctl.plan.engines import is_since
from ctl.plan.sizes import size
from ctl.plan.steps import PlanError
from ctl.snapshot import Address, keys_by_database, lasting_keys, server_name
from ctl.text import count, name_of

NOTIFICATION_BYTES = 32 << 20  # the default output limit of a subscriber
EVICTED = "It had room before, so ctl's reading may be the cause. Raise maxmemory there."
_FULL_WITHIN_BYTES = 256 << 10
_REPLY_HEADER_BYTES = 1024
_UNMEASURED_HASHES = ("redis", (8, 9))
_FULL_FOR_S = 2  # INFO is late to count a reply as a client's memory


def is_evicting(node: Address, info: Mapping[str, str]) -> bool:
    """Whether the node is a nearly full cache that has evicted before."""
    capacity = Capacity.of(node, info)
    is_full = capacity.evicts and capacity.used_bytes >= NEARLY_FULL * capacity.limit_bytes
    return is_full and int(info.get("evicted_keys", 0)) > 0


def room_bytes(node: Address, info: Mapping[str, str]) -> int | None:
    """What a reader may take. None if the node evicts nothing for it, or evicts anyway."""
    capacity = Capacity.of(node, info)
    if not capacity.evicts or exempts_buffers(info) or info.get("role") == "slave":
        return None
    free_bytes = capacity.limit_bytes - capacity.used_bytes
    return None if is_evicting(node, info) or free_bytes < _FULL_WITHIN_BYTES else free_bytes


def reply_bytes(size_bytes: int) -> int:
    """The allocator rounds a large reply up by as much as a quarter: it has four sizes for each doubling."""
    block_bytes = size_bytes + _REPLY_HEADER_BYTES
    block_bytes += -block_bytes % (1 << (block_bytes.bit_length() - 3))
    return min(block_bytes + _FULL_WITHIN_BYTES, size_bytes + size_bytes // 4)


def element_overheads(info: Mapping[str, str]) -> dict[tuple[bytes, bytes], int]:
    """The least bytes that MEMORY USAGE counts for an element and DUMP leaves out, by type and encoding.

    A table points to each element, and a node of a skip list has two links and a span. Redis counts three
    pointers and two terminators for a field. Valkey's DUMP may add an expiry time to every field.
    """
    server = server_name(info)
    if not server.startswith(("redis ", "valkey ")) or "dragonfly_version" in info:
        return {}
    field_bytes = 26 if server.startswith("redis ") and not is_since(server, _UNMEASURED_HASHES) else 0
    return {(b"set", b"hashtable"): 8, (b"zset", b"skiplist"): 32, (b"hash", b"hashtable"): field_bytes}


def read_risks(node: Address, info: Mapping[str, str], what: str, size_bytes: int, remedy: str) -> list[str]:
    """A warning if `what` exceeds the node's room."""
    if (free_bytes := room_bytes(node, info)) is None or size_bytes <= free_bytes:
        return []
    return [
        f"{node} may evict keys for {what} (up to {size(size_bytes)}), since it has only {size(free_bytes)} "
        f"free. Raise maxmemory there, or {remedy}"
    ]


def may_lack_room(node: Address, info: Mapping[str, str]) -> bool:
    """Whether the node has enough data for one value to exceed its room."""
    free_bytes = room_bytes(node, info)
    return free_bytes is not None and free_bytes < reply_bytes(int(info.get("used_memory", 0)))


def dump_risks(node: Address, info: Mapping[str, str], key: bytes, size_bytes: int) -> list[str]:
    what = f"a DUMP of {name_of(key)!r}"
    return read_risks(node, info, what, reply_bytes(size_bytes), "leave such keys out with --exclude.")


def backlog_risks(node: Address, info: Mapping[str, str]) -> list[str]:
    size_bytes = int(info.get("repl_backlog_size", 0)) if info.get("repl_backlog_active") == "0" else 0
    return read_risks(node, info, "the backlog that a sync starts", size_bytes, "lower repl-backlog-size.")


def notification_risks(node: Address, info: Mapping[str, str]) -> list[str]:
    return read_risks(node, info, "unread notifications", NOTIFICATION_BYTES, "import while writes are few.")


def has_evictable_keys(info: Mapping[str, str]) -> bool:
    spared = lasting_keys(info) if info.get("maxmemory_policy", "").startswith("volatile") else 0
    return sum(keys_by_database(info).values()) > spared


def require_no_risks(info: Mapping[str, str], risks: Sequence[str], override: str = "") -> None:
    """Raises PlanError for the first of a node's `read_risks`, unless its policy spares all of its keys."""
    if risks and has_evictable_keys(info):
        text, _, remedy = risks[0].rpartition(". ")
        raise PlanError(text, f"{remedy} {override}".strip())


class Evictions(NamedTuple):
    """Those between two replies to INFO. `earlier_count` more were caused by clients before that."""

    node: Address
    before: Mapping[str, str]
    after: Mapping[str, str]
    earlier_count: int = 0
    full_since_s: int | None = None  # by the node's uptime

    def until(self, info: Mapping[str, str]) -> Evictions:
        """The same up to a later look. A cache that its clients keep full is judged anew from then on."""
        later = self._replace(after=info, full_since_s=None)
        evicted, now_s = later._growth("evicted_keys"), int(info.get("uptime_in_seconds", 0))
        if evicted >= 0 and room_bytes(self.node, self.before) is not None:
            if not evicted or later.losses:
                return later
            since_s = now_s if self.full_since_s is None else self.full_since_s
            if now_s - since_s < _FULL_FOR_S:
                return later._replace(full_since_s=since_s)
        return Evictions(self.node, info, info, max(later.key_count, self.key_count))

    @property
    def key_count(self) -> int:
        return self.earlier_count + self._growth("evicted_keys")

    @property
    def losses(self) -> dict[str, str]:
        """What was lost and why; empty if the node's own clients explain the evictions."""
        evicted = self._growth("evicted_keys")  # negative after a reset of the statistics
        if evicted <= 0 or (had_bytes := room_bytes(self.node, self.before)) is None:
            return {}
        now = Capacity.of(self.node, self.after)
        has_bytes = now.limit_bytes - now.used_bytes + max(self._growth("mem_clients_normal"), 0)
        if self.before.get("repl_backlog_active") == "0":
            has_bytes += self._growth("mem_replication_backlog")
        if now.evicts and has_bytes < min(had_bytes / 2, (1 - NEARLY_FULL) * now.limit_bytes):
            return {}
        return {f"up to {count(evicted, 'key')} that {self.node} evicted meanwhile": EVICTED}

    def _growth(self, name: str) -> int:
        return int(self.after.get(name, 0)) - int(self.before.get(name, 0))
