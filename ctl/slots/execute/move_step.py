"""Runs the moves of a change in groups of slots; a few moves from different sources run concurrently.

The journal records each group's slots before it starts, and Ctrl-C takes effect between groups. A primary is
the source of only one group at a time, since it blocks while it sends. Groups from different sources to one
target do overlap, if they use the same method.

At the end of a move, all reachable nodes must agree on the owner of its slots.
In a large cluster only its two shards are asked then, and the others once, at the end of the change.
"""

import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import trio

from ctl.changes.execute.journal.context import ChangeContext, addresses, primary_addresses
from ctl.changes.execute.journal.leftovers import Leftovers
from ctl.changes.plan.change import Move
from ctl.changes.plan.only_copy import may_have_data_file
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.keys.eviction_watch import EvictionWatch
from ctl.core.execute.read.gather import gather_only
from ctl.core.execute.read.key_counts import count_keys
from ctl.core.plan.clocks import require_no_skew
from ctl.errors import CtlError, UnreachableError
from ctl.slots.execute.atomic_import import IMPORT, ImportMover, mover_class
from ctl.slots.execute.atomic_move import AtomicMover, TargetFullError, knows_atomic
from ctl.slots.execute.methods import MethodLock
from ctl.slots.execute.receivers import UnsavedMoves, relies_on_snapshots, repeat_failed_saves
from ctl.slots.execute.slot_move import (
    GROUP_SLOTS,
    KeyMover,
    MovedKeys,
    MoveRoute,
    agreed,
    groups,
    route_between,
)
from ctl.slots.execute.targets import require_begun, require_clear_targets, require_no_other_keys
from ctl.slots.plan.capacity import Capacity
from ctl.slots.plan.progress import MoveProgress
from ctl.slots.plan.unsharded import databases_in
from ctl.snapshot import ClusterSnapshot, Member, NodeView
from ctl.text import count
from gossip.slots import SlotSet, database_slot
from node.base.copy_marks import EVICTS_KEYS

ATOMIC_GROUP_SLOTS = 1024
ATOMIC_GROUP_KEYS = 200_000
CACHE_GROUP_SHARE = 1 / 16
"""Of the maxmemory of a target that evicts for a group. It cannot evict the group's own keys."""
GROUP_KEYS = 5_000
REPORT_EVERY_S = 0.1
MOVES_MAX = 8
MOVES_PER_TARGET_MAX = 4
"""Every node hears of each hand-over. A target that gets dozens at once answers after its grants expired."""

OnGroup = Callable[[MoveRoute, Sequence[int], Mapping[int, int]], Awaitable[None]]
"""Is called before a group moves, with its slots and the source's key counts by slot."""


class MoveMeter:
    """Adds up what was moved, and reports progress periodically."""

    def __init__(
        self,
        slots: int,
        keys: int | None,
        size_bytes: int | None,
        on_progress: Callable[[MoveProgress], None],
    ) -> None:
        self._totals = (slots, keys, size_bytes)
        self._started = trio.current_time()
        self._reported_at = 0.0
        self.slots = self.keys = self.size_bytes = 0
        self.atomic_slots = 0
        self.longest_pause_ms: float | None = None
        self._on_progress = on_progress

    def expect(self, slots: int) -> None:
        """Sets the number of slots that a resumed change has left to move; their key count is unknown."""
        self._totals = (slots, None, None)

    @property
    def done(self) -> str:
        """Formats progress: `120 of 2,000 slots`."""
        return f"{self.slots:,} of {count(max(self._totals[0], self.slots), 'slot')}"

    def add(self, moved: MovedKeys) -> None:
        self.slots += moved.slots
        self.keys += moved.keys
        self.size_bytes += moved.size_bytes
        if moved.pause_ms is not None:
            self.longest_pause_ms = max(self.longest_pause_ms or 0.0, moved.pause_ms)
        now = trio.current_time()
        if now - self._reported_at >= REPORT_EVERY_S or self.slots == self._totals[0]:
            self._reported_at = now
            self._on_progress(self.progress())

    def progress(self) -> MoveProgress:
        slots, keys, size_bytes = self._totals
        return MoveProgress(
            slots_done=self.slots,
            slots_total=max(slots, self.slots),
            keys_done=self.keys,
            keys_total=keys,
            bytes_done=self.size_bytes,
            bytes_total=size_bytes,
            elapsed_s=trio.current_time() - self._started,
            longest_pause_ms=self.longest_pause_ms,
        )


@dataclass(frozen=True, slots=True)
class NumberedMove:
    """A move and its number in the plan."""

    number: int
    move: Move


