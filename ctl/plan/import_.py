"""Adapts a standalone server's commands to a cluster: which slots they touch, and how to split them.

The replication stream (or AOF) of a standalone server has commands whose keys are spread over the cluster.
Most have one key. Multi-key commands such as MSET and DEL are just many commands in one, and are split. The
rest (RENAME, SUNIONSTORE, …) have to run on a node that has all their keys; see
`ctl.execute.importing.apply`. Commands that would destroy the cluster's own data (FLUSHALL, SWAPDB) are never
imported.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from ctl.plan.findings.finding import count
from ctl.plan.import_rare import Rare, left_out
from ctl.plan.restore import CHOOSE_DATABASE, Databases, Existing, Restore, at_risk, check_target
from ctl.plan.steps import PlanError
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import key_slot

Argv = Sequence[bytes]
Mode = Literal["copy", "scan", "live", "cutover"]
# MULTI and EXEC are ignored: a transaction's commands run one by one, since their keys may be on any node.
IGNORED = frozenset({b"ping", b"multi", b"exec", b"publish", b"spublish", b"replconf", b"select"})
FOR_ALL = frozenset({b"function", b"script"})
DEFINING = re.compile(
    rb"_?ft\._?(create|alter|dropindex|drop|alias(?:add|update|del)|synupdate|dict(?:add|del)|merge)(?:ifn?x)?"
).fullmatch
"""Matches the commands that change definitions of search, also in the forms that servers propagate."""
FORBIDDEN = frozenset({b"flushall", b"flushdb", b"swapdb", b"move", b"debug", b"migrate"})
_NUMBERED = frozenset({b"zunionstore", b"zinterstore", b"zdiffstore"})


@dataclass(frozen=True, slots=True)
class Keys:
    """A command's key positions, from COMMAND: first, last (negative counts from the end), step.

    `movable`: only the server can determine the positions.
    """

    first: int
    last: int
    step: int
    movable: bool


@dataclass(frozen=True, slots=True)
class Split:
    """Commands of one slot each. A multi-slot command that cannot be split is `crossing` and has no parts."""

    parts: tuple[tuple[int, Argv], ...]
    crossing: bool = False


@dataclass(frozen=True, slots=True)
class Part:
    """A file: RDB up to `snapshot_bytes`, then commands up to `end`. `earlier` counts the commands in the
    preceding files.
    """

    path: Path
    snapshot_bytes: int
    end: int
    earlier: int


@dataclass(frozen=True, slots=True)
class Contents:
    """The contents of the source files. The first `flushed` commands have no effect, since a FLUSHALL follows
    them. `commands` counts the remaining ones for the wanted database, by name. `torn` says what is
    truncated.
    """

    parts: tuple[Part, ...]
    commands: Mapping[bytes, int]
    flushed: int
    torn: str


@dataclass(frozen=True, slots=True)
class Origin:
    """Where keys come from: one server, the primaries of a cluster (`snapshot`), or files. `node` is the
    address that the user gave.
    """

    title: str
    node: Address | None = None
    nodes: tuple[Address, ...] = ()
    replicas: tuple[Address, ...] = ()
    snapshot: ClusterSnapshot | None = None
    contents: Contents | None = None
    keys: int | None = None
    size_bytes: int | None = None
    databases: frozenset[int] = field(default_factory=frozenset)
    rare: Mapping[str, Rare] = field(default_factory=dict)  # by kind
    watched: bool = False  # by sentinels
    closed: bool = False  # refuses writes because of a cut-over

    @property
    def reopening(self) -> str:
        """The ctl command that lets the source accept writes again."""
        return f"ctl cluster import {self.node} --reopen"


def database(arg: bytes) -> int:
    """Parses a database number, as in SELECT; -1 if it is not a number."""
    return int(arg) if arg.isdigit() else -1


def databases(argv: Argv, selected: int) -> set[int]:
    """The databases that a command reads or writes when it runs in database `selected`."""
    name = argv[0].lower()
    if name == b"swapdb":
        return {database(arg) for arg in argv[1:3]}
    if name == b"move":
        return {selected, database(argv[2])}
    if name == b"copy":
        options = [arg.lower() for arg in argv[3:]]
        if b"db" in options[:-1]:
            return {selected, database(argv[4 + options.index(b"db")])}
    return {selected}


def command_table(reply: Iterable[object]) -> dict[bytes, Keys]:
    """Parses the reply of COMMAND into key positions by lower-case name."""
    table = {}
    for row in reply:
        if not isinstance(row, list) or len(row) < 6:
            continue
        name, _, flags, first, last, step = row[:6]
        if isinstance(name, bytes) and isinstance(flags, list):
            assert isinstance(first, int)
            assert isinstance(last, int)
            assert isinstance(step, int)
            movable = b"movablekeys" in flags or name.lower() in _NUMBERED
            table[name.lower()] = Keys(first, last, step, movable)
    return table


def positions(argv: Argv, keys: Keys) -> list[int]:
    """The indexes of the keys in `argv`. Not valid for movable keys."""
    if not keys.first:
        return []
    last = keys.last if keys.last >= 0 else len(argv) + keys.last
    return list(range(keys.first, min(last, len(argv) - 1) + 1, max(keys.step, 1)))


def positions_of(argv: Argv, found: Sequence[bytes]) -> list[int]:
    """The indexes in `argv` of `found`, the keys that the server reported."""
    if argv[0].lower() in _NUMBERED:
        return [1, *range(3, 3 + int(argv[2]))]
    positions, start = [], 1
    for key in found:
        at = next((at for at in (*range(start, len(argv)), *range(1, start)) if argv[at] == key), None)
        assert at is not None, (argv, key)
        positions.append(at)
        start = at + 1
    return positions


def written(argv: Argv, positions: Sequence[int]) -> list[bytes]:
    """The keys that a command modifies; `positions` are the indexes of all its keys."""
    name = argv[0].lower()
    if name.endswith(b"store") or name in (b"pfmerge", b"bitop"):
        positions = positions[:1]
    elif name in (b"copy", b"sort", b"georadius", b"georadiusbymember"):
        positions = positions[-1:]
    return [argv[at] for at in positions]


def split(argv: Argv, positions: Sequence[int], slot_of: Callable[[bytes], int] = key_slot) -> Split:
    """Splits a command by slot; `positions` are the indexes of its keys."""
    slots = {slot_of(argv[at]) for at in positions}
    name = argv[0].lower()
    if name == b"restore-asking":
        argv = [b"RESTORE", *argv[1:]]
    if len(slots) == 1:
        return Split(((slots.pop(), argv),))
    if name in (b"mset", b"msetnx"):
        pairs = zip(argv[1::2], argv[2::2], strict=True)
        return Split(tuple((slot_of(key), (b"SET", key, value)) for key, value in pairs))
    if name in (b"del", b"unlink"):
        return Split(tuple((slot_of(key), (argv[0], key)) for key in argv[1:]))
    return Split((), crossing=True)


def plan_import(
    snapshot: ClusterSnapshot,
    origin: Origin,
    existing: Existing,
    databases: Databases,
    mode: Mode,
    table: Mapping[bytes, Keys],
) -> Restore:
    """The plan of an import. `table` has the commands that the cluster knows, if they are needed. Raises
    PlanError if the import is not possible.
    """
    others = sorted(db for db in origin.databases if databases.goal(db) is None)
    if databases.one is None and others:
        text = f"{origin.title} has keys in database {others[0]}, {databases.limit}"
        raise PlanError(text, CHOOSE_DATABASE)
    if origin.closed and mode == "cutover":
        raise PlanError(
            f"{origin.title} already refuses writes, because of a cut-over",
            f"Import it without --cutover, or make it accept writes again first: `{origin.reopening}`.",
        )
    there = check_target(snapshot, "skip", 0)
    if origin.contents is not None:
        _check_commands(origin, table, there, existing)
    targets = [member.name for member in snapshot.primaries if member.line.slots]
    lines = (_what(origin, mode), f"into {count(len(targets), 'primary')}: {', '.join(targets)}")
    risks = (*_risks(origin, existing, there, others, mode), *left_out(origin.rare, table))
    return Restore(f"import from {origin.title}", lines, risks)


def _check_commands(origin: Origin, table: Mapping[bytes, Keys], there: int, existing: Existing) -> None:
    """Raises PlanError unless all commands in the files can be run."""
    assert origin.contents is not None
    commands = origin.contents.commands
    if commands and there and existing != "replace":
        raise PlanError(
            f"{origin.title} holds commands, not only keys: they would change existing keys",
            "Import it into an empty cluster, or give --replace.",
        )
    for name, number in sorted(commands.items()):
        if number and (name in FORBIDDEN or name not in table):
            why = "which cannot be imported" if name in FORBIDDEN else "which the cluster does not know"
            shown = name.decode(errors="backslashreplace").upper()
            raise PlanError(f"{origin.title} has {shown} ({count(number, 'time')}), {why}")


def _what(origin: Origin, mode: Mode) -> str:
    keys = "keys" if origin.keys is None else count(origin.keys, "key")
    if (contents := origin.contents) is not None:
        commands = sum(contents.commands.values())
        parts = [keys] if origin.keys or not commands else []
        parts += [count(commands, "command")] if commands else []
        return f"{', then '.join(parts)}, from {count(len(contents.parts), 'file')}"
    how = {
        "copy": "from a snapshot, consistent at one moment; the source keeps the keys",
        "scan": "by SCAN and DUMP; writes made meanwhile may be missing; the source keeps the keys",
        "live": "from a snapshot, then every write that follows, until Ctrl-C",
        "cutover": "from a snapshot, then every write that follows; then the source refuses writes",
    }[mode]
    return f"{keys}, {how}"


def _risks(
    origin: Origin, existing: Existing, there: int, others: Sequence[int], mode: Mode
) -> Iterator[str]:
    if existing != "refuse":
        yield from at_risk(there, existing, "source")
    elif there:
        yield f"The cluster has {count(there, 'key')}; keys that exist in both are not touched."
    if others:
        yield f"Left out: {count(len(others), 'other database')} ({', '.join(map(str, others))})."
    if origin.contents is not None and not origin.size_bytes and not origin.contents.torn:
        yield f"{origin.title} is empty. If you copied it here, the copy may have failed."
    if origin.contents is not None and origin.contents.torn:
        yield f"{origin.contents.torn}."
    if origin.closed:
        yield (f"{origin.title} refuses writes after a cut-over. `{origin.reopening}` makes it accept them.")
    if origin.watched and mode == "cutover":
        yield (
            "Sentinels watch the source, and promote a replica when its writes wait for longer than their "
            "down-after-milliseconds. Give a shorter --pause."
        )


def plan_reopening(source: str) -> Restore:
    """What `import --reopen` does."""
    return Restore(
        f"make {source} accept writes again",
        ("ends the pause or refusal of writes that a cut-over has left there",),
        ("It lacks the writes that the cluster has accepted since the cut-over.",),
    )
