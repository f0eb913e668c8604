"""Point-in-time RDB snapshots of the whole data set, made while clients are still served.

There are two methods. *Inline*: a small data set is serialised between two commands, within limits on keys,
bytes and time. *Forked*: a child process (`node.persistence.child`) sees memory as it was at the fork. It
writes to a file, or for replicas to a pipe. The parent reads the pipe at the consumer's pace, and the pipe's
buffer throttles the child.

A third method was measured and rejected: writing slot by slot in this process, with each unwritten slot
written before its first change. It needs no memory for copies, but costs clients a third of their throughput
while it runs, whereas the child uses a processor of its own.

Measured (Python 3.11, two cores): 0.2 us per small key; a fork takes 4 to 8 ms at a million keys. So up to
`INLINE_KEYS_MAX` keys, serialising inline is the shorter pause. Strings for replicas are not compressed: LZF
costs more than the serialisation.

No slot hints are written, because Redis 7.0 does not load a file that has them.

Source: the RDB format as `node.formats.rdb.file` describes it.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple, Protocol

import trio

from node.base.platform import enlarge_pipe, nonblocking_pipe
from node.context import NodeContext
from node.dataset.database import Database
from node.formats.rdb.file import RdbWriter, Usage
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.observe.memory import usage
from node.persistence.child import ChildProcesses, run_child

INLINE_KEYS_MAX = 10_000
INLINE_BYTES_SURE = 256 * 1024  # the time budget applies only above this size
INLINE_BYTES_MAX = 4 << 20
INLINE_BUDGET_S = 0.005
PIECE_BYTES = 512 * 1024
PIPE_BYTES = 1 << 20
CHILD_KIND = "sync"


class StreamPosition(NamedTuple):
    """The replication stream's position at the snapshot: selected database, replication id, offset."""

    db: int
    replid: bytes
    offset: int


class SnapshotError(Exception):
    """The child failed; the message says how it ended."""


class AuxData(Protocol):
    """Has data that belongs to no key."""

    def saved_records(
        self, writer: RdbWriter, when: int, dialect: RdbDialect, is_sync: bool
    ) -> Iterator[bytes]:
        """Yields its RDB records.

        `when` is BEFORE_KEYS or AFTER_KEYS. `is_sync`: the snapshot goes to a replica.
        """

    def saved_commands(self) -> list[list[bytes]]:
        """Returns the commands that recreate its data, for an AOF without a snapshot."""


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
        usage: Callable[[], Usage | None],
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

    def pieces(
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
        wrote: Callable[[int], None] = lambda _keys: None,
    ) -> Iterator[bytes]:
        """Yields the file in bounded pieces. The data must not change until the last piece is read.

        `dialect` names the kind of server that will read it. `wrote` is called with the number of newly
        written keys.
        """
        writer = RdbWriter(
            compress=compress,
            checksum=checksum,
            dialect=dialect,
            has_field_expiries=with_keys and self.has_field_expiries,
        )
        replication = None if position is None else (position.db, position.replid, position.offset)
        yield writer.begin(
            created_at_s=int(time.time()),
            used_memory_bytes=usage().used_bytes,
            aof_base=aof_base,
            replication=replication,
        )
        for code in self.functions() if with_functions else ():
            yield writer.function(code)
        if with_keys:
            for each in self.aux_data:
                yield from each.saved_records(writer, BEFORE_KEYS, dialect, is_sync)
            for database in self._databases:
                if database.count:
                    yield from _keys(database, writer, self.usage(), wrote)
            for each in self.aux_data:
                yield from each.saved_records(writer, AFTER_KEYS, dialect, is_sync)
        yield writer.end()

    def aux_commands(self) -> list[list[bytes]]:
        """The commands that recreate all but the keys."""
        libraries = [[b"FUNCTION", b"LOAD", code] for code in self.functions()]
        return libraries + [argv for each in self.aux_data for argv in each.saved_commands()]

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


def _keys(
    database: Database, writer: RdbWriter, usage: Usage | None, wrote: Callable[[int], None]
) -> Iterator[bytes]:
    expire_count = len(database.expiries)
    yield writer.select(database.index, key_count=database.count, expire_count=expire_count)
    yield from writer.tables(database.slots, usage, wrote)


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
