"""A command is declared once, by `@command` above its handler; everything else is derived from that line.

    @command(b"CLIENT|ID", arity=2, group="connection", flags=NOSCRIPT, since="5.0.0", route=Route.HERE)
    def client_id(client: Client, argv: list[bytes]) -> bytes:
        \"\"\"Returns the unique ID of this connection.\"\"\"

A handler gets the client and the whole request (`argv[0]` is the name) and returns an encoded reply. One
that needs services says so (`needs=Cluster`, or a tuple of several) and gets them as its first arguments;
they are bound when the registry is frozen. A container (`CLIENT`) has subcommands, declared as `CLIENT|LIST`.

Source: https://redis.io/docs/reference/command-arguments/ and COMMAND's page for the flags.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple, TypeVar

from node.registry.keyspec import Index, KeyFlag, KeyNum, KeysFunction, KeySpec, Range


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
    """Returns the names of the flags for COMMAND INFO."""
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


class Trait:
    """Properties that a declaration may have, but COMMAND INFO does not show. Plain ints, like `Flag`."""

    NOT_QUEUED = 1 << 0  # runs at once inside a transaction
    FOR_SUBSCRIBERS = 1 << 1  # a subscribed RESP2 client may send it
    NO_TOUCH = 1 << 2  # does not count as a use of its keys, for LRU and LFU
    ALWAYS_TOUCHES = 1 << 3  # counts even with CLIENT NO-TOUCH
    QUIET = 1 << 4  # its handler, in Python, leaves nothing for the end of the turn or of the connection
    SHORT = 1 << 5  # never takes long, though it is not flagged FAST
    SHORT_WITHOUT_COUNT = 1 << 6  # takes long only with its last argument, the count
    RUNS_ALONE = 1 << 7  # a compiled command that must not run beside other worker threads
    WHOLE_DATABASE = 1 << 8  # may touch keys of the selected database without naming any
    ALL_DATABASES = 1 << 9
    ONE_CHANNEL = 1 << 10  # ACL rules check its first argument as a channel
    CHANNELS = 1 << 11  # they check all its arguments as channels
    PATTERNS = 1 << 12  # they check all its arguments as channel patterns
    RUNS_IN_WORKER = 1 << 13  # outside transactions and scripts only: see node/workers/README.md


class Route(IntEnum):
    """What a proxy port does with a command. Every command without keys must declare its route.

    Up to SESSION, a request whose keys are in one slot goes to that slot's owner, and the route applies only
    to other requests. command.pxd has the same numbers.
    """

    HERE = 0  # runs at the client's node, after its earlier requests
    FANOUT = 1  # like HERE; its handler asks the other shards, on any port (`node.fanout.service`)
    AT_ONCE = 2  # like ANYWHERE, without waiting for earlier requests
    ANYWHERE = 3  # like HERE, but every node gives the same reply, so any transaction may contain it
    SPLIT_VALUES = 4  # is split by key, like the next two: MGET
    SPLIT_COUNTS = 5  # DEL
    SPLIT_PAIRS = 6  # MSET
    SESSION = 7  # has a handler for the whole cluster: see `node.proxy.sessions.handlers`
    SUBSCRIPTION = 8  # like HERE, even with keys; `node.proxy.sessions.relay` repeats it at other nodes
    WATCH = 9
    ONE_NODE = 10  # is refused, because it concerns a single node
    CLUSTER_ONLY = 11  # is refused as by a server without cluster support


Handler = Callable[..., Any]
HandlerT = TypeVar("HandlerT", bound=Handler)

_ARGS_OF_MANY = 8


class DerivedProperties(NamedTuple):
    """Properties derived from a declaration, for `node.registry.command.Command`."""

    title: bytes
    has_keys: bool
    has_one_key: bool  # the only key is the first argument
    first_key: int  # the argument that is probably a key
    runs_script: bool
    reads_keys: bool  # and nothing else; a script's own commands do its reading
    touches_keys: bool  # it counts as a use of its keys, for LRU and LFU
    short_args: int  # all requests of up to this many arguments take about the same short time


@dataclass(eq=False, repr=False, slots=True)  # dictionaries would take a megabyte in every node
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
    at_timeout: Callable[[list[bytes]], list[bytes]] | None = None
    """For a timeout that does not reply with null: turns the retry into the request that gives the reply."""
    route: Route | None = None
    traits: int = 0
    database_args: tuple[int, ...] = ()  # the arguments that name a database
    _derived: DerivedProperties | None = field(default=None, init=False)

    @property
    def lacks_route(self) -> bool:
        """Whether neither its keys nor its declaration say where it runs. A container never runs."""
        return self.route is None and self.handler is not None and not self.derived.has_keys

    @property
    def names_keys(self) -> bool:
        """Whether requests have real keys, not just arguments that are routed to a slot like keys."""
        not_key = int(KeyFlag.NOT_KEY)  # operators of enums are slow
        return self.find_keys is not None or any(not int(spec.flags) & not_key for spec in self.keys)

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

    @property
    def derived(self) -> DerivedProperties:
        """Computed once per process, however many nodes the process creates."""
        if self._derived is None:
            self._derived = self._derive()
        return self._derived

    def _derive(self) -> DerivedProperties:
        runs_script = "scripting" in self.categories and bool(self.flags & SKIP_MONITOR)
        _, begin, find, _ = self.keys[0] if self.keys else (None, None, None, None)
        first_key = (
            begin.index + (find.first if isinstance(find, KeyNum) else 0) if isinstance(begin, Index) else 1
        )
        has_one_range = len(self.keys) == 1 and self.find_keys is None and self.names_keys
        return DerivedProperties(
            title=self.name.lower(),
            has_keys=bool(self.keys) or self.find_keys is not None,
            has_one_key=has_one_range and first_key == 1 and find == Range(),
            first_key=first_key,
            runs_script=runs_script,
            reads_keys=self.names_keys and self.flags & (READONLY | SKIP_MONITOR | PUBSUB) == READONLY,
            touches_keys=self.names_keys and not runs_script and not self.traits & Trait.NO_TOUCH,
            short_args=self._short_args(),
        )

    def _short_args(self) -> int:
        if self.traits & Trait.SHORT_WITHOUT_COUNT:
            return 2
        if not self.flags & FAST and not self.traits & Trait.SHORT:
            return 0
        return self.arity if self.arity > 0 else _ARGS_OF_MANY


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
    route: Route | None = None,
    traits: int = 0,
    database_args: tuple[int, ...] = (),
    among: list[CommandSpec] = DECLARED,
) -> Callable[[HandlerT], HandlerT]:
    """Declares the handler below as `name`; its docstring's first line is the command's summary."""

    services = needs if isinstance(needs, tuple) else (needs,)

    def declare(handler: HandlerT) -> HandlerT:
        summary = (handler.__doc__ or "").strip().split("\n")[0]
        among.append(
            CommandSpec(
                name=name,
                arity=arity,
                group=group,
                flags=flags,
                keys=tuple(keys),
                since=since,
                complexity=complexity,
                summary=summary,
                categories=tuple(categories),
                tips=tuple(tips),
                handler=handler,
                needs=services,
                find_keys=find_keys,
                history=(),
                replaced_by=replaced_by,
                deprecated_since=deprecated_since,
                waits=waits,
                route=route,
                traits=traits,
                database_args=database_args,
            )
        )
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
    complexity: str,
    keys: Sequence[KeySpec] = (),
    categories: Sequence[str] = (),
    needs: type | tuple[type, ...] = (),
    tips: Sequence[str] = (),
    find_keys: KeysFunction | None = None,
    replaced_by: str = "",
    deprecated_since: str = "",
    waits: bool = False,
    route: Route | None = None,
    traits: int = 0,
    database_args: tuple[int, ...] = (),
    takes: bytes = b"",
    at_timeout: Callable[[list[bytes]], list[bytes]] | None = None,
) -> None:
    """Declares a compiled command, beside its handler."""
    DECLARED.append(
        CommandSpec(
            name=name,
            arity=arity,
            group=group,
            flags=flags,
            keys=tuple(keys),
            since=since,
            complexity=complexity,
            summary=summary,
            categories=tuple(categories),
            tips=tuple(tips),
            handler=handler,
            needs=needs if isinstance(needs, tuple) else (needs,),
            find_keys=find_keys,
            history=(),
            replaced_by=replaced_by,
            deprecated_since=deprecated_since,
            waits=waits,
            takes=takes,
            at_timeout=at_timeout,
            route=route,
            traits=traits,
            database_args=database_args,
        )
    )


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
            name=name,
            arity=arity,
            group=group,
            flags=flags,
            keys=(),
            since=since,
            complexity=complexity,
            summary=summary,
            categories=tuple(categories),
            tips=(),
            handler=None,
            needs=(),
            find_keys=None,
        )
    )
