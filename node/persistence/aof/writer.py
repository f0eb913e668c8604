"""Decides when changes are written to the append-only file, and when they are synced.

The changes of a turn are buffered (`feed`) and written in one piece at its end (`flush`), before anything is
sent to clients or replicas. appendfsync decides when they are *synced*, that is, safe from a power failure:

- `always`: in the same turn, with one fsync for the whole turn, so nothing acknowledged can be lost. The
  fsync blocks the event loop, as in redis-server: 0.13 ms on the disk measured here, against 0.21 in a
  thread. On a disk error the node exits: the turn's changes cannot be undone, and nobody has seen them yet.
- `everysec`: in a thread, once a second. Writes are postponed while the fsync is in progress, because the
  kernel would block them; after two seconds they are made anyway (aof_delayed_fsync). A killed process
  loses postponed writes. So the durable mode (min-replicas-to-acknowledge) never postpones, and a replica in
  any mode acknowledges only what it has written.
- `no`: when the kernel decides.

With the last two policies, a full or broken disk makes the node refuse clients' writes (MISCONF) until the
pending data is written. That data stays buffered in order, and half a command is never left in the file.

In a shard with a record, a failed write ends no node, whatever its role and policy. Nothing that the file
lacks is confirmed or shown there, and equal disks fill up together. A failed fsync still does with `always`,
because the kernel may have dropped the data.

Source: redis.conf's chapter on append-only mode.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable

import trio

from node.base.faults import Faults
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog, Sink
from node.persistence.aof.appender import Appender
from node.persistence.aof.buffer import AofBuffer
from node.persistence.aof.positions import EXIT_TAG, NO_POSITION, PREVIOUS_TAG, ShardPosition
from node.persistence.snapshot import Snapshots

SYNC_PERIOD_S = 1.0
POSTPONED_MAX_S = 2.0
ERROR_LOG_PERIOD_S = 30.0
SLOW_DISK_STALLS = 2  # one may be a hiccup
SLOW_DISK_KEPT_S = 30.0


class AofWriter(AofBuffer):
    """Writes changes to the current increment, if there is one.

    `stream` is the replication stream, and `is_replica` asks replication for the node's role.

    The `on_synced` callbacks run when more data has been synced, and when the AOF is switched off. The
    cluster sets `has_record` while the shard's record is active.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        snapshots: Snapshots,
        propagation: PropagationLog,
        faults: Faults,
        stream: Sink,
        is_replica: Callable[[], bool],
    ) -> None:
        super().__init__(context.clock, stream, context.policy, faults)
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._snapshots = snapshots
        self._propagation = propagation
        self._loop = context.loop
        self._faults = faults
        self._stream = stream
        self._is_replica = is_replica
        self._fsync = "everysec"
        self._may_postpone = False
        self._hinted: Appender | None = None
        self.has_record = False
        self.blocked_ns = 0  # by the last fsync of `always`
        self.position_epoch = 0  # of the positions that are being written; 0: none are
        self.last_position: ShardPosition | None = None  # its offset is outdated meanwhile
        # fsync in the thread
        self._syncing = False
        self._sync_wanted = trio.Event()
        self.last_sync_s = -SYNC_PERIOD_S
        self._wanted_fed = 0  # a caller waits for a sync up to this position
        self._postponed_since_s: float | None = None
        self.delayed_fsync = 0
        # Errors
        self._error_logged_s = self._reminded_s = -ERROR_LOG_PERIOD_S
        followed = (
            directives.APPENDFSYNC,
            directives.NO_APPENDFSYNC_ON_REWRITE,
            directives.REPLICA_IGNORE_DISK_WRITE_ERRORS,
            directives.AOF_TIMESTAMP_ENABLED,
            directives.MIN_REPLICAS_TO_ACKNOWLEDGE,
        )
        context.config.on_change_of(followed, self._follow)
        self._follow()

    def _follow(self) -> None:
        self._fsync, self.blocked_ns = self._config[directives.APPENDFSYNC], 0
        self.stamps = self._config[directives.AOF_TIMESTAMP_ENABLED]
        is_durable = self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE] > 0 or self.position_epoch > 0
        self._may_postpone = self._fsync == "everysec" and not is_durable
        self.ignores_errors = self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS] and not is_durable
        may_be_spared = self._config[directives.NO_APPENDFSYNC_ON_REWRITE]
        self.syncs_each_write = self._fsync == "always" and not may_be_spared
        self._schedule()

    def _schedule(self) -> None:
        """Tells the buffer when it has to ask `postpone` and `sync_if_due`."""
        self.postpones = self._syncing and self._may_postpone
        self.sync_due_s = {"always": 0.0, "everysec": self.last_sync_s + SYNC_PERIOD_S}.get(
            self._fsync, math.inf
        )

    # Writing

    def cannot_persist(self) -> None:
        """Exits or warns on a replica, which can neither refuse its primary's writes nor persist them."""
        if not self._is_replica():
            return
        if not (self.has_record or self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS]):
            self._log.die(
                f"Replica was unable to write command to disk: {self.error}. Exiting, since "
                "replica-ignore-disk-write-errors is no..."
            )
        now_s = time.monotonic()
        if now_s - self._reminded_s >= ERROR_LOG_PERIOD_S:
            self._reminded_s = now_s
            self._log.warning("Replica is applying a command even though it is unable to write to disk.")

    def write_recovered(self) -> None:
        self._log.notice("AOF write error looks solved, Redis can write again.")
        self.write_error = ""
        self._update_state()

    def postpone(self) -> bool:
        now_s = time.monotonic()
        if self._postponed_since_s is None:
            self._postponed_since_s = now_s
        if now_s - self._postponed_since_s < POSTPONED_MAX_S:
            return True
        self._postponed_since_s = None
        self.delayed_fsync += 1
        self._log.notice(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without "
            "waiting for fsync to complete, this may slow down the server."
        )
        return False

    def write_failed(self, errno: int, written: int) -> None:
        """Handles a failed write.

        `written` bytes of the write are in the file anyway, and could not be removed.
        """
        now_s, failed = time.monotonic(), os.strerror(errno)
        if now_s - self._error_logged_s >= ERROR_LOG_PERIOD_S:
            self._error_logged_s = now_s
            self._log.warning(f"Error writing to the AOF file: {failed}")
            if written:
                self._log.warning(f"Could not remove {written} bytes written from the append-only file.")
        if self._fsync == "always" and not self.has_record:
            self._log.die(
                "Can't recover from AOF write error when the AOF fsync policy is 'always'. Exiting..."
            )
        self.write_error = failed
        self._update_state()

    def _update_state(self) -> None:
        self._server_state.set(StateFlag.AOF_FAILED, bool(self.error))

    @property
    def error(self) -> str:
        """The current disk error, or ""."""
        return self.write_error or self.sync_error

    def add_hint(self, annotation: Callable[[], bytes]) -> None:
        """Writes the annotation, unless the current file has had it."""
        if self.appender is not None and self.appender is not self._hinted:
            self._hinted = self.appender
            self.annotate(annotation())

    # Positions: see positions.py

    def start_positions(self, position: ShardPosition) -> None:
        """Writes the data's position now, and after each further batch of changes."""
        self.last_position, self.position_epoch, self.position_prefix = (
            position,
            position.epoch,
            position.prefix,
        )
        self._follow()
        self._write_position()

    def stop_positions(self) -> None:
        if self.position_epoch and self.last_position is not None:
            position = self.last_position._replace(offset=self.position_offset)
            self.last_position = None if self.appender is None else position
            self.position_epoch, self.position_prefix, self.is_position_due = 0, b"", False
            self._follow()

    def drop_position(self) -> None:
        """Call before the data is flushed or replaced."""
        self.stop_positions()
        if self.last_position is not None and self.appender is not None:
            self.annotate(NO_POSITION)
        self.last_position = None

    def set_history(self, replid: bytes) -> None:
        self.is_history_due |= replid != self.history
        self.history = replid

    def mark_exit(self) -> None:
        if self.history:
            self.mark()
            self.annotate(b"#%b%b:%d\r\n" % (EXIT_TAG, self.history, self._stream.offset))
            self.write_out()
            self.is_history_due = True  # the exit may still fail

    def _write_position(self) -> None:
        if self.appender is None or self.last_position is None:
            return
        if self.position_epoch:
            self.is_position_due = True
        else:
            self.annotate(self.last_position.line)
        self.write_out()

    # Syncing

    def sync_if_due(self) -> None:
        if self._is_spared():
            return
        if self._fsync == "always":
            self.sync_now()
        elif self._fsync == "everysec" and time.monotonic() - self.last_sync_s >= SYNC_PERIOD_S:
            self._sync_soon()

    def _is_spared(self) -> bool:
        """Whether no-appendfsync-on-rewrite suspends syncs because a snapshot is running."""
        return self._config[directives.NO_APPENDFSYNC_ON_REWRITE] and bool(self._snapshots.kind)

    def sync_now(self) -> None:
        started_ns = time.monotonic_ns()
        super().sync_now()
        self.blocked_ns = time.monotonic_ns() - started_ns

    def sync_failed(self, failed: OSError) -> None:
        self._log.die(
            "Can't persist AOF for fsync error when the AOF fsync policy is 'always': "
            f"{failed.strerror}. Exiting..."
        )

    def _sync_soon(self) -> None:
        """Asks the thread to sync the written data, unless a sync is already in progress."""
        if not self._syncing:
            self._syncing = True
            self.last_sync_s = time.monotonic()
            self._schedule()
            self._sync_wanted.set()

    async def run(self) -> None:
        """The task that syncs in a thread; runs until cancelled."""
        while True:
            await self._sync_wanted.wait()
            self._sync_wanted = trio.Event()
            retired, written = self.retired.copy(), (self.written_fed, self.written_offset)
            self.retired.clear()
            try:
                await trio.to_thread.run_sync(_sync_all, self._faults.before_sync, self.appender, retired)
                self.sync_error = ""
                self.synced_up_to(*written)
                self.notify_synced()
            except OSError as error:
                self._log.warning(f"Fail to fsync the AOF file: {error.strerror}")
                self.sync_error = error.strerror or str(error)
            self._syncing, self._postponed_since_s = False, None
            self._schedule()
            self._update_state()
            self.flush()
            if self.synced_fed < self._wanted_fed and not self.error:
                self._sync_soon()

    def tick(self) -> None:
        """Called by the cron."""
        if self.appender is not None:
            if self.buffer_bytes:
                self.write()
            elif self.synced_fed < self.written_fed:
                self.sync_if_due()
        if self.retired:
            self._sync_soon()

    def due_in_s(self) -> float:
        """Seconds until `tick` next has work to do."""
        if self.retired:
            return 0
        if self.appender is not None:
            if self.buffer_bytes:
                return 0
            if self._fsync == "everysec" and self.synced_fed < self.written_fed:
                return self.last_sync_s + SYNC_PERIOD_S - time.monotonic()
        return math.inf

    # Queries

    @property
    def has_slow_disk(self) -> bool:
        """Whether writes keep waiting long for the disk."""
        return self.stalls >= SLOW_DISK_STALLS and time.monotonic() < self.last_stall_s + SLOW_DISK_KEPT_S

    @property
    def increment_bytes(self) -> int:
        """The size of the file that is written to."""
        return 0 if self.appender is None else self.appender.size

    @property
    def syncing(self) -> bool:
        """Whether the thread syncs, or is about to."""
        return self._syncing

    def hurry(self) -> None:
        """Syncs all fed changes as soon as possible, regardless of appendfsync: a caller is waiting."""
        syncs_this_turn = self._fsync == "always" and not self._is_spared()
        if self.appender is None or self.synced_fed >= self.fed or syncs_this_turn:
            return
        self._wanted_fed = self.fed
        self.flush()
        self._sync_soon()

    # Files

    def attach(self, appender: Appender) -> None:
        """Starts writing changes to this file; all earlier changes are safe in other files."""
        self.appender = appender
        self.begin_file()
        self.written_fed, self.written_offset = self.fed, self._stream.offset
        self.synced_up_to(self.written_fed, self.written_offset)
        if self not in self._propagation.sinks:
            self._propagation.sinks.insert(0, self)  # before the stream: see `take`
            self._loop.writers.append(self)
        self._write_position()

    def detach(self) -> None:
        """Stops accepting changes and drops the pending ones."""
        if self in self._propagation.sinks:
            self._propagation.sinks.remove(self)
            self._loop.writers.remove(self)
        self.drop_pending()
        self._update_state()
        if self.appender is not None:
            self.retired.append(self.appender)
            self.appender = None
            self._sync_soon()

    def go_on_in(self, appender: Appender) -> None:
        """Switches to this file for everything fed from now on."""
        if self.appender is not None:
            self.retired.append(self.appender)
            if self.last_position is not None:
                self.annotate(b"#%b%d\r\n" % (PREVIOUS_TAG, self.appender.size))
        self.appender = appender
        self.begin_file()
        self._write_position()
        self.mark()
        self._sync_soon()

    def close(self) -> None:
        """Writes, syncs and closes all files."""
        if self.appender is None:
            return
        self.is_position_due = bool(self.position_epoch) and not self._is_replica()
        self.write_out()
        try:
            _sync_all(self._faults.before_sync, self.appender, self.retired)
        except OSError as error:
            self._log.warning(f"Fail to fsync the AOF file: {error.strerror}")
        self.appender.close()
        self.appender = None
        self.retired.clear()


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
