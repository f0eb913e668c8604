"""min-replicas-to-acknowledge: an opt-in mode in which the reply to a write means that replicas have it.

While the mode is on, every write takes the dispatcher's full path (`Guard.CONFIRMED`), whose last gate marks
its reply. At the end of the turn, the client's output is held from the first mark on, until enough replicas
have acknowledged everything written so far. Requests are still served meanwhile. A write that changed nothing
waits too, because its reply reveals other writes: a DEL that is retried after an error must not return 0
while the first DEL can still be lost.

Held replies wait in one queue, ordered by offset and time, so an acknowledgement only checks the head. When
the head times out, the replicas are *behind* until they have acknowledged that offset. If too few others
remain, min-replicas-policy decides. `refuse` answers each held write with an error, and rejects further
writes before they run. `degrade` sends all replies at once, and logs a warning.

An acknowledgement confirms a write only while this node leads. Once it is a replica, or a majority of the
cluster may have replaced it, all held writes get the error, whatever the policy. So does a write that
this node could not append to its own append-only file.

docs/durability.md describes the guarantee, and why elections preserve it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from node.base.clock import Clock
from node.base.guards import Guard, Guards
from node.base.timers import Timer, Timers
from node.config import table as directives
from node.config.config import Config
from node.observe.log import Log
from node.registry.registry import Command
from node.registry.spec import Flag
from node.replication.acks import Acks
from node.replication.replicas import Replicas
from node.replication.stream import Stream
from node.resp.encode import error
from node.client.held import HeldReplies
from node.client.session import ReplyMode, Session

LATE_MS = 20
"""A time-out noticed later than this is not a replica's fault: we stalled, and its ACK may be unread."""


