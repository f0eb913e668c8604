"""Where a node's memory goes: gathers the figures of MEMORY STATS, and the advice of MEMORY DOCTOR.

Source: https://redis.io/commands/memory-stats/, https://redis.io/commands/memory-doctor/; the thresholds are
Redis's.
"""

from collections.abc import Callable, Iterable

from node.dataset.database import Database
from node.observe.client_buffers import ClientBufferStats
from node.observe.memory import MemoryWatch
from node.observe.memory_figures import MemoryFigures

_WORTH_LOOKING_BYTES = 5 << 20  # with less data than this, ratios are meaningless
_PEAK_RATIO = 1.5
_FRAGMENTATION_RATIO = 1.4
_FRAGMENTATION_BYTES = 10 << 20
_CLIENT_BYTES = 200 << 10
_REPLICA_BYTES = 10 << 20


class MemoryReport:
    """Gathers the figures of one node."""

    def __init__(
        self,
        watch: MemoryWatch,
        databases: list[Database],
        clients: ClientBufferStats,
        backlog_bytes: Callable[[], int],
        aof_bytes: Callable[[], int],
    ) -> None:
        self._watch = watch
        self._databases = databases
        self._clients = clients
        self._backlog_bytes = backlog_bytes
        self._aof_bytes = aof_bytes

    def figures(self) -> MemoryFigures:
        watch = self._watch
        return MemoryFigures(
            watch.estimate(),
            watch.peak_bytes,
            watch.beside_bytes,
            self._clients.measure(),
            self._backlog_bytes(),
            self._aof_bytes(),
            self._databases,
        )

    def advice(self) -> str:
        """What is wrong with the use of memory, and what to do about it."""
        figures = self.figures()
        if figures.used < _WORTH_LOOKING_BYTES:
            return "There is too little data (less than 5 MB) to assess memory use."
        replicas = self._clients.totals.replicas
        clients = len(self._clients.by_id) - replicas
        return "\n".join(_findings(figures, clients, replicas)) or "No problem with memory was found."


def _findings(figures: MemoryFigures, clients: int, replicas: int) -> Iterable[str]:
    """Yields the advice of MEMORY DOCTOR. `clients` and `replicas` are counts."""
    if figures.peak > figures.used * _PEAK_RATIO:
        yield (
            " * Peak: memory use was once far higher than it is now. The allocators may keep freed memory "
            "for reuse; MEMORY PURGE returns as much as possible to the system."
        )
    waste = figures.private - figures.allocated
    if waste > _FRAGMENTATION_BYTES and figures.private > figures.allocated * _FRAGMENTATION_RATIO:
        ratio = figures.private / figures.allocated
        yield (
            f" * Fragmentation: the process holds {ratio:.2f} times the memory in use, because "
            "its pages are partly free. Set activedefrag to yes, or run MEMORY PURGE."
        )
    if figures.clients > clients * _CLIENT_BYTES:
        yield (
            " * Clients: their buffers take more than 200 KB on average. Look for slow readers and for long "
            "pipelines in CLIENT LIST (omem, qbuf)."
        )
    if figures.replicas > replicas * _REPLICA_BYTES:
        yield (
            " * Replicas: their buffers take more than 10 MB on average. The replicas or the network cannot "
            "keep up with the writes."
        )
