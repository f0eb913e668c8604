"""How much memory is available here; checked before starting something that needs a lot.

A failing allocation is no guide: the kernel promises more memory than it has, and kills a process that
uses it.
"""

from __future__ import annotations

from mmap import MAP_ANONYMOUS, MAP_PRIVATE, mmap
from pathlib import Path

MEMINFO = Path("/proc/meminfo")
CGROUP = Path("/sys/fs/cgroup")
CGROUP_FILES = (
    (CGROUP, "memory.max", "memory.current", "file"),
    (CGROUP / "memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_cache"),
)
"""Versions 2 and 1: the folder, the files of limit and usage, and memory.stat's field of cached files."""

HEADROOM_BYTES = 16 << 20
"""Large allocations leave this much for all the small ones."""
CREDIT_MAX_BYTES = 64 << 20

_credit_bytes = 0


def can_allocate(size_bytes: int) -> bool:
    """Whether this process can take that much more memory and go on working.

    Asking the system is slow, so an answer also covers the next allocations, up to CREDIT_MAX_BYTES in all.
    """
    global _credit_bytes
    if size_bytes <= _credit_bytes:
        _credit_bytes -= size_bytes
        return True
    _credit_bytes = CREDIT_MAX_BYTES if _is_available(size_bytes + CREDIT_MAX_BYTES) else 0
    return _credit_bytes > 0 or _is_available(size_bytes)


def _is_available(size_bytes: int) -> bool:
    size_bytes += HEADROOM_BYTES
    if size_bytes > (free_bytes() or size_bytes):
        return False
    try:  # fails at a limit on address space, and with strict overcommit
        mmap(-1, size_bytes, MAP_PRIVATE | MAP_ANONYMOUS).close()
    except (OSError, OverflowError):
        return False
    return True


def free_bytes() -> int | None:
    """The memory available on the machine or in our container, whichever is less; None if unknown."""
    return min(filter(None, (_of_the_machine(), _of_the_container())), default=None)


def _of_the_machine() -> int | None:
    try:
        lines = MEMINFO.read_text().splitlines()
    except OSError:
        return None
    return next((int(line.split()[1]) << 10 for line in lines if line.startswith("MemAvailable:")), None)


def _of_the_container() -> int | None:
    """The cgroup counts cached files as used, but they can be evicted, so they count as free here."""
    for folder, limit_file, usage_file, cached in CGROUP_FILES:
        try:
            limit, used = (folder / limit_file).read_text(), (folder / usage_file).read_text()
            figures = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            return max(1, int(limit) - int(used) + int(figures[cached]))
        except (OSError, ValueError, KeyError):
            continue  # the other version, no container, or one without a limit
    return None
