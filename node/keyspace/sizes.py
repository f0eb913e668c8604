"""The memory used by keys: records are counted exactly, big collections are estimated.

A big collection's size is extrapolated from a few sampled elements. Allocator rounding and memory shared
between keys are not accounted for.
"""

from __future__ import annotations

import sys

from node.keyspace.database import Value


def value_bytes(value: Value, samples: int = 5) -> int:
    """The size of a value. For a collection, `samples` elements are measured (0: all)."""
    if isinstance(value, bytes | int):
        return sys.getsizeof(value)
    size: int = value.memory_bytes(samples)
    return size
