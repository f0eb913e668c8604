"""A careless operator who moves slots in a simulated cluster while it has faults."""

from collections.abc import Callable
from functools import partial
from random import Random

from gossip.admin import FailoverMode, SlotAction
from gossip.core import Core
from gossip.errors import ClusterError
from gossip.messages import NodeId
from gossip.settings import StreamState
from gossip.slots import SlotSet
from gossip.testing.cluster import Cluster
from gossip.testing.host import SYNC_MS


def _set_slot(slot: int, action: SlotAction, name: NodeId, core: Core, now_ms: int) -> None:
    core.set_slot(slot, action, name, now_ms)


class Operator:
    """Moves slots in a simulated cluster. `node_timeout_ms` sets the scale of pauses."""

    def __init__(self, cluster: Cluster, rng: Random, node_timeout_ms: int) -> None:
        self._cluster = cluster
        self._rng = rng
        self._node_timeout_ms = node_timeout_ms

    def move_slots(self, then: Callable[[], None] | None = None) -> None:
        """Move slots between two primaries with SETSLOT commands; a node that is down misses the last one.

        With `then`, the old owner's shard is cut off between the last key and the hand-over commands, and
        `then` runs after the first of those commands.
        """
        owners = [
            node.number
            for node in self._cluster.nodes
            if node.life and not node.life.paused and node.life.core.state.me.slots
        ]
        if len(owners) < 2:
            return
        source, target = self._rng.sample(owners, 2)
        keys = self._cluster.keys
        slots = [slot for slot in self._cluster.core(source).state.me.slots if not keys or slot in keys.slots]
        if not slots:
            return
        first = self._rng.randrange(len(slots))
        moved = slots[first : first + self._rng.randint(1, 3)]
        self._cluster.moved |= SlotSet(moved)
        self._cluster.note(f"slots {moved} are to move from {source} to {target}")
        prepared = self._order(target, SlotAction.IMPORTING, moved, source) and self._order(
            source, SlotAction.MIGRATING, moved, target
        )
        if prepared:
            move_keys = partial(self._move_keys, source, target, moved, then)
            self._cluster.agenda.after(self._rng.randint(1, self._node_timeout_ms), move_keys)

    def _move_keys(self, source: int, target: int, moved: list[int], then: Callable[[], None] | None) -> None:
        keys = self._cluster.keys
        if keys is not None and not keys.move(source, target, moved):
            self._cluster.note(f"the keys of slots {moved} have not all moved from {source} to {target}")
            return
        hand_over = partial(self._hand_over, source, target, moved, then)
        self._cluster.agenda.after(self._outgrow_with(source) if then is not None else 0, hand_over)

    def _hand_over(self, source: int, target: int, moved: list[int], then: Callable[[], None] | None) -> None:
        """The target goes first, as in all tools: it must claim the slots before the source gives them up."""
        knows = self._cluster.keys is not None or self._is_acquainted(target, source)
        if knows and self._order(target, SlotAction.NODE, moved, target):
            if then is not None:
                then()
            self._order(source, SlotAction.NODE, moved, target)

    def _is_acquainted(self, number: int, other: int) -> bool:
        """Whether a node knows another's config epoch, which `ctl` ensures."""
        life, others = self._cluster[number].life, self._cluster[other].life
        if life is None or others is None:
            return False
        seen = life.core.state.members.get(self._cluster.name_of(other))
        return seen is not None and seen.config_epoch == others.core.state.me.config_epoch

    def _order(self, number: int, action: SlotAction, slots: list[int], peer: int) -> bool:
        """CLUSTER SETSLOT on a node for some slots; returns whether it was up, accepted them and survived."""
        name = self._cluster.name_of(peer)
        for slot in slots:
            life = self._cluster[number].life
            if life is None or life.paused:
                return False
            try:
                self._cluster.act(number, partial(_set_slot, slot, action, name))
            except ClusterError as refusal:
                self._cluster.note(f"{number} refuses {action.value} of {slot}: {refusal}")
                return False
            if life.dead:
                return False
        return True

    # Epochs that nobody has heard of

    def outgrow(self) -> None:
        """Cut off a random shard, whose nodes then force failovers between themselves. The shard comes back
        with an epoch that nobody has heard of.
        """
        numbers = [node.number for node in self._cluster.nodes]
        self._outgrow_with(self._rng.choice(numbers))

    def _outgrow_with(self, number: int) -> int:
        """`outgrow` for this node's shard; returns how many milliseconds it takes. Only for shards of two
        nodes, since writes confirmed only by a third node might be lost.
        """
        life = self._cluster[number].life
        shard = [] if life is None else [life.core.state.me, *life.core.state.shard()]
        if len(shard) != 2:
            return 0
        numbers = [int(self._cluster.number_of(member.node_id)) for member in shard]
        self._cluster.partition([numbers])
        pause_ms = self._rng.randint(2 * SYNC_MS, self._node_timeout_ms // 2)
        turns = self._rng.randint(1, 6)
        for turn in range(turns):
            for each in numbers:
                self._cluster.agenda.after(1 + turn * pause_ms + each, partial(self._take_over, each))
        took_ms = (turns + 1) * pause_ms
        self._cluster.agenda.after(took_ms + self._rng.randint(0, self._node_timeout_ms), self._cluster.heal)
        return took_ms

    def _take_over(self, number: int) -> None:
        """FAILOVER TAKEOVER, but only on a replica that has all its primary's data."""
        life = self._cluster[number].life
        if life is None or life.paused or life.core.state.me.is_primary:
            return
        if life.host.stream() is StreamState.UP:
            self._cluster.note(f"{number} takes over without asking")
            self._cluster.try_failover(number, FailoverMode.TAKEOVER)
