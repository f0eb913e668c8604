"""Applies a replication stream to a cluster: each key's commands in order, and each command once.

Most commands are pipelined to their keys' owners as they are. MSET, DEL and the like are split by key, and a
move between two slots becomes a removal and an insertion.

One rule covers all the rest. If the cluster cannot repeat a command, the keys that it writes become *stale*.
That is so if its keys are in several slots or databases, if it uses a key that is filtered out or stale, or
if it fails. `ctl.importing.execute.follower` then copies those keys from the source. Nor can the cluster
repeat a relative TTL, as Redis before 7.0 sends it, once that is late. Without import mode, a key may
also have expired here before its command arrives.

The cluster's own keys are stale too. Its clients may create one at any time, so the cluster is asked for each
key that the journal lacks, and the journal forgets each key that a command deletes. A key that a client
creates between the question and the command passes for imported.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

import hiredis

from ctl.backup.execute.keys import KeyFinder
from ctl.backup.execute.restore.load import FunctionLoader
from ctl.backup.plan import stream as rules
from ctl.backup.plan.backup import OwnedKeyFilter
from ctl.backup.plan.restore import CHOOSE_DATABASE, DatabaseMap, RestoreResult
from ctl.backup.plan.stream import Argv, CommandInfo, title_of
from ctl.changes.execute.journal.lock import is_ctl_key
from ctl.core.execute.read.memory import memory_remedy
from ctl.errors import CtlError
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.target import LiveTarget, ResyncError, SourceLostDataError
from ctl.sources.execute.clocks import shifted_time
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.stream_marks import FLUSHED_SLOT
from node.resp.client import Reply, ReplyError, encode_command

_FATAL_ERRORS = ("OOM", "NOPERM", "NOREPLICAS", "MISCONF")
_EXPIRING_MS = 1000
_WITH_DEFAULTS = (b"bf.", b"cf.", b"ts.")
_SCRIPTS = (b"eval", b"evalsha")
_EXPIRING_MEMBERS = (b"expiremember", b"expirememberat", b"pexpirememberat")  # of KeyDB
_QUIET = rules.IGNORED | {b"select"}  # a new primary begins its stream with SELECT
_LEAVING_KEY = frozenset(b"set incr incrby decr decrby hset hincrby lpush rpush sadd zadd xadd".split())
"""Frequent commands after which their key exists, so the cluster need not be asked."""
_TIMED = rules.RELATIVE.union(
    b"set pexpireat expireat restore restore-asking msetex hsetex hpexpireat hexpireat hgetex getex".split()
)
"""The commands that may carry an expiry time."""


@dataclass(slots=True)
class CommandQueue:
    """Commands, and for each the key that gives its slot."""

    keys: list[bytes] = field(default_factory=list)
    commands: list[tuple[bytes, ...]] = field(default_factory=list)
    entries_read: dict[int, int] = field(default_factory=dict)  # by the position of an XINFO
    score_checks: list[int] = field(default_factory=list)  # the positions of the first of two ZRANGEs

    def add(self, key: bytes, argv: Argv) -> int:
        self.keys.append(key)
        self.commands.append(tuple(argv))
        return len(self.keys) - 1

    def skip(self, keys: set[bytes]) -> None:
        """Turns their commands into reads, so that the others keep their positions."""
        for at, key in enumerate(self.keys):
            if key in keys:
                self.commands[at] = (b"EXISTS", key)


@dataclass(slots=True)
class CommandBatch:
    """The unsent commands of one database. A push of a list move needs the reply to its pop, so it waits in
    `second`, and so do later commands on its key (`deferred`). `moves` pairs the positions of pops and
    pushes. `derived` are the keys that commands with several keys write, and `used` all their keys.
    """

    first: CommandQueue = field(default_factory=CommandQueue)
    second: CommandQueue = field(default_factory=CommandQueue)
    deferred: set[bytes] = field(default_factory=set)
    moves: list[tuple[int, int]] = field(default_factory=list)
    derived: set[bytes] = field(default_factory=set)
    used: set[bytes] = field(default_factory=set)


@dataclass(slots=True)
class SourceDatabase:
    """A selected database of the source. `goal` is its number in the cluster."""

    goal: int
    own_keys: NameTable
    stale: set[bytes] = field(default_factory=set)
    batch: CommandBatch = field(default_factory=CommandBatch)


@dataclass(frozen=True, slots=True)
class ApplyContext:
    """What the appliers of all sources share."""

    target: LiveTarget
    table: Mapping[bytes, CommandInfo]
    databases: DatabaseMap
    journal: ImportJournal
    functions: FunctionLoader
    outcome: RestoreResult


class StreamApplier:
    """Applies the stream of one source. `databases` has the stale keys, by the source's numbers.

    `quiet_bytes` is the size of the commands since the last write, such as pings and messages. A node of a
    cluster speaks only for its `owned` keys: a move that is abandoned or undone writes others there.
    """

    def __init__(
        self,
        into: ApplyContext,
        find_keys: Callable[[Sequence[Argv]], Awaitable[list[KeyFinder]]],
        shift_ms: int,
        owned: OwnedKeyFilter | None,
    ) -> None:
        self._shift_ms = shift_ms
        self._owned = owned
        self.databases: dict[int, SourceDatabase] = {}
        self._into = into
        self._target = into.target
        self._find_keys = find_keys
        self._selection = into.databases.selection
        self._is_filtered = self._selection.filters_keys
        self._not_repeated = rules.NOT_REPEATABLE | (set() if into.target.keeps_expired else rules.RENEWING)
        self._plain = {name for name, info in into.table.items() if info.has_one_key}
        self._plain -= {name for name in self._plain if rules.is_special(name)} | self._not_repeated
        self._plain.discard(b"zremrangebylex")
        self.reset_stream()
        self.select(0)

    def reset_stream(self) -> None:
        """Forgets a command that has arrived in part."""
        self._reader = hiredis.Reader()
        self.quiet_bytes = 0

    def select(self, db: int) -> None:
        self._selected, self._database = db, self._database_of(db)

    def _database_of(self, db: int) -> SourceDatabase | None:
        if db not in self.databases and (goal := self._into.databases.goal(db)) is not None:
            self.databases[db] = SourceDatabase(goal, self._target.own_keys[goal])
        return self.databases.get(db)

    def mark_stale(self, db: int, keys: Iterable[bytes]) -> None:
        if (database := self._database_of(db)) is not None:
            database.stale.update(key for key in keys if self._is_wanted(db, key))

    async def feed(self, data: bytes, *, is_late: bool) -> None:
        """Applies all commands that `data` completes. Raises CtlError, LinkError."""
        commands = self._parse(data)
        names = [argv[0].lower() for argv in commands]
        self._target.has_used_defaults |= any(name.startswith(_WITH_DEFAULTS) for name in set(names))
        self._target.has_transactions |= not {b"multi", *_SCRIPTS}.isdisjoint(names)
        plain = self._plain
        unknown = [at for at, name in enumerate(names) if name not in plain and not rules.is_special(name)]
        keys = dict(zip(unknown, await self._find_keys([commands[at] for at in unknown]), strict=True))
        for at, (name, argv) in enumerate(zip(names, commands, strict=True)):
            if (is_late or self._shift_ms) and name in _TIMED and self._database is not None:
                if (fitting := _on_time(name, argv, self._shift_ms, is_late=is_late)) is None:
                    self._into.outcome.commands += 1
                    self.mark_stale(self._selected, keys[at].written if at in keys else argv[1:2])
                    continue
                argv = fitting
            if name in plain and self._database is not None:
                self._into.outcome.commands += self._add(self._database, argv)
            elif name not in rules.IGNORED:
                await self._take(name, argv, keys.get(at))
            elif name == b"ping" and argv[-1].startswith(FLUSHED_SLOT):
                await self._flush_all()
                raise SourceLostDataError("the source received CLUSTER FLUSHSLOT")
        await self._flush_all()
        quiet = list(takewhile(lambda argv: argv[0].lower() in _QUIET, reversed(commands)))
        if len(quiet) < len(commands):
            self.quiet_bytes = 0
        self.quiet_bytes += sum(len(encode_command(argv)) for argv in quiet)

    def _parse(self, data: bytes) -> list[Argv]:
        self._reader.feed(data)
        commands: list[Argv] = []
        try:
            while (argv := self._reader.gets()) is not False:
                if type(argv) is not list or not argv or type(argv[0]) is not bytes:
                    raise CtlError(f"the stream contains something that is not a command: {argv!r:.60}")
                commands.append(argv)
        except hiredis.ProtocolError as error:
            raise CtlError(f"the stream contains something that is not a command: {error}") from error
        return commands

    def _is_wanted(self, db: int, key: bytes) -> bool:
        if self._owned is not None and not self._owned.has(db, key):
            return False
        return not is_ctl_key(key) and (not self._is_filtered or self._selection.matches(key))

    def _is_current(self, database: SourceDatabase, key: bytes) -> bool:
        """Whether the cluster has the key as the source had it at this point of the stream."""
        if key in database.stale or key in database.own_keys:
            return False
        refused = self._into.outcome.refused_in
        return not (refused and (database.goal, key) in refused)

    def _add(self, database: SourceDatabase, argv: Argv, key: bytes | None = None) -> bool:
        """Queues a command with one key, by default its first argument. False if the key is left out."""
        key, batch = argv[1] if key is None else key, database.batch
        if not self._is_wanted(self._selected, key):
            return False
        if self._is_current(database, key):
            (batch.second if key in batch.deferred else batch.first).add(key, argv)
        else:
            database.stale.add(key)
        return True

    async def _take(self, name: bytes, argv: Argv, keys: KeyFinder | None) -> None:
        if name == b"select":
            self.select(rules.database(argv[1]))
        elif rules.moves_slots(name):
            raise ResyncError("the source is moving slots or failing over")
        elif name == b"function":
            await self._into.functions.follow(argv)
        elif rules.DEFINING(name):
            if self._into.databases.goal(0) == 0:
                await self._flush_all()
                await self._into.functions.indexes.follow([*argv])
        elif self._concerns_cluster(name, argv):
            self._into.outcome.commands += 1
            await self._write(name, argv, keys)

    def _concerns_cluster(self, name: bytes, argv: Argv) -> bool:
        """Whether a write touches a selected database. Raises CtlError if the cluster lacks one of them."""
        touched = rules.databases(argv, self._selected)
        missing = [db for db in touched if self._database_of(db) is None]
        if missing and not self._selection.databases and name not in rules.FLUSHING:
            where = f"in database {missing[0]}, {self._into.databases.limit}"
            raise CtlError(f"the source received {title_of(name)} {where}", CHOOSE_DATABASE)
        if len(missing) == len(touched) and name != b"flushall":
            self._into.outcome.others[self._selected, "command"] += 1
            return False
        return True

    async def _write(self, name: bytes, argv: Argv, keys: KeyFinder | None) -> None:
        if name in rules.FLUSHING:
            await self._flush_all()
            raise SourceLostDataError(f"the source received {title_of(name)}")
        if name == b"swapdb":  # the command would hit the cluster's own keys too
            raise ResyncError("the source received SWAPDB")
        if name in (b"move", b"copy"):
            for db in rules.databases(argv, self._selected):
                self.mark_stale(db, [argv[1 if name == b"move" else 2]])
            return
        database = self._database
        assert database is not None
        if name in _SCRIPTS:  # it may write keys that it does not name
            self._target.needs_comparison = True
        if name in _EXPIRING_MEMBERS:
            self._into.outcome.skipped |= self._selection.lost_member_ttls([(self._selected, argv[1])])
        if name in rules.LIST_MOVES:
            await self._move(database, argv)
        elif keys is None:
            for part in rules.split(argv):
                self._add(database, part)
        elif name in self._not_repeated:
            self.mark_stale(self._selected, keys.written)
        elif len(keys.used) == 1:
            if name == b"zremrangebylex":
                self._check_scores(database, keys.used[0])
            self._add(database, argv, keys.used[0])
            if name == b"xgroup":
                self._check_entries_read(database, keys.used[0], rules.entries_read(argv))
        else:
            await self._derive(database, argv, keys)

    def _check_scores(self, database: SourceDatabase, key: bytes) -> None:
        """A range of members is defined only if all scores are equal. Otherwise servers differ."""
        if self._may_read(database, key):
            queue = database.batch.second if key in database.batch.deferred else database.batch.first
            queue.score_checks.append(queue.add(key, (b"ZRANGE", key, b"0", b"0", b"WITHSCORES")))
            queue.add(key, (b"ZRANGE", key, b"-1", b"-1", b"WITHSCORES"))

    def _check_entries_read(self, database: SourceDatabase, key: bytes, number: int) -> None:
        """Redis may lower a number that exceeds the stream's entries, and still propagates the higher one."""
        if number and self._may_read(database, key):
            queue = database.batch.second if key in database.batch.deferred else database.batch.first
            queue.entries_read[queue.add(key, (b"XINFO", b"STREAM", key))] = number

    def _may_read(self, database: SourceDatabase, key: bytes) -> bool:
        return self._is_wanted(self._selected, key) and self._is_current(database, key)

    async def _derive(self, database: SourceDatabase, argv: Argv, keys: KeyFinder) -> None:
        """Queues a command with several keys, if one node can run it on the same data as the source did."""
        if not database.batch.deferred.isdisjoint(keys.used):
            await self._flush(database)
        has_one_slot = len({self._target.slot_of(database.goal, key) for key in keys.used}) == 1
        if (
            has_one_slot
            and self._target.keeps_expired
            and all(self._may_read(database, k) for k in keys.used)
        ):
            database.batch.first.add(keys.used[0], argv)
            database.batch.derived.update(keys.written)
            database.batch.used.update(keys.used)
        else:
            self.mark_stale(self._selected, keys.written)

    async def _move(self, database: SourceDatabase, argv: Argv) -> None:
        origin, goal = argv[1:3]
        if origin == goal:  # a pop could delete the key, with its expiry time
            self._add(database, argv)
            return
        if origin in database.batch.deferred:
            await self._flush(database)
        pop, push = rules.pop_and_push(argv)
        if self._may_read(database, origin) and self._may_read(database, goal):
            batch = database.batch
            batch.moves.append((batch.first.add(origin, pop), batch.second.add(goal, push)))
            batch.deferred.add(goal)
            batch.derived.add(goal)
            batch.used.update((origin, goal))
        else:
            self._add(database, pop)
            self.mark_stale(self._selected, [goal])

    async def _flush_all(self) -> None:
        for database in list(self.databases.values()):
            await self._flush(database)

    async def _flush(self, database: SourceDatabase) -> None:
        batch, database.batch = database.batch, CommandBatch()
        written = {*batch.first.keys, *batch.derived}
        goal, journal = database.goal, self._into.journal
        names = KeyBatch(goal, written | batch.used)
        own = await self._target.existing(names.without(journal.keys[goal].has(names)))
        database.own_keys.update(own)
        if skipped := set(own):
            if not skipped.isdisjoint(batch.used):
                skipped |= batch.used  # which may depend on those
            batch.first.skip(skipped)
            batch.second.skip(skipped)
            database.stale |= written & skipped
        replies = await self._send(database, batch.first, skipped, batch.derived, batch.used)
        for pop, push in batch.moves:
            if isinstance(element := replies[pop], bytes):  # without one the push fails
                batch.second.commands[push] += (element,)
        await self._send(database, batch.second, skipped, set(), set())

    async def _send(
        self,
        database: SourceDatabase,
        queue: CommandQueue,
        skipped: set[bytes],
        derived: set[bytes],
        used: set[bytes],
    ) -> list[Reply]:
        """Sends the queued commands.

        After a failure, the `derived` keys may have been made from wrong data.
        """
        if not queue.keys:
            return []
        pairs = zip(queue.keys, queue.commands, strict=True)
        deletable = derived | {key for key, argv in pairs if argv[0].lower() not in _LEAVING_KEY}
        self._into.journal.record_keys(KeyBatch(database.goal, {*queue.keys, *derived} - skipped))
        run = self._run if self._target.keeps_expired else self._run_with_expiry
        replies = await run(database, queue, [*deletable - skipped])
        for at in [at for at, reply in enumerate(replies) if type(reply) is ReplyError]:
            error, key = replies[at], queue.keys[at]
            assert isinstance(error, ReplyError)
            if error.code in _FATAL_ERRORS:
                name = title_of(queue.commands[at][0])
                owner = self._target.owner(self._target.slot_of(database.goal, key))
                hint = await memory_remedy(self._target.fleet, owner) if error.code == "OOM" else ""
                raise CtlError(f"the cluster refused {name} of {key[:60]!r}: {error.text}", hint)
            database.stale.update([key], derived if key in used else ())
        for at in queue.score_checks:
            match replies[at : at + 2]:
                case [[_, lowest], [_, highest]] if lowest != highest:
                    database.stale.update([queue.keys[at]], derived)
        for at, number in queue.entries_read.items():
            if isinstance(info := replies[at], list) and b"entries-added" in info:
                added = info[info.index(b"entries-added") + 1]
                if isinstance(added, int) and number > added:
                    database.stale.update([queue.keys[at]], derived)
        return replies

    async def _run(
        self, database: SourceDatabase, queue: CommandQueue, deletable: list[bytes]
    ) -> list[Reply]:
        """Runs the commands, and has the journal forget those of the `deletable` keys that are gone."""
        goal, end = database.goal, len(queue.keys)
        slots = [self._target.slot_of(goal, key) for key in (*queue.keys, *deletable)]
        replies = await self._target.run(
            goal, slots, [*queue.commands, *((b"EXISTS", key) for key in deletable)]
        )
        gone = (key for key, found in zip(deletable, replies[end:], strict=True) if found == 0)
        self._into.journal.forget_keys(goal, gone)
        return replies[:end]

    async def _run_with_expiry(
        self, database: SourceDatabase, queue: CommandQueue, deletable: list[bytes]
    ) -> list[Reply]:
        """A command would revive an expired key without its TTL. So a PTTL precedes it, and a key that is
        missing or about to expire becomes stale. HINCRBY would do the same to a field.
        """
        probed, probes, positions = CommandQueue(), [], []
        for key, argv in zip(queue.keys, queue.commands, strict=True):
            if argv[0].lower() == b"hincrby" and (database.goal, key) in self._target.with_field_ttls:
                database.stale.add(key)
            elif not _overwrites(argv):
                probes.append(probed.add(key, (b"PTTL", key)))
            positions.append(probed.add(key, argv))
        replies = await self._run(database, probed, deletable)
        for at in probes:
            if not isinstance(ttl_ms := replies[at], int) or -1 != ttl_ms < _EXPIRING_MS:
                database.stale.add(probed.keys[at])
        return [replies[at] for at in positions]


