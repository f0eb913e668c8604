"""How much memory the data take, according to the allocators and the kernel.

Eviction needs a figure that falls as soon as a key is removed. The resident set does not: allocators keep
freed memory, so a server that evicted until its pages were returned would empty itself. `used_memory` is
therefore what has been allocated and not freed, from three sources:

- Records of keys: the engine's own allocator counts them (`node.engine.core.memory`).
- Larger blocks of the engine and of Python (`node.observe.python_heap`): a running sum.
  The C library's own statistics walk every free chunk, which takes milliseconds in a fragmented heap.
- Python's objects of up to 512 bytes: its allocator reports totals only to a C stream, so we give it one in
  memory. It visits each of its pools (16 KB), which takes about a tenth of a millisecond and does not grow
  with the keys. Frequent callers limit their share of the time (`MemoryWatch.measure`).

Not counted are the program (the interpreter, libraries and the node's own tables: about 27 MB), OpenSSL's
buffers, and Lua's heap, most of which is garbage. Counting them would make a small `maxmemory` refuse every
write, and one script evict keys. `used_memory_rss` is everything that the kernel counts.
"""

import ctypes
import re
import time
from collections.abc import Callable
from functools import cache, lru_cache
from typing import NamedTuple

from node.base.platform import resident_bytes
from node.engine.core import memory, templates
from node.engine.core.blob import MAPPED_BYTES
from node.observe.python_heap import count_python_heap

_TRIM_THRESHOLD, _MMAP_THRESHOLD, _ARENA_MAX = -1, -3, -8  # of mallopt(3)
_KEPT_BYTES = 16 << 20
_IN_BLOCKS = re.compile(rb"# bytes in allocated blocks += +([0-9,]+)")
_ESTIMATE_KEPT_S = 0.1
_MEASUREMENT_KEPT_S = 10.0  # the cron measures more often
_IDLE_SAMPLE_S = 8.0
_NOTICED_BYTES = 256 * 1024
_SHOWN_BYTES = 64 * 1024  # an estimate that is off by so much is not kept


class Usage(NamedTuple):
    used_bytes: int
    resident_bytes: int
    private_bytes: int = 0  # resident and not shared with other processes
    counted_bytes: int = 0  # the allocators' running total, which workers may have changed since


class _PythonAllocator:
    """Reads the statistics of Python's allocator. Raises AttributeError on a platform that has none."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self._write_statistics = ctypes.pythonapi["_PyObject_DebugMallocStats"]
        self._write_statistics.argtypes = [ctypes.c_void_p]
        self._open_memstream = library["open_memstream"]
        self._open_memstream.restype = ctypes.c_void_p
        self._fclose = library["fclose"]
        self._fclose.argtypes = [ctypes.c_void_p]
        self._free = library["free"]
        self._free.argtypes = [ctypes.c_void_p]

    def text(self) -> bytes:
        """A table of its size classes, and totals."""
        text, size = ctypes.c_void_p(), ctypes.c_size_t()
        stream = self._open_memstream(ctypes.byref(text), ctypes.byref(size))
        if not stream:
            raise MemoryError
        self._write_statistics(stream)
        self._fclose(stream)
        try:
            return ctypes.string_at(text, size.value)
        finally:
            self._free(text)


@cache
def _python_allocator() -> _PythonAllocator | None:
    try:
        return _PythonAllocator(ctypes.CDLL(None))
    except AttributeError:
        return None


def _python_statistics() -> bytes:
    allocator = _python_allocator()
    return b"" if allocator is None else allocator.text()


def _small_objects_bytes(statistics: bytes) -> int:
    found = _IN_BLOCKS.search(statistics)
    return int(found[1].replace(b",", b"")) if found else 0


def _allocated_bytes() -> int:
    return memory.counted_bytes() + memory.exempt_bytes()


def usage() -> Usage:
    """The process now. Of the program, `used_bytes` includes only a part: compare it with an earlier one."""
    return _usage(_small_objects_bytes(_python_statistics()), resident_bytes())


def _usage(objects_bytes: int, pages: tuple[int, int]) -> Usage:
    private, resident = pages
    counted = _allocated_bytes()
    return Usage(objects_bytes + counted, resident, private, counted)


def statistics() -> str:
    """The text of MEMORY MALLOC-STATS."""
    python = _python_statistics()
    count, template_bytes, users = templates.usage()
    return (
        f"{python.decode()}\nin use: {_small_objects_bytes(python)} bytes in small blocks, "
        f"{memory.in_use()[0]} in records of keys, {memory.heap_bytes()} from the C library and the arena; "
        f"{memory.slack_bytes()} free between the data\n"
        f"hash templates: {count} in {template_bytes} bytes, used by {users} hashes\n"
    )


def purge() -> None:
    """MEMORY PURGE: gives free pages of the C library's heaps back to the system, where it can."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(ctypes.c_size_t(0))


