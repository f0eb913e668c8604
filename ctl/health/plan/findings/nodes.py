"""Nodes: whether they answer, know each other, and are connected."""

from collections.abc import Iterator

from ctl.core.plan.bus_contact import Silence, bus_address, describe, grouped, remedy
from ctl.core.plan.engines import MISREAD, clash
from ctl.health.plan.findings.finding import FIX, Finding, Severity, count, names, role
from ctl.health.plan.findings.streams import stream_error
from ctl.health.plan.findings.voters import removal
from ctl.inspection import Inspection
from ctl.repair.plan.addresses import may_be_copy, new_address, rejoin_step
from ctl.repair.plan.addresses import moved as moved
from ctl.roles.plan.failover import best_replica, failover_name, override_option, possible_loss
from ctl.roles.plan.voters import is_gone, lost_majority
from ctl.slots.plan import one_shard, unsharded
from ctl.snapshot import ClusterSnapshot, Member, NodeView


def failed_nodes(inspection: Inspection) -> Iterator[Finding]:
    """A node that is down is an error, except a primary without slots: its failover has finished."""
    snapshot = inspection.snapshot
    is_stuck = bool(lost_majority(snapshot))
    for member in snapshot.members:
        severity: Severity = "warning" if member.is_primary and not member.line.slots else "error"
        if member.failed_by:
            explanation, action = _if_failed(snapshot, member, is_stuck=is_stuck)
            if _may_be_overridden(snapshot, member):
                explanation += " If --takeover or --force replaced it as a voter, it must never run again."
            accusers = count(len(member.failed_by), "node")
            yield Finding(
                severity,
                "failed",
                f"{member.name} ({role(member)}) is considered failed by {accusers}"
                + (f": {member.reason}" if member.reason else ""),
                explanation,
                (member.node_id,),
                action,
                member.line.slots,
            )
        elif member.address is None:
            yield Finding(
                "error",
                "no-address",
                f"no node knows the address of {member.name} ({role(member)})",
                "The other nodes cannot reach it until it connects to one of them.",
                (member.node_id,),
                f"Restart it, or: {FIX} --forget {member.node_id[:8]}",
            )
        elif not member.reachable:
            yield Finding(
                severity,
                "unreachable",
                f"{member.name} ({role(member)}) does not answer: {member.reason}",
                _why_not_failed(snapshot, member, is_stuck=is_stuck),
                (member.node_id,),
                f"ctl cluster explain --node {member.name}",
            )
        elif member.suspected_by:
            yield Finding(
                "warning",
                "suspected",
                f"{member.name} ({role(member)}) is suspected by {count(len(member.suspected_by), 'node')}",
                "It does not answer pings on its bus port. It is marked as failed when a majority of "
                "the voters agrees.",
                (member.node_id,),
                f"ctl cluster explain --node {member.name}",
            )


def _why_not_failed(snapshot: ClusterSnapshot, member: Member, *, is_stuck: bool) -> str:
    if not is_gone(snapshot, member):
        return "The other nodes do not consider it failed. ctl may have no route to it."
    if is_stuck:
        return "The other nodes have lost it too, but no majority is left to mark it as failed."
    return "Other nodes have lost it too. It is marked as failed when a majority of the voters agrees."


def _may_be_overridden(snapshot: ClusterSnapshot, member: Member) -> bool:
    """Whether the voters have changed, and it is one of enough lost nodes to be a majority of former ones."""
    lost = {each.node_id for each in snapshot.members if not each.reachable} - snapshot.named_voters
    return snapshot.voter_set.version > 1 and member.node_id in lost and len(lost) > 1


