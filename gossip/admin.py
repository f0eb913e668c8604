"""Administrative commands: the core's side of the CLUSTER subcommands.

A command that cannot be carried out changes nothing and raises ClusterError with Redis's error text. Changes
are saved, and reach other nodes through heartbeats like everything else.

Source: the pages of the CLUSTER subcommands.
"""

from collections.abc import Iterable

from gossip.admin_options import FailoverMode as FailoverMode
from gossip.admin_options import SlotAction as SlotAction
from gossip.bus.handshake import Handshake
from gossip.bus.sender import Sender
from gossip.context import Context, TimedTask
from gossip.effects import FlushAll, LogLevel, OldKeysFound
from gossip.elections.election import Candidate
from gossip.elections.failover import ManualFailover, RoleChanges
from gossip.epochs import Epochs
from gossip.errors import ClusterError
from gossip.member import Member
from gossip.messages import NodeId
from gossip.slots import SlotSet
from gossip.state import random_node_id
from gossip.voters import NEVER_NAMED

CONCLUDE_AFTER_MS = 5
CONCLUDE_LATEST_MS = 100
"""A tool that moves slots one by one sends its commands milliseconds apart, so we update peers, replicas and
routing once per batch. A batch ends after a pause four times as long as the longer of its last two intervals.
So the next tool that compares the nodes' views finds that they agree.
"""


