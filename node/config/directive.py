"""A directive: a name, a kind (how its value is parsed and shown), a default, and rules for changing it.

The table (`table.py`) has one `Directive[T]` for each name; `Config` holds the values. A directive holds
no value itself, so that several nodes can live in one process.
"""

import abc
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple


class ConfigError(Exception):
    """A value is refused. `reason` is the clause that CONFIG SET and the start-up message end with."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class FileLine(NamedTuple):
    """A line that CONFIG REWRITE writes; unless `forced`, it only replaces an existing line."""

    text: bytes
    forced: bool


class ValueKind[T](abc.ABC):
    """How the values of a directive are read, shown by CONFIG GET and written to a file."""

    multi_arg = False  # takes any number of arguments; CONFIG SET splits its one argument at spaces
    accumulates = False  # several lines in a file add up; otherwise the last one wins

    @abc.abstractmethod
    def parse(self, args: Sequence[bytes], old: T, /) -> T:
        """Parses `args`; `old` is the previous value. Raises ConfigError."""

    @abc.abstractmethod
    def format(self, value: T) -> bytes:
        """Formats a value for CONFIG GET."""

    def combine(self, earlier: T, later: T) -> T:
        """Merges the values of two lines in one file, for kinds that accumulate."""
        raise AssertionError(f"{type(self).__name__} does not accumulate: {earlier!r}, {later!r}")

    def written(self, value: T) -> bytes:
        """The value as written after the name in a configuration file."""
        return self.format(value)

    def lines(self, name: bytes, value: T, default: T, /) -> list[FileLine]:
        """The lines for a configuration file; empty if the directive must not be in the file."""
        return [FileLine(name + b" " + self.written(value), value != default)]

    @abc.abstractmethod
    def describe(self) -> str:
        """A few words on what is accepted, for the documentation."""


@dataclass(frozen=True, slots=True, eq=False)
class Directive[T]:
    """One configuration directive, compared and hashed by identity: reading a value is one dict lookup.

    `ignored` says why a redis-server directive has no effect here; it is still accepted and shown. `later`
    names the feature that is not implemented yet. Setting either kind logs that text. `protected`
    directives need enable-protected-configs, and `hidden` ones are shown only when named in full. Values of
    `sensitive` ones must not reach logs, and `deny_loading` ones cannot change while data is loading. A
    `volatile` one takes effect even if it is set to the same value, as when its file has changed. A
    `temporary` one is never saved.
    """

    name: str
    kind: ValueKind[T]
    default: T
    doc: str
    alias: str = ""
    mutable: bool = True
    protected: bool = False
    hidden: bool = False
    sensitive: bool = False
    deny_loading: bool = False
    volatile: bool = False
    temporary: bool = False
    ignored: str = ""
    later: str = ""
    check: Callable[[T], None] | None = None  # raises ConfigError

    def parse(self, args: Sequence[bytes | str], old: T | None = None) -> T:
        """Parses `args`; `old` is the previous value (None: the default). Raises ConfigError."""
        encoded = [arg.encode("utf-8", "surrogateescape") if isinstance(arg, str) else arg for arg in args]
        if not self.kind.multi_arg and len(encoded) != 1:
            raise ConfigError("wrong number of arguments")
        value = self.kind.parse(encoded, self.default if old is None else old)
        if self.check is not None:
            self.check(value)
        return value

    def parse_text(self, text: bytes, old: T) -> T:
        """Parses a value as CONFIG SET gets it. Raises ConfigError."""
        return self.parse([text] if not self.kind.multi_arg else text.split(b" ") if text else [], old)

    @property
    def warning(self) -> str:
        """The log line for a value other than the default; empty if the directive has its effect."""
        if self.later:
            return f"Directive {self.name} is accepted but not supported yet: {self.later}"
        return self.ignored and f"Directive {self.name} is accepted but has no effect: {self.ignored}"

    def format(self, value: T) -> bytes:
        """Formats a value for CONFIG GET."""
        return self.kind.format(value)

    def lines(self, value: T) -> list[FileLine]:
        """The lines CONFIG REWRITE writes for it."""
        return [] if self.temporary else self.kind.lines(self.name.encode(), value, self.default)
