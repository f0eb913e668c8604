"""Slot ownership: the roles and claims in members' heartbeats, and the correction of stale claims.

Every heartbeat claims slots under its sender's config epoch (a replica repeats its primary's claim, which is
not binding). We rebind a claimed slot when it has no owner, when its owner stopped claiming it, or when the
claim's epoch is greater than the owner's. Slots we are importing stay as they are, because an operator is
moving them. But when the other side of an open slot fails over, the slot stays open towards the successor,
which may claim it. A replica knows only the open slots that its primary propagates, and treats claims to them
like any other claim.

When a claim takes our shard's last slot, a failover has happened or the slots have moved, and we become a
replica of the claimer. That is how an old primary rejoins, and how the other replicas of a failed primary
find the new one. If both happened while we were away, we follow our shard's new primary, even if we hear of
the moved slots last, and whatever cluster-allow-replica-migration says. If we keep slots that it never knew
of, we leave its shard (`gossip.ownership.split_shard`).

A claim says who serves a slot, not who has its keys. So we delete a lost slot's keys only if the claimer must
have them: it received them by an atomic migration, which claims nothing until it has all keys. After a
restart, only nodes.conf records that migration. The file may be old and the slot may have come back since, so
the keys are first compared with the claimer's. All other keys stay, hidden from clients, until an operator
moves them to their owner. While we have such keys we do not become a replica of another shard, since its data
would replace them.

A slot that has just come to us may still be claimed by its source, under a greater epoch: before the source
was told to give the slot up, it took an epoch unknown to us, or a replica replaced it. The slot's keys are
here and would be deleted, so we keep the slot and take an epoch above that claim. This survives restarts: it
is in nodes.conf, and our replicas know it too. A node that was cut off from the majority, or has just
started, may have been replaced. It leaves the slot to the claimer, keeps the keys, and takes the slot back
(`take_back`) once it is certain that it was not replaced. (Redis and Valkey give the slot back and lose its
keys.)

Two claims may have the same epoch: we finished an import and died before anybody heard of our new epoch, and
our replica was elected in that epoch. It was our replica until now, so its claim is later and gets the slots.

If a node claims slots that we know to belong to another node under a greater epoch, we send it an UPDATE
about that owner. So a node that was away learns the truth from any node it reaches, even if the new owner
cannot reach it.

A primary that calls itself a replica has given up its slots. If it follows a node of its own shard, that node
took them over, and we move them without waiting for the new primary's claim, so clients see no gap.

Source: the Redis cluster specification, "Hash slots configuration propagation" and "UPDATE messages"; for
failovers during a slot migration, Valkey 8.
"""

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.effects import LogLevel, OldKeysFound, SlotsLost
from gossip.elections.failover import RoleChanges
from gossip.epochs import Epochs
from gossip.health import Health
from gossip.member import NO_SLOTS, Member, same_shard
from gossip.messages import Header, Update
from gossip.ownership.lost_claims import LostClaims
from gossip.ownership.split_shard import SplitShard
from gossip.records import MoveState
from gossip.slots import SlotSet

DEFENCES_MAX = 32
"""A source that outbids us so often in a row defends the slot too: an operator has forced it back there."""


