"""Checks that every key confirmed to a client still exists at the end.

Clients write keys, which are numbers, to some slots. A key is safe when the slot's owner and its only
replica have it; each node keeps its keys on disk. Slots move while nodes die, and a node that
loses a slot may be told to delete its keys of that slot. It must not delete the last copy.

After an unfinished move a key may end up on a node that does not own its slot. That is fine, since an
operator finds it there. A replica's copy does not count, as its primary's data replaces it.
"""

from collections.abc import Iterable
from random import Random

from gossip.settings import StreamState
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.testing._views import ClusterView, ProcessView
from gossip.testing.checkers import InvariantError

WRITE_MS = 100
SLOT_STEP = 512  # only every SLOT_STEP-th slot has keys
COMPARE_MS = 200
STOP_SHARE = 0.02


class Keys:
    """Writes and moves keys, and checks that none is lost.

    `safe` holds the safe keys by slot.
    """

    def __init__(self, cluster: ClusterView, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        self._last = 0
        self.slots = range(0, SLOT_COUNT, SLOT_STEP)
        self.safe: dict[int, set[int]] = {slot: set() for slot in self.slots}

    def write(self) -> None:
        """Write a key to each primary that serves."""
        for life in self._running():
            core = life.core
            mine = [slot for slot in self.slots if slot in core.state.me.slots]
            serves = core.leads and not life.host.holds_writes
            if serves and mine and self._is_copied(life):
                slot = self._rng.choice(mine)
                if slot not in core.state.migrating:
                    self._last += 1
                    life.host.put(slot, life.host.keys_of(slot) | {self._last})
                    self.safe[slot].add(self._last)
        self._cluster.catch_up()
        self._cluster.agenda.after(WRITE_MS, self.write)

    def move(self, source: int, target: int, slots: Iterable[int]) -> bool:
        """MIGRATE: move the keys of these slots to another node; returns whether all of them moved."""
        for slot in slots:
            giver, taker = self._cluster[source].life, self._cluster[target].life
            if giver is None or taker is None or giver.paused or taker.paused:
                return False
            if not self._cluster.network.connected(source - 1, target - 1) or not self._may_take(taker, slot):
                return False
            if not giver.core.state.me.is_primary or giver.host.holds_writes:
                return False
            keys = giver.host.keys_of(slot)
            stays = frozenset(key for key in keys if self._rng.random() < STOP_SHARE)
            taker.host.put(slot, taker.host.keys_of(slot) | (keys - stays))
            self._cluster.catch_up()
            giver.host.put(slot, stays)
            if stays:
                return False  # the tool that moves them has died
        return True

    def _may_take(self, taker: ProcessView, slot: int) -> bool:
        able = slot in taker.core.state.importing and not taker.host.holds_writes
        return able and self._is_copied(taker)

    def _is_copied(self, primary: ProcessView) -> bool:
        return any(
            each.replication_source() is primary.host and each.host.stream() is StreamState.UP
            for each in self._running()
            if each.core.may_confirm
        )

    def compare(self, life: ProcessView, slots: SlotSet) -> None:
        """Handle stale keys found in a node's files: delete those that the slot's owner has."""
        state = life.core.state
        if life.dead or not state.me.is_primary:
            return
        left = SlotSet()
        for slot in slots & SlotSet(self.slots):
            owner = state.owner(slot)
            holder = self._cluster.life_of(owner.node_id) if owner is not None else None
            if holder is None or holder.paused or life.paused or slot not in holder.core.state.me.slots:
                left |= SlotSet([slot])
                continue
            missing = life.host.keys_of(slot) - holder.host.keys_of(slot)
            life.host.put(slot, missing)
            if missing:
                life.core.keep_keys(SlotSet([slot]), life.now_ms)
                life.carry_out()
        if left:
            self._cluster.agenda.after(COMPARE_MS, lambda: self.compare(life, left))

    def check(self) -> None:
        """Check that every safe key exists, once all nodes run.

        Raises InvariantError for a key that is gone.
        """
        primaries = [life for life in self._running() if life.core.state.me.is_primary]
        for slot, safe in self.safe.items():
            found = frozenset[int]().union(*(life.host.keys_of(slot) for life in primaries))
            if lost := safe - found:
                raise InvariantError(f"{len(lost)} of {len(safe)} keys of slot {slot} are gone")

    def _running(self) -> list[ProcessView]:
        lives = [node.life for node in self._cluster.nodes]
        return [life for life in lives if life is not None and not life.paused]
