"""The plan of a drill: which nodes it targets, for how long, and what the risks are.

Pure: built from a snapshot before anything happens, then shown and confirmed. A drill is a rehearsal, so it
needs a healthy cluster; an unhealthy one already has a real emergency.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.only_copy import may_have_data_file
from ctl.core.plan.steps import PlanError
from ctl.drill.plan.redundancy import Shape, require_expendable
from ctl.errors import UsageError
from ctl.health.plan.findings.finding import names
from ctl.node_names import split_names
from ctl.restarts.plan.rolling import (
    outages,
    require_fit_replicas,
    require_health,
    require_settled_slots,
    restart_order,
    without_replica,
)
from ctl.roles.plan.durable import is_durable
from ctl.roles.plan.failover import find_one
from ctl.snapshot import FEW_NODES, ClusterSnapshot, Member, role_of
from ctl.text import count, listed

Kind = Literal["kill", "pause", "partition", "restart-rolling", "replace-nodes", "slow-disk"]
TIMEOUTS = 2.5  # default duration of a fault, in node timeouts: enough for detection, plus a margin
SHORTEST_S = 3.0
SLOW_DISK_S = 10.0


@dataclass(frozen=True)
class DrillSummary:
    """What a report needs of a `Drill`, with nodes by name."""

    kind: Kind
    title: str
    victims: tuple[str, ...]
    sides: tuple[tuple[str, ...], ...]
    patience: str
    majority: int | None
    out_of_reach: tuple[str, ...]

    @property
    def is_rolling(self) -> bool:
        """Whether the drill takes one node after another, so that it has many failovers and no healing."""
        return self.kind in ("restart-rolling", "replace-nodes")


@dataclass(frozen=True)
class Drill:
    """The plan of a drill.

    `victims` get the fault, in this order. `sides` are the sides of a partition; other drills have one
    side with all nodes. `sync_delay_ms` is for slow-disk. With `by_sentinels`, sentinels rather than the
    nodes detect the failure and elect. `title` is a one-line summary.
    """

    kind: Kind
    title: str
    victims: tuple[Member, ...]
    sides: tuple[tuple[Member, ...], ...]
    duration_s: float
    risks: tuple[str, ...]
    sync_delay_ms: int = 0
    by_sentinels: bool = False
    lost_max: int | None = None  # acknowledged writes; None: replication is asynchronous
    majority: int | None = 0  # the index of the side with a majority of the voters; None if there is none
    details: tuple[str, ...] = ()  # sentences that are shown below the title
    autopilot: Spec | None = None  # set if the drill runs an autopilot of its own
    refuses_empty: bool = False  # see `plan_drill`

    def restarted_primaries(self, now: ClusterSnapshot) -> list[Member]:
        """The victims that are stopped while they own slots, as they are `now`.

        Raises PlanError if the plan did not show that for one of them.
        """

        def among(snapshot: ClusterSnapshot) -> list[Member]:
            ids = {each.node_id for each in self.victims}
            owners = [each for each in snapshot.members if each.node_id in ids and each.line.slots]
            return owners if self.kind == "kill" else without_replica(snapshot, owners)

        planned = {each.node_id for each in among(self.snapshot)}
        for member in (found := among(now)):
            if member.node_id not in planned:
                raise PlanError(
                    f"the shard of {member.name} has changed since the plan", "No fault was injected."
                )
        return found

    def saved_first(self, now: ClusterSnapshot) -> list[Member]:
        """The victims whose shard depends on their snapshot. A command may kill one before its final save."""
        found = self.restarted_primaries(now)
        return [each for each in found if _returns_to_snapshot(now, each, refuses_empty=self.refuses_empty)]

    @property
    def snapshot(self) -> ClusterSnapshot:
        """The cluster when the drill was planned."""
        return ClusterSnapshot(tuple(member.view for side in self.sides for member in side if member.view))

    @property
    def patience(self) -> str:
        """The name of the timeout after which a silent node is suspected."""
        return "down-after-milliseconds" if self.by_sentinels else "node timeout"

    @property
    def out_of_reach(self) -> frozenset[str]:
        """The names of the nodes that the others lose contact with for a while, and then replace."""
        if self.kind in ("kill", "pause"):
            return frozenset(member.name for member in self.victims)
        if self.kind == "partition" and self.majority is not None:
            return frozenset(
                member.name for at, side in enumerate(self.sides) if at != self.majority for member in side
            )
        return frozenset()

    @property
    def outline(self) -> DrillSummary:
        victims = tuple(member.name for member in self.victims)
        sides = tuple(tuple(member.name for member in side) for side in self.sides)
        out_of_reach = tuple(sorted(self.out_of_reach))
        return DrillSummary(self.kind, self.title, victims, sides, self.patience, self.majority, out_of_reach)


def plan_drill(
    snapshot: ClusterSnapshot,
    kind: Kind,
    *,
    nodes: Sequence[str] = (),
    sides: Sequence[str] = (),
    duration_s: float | None = None,
    node_timeout_ms: int = 15_000,
    sync_delay_ms: int = 0,
    by_sentinels: bool = False,
    refuses_empty: bool = False,
) -> Drill:
    """Plans a drill.

    `nodes` names the victims; without it they are chosen automatically. `refuses_empty` says that Shoal's
    replicas would not copy an empty primary. Raises PlanError, UsageError.
    """
    opts = duration_s, node_timeout_ms, sync_delay_ms
    drill = _plan(snapshot, kind, nodes, sides, *opts, by_sentinels=by_sentinels, refuses_empty=refuses_empty)
    require_fit_replicas(snapshot, drill.victims)
    return replace(drill, lost_max=0) if is_durable(snapshot) and not by_sentinels else drill


def _plan(
    snapshot: ClusterSnapshot,
    kind: Kind,
    nodes: Sequence[str],
    sides: Sequence[str],
    duration_s: float | None,
    node_timeout_ms: int,
    sync_delay_ms: int,
    *,
    by_sentinels: bool,
    refuses_empty: bool,
) -> Drill:
    require_health(snapshot, "A drill needs a healthy cluster")
    lasts_s = duration_s if duration_s is not None else max(SHORTEST_S, TIMEOUTS * node_timeout_ms / 1000)
    named = [find_one(snapshot, name) for name in nodes]
    everybody = (snapshot.members,)
    if kind == "kill":
        victim = _one_primary(snapshot, named)
        if victim.line.importing and not victim.line.slots:  # no replica can take over from it
            require_settled_slots(snapshot)
        title = f"kill {victim.name}, and start it again after {lasts_s:g} s"
        fears = _fears(snapshot, victim, by_sentinels=by_sentinels)
        saved = (victim,) if _returns_to_snapshot(snapshot, victim, refuses_empty=refuses_empty) else ()
        fears += tuple(
            f"{each.name} has no AOF, so it is saved first; later writes may be lost." for each in saved
        )
        return Drill(
            kind,
            title,
            (victim,),
            everybody,
            lasts_s,
            fears,
            by_sentinels=by_sentinels,
            refuses_empty=refuses_empty,
        )
    if kind == "pause":
        victim = _one_primary(snapshot, named)
        title = f"pause {victim.name} for {lasts_s:g} s, then resume it"
        fears = _fears(snapshot, victim, by_sentinels=by_sentinels)
        drill = Drill(kind, title, (victim,), everybody, lasts_s, fears, by_sentinels=by_sentinels)
        if lasts_s * 1000 <= node_timeout_ms:
            raise UsageError(
                f"a pause of {lasts_s:g} s is not longer than the {drill.patience} ({node_timeout_ms} ms)",
                "Nothing would be noticed. Give a longer --duration.",
            )
        return drill
    if kind == "partition":
        return _partition(snapshot, sides, lasts_s)
    if kind == "restart-rolling":
        return _rolling(snapshot, named)
    if kind == "replace-nodes":
        return _replacement(snapshot, named)
    victims = tuple(named or [member for member in snapshot.primaries if member.line.slots][:1])
    lasts_s = duration_s if duration_s is not None else SLOW_DISK_S
    title = f"delay every sync on {names(victims)} by {sync_delay_ms} ms, for {lasts_s:g} s"
    spared = [each for each in victims if each.view and each.view.info.get("aof_enabled") == "0"]
    risks = (f"{names(spared, 'has')} no AOF, so this drill delays none of its writes.",) if spared else ()
    return Drill(kind, title, victims, everybody, lasts_s, risks, sync_delay_ms)


def _one_primary(snapshot: ClusterSnapshot, named: list[Member]) -> Member:
    """The named node, else the first primary with slots and a replica, else the first with slots."""
    if len(named) > 1:
        raise UsageError("this drill takes only one node", "Name one.")
    if named:
        return named[0]
    owners = [member for member in snapshot.primaries if member.line.slots]
    return next((each for each in owners if snapshot.replicas_of(each.node_id)), owners[0])


def _returns_to_snapshot(snapshot: ClusterSnapshot, victim: Member, *, refuses_empty: bool) -> bool:
    """Whether a kill can set the shard back to its last snapshot. A drill may end before the election.

    Shoal's replicas never copy an empty primary. They copy an older snapshot if they may not take over.
    """
    info = victim.view.info if victim.view else {}
    has_aof = info.get("aof_enabled") == "1" and info.get("aof_last_bgrewrite_status") != "err"
    if victim.view is None or has_aof:
        return False
    if not victim.view.key_count and info.get("number_of_libraries", "0") == "0":
        return False
    replicas = snapshot.replicas_of(victim.node_id)
    would_refuse = replicas and refuses_empty and all(each.server.startswith("shoal") for each in replicas)
    return bool(victim.line.slots) and (may_have_data_file(info) or not would_refuse)


_LOSS = "Writes that it acknowledged but had not sent to a replica are lost."


def _fears(snapshot: ClusterSnapshot, victim: Member, *, by_sentinels: bool) -> tuple[str, ...]:
    if not victim.is_primary or victim in snapshot.witnesses:
        return ()
    fears = [] if is_durable(snapshot) and not by_sentinels else [_LOSS]
    if not snapshot.replicas_of(victim.node_id):
        what = "all keys" if by_sentinels else "its slots"
        fears.append(f"{victim.name} has no replica: {what} are unavailable during the fault.")
        if len(snapshot.slot_owners) > 1:
            fears.append("With cluster-require-full-coverage, the other shards stop after the node timeout.")
    if not by_sentinels and not snapshot.is_majority(snapshot.identities - {victim.node_id}):
        fears.append("Without it no majority of primaries is left to elect a replica.")
    return tuple(fears)


def _partition(snapshot: ClusterSnapshot, texts: Sequence[str], lasts_s: float) -> Drill:
    """Plans a partition.

    A side is written `A,B`; `|` separates sides within one text. Unnamed nodes form one more side.
    """
    specs = [part for text in texts for part in split_names(text, "|")]
    sides = [_side(snapshot, spec) for spec in specs]
    if not sides:
        sides = [(_one_primary(snapshot, []),)]
    side_by_node: Mapping[str, int] = {}
    for side in sides:
        for member in side:
            if member.node_id in side_by_node:
                raise UsageError(f"{member.name} is named twice in --side")
            side_by_node = {**side_by_node, member.node_id: 1}
    rest = tuple(member for member in snapshot.members if member.node_id not in side_by_node)
    if rest:
        sides.append(rest)
    if len(sides) < 2:
        raise UsageError("a partition needs at least two sides", "Name one side; the rest form the other.")
    risks = []
    electing = (at for at, side in enumerate(sides) if snapshot.is_majority(m.node_id for m in side))
    majority = next(electing, None)
    for at, side in enumerate(sides):
        owners = [member for member in side if member.line.slots]
        if owners and at != majority and not is_durable(snapshot):
            risks.append(
                f"{names(owners, 'keeps')} acknowledging writes from clients on the same side until "
                "cluster-machine-timeout or, at the latest, the node timeout; these writes are lost if a "
                "replica on the other side is promoted."
            )
    if majority is None:
        voters = "voters" if snapshot.named_voters else "primaries"
        risks.append(f"No side has a majority of the {voters}: all stop serving within the node timeout.")
    text = " | ".join(", ".join(member.name for member in side) for side in sides)
    title = f"cut the network between {text}, for {lasts_s:g} s"
    victims = tuple(member for side in sides for member in side)
    return Drill("partition", title, victims, tuple(sides), lasts_s, tuple(risks), majority=majority)


def _side(snapshot: ClusterSnapshot, text: str) -> tuple[Member, ...]:
    found = tuple(find_one(snapshot, name) for name in split_names(text) if name)
    if not found:
        raise UsageError(f"{text!r} names no node", "A side is NODE,NODE,…")
    return found


def _rolling(snapshot: ClusterSnapshot, named: list[Member]) -> Drill:
    """Replicas first; then each primary, whose replica takes over before it is stopped."""
    victims = restart_order(snapshot, named)
    alone = without_replica(snapshot, victims)
    nodes = count(len(victims), "node")
    title = f"restart {nodes} one by one, replicas first, primaries after a graceful failover"
    return Drill("restart-rolling", title, tuple(victims), (snapshot.members,), 0.0, outages(alone))


def _replacement(snapshot: ClusterSnapshot, named: list[Member]) -> Drill:
    """Each primary goes before its replicas, so that a shard fails over as often as possible."""
    if twice := next((member for member in named if named.count(member) > 1), None):
        raise UsageError(f"{twice.name} is named twice")
    victims = tuple(named or snapshot.members)
    for member in victims:
        if role_of(snapshot, member) == "primary" and not member.line.slots:
            raise UsageError(
                f"{member.name} is a primary without slots, which the autopilot would not replace",
                f"Name the other nodes, or remove it: `ctl cluster remove-node {member.name}`.",
            )
        require_expendable(snapshot, member)
    order = listed((f"{each.name} ({role_of(snapshot, each)})" for each in victims), limit=FEW_NODES)
    details = (
        f"In this order: {order}.",
        f"After each, the drill waits until the cluster has its shape again: {Shape.of(snapshot)}.",
    )
    risks = ["The nodes are killed and their files are deleted. This cannot be undone: take a backup first."]
    if not is_durable(snapshot):
        risks.append("The cluster is not durable: each primary may lose the last writes of any client.")
    if any(each.server.startswith("redis") for each in victims):
        risks.append(
            "If a Redis primary returns empty before its failover, its replicas lose their data too."
        )
    if 1 in Shape.of(snapshot).replicas:
        risks.append("During its repair, a shard with one replica has only one copy of its data.")
    title = f"destroy {count(len(victims), 'node')} one by one, and let the autopilot replace each"
    return Drill("replace-nodes", title, victims, (snapshot.members,), 0.0, tuple(risks), details=details)


def outage_risks(drill: Drill, required: Mapping[str, int]) -> tuple[str, ...]:
    """A sentence about the shards that the fault leaves with fewer replicas than `required`."""
    snapshot = drill.snapshot

    def is_short(primary: Member) -> bool:
        nodes = {member.name for member in (primary, *snapshot.replicas_of(primary.node_id))}
        return 0 < len(nodes - drill.out_of_reach) <= required.get(primary.node_id, 0)

    short = [primary for primary in snapshot.slot_owners if is_short(primary)]
    effect = "writes to the shard are refused until the fault ends"
    return (f"{names(short, 'has')} too few replicas for this fault: {effect}.",) if short else ()


def refusal_risks(drill: Drill, required: Mapping[str, int]) -> tuple[str, ...]:
    """A sentence about the shards that a destroyed node leaves with fewer replicas than `required`."""
    snapshot = drill.snapshot
    affected = {member.line.primary_id or member.node_id for member in drill.victims}
    short = [
        primary
        for primary in snapshot.slot_owners
        if primary.node_id in affected
        and len(snapshot.replicas_of(primary.node_id)) <= required.get(primary.node_id, 0)
    ]
    effect = "writes are refused (NOREPLICAS) while a node of the shard is being replaced"
    return (f"{names(short, 'has')} no spare replica: {effect}.",) if short else ()
