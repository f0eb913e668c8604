"""Classifies the commands of a replication stream or an AOF that need more than routing by their keys.

`ctl.importing.execute.apply` says what happens to them, and to all others.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from ctl.core.plan.steps import PlanError
from ctl.health.plan.findings.finding import count

Argv = Sequence[bytes]
IGNORED = frozenset({b"ping", b"multi", b"exec", b"publish", b"spublish", b"replconf", b"script"})
DEFINING = re.compile(
    rb"_?ft\._?(create|alter|dropindex|drop|alias(?:add|update|del)|synupdate|dict(?:add|del)|merge|restore)"
    rb"(?:ifn?x)?"
).fullmatch
"""Matches the commands that change definitions of search, also in the forms that servers propagate."""
FLUSHING = frozenset({b"flushall", b"flushdb"})
LIST_MOVES = frozenset({b"lmove", b"rpoplpush"})
SLOT_DELETING = frozenset({b"cluster", b"trimslots"})
"""Of the CLUSTER commands in a file, only FLUSHSLOT is replayed."""
NOT_REPEATABLE = frozenset(
    b"sort eval evalsha georadius georadiusbymember geosearchstore zrangestore".split()
)
"""These may read keys that they do not name, or give another result on another server."""
RELATIVE = frozenset({b"expire", b"pexpire", b"setex", b"psetex"})
RENEWING = frozenset(b"persist expire pexpire expireat pexpireat hpersist hpexpireat hsetex".split())
"""These can save data from expiry, which a cluster without import-mode may have removed already."""
_ARGUMENTS_PER_KEY = {b"del": 1, b"unlink": 1, b"mset": 2, b"msetnx": 2, b"ts.madd": 3}
_SPECIAL = {b"select", b"function", b"swapdb", b"move", b"copy", b"smove"}.union(
    IGNORED, FLUSHING, LIST_MOVES, _ARGUMENTS_PER_KEY
)
_ALSO_REPLAYED = frozenset({b"_ft.sugadd", b"_ft.sugdel", b"pfdebug"})
"""These only change a key, although COMMAND omits them or flags them as administrative."""
_NEVER_REPLAYED = frozenset(
    {b"migrate", b"config", b"module", b"acl", b"client", b"reset", b"quit", b"hello"}
)


@dataclass(frozen=True, slots=True)
class CommandInfo:
    """What COMMAND says of a command. It `has_one_key` if its first argument is always its only key."""

    has_one_key: bool
    flags: frozenset[bytes] = frozenset()


def database(arg: bytes) -> int:
    """Parses a database number, as in SELECT; -1 if it is not a number."""
    return int(arg) if arg.isdigit() else -1


def databases(argv: Argv, selected: int) -> set[int]:
    """The databases that a command reads or writes when it runs in database `selected`."""
    name = argv[0].lower()
    if name == b"swapdb":
        return {database(arg) for arg in argv[1:3]}
    if name == b"move":
        return {selected, *map(database, argv[2:3])}
    if name == b"copy":
        options = [arg.lower() for arg in argv[3:]]
        named = [value for option, value in pairwise(options) if option == b"db"]
        return {selected, *map(database, named[-1:])}
    return {selected}


def title_of(name: bytes) -> str:
    return name.decode(errors="backslashreplace").upper()


def moves_slots(name: bytes) -> bool:
    """Whether a source propagates this command only while it gains or loses slots."""
    return name in SLOT_DELETING or name.endswith(b"ft._restoreifnx")


def is_special(name: bytes) -> bool:
    """Whether the command has a rule of its own, so that no server needs to name its keys."""
    return name in _SPECIAL or moves_slots(name) or DEFINING(name) is not None


def command_table(reply: Iterable[object]) -> dict[bytes, CommandInfo]:
    """Parses the reply of COMMAND, by lower-case name."""
    table = {}
    for row in reply:
        match row:
            case [bytes(name), _, list(flags), first, last, *_]:
                has_one_key = first == last == 1 and b"movablekeys" not in flags
                table[name.lower()] = CommandInfo(has_one_key, frozenset(flags))
    return table


def split(argv: Argv) -> list[Argv]:
    """Splits a propagated MSET, DEL, SMOVE or the like, which is known to have succeeded, by key."""
    name = argv[0].lower()
    if name == b"smove":
        return [(b"SADD", argv[2], argv[3]), (b"SREM", argv[1], argv[3])] if argv[1] != argv[2] else []
    step, each = _ARGUMENTS_PER_KEY[name], b"SET" if name.startswith(b"mset") else argv[0]
    return [(each, *argv[at : at + step]) for at in range(1, len(argv), step)]


def pop_and_push(argv: Argv) -> tuple[Argv, Argv]:
    """The two halves of a list move. The push lacks its element."""
    origin_end, goal_end = (each[:1].upper() for each in argv[3:5] or (b"RIGHT", b"LEFT"))
    return (origin_end + b"POP", argv[1]), (goal_end + b"PUSH", argv[2])


def entries_read(argv: Argv) -> int:
    """The ENTRIESREAD of an XGROUP command; 0 if it has none."""
    given = [value for option, value in pairwise(argv[5:]) if option.lower() == b"entriesread"]
    return int(given[-1]) if given and given[-1].isdigit() else 0


def check_commands(
    title: str, commands: Mapping[bytes, int], table: Mapping[bytes, CommandInfo], hint: str = ""
) -> None:
    """Raises PlanError unless a node with this `table` may replay a file's commands. They must not reach
    beyond its data.
    """
    for name, number in sorted(commands.items()):
        if DEFINING(name) or moves_slots(name) or name in _ALSO_REPLAYED:
            continue
        if name not in table or name in _NEVER_REPLAYED or table[name].flags & {b"admin", b"pubsub"}:
            why = "which cannot be imported" if name in table else "which the cluster does not know"
            raise PlanError(f"{title} has {title_of(name)} ({count(number, 'time')}), {why}", hint)
