"""Kinds specific to single directives: save points, output buffer limits, key-space events, addresses, …"""

import os
import re
from collections.abc import Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple

from node.base.quoting import quote
from node.config.directive import ConfigError, FileLine, ValueKind
from node.config.kinds import INT_MAX, LONG_MAX, format_memory, parse_memory

type Network = IPv4Network | IPv6Network

# Redis parses some values with C's strtol, which accepts signs and leading zeros.
_LOOSE_INTEGER = re.compile(rb"[ \t\n\v\f\r]*[+-]?[0-9]{1,19}")


def _loose_integer(arg: bytes) -> int | None:
    return int(arg) if _LOOSE_INTEGER.fullmatch(arg) else None


class SavePoint(NamedTuple):
    """Save when `changes` keys changed within `seconds`."""

    seconds: int
    changes: int


class SavePoints(ValueKind[tuple[SavePoint, ...]]):
    """Pairs of seconds and changes; several lines of a file add up, and `save ""` clears earlier ones."""

    multi_arg = True
    accumulates = True

    def parse(self, args: Sequence[bytes], _old: tuple[SavePoint, ...], /) -> tuple[SavePoint, ...]:
        if list(args) == [b""]:
            return ()
        numbers = [_loose_integer(arg) for arg in args]
        points: list[SavePoint] = []
        for seconds, changes in zip(numbers[::2], numbers[1::2], strict=False):
            if (
                seconds is None
                or changes is None
                or not 1 <= seconds <= LONG_MAX
                or not 0 <= changes <= INT_MAX
            ):
                raise ConfigError("Invalid save parameters")
            points.append(SavePoint(seconds, changes))
        if len(numbers) % 2:
            raise ConfigError("Invalid save parameters")
        return tuple(points)

    def combine(self, earlier: tuple[SavePoint, ...], later: tuple[SavePoint, ...]) -> tuple[SavePoint, ...]:
        return earlier + later if later else ()

    def format(self, value: tuple[SavePoint, ...]) -> bytes:
        return b" ".join(b"%d %d" % point for point in value)

    def lines(
        self,
        name: bytes,
        value: tuple[SavePoint, ...],
        default: tuple[SavePoint, ...],
        /,
    ) -> list[FileLine]:
        # All or none, since any `save` line turns the defaults off. Equal points may have been given.
        lines = [FileLine(b"%s %d %d" % (name, *point), value is not default) for point in value]
        return lines or [FileLine(name + b' ""', True)]

    def describe(self) -> str:
        return 'pairs of seconds and changes, or ""'


class BufferLimit(NamedTuple):
    """A limit on a client's output buffer.

    A client is dropped above `hard_bytes`, or after `soft_seconds` above `soft_bytes`; 0 is no limit.
    """

    hard_bytes: int
    soft_bytes: int
    soft_seconds: int


class OutputBufferLimits(NamedTuple):
    """The limits of each class of clients."""

    normal: BufferLimit
    replica: BufferLimit
    pubsub: BufferLimit


class OutputBufferLimitsKind(ValueKind[OutputBufferLimits]):
    """Groups of class, hard limit, soft limit and soft seconds; classes not named keep their limits."""

    multi_arg = True

    def parse(self, args: Sequence[bytes], old: OutputBufferLimits, /) -> OutputBufferLimits:
        if len(args) % 4:
            raise ConfigError("Wrong number of arguments in buffer limit configuration.")
        limits = old._asdict()
        for at in range(0, len(args), 4):
            client_class = args[at].lower().decode("latin-1").replace("slave", "replica")
            if client_class not in limits:
                raise ConfigError("Invalid client class specified in buffer limit configuration.")
            hard, soft = parse_memory(args[at + 1]), parse_memory(args[at + 2])
            seconds = _loose_integer(args[at + 3])
            if hard is None or soft is None or seconds is None or seconds < 0:
                raise ConfigError(
                    "Error in hard, soft or soft_seconds setting in buffer limit configuration."
                )
            limits[client_class] = BufferLimit(hard, soft, seconds)
        return OutputBufferLimits(**limits)

    def format(self, value: OutputBufferLimits) -> bytes:
        # CONFIG GET still says slave, as monitoring tools expect.
        return b"normal %d %d %d slave %d %d %d pubsub %d %d %d" % (
            *value.normal,
            *value.replica,
            *value.pubsub,
        )

    def lines(self, name: bytes, value: OutputBufferLimits, default: OutputBufferLimits, /) -> list[FileLine]:
        return [
            FileLine(
                b"%s %s %s %s %d"
                % (name, client_class.encode(), format_memory(limit[0]), format_memory(limit[1]), limit[2]),
                limit != standard,
            )
            for client_class, limit, standard in zip(value._fields, value, default, strict=True)
        ]

    def describe(self) -> str:
        return "groups of class (normal, replica, pubsub), hard bytes, soft bytes, soft seconds"


