"""The clients of a node: who is connected, and CLIENT PAUSE.

A paused node leaves requests where they are. A session whose request must wait is blocked, its later requests
stay queued in order, and all resume when the pause ends. A write pause affects commands that may change data;
a full pause affects everything except commands from replicas and from the primary.

Source: https://redis.io/commands/client-pause/
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import count

from node.base.clock import Clock
from node.base.guards import Guard, Guards
from node.base.timers import Timer, Timers
from node.client.session import Block, Session

POSTPONED = b"postponed"
"""The block kind of a request that waits for a pause to end."""

INTERNAL_ERROR = b"-ERR Internal error; the server's log has the details\r\n"

Report = Callable[[BaseException, Session | None], None]
"""Logs and counts an internal error: see node.observe.internal_errors."""


class Pause:
    """One reason to hold requests back. A node may be paused by a client and by a fail-over at once."""

    __slots__ = ("all_commands", "until_ms")

    def __init__(self, until_ms: int, all_commands: bool) -> None:
        self.until_ms = until_ms
        self.all_commands = all_commands


class Clients:
    """Sessions by id; ids are never reused. Sessions in a blocking command, or held back by a pause, are also
    in `blocked`.
    """

    def __init__(self, clock: Clock, guards: Guards, timers: Timers, report: Report) -> None:
        self._report = report
        self.clock = clock
        self._guards = guards
        self._timers = timers
        self._timer: Timer | None = None
        self._pauses: dict[str, Pause] = {}
        self._postponed: list[Session] = []
        self.next_ids = count(1)
        self.sessions: dict[int, Session] = {}
        self.blocked: dict[int, Session] = {}
        self.on_removed: list[Callable[[Session], None]] = []
        self.on_error: list[Callable[[bytes], None]] = []  # a blocked command failed with this error text
        self.on_pause: list[Callable[[], None]] = []  # a pause started or ended

    def __iter__(self) -> Iterator[Session]:
        return iter(list(self.sessions.values()))

    def add(self, session: Session) -> None:
        session.created_ms = session.last_seen_ms = self.clock.steady_ms
        self.sessions[session.id] = session

    def remove(self, session: Session) -> None:
        self.sessions.pop(session.id, None)
        self.end_block(session)
        for callback in self.on_removed:
            try:
                callback(session)
            except Exception as failed:  # noqa: BLE001  the other services must still forget the session
                self._report(failed, session)

    # Internal errors: see node.server.containment

    def abort(self, error: BaseException, sessions: Iterable[Session | None] = ()) -> None:
        """Reports a bug in serving these clients, and closes them after their current reply. A blocked client
        gets an error. The link to the primary stays open.
        """
        affected = [session for session in sessions if session is not None and not session.from_primary]
        self._report(error, affected[0] if affected else None)
        for session in affected:
            if session.blocked is not None:
                self.unblock(session, INTERNAL_ERROR)
            session.close_after_reply()

    @contextmanager
    def working_for(self, sessions: Iterable[Session]) -> Iterator[None]:
        """Wraps the work of a timer or task. An exception ends the work and aborts those clients."""
        try:
            yield
        except Exception as failed:  # noqa: BLE001  a bug costs only these clients
            self.abort(failed, sessions)

    # Blocking

    def block(self, session: Session, block: Block) -> None:
        """Makes `session` wait; its time-out is armed here."""
        session.blocked = block
        if block.kind != POSTPONED or block.retry:  # otherwise the request is running, over several turns
            self.blocked[session.id] = session
        if block.deadline_ms is not None:
            due_ms = self.clock.steady_after(block.deadline_ms - session.call.now_ms)
            block.timer = self._timers.at(due_ms, lambda: self._time_out(session, block))

    def unblock(self, session: Session, reply: bytes) -> None:
        """Replies to a blocked session and resumes it."""
        self.end_block(session)
        if reply[:1] == b"-":
            if session.last_command is not None:
                session.last_command.counts.failed += 1
            for count_error in self.on_error:
                count_error(reply[1:-2])
        admitted = session.admitted(reply)
        if admitted is not None:
            session.transport.send(admitted)
        session.transport.resume()

    def unblock_paced(self, session: Session, chunks: list[bytes]) -> None:
        """Like `unblock`, with a long reply that is not an error."""
        self.end_block(session)
        if session.admitted(chunks[0]) is not None:
            session.transport.send_paced(chunks)
        session.transport.resume()

    def end_block(self, session: Session) -> None:
        """Clears the session's block without replying."""
        block, session.blocked = session.blocked, None
        if block is not None:
            self.blocked.pop(session.id, None)
            if block.timer is not None:
                block.timer.cancel()
            try:
                block.cancel()
            except Exception as failed:  # noqa: BLE001  the caller may be serving another client
                self.abort(failed, [session])

    def _time_out(self, session: Session, block: Block) -> None:
        if session.blocked is block:
            with self.working_for([session]):
                self.unblock(session, block.timed_out())

    # Pausing

    def pause(self, reason: str, until_ms: int, all_commands: bool) -> None:
        """Holds requests back until a steady time. A second pause for the same reason never shortens or
        softens the first.
        """
        held = self._pauses.get(reason)
        if held is not None and held.until_ms > self.clock.steady_ms:
            until_ms = max(until_ms, held.until_ms)
            all_commands = all_commands or held.all_commands
        self._pauses[reason] = Pause(until_ms, all_commands)
        self._pauses_changed()

    def unpause(self, reason: str) -> None:
        if self._pauses.pop(reason, None) is not None:
            self._pauses_changed()

    def paused(self) -> Pause | None:
        """The active pauses, merged into one."""
        held = [pause for pause in self._pauses.values() if pause.until_ms > self.clock.steady_ms]
        if not held:
            return None
        return Pause(max(p.until_ms for p in held), any(p.all_commands for p in held))

    def pauses(self) -> Mapping[str, Pause]:
        """The pauses by reason."""
        return self._pauses

    def postpone(self, session: Session) -> Block:
        """The block for a request that must wait until the pause ends; the request is then retried."""
        self._postponed.append(session)
        return Block(
            POSTPONED,
            None,
            lambda: b"",
            lambda: self._postponed.remove(session),
            retry=True,
            may_time_out=False,
        )

    def _pauses_changed(self) -> None:
        now_ms = self.clock.update_steady()
        self._pauses = {why: pause for why, pause in self._pauses.items() if pause.until_ms > now_ms}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._pauses:
            next_ms = min(pause.until_ms for pause in self._pauses.values())
            self._timer = self._timers.at(next_ms, self._pauses_changed)
        self._guards.set(Guard.PAUSED, bool(self._pauses))
        for hear in self.on_pause:
            hear()
        for session in list(self._postponed):
            self.end_block(session)
            session.transport.resume()