def _if_failed(snapshot: ClusterSnapshot, member: Member, *, is_stuck: bool) -> tuple[str, str]:
    """The explanation and the action for a failed member. `is_stuck`: no majority is left."""
    forget = f"{FIX} --forget {member.name}"
    if member.reachable:
        return (
            "It answers ctl. The others clear the mark when they hear it on the cluster bus. A primary "
            "with slots must serve again first; Redis and Valkey wait twice the node timeout.",
            f"ctl cluster explain --node {member.name}",
        )
    if not member.line.slots:
        remove = forget if is_stuck else removal(snapshot, [member])
        return "It serves no slots.", f"Restart it. Only if it will never return: {remove}"
    able = [replica for replica in snapshot.replicas_of(member.node_id) if replica.healthy]
    if able and is_stuck:
        return "No majority is left to elect its replica.", f"ctl cluster explain --node {member.name}"
    if able and all(stream_error(replica) for replica in able):
        return (
            "Its replica lacks writes that it could not apply, so it does not take over by itself.",
            f"Restart it, or accept the loss of those writes: ctl cluster failover {able[0].name} --force",
        )
    best = best_replica(snapshot, member) if able else None
    if best and best.view and best.view.wants_record:
        return (
            f"{best.name} says: {best.view.election_wait}"
            if best.view.election_wait
            else "An election is due.",
            f"Restart it. Only if it will never return: ctl cluster failover {best.name} "
            f"{override_option(best)}. {possible_loss(snapshot, best)}",
        )
    if best:
        return (
            "Its replica should take over by itself. To see why it has not: ctl cluster explain --node "
            f"{member.name}",
            f"ctl cluster failover {failover_name(snapshot, member)} --force",
        )
    return (
        "No replica can take over, so its slots are unavailable until it is back.",
        f"Restart it. If it will never return: {forget} --cover-uncovered (its keys are lost)",
    )


def refused_addresses(inspection: Inspection) -> Iterator[Finding]:
    """Unreachable seeds that are in no view. For a local cluster, every node in its record is a seed."""
    snapshot = inspection.snapshot
    known = {member.address for member in snapshot.members}
    for address, reason in snapshot.unreachable.items():
        if address not in known:
            yield Finding(
                "info",
                "not-a-member",
                f"{address} does not answer ({reason}), and no node of the cluster knows it",
                "It was forgotten or never joined, but SHOAL_ADDR or the command line still names it. "
                "Remove it there, or from the DNS name that resolves to it.",
            )


def states(inspection: Inspection) -> Iterator[Finding]:
    failing = [member for member in inspection.snapshot.members if member.view and not member.view.state_ok]
    if failing:
        waiting = [each for each in failing if each.is_primary and each.view and each.view.election_wait]
        first = (waiting or failing)[0]
        yield Finding(
            "error",
            "state-fail",
            f"{names(failing)} say{'s' if len(failing) == 1 else ''} cluster_state:fail",
            f"Its shard has not elected {first.name} again. It says: {first.view.election_wait}"
            if waiting and first.view
            else "Commands are refused: slots have no owner, or no majority of the voters can be reached.",
            tuple(member.node_id for member in failing),
            f"ctl cluster explain --node {first.name}",
        )
    for view in inspection.snapshot.views:
        if view.info.get("loading") == "1":
            yield Finding(
                "warning",
                "loading",
                f"{view.address} is loading its data set",
                "It refuses most commands until that is done.",
                (view.myself.node_id,),
            )