class SlotClaims:
    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        roles: RoleChanges,
        epochs: Epochs,
        health: Health,
        lost_claims: LostClaims,
        split_shard: SplitShard,
    ) -> None:
        self._ctx = ctx
        self._lost_claims = lost_claims
        self._split_shard = split_shard
        self._outgoing = outgoing
        self._roles = roles
        self._epochs = epochs
        self._health = health
        self._successor: tuple[Member, int] | None = None  # see `_is_successor`
        self._defences = 0  # since a source last gave in
        self._outbid = NO_SLOTS  # lost to a node of our own shard

    # roles

    def learn_role(self, sender: Member, header: Header) -> None:
        """Update the sender's role from its heartbeat."""
        ctx = self._ctx
        if not header.replica_of:
            if not sender.is_primary:
                self._step_up(sender, header.slots)
                ctx.save_news(sender)
            return
        if header.replica_of == ctx.me.node_id:
            self._lost_claims.reminded(header.config_epoch, header.slots)
        primary = ctx.state.members.get(header.replica_of)
        if primary is sender or (primary is not None and primary.handshake):
            primary = None
        if not sender.is_replica and not self._step_down(sender, primary, header):
            return
        if primary is not None and sender.primary is not primary:
            ctx.state.follow(sender, primary)
            ctx.state.set_shard(primary, primary.shard_id)
            ctx.save_news(sender)
            ctx.recheck()

    def _step_up(self, member: Member, claimed: SlotSet) -> None:
        """Handle a node that has turned out to be a primary."""
        ctx = self._ctx
        if member.primary is ctx.me:
            self._successor = (member, ctx.me.config_epoch) if claimed & ctx.me.slots else None
        ctx.state.make_primary(member)
        ctx.recheck()

    def _is_successor(self, member: Member) -> bool:
        """Whether it was our replica until it claimed slots of ours, and we have taken no epoch since."""
        return self._successor == (member, self._ctx.me.config_epoch)

    def _step_down(self, sender: Member, primary: Member | None, header: Header) -> bool:
        """Handle a node that now calls itself a replica; False if the message is stale."""
        ctx = self._ctx
        shard_mate = primary is not None and (
            primary.primary is sender or primary.shard_id == sender.shard_id
        )
        if sender.slots and shard_mate and sender.config_epoch > header.config_epoch:
            text = f"Ignore stale message from {sender.label} in shard {sender.shard_id}"
            ctx.log(LogLevel.NOTICE, text)
            return False
        is_newer = header.config_epoch > sender.config_epoch
        if primary is not None and primary.is_primary and is_newer and not (shard_mate or primary.myself):
            # It follows the node that took its last slots, whose own claim has not arrived yet.
            ctx.state.assign(sender.slots & header.slots, primary)
        if sender.slots:
            successor = primary if shard_mate and primary is not None and not primary.myself else None
            self._bequeath(sender, successor, header.config_epoch)
        ctx.state.make_replica(sender, None)
        ctx.save_news(sender)
        ctx.recheck()
        return True

    def _bequeath(self, former: Member, successor: Member | None, epoch: int) -> None:
        """Give the slots of a primary that steps down to its successor, or unassign them."""
        ctx = self._ctx
        slots = former.slots
        if successor is None:
            text = (
                f"Node {former.label} is no longer master of shard {former.shard_id};"
                f" removed all {len(slots)} slot(s) it used to own"
            )
        else:
            ctx.state.make_primary(successor)
            successor.config_epoch = epoch
            text = (
                f"A failover occurred in shard {former.shard_id}; node {former.label} lost"
                f" {len(slots)} slot(s) to node {successor.label} with a config epoch of {epoch}"
            )
        ctx.state.assign(slots, successor)
        ctx.log(LogLevel.NOTICE, text)

    # slots

    def compare(self, sender: Member, header: Header) -> None:
        """Compare a heartbeat's claim with our view: accept a newer claim, correct an older one."""
        stands_for = sender if sender.is_primary else sender.primary
        if self._ctx.state.taken and sender.is_primary:
            self._settle_taken(sender, header.slots)
        if self._ctx.state.migrating and sender.is_primary:  # a target without slots has no claim to make
            self._redirect_open_slots(sender, header.config_epoch, NO_SLOTS, NO_SLOTS)
        doubt = self._ctx.state.unclaimed
        if stands_for is None or (stands_for.slots == header.slots and not doubt):
            return
        if sender.is_primary:
            self.rebind(sender, header.config_epoch, header.slots)
            if sender.slots == header.slots:
                return
        for owner, _ in self._ctx.state.owners_of(header.slots - self._ctx.state.unclaimed):
            if owner is not sender and owner.config_epoch > header.config_epoch:
                text = (
                    f"Node {sender.node_id} has old slots configuration, sending an UPDATE message"
                    f" about {owner.node_id}"
                )
                self._ctx.log(LogLevel.VERBOSE, text)
                self._outgoing.update(sender.link, owner)

    def updated(self, message: Update) -> None:
        """Handle an UPDATE, which corrects our view of a node."""
        ctx = self._ctx
        about = ctx.state.members.get(message.node)
        if about is None or about.handshake or about.config_epoch >= message.config_epoch:
            return
        if about.myself:
            self._lost_claims.reminded(message.config_epoch, message.slots)
            return
        if about.is_replica:
            self._step_up(about, message.slots)
        about.config_epoch = message.config_epoch
        ctx.save_news(about, fsync=True)
        self.rebind(about, message.config_epoch, message.slots)

    def merge(self, claimer: Member, epoch: int, claimed: SlotSet) -> None:
        """Apply a claim from another node's view, which may be older than ours or lack some slots."""
        state = self._ctx.state
        kept = [part for owner, part in state.owners_of(claimed) if owner.config_epoch >= epoch]
        if claimer.config_epoch > epoch or not claimed - SlotSet.joined(kept):
            return
        if claimer.config_epoch == epoch:
            claimed |= claimer.slots - state.unclaimed
        if not claimer.is_primary:
            self._step_up(claimer, claimed)
        claimer.config_epoch = epoch
        self._ctx.save(fsync=True)
        self.rebind(claimer, epoch, claimed)

    def rebind(self, claimer: Member, epoch: int, claimed: SlotSet) -> None:
        """Give the claimer the slots that its epoch entitles it to, and apply the consequences for us."""
        ctx = self._ctx
        state = ctx.state
        assert not claimer.myself
        mine = state.my_primary
        state.unclaimed = (state.unclaimed | (claimer.slots - claimed)) - (claimer.slots & claimed)
        wanted = claimed - claimer.slots - self._reserved(claimer)
        gained = wanted - state.assigned
        from_us = NO_SLOTS
        is_news = not same_shard(claimer, ctx.me)
        for owner, part in state.owners_of(wanted):
            succeeded = owner.myself and self._is_successor(claimer) and owner.config_epoch == epoch
            lost = part if succeeded or owner.config_epoch < epoch else part & state.unclaimed
            if owner is mine:
                lost = from_us = lost - self._kept(claimer, lost)
            gained = gained | lost
            is_news &= same_shard(owner, claimer)  # a move's target relies on us: `gossip.ownership.handover`
        stranded = self._stranded(claimer, from_us)
        if gained:
            state.assign(gained, claimer)
            state.keep(stranded)
            if stranded or state.taken:
                ctx.save()  # a per-slot line cannot record these
            elif is_news:
                ctx.save_news(claimer)
            else:
                ctx.save_slots(gained)  # if this is lost, the next heartbeat repeats the claim
            ctx.recheck()
        self._redirect_open_slots(claimer, epoch, gained, from_us)
        self._consequences(claimer, claimed, from_us, stranded)

    def _stranded(self, claimer: Member, lost: SlotSet) -> SlotSet:
        """The lost slots whose keys are here and may be missing on the claimer; empty on a replica."""
        ctx = self._ctx
        if ctx.me.is_replica:
            return NO_SLOTS
        for peer, slots in ctx.state.leaving.items():
            if same_shard(peer, claimer):
                lost = lost - slots
        for move in ctx.record.moves if ctx.record else ():
            if (move.state, move.peer) == (MoveState.GIVEN, claimer.shard_id):
                lost = lost - move.slots
        return self._with_keys(lost)

    def _with_keys(self, slots: SlotSet) -> SlotSet:
        host = self._ctx.host
        if not slots or not host.has_keys():
            return NO_SLOTS
        return SlotSet(slot for slot in slots if host.count_keys_in_slot(slot))

    # slots that came to us

    def _settle_taken(self, sender: Member, claimed: SlotSet) -> None:
        """Drop from `taken` the slots that their source no longer claims, or that our primary gave up."""
        state = self._ctx.state
        ours = state.my_primary
        if ours is None:
            return
        released = NO_SLOTS
        for peer, slots in state.taken.items():
            if sender is ours:
                released = released | (slots - ours.slots - claimed)
            elif same_shard(peer, sender):
                released = released | ((slots & ours.slots) - claimed)
        if released:
            self._defences = 0
            state.settle_taken(released)
            self._ctx.save_slots(released)

    def _kept(self, claimer: Member, claimed: SlotSet) -> SlotSet:
        """The claimed slots that we keep because they moved here from the claimer; bumps our epoch."""
        ctx = self._ctx
        kept = NO_SLOTS
        for peer, slots in ctx.state.taken.items():
            if same_shard(peer, claimer) and not same_shard(ctx.me, claimer):
                kept = kept | (slots & claimed)
        if not kept or ctx.me.is_replica or not self._health.in_touch:
            return NO_SLOTS
        if self._defences == DEFENCES_MAX:
            self._defences = 0
            ctx.state.settle_taken(kept)
            ctx.save()
            ctx.log(
                LogLevel.WARNING, f"Giving up slots {kept}: {claimer.label} insists that they are its own"
            )
            return NO_SLOTS
        text = f"Keeping slots {kept}: {claimer.label} claims them, but they were moved here from its shard"
        ctx.log(LogLevel.NOTICE, text)
        if self._epochs.bump():
            self._defences += 1
            self._outgoing.broadcast_pong()
        return kept

    def take_back(self) -> None:
        """Take back slots that came to our shard but that we had to leave to their source.

        Slots without keys here are not worth a dispute, as the source's files may have restored some keys.
        We take them only if the source has given them up by now.
        """
        ctx, state = self._ctx, self._ctx.state
        if not ctx.me.is_primary or ctx.epoch_held or not self._health.in_touch:
            return
        for peer, slots in list(state.taken.items()):
            left = slots - ctx.me.slots
            claimed = left & (state.assigned - state.unclaimed)
            left = (left - claimed) | SlotSet(slot for slot in claimed if ctx.host.count_keys_in_slot(slot))
            if left:
                text = f"Taking back slots {left}, which were moved here from {peer.label}"
                ctx.log(LogLevel.NOTICE, text)
                state.assign(left, ctx.me)
                self._epochs.bump()
                ctx.save(fsync=True)
                ctx.recheck()
                self._outgoing.broadcast_pong()

    def _reserved(self, claimer: Member) -> SlotSet:
        """The slots that we are importing from a shard other than the claimer's."""
        state = self._ctx.state
        if state.me.is_replica or not state.importing:
            return NO_SLOTS
        return SlotSet(slot for slot, peer in state.importing.items() if not same_shard(peer, claimer))

    def _redirect_open_slots(self, claimer: Member, epoch: int, gained: SlotSet, from_us: SlotSet) -> None:
        """Point open slots at the claimer if their peer failed over to it; close those whose move is over."""
        state = self._ctx.state
        for slot, peer in list(state.migrating.items()):
            if slot in from_us and state.me.is_replica and not same_shard(state.me, claimer):
                del state.migrating[slot]
            elif self._has_taken_over(peer, claimer, epoch):
                state.migrating[slot] = claimer
                self._redirected(slot, claimer)
        for slot, peer in list(state.importing.items()):
            if slot in gained:
                if not same_shard(peer, claimer):
                    del state.importing[slot]
                elif peer is not claimer:
                    state.importing[slot] = claimer
                    self._redirected(slot, claimer)

    def _has_taken_over(self, peer: Member, claimer: Member, epoch: int) -> bool:
        newer = peer is not claimer and (peer.is_replica or peer.config_epoch < epoch)
        return newer and same_shard(peer, claimer)

    def _redirected(self, slot: int, claimer: Member) -> None:
        text = f"A failover occurred on the other side of open slot {slot}: the peer is now {claimer.label}"
        self._ctx.log(LogLevel.NOTICE, text)
        self._ctx.save(fsync=True)
        self._ctx.recheck()

    def _consequences(self, claimer: Member, claimed: SlotSet, from_us: SlotSet, stranded: SlotSet) -> None:
        ctx = self._ctx
        me, mine = ctx.me, ctx.state.my_primary
        is_replaced = self._is_successor(claimer) and same_shard(claimer, me)
        whole_shard = ctx.settings.allow_replica_migration or claimed == from_us
        gone = from_us - stranded
        unproven = NO_SLOTS if ctx.ok or ctx.served_ms else self._with_keys(gone)
        successor = self._new_primary(claimer) if from_us and mine is not None and not mine.slots else None
        if successor is not None and (
            same_shard(successor, me) or (whole_shard and self._may_leave_shard(gone - unproven))
        ):
            self._follow(successor)
        elif from_us and me.is_primary:
            for slot in from_us:
                ctx.state.migrating.pop(slot, None)
            if unproven:
                ctx.local.append(OldKeysFound(unproven))
            if gone := gone - unproven:
                ctx.local.append(SlotsLost(gone))
            if same_shard(claimer, me):
                self._outbid |= from_us
            if is_replaced:
                self._split_shard.replaced(from_us)
            if stranded and not same_shard(claimer, me):  # we are about to follow a claimer of our shard
                self._say_stranded(claimer, stranded)
        self.leave_sub_replica()

    def _say_stranded(self, owner: Member, slots: SlotSet) -> None:
        ctx = self._ctx
        self._lost_claims.stranded |= slots
        disputed = slots & SlotSet.joined(ctx.state.taken.values())
        if disputed:
            text = f"Slots {disputed} were moved here, but stay with their previous owner {owner.label}"
            ctx.log(LogLevel.NOTICE, f"{text} until it is certain that this node was not replaced")
        if left := slots - disputed:
            text = f"{owner.label} owns slots {left} now. Their keys stay here, because it may not have them"
            ctx.log(LogLevel.WARNING, f"{text}: `ctl cluster fix` moves them there.")

    def _follow(self, successor: Member) -> None:
        text = f"Configuration change detected. Reconfiguring myself as a replica of {successor.label}"
        self._ctx.log(LogLevel.NOTICE, text)
        self._outbid = NO_SLOTS
        self._roles.follow(successor)

    def inherited_from(self, replaced: Member) -> SlotSet:
        """The slots of a replaced primary whose data is here. It took an epoch or a slot unnoticed."""
        slots, state = replaced.slots - self._ctx.recorded_slots, self._ctx.state
        known, self._outbid = self._outbid | SlotSet(state.importing), self._outbid - slots
        return (slots & known) | self._with_keys(slots - known)

    def give_up(self, slots: SlotSet) -> None:
        """Stop claiming slots that our shard has handed over without our knowledge."""
        ctx = self._ctx
        if claimed := slots & ctx.me.slots:
            ctx.log(LogLevel.NOTICE, f"Giving up slots {claimed}, which this shard has handed over")
            ctx.state.assign(claimed, None)
            ctx.save()
            ctx.recheck()

    def heard_from_own_shard(self, sender: Member) -> None:
        """Follow a successor that has passed on all our slots, so that none of its claims concerns us."""
        me = self._ctx.me
        is_successor = sender.is_primary and me.is_primary and sender.config_epoch > me.config_epoch
        if is_successor and not me.slots and self._with_keys(self._lost_claims.stranded):
            self._follow(sender)

    def _may_leave_shard(self, gone: SlotSet) -> bool:
        """Whether another shard's data may replace ours, because all our keys are in slots that are `gone`.
        A replica leaves that to its primary, which may not have propagated the move.
        """
        ctx = self._ctx
        if ctx.record is not None and any(move.state is not MoveState.GIVEN for move in ctx.record.moves):
            return False
        if not ctx.host.has_keys():
            return True
        return ctx.me.is_primary and not any(map(ctx.host.count_keys_in_slot, SlotSet.all() - gone))

    def _new_primary(self, claimer: Member) -> Member:
        """The node to follow after losing our last slot: our shard's primary with slots, else the claimer."""
        me = self._ctx.me
        successors = [m for m in self._ctx.state.slot_owners() if not m.myself and same_shard(m, me)]
        return max(successors, key=lambda member: member.config_epoch, default=claimer)

    def leave_sub_replica(self) -> None:
        """If our primary has become a replica itself, follow its primary, unless that is us."""
        ctx = self._ctx
        primary = ctx.me.primary
        above = primary.primary if primary is not None else None
        if above is not None and not above.myself:
            ctx.log(
                LogLevel.NOTICE,
                f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {above.label}",
            )
            self._roles.follow(above)
