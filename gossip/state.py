"""The cluster as this node knows it: who its members are, and who owns which slot.

This module holds everything in a nodes.conf file; it knows no time and sends no messages. Only these methods
change roles and slots. They keep four views consistent: a primary's `slots`, the union `assigned`, the owner
by slot, and the two ends of the replica relation.

A slot in `given` was ours, and has since gone to a node that had all its keys. Any of its data that a restart
loads here is stale.

A slot in `leaving` is being copied to another member, which claims it only once it has all its keys.

A slot in `taken` came to our shard with its keys, and the source member may not know that yet.

A slot in `unclaimed` is still assigned to an owner that has stopped claiming it (it handed the slot over, and
the new owner has not announced itself yet). Clients are still redirected there, but we do not report that
ownership to other nodes, and any claim may take the slot.

Source: the Redis cluster specification, "Hash slots configuration propagation".
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from random import Random
from typing import NamedTuple

from gossip.member import NO_SLOTS, Member, same_shard
from gossip.messages import NodeId
from gossip.records import Register, ShardRecord
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.voters import NEVER_NAMED, PRIMARIES, Proposal, VoterSet

_NODE_ID = re.compile(r"[0-9a-f]{40}\Z")


def is_node_id(text: str) -> bool:
    """Whether the text is a valid node id: 40 lower-case hexadecimal digits."""
    return _NODE_ID.match(text) is not None


def random_node_id(rng: Random) -> NodeId:
    return f"{rng.getrandbits(160):040x}"


class Backup(NamedTuple):
    """The time of the last good backup, in Unix seconds, and its maximum age in seconds (0: no limit)."""

    at_s: int
    max_age_s: int


class ClusterState:
    """Members by id, slot owners, open slots and epochs. `me` is always one of the members.

    `migrating` and `importing` map a slot to the member on its other side. `forgotten` maps a node id to
    the time, in Unix milliseconds, until which gossip must not bring that node back.
    """

    def __init__(self, me: Member) -> None:
        me.myself = True
        self.me = me
        self.members: dict[NodeId, Member] = {me.node_id: me}
        self.assigned = NO_SLOTS
        self.unclaimed = NO_SLOTS
        self.given = NO_SLOTS
        self.leaving: dict[Member, SlotSet] = {}
        self.taken: dict[Member, SlotSet] = {}
        self.migrating: dict[int, Member] = {}
        self.importing: dict[int, Member] = {}
        self.whole = ""  # the value of `Host.whole` when we last acknowledged something as a replica
        self.last_backup: Backup | None = None
        self.archived_until_ms = 0  # the Unix time that ctl's archive of changes reaches; 0: no archive
        self.has_unsharded = False  # whether our data was written with cluster-unsharded-databases
        self.is_durable = False  # the mode, which a restart keeps
        self.current_epoch = 0
        self.last_vote_epoch = 0
        self._voter_set = NEVER_NAMED
        self.voters_tag = NEVER_NAMED.tag
        self.has_named_voters = False
        self.promised = 0  # this ballot and the proposal are our part in `gossip.voting.voter_change`
        self.accepted: Proposal | None = None
        self.records: dict[str, ShardRecord] = {}  # the latest chosen one of each shard that we have been in
        self.registers: dict[str, Register] = {}  # by shard: what we keep as a voter
        self.forgotten: dict[NodeId, int] = {}
        self.tls_first = False  # whether members' first port is the TLS port
        self._order: list[Member] = [me]
        self._owners: list[Member | None] | None = None
        self._slot_owners: list[Member] = []
        self._replica_count = 0  # of the members whose primary we know
        self._checked: list[object] = []  # the ownership that `check` last verified

    @classmethod
    def fresh(cls, rng: Random) -> ClusterState:
        """A node's state at its very first start: a primary with a new id, alone, without slots."""
        return cls(Member(random_node_id(rng), shard_id=random_node_id(rng), is_primary=True))

    # members

    def add(self, member: Member) -> None:
        assert member.node_id not in self.members, member.node_id
        self.members[member.node_id] = member
        self._order.append(member)
        self._set_vote(member)

    def remove(self, member: Member) -> None:
        """Remove a member with its slots, open slots, replica relations and failure reports.

        In a shard with a record, a slot stays open towards the rest of its shard, which has the moved keys.
        """
        assert not member.myself
        rest = [each for each in self.others() if each is not member and same_shard(each, member)]
        successor = min(rest, key=lambda each: each.is_replica, default=None)
        self.assign(member.slots, None)
        self.follow(member, None)
        for replica in member.replicas:
            replica.primary = None
        self._replica_count -= len(member.replicas)
        member.replicas.clear()
        for open_slots in (self.migrating, self.importing):
            for slot in [slot for slot, peer in open_slots.items() if peer is member]:
                if successor is not None and self.me.shard_id in self.records:
                    open_slots[slot] = successor
                else:
                    del open_slots[slot]
        self.leaving.pop(member, None)
        self.taken.pop(member, None)
        del self.members[member.node_id]
        self._order.remove(member)
        for other in self._order:
            other.failure_reports.pop(member.node_id, None)
        for shard, register in list(self.registers.items()):
            if register.accepted is not None and self._was_last_of(member, register.accepted):
                del self.registers[shard]

    def _was_last_of(self, removed: Member, record: ShardRecord) -> bool:
        nodes = record.in_sync | {record.primary}
        return removed.node_id in nodes and not any(
            each.node_id in nodes or each.shard_id == record.shard for each in self._order
        )

    def rename(self, member: Member, node_id: NodeId) -> None:
        assert node_id not in self.members, node_id
        del self.members[member.node_id]
        member.node_id = node_id
        self.members[node_id] = member
        self._set_vote(member)

    def lead_with(self, *, tls: bool) -> None:
        """Set whether members' first port is the TLS port. If only one port is known, it stays the first."""
        if tls == self.tls_first:
            return
        self.tls_first = tls
        for member in self.others():
            if member.plain_port:
                member.port, member.plain_port = member.plain_port, member.port

    def random_members(self, rng: Random, count: int) -> Iterator[Member]:
        """Lazily draw `count` random members, with replacement, ourselves included."""
        order, random = self._order, rng.random
        for _ in range(count):
            yield order[int(random() * len(order))]

    def others(self) -> list[Member]:
        """Every other member whose id we know."""
        return [member for member in self._order if not (member.myself or member.handshake)]

    def primaries(self) -> list[Member]:
        return [member for member in self._order if member.is_primary]

    def slot_owners(self) -> Sequence[Member]:
        """The primaries that serve slots."""
        return self._slot_owners

    # roles

    @property
    def my_primary(self) -> Member | None:
        """Our shard's primary: this node, its primary, or None when it follows an unknown node."""
        return self.me.primary if self.me.is_replica else self.me

    def siblings(self) -> list[Member]:
        """The other replicas of our primary."""
        primary = self.me.primary
        return [] if primary is None else [replica for replica in primary.replicas if not replica.myself]

    def shard(self) -> list[Member]:
        """The other members of our shard."""
        primary = self.my_primary
        if primary is None:
            return []
        return [member for member in (primary, *primary.replicas) if not member.myself]

    def make_primary(self, member: Member) -> None:
        if member.primary is not None and not member.myself:
            member.migrate_to = True
        self.follow(member, None)
        member.is_replica, member.is_primary = False, True

    def make_replica(self, member: Member, primary: Member | None) -> None:
        """Turn a member without slots into a replica; `primary` is None for a node we do not know."""
        assert not member.slots
        assert primary is not member
        if member.myself:
            self.given = NO_SLOTS  # our data comes from the primary from now on
            self.leaving.clear()
            if primary is None or primary.shard_id != member.shard_id:
                self.whole = ""
                self.taken.clear()
        member.is_primary, member.is_replica = False, True
        member.migrate_to = False
        self.follow(member, primary)

    def follow(self, member: Member, primary: Member | None) -> None:
        """Set a member's primary, updating both ends of the relation."""
        self._replica_count += (primary is not None) - (member.primary is not None)
        if member.primary is not None:
            member.primary.replicas.remove(member)
            if not member.primary.replicas:
                member.primary.migrate_to = False
        member.primary = primary
        if primary is not None:
            primary.replicas.append(member)
            primary.migrate_to = True

    def set_shard(self, member: Member, shard_id: str) -> bool:
        """Give a member's whole shard one id; returns whether anything changed."""
        primary = member.primary or member
        changed = False
        for one in (primary, *primary.replicas):
            changed |= one.shard_id != shard_id
            one.shard_id = shard_id
        return changed

    # slots

    def assign(self, slots: SlotSet, owner: Member | None) -> None:
        """Assign slots to `owner` (None: unassign them), regardless of their current owner.

        A member that gets slots of ours is assumed to have their keys, unless they are marked as importing:
        see `keep`.
        """
        if not slots:
            return
        if owner is self.me:
            self.given = self.given - slots
        elif owner is not None:
            if ours := self.me.slots & slots:
                self.given = self.given | (ours - slots_of(self.importing))
            _take_away(self.leaving, slots)
        if self.taken and owner is not None and owner is not self.my_primary:
            _take_away(self.taken, slots, [peer for peer in self.taken if not same_shard(peer, owner)])
        for holder, held in self.owners_of(slots):
            holder.slots = holder.slots - held
            if not holder.slots:
                self._slot_owners.remove(holder)
        if self.unclaimed:
            self.unclaimed = self.unclaimed - slots
        self.assigned = self.assigned - slots
        if owner is not None:
            if not owner.slots:
                owner.migrate_to |= self._replica_count > 0
                self._slot_owners.append(owner)
            owner.slots = owner.slots | slots
            self.assigned = self.assigned | slots
        if self._owners is not None:
            for first, last in slots.ranges():
                self._owners[first : last + 1] = [owner] * (last + 1 - first)

    def owners_of(self, slots: SlotSet) -> list[tuple[Member, SlotSet]]:
        """The members that own any of `slots`, each with its part."""
        found: list[tuple[Member, SlotSet]] = []
        slots = slots & self.assigned
        while slots:
            owner = self.owner(slots.last())
            assert owner is not None
            found.append((owner, owner.slots & slots))
            slots = slots - owner.slots
        return found[::-1]

    def owner(self, slot: int) -> Member | None:
        return self.owners()[slot]

    def owners(self) -> list[Member | None]:
        """The owner by slot number; built on first use. The caller must not modify it."""
        if self._owners is None:
            owners: list[Member | None] = [None] * SLOT_COUNT
            for member in self._slot_owners:
                for first, last in member.slots.ranges():
                    owners[first : last + 1] = [member] * (last + 1 - first)
            self._owners = owners
        return self._owners

    def import_from(self, slot: int, peer: Member) -> None:
        """Mark the slot as importing from `peer`; its keys here no longer count as stale."""
        self.importing[slot] = peer
        self.given = self.given - SlotSet([slot])

    def keep(self, slots: SlotSet) -> None:
        """Keep the keys of these slots: others own the slots now, but may not have the keys."""
        self.given = self.given - slots

    def give_up(self, slots: SlotSet) -> SlotSet:
        """Mark as given, and return, those of these slots that others serve and that are not coming to us."""
        ours = self.me.slots | slots_of(self.importing) | SlotSet.joined(self.taken.values())
        stale = (slots & self.assigned) - self.unclaimed - ours
        self.given = self.given | stale
        return stale

    def leave_to(self, slots: SlotSet, peer: Member) -> None:
        """Record that an atomic migration starts to copy these slots' keys to `peer`."""
        self.leaving[peer] = self.leaving.get(peer, NO_SLOTS) | slots

    def stay(self, slots: SlotSet) -> None:
        """Record that the atomic migration of these slots has ended."""
        _take_away(self.leaving, slots)

    def take_from(self, slots: SlotSet, peer: Member) -> None:
        """Record that our shard has received these slots from `peer`, with their keys."""
        self.settle_taken(slots)
        self.taken[peer] = self.taken.get(peer, NO_SLOTS) | slots

    def settle_taken(self, slots: SlotSet, peer: Member | None = None) -> None:
        """Drop slots from `taken`: `peer` (None: every peer) knows of the move, or we have given them up."""
        _take_away(self.taken, slots, None if peer is None else [peer])

    def close_slots(self) -> None:
        """End every migration and import of ours."""
        self.migrating.clear()
        self.importing.clear()

    @property
    def size(self) -> int:
        """How many primaries serve slots."""
        return len(self._slot_owners)

    # majorities

    @property
    def voter_set(self) -> VoterSet:
        return self._voter_set

    @voter_set.setter
    def voter_set(self, voter_set: VoterSet) -> None:
        """Enter a stage, in which nothing has been promised or accepted yet. Records need named voters."""
        if not voter_set.current:
            self.records, self.registers = {}, {}
        self._voter_set, self.voters_tag = voter_set, voter_set.tag
        self.has_named_voters = bool(voter_set.named)
        self.promised, self.accepted = 0, None
        for member in self._order:
            self._set_vote(member)

    def _set_vote(self, member: Member) -> None:
        if member.node_id in self._voter_set.named:
            member.named_vote = True
        else:
            member.named_vote = None if PRIMARIES in self._voter_set.sets else False

    def merge_registers(self, registers: Iterable[Register]) -> None:
        for each in registers:
            self.registers[each.shard] = each.merged(self.registers.get(each.shard, each))

    def is_other_stage(self, tag: int) -> bool:
        """Whether a header's `voters_tag` names a stage other than ours."""
        return tag not in (self.voters_tag, 0)

    def voters(self) -> Sequence[Member]:
        """The members that count in a majority. A named voter may be missing: we have not met it yet."""
        if not self.has_named_voters:
            return self._slot_owners
        members = (each for ids in self._voter_set.sets for each in self.members_of(ids))
        return [each for each in dict.fromkeys(members) if each.votes]

    def members_of(self, voters: frozenset[NodeId]) -> Sequence[Member]:
        """The known members of one of `VoterSet.sets`. Until there are slots, all stand in for PRIMARIES."""
        if voters:
            return [self.members[node] for node in sorted(voters) if node in self.members]
        return self._slot_owners or [self.me, *self.others()]

    def quorum_of(self, voters: frozenset[NodeId]) -> int:
        return len(voters or self.members_of(voters)) // 2 + 1

    def is_majority_of(self, voters: frozenset[NodeId], nodes: Collection[NodeId]) -> bool:
        ids = voters or [each.node_id for each in self.members_of(voters)]
        return sum(node in nodes for node in ids) >= self.quorum_of(voters)

    @property
    def quorum(self) -> int:
        """The size of a majority of the current voters. A joint stage may need more nodes."""
        return len(self._voter_set.current or self._slot_owners) // 2 + 1

    def is_majority(self, voters: Collection[NodeId]) -> bool:
        """Whether these nodes, which were voters when they spoke, may decide for the cluster."""
        if self.has_named_voters:
            return all(self.is_majority_of(ids, voters) for ids in self._voter_set.sets)
        return len(voters) >= self.quorum

    def is_majority_with_us(self, nodes: Collection[NodeId]) -> bool:
        """Whether the present voters among these nodes and ourselves are a majority."""
        return len(nodes) + 1 >= self.quorum and self.is_majority(
            {each.node_id for each in self.voters() if each.myself or each.node_id in nodes}
        )

    def is_alone_without(self, missed: Iterable[Member]) -> bool:
        """Whether a node that cannot reach these members has lost the majority."""
        lost = {member.node_id for member in missed if member.votes}
        if lost and self.has_named_voters:
            return not self.is_majority(
                self._voter_set.named.union(each.node_id for each in self.voters()) - lost
            )
        return bool(lost) and self.size - len(lost) < self.quorum

    # epochs

    def greatest_epoch(self) -> int:
        return max([self.current_epoch, *[member.config_epoch for member in self._order]])

    # forgotten nodes

    def is_forgotten(self, node_id: NodeId, now_ms: int) -> bool:
        until_ms = self.forgotten.get(node_id)
        if until_ms is None:
            return False
        if until_ms <= now_ms:
            del self.forgotten[node_id]
            return False
        return True

    def drop_old_forgotten(self, now_ms: int) -> None:
        for node_id in [name for name, until_ms in self.forgotten.items() if until_ms <= now_ms]:
            del self.forgotten[node_id]

    def check(self) -> None:
        """Assert that all views agree; for tests and the simulator."""
        assert self.members[self.me.node_id] is self.me
        assert set(self._order) == set(self.members.values())
        ownership: list[object] = [*self._slot_owners, self.assigned]
        for member in self._order:
            ownership += (member.slots, member.is_primary, member.is_replica)
        if ownership != self._checked:
            self._check_ownership()
            self._checked = ownership
        for name, member in self.members.items():
            assert name == member.node_id
            assert not (member.pfail and member.failed)
            for replica in member.replicas:
                assert replica.primary is member
            assert member.primary is None or member in member.primary.replicas
        assert self._replica_count == sum(member.primary is not None for member in self._order)
        assert not self.unclaimed or not self.unclaimed - self.assigned
        assert not self.given or not self.given & (self.me.slots | slots_of(self.importing))
        assert all([*self.leaving.values(), *self.taken.values()])
        assert not SlotSet.joined(self.leaving.values()) - self.me.slots
        SlotSet.joined(self.taken.values())  # asserts that no slot comes from two members

    def _check_ownership(self) -> None:
        owners = [member for member in self._order if member.slots]
        assert SlotSet.joined(member.slots for member in owners) == self.assigned
        for member in owners:
            assert not member.is_replica, f"{member.node_id} is a replica with slots"
        assert len(self._slot_owners) == sum(member.is_primary for member in owners)
        assert set(self._slot_owners) == set(owners)


def _take_away(
    slots_by_peer: dict[Member, SlotSet], slots: SlotSet, peers: list[Member] | None = None
) -> None:
    """Remove slots from the sets of the given peers, or of all peers."""
    for peer in list(slots_by_peer) if peers is None else peers:
        if left := slots_by_peer[peer] - slots:
            slots_by_peer[peer] = left
        else:
            del slots_by_peer[peer]


def slots_of(open_slots: Iterable[int]) -> SlotSet:
    """A SlotSet of the given slot numbers; costs nothing when there are none."""
    numbers = list(open_slots)
    return SlotSet(numbers) if numbers else NO_SLOTS
