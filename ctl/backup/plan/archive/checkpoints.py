"""When the reports of the primaries make a checkpoint, and which time and gap it gets.

Primaries cannot be read at one instant, so a slot that moves meanwhile may have two owners or none. Such a
round is repeated. A slot that moves key by key has keys on two nodes. Its importer is therefore read again
after all owners: a key that had left the owner has arrived by then.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from ctl.backup.plan.archive.index import GAP_MS
from ctl.backup.plan.archive.records import Checkpoint, Position, ShardState
from ctl.backup.plan.backup import slots_text
from ctl.snapshot import NodeView
from ctl.text import slots_named, span
from gossip.slots import SlotSet

IDLE_MS = 800
"""How often a checkpoint is logged while nothing changes."""
PENDING_MAX = 300
_RECENT = 20


class InvalidRoundError(Exception):
    """The reports do not account for every key. The text is the reason for a gap."""


def imports_in(views: Mapping[str, NodeView]) -> dict[str, SlotSet]:
    """The slots that move key by key according to either side, by the ID of the importer."""
    slots: dict[str, list[int]] = defaultdict(list)
    for node_id, view in views.items():
        for slot in view.myself.importing:
            slots[node_id].append(slot)
        for slot, importer in view.myself.migrating.items():
            if slot in view.myself.slots:
                slots[importer].append(slot)
    return {node_id: SlotSet(each) for node_id, each in slots.items()}


def shard_states(first: Mapping[str, NodeView], second: Mapping[str, NodeView]) -> tuple[ShardState, ...]:
    """Combines the reports of a round, by node ID: `second` has those of `imports_in(first)`, read after all
    of `first`. Raises InvalidRoundError.
    """
    _require_one_owner(first)
    owners = {node_id: view for node_id, view in sorted(first.items()) if view.myself.slots}
    states = []
    for node_id, slots in sorted(imports_in(first).items()):
        view = second.get(node_id)
        complete = view.myself.slots - SlotSet(view.myself.migrating) if view else SlotSet()
        if view is None or slots - complete - SlotSet(view.myself.importing):
            raise InvalidRoundError(f"{slots_named(slots, 'is')} only partly moved")
        owned = owners[node_id].myself.slots if node_id in owners else SlotSet()
        if owned - complete:
            owned = SlotSet()  # keys are leaving it too, so only the first report is early enough for those
        else:
            owners.pop(node_id, None)
        states.append(_state_of(view, owned, slots - owned))
    return (*(_state_of(view, view.myself.slots, SlotSet()) for view in owners.values()), *states)


def _state_of(view: NodeView, owned: SlotSet, importing: SlotSet) -> ShardState:
    position = Position(view.info["master_replid"], int(view.info["master_repl_offset"]))
    return ShardState(
        view.myself.node_id, position, slots_text(owned), slots_text(importing), bool(view.unsharded)
    )


def _require_one_owner(views: Mapping[str, NodeView]) -> None:
    covered = SlotSet()
    for view in views.values():
        if contested := covered & view.myself.slots:
            raise InvalidRoundError(f"{slots_named(contested, 'has')} two owners")
        covered |= view.myself.slots
    if missing := SlotSet.all() - covered:
        raise InvalidRoundError(f"{slots_named(missing, 'has')} no working primary")


class Timeline:
    """Holds checkpoints until the log has their bytes, and marks the gaps between them.

    If the clock goes back, times advance by a millisecond per checkpoint until it has caught up. So they stay
    in order, and every write can still be restored. Their `within_ms` reaches back to the clock's time.
    """

    def __init__(self, last: Checkpoint | None) -> None:
        self.last = last
        self.obstacle = ""
        self._first_obstacle = "the archiver was not running" if last else ""
        self._latest = last
        self._is_clock_behind = False
        self._forced_gap = ""
        self._pending: list[Checkpoint] = []

    def note_obstacle(self, reason: str) -> None:
        """Records why checkpoints may be missing. The first such reason explains the next gap."""
        self.obstacle, self._first_obstacle = reason, self._first_obstacle or reason

    def force_gap(self, reason: str) -> None:
        """Puts a gap before the next checkpoint, however soon it comes."""
        self._forced_gap = reason

    def propose(self, shards: tuple[ShardState, ...], now_ms: int, within_ms: int) -> Checkpoint:
        """Adds the result of a round."""
        behind_ms = max(0, self._latest.time_ms + 1 - now_ms) if self._latest else 0
        has_stepped = behind_ms > GAP_MS and not self._is_clock_behind
        self._is_clock_behind = has_stepped or (self._is_clock_behind and behind_ms > 0)
        if has_stepped:
            self.force_gap(f"the clock went back by {span(behind_ms / 1000)}")
        within_ms += behind_ms if self._is_clock_behind else 0
        self._latest = Checkpoint(now_ms + behind_ms, within_ms, shards)
        self._pending.append(self._latest)
        self._thin_out()
        return self._latest

    def _thin_out(self) -> None:
        """While the log is behind, about one checkpoint a second is kept. The oldest always stay, or a log
        that is far behind would never reach any.
        """
        pending, at = self._pending, len(self._pending) - _RECENT
        if at > 0 and pending[at + 1].time_ms - pending[at - 1].time_ms <= GAP_MS // 2:
            del pending[at]
        elif len(pending) > PENDING_MAX:
            at = PENDING_MAX // 2
            pending[at : at + 2] = [replace(pending[at + 1], gap="a stream or a snapshot was minutes behind")]

    def release(self, is_reachable: Callable[[Checkpoint], bool], *, skip_idle: bool) -> Iterator[Checkpoint]:
        """The checkpoints to log now. Unreachable ones before them are dropped: their bytes were lost."""
        for checkpoint in filter(is_reachable, self._pending):
            gap = self._gap_before(checkpoint)
            if gap or not (skip_idle and self._is_idle(checkpoint)):
                self.last = replace(checkpoint, gap=gap)
                self.obstacle = self._first_obstacle = self._forced_gap = ""
                self._pending = [each for each in self._pending if each.time_ms > checkpoint.time_ms]
                yield self.last

    def _gap_before(self, checkpoint: Checkpoint) -> str:
        last = self.last
        if last is None:
            return ""
        if last.shards == checkpoint.shards or checkpoint.time_ms - last.time_ms <= GAP_MS:
            return self._forced_gap
        reason = self._forced_gap or checkpoint.gap or self._first_obstacle
        return reason or "the archiver was delayed, or its clock jumped"

    def _is_idle(self, checkpoint: Checkpoint) -> bool:
        last = self.last
        return (
            last is not None
            and last.shards == checkpoint.shards
            and checkpoint.time_ms - last.time_ms < IDLE_MS
        )
