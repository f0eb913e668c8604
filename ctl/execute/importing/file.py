"""Imports keys from files: an RDB file, a single-file AOF, or a multi-part AOF with its manifest.

A first pass reads everything before anything is written, and reports what is missing, damaged or cannot be
imported. The second pass loads the snapshot at the start of a file by RESTORE and applies the commands after
it. Data from before the last FLUSHALL is skipped, since none of it survives.

A crash, or copying the files of a server that is still writing, truncates the last file in the middle of a
command. Like a server, ctl imports the complete commands and reports the truncation.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import trio

from ctl.errors import CtlError, UsageError
from ctl.execute.backup.files import READ_BYTES
from ctl.execute.backup.rdb import Cutter, Entry, Item
from ctl.execute.backup.take import Meter
from ctl.execute.importing.apply import Applier, key_table
from ctl.execute.importing.run import GO_ON, Order
from ctl.execute.restore.load import Functions, Loader, Reading
from ctl.execute.restore.run import databases_of, pieces_of, stoppable, target_of, unreadable
from ctl.plan.backup import MANIFEST, Transfer
from ctl.plan.findings.finding import count
from ctl.plan.import_ import DEFINING, FOR_ALL, IGNORED, Argv, Contents, Origin, Part, database, databases
from ctl.plan.import_rare import Rare
from ctl.plan.restore import Outcome
from node.aof.manifest import Manifest, ManifestError, parse
from node.aof.scan import AofFormatError, Batch, Scanner, ends_in_zeros
from node.rdb.errors import RdbError, RdbTruncatedError
from node.rdb.file import HEADER_BYTES, is_rdb

SUFFIX = ".manifest"
CHECK = "`shoal-node check-aof` shows details, and what can be recovered."
LINE_ENDS = "Its line endings were changed in transfer: copy it again, as a binary file."
KEPT = FOR_ALL | {b"select"}
PACKED = {
    b"\x1f\x8b": "gunzip",
    b"\x28\xb5\x2f\xfd": "unzstd",
    b"BZh": "bunzip2",
    b"\xfd7zXZ": "unxz",
    b"PK\x03\x04": "unzip",
}
"""The magic bytes of compressed files, and the tool that decompresses each."""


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


def look_at_files(
    title: str, files: Sequence[Path], db: int | None, on_bytes: Callable[[int], None]
) -> Origin:
    """Reads everything to the end. Raises CtlError."""
    survey = _Survey(on_bytes)
    try:
        parts = [survey.read(file, last=file == files[-1]) for file in files]
    except OSError as error:
        raise unreadable(error.filename, error) from error
    left = frozenset(+survey.keys | +survey.written)
    wanted = left if has_several(db, left) else frozenset({db or 0})
    return Origin(
        title,
        keys=sum(survey.keys[each] for each in wanted),
        size_bytes=sum(part.end for part in parts),
        databases=left,
        rare=survey.rare_in(wanted),
        contents=Contents(tuple(parts), survey.commands_in(wanted), survey.flushed_in(wanted), survey.torn),
    )


def has_several(db: int | None, left: frozenset[int]) -> bool:
    """Whether keys of several databases are wanted. `left` are the databases that end up non-empty."""
    return db is None and bool(left - {0})


class _Survey:
    """Tallies the contents of a sequence of files, by database."""

    def __init__(self, on_bytes: Callable[[int], None]) -> None:
        self.keys: Counter[int] = Counter()
        self.written: Counter[int] = Counter()  # commands
        self.torn = ""
        self._commands: dict[int, Counter[bytes]] = defaultdict(Counter)  # by name
        self._rare: dict[int, dict[str, Rare]] = defaultdict(dict)  # among the snapshot's keys
        self._flushed_all = 0
        self._flushed: Counter[int] = Counter()
        self._on_bytes = on_bytes
        self._number = 0
        self._selected = 0

    def flushed_in(self, wanted: frozenset[int]) -> int:
        """The number of the last command that flushed these databases; nothing before it survives."""
        alone = next(iter(wanted)) if len(wanted) == 1 else None
        return self._flushed_all if alone is None else max(self._flushed_all, self._flushed[alone])

    def commands_in(self, wanted: frozenset[int]) -> Counter[bytes]:
        """The number of commands after that flush, by name."""
        found: Counter[bytes] = Counter()
        for db in wanted:
            found.update(self._commands[db])
        if len(wanted) > 1 and (flushes := sum(at > self._flushed_all for at in self._flushed.values())):
            found[b"flushdb"] += flushes
        return found

    def rare_in(self, wanted: frozenset[int]) -> dict[str, Rare]:
        found: dict[str, Rare] = {}
        for db in sorted(wanted):
            for kind, rare in self._rare[db].items():
                found[kind] = found.get(kind, Rare(0)) + rare
        return found

    def read(self, path: Path, *, last: bool) -> Part:
        """Raises CtlError for damage, OSError."""
        earlier, self._selected = self._number, 0
        with path.open("rb") as file:
            head = file.read(HEADER_BYTES)
            file.seek(0)
            pieces = iter(partial(file.read, READ_BYTES), b"")
            _check_format(path, head)
            snapshot_bytes = self._read_snapshot(path, pieces) if is_rdb(head) else 0
            file.seek(snapshot_bytes)
            end = self._read_commands(path, pieces, snapshot_bytes)
        if end < (size := path.stat().st_size):
            if not last:
                raise CtlError(f"{path} ends in the middle of a command, and it is not the last file", CHECK)
            left_out = count(size - end, "byte")
            self.torn = f"{path} ends in the middle of a command; its end is left out ({left_out})"
        return Part(path, snapshot_bytes, end, earlier)

    def _read_snapshot(self, path: Path, pieces: Iterator[bytes]) -> int:
        """Counts the snapshot's keys and returns its length in bytes."""
        cutter, size_bytes = Cutter(payloads=False), 0
        try:
            for piece in pieces:
                size_bytes += len(piece)
                self._on_bytes(len(piece))
                self._count(cutter.feed(piece))
                if cutter.ended:
                    break
            self._count(cutter.close())
        except RdbError as error:
            raise _unusable(path, error) from error
        return size_bytes - len(cutter.rest)

    def _count(self, items: Iterator[Item]) -> None:
        for item in items:
            if isinstance(item, Entry):
                self.keys[item.db] += 1
                if item.kind:
                    rare = self._rare[item.db]
                    rare[item.kind] = rare.get(item.kind, Rare(0)) + Rare(1, item.key)

    def _read_commands(self, path: Path, pieces: Iterator[bytes], offset: int) -> int:
        """Counts the commands and returns their end offset. An unfinished transaction is left out."""
        scanner = Scanner(offset)
        waiting: list[Argv] = []  # since MULTI
        begun_at = -1
        try:
            for piece in pieces:
                self._on_bytes(len(piece))
                for item in scanner.feed(piece):
                    if not isinstance(item, Batch):
                        continue
                    for index, argv in enumerate(item.commands):
                        name = argv[0].lower()
                        if name == b"multi":
                            begun_at = item.offset_of(index)
                        elif name == b"exec":
                            begun_at = -1
                        waiting.append(argv)
                        if begun_at < 0:
                            self._take(waiting)
                            waiting = []
            scanner.check_rest()
        except AofFormatError as error:
            if not ends_in_zeros(str(path), scanner.offset):
                hint = CHECK if b"\r\n" in scanner.rest else LINE_ENDS
                raise CtlError(f"{path} is damaged at byte {error.offset:,}: {error}", hint) from error
        return scanner.offset if begun_at < 0 else begun_at

    def _take(self, commands: Sequence[Argv]) -> None:
        for argv in commands:
            self._number += 1
            name = argv[0].lower()
            if name == b"select":
                self._selected = database(argv[1])
            elif name == b"flushall":
                self._flushed_all = self._number
                self.keys, self.written = Counter(), Counter()
                self._commands.clear()
                self._rare.clear()
            elif name == b"flushdb":
                self._flushed[self._selected] = self._number
                self.keys[self._selected] = self.written[self._selected] = 0
                self._commands.pop(self._selected, None)
                self._rare.pop(self._selected, None)
            elif name not in IGNORED | FOR_ALL and not DEFINING(name):
                touched = databases(argv, self._selected)
                for db in touched:
                    self._commands[db][name] += 1
                self.written[min(touched)] += 1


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
    """Raises CtlError for a file that is not in a format that servers write."""
    if packed := next((undo for magic, undo in PACKED.items() if head.startswith(magic)), ""):
        raise CtlError(f"{path} is compressed", f"Decompress it first: {packed} {path}")
    if head and not head.startswith((b"*", b"#")) and not is_rdb(head):
        raise CtlError(
            f"{path} is neither an RDB file nor an append-only file",
            "Name a file that a server saved, such as dump.rdb.",
        )


