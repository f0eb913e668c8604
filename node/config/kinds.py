"""The common kinds of values: yes/no, integers, amounts of memory, choices, texts.

Error texts are those of Redis 7.2, because clients and test suites check them.
"""

import math
import os
import re
from collections.abc import Sequence

from node.base.free_memory import container_bytes, total_bytes
from node.base.integers import parse_integer
from node.base.quoting import quote
from node.config.directive import ConfigError, FileLine, ValueKind

MB = 1 << 20
INT_MAX = 2**31 - 1
UINT_MAX = 2**32 - 1
LONG_MAX = 2**63 - 1
ULONG_MAX = 2**64 - 1

_MEMORY = re.compile(rb"([0-9]{1,20})(b|k|kb|m|mb|g|gb|)", re.IGNORECASE)
_UNITS = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000**2,
    b"mb": 1 << 20,
    b"g": 1000**3,
    b"gb": 1 << 30,
}


def parse_memory(arg: bytes) -> int | None:
    """Bytes from `512`, `100mb`, `1k` (1000), `1kb` (1024) …, or None. At most 64 bits.

    Redis reads a bare `mb` or an empty string as 0, which turns a typo into "no limit"; we refuse them.
    """
    match = _MEMORY.fullmatch(arg)
    if match is None:
        return None
    size_bytes = int(match[1]) * _UNITS[match[2].lower()]
    return size_bytes if size_bytes <= ULONG_MAX else None


def format_memory(size_bytes: int) -> bytes:
    """Formats a size with the largest unit (gb, mb, kb) that divides it, for CONFIG REWRITE."""
    for unit, shift in ((b"gb", 30), (b"mb", 20), (b"kb", 10)):
        if size_bytes and size_bytes % (1 << shift) == 0:
            return b"%d%s" % (size_bytes >> shift, unit)
    return b"%d" % size_bytes


def _parse_percent(arg: bytes) -> int | None:
    """Parses `75%` as 75; None if `arg` is not a percentage. Raises ConfigError above 100."""
    percent = parse_integer(arg[:-1]) if arg.endswith(b"%") else None
    if percent is None or percent < 0:
        return None
    if percent > 100:
        raise ConfigError("percentage argument must be less or equal to 100")
    return percent


class YesNo(ValueKind[bool]):
    """A boolean: `yes` or `no`."""

    def parse(self, args: Sequence[bytes], _old: bool, /) -> bool:
        arg = args[0].lower()
        if arg not in (b"yes", b"no"):
            raise ConfigError("argument must be 'yes' or 'no'")
        return arg == b"yes"

    def format(self, value: bool) -> bytes:
        return b"yes" if value else b"no"

    def describe(self) -> str:
        return "yes or no"


class Integer(ValueKind[int]):
    """An integer between `low` and `high`; a value outside `cap` is clamped without an error."""

    def __init__(self, low: int, high: int, cap: tuple[int, int] | None = None) -> None:
        self.low = low
        self.high = high
        self.cap = cap

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        number = parse_integer(args[0])
        if number is None:
            raise ConfigError("argument couldn't be parsed into an integer")
        _check_bounds(number, self.low, self.high)
        if self.cap is not None:
            number = min(max(number, self.cap[0]), self.cap[1])
        return number

    def format(self, value: int) -> bytes:
        return b"%d" % value

    def describe(self) -> str:
        low, high = self.cap or (self.low, self.high)
        return f"integer, {low} or more" if high >= INT_MAX else f"integer, {low} to {high}"


AUTO = 0


class Number(ValueKind[float]):
    """A finite number that is not negative."""

    def parse(self, args: Sequence[bytes], _old: float, /) -> float:
        try:
            number = float(args[0])
        except ValueError:
            raise ConfigError("argument couldn't be parsed into a number") from None
        if not 0 <= number < math.inf:
            raise ConfigError("argument must be finite and not negative")
        return number

    def format(self, value: float) -> bytes:
        return (b"%a" % value).removesuffix(b".0")

    def describe(self) -> str:
        return "a number"


class IntegerOrAuto(Integer):
    """A positive integer, or `auto`, whose value is AUTO."""

    def parse(self, args: Sequence[bytes], old: int, /) -> int:
        return AUTO if args[0].lower() == b"auto" else super().parse(args, old)

    def format(self, value: int) -> bytes:
        return b"auto" if value == AUTO else super().format(value)

    def describe(self) -> str:
        return f"{super().describe()}, or auto"


class Memory(ValueKind[int]):
    """Bytes, with an optional unit; also -1, if that is `low`."""

    def __init__(self, low: int, high: int) -> None:
        self.low = low
        self.high = high

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        size_bytes = -1 if (self.low, args[0]) == (-1, b"-1") else parse_memory(args[0])
        if size_bytes is None:
            raise ConfigError("argument must be a memory value")
        _check_bounds(size_bytes, self.low, self.high)
        return size_bytes

    def format(self, value: int) -> bytes:
        return b"%d" % value

    def written(self, value: int) -> bytes:
        return format_memory(value)

    def describe(self) -> str:
        return (
            "bytes (kb, mb, gb)"
            if self.low == 0
            else f"bytes (kb, mb, gb), {format_memory(self.low).decode()} or more"
        )


