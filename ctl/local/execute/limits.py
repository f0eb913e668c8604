"""Reads what this machine, or the container that ctl runs in, has left for new nodes."""

import math
import resource
from pathlib import Path

from ctl.local.plan.footprint import MachineLimits
from node.base.free_memory import free_bytes

FILE_COUNTS = Path("/proc/sys/fs/file-nr")


def read_limits() -> MachineLimits:
    """The hard limit on open files counts, since a node raises its own soft limit."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    return MachineLimits(
        descriptors_per_process=math.inf if hard == resource.RLIM_INFINITY else hard,
        descriptors=_descriptors_left(),
        memory_bytes=free_bytes() or math.inf,
    )


def _descriptors_left() -> float:
    try:
        used, _, most = map(int, FILE_COUNTS.read_text().split())
    except OSError, ValueError:  # some sandboxes hide the file
        return math.inf
    return most - used