def _overwrites(argv: Argv) -> bool:
    """Whether the command's effect is independent of what the key has held."""
    name = argv[0].lower()
    if name == b"set":
        return {b"xx", b"keepttl", b"ifeq", b"ifdeq"}.isdisjoint(map(bytes.lower, argv[3:]))
    return name in (b"del", b"unlink", b"mset", b"setex", b"psetex")


def _on_time(name: bytes, argv: Argv, shift_ms: int, *, is_late: bool) -> Argv | None:
    """One of `_TIMED` in a form that gives the key its remaining TTL; None if there is none."""
    if name == b"set":
        options = [arg.lower() for arg in argv[3:]]
        if shift_ms and b"pxat" in options[:-1]:
            at = 4 + options.index(b"pxat")
            return _shifted(argv, at, shift_ms)
        is_relative = b"px" in options or b"ex" in options
        return None if (is_late and is_relative) or (shift_ms and b"exat" in options) else argv
    if name == b"pexpireat":
        return _shifted(argv, 2, shift_ms) if shift_ms else argv
    if name in rules.RELATIVE:
        return None if is_late else argv
    is_relative = (
        name.startswith(b"restore") and argv[2] != b"0" and b"ABSTTL" not in map(bytes.upper, argv[4:])
    )
    return None if shift_ms or is_relative else argv


def _shifted(argv: Argv, at: int, by_ms: int) -> Argv | None:
    if not argv[at].isdigit():
        return None
    return [*argv[:at], b"%d" % shifted_time(int(argv[at]), by_ms), *argv[at + 1 :]]
