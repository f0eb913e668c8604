"""The bytes of an AOF → commands with their offsets.

Commands are arrays of bulk strings in canonical form. Annotations may appear between them: lines that start
with `#` (`#TS:1700000000`, the time of the following commands). hiredis parses the file's blocks, many times
faster than any code here could. Its result is trusted only if re-encoding the commands reproduces the input.
Anything unusual (an annotation, damage) is parsed again by a careful parser, from the last boundary.

Bytes left over at the end of a file belong to a truncated command.

Source: redis.conf, aof-timestamp-enabled; the RESP specification.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

import hiredis

BULK_BYTES_MAX = 4 << 30
"""Larger than any argument that redis-server's proto-max-bulk-len allows."""
ZEROS_BYTES_MAX = 64 << 20
_HEADER_BYTES_MAX = 32
_ANNOTATION_BYTES_MAX = 1024
_STAR, _DOLLAR, _HASH = b"*$#"
# The type stub declares only one argument.
_encode: Callable[[tuple[bytes, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]
_announces_much = re.compile(rb"\*\d{7}").search


Request = list[bytes]


def wire_length(requests: list[Request]) -> int:
    """The size of these requests in canonical form; 0 if any is not a list of strings."""
    length = 0
    for request in requests:
        if type(request) is not list or not request or set(map(type, request)) != {bytes}:
            return 0
        length += 3 + len(str(len(request)))
        for argument in request:
            size = len(argument)
            length += size + 6 if size < 10 else size + 5 + len(str(size))
    return length


class AofFormatError(Exception):
    """Bytes that no server would write. `offset` is their position in the file."""

    def __init__(self, offset: int, text: str) -> None:
        super().__init__(text)
        self.offset = offset


class Batch(NamedTuple):
    """Consecutive commands, from the file offset `offset` up to `end`.

    They are in canonical form, so `wire_length` gives the offset of each one.
    """

    offset: int
    commands: list[Request]
    end: int

    def offset_of(self, index: int) -> int:
        return self.offset + wire_length(self.commands[:index])


class Annotation(NamedTuple):
    """A line that is not a command, without its `#` and line end."""

    offset: int
    text: bytes


class Scanner:
    """Parses a file starting at `offset`. Afterwards `offset` is always the first byte not yet yielded."""

    def __init__(self, offset: int = 0) -> None:
        self.offset = offset
        self._raw = bytearray()  # from `offset` on
        self._reader = hiredis.Reader()
        self._known_bytes = 0  # how much of _raw the reader has
        self._careful_until = 0  # hiredis is bypassed up to this offset

    @property
    def rest(self) -> bytes:
        """The bytes not yet yielded; empty after an intact file."""
        return bytes(self._raw)

    def feed(self, data: bytes) -> Iterator[Batch | Annotation]:
        """Yields the items that `data` completes. Raises AofFormatError after the last intact item."""
        raw = self._raw
        seam = max(0, len(raw) - _HEADER_BYTES_MAX)
        raw += data
        if _announces_much(raw, seam):
            self._be_careful()
        while raw:
            if raw[0] == _HASH:
                item: Batch | Annotation | None = self._annotation()
            elif raw[0] != _STAR:
                raise AofFormatError(self.offset, f"expected a command, found byte {raw[0]:#04x}")
            else:
                item = self._many() if self.offset >= self._careful_until else None
                if item is None and self.offset < self._careful_until:
                    item = self._one()
            if item is None:
                return
            yield item

    def check_rest(self) -> None:
        """Raises AofFormatError if `rest` is not a valid start of a command. hiredis would just keep waiting
        for the end of anything that looks like one.
        """
        if self._raw[:1] == b"*":
            self._be_careful()
            self._one()

    def _drop(self, size: int) -> None:
        del self._raw[:size]
        self.offset += size

    def _be_careful(self) -> None:
        self._careful_until = self.offset + len(self._raw)
        self._forget_reader()

    def _forget_reader(self) -> None:
        self._reader = hiredis.Reader()
        self._known_bytes = 0

    def _many(self) -> Batch | None:
        """As many commands as hiredis finds; None if none is complete, or the careful parser is needed."""
        raw = self._raw
        reader = self._reader
        reader.feed(bytes(raw[self._known_bytes :]))
        self._known_bytes = len(raw)
        try:
            found: list[Request] = list(iter(reader.gets, False))
            read = b"".join(map(_encode, map(tuple, found)))
        except (hiredis.ProtocolError, TypeError):
            self._be_careful()
            return None
        if not all(found):  # an empty command
            self._be_careful()
            return None
        if not found:
            return None
        size = len(read)
        behind = raw[size] if size < len(raw) else _STAR
        if not raw.startswith(read) or behind not in (_STAR, _HASH):
            self._be_careful()
            return None
        batch = Batch(self.offset, found, self.offset + size)
        self._drop(size)
        self._known_bytes -= size
        if behind == _HASH:
            self._forget_reader()
        return batch

    def _one(self) -> Batch | None:
        """The next command, None when it is not complete. Raises AofFormatError."""
        count, at = self._header(0, _STAR, "a command")
        if at and count < 1:
            raise AofFormatError(self.offset, "an empty command")
        words: Request = []
        raw = self._raw
        while at and len(words) < count:
            size, start = self._header(at, _DOLLAR, "an argument")
            at = end = start + size
            if not start or len(raw) < end + 2:
                return None
            if raw[end : end + 2] != b"\r\n":
                raise AofFormatError(self.offset + end, "an argument longer than its declared length")
            words.append(bytes(raw[start:end]))
            at = end + 2
        if not at:
            return None
        batch = Batch(self.offset, [words], self.offset + at)
        self._drop(at)
        return batch

    def _header(self, at: int, mark: int, what: str) -> tuple[int, int]:
        """Parses a `*` or `$` header: its number and the offset after it, or (0, 0) if incomplete."""
        raw = self._raw
        if at >= len(raw):
            return 0, 0
        if raw[at] != mark:
            raise AofFormatError(
                self.offset + at, f"expected {what} ({chr(mark)!r}), found byte {raw[at]:#04x}"
            )
        end = raw.find(b"\r\n", at, at + _HEADER_BYTES_MAX)
        text = bytes(raw[at + 1 : end if end >= 0 else at + _HEADER_BYTES_MAX].rstrip(b"\r"))
        if (text and not text.isdigit()) or (end < 0 and len(raw) >= at + _HEADER_BYTES_MAX):
            raise AofFormatError(self.offset + at, f"the size of {what} is not a number")
        if end < 0:
            return 0, 0
        number = int(text) if text else 0
        if not text or number > BULK_BYTES_MAX:
            raise AofFormatError(self.offset + at, f"the size of {what} is not a number")
        return number, end + 2

    def _annotation(self) -> Annotation | None:
        self._forget_reader()
        end = self._raw.find(b"\n")
        if end < 0:
            if len(self._raw) > _ANNOTATION_BYTES_MAX:
                raise AofFormatError(self.offset, "an unterminated annotation")
            return None
        found = Annotation(self.offset, bytes(self._raw[1:end]).rstrip(b"\r"))
        self._drop(end + 1)
        return found


def ends_in_zeros(path: str, offset: int) -> bool:
    """Whether the file, from the boundary `offset` on, holds at most a truncated command and then only zeros.
    A file system may leave that after a power failure. Raises OSError.
    """
    with open(path, "rb") as file:
        file.seek(offset)
        tail = file.read(ZEROS_BYTES_MAX + 1)
    stripped = tail.rstrip(b"\0")
    if len(tail) > ZEROS_BYTES_MAX or len(stripped) == len(tail):
        return False
    scanner = Scanner(offset)
    try:
        whole = list(scanner.feed(stripped))
        scanner.check_rest()
    except AofFormatError:
        return False
    return not whole
