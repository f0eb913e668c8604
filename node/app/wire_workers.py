"""Creates the worker threads, if the node has any, and reports on them in INFO."""

import os
import time
from functools import partial
from typing import TYPE_CHECKING

from node.app.process import CannotStartError
from node.app.services import Services
from node.base.state import StateFlag
from node.config import table as directives
from node.config.directive import ConfigError
from node.config.file import StartupConfig
from node.config.kinds import AUTO
from node.config.limits import replica_output_limit
from node.observe.info import Derived, Fields, Info, Of, Size
from node.workers.exclusion import exclusive_count, exclusive_ns, reset_exclusive_times

if TYPE_CHECKING:
    from node.net.worker_loops import Workers

DEFAULT = "SHOAL_WORKER_THREADS"
BEHIND_BYTES = 8 << 20
_THREADED = (
    "io_threaded_reads_processed", "io_threaded_writes_processed",
    "io_threaded_total_prefetch_batches", "io_threaded_total_prefetch_entries",
)  # fmt: skip


def worker_count(startup: StartupConfig) -> int:
    """Raises CannotStartError."""
    config, wanted = startup.config, startup.config[directives.WORKER_THREADS]
    if startup.as_sentinel:
        return 1
    if directives.WORKER_THREADS not in startup.given and (default := os.environ.get(DEFAULT)):
        try:
            wanted = directives.WORKER_THREADS.parse([default])
        except ConfigError as error:
            raise CannotStartError(f"{DEFAULT}: {error}") from None
    if wanted == AUTO:
        from node.base.processors import usable_processors

        return min(usable_processors(), directives.THREADS_MAX)
    return wanted if wanted > 1 else config[directives.IO_THREADS]


def wire_workers(services: Services, count: int) -> None:
    """To be called when the main thread's dispatcher is complete. Raises CannotStartError."""
    if count == 1:
        return
    from node.net.worker_loops import Workers

    try:
        workers = services.loop.threads = Workers(services.loop, count)
    except OSError as error:
        raise CannotStartError(f"Can't create {count} worker threads: {error.strerror}") from None
    services.containment.dispatchers += workers.dispatchers
    services.scripting.add_workers(workers.dispatchers)
    services.cron.every_round += [workers.balance, partial(_follow_replicas, services)]
    if services.cluster is not None:
        follow = partial(_follow_node_timeout, services)
        services.config.on_change(directives.CLUSTER_NODE_TIMEOUT, follow)
        follow(services.config[directives.CLUSTER_NODE_TIMEOUT])


def _follow_node_timeout(services: Services, timeout_ms: int) -> None:
    services.loop.hooks_timeout_ms = max(1, timeout_ms // 4)


def _follow_replicas(services: Services) -> None:
    """A replica applies the stream in one thread. While one lags, its primary writes in one too."""
    limit = replica_output_limit(services.config)
    most_bytes = min([BEHIND_BYTES, *(each // 8 for each in (limit.hard_bytes, limit.soft_bytes) if each)])
    is_behind = any(replica.unsent_bytes() > most_bytes for replica in services.replication.replicas)
    services.server_state.set(StateFlag.REPLICA_BEHIND, is_behind)


def add_threads_info(info: Info, services: Services) -> None:
    workers, stats, clients = services.loop.threads, services.stats, services.clients
    if workers is None:
        info.add("server", {"io_threads_active": 0, "worker_threads": 1})
        info.add("stats", dict.fromkeys(_THREADED, 0))
        alone = Size(clients.by_id), Of(stats, "reads_processed"), Of(stats, "writes_processed")
        info.add("threads", Derived(lambda *counts: [_thread(0, *counts)], *alone))
        return
    report = _ThreadsInfo(services, workers)
    info.add("server", {"io_threads_active": 1, "worker_threads": len(workers.dispatchers)})
    info.add("stats", report.totals)
    info.add("threads", report.threads)
    stats.on_reset.append(report.reset)


class _ThreadsInfo:
    def __init__(self, services: Services, workers: Workers) -> None:
        self._services = services
        self._workers = workers
        self._since_ns = time.monotonic_ns()

    def reset(self) -> None:
        self._since_ns = time.monotonic_ns()
        self._services.scripting.one_at_a_time_ns = 0
        self._workers.reset_counts()
        reset_exclusive_times()

    def totals(self) -> Fields:
        _, reads, writes = map(sum, zip(*self._workers.counts()[1:], strict=True))
        stats = self._services.stats
        return list(
            zip(_THREADED, (reads, writes, stats.prefetched_batches, stats.prefetched_keys), strict=True)
        )

    def threads(self) -> Fields:
        reasons = exclusive_ns()
        commands = [each for each in self._services.table.walk() if each.counts.exclusive_ns]
        return [
            *(_thread(number, *counts) for number, counts in enumerate(self._workers.counts())),
            ("observed_usec", (time.monotonic_ns() - self._since_ns) // 1000),
            ("exclusive_usec", sum(reasons.values()) // 1000),
            ("exclusive_count", exclusive_count()),
            *((f"exclusive_usec_{reason.name.lower()}", ns // 1000) for reason, ns in reasons.items()),
            *(
                (f"exclusive_cmd_{each.title.decode()}", f"usec={each.counts.exclusive_ns // 1000}")
                for each in commands
            ),
            ("one_at_a_time_script_usec", self._services.scripting.one_at_a_time_ns // 1000),
        ]


def _thread(number: int, clients: int, reads: int, writes: int) -> tuple[str, str]:
    return f"io_thread_{number}", f"clients={clients},reads={reads},writes={writes}"
