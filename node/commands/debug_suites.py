"""The DEBUG subcommands that the test suites of Redis and its clients use: test data, replies of every type,
and switches that make a server behave in unusual ways.

Source: what redis-server 7.0 answers to each.
"""

from collections.abc import Callable

from node.base.errors import CommandError
from node.client.client import Client
from node.commands.debug_table import DebugDeps, Subcommands, unknown_form
from node.config.kinds import parse_memory
from node.dataset.database import Database
from node.dataset.value_types import encoding
from node.engine.hashes.object import Hash
from node.engine.sets.object import Set
from node.engine.zsets.object import Zset
from node.observe.memory_figures import table_bytes
from node.registry.args import NO_SUCH_KEY, SYNTAX, integer, within
from node.resp.encode import OK, Encoder, array, bulk, error
from node.resp.encode import integer as number

_POPULATE_BATCH = 4096
_POSITIVE = b"ERR value is out of range, must be positive"
_LONG_MAX = (1 << 63) - 1
_PACKED_MAX_BYTES = 1 << 32

SUITE_SUBCOMMANDS = Subcommands()


# Switches


def _switch(value: bytes) -> bool:
    """Parses 0 or 1. Raises CommandError."""
    if value not in (b"0", b"1"):
        raise CommandError(SYNTAX)
    return value == b"1"


@SUITE_SUBCOMMANDS.add(
    b"CONFIG-REWRITE-FORCE-ALL",
    arity=2,
    help=(
        "CONFIG-REWRITE-FORCE-ALL",
        "    Like CONFIG REWRITE, but also write the directives that have their default value.",
    ),
)
def _rewrite_config(deps: DebugDeps, _client: Client, _argv: list[bytes]) -> bytes:
    deps.config.rewrite(everything=True)
    return OK


