"""`shoal-node check-aof [--fix | --salvage] MANIFEST|FILE`: reports where an AOF is damaged and what can be
cut off.

A file is intact up to some offset. The rest may be a torn tail from a crash: a partial command, an unfinished
transaction, zeros, or anything else that no command follows. In the last file such a tail can be cut off, and
is kept in a separate file. Damage in the middle is only reported, because cutting there would discard intact
commands. --salvage cuts at the damage wherever it is, reports what is lost, and keeps a copy.

Exit status: 0 if the AOF is valid (or has been repaired), 1 if not, 2 for a usage error.
"""

import errno
import fcntl
import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from typing import BinaryIO

from node.base.integers import parse_integer
from node.base.plurals import plural
from node.formats import aof_manifest as manifests
from node.formats.aof_manifest import AofFile, Manifest, ManifestError
from node.formats.aof_scan import Annotation, AofFormatError, AofScanner, CommandBatch
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import HEADER_BYTES, ForeignKey, Item, Key, RdbReader, is_rdb
from node.persistence.aof import salvage

USAGE = """\
Usage: shoal-node check-aof [--fix | --salvage] [--truncate-to-timestamp SECONDS] MANIFEST|FILE

  --fix      cut off the incomplete tail left by a crash
  --salvage  cut at the first damage, wherever it is; lists what would be lost first, and keeps a copy
  --truncate-to-timestamp
             cut off the commands after this Unix time; needs an AOF written with aof-timestamp-enabled
"""
BLOCK_BYTES = 1 << 20

_NAMES_SHOWN = 5

Say = Callable[[str], None]
Ask = Callable[[str], bool]


@dataclass(slots=True)
class FileResult:
    """The result for one file: `valid_bytes` of `size_bytes` are intact. `problem` is "" for a valid file.

    `cuttable` is true if nothing of value follows. `later_at` is the offset of the first data that is newer
    than the requested timestamp.
    """

    path: str
    size_bytes: int = 0
    valid_bytes: int = 0
    commands: int = 0
    has_rdb: bool = False
    keys: int = 0
    foreign: Counter[str] = field(default_factory=Counter)  # keys of types that only other servers support
    problem: str = ""
    cuttable: bool = False
    first_stamp_s: int | None = None
    last_stamp_s: int | None = None
    later_at: int | None = None


def examine(path: str, until_s: int | None = None) -> FileResult:
    """Reads a whole AOF file. With `until_s` (Unix time), also looks for newer data. Raises OSError."""
    found = FileResult(path, size_bytes=os.stat(path).st_size)
    with open(path, "rb") as file:
        begins_with_rdb = is_rdb(file.read(HEADER_BYTES))
        file.seek(0)
        rest = _read_rdb(found, file) if begins_with_rdb else b""
        if found.problem:
            return found
        reading = _Commands(found, file.tell() - len(rest), until_s)
        reading.feed(rest)
        while reading.damaged_at is None and (block := file.read(BLOCK_BYTES)):
            reading.feed(block)
        reading.end()
        if reading.broken_at is not None:
            found.cuttable = next(salvage.commands_behind(path, reading.broken_at), None) is None
    return found


def _read_rdb(found: FileResult, file: BinaryIO) -> bytes:
    """Returns the bytes that were read after the RDB part."""
    found.has_rdb = True
    reader = RdbReader()
    try:
        while not reader.ended and (block := file.read(BLOCK_BYTES)):
            _count_keys(found, reader.feed(block))
        _count_keys(found, reader.close())
    except RdbError as error:
        found.problem = f"the RDB part is damaged: {error}"
        return b""
    found.valid_bytes = file.tell() - len(reader.rest)
    return reader.rest


def _count_keys(found: FileResult, items: Iterable[Item]) -> None:
    for item in items:
        if type(item) is Key:
            found.keys += 1
        elif type(item) is ForeignKey:
            found.foreign[item.kind] += 1