class Admin:
    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        handshake: Handshake,
        epochs: Epochs,
        roles: RoleChanges,
        manual: ManualFailover,
        candidate: Candidate,
    ) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._handshake = handshake
        self._epochs = epochs
        self._roles = roles
        self._manual = manual
        self._candidate = candidate
        self.concluded = True  # whether all consequences of slot commands have been applied
        self._row_ms = 0  # start of the current batch of slot commands
        self._ordered_ms = 0  # time of the last slot command
        self._since_ms = 0  # interval between the batch's last two commands
        self._pause_ms = CONCLUDE_AFTER_MS
        self._taken = False  # whether we have gained slots and not announced them yet

    def member(self, node_id: NodeId) -> Member:
        """Returns the member with this ID. Raises ClusterError for an unknown node."""
        member = self._ctx.state.members.get(node_id)
        if member is None:
            raise ClusterError(f"Unknown node {node_id}")
        return member

    # members

    def forget(self, node_id: NodeId) -> None:
        ctx = self._ctx
        if node_id not in ctx.state.members and ctx.state.is_forgotten(node_id, ctx.now_ms):
            return
        member = self.member(node_id)
        if member.myself:
            raise ClusterError("I tried hard but I can't forget myself...")
        if member is ctx.me.primary:
            raise ClusterError("Can't forget my master!")
        ctx.state.drop_old_forgotten(ctx.now_ms)
        ctx.state.forgotten[node_id] = ctx.now_ms + ctx.settings.forget_ttl_ms
        self._handshake.forget(member)

    def replicas(self, node_id: NodeId) -> list[Member]:
        member = self.member(node_id)
        if member.is_replica:
            raise ClusterError("The specified node is not a master")
        return list(member.replicas)

    # slots

    def add_slots(self, slots: Iterable[int]) -> None:
        added = self._distinct(slots, must_be_owned=False)
        if self._ctx.me.is_replica:
            raise ClusterError("Please use ADDSLOTS only with masters.")
        self._give(added, self._ctx.me)

    def del_slots(self, slots: Iterable[int]) -> None:
        self._give(self._distinct(slots, must_be_owned=True), None)

    def flush_slots(self) -> None:
        if self._ctx.host.has_keys():
            raise ClusterError("DB must be empty to perform CLUSTER FLUSHSLOTS.")
        self._ctx.state.assign(self._ctx.me.slots, None)
        self._changed()

    def _distinct(self, slots: Iterable[int], *, must_be_owned: bool) -> SlotSet:
        named = list(slots)
        distinct, assigned = SlotSet(named), self._ctx.state.assigned
        refused = distinct - assigned if must_be_owned else distinct & assigned
        if refused or len(distinct) < len(named):
            self._check_slots(named, refused, "unassigned" if must_be_owned else "busy")
        return distinct

    def _check_slots(self, named: list[int], refused: SlotSet, why: str) -> None:
        """Raises ClusterError for the first slot that is refused or repeated."""
        seen: set[int] = set()
        for slot in named:
            if slot in refused:
                raise ClusterError(f"Slot {slot} is already {why}")
            if slot in seen:
                raise ClusterError(f"Slot {slot} specified multiple times")
            seen.add(slot)

    def _give(self, slots: SlotSet, owner: Member | None) -> None:
        importing = self._ctx.state.importing
        for slot in [slot for slot in importing if slot in slots]:
            del importing[slot]
        self._ctx.state.assign(slots, owner)
        self._changed()
        if owner is not None:  # in a large cluster, heartbeats take minutes to reach every node
            self._taken = True
            self._conclude_soon()

    def set_slot(
        self,
        slot: int,
        action: SlotAction,
        node_id: NodeId = "",
        *,
        told: bool = False,
        synced: bool = True,
    ) -> bool:
        """Returns whether to propagate the command to our replicas. Other nodes learn only of a new owner.

        `told`: our primary has already validated the command and propagated it to us.

        `synced`: the slot's owner is synced to disk and then announced at once. Otherwise, as for tools that
        move slot by slot, the owner is written before it is announced (so it survives a killed process) and
        synced soon after, and the consequences are applied to many slots at a time (`conclude`).
        """
        peer = self.check_set_slot(slot, action, node_id, told=told)
        ctx, state = self._ctx, self._ctx.state
        if synced and action is SlotAction.NODE:
            # Once one side has given up a slot, only the other side's disk records its owner.
            ctx.save(fsync=True)
        # The last thing a replica heard of a slot that has left us may be that it is still migrating.
        concerns_shard = slot in state.given
        if not self._would_change(slot, action, peer):
            return concerns_shard
        if ctx.record is not None and action is SlotAction.MIGRATING:
            ctx.save(fsync=True)  # or the deletions of moved keys could survive a power cut without it
        size = state.size
        if peer is None:
            state.importing.pop(slot, None)
            state.migrating.pop(slot, None)
        elif action is SlotAction.MIGRATING:
            state.settle_taken(SlotSet([slot]))
            state.migrating[slot] = peer
        elif action is SlotAction.IMPORTING:
            state.import_from(slot, peer)
        else:
            is_open = slot in state.migrating or slot in state.importing
            concerns_shard |= is_open or peer is ctx.me or slot in ctx.me.slots
            self._hand_over(slot, peer, announce_at_once=synced)
        ctx.save_slots([slot])
        if synced or not ctx.ok or state.size != size:
            ctx.recheck()
        else:
            self._conclude_soon()
        return concerns_shard or action is not SlotAction.NODE

    def _would_change(self, slot: int, action: SlotAction, peer: Member | None) -> bool:
        """Whether SETSLOT would change the slot's state.

        Most nodes that get SETSLOT NODE have already heard the new owner's claim.
        """
        state = self._ctx.state
        match action:
            case SlotAction.STABLE:
                return slot in state.migrating or slot in state.importing
            case SlotAction.MIGRATING:
                return state.migrating.get(slot) is not peer
            case SlotAction.IMPORTING:
                return state.importing.get(slot) is not peer or slot in state.given
            case SlotAction.NODE:
                assert peer is not None
                heard = slot in peer.slots and slot not in state.unclaimed
                imported = slot in state.importing and peer is state.my_primary
                return not heard or imported or slot in state.migrating

    def check_set_slot(
        self, slot: int, action: SlotAction, node_id: NodeId = "", *, told: bool = False
    ) -> Member | None:
        """The named member, or None for STABLE. Raises ClusterError if `set_slot` would refuse."""
        ctx = self._ctx
        if ctx.me.is_replica and not told:
            raise ClusterError("Please use SETSLOT only with masters.")
        mine = slot in ctx.me.slots
        match action:
            case SlotAction.STABLE:
                return None
            case SlotAction.MIGRATING:
                if not mine and not told:
                    raise ClusterError(f"I'm not the owner of hash slot {slot}")
                return self._slot_peer(node_id, "I don't know about node", any_role=told)
            case SlotAction.IMPORTING:
                if mine:
                    raise ClusterError(f"I'm already the owner of hash slot {slot}")
                return self._slot_peer(node_id, "I don't know about node", any_role=told)
            case SlotAction.NODE:
                owner = self._slot_peer(node_id, "Unknown node")
                if mine and owner is not ctx.me and ctx.host.count_keys_in_slot(slot):
                    raise ClusterError(
                        f"Can't assign hashslot {slot} to a different node"
                        " while I still hold keys for this hash slot."
                    )
                return owner

    def _slot_peer(self, node_id: NodeId, unknown: str, *, any_role: bool = False) -> Member:
        """`any_role`: our primary may have heard of a failover before us."""
        member = self._ctx.state.members.get(node_id)
        if member is None:
            raise ClusterError(f"{unknown} {node_id}")
        if member.is_replica and not any_role:
            raise ClusterError("Target node is not a master")
        return member

    def _hand_over(self, slot: int, owner: Member, *, announce_at_once: bool) -> None:
        """CLUSTER SETSLOT NODE: end a migration here, or the import of a slot that is ours from now on.

        A replica does the same on behalf of its primary, but leaves the new epoch and its broadcast to it.
        """
        ctx = self._ctx
        state, me = ctx.state, ctx.me
        was_mine = slot in me.slots
        if not ctx.host.count_keys_in_slot(slot):
            state.migrating.pop(slot, None)
        if slot not in owner.slots or slot in state.unclaimed:
            state.assign(SlotSet([slot]), owner)
        is_last = was_mine and owner is not me and not me.slots and not ctx.host.has_keys()
        if is_last and ctx.settings.allow_replica_migration:
            text = f"Configuration change detected. Reconfiguring myself as a replica of {owner.label}"
            ctx.log(LogLevel.NOTICE, text)
            self._roles.follow(owner)
        if owner is not state.my_primary:
            state.settle_taken(SlotSet([slot]))
        elif (source := state.importing.pop(slot, None)) is not None:
            state.take_from(SlotSet([slot]), source)
            if owner is me:
                self._claim(slot, announce_at_once=announce_at_once)

    def _claim(self, slot: int, *, announce_at_once: bool) -> None:
        """Claim an imported slot: take an epoch above its previous owner's."""
        if self._epochs.bump():
            self._ctx.log(LogLevel.NOTICE, f"configEpoch updated after importing slot {slot}")
            announce_at_once = (
                True  # our replicas cannot take over with a claim older than the slot's last claim
            )
        if announce_at_once:
            self._outgoing.broadcast_pong()
        else:
            self._taken = True

    def _conclude_soon(self) -> None:
        now_ms = self._ctx.now_ms
        since_ms, self._ordered_ms = now_ms - self._ordered_ms, now_ms
        if since_ms > CONCLUDE_LATEST_MS // 2:
            since_ms = 0  # the first command of a batch
        self._pause_ms = max(4 * since_ms, 4 * self._since_ms, CONCLUDE_AFTER_MS)
        self._since_ms = since_ms
        if self.concluded:
            self.concluded = False
            self._row_ms = now_ms
            self._ctx.timers.at(TimedTask.SLOTS, now_ms + self._pause_ms)

    def conclude(self) -> None:
        """If the batch of slot commands has ended, apply its consequences and announce our new slots."""
        due_ms = min(self._ordered_ms + self._pause_ms, self._row_ms + CONCLUDE_LATEST_MS)
        if self.concluded:
            return
        if self._ctx.now_ms < due_ms:
            self._ctx.timers.at(TimedTask.SLOTS, due_ms)
        else:
            self.conclude_now()

    def conclude_now(self) -> None:
        """Like `conclude`, but without waiting for the batch to end."""
        self.concluded = True
        self._ctx.recheck()
        if self._taken:
            self._taken = False
            self._outgoing.broadcast_pong()

    def adopt_keys(self, slots: SlotSet) -> None:
        """Make the configuration agree with the keys loaded at start.

        A slot with keys and no owner becomes ours. If the files still had keys of a slot that we gave to
        another node, those keys are stale, and are deleted unless that node has lost them. Keys in any other
        slot of another node are unexplained. That slot is marked as importing, as in Redis 7, so that nothing
        is lost and tools see the problem; Valkey deletes such keys. A replica leaves all this to its primary.
        """
        ctx = self._ctx
        if ctx.me.is_replica:
            return
        unexplained = slots - ctx.me.slots - ctx.recorded_slots - SlotSet.joined(ctx.state.taken.values())
        if old := unexplained & ctx.state.given & ctx.state.assigned:
            ctx.local.append(OldKeysFound(old))
        self.keep_keys(unexplained - old)

    def keep_keys(self, slots: SlotSet) -> None:
        """Keep the keys of these slots, which may exist nowhere else: take or import each slot."""
        ctx = self._ctx
        for slot in slots:
            owner = ctx.state.owner(slot)
            if slot in ctx.state.importing or slot in ctx.me.slots:
                continue
            if owner is None:
                text = f"I have keys for unassigned slot {slot}. Taking responsibility for it."
                ctx.state.assign(SlotSet([slot]), ctx.me)
            else:
                text = (
                    f"I have keys for slot {slot}, but the slot is assigned to another node."
                    " Setting it to importing state."
                )
                ctx.state.import_from(slot, owner)
            ctx.log(LogLevel.NOTICE, text)
            self._changed()

    # roles

    def replicate(self, node_id: NodeId) -> None:
        ctx = self._ctx
        primary = self.member(node_id)
        if primary.myself:
            raise ClusterError("Can't replicate myself")
        if primary.is_replica:
            raise ClusterError("I can only replicate a master, not a replica.")
        if ctx.me.is_primary and (ctx.me.slots or ctx.host.has_keys()):
            raise ClusterError("To set a master the node must be empty and without assigned slots.")
        self._roles.follow(primary)

    def replicate_no_one(self) -> None:
        """Turn a replica into an empty primary in a shard of its own; a primary stays as it is."""
        ctx = self._ctx
        if ctx.me.is_replica:
            ctx.log(LogLevel.NOTICE, "Stop replication and turning myself into empty primary")
            self._leave_shard()
            ctx.save(fsync=True)
            ctx.recheck()

    def _leave_shard(self) -> None:
        """Leave the shard, and flush the data that belongs to it."""
        self._candidate.reset()
        self._manual.reset()
        self._roles.step_up()
        self._ctx.local.append(FlushAll())
        self._ctx.me.shard_id = random_node_id(self._ctx.rng)

    def failover(self, mode: FailoverMode, *, may_lose: bool) -> None:
        ctx = self._ctx
        primary = ctx.me.primary
        if ctx.awaits_election and mode is not FailoverMode.NORMAL and may_lose:
            ctx.log(LogLevel.NOTICE, "Forced election user request accepted.")
            if mode is FailoverMode.TAKEOVER:
                ctx.is_taking_over = True
            else:
                self._manual.start(may_ask=True, may_lose=True)
            return
        if ctx.me.is_primary:
            raise ClusterError("You should send CLUSTER FAILOVER to a replica")
        if primary is None:
            raise ClusterError("I'm a replica but my master is unknown to me")
        linked = primary.link is not None and primary.link.is_open
        if mode is FailoverMode.NORMAL and (primary.failed or not linked):
            raise ClusterError("Master is down or failed, please use CLUSTER FAILOVER FORCE")
        self._candidate.reset()
        if mode is FailoverMode.TAKEOVER:
            ctx.log(LogLevel.NOTICE, "Taking over the master (user request).")
            self._epochs.bump()
            self._roles.promote()
            ctx.is_taking_over = ctx.record is not None
        elif mode is FailoverMode.FORCE:
            ctx.log(LogLevel.NOTICE, "Forced failover user request accepted.")
            self._manual.start(may_ask=True, may_lose=may_lose)
        else:
            ctx.log(LogLevel.NOTICE, "Manual failover user request accepted.")
            self._manual.start(may_ask=False)

    def reset(self, *, hard: bool) -> None:
        """Leave the cluster; with `hard`, also take a new id and reset all epochs to 0."""
        ctx = self._ctx
        state, me = ctx.state, ctx.me
        if me.is_primary and ctx.host.has_keys():
            raise ClusterError("CLUSTER RESET can't be called with master nodes containing keys")
        if me.is_replica:
            self._leave_shard()
        else:
            self._candidate.reset()
            self._manual.reset()
        state.close_slots()
        state.assign(state.assigned, None)
        for member in list(state.members.values()):
            if not member.myself:
                self._handshake.forget(member)
        state.forgotten.clear()
        if me.shard_id in state.records:  # the voters keep it, and we may meet them again
            me.shard_id = random_node_id(ctx.rng)
        state.last_backup, state.voter_set = None, NEVER_NAMED
        state.archived_until_ms = 0
        if hard:
            state.current_epoch = state.last_vote_epoch = me.config_epoch = 0
            state.rename(me, random_node_id(ctx.rng))
            me.shard_id = random_node_id(ctx.rng)
            ctx.log(LogLevel.NOTICE, "configEpoch set to 0 via CLUSTER RESET HARD")
            ctx.log(LogLevel.NOTICE, f"Node hard reset, now I'm {me.node_id}")
        ctx.save(fsync=True)
        ctx.recheck()

    def _changed(self) -> None:
        self._ctx.save()
        self._ctx.recheck()
