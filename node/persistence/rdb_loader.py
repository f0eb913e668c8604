"""A snapshot's bytes → databases.

`RdbLoader` takes pieces of any size and stores their keys. It keeps the file's metadata (the replication
position, function libraries, search) for the caller. `RdbFile` reads a file with it. A damaged file is
refused, with its name and the offset, and left unchanged.

Source: https://redis.io/commands/bgsave/; the RDB format as `node.formats.rdb.file` describes it.
"""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from node.base.garbage_collection import weakly
from node.base.plurals import plural
from node.dataset.database import Database
from node.engine.core import templates
from node.formats.data_version import VERSION_FIELD, DataVersion
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Aux, ForeignKey, Function, Item, Key, RdbReader, SlotImport, Stored, Strings
from node.formats.rdb.foreign import CATALOG, MEMBER_TTL, SEARCH_RECORDS, TEMPLATE_FIELD, ModuleAux
from node.formats.rdb.key_loader import adopt_keys
from node.observe.access import AccessRecorder
from node.observe.log import Log
from node.persistence.files import keep_aside
from node.persistence.loading import LoadDelay, LoadProgress, TimeSlicer
from node.persistence.snapshot import COMPRESSION_FIELD, StreamPosition

PIECE_BYTES = 128 * 1024
_KEYS_IN_STEP = 16
_BYTES_IN_STEP = 64 * 1024


Losses = Callable[[Aux | ModuleAux], Iterable[str]]
"""Names what the node cannot keep of its catalog of indexes, or of a module's data that belongs to no key."""


def without_search(record: Aux | ModuleAux) -> list[str]:
    """The `Losses` of a loader that keeps only keys."""
    return [f"the record {record.name.decode()} cannot be kept"]


class LoadError(Exception):
    """The data on disk cannot be loaded; the message names the file and the position of the error."""


