"""The plan of an import, and the few commands that need more than routing by their keys.

`ctl.importing.execute.apply` says what happens to them, and to all others.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Literal

from ctl.backup.plan.restore import CHOOSE_DATABASE, Databases, Existing, Restore, at_risk, check_target
from ctl.plan.findings.finding import count
from ctl.plan.optional_types import Rare, left_out
from ctl.plan.steps import PlanError
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import slot_in

Argv = Sequence[bytes]
Mode = Literal["copy", "scan", "live", "cutover"]
RESUME = "To resume, run the import again with --replace."
# MULTI and EXEC are ignored: a transaction's commands run one by one, since their keys may be on any node.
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
RENEWING = frozenset(b"persist expire pexpire expireat pexpireat hpersist hpexpireat hsetex".split())
"""These can save data from expiry, which a cluster without import-mode may have removed already."""
_ARGUMENTS_PER_KEY = {b"del": 1, b"unlink": 1, b"mset": 2, b"msetnx": 2, b"ts.madd": 3}
_SPECIAL = {b"select", b"function", b"swapdb", b"move", b"copy", b"smove"}.union(
    IGNORED, FLUSHING, LIST_MOVES, _ARGUMENTS_PER_KEY
)
_NEVER_REPLAYED = frozenset(
    {b"migrate", b"config", b"module", b"acl", b"client", b"reset", b"quit", b"hello"}
)


@dataclass(frozen=True, slots=True)
class CommandInfo:
    """What COMMAND says of a command. It `has_one_key` if its first argument is always its only key."""

    has_one_key: bool
    flags: frozenset[bytes] = frozenset()


@dataclass(frozen=True, slots=True)
class Contents:
    """What the source's files hold: `base_keys` keys, and then a number of `commands`.

    `snapshot` is an RDB file with the result; None if the files are empty. `torn` says what is truncated,
    and `skipped` why commands failed.
    """

    snapshot: Path | None
    files: int = 1
    base_keys: int = 0
    commands: int = 0
    torn: str = ""
    skipped: Mapping[str, str] = field(default_factory=dict)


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
    is_replica: bool = False

    def owner_of(self, db: int, key: bytes) -> Address | None:
        """The one of `nodes` that has the key."""
        if self.snapshot is None:
            return self.node
        slot = slot_in(db, key, has_unsharded=bool(self.snapshot.unsharded))
        return next(member.address for member in self.snapshot.primaries if slot in member.line.slots)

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


def check_commands(title: str, commands: Mapping[bytes, int], table: Mapping[bytes, CommandInfo]) -> None:
    """Raises PlanError unless a node with this `table` may replay a file's commands. They must not reach
    beyond its data.
    """
    for name, number in sorted(commands.items()):
        if DEFINING(name) or moves_slots(name):
            continue
        if name not in table or name in _NEVER_REPLAYED or table[name].flags & {b"admin", b"pubsub"}:
            why = "which cannot be imported" if name in table else "which the cluster does not know"
            raise PlanError(f"{title} has {title_of(name)} ({count(number, 'time')}), {why}")


def plan_import(
    snapshot: ClusterSnapshot,
    origin: Origin,
    existing: Existing,
    databases: Databases,
    mode: Mode,
    table: Collection[bytes],
    *,
    resumes: bool = False,
    keeps_expired: bool = True,
) -> Restore:
    """The plan of an import. `table` has the commands that the cluster knows, if they are needed. It
    `resumes` if an earlier live import has left a journal. Raises PlanError if it is not possible.
    """
    for db, goal in databases.selection.databases:
        if goal >= databases.count:
            raise PlanError(f"--db {db}:{goal} needs database {goal}, {databases.limit}")
    others = sorted(db for db in origin.databases if databases.goal(db) is None)
    if not databases.selection.databases and others:
        text = f"{origin.title} has keys in database {others[0]}, {databases.limit}"
        raise PlanError(text, CHOOSE_DATABASE)
    if origin.closed and mode == "cutover":
        raise PlanError(
            f"{origin.title} already refuses writes, because of a cut-over",
            f"Import it without --cutover, or make it accept writes again first: `{origin.reopening}`.",
        )
    there = check_target(snapshot, "skip", 0)
    if resumes and there and existing != "replace":
        raise PlanError(f"an earlier import from {origin.title} has ended without a cut-over", RESUME)
    targets = [member.name for member in snapshot.primaries if member.line.slots]
    lines = [_what(origin, mode), f"into {count(len(targets), 'primary')}: {', '.join(targets)}"]
    if selected := str(databases.selection):
        lines.insert(1, f"limited by {selected}")
    risks = [*_risks(origin, existing, there, others, mode), *left_out(origin.rare, table)]
    if resumes and there:
        risks.append(
            "This resumes an earlier import. All keys that it wrote are removed and copied again, "
            "even if clients of the cluster have changed them since."
        )
    if not keeps_expired:
        risks.append("The cluster cannot use import-mode, so each key whose TTL changes is copied again.")
    return Restore(f"import from {origin.title}", tuple(lines), tuple(risks))


def _what(origin: Origin, mode: Mode) -> str:
    keys = "keys" if origin.keys is None else count(origin.keys, "key")
    if (contents := origin.contents) is not None:
        files = count(contents.files, "file")
        if not contents.commands:
            return f"{keys}, from {files}"
        base = f"{count(contents.base_keys, 'key')}, then " if contents.base_keys else ""
        return f"{base}{count(contents.commands, 'command')}, from {files}; the result is {keys}"
    how = {
        "copy": "from a snapshot, consistent at one moment; the source keeps the keys",
        "scan": "by SCAN and DUMP; writes made meanwhile may be missing; the source keeps the keys",
        "live": "from a snapshot, then every write that follows, until Ctrl-C",
        "cutover": "from a snapshot, then every write that follows; once verified, the source refuses writes",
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
    if origin.contents is not None:
        yield from (f"Left out: {what}: {why}." for what, why in origin.contents.skipped.items())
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
