"""The changes to one key, without the traces of slot migrations.

A migration writes the key on the target and deletes it on the source, and that DEL looks like a user's. The
copy can be recognized, though: it is a RESTORE-ASKING, or comes between the marks of an atomic import. So a
shard's last DEL belongs to a migration if the shard that serves the key afterwards has received a copy.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import takewhile
from typing import NamedTuple

from ctl.backup.plan.archive.flushes import flushed_databases, flushed_slots, slot_ranges
from ctl.backup.plan.archive.intervals import KEYLESS, Interval, LoggedCommand
from ctl.backup.plan.archive.records import Checkpoint
from ctl.backup.plan.stream import FLUSHING, SLOT_DELETING, Argv, databases
from ctl.snapshot import slots_of
from gossip.slots import SlotSet

_DELETING = frozenset({b"del", b"unlink"})


class KeyChange(NamedTuple):
    """A restore to `before_ms` lacks the change. `after_ms` is the next restorable time, if it is known."""

    before_ms: int
    after_ms: int | None
    command: LoggedCommand


def written_databases(command: LoggedCommand) -> set[int]:
    assert isinstance(command.db, int), command
    used = databases(command.argv, command.db)
    return used - {command.db} or used if command.name == b"copy" else used


class KeyTracker:
    """Follows a key of `slot` and `db` from shard to shard."""

    def __init__(self, slot: int, db: int) -> None:
        self._slot = slot
        self._db = db
        self._is_deleted = False
        self._imports: dict[str, bytes] = {}  # the name of each shard's atomic import of the slot
        self._copies: set[str] = set()  # the shards that have received the key, until they own its slot

    def changes(self, interval: Interval) -> list[KeyChange]:
        """The interval must have only KEYLESS commands, and those that write the key."""
        if interval.has_gap:
            self._is_deleted = False
        if not interval.commands and not self._copies:
            return []
        old_owner, old_importers = self._holders(interval, interval.before)
        owner, importers = self._holders(interval, interval.after or interval.before)
        self._imports.pop(old_owner, None)  # a failover may have lost the mark of its end
        by_shard: dict[str, list[LoggedCommand]] = defaultdict(list, {old_owner: []})
        for command in interval.commands:
            by_shard[command.shard].append(command)
        writers = {each.shard for each in interval.commands if each.name not in KEYLESS}
        is_moving = len({old_owner, owner, *old_importers, *importers, *writers}) > 1
        earlier_shards = dict(interval.streams.states(interval.before))
        for shard, commands in by_shard.items():
            held = shard in {old_owner, *old_importers} or (interval.has_gap and shard not in earlier_shards)
            serves = held or interval.has_gap or shard in {owner, *importers}
            by_shard[shard] = self._without_copies(commands, interval, held, serves, is_moving)
        receivers = (
            self._copies & importers or self._copies & {owner} if interval.after else set(self._copies)
        )
        for shard, commands in by_shard.items():
            if (at := _final_deletion(commands)) is not None:
                self._copies.discard(shard)
                if receivers - {shard}:
                    del commands[at]
        self._copies.discard(owner)
        shards = sorted(by_shard, key=lambda shard: (shard != old_owner, shard == owner))
        changes = []
        for command in (each for shard in shards for each in by_shard[shard]):
            is_flush = command.name in FLUSHING or command.name in SLOT_DELETING
            if not (is_flush and self._is_deleted):
                changes.append(KeyChange(interval.before.time_ms, interval.after_ms, command))
            is_certain = not (command.is_lost or interval.has_gap)
            self._is_deleted = is_certain and (is_flush or command.name in _DELETING)
        return changes

    def _holders(self, interval: Interval, checkpoint: Checkpoint) -> tuple[str, set[str]]:
        """The slot's owner, and the shards that import it key by key."""
        states = interval.streams.states(checkpoint)
        owner = next((shard for shard, state in states if self._slot in slots_of(state.slots)), "")
        return owner, {shard for shard, state in states if self._slot in slots_of(state.importing)}

    def _without_copies(
        self, commands: Sequence[LoggedCommand], interval: Interval, held: bool, serves: bool, is_moving: bool
    ) -> list[LoggedCommand]:
        """Filters one shard's commands. It `held` the slot at first, and `serves` it at some time."""
        kept: list[LoggedCommand] = []
        copied_at = None  # the expiry times of a hash's fields may follow in the copy's transaction
        for command in commands:
            shard, is_deletion = command.shard, command.name in _DELETING
            if command.name == b"restore-asking" and is_moving:
                copied_at = command.start
            if command.name in KEYLESS:
                self._track_import(shard, command.argv)
                if self._is_flushed(command, interval):
                    kept.append(command)
            elif serves and shard not in self._imports and command.start != copied_at:
                if held or kept or shard in self._copies or not is_deletion:
                    kept.append(command)
            elif is_deletion:
                self._copies.discard(shard)
            else:
                self._copies.add(shard)
                if (at := _final_deletion(kept)) is not None:  # the key has moved away and back
                    del kept[at]
        return kept

    def _is_flushed(self, command: LoggedCommand, interval: Interval) -> bool:
        if self._db not in (flushed_databases(command) or (self._db,)):
            return False
        has_moved_here = command.shard in self._copies and command.shard not in self._imports
        return self._slot in flushed_slots(command, interval) or (has_moved_here and command.name in FLUSHING)

    def _track_import(self, shard: str, argv: Argv) -> None:
        name, slots = _import_mark(argv)
        if self._slot in slots:
            self._imports[shard] = name
        elif self._imports.get(shard) == name:
            del self._imports[shard]


def _final_deletion(commands: Sequence[LoggedCommand]) -> int | None:
    """The index of the last command that names the key, if that is a deletion."""
    at = next((at for at in reversed(range(len(commands))) if commands[at].name not in KEYLESS), None)
    return at if at is not None and commands[at].name in _DELETING else None


def _import_mark(argv: Argv) -> tuple[bytes, SlotSet]:
    """The atomic import that a primary reports to its replicas, if any, and the slots that it awaits."""
    match argv[1:]:
        case [b"SYNCSLOTS", b"ESTABLISH", *args]:
            bounds = takewhile(bytes.isdigit, args[args.index(b"SLOTSRANGE") + 1 :])
            return args[args.index(b"NAME") + 1], slot_ranges(bounds)
        case [b"SYNCSLOTS", b"FINISH", *args]:
            return args[args.index(b"NAME") + 1], SlotSet()
        case [b"SYNCSLOTS", b"CONF", b"ASM-TASK", task]:  # Redis 8
            name, _, _, operation, state, ranges = task.split(b":")[:6]
            is_running = operation == b"import" and state not in (b"completed", b"failed", b"canceled")
            return name, slots_of(ranges.decode() if is_running else "")
    return b"", SlotSet()