class _Share(int):
    """Bytes that were given as a percentage."""

    percent: int


class MemoryOrShare(Memory):
    """Bytes, or a percentage of the container's memory limit, else of the machine's memory.

    The value is in bytes either way; only CONFIG REWRITE writes the percentage.
    """

    def parse(self, args: Sequence[bytes], old: int, /) -> int:
        percent = _parse_percent(args[0])
        if percent is None:
            return super().parse(args, old)
        share = _Share((container_bytes() or total_bytes()) * percent // 100)
        share.percent = percent
        return share

    def written(self, value: int) -> bytes:
        return b"%d%%" % value.percent if isinstance(value, _Share) else super().written(value)

    def describe(self) -> str:
        return f"{super().describe()} or a percentage"


class MemoryOrPercent(ValueKind[int]):
    """Bytes, or a percentage, which is held as a negative number: -5 is 5 %."""

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        arg = args[0]
        size_bytes = parse_memory(arg)
        if size_bytes is not None and size_bytes <= LONG_MAX:
            return size_bytes
        percent = _parse_percent(arg)
        if percent is None:
            raise ConfigError("argument must be a memory or percent value")
        return -percent

    def format(self, value: int) -> bytes:
        return b"%d%%" % -value if value < 0 else b"%d" % value

    def written(self, value: int) -> bytes:
        return self.format(value) if value < 0 else format_memory(value)

    def describe(self) -> str:
        return "bytes (kb, mb, gb) or a percentage"


class Octal(ValueKind[int]):
    """A file mode."""

    def __init__(self, low: int, high: int) -> None:
        self.low = low
        self.high = high

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        if not re.fullmatch(rb"-?[0-7]{1,20}", args[0]):
            raise ConfigError("argument couldn't be parsed as an octal number")
        number = int(args[0], 8)
        if not self.low <= number <= self.high:
            raise ConfigError(f"argument must be between {self.low:o} and {self.high:o} inclusive")
        return number

    def format(self, value: int) -> bytes:
        return b"%o" % value

    def describe(self) -> str:
        return "octal number"


class Choice(ValueKind[str]):
    """One of several words, in any case. A key of `synonyms` is accepted for its value and shown as that."""

    def __init__(self, choices: Sequence[str], synonyms: dict[str, str] | None = None) -> None:
        self.choices = tuple(choices)
        self.meaning = {choice: (synonyms or {}).get(choice, choice) for choice in choices}
        self._by_lower = {choice.lower(): meant for choice, meant in self.meaning.items()}

    def parse(self, args: Sequence[bytes], _old: str, /) -> str:
        arg = self._by_lower.get(args[0].lower().decode("latin-1"))
        if arg is None:
            raise ConfigError(f"argument(s) must be one of the following: {', '.join(self.meaning)}")
        return arg

    def format(self, value: str) -> bytes:
        return value.encode()

    def describe(self) -> str:
        return ", ".join(self.choices)


class Text(ValueKind[str]):
    """A text: a path, host or name. Bytes that are not UTF-8 survive as surrogates (see os.fsencode).

    If `unset` is true, an empty text means that the directive is not set, and it is left out of files.
    """

    def __init__(self, *, unset: bool) -> None:
        self.unset = unset

    def parse(self, args: Sequence[bytes], _old: str, /) -> str:
        if b"\0" in args[0]:
            raise ConfigError("argument must not contain a null byte")
        return os.fsdecode(args[0])

    def format(self, value: str) -> bytes:
        return os.fsencode(value)

    def written(self, value: str) -> bytes:
        return quote(os.fsencode(value))

    def lines(self, name: bytes, value: str, default: str, /) -> list[FileLine]:
        return [] if self.unset and not value else super().lines(name, value, default)

    def describe(self) -> str:
        return "text"


class Secret(ValueKind[bytes]):
    """A user name or password: any bytes; empty means that it is not set."""

    def parse(self, args: Sequence[bytes], _old: bytes, /) -> bytes:
        return args[0]

    def format(self, value: bytes) -> bytes:
        return value

    def written(self, value: bytes) -> bytes:
        return quote(value)

    def lines(self, name: bytes, value: bytes, default: bytes, /) -> list[FileLine]:
        return super().lines(name, value, default) if value else []

    def describe(self) -> str:
        return "secret"


def _check_bounds(number: int, low: int, high: int) -> None:
    if not low <= number <= high:
        raise ConfigError(f"argument must be between {low} and {high} inclusive")
