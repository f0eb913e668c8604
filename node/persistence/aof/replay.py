"""An AOF → the data set: its files are read in order, and their commands run as if a primary had sent them.

A base may be an RDB, and any file may start with one; everything else is commands. They run in time slices,
so that clients get replies (LOADING) and the cluster bus is served. Nothing expires during the load, because
each command must find what earlier commands left. Commands between MULTI and EXEC are held until the EXEC.

A crash or a full disk may cut a file short. The intact part is loaded. If aof-load-truncated allows it, the
last file is truncated at its last boundary. An unfinished transaction is removed entirely: redis-server cuts
inside it, leaves the MULTI, and then loses what is written after that. A file system may also leave zeros
after the written data; they are cut off with the tail. Any other damage makes the load fail with the file
name and offset, and the AOF is left unchanged.

A command that this node does not understand (`node.registry.foreign`) also makes the load fail. Skipping it
would lose acknowledged writes, and the commands after a refused SELECT would go to the wrong database.
redis-server refuses unknown commands and subcommands, and ignores all other errors. Here too, a command that
fails because of the data it finds is skipped, and logged, unless propagation-error-behavior is panic.

Source: redis.conf, aof-load-truncated, aof-use-rdb-preamble and propagation-error-behavior.
"""

import math
import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

import trio

from node.client.client import Client
from node.context import NodeContext
from node.dispatch.dispatcher import Dispatcher
from node.formats.aof_scan import Annotation, AofFormatError, AofScanner, CommandBatch, ends_in_zeros
from node.formats.data_version import VERSION_TAG, DataVersion
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import is_rdb
from node.formats.rdb.search_commands import UNSUPPORTED
from node.observe.access import AccessRecorder
from node.persistence.aof.directory import AofDirectory
from node.persistence.aof.errors import AofError
from node.persistence.aof.positions import EXIT_TAG, PREVIOUS_TAG, RUNNING_TAG, TAG, parse_mark
from node.persistence.aof.runner import AofCommandRunner
from node.persistence.aof.salvage import commands_behind, copy_tail, tail_name
from node.persistence.files import keep_aside
from node.persistence.loading import LoadDelay, LoadProgress
from node.persistence.rdb_loader import LoadError, Losses, RdbLoader, log_left_out
from node.persistence.snapshot import COMPRESSION_TAG
from node.persistence.template_hints import TemplateAnnotations
from node.registry.foreign import is_foreign

BLOCK_BYTES = 64 * 1024
SLICE_S = 0.005
_COMMANDS_IN_STEP = 64
_COMPLAINTS_MAX = 10
_WAY_OUT = "Load the file with the server that wrote it, or one that can run this command."


class TornTail(NamedTuple):
    """The tail to cut off starts at `offset`; commands could be read up to the offset `read_until`."""

    offset: int
    read_until: int


