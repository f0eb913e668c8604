"""Command timing: INFO commandstats and latencystats, LATENCY HISTOGRAM, and the reporting of slow calls.

`node.dispatch.observers` times the calls, most of them in runs. If a threshold (slowlog-log-slower-than,
latency-monitor-threshold) is below `RUNS_FROM_NS`, all calls are timed individually and pay for it.

`node.registry.call_counts` holds the histograms.

Source: https://redis.io/commands/info/, https://redis.io/commands/latency-histogram/
"""

from collections.abc import Callable
from functools import lru_cache

from node.client.client import Client
from node.config import table as directives
from node.config.config import Config
from node.observe.info import Fields
from node.registry.command import Command
from node.registry.registry import CommandTable

RUNS_FROM_NS = 1_000_000
_NEVER_NS = 1 << 62

OnSlow = Callable[[Client, Command, list[bytes], int], None]
"""Client, command, request, nanoseconds."""


class CommandTimer:
    """Times calls. The `on_slow` callbacks are notified of calls that take at least `slow_ns`.

    Without `tracking` (latency-tracking), latency distributions are not shown.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self.on_slow: list[OnSlow] = []
        self.slow_ns = _NEVER_NS
        self.by_run = True
        self.tracking = True
        self.on_change: list[Callable[[], None]] = []
        config.on_change_of(
            (
                directives.SLOWLOG_LOG_SLOWER_THAN,
                directives.LATENCY_MONITOR_THRESHOLD,
                directives.LATENCY_TRACKING,
            ),
            self._follow,
        )
        self._follow()

    def _follow(self) -> None:
        config = self._config
        slow_us, spike_ms = (
            config[directives.SLOWLOG_LOG_SLOWER_THAN],
            config[directives.LATENCY_MONITOR_THRESHOLD],
        )
        wanted_ns = [slow_us * 1000] if slow_us >= 0 else []
        if spike_ms:
            wanted_ns.append(spike_ms * 1_000_000)
        self.slow_ns = min([_NEVER_NS, *wanted_ns])
        self.by_run = self.slow_ns >= RUNS_FROM_NS
        self.tracking = config[directives.LATENCY_TRACKING]
        for changed in self.on_change:
            changed()

    def report(self, client: Client, command: Command, argv: list[bytes], elapsed_ns: int) -> None:
        """Reports a call that took at least `slow_ns`."""
        for hear in self.on_slow:
            hear(client, command, argv, elapsed_ns)


# INFO


def command_lines(table: CommandTable) -> Fields:
    """INFO commandstats."""
    return [(f"cmdstat_{command.title.decode()}", command.counts.info_text()) for command in table.called()]


def percentile_lines(config: Config, table: CommandTable) -> Fields:
    """INFO latencystats."""
    if not config[directives.LATENCY_TRACKING]:
        return []
    wanted = config[directives.LATENCY_TRACKING_INFO_PERCENTILES]
    labels = _labels(wanted)
    return [
        (
            f"latency_percentiles_usec_{command.title.decode()}",
            command.counts.percentiles_text(wanted, labels),
        )
        for command in table.called()
        if command.counts.calls
    ]


@lru_cache(maxsize=1)
def _labels(percents: tuple[float, ...]) -> list[str]:
    return ["p" + f"{percent:f}".rstrip("0").rstrip(".") for percent in percents]
