"""Decides when changes are written to the append-only file, and when they are synced.

The changes of a turn are buffered (`feed`) and written in one piece at its end (`flush`), before anything is
sent to clients or replicas. appendfsync decides when they are *synced*, that is, safe from a power failure:

- `always`: at once. One sync covers all that was written before it began. Replies and acknowledgements wait
  for it (`node.replication.reply_queue`), but the event loop does not.
- `everysec`: once a second. Writes are postponed while the fsync is in progress, because the kernel would
  block them; after two seconds they are made anyway (aof_delayed_fsync). A killed process
  loses postponed writes. So the durable mode (min-replicas-to-acknowledge) never postpones, and a replica in
  any mode acknowledges only what it has written.
- `no`: when the kernel decides.

A full or broken disk ends no node. It refuses clients' writes (MISCONF) and confirms nothing that the file
lacks. After a failed write, the pending data stays buffered in order until it can be written, and half a
command is never left in the file. After a failed sync, `service` writes all data to new files.

Source: redis.conf's chapter on append-only mode.
"""

import math
import os
import time
from collections.abc import Callable
from threading import Thread

import trio

from node.base.faults import Faults
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog, Sink
from node.persistence.aof.appender import Appender
from node.persistence.aof.buffer import AofBuffer
from node.persistence.aof.positions import EXIT_TAG, NO_POSITION, PREVIOUS_TAG, ShardPosition
from node.persistence.aof.syncer import Syncer
from node.persistence.snapshot import Snapshots

SYNC_PERIOD_S = 1.0
POSTPONED_MAX_S = 2.0
ERROR_LOG_PERIOD_S = 30.0
SLOW_DISK_STALLS = 2  # one may be a hiccup
SLOW_DISK_KEPT_S = 30.0
STUCK_SYNC_S = 2.0