async def import_files(order: Order, origin: Origin, on_progress: Callable[[Transfer], None]) -> Outcome:
    """Raises CtlError with a hint on how to continue."""
    contents, outcome = origin.contents, Outcome()
    assert contents is not None
    async with target_of(order.into, "import") as (routes, target):
        one = None if has_several(order.db, origin.databases) else order.db or 0
        databases = await databases_of(routes.fleet, target, one)
        meter = Meter(on_progress, origin.title, origin.size_bytes)
        functions = Functions(routes, order.into.existing, outcome)
        table = await key_table(routes.fleet, routes.primaries[0]) if contents.commands else {}

        async def work() -> None:
            for part in contents.parts:
                if part.snapshot_bytes:
                    loader = Loader(routes, order.into.existing, outcome, lambda _, keys: meter.add(0, keys))
                    reading = Reading(loader, functions, databases, keys=part.earlier >= contents.flushed)
                    await loader.run(
                        partial(reading.feed, pieces_of(part.path, meter, 0, part.snapshot_bytes))
                    )
                applier = Applier(routes, table, outcome, databases, functions.indexes)
                await _carry(part, applier, contents.flushed, meter)
            outcome.torn = contents.torn
            if order.db is None:
                outcome.others.clear()  # they ended up empty, or the plan would have refused

        await stoppable(work, outcome, GO_ON)
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    return outcome


async def _carry(part: Part, applier: Applier, flushed: int, meter: Meter) -> None:
    """Applies a file's commands. Before the last FLUSHALL, only commands without keys are applied."""
    scanner, number = Scanner(part.snapshot_bytes), part.earlier
    async for piece in pieces_of(part.path, meter, part.snapshot_bytes, part.end):
        for item in scanner.feed(piece):
            if isinstance(item, Batch):
                await applier.carry(
                    argv
                    for at, argv in enumerate(item.commands, number + 1)
                    if at > flushed or argv[0].lower() in KEPT
                )
                number += len(item.commands)
