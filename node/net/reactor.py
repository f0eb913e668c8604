"""The reactor: one trio task that serves every client socket through one epoll.

All sockets are registered once, level-triggered, in our own epoll, and trio waits for that epoll's
descriptor. A turn polls it without waiting, serves the ready sockets, settles (AOF and replicas before
replies), and sends. Turns follow each other for at most `SLICE_S`; then trio's other tasks (bus, replication,
timers) run, so data traffic never delays a heartbeat for longer. If more sockets are ready than fit in a
turn, the next turn serves the rest before it polls: no client is served twice before all are served once.

Replies are sent first. Pushed messages (`has_pushes`) follow, for at most `PUSHES_S` per turn, so that a
message to ten thousand subscribers does not make all other clients wait for as many system calls. While some
are left, our own eventfd is set, so the next turn follows at once.

Only the first turn of a slice runs here. `node.compiled.turns` runs the following ones, and waits for the
next request as long as trio is idle.
"""

from __future__ import annotations

import math
import os
import select
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Protocol

import trio

from node.base.clock import Clock
from node.compiled.turns import Turns
from node.net.connection import Connection
from node.net.idleness import Idleness

if TYPE_CHECKING:
    from node.net.io_threads import IoThreads
    from node.compiled.sockets import Sockets
    from node.server.containment import Containment

SLICE_S = 0.002
PUSHES_S = 0.001
_PUSHES_BETWEEN_LOOKS = 16
MAX_EVENTS = 1024
_READABLE = select.EPOLLIN
_GONE = select.EPOLLHUP | select.EPOLLRDHUP | select.EPOLLERR


class Source(Protocol):
    """Anything with a descriptor that the reactor serves: connections and listeners.

    A method returns True if it left nothing for the end of the turn: no reply and nothing to propagate.
    """

    def readable(self) -> bool | None: ...
    def writable(self) -> None: ...
    def hung_up(self) -> bool | None: ...