class Replay:
    """One load of an AOF. `client` counts as the primary's. `progress` is called with the bytes read from
    all files so far. With `at_once`, no other task runs meanwhile. With `panics`, a failed command is fatal.
    With `expires`, expiry times take effect as if a client had sent the commands.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        client: Client,
        dispatch: Dispatcher,
        progress: Callable[[int], None],
        take_aux_data: Callable[[RdbLoader], None],
        losses: Losses,
        accesses: AccessRecorder | None = None,
        at_once: bool = False,
        skip_modules: bool = False,
        panics: bool = False,
        relaxed: bool = False,
        expires: bool = False,
    ) -> None:
        self._client = client
        self._dispatch = dispatch
        self._runner = AofCommandRunner(client, dispatch)
        self._changes = context.changes
        self._policy = context.policy
        self._log = context.log
        self._stats = context.stats
        self._on_compression_hint = context.on_compression_hint
        self._progress = progress
        self.take_aux_data = take_aux_data
        self._losses = losses
        self._accesses = accesses
        self._skip_modules = skip_modules
        self._panics = panics
        self._relaxed = relaxed
        self._expires = expires
        self._complaints = 0
        self._slice_end_s = math.inf if at_once else 0.0
        self._delay = None if at_once else LoadDelay(context.config)
        self._read_bytes = 0
        self._templates = TemplateAnnotations()
        self._previous = b""  # the annotation that describes the last file loaded, if that was an increment
        self.last_position = b""  # an annotation: see positions.py
        self.end_position: tuple[bytes, int] | None = None
        self.has_exited = False  # whether a clean exit has written that
        self.has_gap = False
        self.base_version = DataVersion()

    async def load(self, paths: Iterable[str], cut_torn_tail: bool) -> None:
        """Loads the files in order, and cuts a torn tail off the last one if allowed. Raises AofError.

        The caller must set the expiry policy again afterwards.
        """
        total_before = self._changes.total
        self._policy.expires = False
        paths = list(paths)
        try:
            for path in paths:
                torn = await self._load_file(path)
                if torn is None:
                    continue
                if path != paths[-1]:
                    raise AofError(
                        f"{path} ends in the middle of a command or transaction, at offset {torn.offset}, "
                        "and is not the last file, so the later files cannot be loaded. "
                        "Run 'shoal-node check-aof' for details."
                    )
                self._cut(path, torn, cut_torn_tail)
        finally:
            self._changes.total = total_before

    def _cut(self, path: str, torn: TornTail, allowed: bool) -> None:
        size, torn_at = os.path.getsize(path), torn.offset
        if not allowed:
            raise AofError(
                f"Unexpected end of file reading the append only file {path}: the data from offset "
                f"{torn_at} is incomplete. Make a backup of your AOF files, then use check-aof --fix, or set "
                "aof-load-truncated to yes and start again."
            )
        self._log.warning(f"!!! Warning: short read while loading the AOF file {path}!!!")
        self._log.warning(f"!!! Truncating the AOF {path} at offset {torn_at}, by {size - torn_at} bytes !!!")
        try:
            if next(commands_behind(path, torn.read_until), None) is not None:
                kept = tail_name(path, torn_at)
                copy_tail(path, torn_at, kept)
                self._log.warning(f"The truncated part contains commands, so it is kept in {kept}")
            os.truncate(path, torn_at)
        except OSError as error:
            raise AofError(f"Error truncating the AOF file {path}: {error.strerror}") from error
        self._log.warning(f"AOF {path} loaded anyway because aof-load-truncated is enabled")

    async def _load_file(self, path: str) -> TornTail | None:
        """Returns None if the file is intact."""
        started_s = time.monotonic()
        try:
            with open(path, "rb", buffering=0) as file:
                reading = _FileReading(self, path)
                while block := file.read(BLOCK_BYTES):
                    await reading.feed(block)
                    self._read_bytes += len(block)
                    self._progress(self._read_bytes)
        except OSError as error:
            raise AofError(f"Can't read the append only file {path}: {error.strerror}") from error
        torn = await reading.end()
        self._previous = b"%b%d" % (PREVIOUS_TAG, reading.fed_bytes) if path.endswith(".incr.aof") else b""
        took_s = time.monotonic() - started_s
        self._log.notice(f"DB loaded from AOF file {os.path.basename(path)}: {took_s:.3f} seconds")
        return torn

    # What the files hold

    async def breathe(self) -> None:
        """Yields to other tasks when the time slice is used up."""
        if time.monotonic() > self._slice_end_s:
            await trio.lowlevel.checkpoint()
            self._slice_end_s = time.monotonic() + SLICE_S
        self._policy.expires = self._expires  # a role change may have set it

    async def run(self, path: str, batch: CommandBatch, end: int) -> None:
        """Runs the batch up to the file offset `end`. Raises AofError."""
        at, size = 0, end - batch.offset
        known = None if self.has_exited else self.end_position
        self.end_position, self.has_exited = known and (known[0], known[1] + size), False
        while at < size:
            count = _COMMANDS_IN_STEP
            if self._delay is not None and self._delay.per_key_s:
                count = 1
                await self._delay.wait(count)
            await self.breathe()
            self._policy.from_primary = not self._expires
            try:
                at, failed = self._runner.run(batch.data, at, size, count)
            finally:
                self._policy.from_primary = False
            if failed is not None:
                start, name, text = failed
                self._refused(path, batch.offset + start, name, text)

    def note(self, path: str, annotation: bytes) -> None:
        """Takes in the base's version, the annotations of positions.py, and the hints about memory."""
        self._templates.note(annotation)
        if annotation.startswith(COMPRESSION_TAG):
            for callback in self._on_compression_hint:
                callback(annotation.removeprefix(COMPRESSION_TAG))
        elif annotation.startswith(VERSION_TAG):
            self.base_version = DataVersion.parse(annotation.removeprefix(VERSION_TAG))
        elif annotation.startswith(TAG) and not self.has_gap:
            self.last_position = annotation
        elif annotation.startswith((EXIT_TAG, RUNNING_TAG)) and not self.has_gap:
            self.end_position = parse_mark(annotation, self.end_position)
            self.has_exited = annotation.startswith(EXIT_TAG)
        elif annotation.startswith(PREVIOUS_TAG) and self._previous not in (b"", annotation):
            self.note_resized(f"The increment before {path}")

    def note_resized(self, file: str) -> None:
        self._log.warning(f"{file} has changed its size, so writes may be missing.")
        self._note_gap()

    def _note_gap(self) -> None:
        self.last_position, self.end_position, self.has_gap = b"", None, True

    def _refused(self, path: str, offset: int, sent_name: bytes, text: bytes) -> None:
        """Handles a command's error reply. Raises AofError if the command must not be skipped."""
        if text.startswith(UNSUPPORTED):
            self._skip_definition(path, offset, text.decode().removeprefix("ERR "))
            return
        command = self._client.last_command
        must_end = self._panics or is_foreign(command, text)
        self._note_gap()
        self._complaints += 1
        self._stats.unexpected_error_replies += 1
        if self._complaints > _COMPLAINTS_MAX and not must_end:
            return
        name, reason = (each.decode("utf-8", "backslashreplace") for each in (sent_name, text))
        if self._dispatch.table.lookup_declared(sent_name) is None:
            raise AofError(
                f"Unknown command '{name}' reading the append only file {path} at offset {offset}. {_WAY_OUT}"
            )
        message = f"The command '{name}' at offset {offset} of the append only file {path} failed: {reason}"
        if is_foreign(command, text):
            raise AofError(f"{message}. {_WAY_OUT}")
        if must_end:
            raise AofError(f"{message}. propagation-error-behavior is panic.")
        self._log.warning(f"== CRITICAL == {message}. It is skipped.")
        if self._complaints == _COMPLAINTS_MAX:
            self._log.warning("Further failed commands will not be logged.")

    def _skip_definition(self, path: str, offset: int, reason: str) -> None:
        message = f"The command at offset {offset} of the append only file {path} has an {reason}"
        if not self._skip_modules:
            raise AofError(
                f"{message} and run BGREWRITEAOF, or start a node with rdb-skip-module-values yes."
            )
        try:
            self._log.warning(f"{message}. It is skipped, and the file is kept as {keep_aside(path)}.")
        except OSError as error:
            raise AofError(f"Can't keep {path}, which holds the skipped index: {error.strerror}") from error

    def new_rdb_loader(self) -> RdbLoader:
        """A loader for a file's RDB part. It loads expired keys too, because later commands may need them."""
        return RdbLoader(
            self._client.databases,
            now_ms=None,
            accesses=self._accesses,
            losses=self._losses,
            skip_modules=self._skip_modules,
            relaxed=self._relaxed,
            delay=self._delay,
            on_compression_hint=self._on_compression_hint,
        )

    def log_left_out(self, rdb: RdbLoader, path: str) -> None:
        """Logs what was skipped in an RDB base. Raises AofError."""
        try:
            log_left_out(rdb, path, self._log)
        except LoadError as error:
            raise AofError(str(error)) from error