class AofWriter(AofBuffer):
    """Writes changes to the current increment, if there is one.

    `stream` is the replication stream. The `on_synced` callbacks run after each sync, even a failed one, and
    when the AOF is switched off. `on_error` runs soon after `error` has come or gone. The cluster sets
    `has_record` while the shard's record is active.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        snapshots: Snapshots,
        propagation: PropagationLog,
        faults: Faults,
        stream: Sink,
    ) -> None:
        super().__init__(context.clock, stream, context.policy)
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._snapshots = snapshots
        self._propagation = propagation
        self._loop = context.loop
        self._faults = faults
        self._stream = stream
        self._policy = context.policy
        self._timers = context.timers
        self._fsync = "everysec"
        self._may_postpone = False
        self._hinted: Appender | None = None
        self.has_record = False
        self.position_epoch = 0  # of the positions that are being written; 0: none are
        self.last_position: ShardPosition | None = None  # its offset is outdated meanwhile
        # Syncing
        self._has_syncer = trio.Event()
        self.last_sync_s = -SYNC_PERIOD_S
        self._wanted_fed = 0  # a caller waits for a sync up to this position
        self._postponed_since_s: float | None = None
        self.delayed_fsync = 0
        # Errors
        self._error_logged_s = -ERROR_LOG_PERIOD_S
        self.on_error: list[Callable[[], None]] = []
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
        self._fsync = self._config[directives.APPENDFSYNC]
        self.stamps = self._config[directives.AOF_TIMESTAMP_ENABLED]
        is_durable = self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE] > 0 or self.position_epoch > 0
        self._may_postpone = self._fsync == "everysec" and not is_durable
        self.ignores_errors = self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS] and not is_durable
        may_be_spared = self._config[directives.NO_APPENDFSYNC_ON_REWRITE]
        self.syncs_each_write = self._fsync == "always" and not may_be_spared
        self._schedule()

    def _schedule(self) -> None:
        """Tells the buffer when it has to ask `postpone` and `sync_if_due`."""
        self.postpones = self.syncing and self._may_postpone
        self.sync_due_s = {"always": 0.0, "everysec": self.last_sync_s + SYNC_PERIOD_S}.get(
            self._fsync, math.inf
        )

    # Writing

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
        self.write_error = failed
        self._update_state()

    def _update_state(self) -> None:
        if bool(self.error) != (StateFlag.AOF_FAILED in self._server_state):
            self._server_state.set(StateFlag.AOF_FAILED, bool(self.error))
            for callback in self.on_error:  # this may be a worker thread
                self._timers.after(0, callback)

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

    def sync_if_due(self) -> bool:
        """Returns whether replies must wait for that sync."""
        if self._is_spared():
            return False
        if self._fsync == "always" or (time.monotonic() >= self.sync_due_s and not self.syncing):
            self._sync_soon()
        return self._fsync == "always"

    def _is_spared(self) -> bool:
        """Whether no-appendfsync-on-rewrite suspends syncs because a snapshot is running."""
        return self._config[directives.NO_APPENDFSYNC_ON_REWRITE] and bool(self._snapshots.kind)

    def _sync_soon(self) -> None:
        self.last_sync_s = time.monotonic()
        self.sync_soon()
        self._schedule()

    def sync_ended(self) -> None:
        """Not called while each write is synced."""
        self._postponed_since_s = None
        self._schedule()
        self.flush()
        if self.synced_fed < self._wanted_fed and not (self.error or self.syncing):
            self._sync_soon()

    def sync_failed(self, errno: int) -> None:
        self.sync_error = os.strerror(errno)
        self._log.warning(f"Fail to fsync the AOF file: {self.sync_error}")
        self._update_state()

    def sync_recovered(self) -> None:
        """Call when nothing depends on the file whose sync has failed."""
        assert self.syncer is not None
        self._log.notice("AOF fsync error looks solved, Redis can write again.")
        self.syncer.forget_error()
        self.sync_error = ""
        self._update_state()
        self._sync_soon()

    def settle(self) -> None:
        """Blocks until the syncs that were asked for have ended."""
        if self.syncer is not None:
            self.syncer.settle()
            self.readable()

    @property
    def is_listing(self) -> bool:
        """Whether the thread has yet to add the current file to the manifest."""
        return self.syncer is not None and any(list_it for _, list_it in tuple(self.syncer.retired))

    async def wait_for_listing(self) -> None:
        while self.is_listing:
            synced = trio.Event()
            self.on_synced.append(synced.set)
            try:
                await synced.wait()
            finally:
                self.on_synced.remove(synced.set)

    async def run(self) -> None:
        """The task that keeps the thread, from the first file on; runs until cancelled."""
        await self._has_syncer.wait()
        assert self.syncer is not None
        Thread(target=self.syncer.run, name="aof sync", daemon=True).start()
        self._loop.add(self.syncer.fileno(), self)
        try:
            await trio.sleep_forever()
        finally:
            self.syncer.stop()

    def hung_up(self) -> None:
        raise AssertionError("the thread's alarm is only ever readable")

    writable = hung_up

    def tick(self) -> None:
        """Called by the cron."""
        if self.appender is not None:
            if self.buffer_bytes:
                self.write()
            elif self.synced_fed < self.written_fed and not self.syncing:
                self.sync_if_due()

    def due_in_s(self) -> float:
        """Seconds until `tick` next has work to do."""
        if self.buffer_bytes or self.sync_error:
            return 0
        if self._fsync == "everysec" and self.synced_fed < self.written_fed:
            return self.last_sync_s + SYNC_PERIOD_S - time.monotonic()
        return math.inf

    # Queries

    @property
    def has_slow_disk(self) -> bool:
        """Whether writes keep waiting long for the disk."""
        if self.syncs_each_write and self.sync_age_s >= STUCK_SYNC_S:
            return True
        return self.stalls >= SLOW_DISK_STALLS and time.monotonic() < self.last_stall_s + SLOW_DISK_KEPT_S

    @property
    def increment_bytes(self) -> int:
        """The size of the file that is written to."""
        return 0 if self.appender is None else self.appender.size

    def hurry(self) -> None:
        """Syncs all fed changes as soon as possible, regardless of appendfsync: a caller is waiting."""
        syncs_this_turn = self._fsync == "always" and not self._is_spared()
        if self.appender is None or self.synced_fed >= self.fed or syncs_this_turn:
            return
        self._wanted_fed = self.fed
        self.flush()
        if not self.syncing:
            self._sync_soon()

    # Files

    def attach(self, appender: Appender) -> None:
        """Starts writing changes to this file; all earlier changes are safe in other files."""
        if self.syncer is None:
            self.syncer = Syncer(self._faults)
            self.syncer.follow_faults()
            self._faults.on_sync_delay.append(self.syncer.follow_faults)
            self._has_syncer.set()
        self.appender = appender
        self.begin_file()
        self.skip_to_end()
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
        self.skip_to_end()
        self._update_state()
        self._retire()

    def go_on_in(self, appender: Appender, list_it: Callable[[], None] | None) -> None:
        """Switches to this file for everything fed from now on.

        If the manifest lacks it so far, the thread calls `list_it` between syncing the old file and the new.
        """
        if self.appender is not None and self.last_position is not None:
            self.annotate(b"#%b%d\r\n" % (PREVIOUS_TAG, self.appender.size))
        self._retire(list_it)
        self.appender = appender
        self.begin_file()
        self._write_position()
        self.mark()

    def _retire(self, then: Callable[[], None] | None = None) -> None:
        if self.appender is not None and self.syncer is not None:
            self.syncer.retire(self.appender, then)
            self.appender = None
            self._sync_soon()

    def close(self) -> None:
        """Writes, syncs and closes all files."""
        if self.appender is not None:
            self.is_position_due = bool(self.position_epoch) and not self._policy.is_replica
            self.write_out()
            self._retire()
        self.on_synced.clear()
        self.on_error.clear()
        self.settle()
