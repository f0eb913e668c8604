"""Runs the steps of queries in slices, between which other clients are served.

A query that waits for other nodes needs no task: their replies resume it from the event loop.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable
from time import monotonic

import trio

from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.client import Client
from node.context import NodeContext
from node.resp.encode import error

SLICE_S = 0.001


class QueryScheduler:
    """Runs the slices of queries between turns.

    `is_alone` says whether a callback of the event loop may read keys.
    """

    def __init__(self, context: NodeContext, *, is_alone: Callable[[], bool]) -> None:
        self.clients = context.clients
        self.timers = context.timers
        self.is_alone = is_alone
        self.nursery: trio.Nursery | None = None
        self._ready: deque[QueryJob] = deque()
        self._has_ready = trio.Event()

    async def run(self) -> None:
        """The task; runs until cancelled. It runs one slice between two turns, however many jobs wait."""
        try:
            async with trio.open_nursery() as self.nursery:
                while True:
                    await self._has_ready.wait()
                    self._ready.popleft().resume()
                    if not self._ready:
                        self._has_ready = trio.Event()
        finally:
            self.nursery = None

    def schedule(self, job: QueryJob) -> None:
        self._ready.append(job)
        self._has_ready.set()


class QueryJob:
    """The steps of one request. `deliver` gets the reply or the error, unless the first slice had it."""

    __slots__ = ("_client", "_deliver", "_is_waiting", "_scheduler", "_steps", "_tasks")

    def __init__(
        self, scheduler: QueryScheduler, client: Client, deliver: Callable[[Client, bytes], None]
    ) -> None:
        self._scheduler = scheduler
        self._client = client
        self._deliver = deliver
        self._steps: Steps[bytes] | None = None
        self._tasks: list[trio.CancelScope] = []
        self._is_waiting = False

    def run_slice(self, steps: Steps[bytes]) -> bytes | None:
        """Returns the reply, or None if the job goes on later. Raises CommandError."""
        self._steps, end_s = steps, monotonic() + SLICE_S
        try:
            next(steps)
            while not self._is_waiting and monotonic() < end_s:
                next(steps)
        except StopIteration as done:
            self.cancel()
            reply: bytes = done.value
            return reply
        except BaseException:
            self.cancel()
            raise
        if not self._is_waiting:
            self._scheduler.schedule(self)
        return None

    def start(self, steps: Steps[bytes]) -> None:
        """Like `run_slice`, for a client that is blocked already."""
        self._steps = steps
        self.resume()

    def resume(self) -> None:
        if self._steps is None:
            return
        try:
            reply = self.run_slice(self._steps)
        except CommandError as refused:
            reply = error(refused.text)
        except Exception as failed:  # noqa: BLE001  a bug costs only this client
            self._scheduler.clients.abort(failed, [self._client])
            return
        if reply and self._client.blocked is not None:
            self._deliver(self._client, reply)

    def cancel(self) -> None:
        steps, self._steps = self._steps, None
        while self._tasks:
            self._tasks.pop().cancel()
        if steps is not None and not getattr(steps, "gi_running", False):  # a step may close its client
            steps.close()

    def wait(self, until_s: float = math.inf) -> Steps[None]:
        """Suspends the job until `wake`, or until a time of `time.monotonic`."""
        timer, self._is_waiting = None, True
        if until_s < math.inf:
            timer = self._scheduler.timers.after(int(min(until_s - monotonic(), 3600) * 1000) + 1, self.wake)
        try:
            yield
        finally:
            if timer is not None:
                timer.cancel()

    def wake(self, *, at_once: bool = False) -> None:
        """Ends a wait. Only a link's reply may do so `at_once`: a loss is also reported within commands."""
        if self._is_waiting:
            self._is_waiting = False
            if at_once and self._scheduler.is_alone():
                self.resume()
            else:
                self._scheduler.schedule(self)

    def start_task(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs `work` beside the job, and at most as long."""
        scope = trio.CancelScope()
        self._tasks.append(scope)

        async def task() -> None:
            with scope, self._scheduler.clients.working_for([self._client]):
                await work()

        if self._scheduler.nursery is not None:  # else the node is ending
            self._scheduler.nursery.start_soon(task)

    def wait_for(self, work: Callable[[], Awaitable[None]]) -> Steps[None]:
        done = trio.Event()

        async def task() -> None:
            await work()
            done.set()
            self.wake()

        self.start_task(task)
        while not done.is_set():
            yield from self.wait()
