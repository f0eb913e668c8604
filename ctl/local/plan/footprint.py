"""What a cluster of empty nodes takes on one machine, and whether the machine has that much.

Each node has two bus links to every other, so descriptors and memory grow with the square of the node count.
The sizes are lower bounds for idle nodes, so that a cluster that would fit is not refused.
"""

from bisect import bisect_left
from dataclasses import dataclass

from ctl.core.plan.steps import PlanError

OTHER_DESCRIPTORS = 48
"""Of a node, besides its bus links: listeners, files, replication and a few clients."""
SHOAL_BYTES = (14_000_000, 15_000)
OTHER_SERVER_BYTES = (3_000_000, 6_000)
"""A node's memory: by itself, and for each other node, including the kernel's sockets."""


@dataclass(frozen=True, slots=True)
class MachineLimits:
    """What the machine has left for new processes; infinite where there is no limit, or it is unknown."""

    descriptors_per_process: float
    descriptors: float
    memory_bytes: float


def require_room(node_count: int, limits: MachineLimits, *, is_shoal: bool) -> None:
    """Raises a PlanError that says what is short, and how many nodes would fit."""
    shortage = _shortage(node_count, limits, is_shoal)
    if shortage is None:
        return
    text, remedy = shortage
    most = bisect_left(range(1, node_count), True, key=lambda n: _shortage(n, limits, is_shoal) is not None)
    raise PlanError(
        f"this machine cannot hold {node_count:,} nodes: {text}",
        f"It has room for {most:,}. {remedy}, or start nodes on several machines and give their addresses.",
    )


def _shortage(node_count: int, limits: MachineLimits, is_shoal: bool) -> tuple[str, str] | None:
    """The first resource that is short, and how to get more of it."""
    each = 2 * (node_count - 1) + OTHER_DESCRIPTORS
    if each > limits.descriptors_per_process:
        text = f"each needs {each:,} open files, and the limit is {limits.descriptors_per_process:,.0f}"
        return text, "Raise the limit (`ulimit -Hn`)"
    if each * node_count > limits.descriptors:
        text = (
            f"they need {each * node_count:,} open files, and the system has {limits.descriptors:,.0f} left"
        )
        return text, "Raise fs.file-max"
    own_bytes, peer_bytes = SHOAL_BYTES if is_shoal else OTHER_SERVER_BYTES
    needed_mb = node_count * (own_bytes + (node_count - 1) * peer_bytes) / 1e6
    free_mb = limits.memory_bytes / 1e6
    if needed_mb > free_mb:
        return f"they need {needed_mb:,.0f} MB of memory, and {free_mb:,.0f} MB are available", "Free memory"
    return None
