"""Point-in-time snapshots of the data set, for files, replicas and slot migration.

`node.engine.keyspace.snapshot` keeps the keys as they were, and `node.persistence.background` encodes them
while clients are served. One such snapshot runs at a time.

No slot hints are written, because Redis 7.0 does not load a file that has them.

Source: the RDB format as `node.formats.rdb.file` describes it.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Any, NamedTuple, Protocol

import trio

from node.base.platform import enlarge_pipe, nonblocking_pipe
from node.config.table import RDB_KEY_SAVE_DELAY
from node.context import NodeContext
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.snapshot import KeySnapshot
from node.engine.keyspace.use_clock import UseClock
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS
from node.formats.rdb.key_writer import RdbEncoder
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.key_commands import CommandEncoder
from node.persistence.background import PIECE_BYTES, SLICE_S, Content, Snapshot, SnapshotError
from node.persistence.child import ChildProcesses, run_child
from node.resp.encode import command

INLINE_KEYS_MAX = 10_000
INLINE_BYTES_SURE = 256 * 1024  # the time budget applies only above this size
INLINE_BYTES_MAX = 4 << 20
INLINE_BUDGET_S = 0.005
PIPE_BYTES = 1 << 20
CHILD_KIND = "sync"


class StreamPosition(NamedTuple):
    """The replication stream's position at the snapshot: selected database, replication id, offset."""

    db: int
    replid: bytes
    offset: int


class AuxData(Protocol):
    """Has data that belongs to no key."""

    def saved_records(
        self, writer: RdbWriter, when: int, dialect: RdbDialect, is_sync: bool
    ) -> Iterator[bytes]:
        """Returns its RDB records as of this call. They are read later, in slices; b"" may end a step.

        `when` is BEFORE_KEYS or AFTER_KEYS. `is_sync`: the snapshot goes to a replica.
        """

    def saved_commands(self) -> Iterator[bytes]:
        """Like `saved_records`, but returns the encoded commands that recreate its data."""


