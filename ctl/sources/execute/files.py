"""Reads and checks a data set in files: an RDB file, a single-file AOF, a multi-part AOF with its
manifest, or input for `redis-cli --pipe`.

Everything is read before anything is written, so what is missing, damaged or cannot be imported is reported
first. Commands are replayed on this machine (`ctl.backup.execute.restore.replay`). The cluster gets only the
keys that result, so importing a file again changes nothing.

A crash, or copying the files of a server that is still writing, truncates the last file in the middle of a
command. Like a server, ctl imports the complete commands and reports the truncation.
"""

import re
import shutil
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import IO

from ctl.backup.execute.restore.replay import ReplayResult, replay_node
from ctl.backup.execute.restore.run import unreadable
from ctl.backup.execute.restore.trial import temporary_home
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import MANIFEST, TransferProgress
from ctl.backup.plan.selection import KeySelection
from ctl.backup.plan.stream import IGNORED, SLOT_DELETING, Argv, check_commands, database, databases
from ctl.changes.execute.journal.context import primary_addresses
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.steady_time import steady_ms
from ctl.core.execute.keys.rdb import READ_BYTES, Cutter, Item, entries_in, kinds_in, of_kind
from ctl.core.execute.read.gather import gather
from ctl.core.plan.optional_types import TypeCount
from ctl.errors import CtlError, UsageError
from ctl.health.plan.findings.finding import count
from ctl.snapshot import Address
from ctl.sources.execute.clocks import read_clocks
from ctl.sources.execute.defaults import defaults_of
from ctl.sources.plan.formats import FileFormat, is_named_aof, possible_formats, require_replayable
from ctl.sources.plan.origin import DataSource, FileContents
from ctl.text import name_of
from node.formats.aof_manifest import Manifest, ManifestError, parse
from node.formats.aof_scan import (
    Annotation,
    AofFormatError,
    AofScanner,
    CommandBatch,
    PipeScanner,
    ends_in_zeros,
)
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError, RdbTruncatedError
from node.formats.rdb.file import HEADER_BYTES, is_rdb
from node.formats.rdb.value import dump_payload
from node.resp.client import encode_command

SUFFIX = ".manifest"
CHECK = "`shoal-node check-aof` shows details, and what can be recovered."
LINE_ENDS = "Its line endings were changed in transfer: copy it again, as a binary file."
_END_MARK = re.compile(rb"[0-9a-f]{40}")
_DROPPED = IGNORED - {b"script"}
PACKED = {
    b"\x1f\x8b": "gunzip",
    b"\x28\xb5\x2f\xfd": "unzstd",
    b"BZh": "bunzip2",
    b"\xfd7zXZ": "unxz",
    b"PK\x03\x04": "unzip",
}
"""The magic bytes of compressed files, and the tool that decompresses each."""


@dataclass(frozen=True, slots=True)
class ReplayOptions:
    """Commands run with the defaults and the clock of the cluster at `seeds`.

    `summarize` takes a DUMP payload and the time. It gives equal results for equal values, or None if all
    fields have expired.
    """

    seeds: Sequence[Address]
    credentials: Credentials
    file_format: FileFormat | None
    summarize: Callable[[bytes, int], Hashable]


def files_of(path: Path) -> list[Path]:
    """The files of a data set, in order: `path` alone, or the files that a manifest lists.

    `path` may be the manifest or its folder. Raises CtlError if it is only part of an AOF, or no data set.
    """
    if path.is_dir():
        return _files_in(path)
    if path.name.endswith(SUFFIX):
        return _listed(path)
    for manifest in sorted(path.absolute().parent.glob(f"*{SUFFIX}")):
        try:
            names = {file.name for file in _read(manifest).all_files}
        except CtlError:  # some other program's manifest
            continue
        if path.name in names:
            raise UsageError(
                f"{path} is only a part of an append-only file",
                f"To import all of it, name its manifest: {path.parent / manifest.name}",
            )
    return [path]


