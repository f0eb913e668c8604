"""Point-in-time snapshots of the data set, for files, replicas and slot migration.

`node.engine.keyspace.snapshot` keeps the keys as they were, and `node.persistence.background` encodes them
while clients are served. One such snapshot runs at a time.

No slot hints are written, because Redis 7.0 does not load a file that has them.

Source: the RDB format as `node.formats.rdb.file` describes it.
"""

import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import chain
from typing import NamedTuple, Protocol

import trio

from node.config.table import RDB_KEY_SAVE_DELAY
from node.context import NodeContext
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.snapshot import KeySnapshot
from node.engine.keyspace.use_clock import UseClock
from node.formats.data_version import VERSION_FIELD, VERSION_TAG, DataVersion
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS
from node.formats.rdb.key_writer import RdbEncoder
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.key_commands import CommandEncoder
from node.persistence.background import FULL_TIMEOUT_S, PATIENCE_S, PIECE_BYTES, SLICE_S, Content, Snapshot
from node.resp.encode import command

RETRIES_WITHOUT_MEMORY = 2
LINEAGE_FIELD = b"shoal-aof"
KEY_COUNT_FIELD = b"shoal-keys"  # for `node.replication.data_loss`
DATE_FIELD = b"shoal-current-ms"  # likewise
_REPLID_BYTES = 40
COMPRESSION_FIELD, COMPRESSION_TAG = b"shoal-compressed", b"COMPRESSED:"  # in an RDB file; in an AOF


class StreamPosition(NamedTuple):
    """The replication stream's position at the snapshot: selected database, replication id, offset.

    In a shard with a record, `in_shard` is the annotation that an AOF would have. `current_ms` is the
    Unix time at which the data was last the shard's current data, or 0 if that is unknown.
    """

    db: int
    replid: bytes
    offset: int
    in_shard: bytes = b""
    current_ms: int = 0

    @classmethod
    def parse(cls, aux: Mapping[bytes, bytes]) -> StreamPosition | None:
        """The position that a snapshot's aux fields state, if any."""
        replid = aux.get(b"repl-id", b"")
        offset, db = aux.get(b"repl-offset", b""), aux.get(b"repl-stream-db", b"")
        if len(replid) != _REPLID_BYTES or not offset.isdigit() or not db.isdigit():
            return None
        date = aux.get(DATE_FIELD, b"")
        current_ms = int(date) if date.isdigit() else 0
        return cls(int(db), replid, int(offset), aux.get(b"shoal-position", b""), current_ms)

    def without_resync(self) -> StreamPosition:
        """The same under a replication id of its own, from which no partial resync can start."""
        return self._replace(replid=secrets.token_hex(20).encode())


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
        functions: Callable[[], list[bytes]],
        usage: Callable[[], tuple[UseClock, int] | None],
    ) -> None:
        self._databases = context.databases
        self.functions = functions
        self.usage = usage
        self.aux_data: list[AuxData] = []
        self._context = context
        self._keys: KeySnapshot | None = None  # of the latest snapshot
        self._started: list[Snapshot] = []
        self._queue = trio.StrictFIFOLock()
        self._changed = trio.lowlevel.ParkingLot()
        self._patience_s = PATIENCE_S
        self._ended_without_memory = 0  # since the last complete snapshot
        self.has_waiters: list[Callable[[], bool]] = []  # of each part that holds writes for a snapshot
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
    def shadow_bytes(self) -> int:
        """The old parts of values that a snapshot keeps."""
        return 0 if self._keys is None else self._keys.shadow_bytes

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
        lineage: bytes = b"",
        version: DataVersion | None = None,
    ) -> Content:
        """An RDB file of this instant. `dialect` names the kind of server that will read it.

        `node.persistence.aof.lineage` explains `lineage`.
        """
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
            replication=position[:3] if position else None,
            shard_position=position.in_shard if position else b"",
        )
        if lineage:
            header += writer.aux(LINEAGE_FIELD, lineage)
        if version:
            header += writer.aux(VERSION_FIELD, str(version).encode())
        if is_sync and with_keys:
            header += writer.aux(KEY_COUNT_FIELD, b"%d" % self.key_count)
        if position and position.current_ms:
            header += writer.aux(DATE_FIELD, b"%d" % position.current_ms)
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

    def commands(
        self,
        *,
        dialect: RdbDialect = RdbDialect.REDIS,
        stamp_s: int | None = None,
        version: DataVersion | None = None,
    ) -> Content:
        """The commands that recreate this instant, for an AOF. `stamp_s` (Unix time) adds an annotation."""
        annotations = [] if stamp_s is None else [b"#TS:%d\r\n" % stamp_s]
        if version:
            annotations.append(b"#%b%b\r\n" % (VERSION_TAG, str(version).encode()))
        functions = (command([b"FUNCTION", b"LOAD", code]) for code in self.functions())
        aux_data = [each.saved_commands() for each in self.aux_data]
        return Content(
            head=chain(annotations, functions, *aux_data), encoder=CommandEncoder(dialect), tail=iter(())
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

    def start(self, kind: str, content: Content, *, is_retried: bool = True) -> Snapshot:
        """Takes a snapshot, which is encoded in the background. None may be running.

        Unless it `is_retried`, it gives way to clients as late as possible.
        """
        assert not self.kind, f"a snapshot is running already: {self.kind}"
        while self._keys is not None and self._keys.goes_on:  # cancelled a moment ago
            self._keys.step(SLICE_S, PIECE_BYTES)
        self._keys = KeySnapshot(self._databases, content.encoder, content.slots)
        snapshot = Snapshot(
            self._context,
            content=content,
            keys=self._keys,
            key_delay_us=lambda: self.key_delay_us,
            patience_s=self._patience_s if is_retried else FULL_TIMEOUT_S,
            fails_without_memory=self._ended_without_memory >= RETRIES_WITHOUT_MEMORY,
            is_awaited=lambda: any(each() for each in self.has_waiters),
            on_progress=self._progressed,
            on_close=self._closed,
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

    def _closed(self, snapshot: Snapshot) -> None:
        if snapshot.lacked_memory:
            self._ended_without_memory += 1
        elif snapshot.gave_way:  # a disk that often stalls must not prevent all snapshots
            self._patience_s = min(2 * self._patience_s, FULL_TIMEOUT_S)
        elif snapshot.is_encoded:
            self._patience_s, self._ended_without_memory = PATIENCE_S, 0
        self._set_current("", None)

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
