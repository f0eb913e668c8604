"""Makes a node short of memory."""

from __future__ import annotations

import resource
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def room_of(pid: int, size_bytes: int) -> Iterator[None]:
    """Leaves the process that much more address space."""
    with open(f"/proc/{pid}/statm") as statm:
        used_bytes = int(statm.read().split()[0]) * resource.getpagesize()
    limits = resource.prlimit(pid, resource.RLIMIT_AS, (used_bytes + size_bytes, resource.RLIM_INFINITY))
    yield
    resource.prlimit(pid, resource.RLIMIT_AS, limits)