def keep_for_large_values() -> None:
    """Makes the C library keep some freed memory. By default it unmaps a large value at once, and the next
    one pays for fresh, zeroed pages: that is most of such a command's cost.

    All threads share one heap. Otherwise the main thread, which runs the writes that waited for a snapshot,
    could not reuse the memory of values that a worker had allocated.
    """
    choose = getattr(ctypes.CDLL(None), "mallopt", None)
    if choose is not None:
        choose(_MMAP_THRESHOLD, MAPPED_BYTES)
        choose(_TRIM_THRESHOLD, _KEPT_BYTES)
        choose(_ARENA_MAX, 1)


class MemoryWatch:
    """Measures the data: `used_bytes` in its answers excludes the program and Lua (`scripts_bytes`). Tracks
    the peak, and the cost of a measurement. `changes` returns the number of changes to keys so far.

    Until `started` is called, the program counts as data.
    """

    SAMPLE_SHARE = 0.002

    def __init__(self, scripts_bytes: Callable[[], int], changes: Callable[[], int]) -> None:
        count_python_heap()
        self._scripts_bytes = scripts_bytes
        self._changes = changes
        self._estimated = (0, -1.0)  # the number of changes at the last estimate, and its time
        self._sampled = (0, 0)  # what `sample` saw last
        self._program = Usage(0, 0)  # the process without data
        self._program_exempt_bytes = memory.exempt_bytes()
        self.cost_s = 0.0  # of the last measurement; CPU time, so a busy machine does not inflate it
        self._measured_s = 0.0
        self._last = Usage(0, 0)
        self._objects_bytes = 0
        self._pages = (0, 0)
        self.peak_bytes = self.peak_s = 0

    def started(self) -> None:
        """Call when the node is set up and still empty: memory in use now is the program."""
        self._program = self._measure()
        self._program_exempt_bytes = memory.exempt_bytes()
        self._last = Usage(0, self._program.resident_bytes)
        self.peak_bytes = 0

    @property
    def beside_bytes(self) -> int:
        """Memory in use that is not data: the program and Lua."""
        return self._program.private_bytes + self._scripts_bytes()

    def used_bytes(self) -> int:
        """Estimates the memory in use, with Python's small objects as last measured."""
        return _allocated_bytes() + self._objects_bytes - self._program.used_bytes

    def exempt_bytes(self) -> int:
        """The part of `used_bytes` that is exempt from maxmemory."""
        return max(0, memory.exempt_bytes() - self._program_exempt_bytes)

    def limited_bytes(self) -> int:
        """`used_bytes` without `exempt_bytes`, which other threads may change between two readings."""
        return memory.counted_bytes() + self.uncounted_bytes()

    def uncounted_bytes(self) -> int:
        """What `limited_bytes` adds to the allocators' running total."""
        return self._objects_bytes - self._program.used_bytes + self._program_exempt_bytes

    def wasted_bytes(self) -> int:
        """Private resident memory that is not in use. Negative if much is allocated but not resident."""
        return resident_bytes()[0] - self.used_bytes() - self.beside_bytes

    def sample(self) -> None:
        """Called by the cron, to catch a peak between two measurements. An idle node measures seldom."""
        activity = self._changes(), _allocated_bytes() // _NOTICED_BYTES
        if activity != self._sampled or time.monotonic() - self._measured_s > _IDLE_SAMPLE_S:
            self._sampled = activity
            self.measure(self.SAMPLE_SHARE)

    def measure(self, share: float = 1.0) -> Usage:
        """The usage now, or the previous answer if measuring would take more than `share` of the time."""
        if share < 1 and time.monotonic() - self._measured_s < self.cost_s / share:
            return self._last
        return self._record(self._measure())

    def estimate(self) -> Usage:
        """The usage, for display. Page counts may be a tenth of a second old, and so may the rest while no
        key has changed. Python's small objects, such as indexes' terms, are those of the last measurement.
        """
        now_s, changes = time.monotonic(), self._changes()
        before, since_s = self._estimated
        if now_s - self._measured_s > _MEASUREMENT_KEPT_S:
            self._measure()
        if now_s - since_s > _ESTIMATE_KEPT_S:
            self._pages, since_s = resident_bytes(), now_s
        elif changes == before and abs(_allocated_bytes() - self._last.counted_bytes) < _SHOWN_BYTES:
            return self._last
        self._estimated = changes, since_s
        return self._record(_usage(self._objects_bytes, self._pages))

    def _record(self, process: Usage) -> Usage:
        self._last = now = Usage(max(0, process.used_bytes - self._program.used_bytes), *process[1:])
        if now.used_bytes > self.peak_bytes:
            self.peak_bytes, self.peak_s = now.used_bytes, int(time.time())
        return now

    def _measure(self) -> Usage:
        begin_s = time.thread_time()
        process = usage()
        self.cost_s = time.thread_time() - begin_s
        self._measured_s = time.monotonic()
        self._objects_bytes = process.used_bytes - process.counted_bytes
        return process


@lru_cache(maxsize=64)
def human(size_bytes: int) -> str:
    """An amount as INFO prints it: `512B`, `1.50K`, `3.20M`, …"""
    if size_bytes < 1024:
        return f"{size_bytes}B"
    amount = float(size_bytes)
    for unit in "KMGTP":
        amount /= 1024
        if amount < 1024 or unit == "P":
            break
    return f"{amount:.2f}{unit}"