class RdbLoader:
    """Loads a file piece by piece. An RdbError from any method means that the file is unusable.

    With `now_ms`, expired keys are skipped, as on a primary; None keeps them. With `merge`, an existing key
    is replaced; otherwise it is an error. Without `check`, a wrong checksum is ignored. `accesses` records
    the keys' idle times and frequencies. `expired` lists the skipped keys with their database index. Values
    that only other servers support (module types and new types) are an error, unless `skip_modules`
    (rdb-skip-module-values) leaves their keys out; so is anything that `losses` names.
    `relaxed` is rdb-version-check. With a `delay`, the caller awaits `pause` after each step.
    """

    def __init__(
        self,
        databases: Sequence[Database],
        *,
        now_ms: int | None,
        merge: bool = False,
        check: bool = True,
        accesses: AccessRecorder | None = None,
        skip_modules: bool = False,
        relaxed: bool = False,
        losses: Losses = without_search,
        delay: LoadDelay | None = None,
        on_compression_hint: Sequence[Callable[[bytes], None]] = (),
    ) -> None:
        self._on_compression_hint = on_compression_hint
        self._delay = delay
        self._keys_delayed = 0
        self._losses = losses
        self._databases = databases
        self._now_ms = now_ms
        self._merge = merge
        self._accesses = accesses
        self._skip_modules = skip_modules
        self._half_moved: frozenset[int] = frozenset()
        self._reader = RdbReader(
            limits=databases[0].limits,
            batches=not merge,
            store_keys=None if merge else weakly(self._store_packed),
            check=check,
            relaxed=relaxed,
        )
        self.expect = self._reader.expect
        self.trust = self._reader.trust
        self.aux: dict[bytes, bytes] = {}
        self.functions: list[bytes] = []
        self.search: list[Aux | ModuleAux] = []
        self.skipped_records: list[str] = []
        self.expired: list[tuple[int, bytes]] = []
        self.keys_loaded = 0
        self.left_out: Counter[str] = Counter()
        """The number of keys skipped for reasons other than expiry, by reason."""
        self.has_skipped_modules = False

    @property
    def ended(self) -> bool:
        """Whether the end of the file has been read."""
        return self._reader.ended

    @property
    def rest(self) -> bytes:
        """The bytes that were fed after the end of the file."""
        return self._reader.rest

    def feed(self, data: bytes) -> Iterator[None]:
        """Loads the next bytes in steps of milliseconds; iterate to the end. Raises RdbError."""
        return self._take(self._reader.feed(data))

    def close(self) -> Iterator[None]:
        """Signals the end of the input. Raises RdbError if the file is incomplete."""
        return self._take(self._reader.close())

    async def pause(self) -> None:
        """Waits as long as key-load-delay asks for the keys of the last step."""
        if self._delay is not None:
            before, self._keys_delayed = self._keys_delayed, self.keys_loaded + len(self.expired)
            await self._delay.wait(self._keys_delayed - before)

    def _is_delayed(self) -> bool:
        """Whether each key is a step of its own."""
        return self._delay is not None and self._delay.per_key_s > 0

    @property
    def used_memory_bytes(self) -> int:
        """The memory use that the file states for its data; 0 if it states none."""
        text = self.aux.get(b"used-mem", b"")
        return int(text) if text.isdigit() else 0

    def created_s(self) -> int:
        """When the snapshot was made, in Unix seconds; 0 when it does not say."""
        text = self.aux.get(b"ctime", b"")
        return int(text) if text.isdigit() else 0

    def version(self) -> DataVersion:
        return DataVersion.parse(self.aux.get(VERSION_FIELD, b""))

    def position(self) -> StreamPosition | None:
        """The position of the replication stream, if the file has one."""
        return StreamPosition.parse(self.aux)

    def _take(self, items: Iterator[Item]) -> Iterator[None]:
        for number, item in enumerate(items):
            if type(item) is Stored:
                yield
            elif type(item) is Strings:
                self._store_strings(item)
                yield
            elif type(item) is Key:
                self._store(item)
                if number % _KEYS_IN_STEP == 0 or self._is_delayed():
                    yield
            elif type(item) is ModuleAux or (type(item) is Aux and item.name in SEARCH_RECORDS):
                self._keep(item)
            elif type(item) is Aux and item.name == TEMPLATE_FIELD:
                templates.adopt(item.value)
                yield
            elif type(item) is Aux and item.name == COMPRESSION_FIELD:
                for callback in self._on_compression_hint:
                    callback(item.value)
                self._reader.use_limits(self._databases[0].limits)  # the hint may have changed them
            elif type(item) is Aux:
                self.aux[item.name] = item.value
            elif type(item) is Function:
                self.functions.append(item.code)
            elif type(item) is ForeignKey:
                self._pass_over(item)
            elif type(item) is SlotImport:
                self._half_moved |= item.slots

    def _keep(self, record: Aux | ModuleAux) -> None:
        if isinstance(record, ModuleAux) and record.is_empty:
            return
        losses = self._losses(record) if isinstance(record, ModuleAux) or record.name == CATALOG else ()
        for loss in losses:
            if not self._skip_modules:
                raise RdbError(
                    self._reader.offset, f"{loss} (rdb-skip-module-values yes loads the rest without it)"
                )
            self.has_skipped_modules = True
            self.skipped_records.append(loss)
        if record.name in SEARCH_RECORDS:
            self.search.append(record)

    def log_skipped(self, source: str, log: Log) -> None:
        for what, count in self.left_out.items():
            log.warning(f"Not loaded from {source}: {plural(count, 'key')} with {what}.")
        if MEMBER_TTL in self.aux:
            log.warning(f"Not loaded from {source}: KeyDB's TTLs of members. Those members never expire.")
        for loss in self.skipped_records:
            log.warning(f"Not loaded from {source}: {loss}.")

    def _pass_over(self, item: ForeignKey) -> None:
        if not self._skip_modules:
            raise RdbError(
                self._reader.offset,
                f"the key {item.key[:64]!r} holds a value of {item.kind}, which is not supported "
                "(rdb-skip-module-values yes skips such keys)",
            )
        self.has_skipped_modules = True
        self.left_out[f"values of {item.kind}"] += 1

    def _is_half_moved(self, db: int, key: bytes) -> bool:
        """Whether the key's slot was being imported. The source node has all keys of that slot."""
        if self._database(db).key_slot(key) not in self._half_moved:
            return False
        self.left_out["an unfinished slot import (the slot's owner still has the data)"] += 1
        return True

    def _database(self, index: int) -> Database:
        if index >= len(self._databases):
            raise RdbError(
                self._reader.offset,
                f"database {index} is out of range (this node has {len(self._databases)})",
            )
        return self._databases[index]

    def _store_strings(self, batch: Strings) -> None:
        if self._half_moved:
            pairs = zip(batch.keys, batch.values, strict=True)
            kept = [pair for pair in pairs if not self._is_half_moved(batch.db, pair[0])]
            batch = Strings([key for key, _ in kept], [value for _, value in kept], batch.db)
        if self._database(batch.db).adopt_strings(batch.keys, batch.values):
            raise RdbError(self._reader.offset, "duplicate key in the records ending")
        self.keys_loaded += len(batch.keys)

    def _store_packed(self, db: int, data: bytes, start: int) -> tuple[int, int, int]:
        """The reader's `store_keys` callback: builds records straight from the file's bytes."""
        if self._half_moved or db >= len(self._databases):
            return start, 0, 0
        uses, used_ms = (None, 0) if self._accesses is None else (self._accesses.uses, self._accesses.now_ms)
        end, count, missing, is_there = adopt_keys(
            self._database(db),
            data,
            start,
            1 if self._is_delayed() else _BYTES_IN_STEP,
            self._now_ms,
            uses,
            used_ms,
            self._reader.is_valkeys,
        )
        if is_there and not count:
            return start, 0, 0  # a duplicate key: it is read again, so that the error can name it
        self.keys_loaded += count
        return end, count, missing

    def _store(self, item: Key) -> None:
        database = self._database(item.db)
        key, expire_at_ms = item.key, item.expire_at_ms
        if self._half_moved and self._is_half_moved(item.db, key):
            return
        if expire_at_ms is not None and self._now_ms is not None and expire_at_ms < self._now_ms:
            self.expired.append((item.db, key))
            return
        before = database.count
        database.adopt(key, database.key_slot(key), item.value, expire_at_ms)
        if database.count == before and not self._merge:
            raise RdbError(self._reader.offset, f"duplicate key {key[:64]!r}")
        self.keys_loaded += 1
        if self._accesses is not None:
            self._accesses.restore(database, key, item.idle_s, item.freq)


