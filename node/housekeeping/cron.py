"""Background work: expiring keys and fields, freeing flushed databases, rates, idle clients.

A round of active expiry takes at most `expire_slice_s` and leaves the rest to the next round, so a million
keys that expire together delay nobody. When nothing is left, the next round is due when the next key is, but
keys that expire in quick succession are batched for 50 ms. So an idle server removes a key within 100 ms of
its expiry time.

Everything else runs ten times a second while the node is active, and once a second while it is idle. Waking
a task costs more than most rounds, so the event loop runs them while clients keep it busy (`keep_up`). The
cluster bus wakes an idle node once a second anyway. So there the task comes a little late each time, until
the rounds have fallen in step with the heartbeats (`after_heartbeat`).
"""

import math
import time
from collections.abc import Callable, Container

import trio

from node.context import NodeContext
from node.dataset.database import Database
from node.dataset.lazyfree import LazyFree
from node.dispatch.reservations import Reservations

ROUND_MS = 100
SLICE_S = 0.002
FREE_SLICE_S = 0.001
EFFORT_SLICE_S = 0.0005  # what each further step of active-expire-effort adds
EXPIRE_KEYS_BATCH = 128
EXPIRE_BATCH = 32  # hashes, and fields of each
EXPIRE_PAUSE_MS = 4
EXPIRE_GATHER_MS = 50
LATE_S = 0.1
EARLY = 0.25  # the event loop may run a round early by this fraction of the period