def membership(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    for view in snapshot.views:
        missing = strangers(snapshot, view)
        if missing:
            yield Finding(
                "error",
                "stranger",
                f"{view.address} does not know {names(missing)}",
                "It ignores them in votes and does not redirect clients to them.",
                (view.myself.node_id,),
                FIX
                if any(member.reachable for member in missing)
                else f"Make every node forget the one that left: {FIX} --forget {missing[0].name}",
            )


def strangers(snapshot: ClusterSnapshot, view: NodeView) -> list[Member]:
    """Members that this view does not know."""
    known = {line.node_id for line in view.lines if not line.in_handshake}
    return [member for member in snapshot.members if member.node_id not in known]


def old_addresses(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    lost = {
        member.node_id
        for view in snapshot.views
        if (members := moved(inspection, view)) and not may_be_copy(snapshot, view)
        for member in members
    }
    found = [
        member
        for member in snapshot.members
        if member.view and (member.node_id in lost or new_address(inspection, member.view))
        if not may_be_copy(snapshot, member.view)
    ]
    if not found:
        return
    lines = (line for view in snapshot.views if (line := view.by_id.get(found[0].node_id)))
    current = {*snapshot.heard_at(found[0].node_id), found[0].address, None}
    old = next((line.address for line in lines if line.address not in current), None)
    is_complete = all(member.reachable or snapshot.heard_at(member.node_id) for member in snapshot.members)
    yield Finding(
        "error",
        "moved",
        f"{names(found, 'has')} moved" + (f"{', the first' * (len(found) > 1)} from {old}" if old else ""),
        "Clients are sent to old addresses, and nodes that have all moved cannot find each other.",
        tuple(member.node_id for member in found),
        FIX
        if is_complete or rejoin_step(inspection)
        else f"Give the new addresses of all nodes: {FIX} --addr HOST:PORT,HOST:PORT,...",
    )


def bus_links(inspection: Inspection) -> Iterator[Finding]:
    """Reports broken bus links between nodes that answer ctl. The others get a separate finding."""
    snapshot, silences = inspection.snapshot, list[Silence]()
    views = {view.myself.node_id: view for view in snapshot.views if not view.copy_of}
    for view in [*views.values()]:
        if not all(map(view.hears, view.others)) and may_be_copy(snapshot, view):
            del views[view.myself.node_id]
            original = min(snapshot.heard_at(view.myself.node_id) - {view.ip_address})
            yield Finding(
                "warning",
                "bus-link",
                f"{view.address} may be a copy of {original}, where other nodes hear its ID",
                "It gets no answer from them. Do not open a firewall for a copy.",
                (view.myself.node_id,),
                f"If it is the same node: ctl cluster check --addr {original}",
            )
    for view in views.values():
        lines = [line for line in view.others if line.node_id in views and view.is_unanswered(line)]
        lost = {member.node_id for member in moved(inspection, view)} if lines else set()
        silences += [
            Silence(view, views[line.node_id], address)
            for line in lines
            if line.node_id not in lost and not line.in_handshake
            if (address := bus_address(line) or bus_address(views[line.node_id].myself))
        ]
    for group in grouped(silences):
        yield Finding(
            "warning",
            "bus-link",
            describe(group),
            "Unless a node has just started, the address is blocked or wrong. Such nodes suspect each other.",
            tuple(dict.fromkeys(view.myself.node_id for each in group for view in each[:2])),
            remedy(group),
        )


def clashing_servers(inspection: Inspection) -> Iterator[Finding]:
    members = [member for member in inspection.snapshot.members if member.server]
    if (found := clash(member.server for member in members)) is not None:
        yield Finding(
            "error",
            "clashing-servers",
            f"{' and '.join(found)} are in one cluster",
            f"{MISREAD}.",
            tuple(member.node_id for member in members if member.server in found),
            "Remove the nodes of one of the two kinds.",
        )


def unsharded_disagreement(inspection: Inspection) -> Iterator[Finding]:
    if members := unsharded.lacking(inspection.snapshot):
        yield Finding(
            "error",
            "unsharded-disagreement",
            f"{names(members, 'lacks')} unsharded databases that other nodes have",
            f"Such a node cannot serve their keys, not even after a failover. {unsharded.WHY}.",
            tuple(member.node_id for member in members),
            "Remove these nodes, or give all the same cluster-databases and cluster-unsharded-databases.",
        )


def one_shard_disagreement(inspection: Inspection) -> Iterator[Finding]:
    snapshot, name = inspection.snapshot, one_shard.ONE_SHARD
    having = [member for member in snapshot.members if member.view and member.view.has_one_shard]
    if having and sum(bool(member.line.slots) for member in snapshot.primaries) > 1:
        yield Finding(
            "warning",
            "one-shard-disagreement",
            f"{names(having, 'has')} {name}, but the cluster has several shards",
            "The directive has no effect, so requests across slots are refused.",
            tuple(member.node_id for member in having),
            f"ctl cluster set-config {name} no",
        )
    elif members := one_shard.lacking(snapshot):
        yield Finding(
            "warning",
            "one-shard-disagreement",
            f"{names(members, 'lacks')} {name}, which other nodes have",
            "Such a node refuses requests across slots, on its proxy port and once it is the primary.",
            tuple(member.node_id for member in members),
            f"Run `ctl cluster set-config {name} yes`, or `no`. Redis and Valkey have no such directive.",
        )


def handshakes(inspection: Inspection) -> Iterator[Finding]:
    for view in inspection.snapshot.views:
        for line in view.others:
            if line.in_handshake:
                yield Finding(
                    "info",
                    "handshake",
                    f"{view.address} is in a handshake with {line.address or line.node_id[:8]}",
                    "CLUSTER MEET introduced them. The handshake times out if there is no answer.",
                    (view.myself.node_id,),
                )
