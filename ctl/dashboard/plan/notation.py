r"""Names and values as text for the page, and back, without loss.

Printable UTF-8 stands for itself, a backslash is doubled, and any other byte is written `\xHH`. That includes
invisible characters, and the carriage return, which a browser's text field would change.
"""

import re
from contextlib import suppress
from typing import NamedTuple

from ctl.errors import UsageError
from ctl.text import shown

NAME_BYTES = 8 * 1024
"""The longest name of a key that the page can open: it becomes part of a URL."""
VALUE_BYTES = 64 * 1024
"""The most that the page shows of one string or element at a time, and the most that it can edit."""

_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.?))", re.DOTALL)
_WILDCARD = re.compile(rb"[*?\[]")
_NEVER_ESCAPED = re.compile(rb"[\w$\x80-\xff]?")
_GLOB_SPECIAL = re.compile(rb"[*?\[\]\\]")


class Truncated(bytes):
    """The start of a string whose full length is `size_bytes`."""

    size_bytes: int

    @classmethod
    def of(cls, start: bytes, size_bytes: int) -> Truncated:
        self = cls(start)
        self.size_bytes = size_bytes
        return self


def size_of(data: bytes) -> int:
    return data.size_bytes if isinstance(data, Truncated) else len(data)


def escape(data: bytes, *, multiline: bool = False) -> str:
    """Writes `data` in the notation; `multiline` keeps line feeds and tabs."""

    def written(char: str) -> str:
        if char == "\\":
            return "\\\\"
        if shown(char) == char and (multiline or char not in "\n\t"):
            return char
        return "".join(f"\\x{byte:02x}" for byte in char.encode(errors="surrogateescape"))

    text = data.decode(errors="surrogateescape")
    return text.translate({ord(char): written(char) for char in set(text)})


def unescape(text: str) -> bytes:
    """Reverses `escape`. Raises UsageError."""

    def byte(found: re.Match[bytes]) -> bytes:
        if found[1]:
            return bytes([int(found[1], 16)])
        if found[2] != b"\\":
            raise UsageError("invalid escape", r"Write a byte as \xHH, and a backslash as \\.")
        return b"\\"

    return _ESCAPE.sub(byte, utf8(text))


def utf8(text: str) -> bytes:
    """Raises UsageError for an unpaired surrogate, which JSON can carry."""
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise UsageError("the text is not valid Unicode") from None


def parse_pattern(text: str) -> bytes:
    r"""A glob pattern in which `\xHH` matches that byte. An empty one matches everything."""

    def byte(found: re.Match[bytes]) -> bytes:
        return _GLOB_SPECIAL.sub(rb"\\\g<0>", bytes([int(found[1], 16)])) if found[1] else found[0]

    return _ESCAPE.sub(byte, utf8(text)) or b"*"


def prefix_pattern(prefix: bytes) -> str:
    """The pattern, as `parse_pattern` reads it, of the names that start with `prefix`."""
    return re.sub(r"[*?\[\]]", r"\\\g<0>", escape(prefix)) + "*"


class Search(NamedTuple):
    """The `names` to look up, and the `pattern` to scan for unless it is empty."""

    names: list[bytes]
    pattern: bytes


def parse_search(text: str) -> Search:
    r"""Reads a search both as a name and as a pattern, since `user[1]` may be either. Raises UsageError.

    A backslash that escapes nothing, as in `App\Models\*`, shows that all of them are meant literally.
    `App\*` is both the name `App*` and a pattern for the names that start with `App\`.
    """
    typed = utf8(text)
    is_plain = any(not byte and _NEVER_ESCAPED.fullmatch(char) for byte, char in _ESCAPE.findall(typed))
    plain = typed.replace(b"\\", b"\\\\")
    pattern = plain if is_plain else parse_pattern(text)
    names = [typed] if b"[" in typed or b"\\" in typed else []  # otherwise the pattern matches it
    with suppress(UsageError):
        names += [unescape(text)] if names else []
    if _WILDCARD.search(_ESCAPE.sub(b"", pattern)):
        return Search(sorted({*names}), pattern)
    escapes_only_stars = {char for _, char in _ESCAPE.findall(typed)} == {b"*"}
    return Search(
        sorted({*names, re.sub(rb"(?s)\\(.)", rb"\1", pattern)}), plain if escapes_only_stars else b""
    )


def parse_number(text: str, what: str, limit: int = 2**63) -> int:
    """A whole number below `limit`; empty text is 0. Raises UsageError."""
    if not re.fullmatch(r"[0-9]{0,20}", text) or int(text or 0) >= limit:
        raise UsageError(f"{what} must be a whole number from 0 to {limit - 1:,}")
    return int(text or 0)
