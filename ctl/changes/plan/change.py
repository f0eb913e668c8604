"""A change to an existing cluster: steps that can be shown, written to a file, run, resumed and undone.

A `Change` refers to nodes by id, since addresses and roles change. It carries the `Roster` it was planned
for, so that a later run can check that the cluster is still the same. Steps run in order, and each is
idempotent: it first checks whether the cluster already has the desired state. An interrupted step is
therefore finished by running it again, and undone by running the step that `undo_of` returns.

The order of steps is part of the plan: a node joins before it gets slots, and is forgotten only once it has
none.
"""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from ctl.access.plan.passwords import AddPassword, AwaitLogins, DropPasswords, PasswordStep
from ctl.core.plan.steps import PlanError
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Meet, Rejoin
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import SlotSet


@dataclass(frozen=True, slots=True)
class Move:
    """Moves `slots` and their keys from `source` to `target`. `keys` and `size_bytes`: estimates, or None."""

    kind: ClassVar[str] = "move"
    source: str
    target: str
    slots: SlotSet
    keys: int | None = None
    size_bytes: int | None = None

    @property
    def key_bytes(self) -> float:
        """The mean size of a key; 0 if unknown."""
        return (self.size_bytes or 0) / (self.keys or 1)


@dataclass(frozen=True, slots=True)
class Start:
    """Starts the local cluster's node at `address`, creating the node if it does not exist.

    The node gets the other nodes' settings and ACL users, except the users in `without`. A new node is in
    the availability zone `zone`, if that is given.
    """

    kind: ClassVar[str] = "start"
    address: Address
    without: tuple[str, ...] = ()
    zone: str = ""


@dataclass(frozen=True, slots=True)
class Stop:
    """Stops the local cluster's node at `address`. With `remove`, also deletes its files and record."""

    kind: ClassVar[str] = "stop"
    address: Address
    remove: bool


@dataclass(frozen=True, slots=True)
class CopyUsers:
    """Gives the node at `address` the other nodes' ACL `users`. `added` are those that it lacked entirely."""

    kind: ClassVar[str] = "equip"
    address: Address
    users: tuple[str, ...]
    added: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Join:
    """The node at `address` becomes a member. `node` is its id; empty if it is yet to get one."""

    kind: ClassVar[str] = "join"
    node: str
    address: Address


@dataclass(frozen=True, slots=True)
class Leave:
    """All members forget `node`. If `node` is reachable, it forgets them too (a soft reset).

    With `stop`, the local cluster's node is stopped first. After a reset it would answer CLUSTERDOWN to its
    remaining clients, whereas a closed connection sends them to another node.
    """

    kind: ClassVar[str] = "leave"
    node: str
    address: Address | None
    stop: bool = False


@dataclass(frozen=True, slots=True)
class Attach:
    """Makes `node` a replica of `primary`. If its id was not known yet, `address` identifies the node.

    `former` is its previous primary; None if it was a primary without slots.
    """

    kind: ClassVar[str] = "attach"
    node: str
    address: Address | None
    primary: str
    former: str | None


@dataclass(frozen=True, slots=True)
class Failover:
    """Promotes the replica `node` by a planned failover, which loses no write. A rollback leaves it so."""

    kind: ClassVar[str] = "failover"
    node: str


@dataclass(frozen=True, slots=True)
class SetVoters:
    """Names the `voters` in place of the `former` ones. No ids stand for Redis's rule.

    The node at `address` votes too; it was not running when the plan was made, so its id was not known.
    """

    kind: ClassVar[str] = "voters"
    voters: tuple[str, ...]
    former: tuple[str, ...]
    address: Address | None = None


@dataclass(frozen=True, slots=True)
class Configure:
    """Sets directives to `values` on all nodes in `before`, which holds the previous values by node id.

    With `rewrite`, CONFIG REWRITE follows. For requirepass, a journal also has the `passwords` that each
    node's default user had, as ACL rules.
    """

    kind: ClassVar[str] = "configure"
    values: Mapping[str, str]
    before: Mapping[str, Mapping[str, str]]
    rewrite: bool
    passwords: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Pause:
    """Stops for the operator: `reached` describes the state, `to_do` their task. `resume` continues after."""

    kind: ClassVar[str] = "pause"
    reached: str
    to_do: str


