"""Makes a node short of memory."""

import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from waiting import wait_until


def _size_at_rest(pid: int) -> int:
    """0 while it runs: a node maps up to 144 MB for a moment to learn whether it could."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[20]) if fields[0] == "S" else 0


def leave_room(pid: int, size_bytes: int) -> tuple[int, int]:
    """Leaves the process that much more address space. Returns its former limits."""
    used_bytes = wait_until(lambda: _size_at_rest(pid), "the process waits for input")
    return resource.prlimit(pid, resource.RLIMIT_AS, (used_bytes + size_bytes, resource.RLIM_INFINITY))


@contextmanager
def room_of(pid: int, size_bytes: int) -> Iterator[None]:
    """Like `leave_room`, for a while."""
    limits = leave_room(pid, size_bytes)
    yield
    resource.prlimit(pid, resource.RLIMIT_AS, limits)