class Cron:
    """Runs a round every `round_ms` while active, else every second. Expiry does not wait for a round."""

    def __init__(
        self,
        context: NodeContext,
        *,
        apply_expired: Callable[[], None],
        lazyfree: LazyFree,
        reservations: Reservations,
    ) -> None:
        self._lazyfree = lazyfree
        self._reservations = reservations
        self._clock = context.clock
        self._stats = context.stats
        self._databases = context.databases
        self._policy = context.policy
        self._apply_expired = apply_expired
        self._end_turn = context.loop.end_turn
        self.round_ms = ROUND_MS
        self.expire_slice_s = SLICE_S
        self.in_flight: Container[tuple[int, bytes]] = ()  # keys whose fields must not expire now
        self.paused = False  # by DEBUG PAUSE-CRON
        self.on_expired: list[Callable[[float], None]] = []  # called with each round's time in milliseconds
        self.every_round: list[Callable[[], None]] = []
        self.every_second: list[Callable[[], None]] = []
        self.due_in_s: list[Callable[[], float]] = []  # how soon each part needs a round, even when idle
        self._gather_until_ms = 0  # expiring keys do not wake the task before this
        self._served = (0, 0)  # acknowledgements, and other requests
        # Times of trio's clock
        self._next_round_s = 0.0
        self._next_second_s = 0.0
        self._late_s = 0.0
        self._rests = False
        self._sleep: trio.CancelScope | None = None

    def follow_effort(self, effort: int) -> None:
        """Applies active-expire-effort (1 to 10), which sets how much time a backlog of expiry may take."""
        self.expire_slice_s = SLICE_S + (effort - 1) * EFFORT_SLICE_S

    def stir(self) -> None:
        """Reports activity, so that the next round is no longer postponed."""
        if self._rests:
            self._rests = False
            self._next_round_s = min(self._next_round_s, trio.current_time() + self.round_ms / 1000)
            if self._sleep is not None:
                self._sleep.deadline = min(self._sleep.deadline, self._next_round_s)

    def turn_ended(self, ack_count: int) -> None:
        """Counts a turn as activity, unless it served only acknowledgements, which idle replicas send too."""
        acks, others = self._served
        self._served = ack_count, self._stats.commands_processed - ack_count
        if ack_count == acks or self._served[1] != others:
            self.stir()

    def keep_up(self) -> None:
        """Runs a nearly due round instead of the task. Call it only within a turn."""
        if self._is_nearly_due():
            self._rest(self._work(is_round=True))

    def after_heartbeat(self) -> None:
        """Like `keep_up`, but between turns."""
        self._late_s = LATE_S
        if self._is_nearly_due():
            more = self._work(is_round=True)
            self._end_turn()
            self._rest(more)

    def _is_nearly_due(self) -> bool:
        if self._sleep is None or self.paused:
            return False
        return trio.current_time() >= self._next_round_s - EARLY * self.round_ms / 1000

    def _rest(self, more: bool) -> None:
        assert self._sleep is not None
        self._rests = True
        self._sleep.deadline = trio.current_time() + self._wait_s(more)

    async def run(self) -> None:
        """The task; runs until cancelled."""
        while True:
            if self.paused:
                await trio.sleep(self.round_ms / 1000)
                continue
            is_round = trio.current_time() >= self._next_round_s
            more = self._work(is_round)
            self._end_turn()
            self._rests |= is_round
            try:
                with trio.move_on_after(self._wait_s(more)) as self._sleep:
                    await trio.sleep_forever()
            finally:
                self._sleep = None

    def _work(self, is_round: bool) -> bool:
        """Does one slice of work; True if more is left."""
        start_s = time.monotonic()
        more = self.expire(self.expire_slice_s)
        took_ms = (time.monotonic() - start_s) * 1000
        for hear in self.on_expired:
            hear(took_ms)
        more |= self._lazyfree.work(FREE_SLICE_S)
        if is_round:
            self._round()
        return more

    def _round(self) -> None:
        self._rests = False
        self._stats.sample()
        for work in self.every_round:
            work()
        now_s = trio.current_time()
        if now_s >= self._next_second_s - EARLY * self.round_ms / 1000:
            self._next_second_s = now_s + 1
            for work in self.every_second:
                work()
        due_s = now_s + max(self.round_ms / 1000, min((due() for due in self.due_in_s), default=math.inf))
        self._next_round_s = min(self._next_second_s, due_s)

    def _wait_s(self, more: bool) -> float:
        if more:
            return EXPIRE_PAUSE_MS / 1000
        wait_s = max(0.0, self._next_round_s - trio.current_time())
        if self._rests and self._next_round_s == self._next_second_s:
            wait_s += self._late_s
        now_ms = self._clock.update()
        if not self._policy.expires or not self._policy.active_expiry:
            return wait_s
        least_ms = min(EXPIRE_GATHER_MS, max(EXPIRE_PAUSE_MS, self._gather_until_ms - now_ms))
        for database in [each for each in self._databases if each.count]:
            for due_ms in (database.expiries.next_ms(), database.field_expiries.next_ms()):
                if due_ms is not None:
                    wait_s = min(wait_s, max(least_ms, due_ms - now_ms) / 1000)
        return wait_s

    def expire(self, slice_s: float) -> bool:
        """Removes expired keys and fields for at most `slice_s` seconds; True when some are left."""
        if not self._policy.expires or not self._policy.active_expiry:
            return False
        stats, begin_s = self._stats, time.monotonic()
        keys, fields = self._expired()
        more = self._expire_until(begin_s + slice_s)
        keys_then, fields_then = self._expired()
        stats.expired_actively += keys_then - keys
        stats.expired_fields_actively += fields_then - fields
        stats.expire_cycles_ns += int((time.monotonic() - begin_s) * 1e9)
        return more

    def _expired(self) -> tuple[int, int]:
        """How many keys and fields have expired so far, actively or lazily."""
        databases = self._databases
        return sum([d.expired_total for d in databases]), sum([d.expired_fields_total for d in databases])

    def _expire_until(self, end_s: float) -> bool:
        now_ms = self._clock.update()
        due_ms, spared_slots = self._reservations.expiry_time_ms(now_ms), self._reservations.detached_slots()
        if spared_slots:  # their keys may stay due for long
            self._gather_until_ms = now_ms + EXPIRE_GATHER_MS
        for database in self._databases:
            while database.count and _expire_some(database, due_ms, self.in_flight, spared_slots):
                self._gather_until_ms = now_ms + EXPIRE_GATHER_MS
                self._apply_expired()
                if time.monotonic() > end_s:
                    self._stats.expire_cycles_cut += 1
                    return True
        return False


def _expire_some(
    database: Database, now_ms: int, in_flight: Container[tuple[int, bytes]], spared_slots: set[int]
) -> bool:
    """Removes a batch; False when nothing was due."""
    found = bool(database.expiries and database.expire_due(now_ms, EXPIRE_KEYS_BATCH, spared_slots))
    if database.field_expiries.at and database.expire_due_fields(
        now_ms, EXPIRE_BATCH, in_flight, spared_slots
    ):
        found = True
    return found
