"""Measures the memory used by data, from the statistics of the allocators and the kernel.

Eviction needs a figure that falls as soon as a key is removed. Resident pages do not: allocators keep freed
memory, and a server that evicted until its pages went back to the system would empty its store. Per-key
estimates updated by every command would work, but each write would pay for them and they would drift. So
`used_memory` is based on the bytes that are currently allocated. The engine's keys have their own allocator
(`node.engine.memory`). Objects up to 512 bytes come from Python's allocator, which writes its totals only to
a C stream (we give it an in-memory one). Everything else comes from the C library, which reports through
`mallinfo2`, or `malloc_info` before glibc 2.33. Other C libraries (musl) report nothing; there we take the
process's private pages, minus the other allocators' reserves.

We do not count memory that is there without any data (the interpreter, its libraries and the node's own
tables, about 27 MB), nor Lua's memory, which is mostly garbage. Otherwise a small `maxmemory` would refuse
every write, and a single script would evict keys. `used_memory_rss` is everything that the kernel counts.

Measuring is not free. Python's allocator walks each of its pools (16 KB) and the C library each free chunk:
a few tens of microseconds for a small process, some milliseconds per gigabyte. So frequent callers specify
what share of the time a measurement may take (`MemoryWatch.look`). They first check `MemoryWatch.most_bytes`,
an upper bound that takes 10 microseconds at any size.
"""

from __future__ import annotations

import ctypes
import os
import re
import time
from collections.abc import Callable
from functools import cache, lru_cache
from typing import NamedTuple

from node.engine import memory

_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_UNTOUCHED_BYTES = (
    8 << 20
)  # upper bound for allocated buffers that have no pages yet because they were never written
_TRIM_THRESHOLD, _MMAP_THRESHOLD = -1, -3  # of mallopt(3)
_OWN_PAGES_FROM_BYTES = 8 << 20  # from this size a value gets its own pages, returned when it is freed
_KEPT_BYTES = 16 << 20
_IN_BLOCKS = re.compile(rb"# bytes in allocated blocks += +([0-9,]+)")
_IN_ARENAS = re.compile(rb"bytes/arena += +([0-9,]+)")
_HEAP_TOTAL = re.compile(rb'<(?:total|system) type="(fast|rest|mmap|current)"[^>]* size="(\d+)"')


_GLANCE_S = 0.1


class Usage(NamedTuple):
    used_bytes: int
    resident_bytes: int
    private_bytes: int = 0  # the resident bytes that are not shared with other processes


class _Mallinfo(ctypes.Structure):
    """struct mallinfo2; `uordblks` are bytes in use in heaps, `hblkhd` those in separate mappings."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks",
                     "fordblks", "keepcost")
    ]  # fmt: skip


class _PythonAllocator:
    """Bindings to Python's allocator and to in-memory C streams. Raises AttributeError if unavailable."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self._tell = ctypes.pythonapi["_PyObject_DebugMallocStats"]
        self._tell.argtypes = [ctypes.c_void_p]
        self._open_memstream = library["open_memstream"]
        self._open_memstream.restype = ctypes.c_void_p
        self._fclose = library["fclose"]
        self._fclose.argtypes = [ctypes.c_void_p]
        self._free = library["free"]
        self._free.argtypes = [ctypes.c_void_p]

    def written(self, write: Callable[[int], object]) -> bytes:
        """What `write` writes to the C stream that it is given."""
        text, size = ctypes.c_void_p(), ctypes.c_size_t()
        stream = self._open_memstream(ctypes.byref(text), ctypes.byref(size))
        if not stream:
            raise MemoryError
        write(stream)
        self._fclose(stream)
        try:
            return ctypes.string_at(text, size.value)
        finally:
            self._free(text)

    def text(self) -> bytes:
        """The statistics of Python's allocator: a table of its size classes, and totals."""
        return self.written(self._tell)

    def in_use(self) -> tuple[int, int]:
        """Bytes allocated, and total bytes held."""
        text = self.text()
        return _amount_in(_IN_BLOCKS, text), _amount_in(_IN_ARENAS, text)


