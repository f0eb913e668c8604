"""How much memory is available here; checked before starting something that needs a lot."""

from __future__ import annotations

from pathlib import Path

MEMINFO = Path("/proc/meminfo")
CGROUP = Path("/sys/fs/cgroup")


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
    try:
        limit, used = (CGROUP / "memory.max").read_text(), (CGROUP / "memory.current").read_text()
        told = dict(line.split() for line in (CGROUP / "memory.stat").read_text().splitlines())
        return max(1, int(limit) - int(used) + int(told["file"]))
    except (OSError, ValueError, KeyError):
        return None  # no container, or one without a limit