# Classes of key-space events, by their letters (https://redis.io/docs/manual/keyspace-notifications/).
NOTIFY_KEYSPACE = 1 << 0
NOTIFY_KEYEVENT = 1 << 1
NOTIFY_GENERIC = 1 << 2
NOTIFY_STRING = 1 << 3
NOTIFY_LIST = 1 << 4
NOTIFY_SET = 1 << 5
NOTIFY_HASH = 1 << 6
NOTIFY_ZSET = 1 << 7
NOTIFY_EXPIRED = 1 << 8
NOTIFY_EVICTED = 1 << 9
NOTIFY_STREAM = 1 << 10
NOTIFY_KEY_MISS = 1 << 11
NOTIFY_MODULE = 1 << 13
NOTIFY_NEW = 1 << 14
NOTIFY_ARRAY = 1 << 15
NOTIFY_OVERWRITTEN = 1 << 16
NOTIFY_TYPE_CHANGED = 1 << 17
NOTIFY_SUBKEYSPACE = 1 << 18
NOTIFY_SUBKEYEVENT = 1 << 19
NOTIFY_SUBKEYSPACEITEM = 1 << 20
NOTIFY_SUBKEYSPACEEVENT = 1 << 21

EVENT_LETTERS = {
    b"g": NOTIFY_GENERIC,
    b"$": NOTIFY_STRING,
    b"l": NOTIFY_LIST,
    b"s": NOTIFY_SET,
    b"h": NOTIFY_HASH,
    b"z": NOTIFY_ZSET,
    b"x": NOTIFY_EXPIRED,
    b"e": NOTIFY_EVICTED,
    b"t": NOTIFY_STREAM,
    b"d": NOTIFY_MODULE,
    b"a": NOTIFY_ARRAY,
}
NOTIFY_ALL = sum(EVENT_LETTERS.values())  # A: operations on keys, regardless of their previous state
REPLACED_LETTERS = {b"n": NOTIFY_NEW, b"o": NOTIFY_OVERWRITTEN, b"c": NOTIFY_TYPE_CHANGED}
_OTHER_LETTERS = {
    b"K": NOTIFY_KEYSPACE,
    b"E": NOTIFY_KEYEVENT,
    b"m": NOTIFY_KEY_MISS,
    b"S": NOTIFY_SUBKEYSPACE,
    b"T": NOTIFY_SUBKEYEVENT,
    b"I": NOTIFY_SUBKEYSPACEITEM,
    b"V": NOTIFY_SUBKEYSPACEEVENT,
}


class KeyspaceEvents(ValueKind[int]):
    """Letters, held as a union of the NOTIFY_ bits."""

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        bits = {b"A": NOTIFY_ALL} | EVENT_LETTERS | REPLACED_LETTERS | _OTHER_LETTERS
        flags = 0
        for letter in args[0]:
            bit = bits.get(bytes((letter,)))
            if bit is None:
                raise ConfigError("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")
            flags |= bit
        return flags

    def format(self, value: int) -> bytes:
        # Redis omits n, o and c after A, and so loses them in CONFIG REWRITE.
        letters = (
            [b"A"]
            if value & NOTIFY_ALL == NOTIFY_ALL
            else [c for c, bit in EVENT_LETTERS.items() if value & bit]
        )
        others = REPLACED_LETTERS | _OTHER_LETTERS
        return b"".join(letters + [letter for letter, bit in others.items() if value & bit])

    def written(self, value: int) -> bytes:
        return quote(self.format(value))

    def describe(self) -> str:
        return "letters of Ag$lshzxeKEtmdnocaSTIV"


class OomScores(ValueKind[tuple[int, int, int]]):
    """Scores of a primary, a replica and a child process."""

    multi_arg = True

    def parse(self, args: Sequence[bytes], _old: tuple[int, int, int], /) -> tuple[int, int, int]:
        if len(args) != 3:
            raise ConfigError("wrong number of arguments")
        scores = [_loose_integer(arg) for arg in args]
        known = [score for score in scores if score is not None and -2000 <= score <= 2000]
        if len(known) != 3:
            raise ConfigError("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")
        return known[0], known[1], known[2]

    def format(self, value: tuple[int, int, int]) -> bytes:
        return b"%d %d %d" % value

    def describe(self) -> str:
        return "three integers, -2000 to 2000"