def _files_in(folder: Path) -> list[Path]:
    found = sorted(folder.glob(f"*{SUFFIX}"))
    if len(found) == 1:
        return _listed(found[0])
    if found:
        raise UsageError(f"{folder} has {len(found)} manifests", f"Name one of them, such as {found[0]}.")
    if (folder / MANIFEST).is_file():
        raise UsageError(f"{folder} is a ctl backup", f"`ctl cluster restore {folder}` imports it.")
    if backups := [each.parent for each in folder.glob(f"*/{MANIFEST}")]:
        raise UsageError(f"{folder} is a folder of backups", f"Name one of them, such as {max(backups)}.")
    inside = [*folder.glob(f"*/*{SUFFIX}"), *folder.glob("*.rdb"), *folder.glob("*.aof")]
    hint = f"Name a file or folder in it, such as {min(inside)}." if inside else "Check the path."
    raise UsageError(f"{folder} has no AOF manifest", hint)


def _listed(path: Path) -> list[Path]:
    files = [path.parent / file.name for file in _read(path).files]
    if missing := [file for file in files if not file.is_file()]:
        raise CtlError(f"{missing[0]} is listed in {path.name}, but missing", "Copy all files of the folder.")
    return files


def _read(path: Path) -> Manifest:
    """Parses a manifest, tolerating hand edits: blank lines and a missing final newline."""
    try:
        lines = [line for line in path.read_bytes().splitlines() if line.strip()]
        return parse(b"".join(line + b"\n" for line in lines))
    except ManifestError as error:
        raise CtlError(f"{path} cannot be used: {error}") from error
    except OSError as error:
        raise unreadable(path, error) from error


async def inspect_files(
    title: str,
    files: Sequence[Path],
    selection: KeySelection,
    scratch: Path,
    on_progress: Callable[[TransferProgress], None],
    options: ReplayOptions,
) -> DataSource:
    """Reads everything, and replays any commands. The result refers to new files in the folder `scratch`.

    Raises CtlError.
    """
    try:
        size_bytes = sum(file.stat().st_size for file in files)
        async with temporary_home() as home:
            aof = home / "commands.aof"
            with aof.open("wb") as commands:
                survey = _FileChecker(commands, options.file_format if len(files) == 1 else "aof")
                await TransferMeter(on_progress, "checking", size_bytes).in_thread(
                    partial(read_files, survey, files)
                )
            tally = survey.base
            lost = selection.lost_member_ttls(tally.with_member_ttls)
            contents = FileContents(survey.snapshot, len(files), tally.keys.total(), 0, survey.torn, lost)
            if survey.commands:
                formats = (options.file_format,) if options.file_format else survey.formats(files)
                meter = TransferMeter(on_progress, "replaying")
                result = await _replay(title, survey, aof, formats, options, meter)
                snapshot, tally = Path(shutil.move(result.snapshot, scratch)), _KeyCounter()
                await TransferMeter(on_progress, "counting").in_thread(partial(tally.read, snapshot))
                contents = replace(
                    contents,
                    snapshot=snapshot,
                    commands=survey.commands.total(),
                    skipped={**lost, **result.failures},
                    formats=formats,
                )
    except OSError as error:
        if error.filename is not None and Path(error.filename) in files:
            raise unreadable(error.filename, error) from error
        raise CtlError(
            f"cannot prepare {title} in {scratch.parent}: {error.strerror}", "TMPDIR names another place."
        ) from error
    wanted = [db for db in sorted(tally.keys) if selection.target_db(db) is not None]
    return DataSource(
        title,
        keys=sum(tally.keys[db] for db in wanted),
        size_bytes=size_bytes,
        databases=frozenset(tally.keys),
        rare=tally.rare_in(wanted),
        contents=contents,
    )


