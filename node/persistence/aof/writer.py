"""Decides when changes are written to the append-only file, and when they are synced.

The changes of a turn are buffered (`feed`) and written in one piece at its end (`flush`), before anything is
sent to clients or replicas. appendfsync decides when they are *synced*, that is, safe from a power failure:

- `always`: in the same turn, with one fsync for the whole turn, so nothing acknowledged can be lost. The
  fsync blocks the reactor, as in redis-server: 0.13 ms on the disk measured here, against 0.21 in a thread.
  On a disk error the node exits: the turn's changes cannot be undone, and nobody has seen them yet.
- `everysec`: in a thread, once a second. Writes are postponed while the fsync is in progress, because the
  kernel would block them; after two seconds they are made anyway (aof_delayed_fsync). A killed process
  loses postponed writes. So the durable mode (min-replicas-to-acknowledge) never postpones, and a replica in
  any mode acknowledges only what it has written.
- `no`: when the kernel decides.

With the last two policies, a full or broken disk makes the node refuse clients' writes (MISCONF) until the
pending data is written. That data stays buffered in order, and half a command is never left in the file.

Source: redis.conf's chapter on append-only mode.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import NamedTuple

import trio

from node.base.clock import Clock
from node.base.guards import Guard, Guards
from node.config import table as directives
from node.config.config import Config
from node.keyspace.changes import ENCODED_MULTI, MULTI
from node.observe.log import Log
from node.persistence.aof.appender import Appender, AppendError
from node.persistence.aof.encoding import encode_commands
from node.persistence.child import Forks

SYNC_PERIOD_S = 1.0
POSTPONED_MAX_S = 2.0
ERROR_LOG_PERIOD_S = 30.0

Sink = Callable[[int, list[bytes]], None]


class Position(NamedTuple):
    """A position in the log: commands fed since startup, and the matching replication offset."""

    fed: int
    offset: int


class WriterDeps(NamedTuple):
    """What writing needs of the rest of the node.

    `sinks` and `files` are lists from `server/propagation.py`; `before_flush` belongs to the reactor.
    `offset` returns the replication offset. `die` exits the process immediately.
    """

    sinks: list[Sink]
    files: list[Sink]
    before_flush: list[Callable[[], None]]
    offset: Callable[[], int]
    is_replica: Callable[[], bool]
    settle: Callable[[], None]
    die: Callable[[str], None]
    before_sync: Callable[[], None]  # called in the thread that syncs


class AofWriter:
    """Writes changes to the current increment, if there is one.

    The `on_synced` callbacks run when more data has been synced, and when the AOF is switched off.
    """

    def __init__(
        self, config: Config, log: Log, clock: Clock, guards: Guards, forks: Forks, deps: WriterDeps
    ) -> None:
        self._config = config
        self._log = log
        self._clock = clock
        self._guards = guards
        self._forks = forks
        self._deps = deps
        self.on_synced: list[Callable[[], None]] = []
        self.size_bytes = 0  # of all files that make up the data set, the base too
        # What is fed, written, synced
        self._selected = -1  # the database of the last command; -1: the next one is preceded by SELECT
        self._stamped_s = 0
        self._pending: list[list[bytes] | bytes] = []
        self._taken = 0  # number of entries fed before the pending ones
        self._unwritten = b""  # left from a failed write; precedes the pending entries
        self._written = Position(0, 0)
        self._synced = Position(0, 0)
        self._appender: Appender | None = None
        self._retired: list[Appender] = []  # to be synced and closed
        self._fsync = "everysec"
        self._stamps = self._is_durable = self._may_postpone = False
        # fsync in the thread
        self._syncing = False
        self._sync_wanted = trio.Event()
        self._last_sync_s = -SYNC_PERIOD_S
        self._wanted_fed = 0  # a caller waits for a sync up to this position
        self._postponed_since_s: float | None = None
        self.delayed_fsync = 0
        # Errors
        self._write_error = ""
        self._sync_error = ""
        self._error_logged_s = self._reminded_s = -ERROR_LOG_PERIOD_S
        followed = (
            directives.APPENDFSYNC,
            directives.AOF_TIMESTAMP_ENABLED,
            directives.MIN_REPLICAS_TO_ACKNOWLEDGE,
        )
        config.on_change_of(followed, self._follow)
        self._follow()

    def _follow(self) -> None:
        self._fsync = self._config[directives.APPENDFSYNC]
        self._stamps = self._config[directives.AOF_TIMESTAMP_ENABLED]
        self._is_durable = self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE] > 0
        self._may_postpone = self._fsync == "everysec" and not self._is_durable

    # Feeding

    def feed(self, db_index: int, argv: list[bytes]) -> None:
        """Buffers a change from `server/propagation.py`. `argv` must not be modified afterwards."""
        if db_index != self._selected and argv != MULTI:
            self._selected = db_index
            self._pending.append([b"SELECT", b"%d" % db_index])
        self._pending.append(argv)

    def feed_encoded(self, db_index: int, data: bytes) -> None:
        """Buffers consecutive changes that are already encoded for the file."""
        if db_index != self._selected:
            if data.startswith(ENCODED_MULTI):
                self._pending.append(MULTI)
                data = data.removeprefix(ENCODED_MULTI)
            self._selected = db_index
            self._pending.append([b"SELECT", b"%d" % db_index])
        self._pending.append(data)

    # Writing

    def flush(self) -> None:
        """Called at the end of every turn, before replies are sent. Does not retry after a write error."""
        if not self._pending:
            return
        if self.error and self._deps.is_replica():
            self._mind_the_primary()
        if not self._write_error:
            self._write()

    def _mind_the_primary(self) -> None:
        """Exits or warns: a replica can neither refuse its primary's writes nor persist them."""
        if not self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS]:
            self._deps.die(
                f"Replica was unable to write command to disk: {self.error}. Exiting, since "
                "replica-ignore-disk-write-errors is no..."
            )
        now_s = time.monotonic()
        if now_s - self._reminded_s >= ERROR_LOG_PERIOD_S:
            self._reminded_s = now_s
            self._log.warning("Replica is applying a command even though it is unable to write to disk.")

    def _encode_pending(self) -> bytes:
        """Takes all unwritten data and returns it encoded."""
        pending = self._pending
        self._taken += len(pending)
        stamp = self._stamp() if self._stamps and pending else b""
        data = encode_commands(pending, self._unwritten + stamp)
        pending.clear()
        return data

    def _stamp(self) -> bytes:
        """A timestamp annotation for the commands that follow; at most one a second."""
        now_s = self._clock.now_ms // 1000
        if now_s <= self._stamped_s:
            return b""
        self._stamped_s = now_s
        return b"#TS:%d\r\n" % now_s

    def _write(self, *, force: bool = False) -> None:
        """Writes the pending data, unless an fsync postpones it; `force` never postpones."""
        if self._syncing and self._may_postpone and not force and self._postpone():
            return
        self._postponed_since_s = None
        appender = self._appender
        assert appender is not None
        data = self._encode_pending()
        try:
            appender.append(data)
        except AppendError as failed:
            self._write_failed(failed, data)
            return
        self._unwritten = b""
        self.size_bytes += len(data)
        self._written = Position(self._taken, self._deps.offset())
        if self._write_error:
            self._log.notice("AOF write error looks solved, Redis can write again.")
            self._write_error = ""
            self._update_guard()
        self._sync_if_due()

    def write_out(self) -> str:
        """Writes all pending data, even during a sync; returns the error if some remains, else ""."""
        if self.has_unwritten:
            self._write(force=True)
        return self._write_error if self.has_unwritten else ""

    def _postpone(self) -> bool:
        now_s = time.monotonic()
        if self._postponed_since_s is None:
            self._postponed_since_s = now_s
        if now_s - self._postponed_since_s < POSTPONED_MAX_S:
            return True
        self.delayed_fsync += 1
        self._log.notice(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without "
            "waiting for fsync to complete, this may slow down the server."
        )
        return False

    def _write_failed(self, failed: AppendError, data: bytes) -> None:
        now_s = time.monotonic()
        if now_s - self._error_logged_s >= ERROR_LOG_PERIOD_S:
            self._error_logged_s = now_s
            self._log.warning(f"Error writing to the AOF file: {failed}")
            if failed.written:
                self._log.warning(
                    f"Could not remove {failed.written} bytes written from the append-only file."
                )
        if self._fsync == "always":
            self._deps.die(
                "Can't recover from AOF write error when the AOF fsync policy is 'always'. Exiting..."
            )
        self.size_bytes += failed.written
        self._unwritten = data[failed.written :]
        self._write_error = str(failed)
        self._update_guard()

    def _update_guard(self) -> None:
        self._guards.set(Guard.APPEND_ONLY, bool(self.error))

    @property
    def error(self) -> str:
        """The current disk error, or ""."""
        return self._write_error or self._sync_error

    # Syncing

    def _sync_if_due(self) -> None:
        if self._is_spared():
            return
        if self._fsync == "always":
            self._sync_now()
        elif self._fsync == "everysec" and time.monotonic() - self._last_sync_s >= SYNC_PERIOD_S:
            self._sync_soon()

    def _is_spared(self) -> bool:
        """Whether no-appendfsync-on-rewrite suspends syncs because a child process is running."""
        return self._config[directives.NO_APPENDFSYNC_ON_REWRITE] and bool(self._forks.kind)

    def _sync_now(self) -> None:
        assert self._appender is not None
        self._deps.before_sync()
        try:
            for appender in (*self._retired, self._appender):
                appender.sync()
        except OSError as failed:
            self._deps.die(
                "Can't persist AOF for fsync error when the AOF fsync policy is 'always': "
                f"{failed.strerror}. Exiting..."
            )
        self._last_sync_s = time.monotonic()
        self._synced_up_to(self._written)

    def _sync_soon(self) -> None:
        """Asks the thread to sync the written data, unless a sync is already in progress."""
        if not self._syncing:
            self._syncing = True
            self._last_sync_s = time.monotonic()
            self._sync_wanted.set()

    async def run(self) -> None:
        """The task that syncs in a thread; runs until cancelled."""
        while True:
            await self._sync_wanted.wait()
            self._sync_wanted = trio.Event()
            retired, self._retired = self._retired, []
            written = self._written
            try:
                await trio.to_thread.run_sync(_sync_all, self._deps.before_sync, self._appender, retired)
                self._sync_error = ""
                self._synced_up_to(written)
            except OSError as failed:
                self._log.warning(f"Fail to fsync the AOF file: {failed.strerror}")
                self._sync_error = failed.strerror or str(failed)
            self._syncing = False
            self._update_guard()
            self.flush()
            if self._synced.fed < self._wanted_fed and not self.error:
                self._sync_soon()
            self._deps.settle()

    def _synced_up_to(self, position: Position) -> None:
        if position.fed >= self._synced.fed:
            self._synced = position
        self.tell_synced()

    def tell_synced(self) -> None:
        """Calls `on_synced`."""
        for callback in tuple(self.on_synced):
            callback()

    def tick(self) -> None:
        """Called by the cron."""
        if self._appender is not None:
            if self.has_unwritten:
                self._write()
            elif self._synced.fed < self._written.fed:
                self._sync_if_due()
        if self._retired:
            self._sync_soon()

    def due_in_s(self) -> float:
        """Seconds until `tick` next has work to do."""
        if self._retired:
            return 0
        if self._appender is not None:
            if self.has_unwritten:
                return 0
            if self._fsync == "everysec" and self._synced.fed < self._written.fed:
                return self._last_sync_s + SYNC_PERIOD_S - time.monotonic()
        return math.inf

    # Queries

    @property
    def fed(self) -> int:
        """The number of commands fed so far: the log position to pass to `Aof.is_safe` later."""
        return self._taken + len(self._pending)

    @property
    def synced(self) -> Position:
        """The position up to which all changes would survive a power failure."""
        if self._synced.fed == self.fed:
            return Position(self.fed, self._deps.offset())  # the stream since then changed no data
        return self._synced

    @property
    def offset_to_acknowledge(self) -> int:
        """The replication offset up to which all changes would survive a crash of this process.

        Outside the durable mode, replica-ignore-disk-write-errors also counts changes that cannot be written.
        """
        ignores_errors = self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS] and not self._is_durable
        if not self.has_unwritten or (self._write_error and ignores_errors):
            return self._deps.offset()
        return self._written.offset

    @property
    def has_unwritten(self) -> bool:
        return bool(self._pending or self._unwritten)

    @property
    def increment_bytes(self) -> int:
        """The size of the file that is written to."""
        return 0 if self._appender is None else self._appender.size

    @property
    def buffer_bytes(self) -> int:
        """The number of bytes waiting to be written."""
        if not self._pending:
            return len(self._unwritten)
        sizes = (len(fed) if isinstance(fed, bytes) else sum(map(len, fed)) for fed in self._pending)
        return len(self._unwritten) + sum(sizes)

    @property
    def syncing(self) -> bool:
        """Whether the thread syncs, or is about to."""
        return self._syncing

    def hurry(self) -> None:
        """Syncs all fed changes as soon as possible, regardless of appendfsync: a caller is waiting."""
        if self._appender is None or self._synced.fed >= self.fed or self._fsync == "always":
            return
        self._wanted_fed = self.fed
        self.flush()
        self._sync_soon()

    # Files

    def attach(self, appender: Appender) -> None:
        """Starts writing changes to this file; all earlier changes are safe in other files."""
        deps = self._deps
        self._appender = appender
        self.begin_file()
        self._written = self._synced = Position(self.fed, deps.offset())
        if self.feed not in deps.sinks:
            deps.sinks.append(self.feed)
            deps.files.append(self.feed)
            deps.before_flush.append(self.flush)

    def detach(self) -> None:
        """Stops accepting changes and drops the pending ones."""
        deps = self._deps
        if self.feed in deps.sinks:
            deps.sinks.remove(self.feed)
            deps.files.remove(self.feed)
            deps.before_flush.remove(self.flush)
        self._taken += len(self._pending)
        self._pending.clear()
        self._unwritten = b""
        self._write_error = ""
        self._update_guard()
        if self._appender is not None:
            self._retired.append(self._appender)
            self._appender = None
            self._sync_soon()

    def go_on_in(self, appender: Appender) -> None:
        """Switches to this file for everything fed from now on."""
        if self._appender is not None:
            self._retired.append(self._appender)
        self._appender = appender
        self.begin_file()
        self._sync_soon()

    def begin_file(self) -> None:
        """Makes the next write repeat SELECT and the timestamp, since each file needs its own."""
        self._selected = -1
        self._stamped_s = 0

    def close(self) -> None:
        """Writes, syncs and closes all files."""
        if self._appender is None:
            return
        self.write_out()
        try:
            _sync_all(self._deps.before_sync, self._appender, self._retired)
        except OSError as failed:
            self._log.warning(f"Fail to fsync the AOF file: {failed.strerror}")
        self._appender.close()
        self._appender = None
        self._retired = []


def _sync_all(before: Callable[[], None], current: Appender | None, retired: list[Appender]) -> None:
    """Syncs all the files and closes the retired ones. Raises OSError."""
    before()
    try:
        for appender in retired:
            appender.sync()
        if current is not None:
            current.sync()
    finally:
        for appender in retired:
            appender.close()
