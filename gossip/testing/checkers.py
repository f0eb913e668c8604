"""What must hold in every run of the simulator.

Always (`Safety`):
    a voter gives one vote per epoch, even across crashes and restarts
    a vote is never sent before it is on disk, safe from a power failure
    a candidate's epoch is on disk before it asks for votes, so that it never reuses it after a restart
    no two nodes own one slot under the same config epoch, as long as all epochs come from elections
    each node's own views agree (`ClusterState.check`)

After the faults are over and time has passed (`unsettled`):
    every slot has one owner, all nodes agree on members, roles, owners, epochs and voters, nobody is
    suspected, no two primaries have one config epoch, and every node says the cluster is ok

Source: the Redis cluster specification, "Replica election and promotion" and "Hash slots configuration
propagation".
"""

import re
from collections.abc import Iterator, Sequence

from gossip.core import Core
from gossip.member import Member
from gossip.messages import AuthAck, AuthRequest, Message, NodeId
from gossip.slots import SLOT_COUNT, SlotSet

CHECKED_MAX = 50_000
"""How many members one sample checks, summed over all nodes. More than 223 nodes take turns."""

_epochs = re.compile(rb"\nvars currentEpoch (\d+) .*lastVoteEpoch (\d+)\n").match


class InvariantError(AssertionError):
    """The core broke a rule of the protocol."""


class Safety:
    """Rules that hold at all times; `about_to_send` checks every message except heartbeats before it is sent.

    `epochs_are_elected` says that no node takes an epoch without a majority. Only then does the rule of one
    owner per config epoch apply.
    """

    def __init__(self) -> None:
        self.epochs_are_elected = True
        self._votes: dict[tuple[int, int], int] = {}
        self._turn = 0

    def about_to_send(self, sender: int, receiver: int, message: Message, durable: bytes | None) -> None:
        """Check a message before it is sent.

        Nodes are numbers here; `durable` is the nodes.conf that a power failure would leave the sender.

        Raises InvariantError.
        """
        if isinstance(message, AuthAck):
            epoch = message.header.current_epoch
            earlier = self._votes.setdefault((sender, epoch), receiver)
            if earlier != receiver:
                raise InvariantError(f"{sender} votes for {receiver} and {earlier} in epoch {epoch}")
            _, on_disk = _epochs_in(durable)
            if on_disk < epoch:
                raise InvariantError(f"{sender} sends a vote of epoch {epoch} with {on_disk} on disk")
        elif isinstance(message, AuthRequest):
            epoch = message.header.current_epoch
            on_disk, _ = _epochs_in(durable)
            if on_disk < epoch:
                raise InvariantError(f"{sender} asks for votes in epoch {epoch} with {on_disk} on disk")

    def sample(self, cores: Sequence[Core]) -> None:
        """Check all running nodes at one moment. Raises InvariantError, or the state's AssertionError."""
        claims: dict[int, list[tuple[NodeId, SlotSet]]] = {}
        for _ in range(min(len(cores), CHECKED_MAX // max(len(cores), 1))):
            self._turn += 1
            cores[self._turn % len(cores)].state.check()
        for core in cores:
            me = core.state.me
            if not (self.epochs_are_elected and me.is_primary and me.slots):
                continue
            for other, slots in claims.setdefault(me.config_epoch, []):
                if slots & me.slots:
                    raise InvariantError(
                        f"{me.node_id} and {other} own slots {slots & me.slots} in epoch {me.config_epoch}"
                    )
            claims[me.config_epoch].append((me.node_id, me.slots))


def _epochs_in(conf: bytes | None) -> tuple[int, int]:
    """The current epoch and that of the last vote in a nodes.conf; reads only their line."""
    found = conf and _epochs(conf, conf.rfind(b"\nvars currentEpoch "))
    return (int(found[1]), int(found[2])) if found else (0, 0)


def unsettled(cores: Sequence[Core]) -> str | None:
    """The first difference from a settled cluster, or None. All cores must run and reach each other."""
    return next(_differences(cores), None)


def _differences(cores: Sequence[Core]) -> Iterator[str]:
    by_name = {core.state.me.node_id: core for core in cores}
    owned = SlotSet()
    epochs: dict[int, NodeId] = {}
    for name, core in by_name.items():
        me = core.state.me
        if owned & me.slots:
            yield f"slots {owned & me.slots} of {name} have another owner"
        owned |= me.slots
        if me.is_primary:
            if me.config_epoch in epochs:
                yield f"{name} and {epochs[me.config_epoch]} have config epoch {me.config_epoch}"
            epochs[me.config_epoch] = name
    if len(owned) != SLOT_COUNT:
        yield f"slots {SlotSet.all() - owned} have no owner"
    for name, core in by_name.items():
        if not core.ok:
            yield f"{name} says the cluster is not ok"
        if core.next_voters is not None:
            yield f"{name} is still changing the voters"
        if core.state.voter_set != cores[0].state.voter_set:
            yield f"{name} has other voters than {cores[0].state.me.node_id}"
        known = {member.node_id for member in core.state.members.values() if not member.handshake}
        if known != by_name.keys():
            missing, extra = by_name.keys() - known, known - by_name.keys()
            yield f"{name} misses {sorted(missing)} and has {sorted(extra)} too many"
            continue
        for other in by_name.values():
            difference = _misjudged(core.state.members[other.state.me.node_id], other.state.me)
            if difference:
                yield f"{name} thinks that {other.state.me.node_id} {difference}"


def _misjudged(seen: Member, real: Member) -> str | None:
    """How another node's view of a node differs from that node's own."""
    if seen.unreachable:
        return "is down"
    if (seen.is_primary, seen.is_replica) != (real.is_primary, real.is_replica):
        return "is " + ("a primary" if seen.is_primary else "a replica")
    if seen.slots != real.slots:
        return f"owns {seen.slots or 'nothing'}"
    primaries = [one.primary.node_id if one.primary else None for one in (seen, real)]
    if primaries[0] != primaries[1]:
        return f"follows {primaries[0]}"
    if real.is_primary and seen.config_epoch != real.config_epoch:
        return f"has config epoch {seen.config_epoch}"
    return None