class Snapshots:
    """Makes snapshots of a node's databases. `functions` returns the source code of all libraries. `usage`
    returns the reader of the keys' access statistics.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        forks: ChildProcesses,
        functions: Callable[[], list[bytes]],
        usage: Callable[[], tuple[UseClock, int] | None],
        cpu_s: Callable[[], float] = time.thread_time,
    ) -> None:
        self._databases = context.databases
        self._log = context.log
        self._cpu_s = cpu_s
        self._forks = forks
        self.inline_keys_max = INLINE_KEYS_MAX
        self.functions = functions
        self.usage = usage
        self.aux_data: list[AuxData] = []
        self._context = context
        self._keys: KeySnapshot | None = None  # of the latest snapshot
        self._started: list[Snapshot] = []
        self._queue = trio.StrictFIFOLock()
        self._changed = trio.lowlevel.ParkingLot()
        self.current: Snapshot | None = None
        self.kind = ""  # what it is for
        self.key_delay_us = context.config[RDB_KEY_SAVE_DELAY]
        context.config.on_change(RDB_KEY_SAVE_DELAY, partial(setattr, self, "key_delay_us"))
        self.on_running: list[Callable[[bool], None]] = []
        self.on_progress: list[Callable[[], None]] = []  # writes that wait for the snapshot may try again
        for database in self._databases:
            database.on_slots_replaced.append(self._tables_replaced)

    @property
    def holds_dropped_data(self) -> bool:
        """Whether a snapshot, even a cancelled one, is about to free keys that have been removed."""
        return self._keys is not None and self._keys.holds_dropped_data

    @property
    def is_full(self) -> bool:
        """Whether a snapshot's buffers have no room for more keys."""
        return self._keys is not None and self._keys.is_full

    @property
    def key_count(self) -> int:
        return sum(database.count for database in self._databases)

    @property
    def has_field_expiries(self) -> bool:
        """Whether any hash has field expiries, which Redis and Valkey encode differently."""
        return any(database.field_expiries.at for database in self._databases)

    @property
    def may_fork(self) -> bool:
        """Whether no other child is running."""
        return not self._forks.kind

    def rdb(
        self,
        position: StreamPosition | None = None,
        *,
        aof_base: bool = False,
        is_sync: bool = False,
        compress: bool = False,
        checksum: bool = True,
        with_keys: bool = True,
        with_functions: bool = True,
        dialect: RdbDialect = RdbDialect.REDIS,
    ) -> Content:
        """An RDB file of this instant. `dialect` names the kind of server that will read it."""
        writer = RdbWriter(
            compress=compress,
            checksum=False,
            dialect=dialect,
            has_field_expiries=with_keys and self.has_field_expiries,
        )
        header = writer.begin(
            created_at_s=int(time.time()),
            used_memory_bytes=counted_bytes(),
            aof_base=aof_base,
            replication=position,
        )
        functions = map(writer.function, self.functions() if with_functions else ())
        before, after = (
            [each.saved_records(writer, when, dialect, is_sync) for each in self.aux_data if with_keys]
            for when in (BEFORE_KEYS, AFTER_KEYS)
        )
        return Content(
            head=chain([header], functions, *before),
            encoder=RdbEncoder(compress, dialect.reader, self.usage()),
            tail=chain(*after),
            slots=None if with_keys else (),
            trailer=RdbWriter(checksum=checksum),
        )

    def commands(self, *, dialect: RdbDialect = RdbDialect.REDIS, stamp_s: int | None = None) -> Content:
        """The commands that recreate this instant, for an AOF. `stamp_s` (Unix time) adds an annotation."""
        stamp = [] if stamp_s is None else [b"#TS:%d\r\n" % stamp_s]
        functions = (command([b"FUNCTION", b"LOAD", code]) for code in self.functions())
        aux_data = [each.saved_commands() for each in self.aux_data]
        return Content(
            head=chain(stamp, functions, *aux_data), encoder=CommandEncoder(dialect), tail=iter(())
        )

    def at_once(self, content: Content) -> Iterator[bytes]:
        """Yields a snapshot in bounded pieces. The data must not change until the last piece is read."""
        pieces = chain(content.head, self._frozen_keys(content), content.tail)
        if content.trailer is None:
            yield from pieces
        else:
            yield from map(content.trailer.summed, pieces)
            yield content.trailer.end()

    def _frozen_keys(self, content: Content) -> Iterator[bytes]:
        keys = KeySnapshot(self._databases, content.encoder, content.slots, is_frozen=True)
        while keys.goes_on:
            keys.step(SLICE_S, PIECE_BYTES)
            yield keys.take()[0]

    def start(self, kind: str, content: Content) -> Snapshot:
        """Takes a snapshot, which is encoded in the background. None may be running."""
        assert not self.kind, f"a snapshot is running already: {self.kind}"
        while self._keys is not None and self._keys.goes_on:  # cancelled a moment ago
            self._keys.step(SLICE_S, PIECE_BYTES)
        self._keys = KeySnapshot(self._databases, content.encoder, content.slots)
        snapshot = Snapshot(
            self._context,
            content=content,
            keys=self._keys,
            key_delay_us=lambda: self.key_delay_us,
            on_progress=self._progressed,
            on_close=lambda: self._set_current("", None),
        )
        self._started.append(snapshot)
        self._set_current(kind, snapshot)
        return snapshot

    def hurry(self) -> None:
        """Called when a write begins to wait for the snapshot."""
        if self.current is not None:
            self.current.hurry()

    @property
    def is_busy(self) -> bool:
        """Whether a snapshot is running, or a task in `idle` is about to start the next one."""
        return bool(self.kind) or self._queue.locked()

    async def idle(self) -> None:
        """Returns when the caller can start a snapshot. Callers take turns in order of arrival."""
        async with self._queue:
            while self.kind:
                await self._changed.park()

    async def run(self) -> None:
        """The task that encodes the snapshots."""
        while True:
            while not self._started:
                await self._changed.park()
            await self._started.pop(0).run()

    def _set_current(self, kind: str, snapshot: Snapshot | None) -> None:
        self.kind, self.current = kind, snapshot
        self._changed.unpark_all()
        for hear in self.on_running:
            hear(snapshot is not None)

    def _tables_replaced(self, _slots: list[int] | None) -> None:
        if self._keys is not None:
            self._keys.tables_replaced()

    def _progressed(self) -> None:
        for hear in self.on_progress:
            hear()

    def pieces(
        self,
        position: StreamPosition | None = None,
        *,
        wrote: Callable[[int], None] = lambda _keys: None,
        **options: Any,
    ) -> Iterator[bytes]:
        """Yields an RDB file for a child."""
        yield from self.at_once(self.rdb(position, **options))
        wrote(self.key_count)

    def in_line(
        self, position: StreamPosition | None = None, dialect: RdbDialect = RdbDialect.REDIS
    ) -> bytes | None:
        """The whole file at once; None if the data set is too large to block the server for."""
        if self.key_count > self.inline_keys_max:
            return None
        end_s = self._cpu_s() + INLINE_BUDGET_S
        pieces: list[bytes] = []
        size = 0
        for piece in self.pieces(position, is_sync=True, dialect=dialect):
            pieces.append(piece)
            size += len(piece)
            if size > INLINE_BYTES_MAX or (size > INLINE_BYTES_SURE and self._cpu_s() > end_s):
                return None
        return b"".join(pieces)

    def without_keys(self, position: StreamPosition, *, with_functions: bool) -> bytes:
        """A complete file without keys, and optionally with the functions."""
        return b"".join(self.pieces(position, with_keys=False, with_functions=with_functions))

    def fork(
        self, position: StreamPosition | None = None, dialect: RdbDialect = RdbDialect.REDIS
    ) -> SnapshotChild:
        """Takes the snapshot now and returns the child that writes it to a pipe. Raises OSError.

        There must be no other child (`may_fork`).
        """
        return self.fork_writer(self.pieces(position, is_sync=True, dialect=dialect))

    def fork_writer(self, pieces: Iterator[bytes]) -> SnapshotChild:
        """Like `fork`, but the child writes `pieces`, which it generates from memory as it is now."""
        read_end, write_end = nonblocking_pipe()
        self._forks.claim(CHILD_KIND)
        try:
            pid = self._forks.fork()
        except OSError:
            self._forks.release()
            os.close(read_end)
            os.close(write_end)
            raise
        if pid == 0:
            run_child(write_end, lambda: _send(write_end, pieces), self._log)
        os.close(write_end)
        return SnapshotChild(pid, read_end, self._forks.release)


