"""Runs notification-script and client-reconfig-script. Scripts start in order, at most `RUNNING_MAX` at a
time, and are retried later if they ask for it.

Exit status 1 or death by a signal asks for a retry; a status of 2 or more is final. A script that runs for
longer than script-max-runtime is killed.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/, and sentinel.conf's comments.
"""

import os
import subprocess
from collections.abc import Callable
from dataclasses import dataclass

import trio

from gossip.sentinel.settings import Periods

RUNNING_MAX = 16
QUEUE_MAX = 256
TRIES_MAX = 10


@dataclass(eq=False, slots=True)
class ScriptJob:
    """One script with its arguments. `started_ms` is 0 while it is not running; it may start at `due_ms`."""

    argv: tuple[str, ...]
    due_ms: int = 0
    started_ms: int = 0
    pid: int = 0
    tries: int = 0


class ScriptQueue:
    """The queued and running scripts, run in `directory`. `event(type, text)` reports their failures."""

    def __init__(
        self,
        periods: Callable[[], Periods],
        now_ms: Callable[[], int],
        event: Callable[[str, str], None],
        directory: str,
    ) -> None:
        self._periods = periods
        self._now_ms = now_ms
        self._event = event
        self._directory = directory
        self._changed = trio.Event()
        self.jobs: list[ScriptJob] = []

    @property
    def running(self) -> list[ScriptJob]:
        return [job for job in self.jobs if job.started_ms]

    def add(self, *argv: str) -> None:
        """Queues a script; drops the oldest waiting one if the queue is full."""
        self.jobs.append(ScriptJob(argv, self._now_ms()))
        if len(self.jobs) > QUEUE_MAX:
            waiting = next((job for job in self.jobs if not job.started_ms), None)
            if waiting is not None:
                self.jobs.remove(waiting)
        self._changed.set()

    async def run(self) -> None:
        """The task; runs until cancelled, and then leaves started scripts running."""
        async with trio.open_nursery() as nursery:
            while True:
                now_ms = self._now_ms()
                waiting = [job for job in self.jobs if not job.started_ms]
                for job in [job for job in waiting if job.due_ms <= now_ms]:
                    if len(self.running) >= RUNNING_MAX:
                        break
                    job.started_ms = now_ms
                    nursery.start_soon(self._run, job)
                due_ms = min((job.due_ms for job in self.jobs if not job.started_ms), default=None)
                wait_s = float("inf") if due_ms is None else max(0.05, (due_ms - now_ms) / 1000)
                with trio.move_on_after(wait_s):
                    await self._changed.wait()
                self._changed = trio.Event()

    async def _run(self, job: ScriptJob) -> None:
        job.tries += 1
        try:
            process = await trio.lowlevel.open_process(
                list(job.argv),
                executable=os.path.join(self._directory, job.argv[0]),
                cwd=self._directory,
                stdin=subprocess.DEVNULL,
                env=dict(os.environ),
            )
        except OSError as error:
            self._event("-script-error", f"{job.argv[0]} 0 {error.errno or 0}")
            self._done(job)
            return
        job.pid = process.pid
        is_late = True
        with trio.move_on_after(self._periods().script_max_runtime / 1000):
            await process.wait()
            is_late = False
        if is_late:
            self._event("-script-timeout", f"{job.argv[0]} {job.pid}")
            process.kill()
            await process.wait()
        self._ended(job, process.returncode or 0)

    def _ended(self, job: ScriptJob, status: int) -> None:
        by_signal, code = (-status, 0) if status < 0 else (0, status)
        wants_more = bool(by_signal) or code == 1
        if wants_more and job.tries < TRIES_MAX:
            delay_ms = self._periods().script_retry_delay << (job.tries - 1)
            job.started_ms = job.pid = 0
            job.due_ms = self._now_ms() + delay_ms
            self._changed.set()
            return
        if by_signal or code:
            self._event("-script-error", f"{job.argv[0]} {by_signal} {code}")
        self._done(job)

    def _done(self, job: ScriptJob) -> None:
        self.jobs.remove(job)
        self._changed.set()