@dataclass(frozen=True, slots=True)
class TrialStart:
    """Starts the command `server` beside the cluster as a test, with the settings of `nodes` and the data of
    their shards. `name` is the server's name and version; empty if it reported none.
    """

    kind: ClassVar[str] = "trial"
    server: tuple[str, ...]
    name: str
    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Restart:
    """Restarts `node`. Either ctl starts the command `server` instead of `former`, or the shell command
    `command` does the restart.

    `before` and `after` are server names and versions, such as `redis 7.0.15`. `after` is empty if unknown.
    """

    kind: ClassVar[str] = "restart"
    node: str
    server: tuple[str, ...]
    former: tuple[str, ...]
    command: str
    before: str
    after: str


type Step = (
    Move
    | Start
    | Stop
    | CopyUsers
    | Join
    | Leave
    | Attach
    | Failover
    | SetVoters
    | Configure
    | Pause
    | TrialStart
    | Restart
    | AssignSlots
    | BumpEpoch
    | Meet
    | Rejoin
    | PasswordStep
)


@dataclass(frozen=True, slots=True)
class PlannedNode:
    """A member as recorded in a plan. `primary` is None for a primary."""

    node: str
    address: str
    primary: str | None
    slots: SlotSet


@dataclass(frozen=True)
class Roster:
    """The roles and slots of all members, and the ids of the named voters.

    Addresses may change, so they are only used in messages.
    """

    seats: tuple[PlannedNode, ...]
    voters: tuple[str, ...] = ()

    @classmethod
    def of(cls, snapshot: ClusterSnapshot) -> Roster:
        seats = (PlannedNode(m.node_id, m.name, m.line.primary_id, m.line.slots) for m in snapshot.members)
        return cls(tuple(sorted(seats, key=lambda seat: seat.node)), tuple(sorted(snapshot.named_voters)))

    @property
    def fingerprint(self) -> str:
        """A hash of the members' ids, roles and slots, and of the named voters."""
        lines = [f"{seat.node} {seat.primary or '-'} {seat.slots}" for seat in self.seats]
        return hashlib.sha256("\n".join([*lines, *self.voters]).encode()).hexdigest()

    def name(self, node: str) -> str:
        """A node's address, for messages."""
        seat = self.seat(node)
        return seat.address if seat else node[:8]

    def seat(self, node: str) -> PlannedNode | None:
        return next((seat for seat in self.seats if seat.node == node), None)

    def primary_of(self, node: str) -> str:
        """The id of the node's primary, or its own id if it has none."""
        seat = self.seat(node)
        return (seat.primary or seat.node) if seat else node

    def shard_of(self, node: str) -> frozenset[str]:
        """The ids of the node, its primary, and that primary's replicas."""
        head = self.primary_of(node)
        return frozenset(each.node for each in self.seats if head in (each.node, each.primary)) | {node}

    def knows(self, snapshot: ClusterSnapshot) -> bool:
        """Whether `snapshot` is of the same cluster: at least one member of this roster is in it."""
        return not snapshot.identities.isdisjoint(seat.node for seat in self.seats)

    def difference(self, other: Roster) -> str | None:
        """A phrase for the first difference in `other`; None if there is none."""
        now = {seat.node: seat for seat in other.seats}
        for seat in self.seats:
            found = now.pop(seat.node, None)
            if found is None:
                return f"{seat.address} is no longer a member"
            if found.primary != seat.primary:
                if found.primary is None:
                    return f"{seat.address} is a primary now"
                return f"{seat.address} is a replica of {other.name(found.primary)} now"
            if found.slots != seat.slots:
                gained, lost = found.slots - seat.slots, seat.slots - found.slots
                phrases = [_slots(gained, "more")] * bool(gained) + [_slots(lost, "fewer")] * bool(lost)
                return f"{seat.address} has {' and '.join(phrases)}"
        if now:
            return f"{next(iter(now.values())).address} is a new member"
        return "it has other voters" if self.voters != other.voters else None


