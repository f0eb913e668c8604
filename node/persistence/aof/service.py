"""The append-only file as a whole: switching it on and off, rewriting it, and the files that make it up.

`writer` decides when data is written and synced. `states` has the table of states and transitions. This
module performs the actions of those transitions.

`rewrites` describes how a rewrite works. CONFIG SET appendonly yes starts one, to create the first base.

So does a failed sync. The files may then have a hole, so nothing more is appended to them. They stay as they
are until the new base replaces them, and writes are refused until then.

Source: redis.conf's chapter on append-only mode; https://redis.io/docs/management/persistence/.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress

import trio

from node.base.state import StateFlag
from node.config import table as directives
from node.config.directive import ConfigError
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog
from node.formats.data_version import DataVersion
from node.formats.rdb.primitives import RdbDialect
from node.persistence import files
from node.persistence.aof.directory import AofDirectory
from node.persistence.aof.errors import AofError
from node.persistence.aof.lineage import Lineage, field_of
from node.persistence.aof.rewrites import BackOff, NewBase, RewriteFigures
from node.persistence.aof.states import NEXT, AofEvent, AofState
from node.persistence.aof.writer import AofWriter
from node.persistence.background import Content
from node.persistence.file_writer import FileJob, FileWriter
from node.persistence.snapshot import Snapshots

SNAPSHOT_KIND = "aof"


class Aof:
    """Manages the append-only file. `is_importing` returns whether a slot import has staged keys.

    `is_data_dropped` returns whether a replica has dropped its data for a full sync that is not complete. The
    files then have its only copy, so no rewrite starts.
    """

    reload: Callable[[bool], None]  # DEBUG LOADAOF; it needs the whole node, so node.app.wire_aof sets it

    def __init__(
        self,
        context: NodeContext,
        *,
        propagation: PropagationLog,
        snapshots: Snapshots,
        writer: AofWriter,
        is_importing: Callable[[], bool],
        is_data_dropped: Callable[[], bool],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._server_state = context.server_state
        self._clock = context.clock
        self._propagation = propagation
        self._snapshots = snapshots
        self._is_importing = is_importing
        self._is_data_dropped = is_data_dropped
        self.writer = writer
        self.directory = AofDirectory(
            context.config.folder,
            context.config[directives.APPENDDIRNAME],
            context.config[directives.APPENDFILENAME],
            context.log.notice,
            notes_size=context.config[directives.CLUSTER_ENABLED],
        )
        self.lineage = Lineage(context, self.directory)
        self.state = AofState.OFF
        self.on_change: list[Callable[[], None]] = []  # of the state, or of what it promises
        self._bases = FileWriter()
        self._nursery: trio.Nursery | None = None
        self.rewrites = RewriteFigures()
        self.back_off = BackOff(context.log.warning)
        self.scheduled = False
        self._is_mending = False  # the first base that is due replaces files whose sync has failed
        self.base_bytes = 0
        self._origin = _new_version()  # the version when the writer's offset was 0
        context.config.on_change(directives.APPENDONLY, self._switch)
        promises = (directives.APPENDFSYNC, directives.NO_APPENDFSYNC_ON_REWRITE)
        context.config.on_change_of(promises, self._changed)

    def _pass(self, event: AofEvent) -> None:
        """Moves to the next state according to the transition table."""
        was_complete = self.state is AofState.ON or event is AofEvent.REWRITTEN
        self.state = NEXT[self.state][event]
        if was_complete and self.state is not AofState.ON:
            self.lineage.supersede()
            self._origin = _new_version()
        self._changed()

    def _changed(self) -> None:
        for callback in self.on_change:
            callback()

    def _in_unit(self) -> bool:
        """Whether a transaction, a script or an import is half done."""
        return self._propagation.depth > 0 or self._is_importing()

    def _can_rewrite(self) -> bool:
        is_busy = self._snapshots.is_busy or self._in_unit() or StateFlag.LOADING in self._server_state
        return not (is_busy or self._is_data_dropped()) and self._nursery is not None

    def _content(self, as_rdb: bool, version: DataVersion) -> Content:
        """The data set as RDB or as commands."""
        dialect = RdbDialect(self._config[directives.RDB_FIELD_EXPIRY])
        if as_rdb:
            return self._snapshots.rdb(aof_base=True, dialect=dialect, version=version)
        stamp_s = self._clock.now_ms // 1000 if self._config[directives.AOF_TIMESTAMP_ENABLED] else None
        return self._snapshots.commands(dialect=dialect, stamp_s=stamp_s, version=version)

    # Queries

    @property
    def is_on(self) -> bool:
        return self.state is not AofState.OFF

    @property
    def holds_all(self) -> bool:
        """Whether the files would restore all data in memory after a crash of just this process."""
        return self.state is AofState.ON

    @property
    def syncs_always(self) -> bool:
        """Whether the files would restore all data after a power failure, too."""
        config = self._config
        return config[directives.APPENDFSYNC] == "always" and not config[directives.NO_APPENDFSYNC_ON_REWRITE]

    @property
    def holds_replies(self) -> bool:
        """Whether replies wait for syncs."""
        return self.is_on and self._config[directives.APPENDFSYNC] == "always"

    @property
    def is_starting(self) -> bool:
        """Whether the first base is still being made: until then nothing on disk holds the data."""
        return self.state is AofState.STARTING

    @property
    def is_first_base_coming(self) -> bool:
        """Whether the first base is scheduled or in progress. False after a failure: do not wait for it."""
        return self.is_starting and (self.rewriting or (self.scheduled and not self._is_data_dropped()))

    @property
    def is_rewrite_pending(self) -> bool:
        """Whether a rewrite is scheduled, or the first one has failed and will be tried again."""
        return self.scheduled or (self.is_starting and not self.rewriting)

    @property
    def rewriting(self) -> bool:
        return self._bases.current is not None

    @property
    def version(self) -> DataVersion:
        """That of the data written so far."""
        return self._origin.plus(self.writer.offset - self.writer.buffer_bytes)

    def is_safe(self, fed: int) -> bool:
        """Whether the changes up to `fed`, an earlier `writer.fed`, would survive a power failure now."""
        return self.state is AofState.ON and self.writer.synced_fed >= fed

    def write_all(self) -> None:
        """Writes out all that was fed. Raises AofError if there are no files yet, or the write fails."""
        if self.state is not AofState.ON:
            raise AofError("There is no append-only file, or its first base file is not complete yet")
        if self._in_unit():
            raise AofError("A transaction or a migration is in progress, and its changes are in no file yet")
        if refusal := self.writer.write_out():
            raise AofError(f"Error writing to the AOF file: {refusal}")

    def snapshot_lineage(self, is_final: bool) -> bytes:
        """How a snapshot of this instant relates to the files."""
        if self._is_data_dropped():
            return b""
        if self.state is not AofState.ON:
            return self.lineage.field_without_aof()
        is_exact = is_final and not self.writer.write_out()
        return self.lineage.field_with_aof() if is_exact else field_of(self._origin.id)

    def hold_files(self) -> None:
        """Keeps a rewrite from replacing the files during this command. Raises AofError."""
        self.restart_rewrite()
        try:
            self._bases.settle(self.directory.path)
        except OSError as error:
            raise AofError(files.reason_of(error)) from error

    # Time

    def tick(self) -> None:
        """Called by the cron."""
        self.writer.tick()
        self._mend()
        job = self._bases.current
        if job is not None and job.snapshot.key_count - job.snapshot.keys_done > self._snapshots.key_count:
            self.restart_rewrite()  # after a flush: starting again is less work, and frees the old keys
        self.rewrite_if_due()

    def _mend(self) -> None:
        if not self.writer.sync_error or self._is_mending:
            return
        if self.state is AofState.OFF:
            self.writer.sync_recovered()
            return
        self._log.warning("Writing the data to a new AOF, because the disk may have lost part of the old one")
        self._is_mending = True
        self._start_over()

    def rewrite_if_due(self) -> None:
        """Starts a scheduled or automatic rewrite, if one can start now."""
        if not self._can_rewrite():
            return
        if self.scheduled or self._has_grown():
            self.scheduled = False
            with suppress(AofError):
                self.rewrite()

    def _has_grown(self) -> bool:
        config = self._config
        percentage = config[directives.AUTO_AOF_REWRITE_PERCENTAGE]
        if self.state is AofState.STARTING:
            return not self.back_off.holds(is_urgent=True)
        if self.state is AofState.OFF or not percentage:
            return False
        if self.writer.size_bytes <= config[directives.AUTO_AOF_REWRITE_MIN_SIZE]:
            return False
        growth = self.writer.size_bytes * 100 // (self.base_bytes or 1) - 100
        if growth < percentage or self.back_off.holds():
            return False
        self._log.notice(f"Starting automatic rewriting of AOF on {growth}% growth")
        return True

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            await self.writer.run()

    # Rewriting

    def request_rewrite(self) -> bool:
        """BGREWRITEAOF: True if the rewrite has started, False if it is scheduled to start when possible.

        Raises AofError if a rewrite is in progress, or cannot start.
        """
        if self.rewriting:
            raise AofError("Background append only file rewriting already in progress")
        if not self._can_rewrite():
            self.scheduled = True
            self.back_off.reset()
            return False
        self.rewrite()
        return True

    def rewrite(self) -> None:
        """Starts a rewrite. On failure, logs the error and raises AofError."""
        try:
            self._begin_rewrite()
        except (AofError, OSError) as error:
            text = files.reason_of(error)
            self._log.warning(f"Can't rewrite append only file in background: {text}")
            self.rewrites.last_ok = False
            self.back_off.failed()
            raise AofError(text) from error

    def _begin_rewrite(self) -> None:
        self.directory.open()
        self._bases.settle(self.directory.path)
        first = self.state is AofState.STARTING
        if self.state is AofState.ON and (refusal := self.writer.write_out() or self.writer.sync_error):
            raise AofError(f"pending changes could not be written first: {refusal}")
        version = self.version  # before the new increment gets its first annotations
        if self.state is AofState.ON and self.writer.syncs_each_write:
            self.writer.go_on_in(*self.directory.unlisted_increment())
        elif self.state is AofState.ON:  # a write is acknowledged as soon as it is in the file
            self.writer.go_on_in(self.directory.new_increment("background rewrite"), None)
        elif first:
            self.writer.attach(self.directory.temporary_increment())
        as_rdb = self._config[directives.AOF_USE_RDB_PREAMBLE]
        base = NewBase(
            self.directory,
            path=self.directory.temporary_base(),
            suffix="rdb" if as_rdb else "aof",
            state=self.state,
            increment=self.writer.appender.path if self.writer.appender else "",
            keeps_history=self._config[directives.AOF_DISABLE_AUTO_GC],
        )
        self._bases.current = job = FileJob(
            self._snapshots.start(SNAPSHOT_KIND, self._content(as_rdb, version)),
            base.path,
            base.install,
            incremental_fsync=self._config[directives.AOF_REWRITE_INCREMENTAL_FSYNC],
        )
        self.rewrites.began()
        self._log.notice("Background append only file rewriting started")
        assert self._nursery is not None, "the node runs"
        self._nursery.start_soon(self._end_rewrite, job, base)

    async def _end_rewrite(self, job: FileJob, base: NewBase) -> None:
        await self.writer.wait_for_listing()
        failure = await job.write()
        if job.is_closed:
            return
        if job.gave_way:
            self.restart_rewrite()
            return
        self.rewrites.last_peak_bytes = job.snapshot.peak_bytes
        self.rewrites.ended(not failure)
        self._bases.close_current()
        first = self.state is AofState.STARTING
        if failure:
            self._log.warning(f"Background AOF rewrite terminated with error: {failure}")
            self.back_off.failed()
            if first:
                self._detach()
            return
        self.back_off.reset()
        self._pass(AofEvent.REWRITTEN)
        if self.state is AofState.ON:
            self.base_bytes = self.writer.size_bytes = base.size_bytes + self.writer.increment_bytes
        if first:
            if self._is_mending and self.directory.is_synced:
                self.writer.sync_recovered()
            self._is_mending = False
            self.writer.notify_synced()
        for line in (*base.log_lines, "Background AOF rewrite finished successfully"):
            self._log.notice(line)

    def cancel_rewrite(self) -> None:
        """Cancels a running rewrite. A first base is tried again later."""
        if self.rewriting:
            self._abandon_rewrite()
            if self.state is AofState.STARTING:
                self._detach()

    def restart_rewrite(self) -> None:
        """Replaces a running rewrite with a scheduled one, so that it keeps no dropped keys in memory."""
        self.scheduled |= self.rewriting
        self.cancel_rewrite()

    # Starting and stopping

    def begin(self, base_version: DataVersion | None, *, is_outdated: bool) -> DataVersion:
        """At startup, after loading: continues in the last increment. Raises AofError.

        Writes a base if there are no files, or if a later snapshot was loaded instead of them. Otherwise
        `base_version` is that of the loaded base. Returns the version of the files.
        """
        directory = self.directory
        directory.open()
        if is_outdated:
            self._log.warning(
                "The snapshot was loaded, because it is newer than the AOF: appendonly has been off. "
                f"The old AOF is kept in {directory.keep_aside()}; delete it when you no longer need it."
            )
        if is_outdated or not directory.manifest.files:
            path = directory.temporary_base()
            as_rdb = self._config[directives.AOF_USE_RDB_PREAMBLE]
            content = self._content(as_rdb, self._origin)
            try:
                files.write(path, self._snapshots.at_once(content), incremental_fsync=True)
            except OSError as error:
                raise AofError(f"Write error writing append only file {path}: {error.strerror}") from error
            for line in directory.install_base(path, "rdb" if as_rdb else "aof", first=False, keep=0):
                self._log.notice(line)
        appender = directory.last_increment()
        if is_outdated:
            for line in directory.remove_history():
                self._log.notice(line)
        sizes = directory.sizes()
        self.writer.size_bytes = sum(size for _, size in sizes)
        self.base_bytes = sum(size for file, size in sizes if file is directory.manifest.base)
        if base_version is not None:
            self._origin = base_version.plus(self.writer.size_bytes - self.base_bytes)
        self.writer.attach(appender)
        self._pass(AofEvent.LOADED)
        return self._origin

    def _detach(self) -> None:
        """Stops writing, and deletes the temporary increment that was to follow the first base."""
        self.writer.detach()
        if self.state is AofState.STARTING:
            self.directory.drop_temporary_increment()

    def _switch(self, on: bool) -> None:
        """CONFIG SET appendonly."""
        if on and self.state is AofState.OFF:
            self._start()
        elif not on and self.state is not AofState.OFF:
            self._stop()

    def _start(self) -> None:
        try:
            self.directory.open()
        except AofError as error:
            self._log.warning(str(error))
            raise ConfigError(f"Unable to turn on AOF: {error}") from error
        self._pass(AofEvent.SWITCHED_ON)
        self.back_off.reset()
        if self.rewriting:
            self._log.notice(
                "AOF was enabled but there is already an AOF rewriting in background. "
                "Stopping background AOF and starting a rewrite now."
            )
            self._abandon_rewrite()
        if not self._can_rewrite():
            self.scheduled = True
            self._log.notice(
                "AOF was enabled but there is already another background operation. "
                "An AOF background was scheduled to start when possible."
            )
            return
        try:
            self.rewrite()
        except AofError as error:
            self._pass(AofEvent.SWITCHED_OFF)
            raise ConfigError(f"Unable to turn on AOF: {error}") from error

    def _stop(self) -> None:
        self.writer.write_out()
        self._abandon_rewrite()
        self._detach()
        self._pass(AofEvent.SWITCHED_OFF)
        self.scheduled = self._is_mending = False
        self._mend()
        self.writer.notify_synced()

    def _abandon_rewrite(self) -> None:
        if self.writer.is_listing:
            self.writer.settle()
        if self.rewriting:
            self._log.notice("Cancelling the running AOF rewrite")
            self._bases.close_current()
            self.rewrites.ended(self.rewrites.last_ok)

    def start_anew(self) -> None:
        """Starts over with a new base, because the data set was replaced and the files no longer match it."""
        if self.state is AofState.OFF:
            self.lineage.diverge()
            self.writer.drop_position()
            self.restart_rewrite()
            return
        self._start_over()
        self.writer.drop_position()  # the old files keep theirs

    def _start_over(self) -> None:
        self._abandon_rewrite()
        self._detach()
        self._pass(AofEvent.DATA_REPLACED)
        self.scheduled = True

    def settle(self) -> None:
        """Before the last turn: lets the replies go that wait for a sync."""
        if self.holds_replies:
            self.writer.settle()

    def close(self) -> None:
        """At exit: writes, syncs and closes all files."""
        self._abandon_rewrite()
        self._bases.close()
        self.writer.close()
        self.directory.close()


def _new_version() -> DataVersion:
    return DataVersion(secrets.token_hex(20))