@SUITE_SUBCOMMANDS.add(
    b"DROP-CLUSTER-PACKET-FILTER",
    arity=3,
    help=(
        "DROP-CLUSTER-PACKET-FILTER <type>",
        "    Drop every incoming cluster bus message of this type; -2 drops all, -1 stops dropping.",
    ),
)
def _drop_messages(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    dropped_type = integer(argv[2])
    if deps.cluster.installed is not None:
        deps.cluster.installed.drop_type(dropped_type)
    return OK


@SUITE_SUBCOMMANDS.add(
    b"PAUSE-CRON",
    arity=3,
    help=(
        "PAUSE-CRON (0|1)",
        "    Pause or resume background work: active expiry, rates and timeouts.",
    ),
)
def _pause_cron(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    deps.cron.paused = _switch(argv[2])
    return OK


@SUITE_SUBCOMMANDS.add(
    b"QUICKLIST-PACKED-THRESHOLD",
    arity=3,
    help=(
        "QUICKLIST-PACKED-THRESHOLD <size>",
        "    No effect: lists store elements of all sizes in the same way.",
    ),
)
def _packed_threshold(_deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    size_bytes = parse_memory(argv[2])
    if size_bytes is None or size_bytes > _PACKED_MAX_BYTES:
        raise CommandError(b"ERR argument must be a memory value bigger than 1 and smaller than 4gb")
    return OK


@SUITE_SUBCOMMANDS.add(
    b"REPLYBUFFER",
    arity=4,
    help=(
        "REPLYBUFFER (PEAK-RESET-TIME (<milliseconds>|NEVER|RESET)|RESIZING (0|1))",
        "    No effect: clients keep no buffers between replies.",
    ),
)
def _reply_buffer(_deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    what, value = argv[2].upper(), argv[3]
    if what == b"RESIZING":
        _switch(value)
    elif what != b"PEAK-RESET-TIME":
        raise CommandError(SYNTAX)
    elif value.upper() not in (b"NEVER", b"RESET"):
        integer(value)
    return OK


@SUITE_SUBCOMMANDS.add(
    b"SET-DISABLE-DENY-SCRIPTS",
    arity=3,
    help=(
        "SET-DISABLE-DENY-SCRIPTS (0|1)",
        "    Let scripts call commands that are not allowed from scripts.",
    ),
)
def _allow_in_scripts(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    deps.scripting.runs.allows_all = _switch(argv[2])
    return OK


# Data


@SUITE_SUBCOMMANDS.add(
    b"POPULATE",
    arity=-3,
    help=(
        "POPULATE <count> [<prefix>] [<size>]",
        "    Create the strings `key:0`, `key:1`, ... if missing. Not propagated to replicas or the AOF.",
    ),
)
def _populate(_deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    if len(argv) > 5:
        raise unknown_form(argv)
    _make_strings(client, *argv[2:])
    return OK


def _make_strings(client: Client, count: bytes, prefix: bytes = b"key", size: bytes = b"0") -> None:
    total = within(count, 0, _LONG_MAX, _POSITIVE)
    size_bytes = within(size, 0, _LONG_MAX, _POSITIVE)
    database = client.db
    was_empty = not database.count
    for first in range(0, total, _POPULATE_BATCH):
        numbers = range(first, min(first + _POPULATE_BATCH, total))
        names = [b"%b:%d" % (prefix, each) for each in numbers]
        values: list[bytes | int] = [b"value:%d" % each for each in numbers]
        if size_bytes:
            values = [bytes(value)[:size_bytes].ljust(size_bytes, b"\0") for value in values]
        if not was_empty:
            missing = [at for at, name in enumerate(names) if client.peek(name) is None]
            names, values = [names[at] for at in missing], [values[at] for at in missing]
        database.adopt_strings(names, values)


@SUITE_SUBCOMMANDS.add(
    b"HTSTATS",
    arity=3,
    help=(
        "HTSTATS <database>",
        "    Return the number of keys and expiry times in a database, and the size of its tables.",
    ),
)
def _htstats(_deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    return client.reply.verbatim(_tables(client, integer(argv[2])))


def _tables(client: Client, index: int) -> bytes:
    if not 0 <= index < len(client.databases):
        raise CommandError(b"ERR Out of range database")
    database: Database = client.databases[index]
    return b"[Dictionary HT]\n%b[Expires HT]\n%b" % (
        _table(database.count, table_bytes(database)),
        _table(len(database.expiries), database.expiries.memory_bytes()),
    )


def _table(count: int, size_bytes: int) -> bytes:
    if not count:
        return b"No stats available for empty dictionaries\n"
    return b" number of elements: %d\n size in bytes: %d\n" % (count, size_bytes)


@SUITE_SUBCOMMANDS.add(
    b"HTSTATS-KEY",
    arity=3,
    help=(
        "HTSTATS-KEY <key>",
        "    Return the number of elements in a hash, set or sorted set that is stored as a table.",
    ),
)
def _htstats_key(_deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    value = client.peek(argv[2])
    if value is None:
        raise CommandError(NO_SUCH_KEY)
    if not isinstance(value, Hash | Set | Zset) or encoding(value) not in (b"hashtable", b"skiplist"):
        raise CommandError(
            b"ERR The value stored at the specified key is not represented using an hash table"
        )
    return client.reply.verbatim(_table(len(value), value.memory_bytes(5)))


# Replies

_BIG_NUMBER = b"1234567999999999999999999999999999999"
_AFTER_ATTRIBUTE = bulk(b"Some real reply following the attribute")
_AFTER_PUSH = bulk(b"Some real reply following the push reply")
_THREE = [number(each) for each in range(3)]


def _attribute(reply: Encoder) -> bytes:
    if reply.version < 3:
        return _AFTER_ATTRIBUTE
    about = bulk(b"key-popularity") + array([bulk(b"key:123"), number(90)])
    return b"|1\r\n" + about + _AFTER_ATTRIBUTE


def _push(reply: Encoder) -> bytes:
    if reply.version < 3:
        return error(b"ERR RESP2 is not supported by this command")
    return reply.push([bulk(b"server-cpu-usage"), number(42)]) + _AFTER_PUSH


_SAMPLES: dict[bytes, Callable[[Encoder], bytes]] = {
    b"string": lambda _: bulk(b"Hello World"),
    b"integer": lambda _: number(12345),
    b"double": lambda reply: reply.double(3.141),
    b"bignum": lambda reply: b"(%b\r\n" % _BIG_NUMBER if reply.version > 2 else bulk(_BIG_NUMBER),
    b"null": lambda reply: reply.null,
    b"array": lambda _: array(_THREE),
    b"set": lambda reply: reply.set(_THREE),
    b"map": lambda reply: reply.map(
        [(_THREE[0], reply.false), (_THREE[1], reply.true), (_THREE[2], reply.false)]
    ),
    b"attrib": _attribute,
    b"push": _push,
    b"verbatim": lambda reply: reply.verbatim(b"This is a verbatim\nstring"),
    b"true": lambda reply: reply.true,
    b"false": lambda reply: reply.false,
}


@SUITE_SUBCOMMANDS.add(
    b"PROTOCOL",
    arity=3,
    help=(
        "PROTOCOL <type>",
        "    Reply with a value of this type; the error for an unknown type lists all types.",
    ),
)
def _protocol(_deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    make = _SAMPLES.get(argv[2].lower())
    if make is None:
        raise CommandError(
            b"ERR Wrong protocol type name. Please use one of the following: "
            b"string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false"
        )
    return make(client.reply)