class _FileReading:
    """Loads one file, block by block."""

    def __init__(self, replay: Replay, path: str) -> None:
        self._replay = replay
        self._path = path
        self._scanner: AofScanner | None = None
        self._rdb: RdbLoader | None = None
        self.fed_bytes = 0
        self._head = b""
        self._held: list[CommandBatch] = []  # the open transaction, from its MULTI on
        self._damage: AofFormatError | None = None

    async def feed(self, block: bytes) -> None:
        """Processes the next block. Raises AofError."""
        self.fed_bytes += len(block)
        if self._scanner is None and self._rdb is None:
            block = self._head + block
            begins_with_rdb = is_rdb(block)
            if begins_with_rdb is None:
                self._head = block
                return
            if begins_with_rdb:
                self._rdb = self._replay.new_rdb_loader()
            else:
                self._scanner = AofScanner()
        if self._rdb is not None:
            block = await self._feed_rdb(self._rdb, block)
        if self._scanner is not None and block and self._damage is None:
            try:
                for item in self._scanner.feed(block):
                    if type(item) is CommandBatch:
                        await self._run(item, self._scanner.multi_at)
                    elif type(item) is Annotation and not self._held:
                        self._replay.note(self._path, item.text)
            except AofFormatError as error:
                self._damage = error

    async def _feed_rdb(self, rdb: RdbLoader, block: bytes) -> bytes:
        """Returns the bytes after the RDB part."""
        try:
            for _ in rdb.feed(block):
                await rdb.pause()
                await self._replay.breathe()
        except RdbError as error:
            raise self._bad_rdb(error) from error
        if not rdb.ended:
            return b""
        rest = rdb.rest
        self._end_rdb(rdb)
        self._scanner = AofScanner(self.fed_bytes - len(rest))
        return rest

    def _bad_rdb(self, bad: RdbError) -> AofError:
        return AofError(f"Error reading the RDB part of the append only file {self._path}: {bad}")

    async def _run(self, batch: CommandBatch, multi_at: int | None) -> None:
        """Runs the batch, but holds back the transaction that is still open, which starts at `multi_at`."""
        end = batch.end if multi_at is None else multi_at
        if end > batch.offset:
            for held in self._held:
                await self._replay.run(self._path, held, held.end)
            self._held.clear()
            await self._replay.run(self._path, batch, end)
        if end <= batch.offset:
            self._held.append(batch)
        elif end < batch.end:
            self._held.append(CommandBatch(end, bytes(batch.data)[end - batch.offset :]))

    async def end(self) -> TornTail | None:
        """Returns None if the file is intact. Raises AofError."""
        if self._rdb is not None:
            try:
                for _ in self._rdb.close():
                    await self._rdb.pause()
                    await self._replay.breathe()
            except RdbError as error:
                raise self._bad_rdb(error) from error
            self._end_rdb(self._rdb)
        scanner = self._scanner
        if scanner is None:
            return TornTail(0, 0) if self._head else None
        if self._damage is None:
            try:
                scanner.check_rest()
            except AofFormatError as error:
                self._damage = error
        if self._damage is not None and not ends_in_zeros(self._path, scanner.offset):
            raise AofError(
                f"Bad file format reading the append only file {self._path}: {self._damage} at offset "
                f"{self._damage.offset}. Run 'shoal-node check-aof' for details; with --salvage it "
                "keeps everything before the damage."
            )
        if scanner.multi_at is not None:
            return TornTail(scanner.multi_at, scanner.offset)
        return TornTail(scanner.offset, scanner.offset) if scanner.rest else None

    def _end_rdb(self, rdb: RdbLoader) -> None:
        self._rdb = None
        self._replay.log_left_out(rdb, self._path)
        self._replay.take_aux_data(rdb)
        self._replay.base_version = rdb.version()


async def load_directory(
    directory: AofDirectory, loading: LoadProgress, replay: Replay, *, cut_torn_tail: bool
) -> bool:
    """Loads the files in the manifest; False if there is no AOF at all. The caller must end `loading`.

    The AOF of a Redis before 7.0 becomes the base of a new one. Raises AofError.
    """
    directory.open()
    directory.upgrade()
    sizes = directory.sizes()
    if not sizes:
        return False
    for file, size in sizes:
        if file.size_bytes not in (None, size):
            replay.note_resized(directory.path_of(file))
    loading.begin(sum(size for _, size in sizes))
    await replay.load([directory.path_of(file) for file, _ in sizes], cut_torn_tail)
    return True


def load_directory_now(directory: AofDirectory, replay: Replay, *, cut_torn_tail: bool) -> None:
    """Like `load_directory`, but never yields. The directory must be open and `replay` made with `at_once`.

    Raises AofError.
    """
    loading = replay.load([directory.path_of(file) for file, _ in directory.sizes()], cut_torn_tail)
    with suppress(StopIteration):
        loading.send(None)
        raise AssertionError("it has stopped on its way")
