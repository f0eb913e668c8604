"""Decodes the text files that users write: UTF-8, with or without a byte order mark, and any line ends."""

import re

_BLANK_LOOKALIKE = re.compile(rb"\xc2\xa0|\xe2\x80[\x80-\x8b]|\xe2\x80\xaf|\xe3\x80\x80|\xef\xbb\xbf")
_OPENING_QUOTE = re.compile(rb"(?:^|[ \t>])(\xe2\x80[\x98\x9c\x9e]|\xc2\xab)")


class TextError(Exception):
    """A file that is not text. The message names the line, and what to do."""


def text_of(data: bytes, errors: str = "strict") -> str:
    """Returns the text, with line feeds. Raises TextError."""
    if b"\0" in data:
        line = data.count(b"\n", 0, data.index(b"\0")) + 1
        raise TextError(f"line {line}: a NUL byte, as in UTF-16; save the file as UTF-8")
    try:
        return re.sub("\r\n?", "\n", data.decode("utf-8-sig", errors))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextError(f"line {line}: invalid UTF-8; save the file as UTF-8") from None


def decoded(data: bytes) -> bytes:
    """The same for redis.conf and ACL files, whose passwords and names may have any bytes."""
    return text_of(data, "surrogateescape").encode(errors="surrogateescape")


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