async def _replay(
    title: str,
    survey: _FileChecker,
    aof: Path,
    formats: Sequence[FileFormat],
    options: ReplayOptions,
    meter: TransferMeter,
) -> ReplayResult:
    """Raises CtlError unless all `formats` give the same keys. The snapshot is put beside `aof`."""
    meter.add(0)
    async with Fleet(options.credentials) as fleet:
        primaries = primary_addresses(await gather(fleet, options.seeds))
        defaults = await defaults_of(fleet, primaries)
        now_ms = (await read_clocks(fleet, (), fleet, primaries)).offset_ms + steady_ms()
    is_clustered = not SLOT_DELETING.isdisjoint(survey.commands)
    differing: set[tuple[int, bytes, int]] = set()

    def compare(snapshot: Path, on_bytes: Callable[[int], None]) -> None:
        batches = (item for item in Cutter().read(snapshot, on_bytes) if isinstance(item, KeyBatch))
        for each in (each for keys in batches for each in entries_in(keys.without(keys.expired(now_ms)))):
            payload = each.payload if each.string is None else dump_payload(each.string, compress=False)
            if (value := options.summarize(payload, now_ms)) is not None:
                differing.symmetric_difference_update([(each.db, each.key, hash((value, each.expire_at_ms)))])

    for name in formats:
        commands = aof if name == formats[-1] else Path(shutil.copy(aof, aof.with_suffix(".copy")))
        async with replay_node(1 + max(survey.databases), is_clustered=is_clustered) as node:
            check_commands(title, survey.commands, node.table)
            result = await node.replay(title, commands, defaults, at_ms=now_ms, expires=name == "pipe")
            result = replace(result, snapshot=Path(shutil.move(result.snapshot, aof.with_suffix(".rdb"))))
        if len(formats) > 1:
            await meter.in_thread(partial(compare, result.snapshot))
    if differing:
        raise CtlError(
            f"{title} may be an append-only file or input for `redis-cli --pipe`, "
            f"and the two give different results for {name_of(min(differing)[1][:200])!r}",
            "Nothing was written. Add --format aof if a server has logged it, or else --format pipe.",
        )
    return result


def read_files(survey: _FileChecker, files: Sequence[Path], on_bytes: Callable[[int], None]) -> None:
    for file in files:
        survey.read(file, on_bytes, last=file == files[-1])


def _pieces(path: Path, start: int, on_bytes: Callable[[int], None]) -> Iterator[bytes]:
    with path.open("rb") as file:
        file.seek(start)
        while piece := file.read(READ_BYTES):
            on_bytes(len(piece))
            yield piece


class _KeyCounter:
    """Counts the keys of a snapshot, by database."""

    def __init__(self) -> None:
        self.keys: Counter[int] = Counter()
        self.size_bytes = 0
        self.with_member_ttls: set[tuple[int, bytes]] = set()
        self._rare: dict[int, dict[str, TypeCount]] = defaultdict(dict)

    def read(self, path: Path, on_bytes: Callable[[int], None]) -> None:
        """Reads the snapshot at the start of a file. Raises CtlError for damage, OSError."""
        cutter = Cutter(payloads=False)
        try:
            for piece in _pieces(path, 0, on_bytes):
                self.size_bytes += len(piece)
                self._count(cutter.feed(piece))
                if cutter.ended:
                    break
            self._count(cutter.close())
        except RdbError as error:
            raise _unusable(path, error) from error
        self.size_bytes -= len(cutter.rest)
        self.with_member_ttls = cutter.with_member_ttls

    def _count(self, items: Iterator[Item]) -> None:
        for item in items:
            if isinstance(item, KeyBatch):
                self.keys[item.db] += len(item)
                for kind in kinds_in(item):
                    rare, mask = self._rare[item.db], of_kind(item, kind)
                    rare[kind] = rare.get(kind, TypeCount(0)) + TypeCount(
                        mask.count(1), item.name(mask.find(1))
                    )

    def rare_in(self, wanted: Sequence[int]) -> dict[str, TypeCount]:
        found: dict[str, TypeCount] = {}
        for db in wanted:
            for kind, rare in self._rare[db].items():
                found[kind] = found.get(kind, TypeCount(0)) + rare
        return found


