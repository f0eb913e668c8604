"""The event loop: one trio task that serves every client socket. `node.net.turns` has what it does.

Between turns the task also serves the cluster bus. To wake a task costs more than to handle most
of its messages.

While clients or the bus are active, the task waits for them itself, in place of trio. When they fall
silent, it parks: it waits for its epoll in trio like any task, so that the timers of a quiet node do not pay
for it. With worker threads it never parks, because they work only while it waits.

Without epoll, parking has to hand each socket to trio. So the task then parks only if it may not wait itself.
"""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Protocol

import trio

from node.base.clock import Clock
from node.base.platform import new_poller
from node.net.idleness import Idleness
from node.net.task_turns import TaskTurns
from node.net.turns import Turns

if TYPE_CHECKING:  # a node with one thread does not load it
    from node.net.worker_loops import Workers

PARK_AFTER_S = 0.5


class NoThreadError(Exception):
    pass


class EventSource(Protocol):
    """Anything other than a client whose descriptor the loop polls: a listener, a TLS handshake.

    `readable` returns True if it left nothing for the end of the turn.
    """

    def readable(self) -> bool | None: ...
    def writable(self) -> None: ...
    def hung_up(self) -> None: ...


class BusHandler(Protocol):
    """Has a descriptor (`poll_bus`) and a deadline (`call_bus_in`). It runs alone, between turns."""

    def readable(self) -> None: ...
    def due(self) -> None: ...


class EventLoop(Turns):
    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self._parked = trio.CancelScope()
        self._task_turns = TaskTurns(self.end_task_step)
        self._hold: trio.Event | None = None
        self.bus_handler: BusHandler | None = None
        self.after_bus_due: list[Callable[[], None]] = []
        self.threads: Workers | None = None
        self.threads_started = trio.Event()

    def interrupt(self) -> None:
        """Ends the parked wait, because a client or the bus needs attention."""
        self._parked.cancel()

    @contextmanager
    def holding_clients(self) -> Iterator[None]:
        """Lets other tasks run without a turn between their steps. The bus waits too, so keep it short."""
        self._hold = hold = trio.Event()
        try:
            yield
        finally:
            self._hold = None
            hold.set()

    def end_last_turn(self) -> None:
        """Sends the last replies at shutdown. Clients that cancelled tasks release later are not served."""
        self.end_turn()
        self._task_turns.stop()

    async def run(self) -> None:
        """The task; runs until cancelled. Raises NoThreadError."""
        with self._task_turns.installed():
            await self._run()

    async def _run(self) -> None:
        idleness = Idleness()
        await idleness.begin()
        try:
            if self.threads is not None:
                await self._run_beside(self.threads, idleness)
            while True:
                await self._park()
                if self._step(None) and idleness.may_wait():
                    await self._wait_for_trio(idleness, PARK_AFTER_S if self.fileno() >= 0 else math.inf)
        finally:
            idleness.end()

    async def _run_beside(self, threads: Workers, idleness: Idleness) -> None:
        try:
            try:
                threads.start(idleness)
            except RuntimeError as refused:
                raise NoThreadError(
                    f"Can't create {len(threads.dispatchers)} worker threads: the system refuses more threads"
                ) from refused
            self.threads_started.set()
            await self._wait_for_trio(idleness, math.inf)
            raise RuntimeError(f"worker threads do not work with trio {trio.__version__}")
        finally:
            threads.end()

    def _step(self, idleness: Idleness | None) -> bool:
        """Serves the bus if the last turns ended for it, else runs turns; False if nobody was served."""
        is_ready, is_due = self.is_bus_ready, self.is_bus_due
        self.is_bus_ready = self.is_bus_due = False
        if self.bus_handler is None or not (is_ready or is_due):
            return bool(self.run_turns(idleness))
        if is_ready:
            self.bus_handler.readable()
        if is_due:
            self.bus_handler.due()
            for hook in self.after_bus_due:
                hook()
        return True

    def _steps(self, idleness: Idleness) -> bool:
        """Goes on until trio has work; returns whether anybody was served."""
        self.is_trio_wanted = False
        has_served = self._step(idleness)
        while not (self.is_trio_wanted or idleness.runnable):
            has_served |= self._step(idleness)
        return has_served

    async def _park(self) -> None:
        if not self.park(True):
            await trio.lowlevel.checkpoint()
            return
        with trio.move_on_after(self._bus_wait_s()) as self._parked:
            await (trio.lowlevel.wait_readable(self.fileno()) if self.fileno() >= 0 else self._wait_for_any())
        self.park(False)
        await trio.lowlevel.checkpoint_if_cancelled()  # no write may follow the final save

    def _bus_wait_s(self) -> float:
        return math.inf if self.bus_handler is None else self.bus_wait_s()

    async def _wait_for_any(self) -> None:
        with closing(new_poller()) as poller:
            for fd, events in self.polled():
                poller.register(fd, events)
            try:
                await trio.lowlevel.wait_readable(poller.fileno())
            finally:
                trio.lowlevel.notify_closing(poller.fileno())

    async def _wait_for_trio(self, idleness: Idleness, silence_s: float) -> None:
        """Waits in place of trio for as long as clients keep coming."""
        if self.fileno() >= 0:
            trio.lowlevel.notify_closing(self.fileno())  # two epolls cannot poll each other
        self.poll_trio(idleness.descriptor)
        try:
            served_s = time.monotonic()
            while idleness.may_wait() and time.monotonic() - served_s < silence_s:
                await trio.lowlevel.checkpoint()
                if self._hold is not None:
                    await self._hold.wait()
                    await trio.lowlevel.checkpoint_if_cancelled()
                if self._steps(idleness):
                    served_s = time.monotonic()
        finally:
            self.poll_trio(-1)