class MoverSelector:
    """Moves slots by a method that both source and target support.

    `resumed`: a ctl was stopped in the middle of these moves. `backward`: the moves are being undone.
    """

    def __init__(
        self, context: ChangeContext, meter: MoveMeter, leftovers: Leftovers, *, resumed: bool, backward: bool
    ) -> None:
        self._leftovers = leftovers
        self._context = context
        self._meter = meter
        self._resumed = resumed
        self._backward = backward
        self._at_start = ClusterSnapshot(())
        self._method_lock = MethodLock()
        self._given: defaultdict[str, SlotSet] = defaultdict(SlotSet)

    async def run(
        self,
        moves: Sequence[NumberedMove],
        on_group: Callable[[int, MoveRoute, Sequence[int], Mapping[int, int]], Awaitable[None]],
        on_done: Callable[[int], None],
        on_recovered: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
    ) -> set[str]:
        """Runs all moves, concurrently by source. Returns the targets that have saved. Raises CtlError."""
        self._at_start = await self._context.look()
        primaries = primary_addresses(self._at_start)

        def mover_for(on_moved: Callable[[MovedKeys], None]) -> KeyMover:
            context = self._context
            return KeyMover(
                context.fleet,
                primaries,
                context.credentials,
                on_moved,
                check_lock=context.check_lock,
                watch=None if context.ignore_maxmemory else EvictionWatch(context.fleet),
                leftovers=self._leftovers,
            )

        mover = mover_for(self._meter.add)
        # In a rollback, a half-moved slot is first moved completely, and only the move back is counted.
        completer = mover_for(lambda _: None) if self._backward else mover
        by_giver: dict[str, list[NumberedMove]] = {}
        for each in moves:
            giver, _ = self.ends(each.move)
            by_giver.setdefault(giver, []).append(each)
            self._given[giver] |= each.move.slots

        emptied = {*filter(self._is_emptied, by_giver)}
        if any(map(self._may_have_file, emptied)):
            await repeat_failed_saves(self._context, self._at_start, emptied)
        unsaved = UnsavedMoves(self._context, on_done)
        running = trio.Semaphore(MOVES_MAX)
        taking: defaultdict[str, trio.Semaphore] = defaultdict(lambda: trio.Semaphore(MOVES_PER_TARGET_MAX))

        async def recover(queue: list[NumberedMove]) -> None:
            for each in queue:
                async with running:
                    await self._recover(completer, each.move, partial(on_group, each.number))

        async def in_turn(queue: list[NumberedMove]) -> None:
            for each in queue:
                giver, taker = self.ends(each.move)
                if each is queue[-1] and giver in emptied:  # it then copies only this taker
                    await unsaved.save(is_required=True, but=taker)
                async with taking[taker], running:
                    owner = await self._one(mover, each.move, partial(on_group, each.number))
                if self._may_have_file(giver) and await relies_on_snapshots(self._context, owner):
                    unsaved.add(each.number, taker)
                else:
                    on_done(each.number)

        if self._resumed:  # first, because one move's open slots would stop another's atomic migration
            await concurrently(partial(recover, queue) for queue in by_giver.values())
            await on_recovered()
        await concurrently(partial(in_turn, queue) for queue in by_giver.values())
        await unsaved.save(is_required=bool(emptied))
        return unsaved.saved

    def ends(self, move: Move) -> tuple[str, str]:
        """The source and the target in the direction of this run."""
        return (move.target, move.source) if self._backward else (move.source, move.target)

    def _is_emptied(self, giver: str) -> bool:
        shard = self._context.roster.shard_of(giver)
        return not any(
            m.line.slots - self._given[giver] for m in self._at_start.members if m.node_id in shard
        )

    def _may_have_file(self, giver: str) -> bool:
        member = self._at_start.member(giver)
        return not (member and member.view and member.is_primary) or may_have_data_file(member.view.info)

    async def _recover(self, completer: KeyMover, move: Move, on_group: OnGroup) -> None:
        snapshot = await self._look_at(move)
        unfinished = self._left(snapshot, move)
        completed = await self._complete(snapshot, completer, move, on_group)
        by_nodes = unfinished - self._left(await self._look_at(move), move) - completed
        self._meter.add(MovedKeys(slots=len(by_nodes)))

    async def _one(self, mover: KeyMover, move: Move, on_group: OnGroup) -> NodeView:
        """Runs one move, and returns the view of the new owner."""
        snapshot = await self._look_at(move)
        giver, taker = self.ends(move)
        target = self._context.primary(snapshot, taker)
        owner = target.node_id
        if left := self._left(snapshot, move):
            source = self._context.primary(snapshot, giver)
            require_no_skew([target], [source])
            route = route_between(snapshot, source.node_id, owner)
            if self._resumed:  # otherwise the start of the change has checked this
                await self._require_no_other_keys(source, left, giver)
            assert target.view is not None, "it is healthy"
            memory, fleet = Capacity.of(route.target, target.view.info), self._context.fleet
            evicts = memory.is_cache or (memory.evicts and self._context.ignore_maxmemory)
            if evicts and not memory.is_cache:
                await fleet.pipeline(route.target, [("CLIENT", "SETINFO", "LIB-NAME", EVICTS_KEYS)])
            atomic = await mover_class(fleet, (route.source, route.target)) if self._context.atomic else None
            if atomic is not None:
                await require_clear_targets(fleet, snapshot, [Move(giver, owner, left)])
                group_bytes = CACHE_GROUP_SHARE * memory.limit_bytes if evicts else math.inf
                try:
                    await self._atomically(atomic, route, left, on_group, move.key_bytes, group_bytes)
                    left = SlotSet()
                except TargetFullError:  # a slot is larger than the cache, or it evicts only for single keys
                    if not evicts:
                        raise
                    left = self._left(await self._look_at(move), move)
            if left:
                whole = SlotSet(map(database_slot, databases_in(snapshot, left)))
                if whole:
                    await self._move_databases(route, whole, on_group, move.key_bytes)
                await self._by_migrate(route, mover, left - whole, on_group, move.key_bytes)
        await agreed(
            self._context.fleet, addresses(snapshot), dict.fromkeys(move.slots, owner), self._context.say
        )
        assert target.view is not None, "it is healthy"
        return target.view

    async def _require_no_other_keys(self, giver: Member, slots: SlotSet, planned_id: str) -> None:
        """Checks for stray keys, except those of the giver's other moves, which it may still be deleting."""
        if not giver.line.slots - slots:
            await require_no_other_keys(self._context.fleet, giver, slots | self._given[planned_id])

    async def _look_at(self, move: Move) -> ClusterSnapshot:
        """The views of all nodes; in a large cluster, only those of the move's two shards."""
        if not self._at_start.is_large:
            return await self._context.look()
        ids = self._context.roster.shard_of(move.source) | self._context.roster.shard_of(move.target)
        nodes = [m.address for m in self._at_start.members if m.node_id in ids and m.address]
        return await gather_only(self._context.fleet, nodes)

    def left(self, snapshot: ClusterSnapshot, moves: Iterable[Move]) -> int:
        """How many slots are still to be moved."""
        return sum(len(self._left(snapshot, move)) for move in moves)

    def remaining(self, snapshot: ClusterSnapshot, moves: Iterable[Move]) -> list[Move]:
        """What is still to be moved between the present primaries, in the direction of this run."""
        found = []
        for move in moves:
            with suppress(UnreachableError):  # as in `_left`; a node that is down fails the move itself
                giver, taker = (self._context.primary(snapshot, node).node_id for node in self.ends(move))
                found.append(Move(giver, taker, self._left(snapshot, move)))
        return found

    def _left(self, snapshot: ClusterSnapshot, move: Move) -> SlotSet:
        try:
            owner = self._context.primary(snapshot, move.source if self._backward else move.target)
        except UnreachableError:  # it has not joined yet, or became a replica when it had no slot left
            return move.slots
        return move.slots - stable_slots(snapshot, move.slots, owner.node_id)

    async def _complete(
        self, snapshot: ClusterSnapshot, mover: KeyMover, move: Move, on_group: OnGroup
    ) -> SlotSet:
        """Finishes the running jobs and open slots that a stopped ctl left. Returns the slots that `mover`
        has moved.
        """
        await self._finish_jobs(snapshot, move.source, move.target, move.slots, cancel=self._backward)
        await self._finish_jobs(snapshot, move.target, move.source, move.slots, cancel=False)  # a rollback's
        opened = move.slots & open_slots(snapshot)
        if not opened:
            return opened
        source, target = (self._context.primary(snapshot, node) for node in (move.source, move.target))
        if self._backward:
            imported = SlotSet(slot for slot in opened if source.line.importing.get(slot) == target.node_id)
            await require_begun(
                self._context.fleet, snapshot, [Move(target.node_id, source.node_id, imported)]
            )
        returning = opened & await self._returning(source, target)
        for giver, taker, slots in ((target, source, returning), (source, target, opened - returning)):
            await self._require_no_other_keys(giver, slots, giver.node_id)
            for group in groups(slots):
                route = route_between(snapshot, giver.node_id, taker.node_id)
                counts = await count_keys(self._context.fleet, route.source, SlotSet(group))
                with trio.CancelScope(shield=True):
                    await on_group(route, group, counts)
                    await mover.move(route, group)
        return opened - returning

    async def _returning(self, source: Member, target: Member) -> SlotSet:
        """The slots that a rollback has opened. A source that restarts with stale keys imports theirs too."""
        assert source.view is not None, "it is healthy"
        returning = SlotSet(target.line.migrating)
        if unsent := SlotSet(source.line.importing) - returning:
            counts = await count_keys(self._context.fleet, source.view.address, unsent)
            returning |= SlotSet(slot for slot in unsent if not counts[slot])
        return returning

    async def _finish_jobs(
        self, snapshot: ClusterSnapshot, giver: str, taker: str, slots: SlotSet, *, cancel: bool
    ) -> None:
        fleet, check_lock = self._context.fleet, self._context.check_lock
        source, target = snapshot.member(giver), snapshot.member(taker)
        if target and target.view and await knows_atomic(fleet, (target.view.address,), IMPORT):
            await ImportMover(fleet, check_lock=check_lock).finish(target.view.address, slots, cancel=cancel)
        if source and source.view and await knows_atomic(fleet, (source.view.address,)):
            await AtomicMover(fleet, check_lock=check_lock).finish(source.view.address, slots, cancel=cancel)

    async def _move_databases(
        self, route: MoveRoute, slots: SlotSet, on_group: OnGroup, key_bytes: float
    ) -> None:
        """Moves unsharded databases atomically: key by key, their scripts and transactions would fail."""
        atomic = await mover_class(self._context.fleet, (route.source, route.target))
        if atomic is None:
            raise CtlError(
                f"{route.source} cannot move slots atomically, as the unsharded databases in {slots} need",
                "The user needs the commands CLUSTER MIGRATESLOTS and GETSLOTMIGRATIONS on both nodes.",
            )
        await self._atomically(atomic, route, slots, on_group, key_bytes)

    async def _by_migrate(
        self, route: MoveRoute, mover: KeyMover, slots: SlotSet, on_group: OnGroup, key_bytes: float
    ) -> None:
        counts = await count_keys(self._context.fleet, route.source, slots)
        for group in grouped(slots, counts, GROUP_SLOTS, GROUP_KEYS):
            async with self._method_lock.held(route, atomic=False):
                with trio.CancelScope(shield=True):
                    await on_group(route, group, counts)
                    await mover.move(route, group, key_bytes=key_bytes)

    async def _atomically(
        self,
        way: type[AtomicMover],
        route: MoveRoute,
        slots: SlotSet,
        on_group: OnGroup,
        key_bytes: float,
        group_bytes: float = math.inf,
    ) -> None:
        counts = await count_keys(self._context.fleet, route.source, slots)
        mover = way(self._context.fleet, self._meter.add, check_lock=self._context.check_lock)
        keys_max = int(min(ATOMIC_GROUP_KEYS, group_bytes / max(key_bytes, 1)))
        for group in grouped(slots, counts, ATOMIC_GROUP_SLOTS, keys_max):
            async with self._method_lock.held(route, atomic=True):
                with trio.CancelScope(shield=True):
                    await on_group(route, group, counts)
                    await mover.move(route, group)
            self._meter.atomic_slots += len(group)
            # The nodes moved the keys themselves, so report the earlier count and the estimated size.
            keys = sum(counts[slot] for slot in group)
            self._meter.add(MovedKeys(keys=keys, size_bytes=round(keys * key_bytes)))


def stable_slots(snapshot: ClusterSnapshot, slots: SlotSet, owner: str) -> SlotSet:
    """The `slots` that all reachable primaries assign to `owner`, and that no node has open."""
    agreed_slots = slots
    for view in snapshot.views:
        if view.myself.is_primary:
            agreed_slots &= view.slots_of(owner)
    return agreed_slots - open_slots(snapshot)


def open_slots(snapshot: ClusterSnapshot) -> SlotSet:
    """Slots that some node is migrating or importing."""
    return SlotSet(
        slot for view in snapshot.views for slot in (*view.myself.migrating, *view.myself.importing)
    )


def grouped(
    slots: Iterable[int], counts: dict[int, int], slots_max: int, keys_max: int
) -> Iterator[list[int]]:
    """Ascending groups within both bounds; a slot with more keys than `keys_max` is a group by itself."""
    group: list[int] = []
    keys = 0
    for slot in sorted(slots):
        if group and (len(group) >= slots_max or keys + counts.get(slot, 0) > keys_max):
            yield group
            group, keys = [], 0
        group.append(slot)
        keys += counts.get(slot, 0)
    if group:
        yield group