class _FileChecker:
    """Checks a sequence of files. If they have commands, it joins their intact parts in `aof`."""

    def __init__(self, aof: IO[bytes], file_format: FileFormat | None) -> None:
        self.snapshot: Path | None = None
        self.base = _KeyCounter()
        self.commands: Counter[bytes] = Counter()
        self.databases = {0}
        self.torn = ""
        self._format = file_format
        self._has_select = self._has_inline = self._has_requests = False
        self._aof = aof
        self._selected = self._selected_in_aof = 0

    def formats(self, files: Sequence[Path]) -> tuple[FileFormat, ...]:
        if self._has_inline:
            return ("pipe",)
        return possible_formats(
            files, self.commands, has_snapshot=bool(self.snapshot), has_select=self._has_select
        )

    def read(self, path: Path, on_bytes: Callable[[int], None], *, last: bool) -> None:
        """Checks one file. Raises CtlError for damage, OSError."""
        self._selected = start = 0
        with path.open("rb") as file:
            head = file.read(HEADER_BYTES)
        _check_format(path, head)
        if is_rdb(head):
            if self.snapshot or self.commands:
                raise CtlError(f"{path} holds a snapshot, and it is not the first file", CHECK)
            self.base.read(path, on_bytes)
            self.snapshot, start = path, self.base.size_bytes
            self.databases.update(self.base.keys)
            if _is_end_mark(path, start):
                return
        elif head.startswith(BOM_UTF8):
            start = len(BOM_UTF8)
        is_log = self._format == "aof" if self._format else _resembles_log(path)
        scanner = AofScanner(start, skips_empty_lines=True) if is_log or self.snapshot else PipeScanner(start)
        end = self._read_commands(path, scanner, _pieces(path, start, on_bytes))
        if end < (size := path.stat().st_size):
            if not last:
                raise CtlError(f"{path} ends in the middle of a command, and it is not the last file", CHECK)
            left_out = count(size - end, "byte")
            self.torn = f"{path} ends in the middle of a command; its end is left out ({left_out})"
        elif not (is_rdb(head) or self._has_requests or path.suffix == ".aof"):
            # A server that has had no writes leaves an empty AOF. Any other empty file is a failed copy.
            raise CtlError(f"{path} {'has no commands' if size else 'is empty'}", "Copy or export it again.")

    def _read_commands(self, path: Path, scanner: AofScanner, pieces: Iterator[bytes]) -> int:
        """Counts the commands and returns their end offset. An unfinished transaction is left out."""
        waiting: list[Argv] = []  # since MULTI
        begun: tuple[CommandBatch, int] | None = None
        name = b""
        try:
            for item in _scanned(scanner, pieces):
                if isinstance(item, CommandBatch):
                    for index, argv in enumerate(item.commands):
                        previous, name = name, argv[0].lower()
                        require_replayable(path, previous, name, argv, is_queued=begun is not None)
                        if name == b"multi":
                            begun = item, index
                        elif name == b"exec":
                            begun = None
                        elif name == b"discard":
                            begun, waiting = None, []
                            continue
                        waiting.append(argv)
                        if begun is None:
                            self._take(waiting)
                            waiting = []
            scanner.check_rest()
        except AofFormatError as error:
            if not (scanner.offset or is_named_aof(path)) or not ends_in_zeros(str(path), scanner.offset):
                raise _damaged(path, scanner, error, is_first=not name) from error
        self._has_requests |= bool(name)
        self._has_inline = isinstance(scanner, PipeScanner) and scanner.has_inline
        return scanner.offset if begun is None else begun[0].offset_of(begun[1])

    def _take(self, commands: Sequence[Argv]) -> None:
        for argv in commands:
            name = argv[0].lower()
            if name == b"select":
                self._selected, self._has_select = database(argv[-1]), True
            elif name not in _DROPPED and (name != b"cluster" or b"".join(argv[1:2]).lower() == b"flushslot"):
                self._write(name, argv)

    def _write(self, name: bytes, argv: Argv) -> None:
        if self.snapshot and not self.commands:
            with self.snapshot.open("rb") as file:
                while piece := file.read(min(READ_BYTES, self.base.size_bytes - file.tell())):
                    self._aof.write(piece)
        if self._selected != self._selected_in_aof:
            self._selected_in_aof = self._selected
            self._aof.write(encode_command([b"SELECT", self._selected]))
        self._aof.write(encode_command(argv))
        self.commands[name] += 1
        self.databases |= databases(argv, self._selected)


