"""How much longer things may take because the machine is busy."""

import os
import tempfile
import threading
import time
from pathlib import Path
from statistics import mean
from typing import Self

from ctl.backup.execute.fence import LEASE_MS
from ctl.backup.execute.take import CUT_ATTEMPTS

STEPS = 20
"""A failover is a chain of about so many messages and syncs, from the first suspicion to a client's reply."""
WORK_S = 0.25
"""The CPU time that may lie on such a chain, as when a node loads a full sync."""
_PERIOD_S = 0.02


class LoadMeter:
    """A thread does what a node does in one step: it wakes up, and syncs a file in `directory`.

    It shares the cores and the disk with the nodes, and the interpreter with the clients. The scheduler
    favours a thread that sleeps, so it also counts the threads with which a busy node must share a core.
    It asks no node anything, so a node that stalls by its own fault gains no time.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._longest_delay_s = 0.0
        self._runnable: list[int] = []
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._measure, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    @property
    def allowance_s(self) -> float:
        """As if each step had the meter's longest delay, and the work only a fair share of a core."""
        return STEPS * self._longest_delay_s + WORK_S * mean(self._runnable) / len(os.sched_getaffinity(0))

    @property
    def may_outlast_fences(self) -> bool:
        """Whether the load explains an inexact backup. Its last attempt gives replicas half of the lease."""
        return self.allowance_s > CUT_ATTEMPTS * LEASE_MS / 2000

    def _measure(self) -> None:
        with tempfile.TemporaryFile(dir=self._directory) as file:
            has_ended, last_s = False, time.monotonic()
            while not has_ended:
                has_ended = self._ended.wait(_PERIOD_S)
                os.pwrite(file.fileno(), b".", 0)
                os.fsync(file.fileno())
                due_s, last_s = last_s + _PERIOD_S, time.monotonic()
                self._longest_delay_s = max(self._longest_delay_s, last_s - due_s)
                self._runnable.append(_runnable_threads() - 1)


def _runnable_threads() -> int:
    return int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