class Addresses(ValueKind[tuple[str, ...]]):
    """Addresses to listen on. A leading dash marks one as optional; `*` and `::*` are all IPv4 and IPv6."""

    multi_arg = True
    MOST = 16

    def parse(self, args: Sequence[bytes], _old: tuple[str, ...], /) -> tuple[str, ...]:
        if len(args) > self.MOST:
            raise ConfigError("Too many bind addresses specified.")
        if list(args) == [b""]:
            return ()
        return tuple(os.fsdecode(arg) for arg in args)

    def format(self, value: tuple[str, ...]) -> bytes:
        return b" ".join(os.fsencode(address) for address in value)

    def written(self, value: tuple[str, ...]) -> bytes:
        return self.format(value) if value else b'""'

    def lines(self, name: bytes, value: tuple[str, ...], default: tuple[str, ...], /) -> list[FileLine]:
        return [] if value == default else super().lines(name, value, default)

    def describe(self) -> str:
        return "up to 16 addresses"


class Networks(ValueKind[tuple[Network, ...]]):
    """Networks in the notation 10.0.0.0/8 or fd00::/8; the list may be empty."""

    multi_arg = True

    def parse(self, args: Sequence[bytes], _old: tuple[Network, ...], /) -> tuple[Network, ...]:
        if list(args) == [b""]:
            return ()
        try:
            return tuple(ip_network(os.fsdecode(arg)) for arg in args)
        except ValueError as error:
            raise ConfigError(str(error)) from error

    def format(self, value: tuple[Network, ...]) -> bytes:
        return b" ".join(str(network).encode() for network in value)

    def written(self, value: tuple[Network, ...]) -> bytes:
        return self.format(value) if value else b'""'

    def describe(self) -> str:
        return "networks, as 10.0.0.0/8"


class PrimaryAddress(ValueKind[tuple[str, int] | None]):
    """Host and port of the primary; None for `no one`."""

    multi_arg = True

    def parse(
        self,
        args: Sequence[bytes],
        _old: tuple[str, int] | None,
        /,
    ) -> tuple[str, int] | None:
        if len(args) != 2:
            raise ConfigError("wrong number of arguments")
        if (args[0].lower(), args[1].lower()) == (b"no", b"one"):
            return None
        port = _loose_integer(args[1])
        if port is None or not 0 <= port <= 65535:
            raise ConfigError("Invalid master port")
        return os.fsdecode(args[0]), port

    def format(self, value: tuple[str, int] | None) -> bytes:
        return b"" if value is None else b"%s %d" % (os.fsencode(value[0]), value[1])

    def lines(
        self, name: bytes, value: tuple[str, int] | None, default: tuple[str, int] | None, /
    ) -> list[FileLine]:
        return [] if value is None else super().lines(name, value, default)

    def describe(self) -> str:
        return "host and port, or no one"


