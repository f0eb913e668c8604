"""The shell's three forms of a reply: readable, raw and JSON."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence

from ctl.core.render import replies
from ctl.core.render.replies import Shown
from ctl.shell.plan.policies import ByNode
from ctl.text import json_text, shown
from node.base.quoting import quote

INDENTED_BYTES_MAX = 1024 * 1024
INDENTED_DEPTH_MAX = 32
_JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|\{\s*\}|\[\s*\]|[][{},:]|[^][{},:\s]+')
_AMBIGUOUS = re.compile(r'[("\s]|\Z|[^\n]*\s\Z').match
"""Text that would look like `(nil)` or a quoted string, or whose ends could not be seen."""


def readable(reply: Shown) -> bytes:
    if isinstance(reply, ByNode):
        lines = [line for node, each in reply.items() for line in replies.of_node(node.decode(), each, _text)]
    else:
        lines = replies.lines(reply, _text)
    return shown("\n".join(lines)).encode()


def raw(reply: Shown) -> bytes:
    """As redis-cli writes to a pipe: each element on a line, byte for byte."""
    if isinstance(reply, bytes):
        return reply
    if reply is None:
        return b""
    if isinstance(reply, bool):
        return b"(true)" if reply else b"(false)"
    if isinstance(reply, int | float):
        return replies.number(reply).encode()
    if isinstance(reply, Mapping):
        between = b"\n" if isinstance(reply, ByNode) else b" "
        return b"\n".join(raw(name) + between + raw(value) for name, value in reply.items())
    if isinstance(reply, Sequence):
        return b"\n".join(map(raw, reply))
    return reply.text.encode()


def raw_on_terminal(reply: Shown) -> bytes:
    return shown(raw(reply).decode(errors="backslashreplace").replace("\r\n", "\n")).encode()


def as_json(reply: Shown) -> bytes:
    return json_text(replies.to_json(reply)).encode()


def _text(value: bytes) -> list[str]:
    """Text as it is, JSON indented, and anything else quoted so that it can be typed again."""
    text = value.decode(errors="surrogateescape").replace("\r\n", "\n")
    if shown(text) != text or _AMBIGUOUS(text):
        return [quote(value).decode()]
    if _is_document(text):
        text = "".join(_indented(text))
    return text.removesuffix("\n").split("\n")


def _is_document(text: str) -> bool:
    if not text.startswith(("{", "[")) or len(text) > INDENTED_BYTES_MAX:
        return False
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def _indented(document: str) -> Iterator[str]:
    """Changes only white space: decoding and encoding again would round numbers and drop repeated names."""
    depth = 0
    for token in _JSON_TOKEN.findall(document):
        if token in ("}", "]"):
            depth -= 1
            yield "\n" + "  " * min(depth, INDENTED_DEPTH_MAX)
        yield ": " if token == ":" else token
        if token in ("{", "[", ","):
            depth += token != ","
            yield "\n" + "  " * min(depth, INDENTED_DEPTH_MAX)
