"""Saves the data set to the file that `dbfilename` names, on request or when enough has changed.

SAVE and the final save before an exit block the server. BGSAVE and the save points write a snapshot in the
background (`node.persistence.file_writer`). Both write a temporary file next to the old one, and rename it
only once it is complete and on disk. So a failed save, a crash and a full disk leave the old file unchanged.

A background save that failed is tried again after `RETRY_DELAY_S`. Until one succeeds, clients' writes are
refused if save points are set and stop-writes-on-bgsave-error says so (StateFlag.SAVE_FAILED). A save that
gave way to clients has not failed: it is scheduled again.

A replica cannot refuse its primary's writes. In that condition it follows redis-server's rule and exits on
the first change from its primary, because it cannot persist it. With replica-ignore-disk-write-errors, or
if it `has_other_copy` (an AOF, or a shard with a record), it continues and logs a warning.

Source: redis.conf's chapter on snapshotting; https://redis.io/docs/management/persistence/; the log lines are
Redis 7.2's.
"""

import math
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import trio

from node.base.folder import PathIn
from node.base.state import StateFlag
from node.config import table as directives
from node.config.special_kinds import SavePoint
from node.context import NodeContext
from node.formats.data_version import DataVersion
from node.formats.rdb.primitives import RdbDialect
from node.observe.info import Fields, If, Of, Provider, Sources
from node.persistence.background import Content, Snapshot
from node.persistence.file_writer import FileJob, FileWriter
from node.persistence.files import (
    InUseError,
    NameLock,
    publish,
    reason_of,
    remove_leftovers,
    temporary_name,
    write,
)
from node.persistence.snapshot import Snapshots, StreamPosition

SNAPSHOT_KIND = "rdb"
_RDB_KINDS = (SNAPSHOT_KIND, "sync")
RETRY_DELAY_S = 5.0
REMINDER_PERIOD_S = 10.0


class SaveError(Exception):
    """The data set was not saved; the text says why."""


_NO_SNAPSHOT = [
    ("current_cow_peak", 0),
    ("current_cow_size", 0),
    ("current_cow_size_age", 0),
    ("current_fork_perc", 0.0),
    ("current_save_keys_processed", 0),
    ("current_save_keys_total", 0),
    ("rdb_current_bgsave_time_sec", -1),
]