@dataclass(frozen=True)
class Change:
    """What `ctl cluster <verb>` is about to do. `risks` are sentences on possible harm and side effects.

    Without `atomic`, it was planned with --no-atomic.
    """

    verb: str
    title: str
    roster: Roster
    steps: tuple[Step, ...]
    risks: tuple[str, ...] = ()
    atomic: bool = True

    @property
    def moves(self) -> tuple[Move, ...]:
        return tuple(step for step in self.steps if isinstance(step, Move))

    @property
    def restarts(self) -> tuple[Restart, ...]:
        return tuple(step for step in self.steps if isinstance(step, Restart))

    def waits_at(self, numbers: Iterable[int]) -> bool:
        """Whether any of these steps waits for clients, which may take hours."""
        return any(isinstance(self.steps[number], AwaitLogins | Pause) for number in numbers)

    @property
    def slot_count(self) -> int:
        return sum(len(move.slots) for move in self.moves)

    @property
    def keys(self) -> int | None:
        """The number of keys to move; None if it is unknown for any move."""
        return _sum([move.keys for move in self.moves])

    @property
    def size_bytes(self) -> int | None:
        return _sum([move.size_bytes for move in self.moves])


def _slots(slots: SlotSet, what: str) -> str:
    return f"{len(slots)} slot{'s' if len(slots) > 1 else ''} {what}"


def _sum(numbers: list[int | None]) -> int | None:
    known = [number for number in numbers if number is not None]
    return sum(known) if len(known) == len(numbers) else None


def undo_of(step: Step) -> Step | None:
    """The step that reverses `step`; None if undoing the steps around it is enough.

    Raises PlanError if it cannot be undone, as after a node was forgotten or a process stopped.
    """
    match step:
        case Move():
            return Move(step.target, step.source, step.slots, step.keys, step.size_bytes)
        case Start():
            return Stop(step.address, remove=True)
        case Join():
            return Leave(step.node, step.address)
        case Attach():
            # A node that was not a replica before has just joined, and undoing the join removes it.
            former = step.former
            return Attach(step.node, step.address, former, step.primary) if former else None
        case SetVoters():
            return SetVoters(step.former, step.voters)
        case Configure() | CopyUsers() | AddPassword() | DropPasswords():
            return step
        case Failover() | TrialStart() | AwaitLogins() | Pause():
            return None
        case Restart():
            return Restart(step.node, step.former, step.server, step.command, step.after, step.before)
        case AssignSlots() | BumpEpoch() | Meet() | Rejoin():
            raise PlanError(
                "a repair cannot be undone: that would break the cluster again",
                "`ctl cluster resume` finishes it.",
            )
        case Leave() | Stop():
            raise PlanError(
                "this cannot be undone any more: a node has been removed",
                "`ctl cluster resume` finishes it; `ctl cluster add-node` brings a node back.",
            )


def is_lasting(step: Step) -> bool:
    """Whether the step has a lasting effect: one that can be undone, or that forces the change to finish."""
    try:
        return undo_of(step) is not None
    except PlanError:
        return True


def with_successors(change: Change, snapshot: ClusterSnapshot) -> Roster:
    """The roster, plus the replicas that joined after the plan and have taken over at an end of a move.

    Such a node belongs to the one shard that has no slots now, and that could have had all of its slots.
    """
    roster = change.roster
    ends = {node for move in change.moves for node in (move.source, move.target)}
    reach = {end: seat.slots if (seat := roster.seat(end)) else SlotSet() for end in ends}
    for move in change.moves:
        reach[move.target] |= move.slots
    owners = {owner.node_id for owner in snapshot.slot_owners}
    vacant = [end for end in ends if owners.isdisjoint(roster.shard_of(end))]
    seats = list(roster.seats)
    for new in (m for m in snapshot.slot_owners if m.node_id not in ends and not roster.seat(m.node_id)):
        former = [end for end in vacant if not new.line.slots - reach[end]]
        if len(former) == 1:
            seats.append(PlannedNode(new.node_id, new.name, former[0], SlotSet()))
    return Roster(tuple(seats), roster.voters)


def check_current(change: Change, snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if the plan was made for another cluster, or the cluster has changed since."""
    if not change.roster.knows(snapshot):
        raise PlanError(
            "this plan was made for another cluster: none of its nodes is a member of this one",
            "Name the right one with --addr or --dir.",
        )
    now = Roster.of(snapshot)
    if now.fingerprint != change.roster.fingerprint:
        raise PlanError(
            f"the cluster has changed since the plan was made: {change.roster.difference(now)}",
            "Nothing was done. Make a new plan.",
        )