class Reactor:
    """`before_turn` is called first in every turn, and `now_and_then` when 80 ms have passed; `before_flush`
    runs before replies are sent.
    """

    # Both are set before the first turn.
    sockets: Sockets
    containment: Containment

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.io_threads: IoThreads | None = None  # the plane's, which receive and send for some connections
        self._turns: Turns | None = None
        self._idleness = Idleness()
        self._epoll = select.epoll()
        self.sources: dict[int, Source] = {}
        self.with_output: list[Connection] = []  # always the same list: the data plane adds to it
        self._pushed: deque[Connection] = deque()
        self._alarm = -1
        self._alarmed = False
        self._in_turn = False
        self.is_pumping = False
        self._resumed: list[Connection] = []
        self._late: list[tuple[int, Source | None, int]] = []  # events that a turn had no time for
        self.before_turn: list[Callable[[], None]] = []
        self.now_and_then: list[Callable[[], None]] = []
        self.before_flush: list[Callable[[], None]] = []

    def add(self, fd: int, source: Source) -> None:
        self._epoll.register(fd, select.EPOLLIN)
        self.sources[fd] = source

    def fileno(self) -> int:
        return self._epoll.fileno()

    def modify(self, fd: int, mask: int) -> None:
        if self.io_threads is None or not self.io_threads.has(fd):
            self._epoll.modify(fd, mask)
            return
        unsent, begun_bytes = self.io_threads.leave(fd, mask, self._clock.steady_ms)
        if unsent:
            connection = self.sources[fd]
            assert isinstance(connection, Connection)
            connection.keep_unsent(unsent, 0, begun_bytes)

    def remove(self, fd: int) -> None:
        del self.sources[fd]
        if self.io_threads is None or not self.io_threads.has(fd):
            self._epoll.unregister(fd)
        else:
            self.io_threads.leave(fd, 0, self._clock.steady_ms)

    def has_output(self, connection: Connection) -> None:
        self.with_output.append(connection)

    def has_pushes(self, connection: Connection) -> None:
        self._pushed.append(connection)
        if not self._alarmed and not self._in_turn:
            self._set_alarm()

    def _set_alarm(self) -> None:
        if self._alarm < 0:
            self._alarm = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            self._epoll.register(self._alarm, select.EPOLLIN)
        os.eventfd_write(self._alarm, 1)
        self._alarmed = True

    def may_go_on(self, connection: Connection) -> None:
        self._resumed.append(connection)

    async def run(self) -> None:
        """The task; runs until cancelled."""
        descriptor = self._epoll.fileno()
        threads = self.io_threads
        if threads is not None:
            self.add(threads.begin(), threads)
        await self._idleness.begin()
        try:
            while True:
                # The input of late events may have been read already, so epoll would not report it.
                if self._late or (threads is not None and not threads.may_sleep()):
                    await trio.lowlevel.checkpoint()
                else:
                    await trio.lowlevel.wait_readable(descriptor)
                end_s = time.monotonic() + SLICE_S
                while self.turn(end_s) and time.monotonic() < end_s:
                    if self.go_on(end_s):
                        break
        finally:
            if threads is not None:
                threads.end()
            self._epoll.close()
            if self._alarm >= 0:
                os.close(self._alarm)

    def go_on(self, end_s: float = math.inf) -> bool:
        """Runs compiled turns after a Python turn, until trio has work; False if they cannot be used."""
        if self.io_threads is not None or self._late:
            return False
        turns = self._turns
        if turns is None:
            turns = self._turns = Turns(
                self.sockets,
                self._epoll.fileno(),
                self.sources,
                self._clock,
                self.before_turn,
                self._begin_turn,
                self._serve,
                SLICE_S,
            )
        turns.begin_slice(end_s)
        self._in_turn = True
        idle = self._idleness
        while not self._late and (late := turns.run(idle.descriptor, idle.seconds())) is not None:
            self._late = [(fd, self.sources.get(fd), mask) for fd, mask in late]
            self.settle()
            turns.settled()
        self._in_turn = False
        return True

    def _begin_turn(self) -> None:
        self._clock.update()
        for wake in self.now_and_then:
            wake()
        for work in self.before_turn:
            work()

    def turn(self, end_s: float = math.inf) -> bool:
        """Runs one turn, which starts no further socket after `end_s`; False if none was ready."""
        events = self._take_late() or self._epoll.poll(0, MAX_EVENTS)
        if not events and (self.io_threads is None or not self.io_threads.has_input()):
            return False
        began_s = time.monotonic()
        self._in_turn = True
        self._begin_turn()
        late = self.sockets.serve(events, self.sources, self._serve, end_s)
        self._late = [(fd, self.sources.get(fd), mask) for fd, mask in late]
        self.settle()
        self._in_turn = False
        self.sockets.count_turn(began_s)
        return True

    def pump(self, skip: int) -> None:
        """Serves all ready sockets except `skip`, whose command is running: it is not read or written."""
        self.is_pumping = True
        try:
            self._pump(skip)
        finally:
            self.is_pumping = False

    def _pump(self, skip: int) -> None:
        self._clock.update()
        sources = self.sources
        for fd, mask in self._epoll.poll(0, MAX_EVENTS):
            source = sources.get(fd)
            if source is None or fd == skip:
                continue
            try:
                self._serve(fd, source, mask)
            except Exception as failed:  # noqa: BLE001  a bug costs only this client
                self.containment.source_failed(failed, source)
        if self.io_threads is not None:
            self.sockets.serve_handed_in(sources)
        held, self.with_output[:] = _apart(self.with_output, skip)
        pushed, others = _apart(self._pushed, skip)
        self._pushed = deque(others)
        self.settle()
        self.with_output += held
        self._pushed += pushed

    def _serve(self, fd: int, source: Source, mask: int) -> None:
        if mask & _READABLE:
            source.readable()
        elif mask & _GONE:
            source.hung_up()
        if mask & select.EPOLLOUT and fd in self.sources:
            source.writable()

    def _take_late(self) -> list[tuple[int, int]]:
        late = self._late
        if not late:
            return []
        self._late = []
        sources = self.sources  # a descriptor may have been reused by now
        return [(fd, mask) for fd, source, mask in late if sources.get(fd) is source]

    def settle(self) -> None:
        """Resumes unblocked sessions and sends pending output.

        Tasks outside the reactor must call it after producing replies or unblocking sessions.
        """
        while True:
            self._go_on()
            for hook in self.before_flush:
                hook()
            if not self._resumed:
                break
        while self.with_output:
            ready = self.with_output.copy()
            self.with_output.clear()
            self.sockets.flush(ready)
        if self.io_threads is not None:
            self.sockets.answer()
        if self._pushed or self._alarmed:
            self._flush_pushed()

    def _flush_pushed(self) -> None:
        pushed = self._pushed
        end_s = time.monotonic() + PUSHES_S
        while pushed:
            self.sockets.flush([pushed.popleft() for _ in range(min(len(pushed), _PUSHES_BETWEEN_LOOKS))])
            if time.monotonic() > end_s:
                break
        if pushed and not self._alarmed:
            self._set_alarm()
        elif not pushed and self._alarmed:
            os.eventfd_read(self._alarm)
            self._alarmed = False

    def _go_on(self) -> None:
        while self._resumed:
            resumed, self._resumed = self._resumed, []
            for connection in resumed:
                try:
                    connection.go_on()
                except Exception as failed:  # noqa: BLE001  a bug costs only this client
                    self.containment.source_failed(failed, connection)


def _apart(connections: Iterable[Connection], fd: int) -> tuple[list[Connection], list[Connection]]:
    """Splits the connections into those with descriptor `fd` and the others."""
    connections = list(connections)
    return [c for c in connections if c.fd == fd], [c for c in connections if c.fd != fd]
