"""Saves the data set to the file that `dbfilename` names, on request or when enough has changed.

SAVE and the final save before an exit block the server. BGSAVE and the save points use a child process, at
most one at a time. The child writes a temporary file next to the old one. The parent renames that file, and
only once it is complete and on disk. So a failed or killed save and a full disk leave the old file unchanged,
and a child that outlives its parent replaces nothing.

A background save that failed is tried again after `RETRY_DELAY_S`. Until one succeeds, clients' writes are
refused if save points are set and stop-writes-on-bgsave-error says so (StateFlag.SAVE_FAILED).

A replica cannot refuse its primary's writes. In that condition it follows redis-server's rule and exits on
the first change from its primary, because it cannot persist it. With replica-ignore-disk-write-errors it
continues and logs a warning.

Source: redis.conf's chapter on snapshotting; https://redis.io/docs/management/persistence/; the log lines are
Redis 7.2's.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

import trio

from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.formats.rdb.primitives import RdbDialect
from node.observe.info import Fields, If, Of, Provider, Sources
from node.persistence.child import Child, ChildError, ChildProcesses, Reporter
from node.persistence.files import (
    InUseError,
    NameLock,
    publish,
    remove_leftovers,
    temporary_name,
    write,
)
from node.persistence.snapshot import Snapshots, StreamPosition

CHILD_KIND = "rdb"
RETRY_DELAY_S = 5.0
REMINDER_PERIOD_S = 10.0


class SaveError(Exception):
    """The data set was not saved; the text says why."""


_NO_CHILD = [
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

    `position` returns the position of the replication stream, or None if there is no history. `die` exits the
    process immediately.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        forks: ChildProcesses,
        snapshots: Snapshots,
        position: Callable[[], StreamPosition | None],
        is_replica: Callable[[], bool],
        die: Callable[[str], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._changes = context.changes
        self._forks = forks
        self._snapshots = snapshots
        self._lock = NameLock()
        self._nursery: trio.Nursery | None = None
        self._child: Child | None = None
        self._temporary = ""
        self._keys_total = 0
        self._changes_before = 0  # `Changes.total` at the last save
        self._changes_seen = 0  # `Changes.total` at the last `_mind_the_primary`
        self._reminded_s = -REMINDER_PERIOD_S
        self._tried_s = 0.0
        self._last_duration_s = -1
        self._last_cow_bytes = 0
        self.position = position
        self.is_replica = is_replica
        self.die = die
        self.last_save_s, self._saved_s = int(time.time()), time.monotonic()
        self.last_ok = True
        self.saves = 0
        self.failures = 0  # in a row
        self.scheduled = False
        context.config.on_change_of(
            (directives.SAVE, directives.STOP_WRITES_ON_BGSAVE_ERROR), self._update_server_state
        )
        context.config.on_change_of((directives.REPLICA_IGNORE_DISK_WRITE_ERRORS,), self._reset_changes_seen)

    @property
    def path(self) -> str:
        """The snapshot's file."""
        return self._config.resolve(self._config[directives.DBFILENAME])

    @property
    def in_progress(self) -> bool:
        """Whether a child saves, to the file or to replicas."""
        return self._forks.kind in (CHILD_KIND, "sync")

    @property
    def changes_since(self) -> int:
        """Changes that are not in the last save."""
        return self._changes.total - self._changes_before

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
        """Kills the child and releases the lock; called at exit."""
        self.kill_child()
        self._lock.release()

    # Saving in the foreground

    def save_now(self) -> None:
        """SAVE: blocks the server. Raises SaveError, with the old file unchanged."""
        if self.in_progress:
            raise SaveError("Background save already in progress")
        self._save()

    def _save(self) -> None:
        path = self.path
        temporary = temporary_name(path, os.getpid())
        self.saves += 1
        try:
            self._lock.hold(path)
            self._write(temporary, self._pieces())
            publish(temporary, path)
        except (OSError, InUseError) as failed:
            raise self._failed(failed) from failed
        self._changes_before = self._changes.total
        self._log.notice("DB saved on disk")
        self._succeeded()

    def _pieces(self) -> Iterator[bytes]:
        checksum = self._config[directives.RDBCHECKSUM]
        return self._snapshots.pieces(
            self.position(),
            compress=self._config[directives.RDBCOMPRESSION],
            checksum=checksum,
            dialect=RdbDialect(self._config[directives.RDB_FIELD_EXPIRY]),
        )

    def _write(self, temporary: str, pieces: Iterator[bytes]) -> int:
        incremental = self._config[directives.RDB_SAVE_INCREMENTAL_FSYNC]
        return write(temporary, pieces, incremental_fsync=incremental)

    def _failed(self, failed: OSError | InUseError) -> SaveError:
        text = _reason(failed)
        self._log.warning(f"Write error while saving DB to the disk({self.path}): {text}")
        return SaveError(text)

    def _succeeded(self) -> None:
        self.last_save_s, self._saved_s = int(time.time()), time.monotonic()
        self.last_ok = True
        self.failures = 0
        self._update_server_state()

    def save_last(self, wanted: bool | None) -> None:
        """The save before exit. `wanted` forces (True) or skips (False) it; None follows the save points.

        Raises SaveError.
        """
        if self._child is not None:
            self._log.warning("There is a child saving an .rdb. Killing it!")
            self.kill_child()
        if self._config[directives.SAVE] if wanted is None else wanted:
            self._log.notice("Saving the final RDB snapshot before exiting.")
            self._save()

    def flushed(self) -> None:
        """After FLUSHALL: kills a saving child and saves again, so the file cannot bring the data back."""
        self.kill_child()
        running = self._nursery is not None and StateFlag.LOADING not in self._server_state
        if running and self._config[directives.SAVE]:
            with suppress(SaveError):  # already logged
                self._save()

    # Saving in a child

    def save_in_background(self) -> None:
        """Starts a child that saves the data; no other child may be running. Logs and raises SaveError."""
        assert not self._forks.kind
        assert self._nursery is not None, "the node runs"
        self._tried_s = time.monotonic()
        self.saves += 1
        path = self.path
        try:
            self._lock.hold(path)
            child = self._start_child(path)
        except (OSError, InUseError) as failed:
            text = _reason(failed)
            self._fail(f"Can't save in background: {text}")
            raise SaveError(text) from failed
        self._log.notice(f"Background saving started by pid {child.pid}")
        self._nursery.start_soon(self._watch, child, path, self._changes.total)

    def _start_child(self, path: str) -> Child:
        config = self._config
        position = self.position()
        compress = self._config[directives.RDBCOMPRESSION]
        checksum = config[directives.RDBCHECKSUM]
        dialect = RdbDialect(config[directives.RDB_FIELD_EXPIRY])

        def work(reporter: Reporter) -> None:
            pieces = self._snapshots.pieces(
                position,
                compress=compress,
                checksum=checksum,
                dialect=dialect,
                wrote=reporter.wrote,
            )
            self._write(temporary_name(path, os.getpid()), pieces)
            self._log.notice("DB saved on disk")

        self._keys_total = self._snapshots.key_count
        self._child = child = self._forks.start(CHILD_KIND, work)
        self._temporary = temporary_name(path, child.pid)
        return child

    async def _watch(self, child: Child, path: str, changes: int) -> None:
        temporary = self._temporary
        try:
            await child.wait()
            if self._child is child:  # and was not killed by us
                await trio.to_thread.run_sync(publish, temporary, path)
        except (ChildError, OSError) as failed:
            if self._child is child:
                with suppress(OSError):
                    os.unlink(temporary)
                self._fail(f"Background saving error: {failed}")
                self._child_ended(child)
        else:
            if self._child is child:
                self._changes_before = changes
                self._last_cow_bytes = child.cow_bytes
                current, peak = child.cow_bytes >> 20, child.cow_peak_bytes >> 20
                self._log.notice(f"Fork CoW for RDB: current {current} MB, peak {peak} MB")
                self._log.notice("Background saving terminated with success")
                self._succeeded()
                self._child_ended(child)

    def _child_ended(self, child: Child) -> None:
        self._last_duration_s = int(time.monotonic() - child.started_s)
        self._child = None
        self._forks.release()

    def _fail(self, text: str) -> None:
        self._log.warning(text)
        self.last_ok = False
        self.failures += 1
        self._reset_changes_seen()
        self._update_server_state()

    def cancel(self) -> bool:
        """Cancels a background save; False if there is none. Snapshots for replicas continue."""
        if self._child is None:
            return False
        self._log.notice("Background saving will be aborted due to user request")
        self._last_duration_s = int(time.monotonic() - self._child.started_s)
        self.kill_child()
        return True

    def kill_child(self) -> None:
        """Kills the child that saves to the file, if any, and removes its temporary file."""
        child, self._child = self._child, None
        if child is None:
            return
        child.kill()
        with suppress(OSError):
            os.unlink(self._temporary)
        self._forks.release()

    def _update_server_state(self) -> None:
        config = self._config
        stops = config[directives.STOP_WRITES_ON_BGSAVE_ERROR] and bool(config[directives.SAVE])
        self._server_state.set(StateFlag.SAVE_FAILED, stops and not self.last_ok)

    # Time

    def tick(self) -> None:
        """Called by the cron: starts a save if one is due."""
        if StateFlag.SAVE_FAILED in self._server_state:
            self._mind_the_primary()
        if self._forks.kind or StateFlag.LOADING in self._server_state or self._nursery is None:
            return
        since_try_s = time.monotonic() - self._tried_s
        if not self.last_ok and since_try_s < RETRY_DELAY_S:
            return
        if self._is_due() or self.scheduled:
            self.scheduled = False
            with suppress(SaveError):
                self.save_in_background()

    def due_in_s(self) -> float:
        """Seconds until the next save point is reached, if nothing more changes."""
        changes = self.changes_since
        points = [point.seconds for point in self._config[directives.SAVE] if changes >= point.changes]
        return self._saved_s + min(points) - time.monotonic() if changes and points else math.inf

    def _reset_changes_seen(self) -> None:
        """Makes `_mind_the_primary` ignore the changes made so far."""
        self._changes_seen = self._changes.total

    def _mind_the_primary(self) -> None:
        """While saves fail: a replica exits or warns if its primary has written since the last check."""
        changes, self._changes_seen = self._changes_seen, self._changes.total
        if not self.is_replica() or changes == self._changes.total:
            return
        if not self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS]:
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
        for point in self._config[directives.SAVE]:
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
            "rdb_last_cow_size": Of(self, "_last_cow_bytes"),
        }

    def info_child(self) -> Provider:
        """The fields of INFO persistence about the child that is saving now."""
        child = Of(self, "_child")
        return If(child, lambda: self._of_child(child()), _NO_CHILD)

    def _of_child(self, child: Child) -> Fields:
        now_s, done, total = time.monotonic(), child.keys_done, self._keys_total
        return [
            ("current_cow_peak", child.cow_peak_bytes),
            ("current_cow_size", child.cow_bytes),
            ("current_cow_size_age", int(now_s - child.reported_s)),
            ("current_fork_perc", 100 * done / max(1, total)),
            ("current_save_keys_processed", done),
            ("current_save_keys_total", total),
            ("rdb_current_bgsave_time_sec", int(now_s - child.started_s)),
        ]


def _reason(failed: OSError | InUseError) -> str:
    return failed.strerror or str(failed) if isinstance(failed, OSError) else str(failed)
