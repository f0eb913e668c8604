"""The manifest of a multi-part AOF: which files make up the data set, and in which order.

At most one *base* holds everything up to the last rewrite (as RDB, or as commands). The *increments* hold the
later changes, in order. *History* files have been replaced by a rewrite but not yet deleted. A manifest is
immutable: each step creates a new one, which is written to a temporary file and renamed over the old one. So
the disk always has a complete manifest.

    file appendonly.aof.2.base.rdb seq 2 type b
    file appendonly.aof.2.incr.aof seq 2 type i

Source: redis.conf's chapter on append-only mode; the layout is that of Redis 7.0.
"""

import os
from dataclasses import dataclass, replace
from enum import Enum

from node.base.files import replacing
from node.base.integers import parse_integer
from node.base.quoting import quote
from node.base.tokens import split_args

LINE_BYTES_MAX = 1024
_QUOTED = frozenset(b"\\\"'\n\r\t\a\b \x0b\x0c")


class FileType(Enum):
    """The type of an AOF file, by its letter in the manifest."""

    BASE = b"b"
    HISTORY = b"h"
    INCREMENT = b"i"


class ManifestError(Exception):
    """A manifest that cannot be read or written; the text says why, and names the line."""


@dataclass(frozen=True, slots=True)
class AofFile:
    """A line of the manifest; `name` has no directory, `sequence` counts bases or increments from 1.

    A base may state its `size_bytes`, in a field that other servers skip.
    """

    name: str
    sequence: int
    type: FileType
    size_bytes: int | None = None

    def line(self) -> bytes:
        name = os.fsencode(self.name)
        if any(byte in _QUOTED or not 32 <= byte < 127 for byte in name):
            name = quote(name)
        size = b"" if self.size_bytes is None else b" size %d" % self.size_bytes
        return b"file %b seq %d type %b%b\n" % (name, self.sequence, self.type.value, size)


@dataclass(frozen=True, slots=True)
class Manifest:
    """The files of a multi-part AOF. `increments` are in the order of their commands."""

    base: AofFile | None = None
    increments: tuple[AofFile, ...] = ()
    history: tuple[AofFile, ...] = ()

    @property
    def files(self) -> tuple[AofFile, ...]:
        """The files that make up the data set, in loading order."""
        return (*((self.base,) if self.base else ()), *self.increments)

    @property
    def all_files(self) -> tuple[AofFile, ...]:
        return (*((self.base,) if self.base else ()), *self.history, *self.increments)

    def dump(self) -> bytes:
        return b"".join(file.line() for file in self.all_files)

    def with_base(self, stem: str, suffix: str, size_bytes: int | None = None) -> tuple[Manifest, AofFile]:
        """Returns the manifest with a new base, and that base; the old one becomes history.

        `suffix` is `rdb` or `aof`.
        """
        sequence = self._next_sequence(FileType.BASE, ".base.")
        base = AofFile(f"{stem}.{sequence}.base.{suffix}", sequence, FileType.BASE, size_bytes)
        old = () if self.base is None else (replace(self.base, type=FileType.HISTORY),)
        return replace(self, base=base, history=(*old, *self.history)), base

    def with_increment(self, stem: str) -> tuple[Manifest, AofFile]:
        """Appends a new increment, to be written from now on."""
        sequence = self._next_sequence(FileType.INCREMENT, ".incr.")
        increment = AofFile(f"{stem}.{sequence}.incr.aof", sequence, FileType.INCREMENT)
        return replace(self, increments=(*self.increments, increment)), increment

    def with_rewritten(self, keep: int) -> Manifest:
        """Returns the manifest with all increments but the last `keep` marked as history."""
        count = len(self.increments) - keep
        old = tuple(replace(file, type=FileType.HISTORY) for file in reversed(self.increments[:count]))
        return replace(self, increments=self.increments[count:], history=(*old, *self.history))

    def without_history(self) -> Manifest:
        return replace(self, history=())

    def _next_sequence(self, type: FileType, mark: str) -> int:
        """History files count too: they may still exist, and must not be overwritten."""
        used = [
            file.sequence
            for file in self.all_files
            if file.type is type or (file.type is FileType.HISTORY and mark in file.name)
        ]
        return max(used, default=0) + 1


def parse(data: bytes) -> Manifest:
    """Parses a manifest. Raises ManifestError with Redis's reasons and the number of the line."""
    if not data:
        raise ManifestError("Found an empty AOF manifest")
    base: AofFile | None = None
    increments: list[AofFile] = []
    history: list[AofFile] = []
    for number, line in enumerate(data.splitlines(keepends=True), 1):
        if line.startswith(b"#"):
            continue
        try:
            file = _parse_line(line)
            if file.type is FileType.BASE:
                if base is not None:
                    raise ManifestError("Found duplicate base file information")
                base = file
            elif file.type is FileType.INCREMENT:
                if increments and file.sequence <= increments[-1].sequence:
                    raise ManifestError("Found a non-monotonic sequence number")
                increments.append(file)
            else:
                history.append(file)
        except ManifestError as error:
            shown = line.decode("utf-8", "backslashreplace").strip()
            raise ManifestError(f"{error}, at line {number}: {shown!r}") from None
    return Manifest(base, tuple(increments), tuple(history))


def _parse_line(line: bytes) -> AofFile:
    if len(line) > LINE_BYTES_MAX or not line.endswith(b"\n"):
        raise ManifestError("The AOF manifest file contains too long line")
    args = split_args(line.strip())
    if not args or len(args) < 6 or len(args) % 2:
        raise ManifestError("Invalid AOF manifest file format")
    fields = {name.lower(): value for name, value in zip(args[::2], args[1::2], strict=True)}
    name = os.fsdecode(fields.get(b"file", b""))
    sequence = parse_integer(fields.get(b"seq", b""))
    letter = fields.get(b"type", b"")[:1]
    if not name or sequence is None or sequence < 1 or not letter:
        raise ManifestError("Invalid AOF manifest file format")
    if "/" in name or name in (".", ".."):
        raise ManifestError("File can't be a path, just a filename")
    try:
        type = FileType(letter)
    except ValueError:
        raise ManifestError("Unknown AOF file type") from None
    return AofFile(name, sequence, type, parse_integer(fields.get(b"size", b"")))


def read(path: str) -> Manifest | None:
    """The manifest at `path`, None when there is none. Raises ManifestError, which names the path."""
    try:
        with open(path, "rb") as file:
            return parse(file.read())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ManifestError(
            f"can't open the AOF manifest file {path} for reading: {error.strerror}"
        ) from error
    except ManifestError as error:
        raise ManifestError(f"AOF manifest file {path}: {error}") from None


def write(path: str, manifest: Manifest) -> None:
    """Replaces the manifest at `path`; the rename is durable once the directory is synced. Raises
    ManifestError, leaving the old manifest in place.
    """
    try:
        with replacing(path, syncs_name=False) as file:
            file.write(manifest.dump())
    except OSError as error:
        raise ManifestError(f"Can't write the AOF manifest file {path}: {error.strerror}") from error