class Confirmation:
    """One per node. `makes_stream` returns whether the node is a primary. `look_again` is called when
    replicas turn out to be behind, and must call `update`. `write_out` is `AofWriter.write_out`.
    """

    def __init__(
        self,
        config: Config,
        log: Log,
        clock: Clock,
        guards: Guards,
        timers: Timers,
        stream: Stream,
        replicas: Replicas,
        acks: Acks,
        makes_stream: Callable[[], bool],
        look_again: Callable[[], None],
        write_out: Callable[[], str],
    ) -> None:
        self._config = config
        self._log = log
        self._clock = clock
        self._guards = guards
        self._timers = timers
        self._stream = stream
        self._replicas = replicas
        self._acks = acks
        self._makes_stream = makes_stream
        self._look_again = look_again
        self._write_out = write_out
        self._held: deque[HeldReplies] = deque()
        self._timer: Timer | None = None
        self._spared: HeldReplies | None = None  # timed out, but was given a short extension
        self._not_before_ms = 0
        self._leads = True
        self._missed_offset = 0  # the last offset that was not acknowledged in time
        self.is_short = False  # too few replicas confirm
        self.unconfirmed = 0  # writes whose clients were told that they may be lost
        acks.on_ack.append(self._acknowledged)

    @property
    def wanted(self) -> int:
        """How many replicas must have a write before it is answered; 0 while the mode is off."""
        return self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE] if self._makes_stream() else 0

    @property
    def required(self) -> int:
        """How many replicas are required right now: `wanted`, or 0 while degraded."""
        return 0 if self.is_short and self._may_degrade else self.wanted

    @property
    def refuses(self) -> bool:
        """Whether writes are to be refused before they are made."""
        return self.is_short and not self._may_degrade

    @property
    def _may_degrade(self) -> bool:
        return self._config[directives.MIN_REPLICAS_POLICY] == "degrade"

    def confirming(self) -> int:
        """The number of usable replicas: those in sync that have acknowledged the last missed offset."""
        return sum(r.has_loaded and r.ack_offset >= self._missed_offset for r in self._replicas.online())

    # Replies

    def gate(self, session: Session, command: Command, _argv: list[bytes]) -> None:
        """The dispatcher's last gate: passes every command, and marks the replies to writes."""
        if Guard.CONFIRMED not in self._guards or session.from_primary:
            return
        if session.reply_mode is ReplyMode.ON and _may_write(session, command):
            self._acks.wanted = True
            session.transport.hold_next()

    def hold(self, replies: HeldReplies) -> None:
        """Holds the replies of the ending turn, or settles them at once if there is nothing to wait for."""
        if not (self._makes_stream() and self._leads):
            self._refuse([replies])  # we still led when the turn started
            return
        if why := self._write_out():  # after a restart without these writes, replicas would drop them too
            self.unconfirmed += replies.refuse(
                error(b"UNCONFIRMED The write was made, but is not in the append-only file: " + why.encode())
            )
            return
        replies.offset = self._stream.data_offset
        if self._acks.count(replies.offset) >= self.required:
            replies.settle()
            return
        replies.since_ms = self._clock.steady_ms
        self._held.append(replies)
        self._watch_time()

    @property
    def _timeout_ms(self) -> int:
        return self._config[directives.MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT]

    def _watch_time(self) -> None:
        """The timer may fire early, for replies that have left the queue since, but never late."""
        if self._held:
            due_ms = max(self._held[0].since_ms + self._timeout_ms, self._not_before_ms)
            if self._timer is None or self._timer.at_ms > due_ms:
                self._set_timer(due_ms)

    def _set_timer(self, at_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._timers.at(at_ms, self._time_out)

    def _acknowledged(self) -> None:
        held = self._held
        if not held:
            return
        wanted = self.wanted
        offsets = sorted((r.ack_offset for r in self._replicas.online()), reverse=True)
        confirmed = offsets[wanted - 1] if 0 < wanted <= len(offsets) else -1
        while held and held[0].offset <= confirmed:
            held.popleft().settle()

    def _time_out(self) -> None:
        assert self._timer is not None
        held, now_ms = self._held, self._clock.steady_ms
        due_ms, self._timer = self._timer.at_ms, None
        if held and now_ms - due_ms > LATE_MS and held[0] is not self._spared:
            self._spared, self._not_before_ms = held[0], now_ms + LATE_MS
            self._watch_time()
            return
        self._spared = None
        late = []
        latest_ms = now_ms - self._timeout_ms
        while held and held[0].since_ms <= latest_ms:
            late.append(held.popleft())
        if late:
            self._missed_offset = late[-1].offset
            self._look_again()
            self._give_up(late)
        self._watch_time()

    def _give_up(self, late: list[HeldReplies]) -> None:
        """Answers writes that were executed but not confirmed, according to the policy."""
        if not self._may_degrade:
            self._refuse(late)
            return
        for replies in late:
            replies.settle()

    def _refuse(self, late: list[HeldReplies]) -> None:
        refusal = error(
            b"UNCONFIRMED The write was made, but fewer than %d replicas have acknowledged it. It may be "
            b"lost in a failover." % self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE]
        )
        for replies in late:
            self.unconfirmed += replies.refuse(refusal)

    # The mode

    def update(self) -> None:
        """To be called when replicas come, go or acknowledge, when the role changes, and after CONFIG SET."""
        wanted = self.wanted
        self._guards.set(Guard.CONFIRMED, wanted > 0)
        was_short, self.is_short = self.is_short, wanted > 0 and self.confirming() < wanted
        if self.is_short and self._may_degrade:
            if not was_short:
                self._log.warning(
                    f"Fewer than {wanted} replicas acknowledge writes: min-replicas-policy is degrade, so "
                    "writes succeed without their acknowledgement and may be lost in a failover"
                )
            self._let_all_go()
        elif self.is_short != was_short:
            self._log.warning(
                f"Fewer than {wanted} replicas acknowledge writes: writes are refused"
                if self.is_short
                else "Enough replicas acknowledge writes again"
            )
        if not wanted:
            self._let_all_go()
        self._watch_time()

    def role_changed(self) -> None:
        """Refuses all held replies: after a role change, no replica will acknowledge them."""
        self._missed_offset = 0
        self._refuse_all()

    def lead(self, leads: bool) -> None:
        """In a cluster: sets whether this node is serving. While it is not, a replica may have been elected
        that has less data than the one whose acknowledgement is still in flight.
        """
        self._leads = leads
        if not leads:
            self._refuse_all()

    def _refuse_all(self) -> None:
        if self._held:
            late = list(self._held)
            self._held.clear()
            self._timers.at(self._clock.steady_ms, lambda: self._refuse(late))  # the caller may not settle

    def _let_all_go(self) -> None:
        while self._held:
            self._held.popleft().settle()


def _may_write(session: Session, command: Command) -> bool:
    """Whether the command may write. A transaction writes at EXEC; a script may, unless run read-only."""
    queue = session.queue
    if queue is not None:
        return command.name == b"EXEC" and (
            command.is_write or any(request.command.runs_script for request in queue.requests)
        )
    return command.is_write or (command.runs_script and not command.spec.flags & Flag.READONLY)
