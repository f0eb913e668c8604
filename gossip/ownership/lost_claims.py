"""Recovers a node's own last claim from its peers, after the node has lost it.

After a power failure a machine may come back with an outdated nodes.conf: the disk lost synced data, or was
replaced by an old copy. Such a node makes outdated claims, which others correct, and does not know its own
last claim. If that claim came from its election, the node goes back to replicating a node that is now its
replica, and nobody serves their slots. Or it overwrites the writes it took with an old primary's data.

Only one node makes claims with a given config epoch. So a peer that hears a member claim an older epoch than
before sends the member its own last claim, in an UPDATE about the receiver. The UPDATE goes out before the
PONG, and a replica receives no stream until a member has answered it (`gossip.bus.duplicate_ids`). The
member continues from that claim with the data it has, and asks a majority first, as after any start. It does
not get back slots that others own under the same or a greater epoch. It ignores the reminder once it has
served slots, or while it receives its primary's stream, because it then knows better than its peers.

An epoch may not be enough. Slots change owner without a new epoch when the new owner already has the
greatest, and a third node may miss the end of a move and give a slot back to its former owner. Then nobody
claims the slot, while its keys are on the node that last had it or is importing it. That node takes the slot
when nobody has claimed it for a node timeout.

None of this deletes keys: see `gossip.ownership.claims`.
"""

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.effects import LogLevel
from gossip.elections.failover import RoleChanges
from gossip.epochs import Epochs
from gossip.fencing.data_loss import DataLoss
from gossip.health import Health
from gossip.member import NO_SLOTS, Link, Member
from gossip.messages import MessageType, Ping, Update
from gossip.settings import StreamState
from gossip.slots import SlotSet
from gossip.state import slots_of

ALL_SLOTS = SlotSet.all()


class LostClaims:
    """Recovers this node's last claim from its peers.

    `stranded` holds slots that others claimed from us while we had keys that they may lack.
    """

    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        roles: RoleChanges,
        epochs: Epochs,
        health: Health,
        data_loss: DataLoss,
    ) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._roles = roles
        self._epochs = epochs
        self._health = health
        self._data_loss = data_loss
        self.stranded = NO_SLOTS
        self._last_claims: dict[str, tuple[int, SlotSet]] = {}  # by node id: config epoch and slots
        self._left = NO_SLOTS
        self._left_ms = 0

    def heard(self, link: Link, sender: Member, ping: Ping) -> None:
        """Answer a member's PING with its own last claim if the header is older. Only nodes with a run id
        understand it.

        The claim is remembered, because the first outdated heartbeat makes its other slots look unclaimed.
        """
        header, epoch = ping.header, sender.config_epoch
        if not (header.run and sender.owns_slots and header.config_epoch < epoch):
            self._last_claims.pop(sender.node_id, None)
            return
        last = self._last_claims.get(sender.node_id)
        if last is None or last[0] != epoch:
            last = self._last_claims[sender.node_id] = epoch, sender.slots - self._ctx.state.unclaimed
        if ping.type is not MessageType.PONG:
            self._outgoing.send(
                link, Update(self._outgoing.header(), sender.node_id, epoch, last[1] & sender.slots)
            )

    def reminded(self, epoch: int, claimed: SlotSet) -> None:
        """Handle our own earlier claim, as reported in an UPDATE or repeated by one of our replicas."""
        ctx, state, me = self._ctx, self._ctx.state, self._ctx.me
        knows = (
            ctx.host.stream() is StreamState.UP
            if me.is_replica
            else me.owns_slots and (ctx.ok or ctx.served_ms)
        )
        if knows or epoch <= me.config_epoch:
            if me.owns_slots and me.config_epoch < epoch and claimed == me.slots:
                me.config_epoch = epoch  # nothing else was forgotten
                ctx.save(fsync=True)
            return
        newer = [part for owner, part in state.owners_of(claimed) if owner.config_epoch >= epoch]
        slots = claimed - SlotSet.joined(newer)
        if not slots:
            return
        text = f"nodes.conf was out of date: other nodes report that we own slots {slots} with config epoch"
        ctx.log(LogLevel.WARNING, f"{text} {epoch}")
        if me.is_replica:
            had_data = ctx.host.has_data()
            self._roles.step_up()
            if not had_data:
                self._data_loss.begin()
        me.config_epoch = epoch
        state.current_epoch = max(state.current_epoch, epoch)
        state.assign(me.slots - slots, None)
        state.assign(slots, me)
        for slot in [slot for slot in state.importing if slot in slots]:
            del state.importing[slot]
        self._health.rejoin()
        ctx.save(fsync=True)
        ctx.recheck()
        self._outgoing.broadcast_pong()

    def take_what_is_left(self) -> None:
        """Take the slots whose keys are here, once nobody has claimed them for a node timeout."""
        ctx, state = self._ctx, self._ctx.state
        left = ALL_SLOTS - (state.assigned - state.unclaimed)
        if left:
            left &= (self.stranded | slots_of(state.importing)) - ctx.recorded_slots
            left = SlotSet(slot for slot in left if ctx.host.count_keys_in_slot(slot))
        if not left or not ctx.me.is_primary or ctx.epoch_held or not self._health.in_touch:
            self._left = NO_SLOTS
            return
        if left != self._left:
            self._left, self._left_ms = left, ctx.now_ms
        if ctx.now_ms - self._left_ms < ctx.settings.node_timeout_ms:
            return
        ctx.log(LogLevel.NOTICE, f"Taking slots {left}: no node claims them, and their keys are here")
        for slot in left:
            state.importing.pop(slot, None)
        state.assign(left, ctx.me)
        self.stranded = self.stranded - left
        self._epochs.bump()
        ctx.save(fsync=True)
        ctx.recheck()
        self._outgoing.broadcast_pong()