def _resembles_log(path: Path) -> bool:
    """Whether a server seems to have written the commands, even if their first bytes are damaged."""
    with path.open("rb") as file:
        return is_named_aof(path) and b"\r\n$" in file.read(READ_BYTES)


def _scanned(scanner: AofScanner, pieces: Iterator[bytes]) -> Iterator[CommandBatch | Annotation]:
    for piece in pieces:
        yield from scanner.feed(piece)
    if isinstance(scanner, PipeScanner):
        yield from scanner.finish()


def _damaged(path: Path, scanner: AofScanner, error: AofFormatError, *, is_first: bool) -> CtlError:
    """Names a byte in a file that a program wrote, and a line in one that may have been typed."""
    if isinstance(scanner, PipeScanner) and (scanner.has_inline or is_first) and scanner.rest[:1] != b"*":
        with path.open("rb") as file:
            sizes = (min(READ_BYTES, error.offset - at) for at in range(0, error.offset, READ_BYTES))
            line = 1 + sum(file.read(size).count(b"\n") for size in sizes)
        return CtlError(
            f"{path} cannot be read at line {line:,}: {error}",
            "Correct that line."
            if scanner.has_inline
            else "The file must be an RDB file or an append-only file, or have one command a line.",
        )
    hint = LINE_ENDS if scanner.rest.startswith(b"*") and b"\r\n" not in scanner.rest else CHECK
    return CtlError(f"{path} is damaged at byte {error.offset:,}: {error}", hint)


def _is_end_mark(path: Path, offset: int) -> bool:
    """Whether the rest of the file is the mark that ends a diskless sync. `valkey-cli --rdb -` and
    `redis-cli --rdb -` leave it there, since they cannot truncate their output.
    """
    with path.open("rb") as file:
        file.seek(offset)
        return bool(_END_MARK.fullmatch(file.read(READ_BYTES)))


def _unusable(path: Path, error: RdbError) -> CtlError:
    """The error for a truncated, too new or damaged snapshot. Nothing has been written at this point."""
    if isinstance(error, RdbTruncatedError):
        return CtlError(
            f"{path} is truncated: it ends early, after {count(path.stat().st_size, 'byte')}",
            "Nothing was imported. Copy it again, when the server has finished saving.",
        )
    if error.offset < HEADER_BYTES:
        return CtlError(
            f"{path} cannot be imported: {error.text.partition(' (')[0]}",
            "A newer server has probably written it. Upgrade Shoal, or import from that server with --scan.",
        )
    return CtlError(
        f"{path} cannot be imported: {error}",
        f"Nothing was imported. It may be damaged: `redis-check-rdb {path}` says more.",
    )


def _check_format(path: Path, head: bytes) -> None:
    """Raises CtlError for a file that has to be converted first, or has lost the start of its snapshot."""
    if packed := next((undo for magic, undo in PACKED.items() if head.startswith(magic)), ""):
        raise CtlError(f"{path} is compressed", f"Decompress it first: {packed} {path}")
    if head.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        raise CtlError(f"{path} is UTF-16 text", "Convert it first: iconv -f UTF-16 -t UTF-8")
    if head and is_rdb(head) is None:
        raise _unusable(path, RdbTruncatedError(len(head), HEADER_BYTES - len(head)))
