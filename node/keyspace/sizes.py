"""What keys take in memory: records are counted, big collections estimated.

Of a big collection a few elements are looked at and stand for all. What the allocators round up to, and what
several keys share, is not seen.
"""

from __future__ import annotations

import sys

from gossip.slots import key_slot
from node.compiled.table import Table
from node.keyspace.database import Database, Value


def value_bytes(value: Value, samples: int = 5) -> int:
    """A value; of collections `samples` elements are measured, all with 0."""
    if isinstance(value, bytes | int):
        return sys.getsizeof(value)
    size: int = value.memory_bytes(samples)
    return size


def freed_bytes(database: Database, key: bytes, samples: int = 5) -> int:
    """What is free as soon as a key, which must be there, is removed."""
    partition = _partition(database, key)
    return partition.record_bytes(key) + partition.value_bytes(key, samples)


def _partition(database: Database, key: bytes) -> Table:
    partition = database.slots[key_slot(key)]
    assert partition is not None, "the key is there"
    return partition


def table_bytes(database: Database) -> int:
    """The tables of all keys, without keys and values."""
    return sys.getsizeof(database.slots) + database.slots.tables_bytes


def deadlines_bytes(database: Database) -> int:
    """What is kept of deadlines."""
    size: int = database.deadlines.memory_bytes()
    return size