class SnapshotSaver:
    """Saves snapshots to disk.

    `position` returns the position of the replication stream, or None if there is no history. `lineage` says
    how a snapshot relates to the AOF, given whether it is the last. `die` exits the process immediately.

    `is_data_dropped` returns whether a replica has dropped its data for a full sync that is not complete. The
    file may then have its only copy, so no save starts.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        run_id: str,
        snapshots: Snapshots,
        position: Callable[[], StreamPosition | None],
        lineage: Callable[[bool], bytes],
        is_replica: Callable[[], bool],
        has_other_copy: Callable[[], bool],
        is_data_dropped: Callable[[], bool],
        die: Callable[[str], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._changes = context.changes
        self._run_id = run_id
        self._snapshots = snapshots
        self._lineage = lineage
        self._lock = NameLock()
        self._nursery: trio.Nursery | None = None
        self._writer = FileWriter()
        self._changes_before = 0  # `Changes.total` at the last save
        self._changes_seen = 0  # `Changes.total` at the last `_mind_the_primary`
        self._reminded_s = -REMINDER_PERIOD_S
        self._tried_s = 0.0
        self._last_duration_s = -1
        self._last_peak_bytes = 0
        self.position = position
        self.is_replica = is_replica
        self._has_other_copy = has_other_copy
        self.is_data_dropped = is_data_dropped
        self.die = die
        self.last_save_s, self._saved_s = int(time.time()), time.monotonic()
        self.last_ok = True
        self._stops_writes = False  # if the directives say so
        self.saves = 0
        self.failures = 0  # in a row
        self.scheduled = False
        context.config.on_change_of(
            (
                directives.SAVE,
                directives.STOP_WRITES_ON_BGSAVE_ERROR,
                directives.CACHE,
                directives.APPENDONLY,
            ),
            self._update_server_state,
        )
        context.config.on_change_of((directives.REPLICA_IGNORE_DISK_WRITE_ERRORS,), self._reset_changes_seen)

    @property
    def path(self) -> str:
        """The snapshot's file."""
        return str(self._file())

    def _file(self) -> PathIn:
        return PathIn(self._config.folder, self._config[directives.DBFILENAME])

    @property
    def in_progress(self) -> bool:
        """Whether a save or a full sync is running. A scheduled save counts, as clients poll for its end."""
        return self.scheduled or self._snapshots.kind in _RDB_KINDS

    @property
    def is_writing_file(self) -> bool:
        return self._snapshots.kind == SNAPSHOT_KIND

    @property
    def changes_since(self) -> int:
        """Changes that are not in the last save."""
        return self._changes.total - self._changes_before

    @property
    def version(self) -> DataVersion:
        """What a snapshot of this instant records."""
        return DataVersion(self._run_id, self._changes.total)

    # Starting and stopping

    def prepare(self) -> None:
        """Takes the lock if save points are configured. Raises InUseError, OSError."""
        if self._config[directives.SAVE]:
            self._lock.hold(self.path)
            remove_leftovers(self.path)

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            await trio.sleep_forever()

    def loaded(self) -> None:
        """Records that the data set now matches the file."""
        self._changes_before = self._changes.total

    def close(self) -> None:
        """Cancels a background save and releases the lock; called at exit."""
        self._writer.close()
        self._lock.release()

    # Saving in the foreground

    def save_now(self) -> None:
        """SAVE: blocks the server. Raises SaveError, with the old file unchanged."""
        if self.is_writing_file:
            raise SaveError("Background save already in progress")
        self._check_has_data()
        self._save(self.position())

    def _check_has_data(self) -> None:
        if self.is_data_dropped():
            raise SaveError("The data was dropped for a full sync, so the last snapshot may be its only copy")

    def _save(self, position: StreamPosition | None, *, is_final: bool = False) -> None:
        path = self._file()
        temporary = PathIn(path.folder, temporary_name(path.name))
        self.saves += 1
        try:
            self._lock.hold(str(path))
            self._writer.settle(os.path.dirname(path))
            incremental = self._config[directives.RDB_SAVE_INCREMENTAL_FSYNC]
            content = self._content(position, is_final=is_final)
            write(temporary, self._snapshots.at_once(content), incremental_fsync=incremental)
            publish(temporary, path)
        except (OSError, InUseError) as error:
            raise self._failed(error) from error
        self._changes_before = self._changes.total
        self._log.notice("DB saved on disk")
        self._succeeded()

    def _content(self, position: StreamPosition | None, *, is_final: bool = False) -> Content:
        checksum = self._config[directives.RDBCHECKSUM]
        return self._snapshots.rdb(
            position,
            compress=self._config[directives.RDBCOMPRESSION],
            checksum=checksum,
            dialect=RdbDialect(self._config[directives.RDB_FIELD_EXPIRY]),
            lineage=self._lineage(is_final),
            version=self.version,
        )

    def _failed(self, failed: OSError | InUseError) -> SaveError:
        text = reason_of(failed)
        self._log.warning(f"Write error while saving DB to the disk({self.path}): {text}")
        return SaveError(text)

    def _succeeded(self) -> None:
        self.last_save_s, self._saved_s = int(time.time()), time.monotonic()
        self.last_ok = True
        self._stops_writes = False
        self.failures = 0
        self._update_server_state()

    def save_last(self, wanted: bool | None) -> None:
        """The save before exit. `wanted` forces (True) or skips (False) it; None follows the save points.

        Raises SaveError.
        """
        self.cancel("the shutdown")
        if self._config[directives.SAVE] if wanted is None else wanted:
            self._log.notice("Saving the final RDB snapshot before exiting.")
            self._save(self.position(), is_final=True)

    def flushed(self) -> None:
        """After FLUSHALL: cancels a background save and saves again, so the data cannot come back.

        A node without periodic snapshots only replaces one that exists. The stream does not have the flush
        yet, and may go on without it after a failover.
        """
        self.cancel("a flush")
        running = self._nursery is not None and StateFlag.LOADING not in self._server_state
        if running and self._config[directives.SAVE] and (self._points or os.path.exists(self._file())):
            position = self.position()
            with suppress(SaveError):  # already logged
                self._save(position and position.without_resync())

    # Saving in the background

    def save_in_background(self) -> None:
        """Starts a save; no other snapshot may be running. Logs and raises SaveError."""
        assert self._nursery is not None, "the node runs"
        self._check_has_data()
        self.scheduled = False
        self._tried_s = time.monotonic()
        self.saves += 1
        path = self._file()
        try:
            self._lock.hold(str(path))
            self._writer.settle(os.path.dirname(path))
        except (OSError, InUseError) as error:
            text = reason_of(error)
            self._fail(f"Can't save in background: {text}")
            raise SaveError(text) from error
        temporary = PathIn(path.folder, temporary_name(path.name))
        self._writer.current = job = FileJob(
            self._snapshots.start(SNAPSHOT_KIND, self._content(self.position())),
            temporary,
            partial(publish, temporary, path),
            incremental_fsync=self._config[directives.RDB_SAVE_INCREMENTAL_FSYNC],
        )
        self._log.notice("Background saving started")
        self._nursery.start_soon(self._finish, job, self._changes.total)

    async def _finish(self, job: FileJob, changes: int) -> None:
        failure = await job.write()
        if job.is_closed:
            return
        if job.gave_way:
            self._log.notice("Background saving will start again")
            self.scheduled = True
        elif failure:
            self._fail(f"Background saving error: {failure}", stops_writes=not job.snapshot.lacked_memory)
        else:
            self._changes_before = changes
            self._last_peak_bytes = job.snapshot.peak_bytes
            self._log.notice("DB saved on disk")
            self._log.notice("Background saving terminated with success")
            self._succeeded()
        self._end(job)

    def _end(self, job: FileJob) -> None:
        self._last_duration_s = int(time.monotonic() - job.snapshot.started_s)
        self._writer.close_current()

    def _fail(self, text: str, *, stops_writes: bool = True) -> None:
        """A lack of memory stops no writes: that would refuse deletions too, and end a replica."""
        self._log.warning(text)
        self._stops_writes |= stops_writes
        self.last_ok = False
        self.failures += 1
        self._reset_changes_seen()
        self._update_server_state()

    def cancel(self, cause: str) -> None:
        """Cancels a background save, if there is one. Snapshots for replicas continue."""
        if self._writer.current is not None:
            self._log.notice(f"Background saving will be aborted due to {cause}")
            self._end(self._writer.current)

    def _update_server_state(self) -> None:
        config = self._config
        stops = config[directives.STOP_WRITES_ON_BGSAVE_ERROR] and bool(self._points)
        self._server_state.set(StateFlag.SAVE_FAILED, stops and self._stops_writes)

    # Time

    @property
    def _points(self) -> Sequence[SavePoint]:
        """Those that apply. While the durable mode's AOF has the data, they must have been given."""
        config, points = self._config, self._config[directives.SAVE]
        has_aof = config[directives.APPENDONLY] and not config[directives.CACHE]
        return () if has_aof and points is directives.SAVE.default else points

    def tick(self) -> None:
        """Called by the cron: starts a save if one is due."""
        if StateFlag.SAVE_FAILED in self._server_state:
            self._mind_the_primary()
        if self._snapshots.is_busy or StateFlag.LOADING in self._server_state or self._nursery is None:
            return
        since_try_s = time.monotonic() - self._tried_s
        if self.is_data_dropped() or (not self.last_ok and since_try_s < RETRY_DELAY_S):
            return
        if self._is_due() or self.scheduled:
            with suppress(SaveError):
                self.save_in_background()

    def due_in_s(self) -> float:
        """Seconds until the next save point is reached, if nothing more changes."""
        changes = 0 if self.is_data_dropped() else self.changes_since
        points = [point.seconds for point in self._points if changes >= point.changes]
        return self._saved_s + min(points) - time.monotonic() if changes and points else math.inf

    def _reset_changes_seen(self) -> None:
        """Makes `_mind_the_primary` ignore the changes made so far."""
        self._changes_seen = self._changes.total

    def _mind_the_primary(self) -> None:
        """While saves fail: a replica exits or warns if its primary has written since the last check."""
        changes, self._changes_seen = self._changes_seen, self._changes.total
        if not self.is_replica() or changes == self._changes.total:
            return
        if not (self._has_other_copy() or self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS]):
            self.die(
                "Replica was unable to write command to disk: its snapshots fail. Exiting, since "
                "replica-ignore-disk-write-errors is no..."
            )
        now_s = time.monotonic()
        if now_s - self._reminded_s >= REMINDER_PERIOD_S:
            self._reminded_s = now_s
            self._log.warning("Replica is applying a command even though it is unable to write to disk.")

    def _is_due(self) -> bool:
        changes = self.changes_since
        if not changes:
            return False
        since_s = time.monotonic() - self._saved_s
        for point in self._points:
            if changes >= point.changes and since_s > point.seconds:
                self._log.notice(f"{point.changes} changes in {point.seconds} seconds. Saving...")
                return True
        return False

    # INFO

    def info(self) -> Sources:
        """The fields of INFO persistence about snapshots."""
        return {
            "rdb_changes_since_last_save": Of(self, "changes_since"),
            "rdb_bgsave_in_progress": Of(self, "in_progress"),
            "rdb_last_save_time": Of(self, "last_save_s"),
            "rdb_last_bgsave_status": If(Of(self, "last_ok"), "ok", "err"),
            "rdb_last_bgsave_time_sec": Of(self, "_last_duration_s"),
            "rdb_saves": Of(self, "saves"),
            "rdb_saves_consecutive_failures": Of(self, "failures"),
            "rdb_last_cow_size": Of(self, "_last_peak_bytes"),
        }

    def info_current(self) -> Provider:
        """The fields of INFO persistence about the running snapshot, whatever it is for."""
        snapshot = Of(self._snapshots, "current")
        return If(snapshot, lambda: self._fields_of(snapshot()), _NO_SNAPSHOT)

    def _fields_of(self, snapshot: Snapshot) -> Fields:
        done, total, buffered_bytes = snapshot.keys_done, snapshot.key_count, snapshot.buffered_bytes
        running_s = int(time.monotonic() - snapshot.started_s)
        return [
            ("current_cow_peak", max(snapshot.peak_bytes, buffered_bytes)),
            ("current_cow_size", buffered_bytes),
            ("current_cow_size_age", 0),
            ("current_fork_perc", 100 * done / max(1, total)),
            ("current_save_keys_processed", done),
            ("current_save_keys_total", total),
            ("rdb_current_bgsave_time_sec", running_s if self._snapshots.kind in _RDB_KINDS else -1),
        ]
