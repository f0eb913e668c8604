"""A command is declared once, by `@command` above its handler; everything else is derived from that line.

    @command(b"GETEX", arity=-2, group="string", flags=WRITE | FAST, keys=[key(1, RW)], since="6.2.0")
    def getex(call: Call, argv: list[bytes]) -> bytes:
        \"\"\"Returns the string value of a key after setting its expiration time.\"\"\"

A handler gets the call and the whole request (`argv[0]` is the name) and returns an encoded reply. A handler
that needs services says so (`needs=Cluster`, or a tuple of several) and gets them as its first arguments;
they are bound when the registry is frozen. A container (`CLIENT`) has subcommands, declared as `CLIENT|LIST`.

Source: https://redis.io/docs/reference/command-arguments/ and COMMAND's page for the flags.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple, TypeVar

from node.registry.keyspec import Index, KeyFlag, KeysFunction, KeySpec, Range


class Flag:
    """The flags of COMMAND INFO, in its order.

    Plain ints, because enum flags take ten times as long to combine and most requests test some flags.
    """

    WRITE = 1 << 0
    READONLY = 1 << 1
    DENYOOM = 1 << 2
    MODULE = 1 << 3
    ADMIN = 1 << 4
    PUBSUB = 1 << 5
    NOSCRIPT = 1 << 6
    BLOCKING = 1 << 8
    LOADING = 1 << 9
    STALE = 1 << 10
    SKIP_MONITOR = 1 << 11
    SKIP_SLOWLOG = 1 << 12
    ASKING = 1 << 13
    FAST = 1 << 14
    NO_AUTH = 1 << 15
    MAY_REPLICATE = 1 << 16
    NO_ASYNC_LOADING = 1 << 23
    NO_MULTI = 1 << 24
    MOVABLEKEYS = 1 << 25
    ALLOW_BUSY = 1 << 26
    NO_MANDATORY_KEYS = 1 << 27


_NAMES = {
    flag: name.lower().encode()
    for name, flag in vars(Flag).items()
    if name.isupper() and flag != Flag.MAY_REPLICATE
}


def flag_names(flags: int) -> list[bytes]:
    """As COMMAND INFO has them."""
    return [name for flag, name in _NAMES.items() if flags & flag]


WRITE, READONLY, DENYOOM, ADMIN, PUBSUB = Flag.WRITE, Flag.READONLY, Flag.DENYOOM, Flag.ADMIN, Flag.PUBSUB
NOSCRIPT, BLOCKING, LOADING, STALE = Flag.NOSCRIPT, Flag.BLOCKING, Flag.LOADING, Flag.STALE
SKIP_MONITOR, SKIP_SLOWLOG, ASKING, FAST = Flag.SKIP_MONITOR, Flag.SKIP_SLOWLOG, Flag.ASKING, Flag.FAST
NO_AUTH, MAY_REPLICATE, NO_ASYNC_LOADING = Flag.NO_AUTH, Flag.MAY_REPLICATE, Flag.NO_ASYNC_LOADING
NO_MULTI, MOVABLEKEYS, ALLOW_BUSY = Flag.NO_MULTI, Flag.MOVABLEKEYS, Flag.ALLOW_BUSY
NO_MANDATORY_KEYS = Flag.NO_MANDATORY_KEYS

RO, RW, OW, RM = KeyFlag.RO, KeyFlag.RW, KeyFlag.OW, KeyFlag.RM
ACCESS, UPDATE, INSERT, DELETE = KeyFlag.ACCESS, KeyFlag.UPDATE, KeyFlag.INSERT, KeyFlag.DELETE
VARIABLE_FLAGS = KeyFlag.VARIABLE_FLAGS

Handler = Callable[..., Any]
HandlerT = TypeVar("HandlerT", bound=Handler)


_NEEDS_FULL_PATH = BLOCKING | ADMIN | NO_AUTH | PUBSUB | ASKING | NO_MULTI | NOSCRIPT
_WORDS_OF_MANY = 8
_COUNTS = frozenset((b"LPOP", b"RPOP", b"SPOP", b"SRANDMEMBER", b"ZPOPMIN", b"ZPOPMAX"))
"""Fast only without their last argument, the count."""
_SHORT = frozenset((b"SET", b"LINDEX", b"LSET", b"LMOVE", b"RPOPLPUSH"))
"""Not flagged FAST, but they never take long."""


class Traits(NamedTuple):
    """Properties derived from a declaration, for `node.registry.registry.Command`."""

    title: bytes
    is_write: bool
    is_propagated: bool
    has_keys: bool
    has_first_key: bool
    has_one_key: bool
    only_key: list[tuple[int, KeyFlag]] | None
    runs_script: bool
    reads_keys: bool
    short_words: int


@dataclass(eq=False)
class CommandSpec:
    """A declaration. `name` is upper case (`CONTAINER|SUB`), `arity` counts the name (negative: at least)."""

    name: bytes
    arity: int
    group: str
    flags: int
    keys: tuple[KeySpec, ...]
    since: str
    complexity: str
    summary: str
    categories: tuple[str, ...]
    tips: tuple[str, ...]
    handler: Handler | None
    needs: tuple[type, ...]
    find_keys: KeysFunction | None
    history: tuple[tuple[str, str], ...] = ()
    replaced_by: str = ""
    deprecated_since: str = ""
    waits: bool = False  # whether the handler may return a Block though the flags do not say so
    module: str = ""  # the module that declares it; empty for built-in commands
    takes: bytes = (
        b""  # for an engine command that blocks on keys: what it takes from them, see node.dispatch.blocking
    )

    @property
    def names_keys(self) -> bool:
        """Whether requests have real keys, not just arguments that are routed to a slot like keys."""
        return self.find_keys is not None or any(not spec.flags & KeyFlag.NOT_KEY for spec in self.keys)

    def acl_categories(self) -> list[str]:
        """The declared categories and those implied by the flags, each with its `@`, in no special order."""
        found = ["@" + name for name in self.categories]
        flags = self.flags
        if flags & WRITE:
            found.append("@write")
        if flags & READONLY and "scripting" not in self.categories:
            found.append("@read")
        if flags & ADMIN:
            found += ["@admin", "@dangerous"]
        if flags & PUBSUB:
            found.append("@pubsub")
        if flags & BLOCKING:
            found.append("@blocking")
        found.append("@fast" if flags & FAST else "@slow")
        return list(dict.fromkeys(found))

    @cached_property
    def traits(self) -> Traits:
        """Computed once per process, however many nodes the process creates."""
        is_write = bool(self.flags & WRITE)
        found = self._keys_from_first()
        has_one_key = found is not None and found.last == 0 and len(self.keys) == 1
        return Traits(
            title=self.name.lower(),
            is_write=is_write,
            is_propagated=is_write or bool(self.flags & MAY_REPLICATE),
            has_keys=bool(self.keys) or self.find_keys is not None,
            has_first_key=found is not None,
            has_one_key=has_one_key,
            only_key=[(1, self.keys[0].flags)] if has_one_key else None,
            runs_script="scripting" in self.categories and bool(self.flags & SKIP_MONITOR),
            reads_keys=self.names_keys and self.flags & (READONLY | SKIP_MONITOR | PUBSUB) == READONLY,
            short_words=self._short_words(),
        )

    def _keys_from_first(self) -> Range | None:
        """The range of a request's keys, if they start at its first argument and the dispatcher's fast path
        can run it; None otherwise.
        """
        if self.handler is None or self.flags & _NEEDS_FULL_PATH or self.waits:
            return None
        if self.find_keys is not None or not self.keys or self.keys[0].flags & KeyFlag.NOT_KEY:
            return None
        begin, find = self.keys[0].begin, self.keys[0].find
        if isinstance(begin, Index) and begin.index == 1 and isinstance(find, Range):
            return find
        return None

    def _short_words(self) -> int:
        if self.name in _COUNTS:
            return 2
        if not self.flags & FAST and self.name not in _SHORT:
            return 0
        return self.arity if self.arity > 0 else _WORDS_OF_MANY


DECLARED: list[CommandSpec] = []
"""Every declaration, in the order of import; `node.registry.registry` makes a table of it."""

FOR_SENTINELS: list[CommandSpec] = []
"""The commands of sentinel mode. They replace commands of the same name and are added to the others."""


def command(
    name: bytes,
    *,
    arity: int,
    group: str,
    since: str,
    flags: int = 0,
    keys: Sequence[KeySpec] = (),
    complexity: str = "",
    categories: Sequence[str] = (),
    tips: Sequence[str] = (),
    needs: type | tuple[type, ...] = (),
    find_keys: KeysFunction | None = None,
    replaced_by: str = "",
    deprecated_since: str = "",
    waits: bool = False,
    among: list[CommandSpec] = DECLARED,
) -> Callable[[HandlerT], HandlerT]:
    """Declares the handler below as `name`; its docstring's first line is the command's summary."""

    services = needs if isinstance(needs, tuple) else (needs,)

    def declare(handler: HandlerT) -> HandlerT:
        summary = (handler.__doc__ or "").strip().split("\n")[0]
        among.append(
            CommandSpec(
                name, arity, group, flags, tuple(keys), since, complexity, summary, tuple(categories),
                tuple(tips), handler, services, find_keys, (), replaced_by, deprecated_since,
                waits,
            )
        )  # fmt: skip
        return handler

    return declare


def compiled(
    handler: Handler,
    name: bytes,
    summary: str,
    *,
    arity: int,
    group: str,
    since: str,
    flags: int,
    keys: Sequence[KeySpec],
    complexity: str,
    categories: Sequence[str],
    tips: Sequence[str] = (),
    find_keys: KeysFunction | None = None,
    replaced_by: str = "",
    deprecated_since: str = "",
    waits: bool = False,
    takes: bytes = b"",
) -> None:
    """Declares a command of the engine, beside its handler there."""
    DECLARED.append(
        CommandSpec(
            name, arity, group, flags, tuple(keys), since, complexity, summary, tuple(categories),
            tuple(tips), handler, (), find_keys, (), replaced_by, deprecated_since, waits, takes=takes,
        )
    )  # fmt: skip


def container(
    name: bytes,
    *,
    group: str,
    since: str,
    summary: str,
    arity: int = -2,
    flags: int = 0,
    categories: Sequence[str] = (),
    complexity: str = "Depends on the subcommand",
    among: list[CommandSpec] = DECLARED,
) -> None:
    """Declares a command that only holds subcommands."""
    among.append(
        CommandSpec(
            name, arity, group, flags, (), since, complexity, summary, tuple(categories), (), None, (), None
        )
    )