def _send(pipe: int, pieces: Iterator[bytes]) -> None:
    """The child's job in a full sync: writes the pieces to the pipe."""
    os.set_blocking(pipe, True)
    waiting: list[bytes] = []
    size = 0
    for piece in pieces:
        waiting.append(piece)
        size += len(piece)
        if size >= PIECE_BYTES:
            _write(pipe, b"".join(waiting))
            waiting.clear()
            size = 0
    _write(pipe, b"".join(waiting))


def _write(pipe: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(pipe, view) :]


class SnapshotChild:
    """A process that writes a snapshot to a pipe. Its creator must call `finish` or `kill` in the end."""

    def __init__(self, pid: int, pipe: int, on_end: Callable[[], None]) -> None:
        self.pid = pid
        self._on_end = on_end
        self._reaped = False
        self._pipe = trio.lowlevel.FdStream(pipe)
        enlarge_pipe(pipe, PIPE_BYTES)

    async def read(self) -> bytes:
        """The next bytes, or b"" at the end; `finish` then reports whether the file is complete."""
        return await self._pipe.receive_some(PIECE_BYTES)

    async def finish(self) -> None:
        """Waits for the end of the process. Raises SnapshotError when it failed or was killed."""
        status = await self._reap()
        code = os.waitstatus_to_exitcode(status)
        if code < 0:
            raise SnapshotError(f"terminated by signal {-code}")
        if code:
            raise SnapshotError(f"exit status {code}")

    async def kill(self) -> None:
        """Kills the process; does nothing if it has already ended."""
        if not self._reaped:
            os.kill(self.pid, signal.SIGKILL)
            await self._reap()

    async def _reap(self) -> int:
        with trio.CancelScope(shield=True):
            await self._pipe.aclose()
            _, status = await trio.to_thread.run_sync(os.waitpid, self.pid, 0)
            self._reaped = True
            self._on_end()
        return status
