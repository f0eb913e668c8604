"""The command table as the generator sees it: which commands work on which family of keys."""

from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import NamedTuple

from node.commands import load_all
from node.registry.spec import BLOCKING, DECLARED, CommandSpec
from node.registry.syntax import Argument, parse
from node.registry.syntaxes import arguments_of
from random_commands.grammar import Writer, compile_arguments
from random_commands.server_commands import NOT_SENT
from random_commands.sources import source_of
from recorded import module_commands

SHARED_FAMILIES = {
    "string": "set", "bitmap": "setbit", "hyperloglog": "pfadd", "list": "rpush", "set": "sadd",
    "hash": "hset", "sorted-set": "zadd", "geo": "geoadd", "stream": "xadd", "array": "armset",
    "module": "vadd",
}  # fmt: skip
"""The groups of commands that have keys of their own, each with the command that fills a key."""
MODULE_FAMILIES: dict[str, str] = {
    "bloom": "bf.madd", "cuckoo": "cf.insert", "cms": "cms.initbydim", "topk": "topk.reserve",
    "tdigest": "tdigest.create",

    # JSON
    "json": "json.set",

    # time series
    "timeseries": "ts.add",

    # indexes and suggestions
    "search": "ft.create",
}  # fmt: skip
"""The same by ACL category, for the modules of Redis. The peers here run without them."""
FAMILIES = SHARED_FAMILIES | MODULE_FAMILIES
GENERIC = "generic"
SERVER = "server"
_MOVED = {
    GENERIC: "dbsize echo flushall flushdb memory|usage ping restore-asking select swapdb unwatch watch",
    SERVER: "ft._merge ft.config ft.cursor ft.profile himport|help object|help wait waitaof xgroup|help "
    "xinfo|help",
}

NOT_IN_REDIS = {
    "bitrangeintarray": (),
    "blmovem": (),
    "bzmove": (),
    "delifeq": (),
    "geosearch": ("polygon",),
    "geosearchstore": ("polygon",),
    "himport|discard": (),
    "himport|discardall": (),
    "himport|prepare": (),
    "himport|set": (),
    "hsetex": ("key-condition",),
    "lmovem": (),
    "sdiffcard": (),
    "sismember": ("xx",),
    "sunioncard": (),
    "xread": ("maxcount", "maxsize"),
    "xreadgroup": ("maxcount", "maxsize"),
    "zmove": (),
    "zmovemember": (),
    "zscan": ("noscores",),
}
"""Data commands that Redis 8.8 lacks, or their arguments that it lacks."""

_OUTLINES = {
    "ft.aggregate": (2, "[argument...]"),
    "ft.alter": (-1, "ADD field option..."),
    "ft.create": (
        -1,
        "SCHEMA fields=(field [AS name] "
        "kind=<TEXT | TAG | NUMERIC | GEO | GEOSHAPE | VECTOR> [option...])...",
    ),
    "ft.hybrid": (3, "VSIM field vector [argument...]"),
    "ft.profile": (-1, ""),
    "ft.search": (2, "[argument...]"),
}
"""Where options must agree with each other and with an index, so that `indexes` writes them: the position
from which the table's arguments are replaced, and by what."""


def outline_of(title: str) -> tuple[Argument, ...]:
    """The arguments that are generated from their syntax."""
    end, rest = _OUTLINES.get(title, (None, ""))
    return arguments_of(title)[:end] + parse(rest)


class Command(NamedTuple):
    """`group` is a family, GENERIC for other commands on data, or SERVER."""

    title: str
    name: list[bytes]
    group: str
    is_blocking: bool
    write_arguments: Writer


def _without(arguments: Sequence[Argument], names: Sequence[str]) -> Iterator[Argument]:
    for argument in arguments:
        if argument.name not in names:
            yield argument._replace(parts=tuple(_without(argument.parts, names)))


def _is_of_module(title: str) -> bool:
    return title in module_commands() or title.startswith(("ft.", "ts."))  # some are newer than the recording


def _group(title: str, spec: CommandSpec) -> str:
    declared = spec.group
    for group, titles in _MOVED.items():
        if title in titles.split():
            return group
    if _is_of_module(title):
        return next((name for name in spec.categories if name in MODULE_FAMILIES), SERVER)
    return declared if declared in FAMILIES or declared == GENERIC else SERVER


@cache
def commands(for_redis: bool) -> dict[str, Command]:
    """By lower-case title, `container|subcommand` for a subcommand."""
    load_all()
    found = {}
    for spec in DECLARED:
        title = spec.name.decode().lower()
        left_out = NOT_IN_REDIS.get(title) if for_redis else None
        if spec.handler is None or spec.module or left_out == () or title in NOT_SENT:
            continue
        if for_redis and _is_of_module(title):
            continue
        arguments = list(_without(outline_of(title), left_out or ()))
        writer = compile_arguments(arguments, partial(source_of, title), has_counts=title == "ft.create")
        group = _group(title, spec)
        found[title] = Command(title, spec.name.split(b"|"), group, bool(spec.flags & BLOCKING), writer)
    return dict(sorted(found.items()))
