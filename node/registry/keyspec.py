"""Where a command's keys are, declared once for cluster routing, ACL, COMMAND INFO and COMMAND GETKEYS.

A key specification has two steps: where to start the search (at an index, or after a keyword) and how to find
the keys from there (a range, or a count in the request). Commands whose keys cannot be described that way
supply a function.

Source: https://redis.io/docs/reference/key-specs/
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntFlag
from typing import NamedTuple


class KeyFlag(IntFlag):
    """What a command does to a key; the names are those of COMMAND INFO."""

    RO = 1
    RW = 2
    OW = 4
    RM = 8
    ACCESS = 16
    UPDATE = 32
    INSERT = 64
    DELETE = 128
    NOT_KEY = 256
    INCOMPLETE = 512
    VARIABLE_FLAGS = 1024

    def names(self) -> list[bytes]:
        """RO, RW, OW and RM are in upper case, the others in lower case."""
        return [_FLAG_NAMES[flag] for flag in KeyFlag if flag in self]


_FLAG_NAMES = {
    flag: (flag.name or "").encode() if flag < KeyFlag.ACCESS else (flag.name or "").lower().encode()
    for flag in KeyFlag
}


@dataclass(frozen=True, slots=True)
class Index:
    """The search starts at argument `index`."""

    index: int


class Keyword(NamedTuple):
    """The search starts after `keyword`, looked for from `start_from` (negative: backwards from the end)."""

    keyword: bytes
    start_from: int


@dataclass(frozen=True, slots=True)
class Unknown:
    """Cannot be determined from the form of the request."""


class Range(NamedTuple):
    """Keys up to `last` (relative to the beginning; negative: from the end), each `step`th argument.

    With `last` -1, a `limit` of 2 or more stops after 1/limit of the remaining arguments.
    """

    last: int = 0
    step: int = 1
    limit: int = 0


class KeyNum(NamedTuple):
    """A count at `count_index`, keys from `first`, all relative to the beginning."""

    count_index: int
    first: int
    step: int


class KeySpec(NamedTuple):
    flags: KeyFlag
    begin: Index | Keyword | Unknown
    find: Range | KeyNum | Unknown
    notes: str = ""


KeysFunction = Callable[[list[bytes]], list[tuple[int, KeyFlag]]]
"""Returns the positions and flags of a request's keys; raises ValueError if they cannot be determined."""


def key(index: int, flags: KeyFlag, notes: str = "") -> KeySpec:
    """One key at `index`."""
    return KeySpec(flags, Index(index), Range(), notes)


def keys(first: int, flags: KeyFlag, last: int = -1, step: int = 1, notes: str = "") -> KeySpec:
    """Keys from `first` to `last`; a `last` of 0 or more is relative to `first`."""
    return KeySpec(flags, Index(first), Range(last, step), notes)


def counted_keys(count_index: int, flags: KeyFlag, notes: str = "") -> KeySpec:
    """The argument at `count_index` is the number of keys, which follow it directly."""
    return KeySpec(flags, Index(count_index), KeyNum(0, 1, 1), notes)


def counted_pairs(count_index: int, flags: KeyFlag) -> KeySpec:
    """Like `counted_keys`, but each key is followed by its value."""
    return KeySpec(flags, Index(count_index), KeyNum(0, 1, 2))


def unknown_keys(flags: KeyFlag, notes: str = "") -> KeySpec:
    return KeySpec(flags, Unknown(), Unknown(), notes)


def legacy_range(specs: tuple[KeySpec, ...]) -> tuple[int, int, int]:
    """(first, last, step) for COMMAND INFO's legacy fields; zeros if they can describe no keys."""
    first, last, step = 0, 0, 0
    for spec in specs:
        if not isinstance(spec.begin, Index) or not isinstance(spec.find, Range):
            continue
        end = spec.find.last if spec.find.last < 0 else spec.begin.index + spec.find.last
        if first == 0:
            first, last, step = spec.begin.index, end, spec.find.step
        elif spec.begin.index == last + 1 and spec.find.step == 1:
            last = end
    return first, last, step
