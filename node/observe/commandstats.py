"""Command timing: INFO commandstats and latencystats, LATENCY HISTOGRAM, and the reporting of slow calls.

Reading the clock twice per command would add a tenth to the cost of a pipelined GET, and for some requests it
would tell us little. Those always take about the same short time (`Command.short_words`: SET and commands
flagged fast, with few arguments), so the data plane times them in *runs*. A run is a series of a client's
buffered requests for the same command. The clock is read at its start and end, and each call is counted with
the mean, so the sum is exact. All other requests are timed individually, as is a request that is alone in its
chunk, runs in Python, or runs in a transaction or script. So times are exact for a client that does not
pipeline.

Only an individually timed call can be reported as slow. If a threshold (slowlog-log-slower-than,
latency-monitor-threshold) is below `RUNS_FROM_NS`, all calls are timed individually and pay for it.

`node.registry.call_counts` holds the histograms.

Source: https://redis.io/commands/info/, https://redis.io/commands/latency-histogram/
"""

from __future__ import annotations

from collections.abc import Callable

from node.config import table as directives
from node.config.config import Config
from node.observe.info import Fields
from node.registry.registry import Command, Table
from node.client.session import Session

RUNS_FROM_NS = 1_000_000
_NEVER_NS = 1 << 62

OnSlow = Callable[[Session, Command, list[bytes], int], None]
"""Session, command, request, nanoseconds."""


class Timing:
    """Times calls. The `on_slow` callbacks are notified of calls that take at least `slow_ns`.

    Without `tracking` (latency-tracking), latency distributions are not shown.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self.on_slow: list[OnSlow] = []
        self.slow_ns = _NEVER_NS
        self.by_run = True
        self.tracking = True
        self._alone = False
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
        self.by_run = self.slow_ns >= RUNS_FROM_NS and not self._alone
        self.tracking = config[directives.LATENCY_TRACKING]
        for changed in self.on_change:
            changed()

    def time_alone(self, wanted: bool) -> None:
        """Sets whether every call must be timed individually, however short it is."""
        self._alone = wanted
        self._follow()

    def tell(self, session: Session, command: Command, argv: list[bytes], elapsed_ns: int) -> None:
        """Reports a call that took at least `slow_ns`."""
        for hear in self.on_slow:
            hear(session, command, argv, elapsed_ns)


# INFO


def command_lines(table: Table) -> Fields:
    """INFO commandstats."""
    return [(f"cmdstat_{command.title.decode()}", command.counts.told()) for command in table.called()]


def percentile_lines(config: Config, table: Table) -> Fields:
    """INFO latencystats."""
    if not config[directives.LATENCY_TRACKING]:
        return []
    wanted = config[directives.LATENCY_TRACKING_INFO_PERCENTILES]
    form = ",".join([f"p{_short(percent)}=%.3f" for percent in wanted])
    return [
        (
            f"latency_percentiles_usec_{command.title.decode()}",
            form % tuple([ns / 1000 for ns in command.counts.percentiles_ns(wanted)]),
        )
        for command in table.called()
        if command.counts.calls
    ]


def _short(percent: float) -> str:
    return f"{percent:f}".rstrip("0").rstrip(".")
