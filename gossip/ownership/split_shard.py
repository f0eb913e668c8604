"""A primary that was replaced, but keeps some slots, becomes a shard of its own.

A replica takes over the slots that it knows its primary to have. The primary may have more: it finished an
import just before it failed. When it comes back it keeps those, so it cannot follow its successor. With one
shard id, the two primaries would be taken for each other's successors. And the old one's keys of the lost
slots, which get no more writes, could be served again.

So the old primary takes a new shard id and deletes those keys, as following its successor would have done.
That includes the keys of slots that the successor has passed on to other shards.
It waits first, and until it is in touch with a majority. Usually it hears by then that its other slots have
moved too, and follows its successor after all.

The wait is not recorded in nodes.conf. After a restart during it, the keys are kept like any unexplained
ones (`Admin.adopt_keys`), and so is the shard id.
"""

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.effects import LogLevel, SlotsLost
from gossip.health import Health
from gossip.member import NO_SLOTS, same_shard
from gossip.ownership.lost_claims import LostClaims
from gossip.slots import SlotSet
from gossip.state import random_node_id, slots_of

WAIT_TIMEOUTS = 3
"""A successor with the keys of an imported slot takes it after one node timeout (`LostClaims`)."""


class SplitShard:
    """Gives a replaced primary that keeps some slots a shard of its own.

    `lost` holds the slots that our successor has taken, until we have followed it or left its shard.
    """

    def __init__(self, ctx: Context, outgoing: Sender, health: Health, lost_claims: LostClaims) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._health = health
        self._lost_claims = lost_claims
        self.lost = NO_SLOTS
        self._lost_ms = 0

    def replaced(self, slots: SlotSet) -> None:
        """Record that our former replica has taken these slots while we are still a primary."""
        self.lost, self._lost_ms = self.lost | slots, self._ctx.now_ms

    def proceed(self) -> None:
        ctx, state, me = self._ctx, self._ctx.state, self._ctx.me
        due_ms = self._lost_ms + WAIT_TIMEOUTS * ctx.settings.node_timeout_ms
        if me.is_replica:
            self.lost = NO_SLOTS
        elif self._health.in_touch and ctx.now_ms >= due_ms and not me.slots & ctx.recorded_slots:
            lost, self.lost = self.lost, NO_SLOTS
            if any(same_shard(each, me) for each in state.slot_owners() if not each.myself):
                moved_on = state.give_up(self._lost_claims.stranded)
                self._leave(moved_on | (lost - me.slots - slots_of(state.importing)))

    def _leave(self, lost: SlotSet) -> None:
        ctx, state = self._ctx, self._ctx.state
        state.set_shard(ctx.me, random_node_id(ctx.rng))
        text = f"This node was replaced by its replica, but keeps slots {ctx.me.slots}"
        ctx.log(LogLevel.WARNING, f"{text}. They form the new shard {ctx.me.shard_id}.")
        if stale := SlotSet(slot for slot in lost if ctx.host.count_keys_in_slot(slot)):
            state.given = state.given | stale
            ctx.local.append(SlotsLost(stale))
        ctx.save(fsync=True)
        ctx.recheck()
        self._outgoing.broadcast_pong()
