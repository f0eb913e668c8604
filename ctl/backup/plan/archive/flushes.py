"""The flushes in an archive. A client flushes a cluster shard by shard, so those commands are grouped."""

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from ctl.backup.plan.archive.intervals import Interval, LoggedCommand
from ctl.backup.plan.archive.records import Checkpoint, Position
from ctl.backup.plan.stream import FLUSHING, database
from ctl.snapshot import slots_of
from gossip.slots import SlotSet

GROUP_WITHIN_MS = 60_000
"""The longest pause between two shards: long enough to flush them by hand."""
_AHEAD_INTERVALS = 2  # a checkpoint may fall between the shards of one flush


@dataclass(slots=True)
class Flush:
    """FLUSHALL, FLUSHDB or SWAPDB, once on each of some shards; or FLUSHSLOT, for a run of slot flushes.

    No shard had run it at `before`, and all had at `after`, which is None at the end of the log. `cuts` has
    each shard's position just before the command, by its node ID in `before`. It lacks the shards that were
    copied anew in between. `lost` are the shards where a failover has undone the command. `moved` are the
    slots that changed shards in between. No further shard joins one that `is_closed`.
    """

    command: str
    databases: tuple[int, ...]
    before: Checkpoint
    after: Checkpoint | None = None
    slots: SlotSet = field(default_factory=SlotSet)
    shards: set[str] = field(default_factory=set)
    lost: set[str] = field(default_factory=set)
    cuts: dict[str, Position] = field(default_factory=dict)
    moved: SlotSet = field(default_factory=SlotSet)
    is_closed: bool = False

    @property
    def empties_databases(self) -> bool:
        return self.command in ("FLUSHALL", "FLUSHDB")

    def shares_a_cut(self, other: Flush) -> bool:
        """Whether both are the same command or transaction on some shard."""
        return not set(self.cuts.values()).isdisjoint(other.cuts.values())

    def precedes(self, other: Flush) -> bool:
        """Whether some shard is known to have run this one first."""
        pairs = ((cut, other.cuts[node]) for node, cut in self.cuts.items() if node in other.cuts)
        return any(own.replication_id == its.replication_id and own.offset < its.offset for own, its in pairs)

    @property
    def is_lost(self) -> bool:
        return self.lost == self.shards

    @property
    def before_ms(self) -> int:
        return self.before.time_ms

    @property
    def after_ms(self) -> int | None:
        return self.after.time_ms if self.after else None

    @property
    def cluster_shard_count(self) -> int:
        return max(len(self.shards), sum(bool(each.slots) for each in self.before.shards))


def flushed_databases(command: LoggedCommand) -> tuple[int, ...]:
    """The databases that a flush is limited to; empty if it concerns all."""
    if command.name == b"flushdb":
        assert isinstance(command.db, int), command
        return (command.db,)
    return tuple(sorted(map(database, command.argv[1:]))) if command.name == b"swapdb" else ()


def flushed_slots(command: LoggedCommand, interval: Interval) -> SlotSet:
    """The slots whose data the command flushes; empty for other commands, and for a migration's cleanup."""
    named = _named_slots(command)
    if not named and not _is_database_flush(command):
        return named
    before = _owned(command, interval, interval.before)
    after = _owned(command, interval, interval.after or interval.before)
    if named:
        return named & before & after
    return before | after if before or interval.has_gap else SlotSet()


def _is_database_flush(command: LoggedCommand) -> bool:
    return command.name in FLUSHING or command.name == b"swapdb"


def _named_slots(command: LoggedCommand) -> SlotSet:
    if command.name == b"cluster" and command.argv[1].lower() == b"flushslot":
        return SlotSet([int(command.argv[2])])
    return slot_ranges(command.argv[3:] if command.name == b"trimslots" else ())


def slot_ranges(args: Iterable[bytes]) -> SlotSet:
    """Parses pairs of a first and a last slot."""
    bounds = list(map(int, args))
    return SlotSet.from_ranges(zip(bounds[::2], bounds[1::2], strict=True))


def _owned(command: LoggedCommand, interval: Interval, checkpoint: Checkpoint) -> SlotSet:
    states = interval.streams.states(checkpoint)
    return SlotSet.joined(slots_of(state.slots) for shard, state in states if shard == command.shard)


def _moved_slots(before: Checkpoint, interval: Interval) -> SlotSet:
    """A slot stays in its shard through a failover, and through a restart that begins a new stream."""
    later = interval.streams.states(interval.after or interval.before)
    return SlotSet.joined(
        slots_of(old.slots) & slots_of(new.slots)
        for old_shard, old in interval.streams.states(before)
        for new_shard, new in later
        if old_shard != new_shard and old.node_id != new.node_id
    )


class FlushGrouper:
    """Turns intervals into flushes, oldest first."""

    def __init__(self) -> None:
        self._open: deque[Flush] = deque()
        self._ahead: deque[Interval] = deque()

    def add(self, interval: Interval) -> Iterator[Flush]:
        """Yields the flushes that no further shard can join."""
        self._ahead.append(interval)
        if len(self._ahead) > _AHEAD_INTERVALS:
            yield from self._group(self._ahead.popleft())

    def finish(self) -> list[Flush]:
        ended: list[Flush] = []
        while self._ahead:
            ended += self._group(self._ahead.popleft())
        return [*ended, *self._open]

    def _group(self, interval: Interval) -> Iterator[Flush]:
        while self._open and not _is_recent(self._open[0], interval):
            yield self._open.popleft()
        for later in (interval, *self._ahead):
            self._close_repeated(interval.before.time_ms, later)
        for command in interval.commands:
            if slots := flushed_slots(command, interval):
                flush = self._group_of(command, interval)
                if flush.after is not interval.after:
                    flush.moved |= _moved_slots(flush.before, interval)
                flush.after = interval.after
                flush.slots |= slots
                flush.shards.add(command.shard)
                if command.is_lost:
                    flush.lost.add(command.shard)
                if state := dict(interval.streams.states(flush.before)).get(command.shard):
                    flush.cuts.setdefault(state.node_id, command.start)

    def _close_repeated(self, now_ms: int, later: Interval) -> None:
        """If a shard is flushed twice, the other shards belong with the command that is nearer in time."""
        for command in filter(_is_database_flush, later.commands):
            kind = command.name.decode().upper(), flushed_databases(command)
            for flush in self._open:
                if command.shard in flush.shards and (flush.command, flush.databases) == kind:
                    pause_ms = now_ms - (flush.after or flush.before).time_ms
                    flush.is_closed |= later.before.time_ms - now_ms < pause_ms

    def _group_of(self, command: LoggedCommand, interval: Interval) -> Flush:
        is_by_slot, databases = not _is_database_flush(command), flushed_databases(command)
        title = "FLUSHSLOT" if is_by_slot else command.name.decode().upper()
        for flush in self._open:
            has_room = is_by_slot or not (flush.is_closed or command.shard in flush.shards)
            if (
                has_room
                and (flush.command, flush.databases) == (title, databases)
                and _is_recent(flush, interval)
            ):
                return flush
        self._open.append(Flush(title, databases, interval.before))
        return self._open[-1]


def _is_recent(flush: Flush, interval: Interval) -> bool:
    return interval.before.time_ms - (flush.after or flush.before).time_ms <= GROUP_WITHIN_MS