class Percentiles(ValueKind[tuple[float, ...]]):
    """Percentages between 0 and 100."""

    multi_arg = True

    def parse(self, args: Sequence[bytes], _old: tuple[float, ...], /) -> tuple[float, ...]:
        if list(args) == [b""]:
            return ()
        values: list[float] = []
        for arg in args:
            if not re.fullmatch(rb"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]{1,3})?", arg):
                raise ConfigError("Invalid latency-tracking-info-percentiles parameters")
            values.append(float(arg))
        if not all(0.0 <= value <= 100.0 for value in values):
            raise ConfigError("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
        return tuple(values)

    def format(self, value: tuple[float, ...]) -> bytes:
        return " ".join(f"{percent:f}".rstrip("0").rstrip(".") for percent in value).encode()

    def written(self, value: tuple[float, ...]) -> bytes:
        return self.format(value) or b'""'

    def describe(self) -> str:
        return "percentages"


def _flags(args: Sequence[bytes], known: Sequence[str]) -> frozenset[str]:
    """Parses one or more of the `known` words, in any case. Raises ConfigError."""
    flags = frozenset(arg.lower().decode("latin-1") for arg in args)
    if not flags or not flags <= set(known):
        raise ConfigError(f"argument(s) must be one of the following: {', '.join(known)}")
    return flags


class SlotMetrics(ValueKind[frozenset[str]]):
    """A set of the metrics that are kept by slot; `yes` is all of them and `no` none."""

    multi_arg = True
    WORDS = ("cpu", "net", "mem")

    def parse(self, args: Sequence[bytes], _old: frozenset[str], /) -> frozenset[str]:
        flags = _flags(args, ("no", "yes", *self.WORDS))
        return frozenset(self.WORDS) if "yes" in flags else flags - {"no"}

    def format(self, value: frozenset[str]) -> bytes:
        if len(value) == len(self.WORDS):
            return b"yes"
        return " ".join(arg for arg in self.WORDS if arg in value).encode() or b"no"

    def describe(self) -> str:
        return f"yes, no, or a set of {', '.join(self.WORDS)}"


class DatabaseNumbers(ValueKind[frozenset[int]]):
    multi_arg = True

    def parse(self, args: Sequence[bytes], _old: frozenset[int], /) -> frozenset[int]:
        numbers = b" ".join(args).split()
        if not all(number.isdigit() and len(number) < 10 for number in numbers):
            raise ConfigError("argument(s) must be database numbers, separated by spaces")
        return frozenset(map(int, numbers))

    def format(self, value: frozenset[int]) -> bytes:
        return b" ".join(b"%d" % number for number in sorted(value))

    def describe(self) -> str:
        return "database numbers"


class ShutdownFlags(ValueKind[frozenset[str]]):
    """A set of SHUTDOWN options; the empty set (`default`) saves if there are save points."""

    multi_arg = True
    WORDS = ("save", "nosave", "now", "force", "safe", "failover")

    def parse(self, args: Sequence[bytes], _old: frozenset[str], /) -> frozenset[str]:
        flags = _flags(args, ("default", *self.WORDS))
        if flags >= {"save", "nosave"}:
            raise ConfigError("shutdown options SAVE and NOSAVE can't be used simultaneously")
        return flags - {"default"}

    def format(self, value: frozenset[str]) -> bytes:
        return " ".join(arg for arg in self.WORDS if arg in value).encode() or b"default"

    def describe(self) -> str:
        return f"default, or a set of {', '.join(self.WORDS)}"


class Directory(ValueKind[str]):
    """An existing directory, held as an absolute path; a relative path starts from the previous value."""

    def parse(self, args: Sequence[bytes], old: str, /) -> str:
        path = os.path.normpath(os.path.join(old or os.getcwd(), os.fsdecode(args[0])))
        try:
            os.stat(os.path.join(path, "."))  # needs what chdir needs: a directory that may be entered
        except (OSError, ValueError) as error:
            raise ConfigError(getattr(error, "strerror", None) or str(error)) from error
        return path

    def format(self, value: str) -> bytes:
        return os.fsencode(value)

    def written(self, value: str) -> bytes:
        return quote(os.fsencode(value))

    def describe(self) -> str:
        return "directory"


class BackupTime(ValueKind[tuple[int, ...]]):
    """A Unix time and a number of seconds, or empty. Kept in nodes.conf, never in the configuration file."""

    multi_arg = True

    def parse(self, args: Sequence[bytes], _old: tuple[int, ...], /) -> tuple[int, ...]:
        if not any(args):
            return ()
        if len(args) != 2 or not all(arg.isdigit() and len(arg) <= 11 for arg in args):
            raise ConfigError("argument must be a Unix time and a number of seconds")
        return tuple(map(int, args))

    def format(self, value: tuple[int, ...]) -> bytes:
        return b" ".join(b"%d" % number for number in value)

    def lines(self, _name: bytes, _value: tuple[int, ...], _default: tuple[int, ...], /) -> list[FileLine]:
        return []

    def describe(self) -> str:
        return "<unix time> <seconds>"


class ArchiveTime(ValueKind[int]):
    """A Unix time in milliseconds, or 0. Kept in nodes.conf, never in the configuration file."""

    def parse(self, args: Sequence[bytes], _old: int, /) -> int:
        if not (args[0].isdigit() and len(args[0]) <= 14):
            raise ConfigError("argument must be a Unix time in milliseconds, or 0")
        return int(args[0])

    def format(self, value: int) -> bytes:
        return b"%d" % value

    def lines(self, _name: bytes, _value: int, _default: int, /) -> list[FileLine]:
        return []

    def describe(self) -> str:
        return "<unix time in milliseconds>"