class _Commands:
    """Checks the command part of a file, starting at `offset`."""

    def __init__(self, found: FileResult, offset: int, until_s: int | None) -> None:
        self._found = found
        self._until_s = until_s
        self._scanner = AofScanner(offset)
        self._multi_at: int | None = None  # offset of the open transaction's MULTI
        self.damaged_at: int | None = None  # offset of bytes that no server would write
        self.broken_at: int | None = None  # `damaged_at`, or the offset of an incomplete command

    def feed(self, data: bytes) -> None:
        try:
            for item in self._scanner.feed(data):
                if type(item) is CommandBatch:
                    self._batch(item)
                elif type(item) is Annotation:
                    self._annotation(item)
                if self._multi_at is None:
                    self._found.valid_bytes = self._scanner.offset
        except AofFormatError as error:
            self._damaged(error.offset, str(error))

    def _damaged(self, offset: int, text: str) -> None:
        if self.damaged_at is None:
            self.damaged_at = self.broken_at = offset
            self._found.problem = f"{text}, at offset {offset}"

    def _batch(self, batch: CommandBatch) -> None:
        self._found.commands += len(batch.commands)
        for index, argv in enumerate(batch.commands):
            if len(argv) != 1:
                continue
            arg = argv[0].upper()
            if arg == b"MULTI":
                offset = batch.offset_of(index)
                if self._multi_at is not None:
                    raise AofFormatError(offset, "a MULTI inside a transaction")
                self._multi_at = offset
                self._found.valid_bytes = offset
            elif arg == b"EXEC":
                if self._multi_at is None:
                    self._found.valid_bytes = batch.offset_of(index)
                    raise AofFormatError(self._found.valid_bytes, "an EXEC without its MULTI")
                self._multi_at = None

    def _annotation(self, annotation: Annotation) -> None:
        found = self._found
        stamp_s = parse_integer(annotation.text[3:]) if annotation.text.startswith(b"TS:") else None
        if stamp_s is None:
            return
        found.first_stamp_s = found.first_stamp_s or stamp_s
        found.last_stamp_s = stamp_s
        if self._until_s is not None and stamp_s > self._until_s and found.later_at is None:
            found.later_at = annotation.offset if self._multi_at is None else self._multi_at

    def end(self) -> None:
        found, scanner = self._found, self._scanner
        try:
            scanner.check_rest()
        except AofFormatError as error:
            self._damaged(error.offset, str(error))
        if self.damaged_at is not None:
            return
        found.cuttable = True
        if self._multi_at is not None:
            found.problem = f"the transaction at offset {self._multi_at} has no EXEC"
        elif scanner.rest:
            self.broken_at = scanner.offset
            found.problem = f"the command at offset {scanner.offset} is incomplete"


# The tool


@dataclass(frozen=True, slots=True)
class CheckOptions:
    """The parsed command line."""

    path: str
    fix: bool = False
    salvage: bool = False
    until_s: int | None = None

    @property
    def may_change(self) -> bool:
        return self.fix or self.salvage or self.until_s is not None


@dataclass(frozen=True, slots=True)
class ManifestPosition:
    """A file's position in a multi-part AOF: the manifest, and the files that are loaded after it."""

    manifest_path: str
    manifest: Manifest
    followers: tuple[AofFile, ...]


def parse_order(args: Sequence[str]) -> CheckOptions | None:
    """Returns None on a usage error."""
    rest = list(args)
    fix, salvaging, until_s = False, False, None
    while rest and rest[0].startswith("--"):
        option = rest.pop(0)
        if option == "--fix":
            fix = True
        elif option == "--salvage":
            salvaging = True
        elif option == "--truncate-to-timestamp" and rest and rest[0].isdigit():
            until_s = int(rest.pop(0))
        else:
            return None
    return CheckOptions(rest[0], fix, salvaging, until_s) if len(rest) == 1 else None


def main(args: Sequence[str], say: Say, ask: Ask) -> int:
    """Returns the exit status. `ask` prompts the user and returns True for yes."""
    order = parse_order(args)
    if order is None:
        say(USAGE.rstrip())
        return 2
    try:
        with _alone(os.path.dirname(order.path)) if order.may_change else nullcontext():
            if _is_manifest(order.path):
                return _check_manifest(order, say, ask)
            return int(not _check_file(order, order.path, say, ask))
    except (OSError, ManifestError) as error:
        say(f"Cannot check {order.path}: {_reason(error)}")
        return 1