def _amount_in(pattern: re.Pattern[bytes], text: bytes) -> int:
    found = pattern.search(text)
    return int(found[1].replace(b",", b"")) if found else 0


def heap_by_mallinfo2(library: ctypes.CDLL) -> Callable[[], int]:
    """A function that returns the C library's allocated bytes. Raises AttributeError before glibc 2.33."""
    mallinfo = library["mallinfo2"]
    mallinfo.restype = _Mallinfo

    def heap_bytes() -> int:
        info = mallinfo()
        return int(info.uordblks + info.hblkhd)

    return heap_bytes


def heap_by_malloc_info(
    library: ctypes.CDLL, written: Callable[[Callable[[int], object]], bytes]
) -> Callable[[], int]:
    """Like `heap_by_mallinfo2`, from the XML that any glibc writes. Raises AttributeError without glibc."""
    malloc_info = library["malloc_info"]
    malloc_info.argtypes = [ctypes.c_int, ctypes.c_void_p]

    def heap_bytes() -> int:
        text = written(lambda stream: malloc_info(0, stream))
        totals = text[text.rindex(b"</heap>") :]
        kinds = {kind: int(size) for kind, size in _HEAP_TOTAL.findall(totals)}
        return kinds[b"current"] - kinds[b"fast"] - kinds[b"rest"] + kinds.get(b"mmap", 0)

    return heap_bytes


def _find_allocators() -> tuple[_PythonAllocator | None, Callable[[], int] | None]:
    """Python's allocator, and a function that measures the C library's heap; each None if unavailable."""
    library = ctypes.CDLL(None)
    try:
        python = _PythonAllocator(library)
    except AttributeError:
        return None, None
    for find in (heap_by_mallinfo2, lambda library: heap_by_malloc_info(library, python.written)):
        try:
            return python, find(library)
        except AttributeError:
            continue
    return python, None


_PYTHON, _HEAP_BYTES = _find_allocators()


def small_objects() -> tuple[int, int]:
    """Bytes allocated from Python's allocator, and total bytes that it holds."""
    return (0, 0) if _PYTHON is None else _PYTHON.in_use()


def usage() -> Usage:
    """The process's current memory use, as exactly as it can be measured."""
    return _usage(small_objects(), _pages())


def _usage(objects: tuple[int, int], pages: tuple[int, int]) -> Usage:
    """Like `usage`, from given results of `small_objects` and `_pages`."""
    private, resident = pages
    if _PYTHON is None:
        return Usage(private, resident, private)
    objects_bytes, objects_held = objects
    records_bytes, records_held = memory.in_use()
    handed_out = objects_bytes + records_bytes
    if _HEAP_BYTES is None:
        unused = objects_held + records_held - handed_out
        return Usage(max(handed_out, private - unused), resident, private)
    return Usage(handed_out + _HEAP_BYTES(), resident, private)


def private_bytes() -> int:
    """Resident memory that is not shared with other processes; never less than the memory in use."""
    return _pages()[0]


def _pages() -> tuple[int, int]:
    """Private and all resident memory, in bytes."""
    statm = os.open("/proc/self/statm", os.O_RDONLY)  # `open` would take nine system calls, not three
    try:
        _, resident, shared, *_ = os.read(statm, 256).split()
    finally:
        os.close(statm)
    return (int(resident) - int(shared)) * _PAGE_BYTES, int(resident) * _PAGE_BYTES


def statistics() -> str:
    """MEMORY MALLOC-STATS: the allocators' statistics, as human-readable text."""
    if _PYTHON is None:
        return "The allocators of this platform tell nothing"
    heap = "which does not tell" if _HEAP_BYTES is None else f"{_HEAP_BYTES()} bytes"
    small = f"{_PYTHON.in_use()[0]} bytes in small blocks, {memory.in_use()[0]} in records of keys"
    totals = f"in use: {small}; from the C library: {heap}"
    return f"{_PYTHON.text().decode()}\n{totals}\n"