class RdbFile:
    """The snapshot at `path`, to be loaded. Raises LoadError; FileNotFoundError when there is none."""

    def __init__(self, path: str, log: Log) -> None:
        self.path = path
        self._log = log
        try:
            self.total_bytes = os.stat(path).st_size
        except FileNotFoundError:
            raise
        except OSError as error:
            raise LoadError(f"Can't read the RDB file {path}: {error.strerror}") from error

    async def load(self, loader: RdbLoader, loading: LoadProgress) -> None:
        """Loads the file, yielding to other tasks between time slices. Raises LoadError."""
        pace = TimeSlicer()
        loading.begin(self.total_bytes)
        try:
            for loaded_bytes in self._steps(loader):
                loading.progress(loaded_bytes, loader.used_memory_bytes)
                await loader.pause()
                await pace.breathe()
        finally:
            loading.end()

    def load_now(self, loader: RdbLoader) -> None:
        """Loads the file without yielding. Raises LoadError."""
        for _ in self._steps(loader):
            pass

    def _steps(self, loader: RdbLoader) -> Iterator[int]:
        """Yields the number of bytes read after each step."""
        start_s = time.monotonic()
        try:
            with open(self.path, "rb", buffering=0) as file:
                loaded_bytes = 0
                loader.expect(self.total_bytes)
                while not loader.ended and (data := file.read(PIECE_BYTES)):
                    loaded_bytes += len(data)
                    for _ in loader.feed(data):
                        yield loaded_bytes
                for _ in loader.close():
                    yield loaded_bytes
        except RdbError as error:
            raise LoadError(
                f"The RDB file {self.path} cannot be loaded: {error}. The file is left as it is; "
                f"run 'shoal-node check-rdb {self.path}' for details."
            ) from error
        except OSError as error:
            raise LoadError(f"Can't read the RDB file {self.path}: {error.strerror}") from error
        self._log.notice(
            f"Done loading RDB, keys loaded: {loader.keys_loaded}, keys expired: {len(loader.expired)}."
        )
        log_left_out(loader, self.path, self._log)
        self._log.notice(f"DB loaded from disk: {time.monotonic() - start_s:.3f} seconds")


def log_left_out(loader: RdbLoader, path: str, log: Log) -> None:
    """Logs what was skipped, and keeps the file if it holds the only copy."""
    loader.log_skipped(path, log)
    if loader.has_skipped_modules:
        try:
            log.warning(f"The file that holds them is kept as {keep_aside(path)}.")
        except OSError as error:
            raise LoadError(f"Can't keep {path}, which holds the skipped keys: {error.strerror}") from error
