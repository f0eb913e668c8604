"""The bytes of an AOF → commands with their offsets.

Commands are arrays of bulk strings in canonical form. Annotations may appear between them: lines that start
with `#` (`#TS:1700000000`, the time of the following commands). The request parser finds the commands
(aof_framing.pyx). It accepts more than a server writes, so inline and non-canonical commands are damage here,
except that `PipeScanner` takes inline ones.

Bytes left over at the end of a file belong to a truncated command.

Source: redis.conf, aof-timestamp-enabled; the RESP specification.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from node.formats.aof_framing import Framer, LongCommand, part_ends
from node.resp.request import RequestParser

ZEROS_BYTES_MAX = 64 << 20
_ANNOTATION_BYTES_MAX = 1024
_DOLLAR = ord("$")
_starts_with_size = re.compile(rb"\d+\r\n|\d*\r?\Z").match
_is_name = re.compile(rb"[A-Za-z_][\w.-]*").fullmatch
_LINE_SIZES = (256, 65537)  # to look for a line's end in: a usual line, and more than the parser takes

Request = list[bytes]


class AofFormatError(Exception):
    """Bytes that no server would write. `offset` is their position in the file."""

    def __init__(self, offset: int, text: str) -> None:
        super().__init__(text)
        self.offset = offset


@dataclass(frozen=True)
class CommandBatch:
    """Consecutive commands in canonical form, from the file offset `offset` up to `end`."""

    offset: int
    data: bytes | LongCommand

    @property
    def end(self) -> int:
        return self.offset + len(self.data)

    @cached_property
    def commands(self) -> list[Request]:
        return RequestParser().feed(bytes(self.data))

    def offset_of(self, index: int) -> int:
        offset = self.offset
        for request in self.commands[:index]:
            offset += 3 + len(str(len(request)))
            for size in map(len, request):
                offset += 5 + len(str(size)) + size
        return offset


class Annotation(NamedTuple):
    """A line that is not a command, without its `#` and line end."""

    offset: int
    text: bytes


class AofScanner:
    """Parses a file starting at `offset`. Afterwards `offset` is always the first byte not yet yielded.

    No server writes empty lines, but a file for `redis-cli --pipe` may have them.
    """

    def __init__(self, offset: int = 0, *, skips_empty_lines: bool = False) -> None:
        self._skipped = b"\r\n" if skips_empty_lines else b""
        self._framer = Framer(offset)

    @property
    def offset(self) -> int:
        return self._framer.offset

    @property
    def multi_at(self) -> int | None:
        """The offset of a MULTI that has been yielded without its EXEC."""
        return self._framer.multi_at

    @property
    def rest(self) -> bytes:
        """The bytes not yet yielded; empty after an intact file."""
        return self._framer.peek()

    def feed(self, data: bytes) -> Iterator[CommandBatch | Annotation]:
        """Yields the items that `data` completes. Raises AofFormatError after the last intact item."""
        self._framer.add(data)
        while first := self._framer.peek(1):
            if first == b"#":
                item: CommandBatch | Annotation | None = self._annotation()
            elif first == b"*":
                item = self._batch()
            elif first in self._skipped:
                self._framer.skip(1)
                continue
            else:
                item = self._inline()
            if item is None:
                return
            yield item

    def check_rest(self) -> None:
        """Raises AofFormatError if `rest` is not a valid start of a command. The parser judges a line or a
        command only when it is complete.
        """
        raw = self.rest
        if raw[:1] != b"*":
            return
        if raw.startswith(b"*0\r\n"):
            raise AofFormatError(self.offset, "an empty command")
        at = 0
        for at in part_ends(raw):
            if raw[at - 2 : at] != b"\r\n":
                raise AofFormatError(self.offset + at - 2, "an argument longer than its declared length")
        if at == len(raw):
            return
        if at and raw[at] != _DOLLAR:
            raise AofFormatError(self.offset + at, f"expected an argument ('$'), found byte {raw[at]:#04x}")
        if self._framer.is_damaged or not _starts_with_size(raw, at + 1):
            what = "an argument" if at else "a command"
            raise AofFormatError(self.offset + at, f"the size of {what} is not a number")

    def _batch(self) -> CommandBatch | None:
        """Returns the next complete commands, or None. Raises AofFormatError."""
        batch = CommandBatch(self.offset, self._framer.take_commands())
        if not batch.data and self._framer.is_damaged:
            self.check_rest()
        return batch if batch.data else None

    def _inline(self) -> CommandBatch | None:
        raise AofFormatError(self.offset, f"expected a command, found byte {self._framer.peek(1)[0]:#04x}")

    def _annotation(self) -> Annotation | None:
        line, line_end, _ = self._framer.peek(_ANNOTATION_BYTES_MAX + 1).partition(b"\n")
        if not line_end:
            if len(line) > _ANNOTATION_BYTES_MAX:
                raise AofFormatError(self.offset, "an unterminated annotation")
            return None
        found = Annotation(self.offset, line[1:].rstrip(b"\r"))
        self._framer.skip(len(line) + 1)
        return found


class PipeScanner(AofScanner):
    """Parses input for `redis-cli --pipe`, which may have inline commands too, each in a batch of its own.

    Any line is a request to the parser. So a line that starts with no possible name counts as damage: the
    remains of a broken array always include one, such as `$3`.
    """

    def __init__(self, offset: int = 0) -> None:
        super().__init__(offset, skips_empty_lines=True)
        self.has_inline = False

    def finish(self) -> Iterator[CommandBatch | Annotation]:
        """Like `feed`, at the end of the input, whose last line needs no line end."""
        if b"\r" in (line := self.rest.strip()) and not line.startswith(b"*"):
            raise AofFormatError(self.offset, "a carriage return does not end a line")
        return self.feed(b"" if line.startswith(b"*") else b"\n")

    def _inline(self) -> CommandBatch | None:
        for size in _LINE_SIZES:
            line, line_end, _ = self._framer.peek(size).partition(b"\n")
            if line_end:
                break
        batch, parser = CommandBatch(self.offset, line + line_end), RequestParser()
        requests = parser.feed(line + line_end)
        if b"\0" in line or (requests and not _is_name(requests[0][0])):
            raise AofFormatError(self.offset, f"expected a command, found {repr(line[:20].rstrip())[1:]}")
        if parser.error:
            raise AofFormatError(self.offset, parser.error.decode().removeprefix("Protocol error: "))
        if not line_end:
            return None
        self.has_inline |= bool(requests)
        self._framer.skip(len(batch.data))
        return batch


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
    scanner = AofScanner(offset)
    try:
        complete = list(scanner.feed(stripped))
        scanner.check_rest()
    except AofFormatError:
        return False
    return not complete