@contextmanager
def _alone(directory: str) -> Iterator[None]:
    """Locks the directory so that no Shoal node can write in it. Raises OSError if a node holds the lock."""
    descriptor = os.open(directory or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise OSError(errno.EBUSY, "a node is running on this directory: stop it first") from None
    finally:
        os.close(descriptor)


def _reason(failed: Exception) -> str:
    return (failed.strerror or str(failed)) if isinstance(failed, OSError) else str(failed)


def _is_manifest(path: str) -> bool:
    with open(path, "rb") as file:
        return path.endswith(".manifest") or file.read(5) == b"file "


def _check_manifest(order: CheckOptions, say: Say, ask: Ask) -> int:
    manifest = manifests.read(order.path)
    assert manifest is not None, "it has just been looked into"
    directory = os.path.dirname(order.path)
    say(f"The manifest {order.path} is well-formed and lists {plural(len(manifest.files), 'file')}:")
    good = True
    files = manifest.files
    for number, file in enumerate(files, 1):
        if file not in manifest.files:
            break  # salvaging took it out
        path = os.path.join(directory, file.name)
        try:
            good &= _check_file(order, path, say, ask, ManifestPosition(order.path, manifest, files[number:]))
            manifest = manifests.read(order.path) or manifest
        except OSError as error:
            say(f"{path}: {_reason(error)}")
            good = False
    named = {file.name for file in manifest.all_files}
    for name in sorted(set(os.listdir(directory or ".")) - named - {os.path.basename(order.path)}):
        say(f"{name} is not listed in the manifest and is ignored.")
    say("All files are good." if good else "The AOF is not valid.")
    return int(not good)


def _check_file(
    order: CheckOptions, path: str, say: Say, ask: Ask, location: ManifestPosition | None = None
) -> bool:
    """Returns whether the file is valid afterwards. Raises OSError, ManifestError."""
    found = examine(path, order.until_s)
    what = f"RDB with {plural(found.keys, 'key')}, " if found.has_rdb else ""
    what += plural(found.commands, "command")
    say(f"{path}: {found.size_bytes} bytes: {what}; valid up to offset {found.valid_bytes}.")
    if found.first_stamp_s is not None and found.last_stamp_s is not None:
        say(f"  Timestamps range from {_time(found.first_stamp_s)} to {_time(found.last_stamp_s)}.")
    elif order.until_s is not None and found.commands:
        say("  It has no timestamps to cut at: it was written without aof-timestamp-enabled.")
    for kind, count in found.foreign.items():
        say(f"  {plural(count, 'more key')} of {kind}: the file loads only with rdb-skip-module-values yes.")
    if found.problem:
        say(f"  PROBLEM: {found.problem}.")
        if order.salvage:
            return _offer_salvage(found, location, say, ask)
    is_last = location is None or not location.followers
    if found.problem:
        return _offer_cut(order, found, found.valid_bytes, say, ask, is_last=is_last)
    if found.later_at is not None:
        return _offer_cut(order, found, found.later_at, say, ask, is_last=is_last)
    return True


def _time(stamp_s: int) -> str:
    return f"{stamp_s} ({time.strftime('%Y-%m-%d %H:%M:%S', time.gmtime(stamp_s))} UTC)"


def _offer_salvage(found: FileResult, location: ManifestPosition | None, say: Say, ask: Ask) -> bool:
    """Cuts the AOF where the damage starts, if the user agrees; True if the AOF is valid afterwards."""
    at = found.valid_bytes
    if found.has_rdb and not at:
        say("  Nothing can be salvaged: the damage is in the RDB part. Restore the file from a copy.")
        return False
    lost = salvage.count_commands(found.path, at)
    size = plural(found.size_bytes - at, "byte")
    say(f"  Cutting at offset {at} drops {size} of this file: {_commands(lost)};")
    followers = location.followers if location is not None else ()
    for file in followers:
        path = os.path.join(os.path.dirname(found.path), file.name)
        lost = salvage.count_commands(path, 0)
        say(f"  all of {file.name}, {os.path.getsize(path)} bytes: {_commands(lost)};")
    say("  the original files are kept under other names.")
    if not ask("Continue? [y/N]: "):
        say("  Nothing has been changed.")
        return False
    if location is not None and followers:
        for kept in salvage.forget(location.manifest_path, location.manifest, followers):
            say(f"  Kept: {kept}")
    say(f"  Kept: {salvage.cut(found.path, at)}")
    say(f"  Cut at offset {at}: {found.path} is good now.")
    return True


def _commands(lost: Counter[str]) -> str:
    """Formats the number of commands and their most frequent names."""
    names = ", ".join(f"{count} {name}" for name, count in lost.most_common(_NAMES_SHOWN))
    return plural(lost.total(), "complete command") + (f" ({names})" if names else "")


def _offer_cut(order: CheckOptions, found: FileResult, at: int, say: Say, ask: Ask, *, is_last: bool) -> bool:
    """Truncates a file if that is safe and the user agrees; True if the file is valid afterwards."""
    size_bytes = found.size_bytes - at
    wanted = order.fix if found.problem else True
    if found.problem and not found.cuttable:
        why = "the damage is in the RDB part" if found.has_rdb and not at else "commands follow the damage"
        say(f"  Nothing is cut, because {why}. Restore the file from a copy, or try --salvage.")
        return False
    if not is_last:
        say("  Nothing is cut: this is not the last file, and the later files depend on all of it.")
        return False
    if not wanted:
        say(f"  The last {plural(size_bytes, 'byte')} can be cut off: use --fix.")
        return False
    kept = salvage.tail_name(found.path, at)
    say(f"  {plural(size_bytes, 'byte')} from offset {at} would be cut off and kept in {kept}.")
    if not ask("Continue? [y/N]: "):
        say("  Nothing has been changed.")
        return False
    salvage.copy_tail(found.path, at, kept)
    os.truncate(found.path, at)
    say(f"  Cut at offset {at}: {found.path} is good now.")
    return True