def purge() -> None:
    """MEMORY PURGE: gives free pages of the C library's heaps back to the system, where it can."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(ctypes.c_size_t(0))


def keep_for_large_values() -> None:
    """Makes the C library keep some freed memory. By default it returns a large value's pages to the system,
    and the next large value gets new zero-filled pages, which costs more than the rest of such a command.
    """
    choose = getattr(ctypes.CDLL(None), "mallopt", None)
    if choose is not None:
        choose(_MMAP_THRESHOLD, _OWN_PAGES_FROM_BYTES)
        choose(_TRIM_THRESHOLD, _KEPT_BYTES)


@cache
def total_bytes() -> int:
    """The memory of the machine."""
    return os.sysconf("SC_PHYS_PAGES") * _PAGE_BYTES


class MemoryWatch:
    """Measures the memory used by data. `used_bytes` in its results excludes `beside_bytes`: the program, and
    Lua's memory as reported by `scripts_bytes`. Keeps the peak of all measurements, and what one costs.
    `changes` returns the number of changes to keys so far.

    Until `started` is called the program counts as data.
    """

    SAMPLE_SHARE = 0.002

    def __init__(self, scripts_bytes: Callable[[], int], changes: Callable[[], int]) -> None:
        self._scripts_bytes = scripts_bytes
        self._changes = changes
        self._glanced = (0, -1.0)  # the change count and time at the last `glance`
        self._program_bytes = 0
        self.cost_s = 0.0  # CPU time of the last measurement, so that a busy machine does not inflate it
        self._looked_s = 0.0
        self._last = Usage(0, 0)
        self._objects = self._pages = (0, 0)
        self.peak_bytes = self.peak_s = 0

    def started(self) -> None:
        """Call after setup and before loading data: the memory used at this point counts as the program."""
        self._program_bytes, resident_bytes, _ = self._measure()
        self._last = Usage(0, resident_bytes)
        self.peak_bytes = 0

    @property
    def beside_bytes(self) -> int:
        """Memory in use that is not data."""
        return self._program_bytes + self._scripts_bytes()

    def most_bytes(self) -> int:
        """An upper bound on the memory used."""
        return private_bytes() + _UNTOUCHED_BYTES - self.beside_bytes

    def sample(self) -> None:
        """Called by the cron, so that a peak between two other measurements is seen."""
        self.look(self.SAMPLE_SHARE)

    def look(self, share: float = 1.0) -> Usage:
        """Measures usage; returns the last result if measuring would take more than `share` of the time."""
        if share < 1 and time.monotonic() - self._looked_s < self.cost_s / share:
            return self._last
        return self._note(self._measure())

    def glance(self) -> Usage:
        """Usage for display only. The page counts and Python's small objects, which are not data, may be up
        to a tenth of a second old. So may the whole result if no key has changed.
        """
        now_s, changes = time.monotonic(), self._changes()
        before, since_s = self._glanced
        if now_s - since_s > _GLANCE_S:
            self._objects, self._pages, since_s = small_objects(), _pages(), now_s
        elif changes == before:
            return self._last
        self._glanced = changes, since_s
        return self._note(_usage(self._objects, self._pages))

    def _note(self, process: Usage) -> Usage:
        self._last = now = process._replace(used_bytes=max(0, process.used_bytes - self.beside_bytes))
        if now.used_bytes > self.peak_bytes:
            self.peak_bytes, self.peak_s = now.used_bytes, int(time.time())
        return now

    def _measure(self) -> Usage:
        """The usage of the whole process, including the program."""
        begin_s = time.thread_time()
        process = usage()
        self.cost_s = time.thread_time() - begin_s
        self._looked_s = time.monotonic()
        return process


@lru_cache(maxsize=64)
def human(size_bytes: int) -> str:
    """A human-readable amount as in INFO: `512B`, `1.50K`, `3.20M`, …"""
    if size_bytes < 1024:
        return f"{size_bytes}B"
    amount = float(size_bytes)
    for unit in "KMGTP":
        amount /= 1024
        if amount < 1024 or unit == "P":
            break
    return f"{amount:.2f}{unit}"
