"""Memory for records: exactly what they take is in use, and what nobody uses goes back to the system."""

import gc
import os
import random
import re
from pathlib import Path

import pytest

from node.engine.core import lazyfree
from node.engine.core.memory import in_use
from node.engine.keyspace.partition import Table

PAGE_BYTES = 16384

pytestmark = pytest.mark.skipif(
    "PYTHONMALLOC" in os.environ, reason="a sanitizer allocates each record for itself"
)


def _records_bytes(table: Table) -> int:
    return sum(table.record_bytes(key) for key in table)


def test_it_is_counted_exactly_over_a_long_history() -> None:
    """The values tell whether two records have ever shared memory."""
    rng, table, held = random.Random(1), Table(), {}
    gc.collect()
    before, _ = in_use()
    for step in range(60_000):
        key = b"key:%d" % rng.randrange(3000)
        if step % 3 and key in held:
            assert table.pop(key) == held.pop(key)
        else:
            table[key] = held[key] = rng.randbytes(rng.randrange(480))
    assert dict(table.items()) == held
    assert in_use()[0] - before == _records_bytes(table)
    for key in held:
        del table[key]
    assert in_use()[0] == before


def test_pages_go_back_with_their_last_record() -> None:
    gc.collect()
    _, before = in_use()
    tables = [Table({b"%d:%d" % (size, n): bytes(size) for n in range(5000)}) for size in range(0, 400, 50)]
    used, held = in_use()
    assert held - before < 1.02 * sum(map(_records_bytes, tables)) + PAGE_BYTES * len(tables)
    assert used < held
    kept = PAGE_BYTES * len(tables)  # one page of each size
    tables.clear()
    while lazyfree.free_for(1):  # large things go little by little
        pass
    assert in_use()[1] - before <= kept


def test_only_the_engine_uses_the_allocator_of_the_c_library() -> None:
    """A block that one of them allocates and the other frees would make used_memory drift. These are not
    counted: Lua's heap, the shared read buffers, the poller's list, what lies below the engine, and
    the free chunks that a trim of the heap takes for a moment.
    """
    root = Path(__file__).parents[4]
    sources = [path for pattern in ("*.pyx", "*.pxd") for path in (root / "node").rglob(pattern)]
    direct = re.compile(r"libc\.stdlib cimport .*\b(free|malloc|calloc|realloc)\b")
    users = {path.name for path in sources if direct.search(path.read_text())}
    below = ("counters.pyx", "state.pyx", "timetable.pyx")
    loop = ("connections.pyx", "link.pyx", "turns.pyx")
    assert users == {"memory.pyx", "heap.pxd", "heap_trim.pyx", *loop, *below}
