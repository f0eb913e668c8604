"""The keys that a server has evicted while ctl read it.

Redis and Valkey count unread replies, notifications and the replication backlog towards maxmemory. No counter
says what a key was evicted for. A cache that is full before or after evicts for its own clients, which is
only reported. Any other eviction counts as a loss.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ctl.slots.plan.capacity import NEARLY_FULL, Capacity, exempts_buffers
from ctl.snapshot import Address
from ctl.text import count

EVICTED = "It had free memory, so ctl's reading may be the cause. Raise maxmemory there."


def evicts_for_replies(node: Address, info: Mapping[str, str]) -> bool:
    return Capacity.of(node, info).evicts and not exempts_buffers(info)


def is_evicting(node: Address, info: Mapping[str, str]) -> bool:
    """Whether the node is a nearly full cache that has evicted before."""
    return _is_full(node, info) and int(info.get("evicted_keys", 0)) > 0


def _is_full(node: Address, info: Mapping[str, str], without_bytes: int = 0) -> bool:
    capacity = Capacity.of(node, info)
    return capacity.evicts and capacity.used_bytes - without_bytes >= NEARLY_FULL * capacity.limit_bytes


class Evictions(NamedTuple):
    """A node's evictions between two replies to INFO."""

    node: Address
    before: Mapping[str, str]
    after: Mapping[str, str]

    @property
    def key_count(self) -> int:
        return max(self._growth("evicted_keys"), 0)  # the statistics may have been reset

    @property
    def losses(self) -> dict[str, str]:
        """What was lost and why; empty if the node's own clients explain the evictions."""
        node, before = self.node, self.before
        if not self.key_count or not evicts_for_replies(node, before):
            return {}
        is_new_backlog = before.get("repl_backlog_active") == "0"
        backlog_bytes = self._growth("mem_replication_backlog") if is_new_backlog else 0
        if _is_full(node, before) or _is_full(node, self.after, backlog_bytes):
            return {}
        return {f"up to {count(self.key_count, 'key')} that {node} evicted meanwhile": EVICTED}

    @property
    def notes(self) -> list[str]:
        """Reports the evictions that are not `losses`."""
        if not self.key_count or self.losses:
            return []
        return [f"{self.node} evicted {count(self.key_count, 'key')} meanwhile."]

    def _growth(self, name: str) -> int:
        return int(self.after.get(name, 0)) - int(self.before.get(name, 0))
