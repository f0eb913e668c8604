"""Predicts whether the keys of a restore or an import fit below each node's maxmemory.

An estimate of their size gives a warning. Only a lower bound gives a refusal.
"""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ctl.backup.execute.restore.memory import KEY_BYTES
from ctl.backup.execute.restore.run import RestoreTarget
from ctl.core.execute.keys.rdb import Entry, entries_in
from ctl.slots.plan.capacity import Capacity, Shortage, limited_nodes
from ctl.snapshot import Address, ClusterSnapshot
from node.base.size_limits import DEFAULT
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import load_payload

LASTING_S = 3600  # a key with a shorter TTL may expire during the run


@dataclass(slots=True)
class _ShardEstimate:
    limited: Sequence[Capacity]
    may_free_memory: bool
    estimated_bytes: int = 0
    least_bytes: int = 0
    largest_bytes: int = 0


class MemoryEstimate:
    def __init__(self, snapshot: ClusterSnapshot, into: RestoreTarget) -> None:
        self._may_evict = into.ignore_maxmemory
        self._lasting_ms = (time.time() + LASTING_S) * 1000
        self._shards = {
            member.address: _ShardEstimate(limited, into.existing == "replace" and member.view.key_count > 0)
            for member in snapshot.primaries
            if member.view and (limited := limited_nodes(snapshot, member.node_id))
        }

    def add(self, primary: Address, keys: KeyBatch) -> None:
        if (shard := self._shards.get(primary)) is None:
            return
        for entry in entries_in(keys):
            least, estimated = (len(entry.key) + each for each in _value_bytes(entry))
            shard.estimated_bytes += KEY_BYTES + estimated
            if entry.expire_at_ms is None or entry.expire_at_ms > self._lasting_ms:
                shard.least_bytes += least
                shard.largest_bytes = max(shard.largest_bytes, least)

    def shortages(self) -> Iterator[tuple[Shortage, bool]]:
        """Each node that seems to lack memory, and whether that is sure to stop the run."""
        for primary, shard in self._shards.items():
            cache = next((node for node in shard.limited if node.address == primary and node.is_cache), None)
            for node in shard.limited:
                if cache and node != cache and node.limit_bytes >= cache.limit_bytes:
                    continue  # a replica, whose primary evicts for it
                if text := node.shortage(shard.estimated_bytes):
                    needed = shard.least_bytes - shard.largest_bytes  # the last write may exceed the limit
                    needed += 0 if shard.may_free_memory else node.used_bytes
                    evicts = node.is_cache or (node.evicts and self._may_evict)
                    stops = node.address == primary and not evicts
                    found = Shortage(text, node, node.used_bytes + shard.estimated_bytes, node == cache)
                    yield found, stops and not node.compresses and needed > node.limit_bytes


def _value_bytes(entry: Entry) -> tuple[int, int]:
    """A lower bound and an estimate. The bound allows for a cluster with more compact encodings."""
    try:
        value = load_payload(entry.payload, DEFAULT, relaxed=True) if entry.string is None else entry.string
    except RdbError:  # such as a module's
        return 0, len(entry.payload)
    if isinstance(value, bytes | bytearray):
        return len(value), len(value)
    estimated = value.total_bytes() if hasattr(value, "total_bytes") else 0
    return min(estimated, len(entry.payload)) // 2, estimated
