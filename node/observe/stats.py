"""Counters of INFO's stats, clients and errorstats sections."""

import time
from collections import deque
from collections.abc import Callable
from itertools import repeat

from node.base.counters import Counters

SAMPLE_S = 0.1
SAMPLES = 16


class Rate:
    """A counter's rate per second: the mean of the last sixteen samples, as Redis's instantaneous metrics.

    A sample represents a tenth of a second. A sample taken after a longer gap counts as several.
    """

    __slots__ = ("_last", "_last_s", "_samples", "per_second", "whole")

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=SAMPLES)
        self._last = 0
        self._last_s = time.monotonic()
        self.per_second = 0.0
        self.whole = 0  # `per_second`, rounded

    def sample(self, total: int) -> None:
        now_s = time.monotonic()
        passed_s = now_s - self._last_s
        count = round(passed_s / SAMPLE_S)
        if not count:
            return
        if total < self._last:
            self._last = 0  # the counter was reset
        self._samples.extend(repeat((total - self._last) / passed_s, min(count, SAMPLES)))
        self._last, self._last_s = total, now_s
        self.per_second = sum(self._samples) / len(self._samples)
        self.whole = round(self.per_second)


class Stats(Counters):
    """Totals since the start or the last CONFIG RESETSTAT; Counters has those of the request path."""

    __slots__ = (
        "command_rate",
        "defrag_cycles_ms",
        "defrag_hits",
        "defrag_key_hits",
        "defrag_key_misses",
        "defrag_misses",
        "evicted_clients",
        "expire_cycles_cut",
        "expire_cycles_ns",
        "expired_actively",
        "expired_fields_actively",
        "input_rate",
        "internal_errors",
        "on_reset",
        "output_buffer_disconnections",
        "output_rate",
        "query_buffer_disconnections",
        "replication_input_rate",
        "replication_output_rate",
        "sampled_s",
        "slot_export_bytes",
        "slot_import_bytes",
        "sync_full",
        "sync_partial_err",
        "sync_partial_ok",
        "turn_rate",
        "turn_time_rate",
        "unexpected_error_replies",
    )

    def __init__(self) -> None:
        self.sampled_s = 0.0
        self.on_reset: list[Callable[[], None]] = []
        self.command_rate = Rate()
        self.input_rate = Rate()
        self.output_rate = Rate()
        self.replication_input_rate = Rate()
        self.replication_output_rate = Rate()
        self.turn_rate = Rate()
        self.turn_time_rate = Rate()  # nanoseconds per second
        self.reset()

    def reset(self) -> None:
        """CONFIG RESETSTAT."""
        self.reset_counters()
        for reset in self.on_reset:
            reset()
        self.replication_input_bytes = 0
        self.replication_output_bytes = 0
        self.slot_import_bytes = 0
        self.slot_export_bytes = 0
        self.sync_full = 0
        self.sync_partial_ok = 0
        self.sync_partial_err = 0
        self.evicted_keys = 0
        self.evicted_clients = 0
        self.defrag_hits = self.defrag_misses = self.defrag_key_hits = self.defrag_key_misses = 0
        self.defrag_cycles_ms = 0
        self.expire_cycles_cut = 0
        self.expire_cycles_ns = 0
        self.expired_actively = 0
        self.expired_fields_actively = 0
        self.query_buffer_disconnections = 0
        self.output_buffer_disconnections = 0
        self.unexpected_error_replies = 0
        self.internal_errors = 0

    def sample(self) -> None:
        """Called by the cron every 100 ms while the node is active, and before rates are reported."""
        now_s = time.monotonic()
        if now_s - self.sampled_s < SAMPLE_S / 2:
            return
        self.sampled_s = now_s
        self.command_rate.sample(self.commands_processed)
        self.input_rate.sample(self.input_bytes)
        self.output_rate.sample(self.output_bytes)
        self.replication_input_rate.sample(self.replication_input_bytes)
        self.replication_output_rate.sample(self.replication_output_bytes)
        self.turn_rate.sample(self.turns)
        self.turn_time_rate.sample(self.turns_ns)
