"""A reply as redis-cli shows it, and as JSON."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from ctl.core.render.json_output import Json


class ErrorText(Protocol):
    """An error reply: any object with a `text`."""

    text: str


type Shown = bytes | int | float | ErrorText | Sequence[Shown] | Mapping[bytes, Shown] | None
type TextFormat = Callable[[bytes], list[str]]


def _text_lines(reply: bytes) -> list[str]:
    try:
        text = reply.decode()
    except UnicodeDecodeError:
        return [repr(reply)[1:]]
    printable = all(char.isprintable() or char in "\r\n\t" for char in text)
    return (text.splitlines() or [""]) if printable else [repr(reply)[1:]]


def lines(reply: Shown, text: TextFormat = _text_lines) -> list[str]:
    """Formats a reply: `(integer) 3`, `(nil)`, `(error) ERR …`, numbered elements; strings by `text`."""
    if reply is None:
        return ["(nil)"]
    if isinstance(reply, bytes):
        return text(reply)
    if isinstance(reply, bool):
        return ["(true)" if reply else "(false)"]
    if isinstance(reply, int | float):
        return [f"({'integer' if isinstance(reply, int) else 'double'}) {number(reply)}"]
    if isinstance(reply, Mapping):
        entries = [_entry(lines(name, text), lines(value, text)) for name, value in reply.items()]
        return _numbered(entries, "#") or ["(empty hash)"]
    if isinstance(reply, Sequence):
        return _numbered([lines(element, text) for element in reply], ")") or ["(empty array)"]
    return [f"(error) {reply.text}"]


def of_node(node: str, reply: Shown, text: TextFormat = _text_lines) -> list[str]:
    """Formats one of the replies of several nodes."""
    own = [f"  {line}" for line in lines(reply, text)]
    return [node + own[0]] if len(own) == 1 else [node, *own]


def number(value: float) -> str:
    return repr(value).removesuffix(".0")


def _entry(name: list[str], value: list[str]) -> list[str]:
    if len(value) == 1:
        return [*name[:-1], f"{name[-1]} => {value[0]}"]
    return [*name[:-1], f"{name[-1]} =>", *value]


def _numbered(elements: Sequence[list[str]], mark: str) -> list[str]:
    width = len(str(len(elements)))
    result = []
    for position, (first, *rest) in enumerate(elements, start=1):
        result.append(f"{position:>{width}}{mark} {first}")
        result += [" " * (width + 2) + line for line in rest]
    return result


def to_json(reply: Shown) -> Json:
    """Text as a string (bytes that are not UTF-8 as `\\xff` escapes), an error as `{"error": text}`."""
    if reply is None or isinstance(reply, int):
        return reply
    if isinstance(reply, bytes):
        return reply.decode(errors="backslashreplace")
    if isinstance(reply, float):
        return reply if math.isfinite(reply) else number(reply)
    if isinstance(reply, Mapping):
        return {str(to_json(name)): to_json(value) for name, value in reply.items()}
    if isinstance(reply, Sequence):
        return [to_json(element) for element in reply]
    return {"error": reply.text}
