"""The commands that edit a key, and their equivalent on the command line."""

import json
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from ctl.dashboard.plan.notation import VALUE_BYTES, parse_number
from ctl.errors import UsageError
from ctl.text import one_line
from node.base.quoting import quote

type Command = Sequence[bytes | str | int]

JSON = "ReJSON-RL"
SERIES = "TSDB-TYPE"
TTL_LIMIT_S = 10**12
_NUMBER = re.compile(rb"[+-]?((\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?|inf|nan)", re.IGNORECASE)
_ONE_PLACE = re.compile(rb'\$(?:\[(?:[0-9]+|"(?:[^"\\]|\\.)*")\])*')


@dataclass(frozen=True, slots=True)
class Edit:
    """An edit requested on the page.

    `action` is `set` or `remove` for an `element`, and `expire` or `delete` for the key. `version` is that of
    the element's row. For `expire`, `value` is in seconds, or empty.
    """

    db: int
    key: bytes
    type: str
    action: str
    version: str
    element: bytes
    value: bytes

    @property
    def is_of_element(self) -> bool:
        return self.action in ("set", "remove")

    @property
    def can_conflict(self) -> bool:
        """Whether it could overwrite a newer value. A set's member and a stream's entry never change."""
        return self.action == "set" or (self.action == "remove" and self.type not in ("set", "stream"))


@dataclass(frozen=True, slots=True)
class ElementCommands:
    """How to read, set and remove one element. All of them keep the key's TTL."""

    reads: Sequence[Command]
    set: Sequence[Command] = ()
    remove: Sequence[Command] = ()


ELEMENTS: Mapping[str, Callable[[bytes, bytes, bytes], ElementCommands]] = {
    "string": lambda key, _, value: ElementCommands(
        [("GETRANGE", key, 0, VALUE_BYTES)], [("SET", key, value, "KEEPTTL")]
    ),
    "hash": lambda key, name, value: ElementCommands(
        [("HGET", key, name)], [("HSET", key, name, value)], [("HDEL", key, name)]
    ),
    "list": lambda key, index, value: ElementCommands(
        [("LINDEX", key, index)], [("LSET", key, index, value)]
    ),
    # Adds first: a set that became empty would lose its TTL.
    "set": lambda key, member, value: ElementCommands(
        [("SISMEMBER", key, member)], [("SADD", key, value), ("SREM", key, member)], [("SREM", key, member)]
    ),
    "zset": lambda key, member, score: ElementCommands(
        [("ZSCORE", key, member)], [("ZADD", key, "XX", score, member)], [("ZREM", key, member)]
    ),
    "stream": lambda key, entry, _: ElementCommands(
        [("XRANGE", key, entry, entry, "COUNT", 1)], remove=[("XDEL", key, entry)]
    ),
    "array": lambda key, index, value: ElementCommands(
        [("ARGET", key, index)], [("ARSET", key, index, value)], [("ARDEL", key, index)]
    ),
    "vectorset": lambda key, name, attributes: ElementCommands(
        [("VEMB", key, name), ("VGETATTR", key, name)],
        [("VSETATTR", key, name, attributes)],
        [("VREM", key, name)],
    ),
    JSON: lambda key, path, value: ElementCommands(
        [("JSON.GET", key, path)], [("JSON.SET", key, path, value)], [("JSON.DEL", key, path)]
    ),
    SERIES: lambda key, time, value: ElementCommands(
        [("TS.RANGE", key, time, time, "COUNT", 1)],
        [("TS.ADD", key, time, value, "ON_DUPLICATE", "LAST")],
        [("TS.DEL", key, time, time)],
    ),
}


def element_commands(
    kind: str, key: bytes = b"", element: bytes = b"", value: bytes = b""
) -> ElementCommands:
    return ELEMENTS[kind](key, element, value) if kind in ELEMENTS else ElementCommands(())


def commands_of(edit: Edit) -> list[Command]:
    """Raises UsageError for an invalid edit."""
    element = element_commands(edit.type, edit.key, edit.element, edit.value)
    if edit.type == JSON and edit.is_of_element:
        require_one_place(edit.element)
    match edit.action:
        case "delete":
            return [("UNLINK", edit.key)]
        case "expire" if not edit.value:
            return [("PERSIST", edit.key)]
        case "expire":
            if not (seconds := parse_number(edit.value.decode(errors="replace"), "the TTL", TTL_LIMIT_S)):
                raise UsageError("a TTL of 0 would delete the key", "Leave it empty for no expiry.")
            return [("EXPIRE", edit.key, seconds)]
        case "remove" if element.remove:
            return list(element.remove)
        case "set" if element.set:
            _check_value(edit)
            return list(element.set)
    raise UsageError(f"the page has no action {edit.action!r} for the type {edit.type}")


def _check_value(edit: Edit) -> None:
    if edit.type == "set" and edit.value == edit.element:
        raise UsageError("the member is unchanged")
    if edit.type in ("zset", SERIES) and not _NUMBER.fullmatch(edit.value):
        raise UsageError("the value must be a number")
    if edit.type == JSON or (edit.type == "vectorset" and edit.value):
        try:
            json.loads(edit.value)
        except (ValueError, RecursionError) as error:
            raise UsageError(f"invalid JSON: {error}", "A string needs double quotes.") from None


def require_one_place(path: bytes) -> None:
    """Raises UsageError for a JSONPath that could have several matches, and so any cost."""
    if not _ONE_PLACE.fullmatch(path):
        raise UsageError("invalid path", 'Write it like $["lines"][0].')


def command_line(db: int, commands: Sequence[Command], selection: str) -> str:
    """The `ctl shell` command that does the same. Transactions and binary arguments go to standard input."""
    shell = ["ctl", "shell", *shlex.split(selection), *(["--db", str(db)] if db else [])]
    lines = [[arg if isinstance(arg, bytes) else str(arg).encode() for arg in each] for each in commands]
    if len(lines) > 1:
        lines = [[b"MULTI"], *lines, [b"EXEC"]]
    else:
        args = [arg.decode(errors="surrogateescape") for arg in lines[0]]
        if all(one_line(arg) == arg and not arg.startswith("-") for arg in args):
            return shlex.join([*shell, *args])
    typed = [b" ".join(arg if arg.isalnum() else quote(arg) for arg in line).decode() for line in lines]
    return f"printf '%s\\n' {shlex.join(typed)} | {shlex.join(shell)}"
