"""The one place that converts text files, as editors and Windows save them, to UTF-8 with line feeds.

The encoding is detected from a byte-order mark or from the NUL bytes of UTF-16, which no configuration
contains otherwise. Invalid UTF-8 is left unchanged: redis.conf may contain any bytes, even in passwords.
"""

from __future__ import annotations

import codecs
import re

# Longer marks first: the UTF-32 mark starts with the UTF-16 mark.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_BLANK_LOOKALIKE = re.compile(rb"\xc2\xa0|\xe2\x80[\x80-\x8b]|\xe2\x80\xaf|\xe3\x80\x80|\xef\xbb\xbf")
_OPENING_QUOTE = re.compile(rb"(?:^|[ \t>])(\xe2\x80[\x98\x9c\x9e]|\xc2\xab)")


class TextError(Exception):
    """A file that is not text. The message names the line, and what to do."""


def decoded(data: bytes) -> bytes:
    """The text of a file, from the bytes on disk. Raises TextError."""
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            data = data[len(mark) :]
            return _line_feeds(data if encoding == "utf-8" else _from(data, encoding))
    if b"\0" in data:
        odd, even = data[1::2], data[::2]
        if not odd.strip(b"\0") and b"\0" not in even:
            return _line_feeds(_from(data, "utf-16-le"))
        if not even.strip(b"\0") and b"\0" not in odd:
            return _line_feeds(_from(data, "utf-16-be"))
        line = data.count(b"\n", 0, data.index(b"\0")) + 1
        raise TextError(f"line {line} holds a NUL byte, so this is not a text file: save it as UTF-8")
    return _line_feeds(data)


def _from(data: bytes, encoding: str) -> bytes:
    try:
        return data.decode(encoding).encode()
    except UnicodeDecodeError as wrong:
        line = data[: wrong.start].decode(encoding, "replace").count("\n") + 1
        raise TextError(f"line {line} is damaged {encoding.upper()} text: save the file as UTF-8") from None


def _line_feeds(text: bytes) -> bytes:
    """Converts CR LF to LF; in a file without any LF, converts CR."""
    return text.replace(b"\r\n", b"\n") if b"\n" in text else text.replace(b"\r", b"\n")


def lookalike(line: bytes) -> str:
    """Describes a character that only looks like a blank or a quote; empty if there is none.

    For a line without straight quotes, which may have been copied from a web page or a word processor.
    """
    if found := _BLANK_LOOKALIKE.search(line):
        code = f"U+{ord(found.group().decode()):04X}"
        return f"the character {code} looks like a space but is not one: replace it with a space"
    if found := _OPENING_QUOTE.search(line):
        mark = found.group(1).decode()
        return f'{mark} is a typographic quote, which would be part of the value: use straight quotes (")'
    return ""
