"""Explains a node's state: who considers it failed and since when, and what blocks a replica's election.

Failure is a matter of opinion. A node suspects (PFAIL) any node that does not answer its pings within the
node timeout; Shoal does so sooner if the node's machine refuses connections or has gone dark.
The voters are the primaries with slots, unless the cluster names others. Once most of them
agree, one of them declares FAIL, and all nodes follow. A replica of a failed primary then asks for votes,
unless its own state forbids it. A Shoal node says why it waits. For other servers, and before a failure, this
module checks Redis's conditions one by one, using the replica's figures.

Source: the Redis cluster specification, "Failure detection" and "Replica election and promotion".
"""

from collections.abc import Iterator, Mapping

from ctl.explain.plan.slot import Explanation, Statement
from ctl.health.plan.findings.finding import count, names, role
from ctl.health.plan.findings.streams import stream_error
from ctl.inspection import Inspection
from ctl.roles.plan.failover import override_option, possible_loss
from ctl.snapshot import ClusterSnapshot, Member, NodeLine, NodeView, VoterSet, lag_bytes, majority_of
from ctl.text import shortened
from gossip.bus.silence import VOTERS_MS
from gossip.durable.pace import SLOW_MS

DEFAULT_NODE_TIMEOUT_MS = 15_000
DEFAULT_VALIDITY_FACTOR = 10
DEFAULT_PING_PERIOD_S = 10
_DOWN_REASONS = {
    "minority": "it is cut off from the majority of the voters",
    "paused": "it was paused, and waits for a majority to confirm it",
    "rejoining": "it has just returned, and waits to learn whether it was replaced",
    "empty": "it has restarted, and waits for its replicas, which may have newer data",
    "disputed": "another node has its ID",
}
_DOWN_RULES = {
    "minority": "a primary stops after cluster-machine-timeout if a replica's machine is silent too, and"
    " else after cluster-node-timeout",
    "rejoining": "it serves once all nodes have answered it, or 2 to 5 s after a majority has",
    "empty": "it waits for up to cluster-node-timeout, or twice that without data"
    " (replica-refuse-empty-primary)",
}


def explain_node(
    inspection: Inspection, member: Member, reports: Mapping[str, int], successor: Member | None = None
) -> Explanation:
    """Explains a node's state.

    `reports` has the result of CLUSTER COUNT-FAILURE-REPORTS for `member`, by the queried node's id.
    `successor` has taken over its slots.
    """
    statements = [*_identity(inspection, member), *_answering(member)]
    statements += _dark_machine(inspection, member)
    statements += _opinions(inspection, member, reports)
    statements += _own_state(inspection.snapshot, member)
    statements += _refused_writes(member)
    statements += _shard_events(inspection, member)
    if member.is_primary:
        statements += _succession(inspection, member, successor)
    else:
        statements += _replica(inspection, member)
    facts: dict[str, str | int | None] = {
        "id": member.node_id,
        "role": role(member),
        "failed_by": len(member.failed_by),
        "suspected_by": len(member.suspected_by),
        "majority": _majority(inspection),
        "epoch": member.line.config_epoch,
    }
    return Explanation("node", member.name, tuple(statements), facts)


def _identity(inspection: Inspection, member: Member) -> Iterator[Statement]:
    source = "its own report" if member.view else "the other nodes' reports"
    evidence: tuple[str, ...] = (f"node id {member.node_id}", f"{source} (CLUSTER NODES)")
    if member in inspection.snapshot.witnesses:
        yield Statement(f"{member.name} is a witness: it votes, and holds no data.", evidence)
        return
    if member.node_id in inspection.snapshot.named_voters:
        evidence += ("it is a named voter",)
    if member.is_primary:
        what = f"a primary with {count(len(member.line.slots), 'slot')}"
        slots = f" ({shortened(member.line.slots, 3)})" if member.line.slots else ""
        epoch = f" and config epoch {member.line.config_epoch}"
        yield Statement(f"{member.name} is {what}{slots}{epoch}.", evidence)
        return
    primary = inspection.snapshot.member(member.line.primary_id or "")
    whose = primary.name if primary else f"{(member.line.primary_id or '')[:8]}, which no node knows"
    yield Statement(f"{member.name} is a replica of {whose}.", evidence)


def _answering(member: Member) -> Iterator[Statement]:
    if member.view is None:
        yield Statement("It does not answer ctl.", (member.reason or "it has no address",), "bad")
        return
    info = member.view.info
    up = f"up for {info['uptime_in_seconds']} s" if "uptime_in_seconds" in info else "it answered"
    yield Statement("It answers ctl.", (up,), "good")
    if info.get("loading") == "1":
        evidence = f"loading:1, {info.get('loading_loaded_perc', '?')} % read"
        yield Statement("It is loading its data and refuses commands until it is done.", (evidence,), "bad")


def _dark_machine(inspection: Inspection, member: Member) -> Iterator[Statement]:
    if seen_by := [
        each
        for each in inspection.snapshot.members
        if each.view and member.node_id in each.view.cluster_info.get("cluster_dark_nodes", "")
    ]:
        timeout_ms = inspection.facts_of(seen_by[0]).number("cluster-machine-timeout")
        limit = "cluster-machine-timeout" + (f" ({timeout_ms} ms)" if timeout_ms else "")
        evidence = (
            f"such silence is suspected {VOTERS_MS / 1000:g} s after {limit}",
            "raise that on all nodes if the network or the hypervisor only pauses",
        )
        text = f"Its machine does not answer {names(seen_by)}: it is off, or the network between them is cut."
        yield Statement(text, evidence, "bad")


def _opinions(inspection: Inspection, member: Member, reports: Mapping[str, int]) -> Iterator[Statement]:
    snapshot, majority = inspection.snapshot, _majority(inspection)
    voters = {voter.node_id for voter in snapshot.voters}
    views = [view for view in snapshot.views if view.myself.node_id != member.node_id]
    about = [(view, line) for view in views for line in view.others if line.node_id == member.node_id]
    evidence = [_opinion(inspection, view, line) for view, line in about if _flag(line) or not line.link_up]
    counted = [
        f"{_name(inspection, node_id)} counts {count(number, 'failure report')}"
        for node_id, number in reports.items()
        if number
    ]
    number = len(_voters(snapshot))
    who = (
        f"{number} nodes are voters" if snapshot.named_voters else f"{count(number, 'primary', 'has')} slots"
    )
    asked = f"{who}, so a majority is {majority}"
    if member.failed_by:
        consider = "considers" if len(member.failed_by) == 1 else "consider"
        text = f"It is FAIL: {len(member.failed_by)} of {count(len(views), 'node')} {consider} it failed."
        yield Statement(text, (*evidence, *counted, asked), "bad")
        if member.reachable:
            yield Statement(
                "It still answers ctl: its bus port is unreachable, or it has just come back.",
                (f"bus port {member.line.bus_port}",),
            )
    elif member.suspected_by:
        accusing = len(member.suspected_by & voters)
        text = (
            f"It is suspected (PFAIL) by {count(len(member.suspected_by), 'node')}, {accusing} of them with a"
            f" vote; it becomes FAIL when {count(majority, 'voter', 'agrees')}."
        )
        yield Statement(text, (*evidence, *counted, asked), "bad")
    else:
        links = sum(1 for _, line in about if line.link_up)
        yet = "" if member.reachable else " yet"
        linked = f"{links} of {count(len(views), 'node')} {'has' if links == 1 else 'have'} a link to it"
        if not member.reachable:
            evidence.append("a process that hangs is suspected only after cluster-node-timeout")
        text = f"No node considers it failed{yet}. {linked}."
        yield Statement(text, tuple(evidence), "good" if links == len(views) else "plain")
    if strangers := [view for view in views if member.node_id not in {line.node_id for line in view.lines}]:
        unknown = ", ".join(str(view.address) for view in strangers)
        yield Statement(f"It is not known to {unknown}.", ("`ctl cluster fix` introduces them",), "bad")


def _opinion(inspection: Inspection, view: NodeView, line: NodeLine) -> str:
    """Describes one node's view of another: `10.0.0.1:7000 says fail, last pong 12.3 s ago, no link`."""
    parts = [f"{view.address} says {_flag(line)}" if _flag(line) else f"{view.address} considers it healthy"]
    now_ms = inspection.facts_of(view).now_ms
    if now_ms is not None and line.pong_received_ms:
        parts.append(f"last pong {(now_ms - line.pong_received_ms) / 1000:,.1f} s ago")
    if now_ms is not None and line.ping_sent_ms:
        parts.append(f"a ping unanswered for {(now_ms - line.ping_sent_ms) / 1000:,.1f} s")
    outgoing = [link for link in inspection.facts_of(view).links or () if link.node_id == line.node_id]
    if not line.link_up:
        parts.append("no link")
    elif outgoing and (queued := max(link.queued_bytes for link in outgoing)):
        parts.append(f"{queued:,} bytes queued on its link")
    return ", ".join(parts)


def _flag(line: NodeLine) -> str:
    return "FAIL" if line.failed else "PFAIL" if line.suspected else ""


def _own_state(snapshot: ClusterSnapshot, member: Member) -> Iterator[Statement]:
    """Why the node reports cluster_state:fail, by its own reason, or else judging from its view."""
    view = member.view
    if view is None or view.state_ok:
        return
    info = view.cluster_info
    up = {line.node_id for line in view.lines if not (line.failed or line.suspected)}
    voters, are_named = _electorate(view, up)
    reached = voters & up
    evidence = [
        f"{name}:{info[name]}"
        for name in (
            "cluster_slots_assigned",
            "cluster_slots_ok",
            "cluster_slots_pfail",
            "cluster_slots_fail",
        )
        if name in info
    ]
    needed, noun = majority_of(voters), "voter" if are_named else "primary"
    reason = info.get("cluster_down_reason", "")
    if len(reached) < needed:
        why = f"it reaches {len(reached)} of {count(len(voters), noun)}, and a majority is {needed}"
    elif member.is_primary and view.election_wait and reason != "minority":
        why = "its shard has not elected it since it restarted"
        evidence = [view.election_wait, *_recorded(view)]
        evidence += [
            f"{each.name} says: {each.view.election_wait}"
            for each in snapshot.replicas_of(member.node_id)
            if each.view and each.view.election_wait
        ]
    elif reason in _DOWN_REASONS:
        why, evidence = _DOWN_REASONS[reason], [f"cluster_down_reason:{reason}"]
    elif int(info.get("cluster_slots_assigned", "16384")) < 16384:
        why = "it knows no owner for some slots, and cluster-require-full-coverage is on"
    elif int(info.get("cluster_slots_fail", "0")):
        why = "a shard has had no primary for the node timeout, and cluster-require-full-coverage is on"
    else:
        why = "it has only just regained contact with the majority"
    if reason in _DOWN_RULES and member.line.slots and not (view.election_wait and reason != "minority"):
        evidence.append(_DOWN_RULES[reason])
    yield Statement(f"It refuses commands (cluster_state:fail): {why}.", tuple(evidence), "bad")


def _refused_writes(member: Member) -> Iterator[Statement]:
    if (view := member.view) and view.state_ok and member.is_primary and member.impairment:
        evidence = [f"confirming_replicas:{view.info.get('confirming_replicas', '?')}", *_recorded(view)]
        if view.minimum_copies:
            evidence.append(f"a write must be on {count(view.minimum_copies, 'node')}")
        text = "It refuses writes (NOREPLICAS): too few replicas acknowledge them."
        yield Statement(text, tuple(evidence), "bad")


def _shard_events(inspection: Inspection, member: Member) -> Iterator[Statement]:
    """The replacement of a restarted primary, and slow replicas, if they concern this node."""
    for other in inspection.snapshot.members:
        if (view := other.view) is None:
            continue
        outdated = view.cluster_info.get("cluster_outdated_primary")
        if outdated and member.node_id in (other.node_id, outdated):
            verb = "has taken" if other.is_primary else "is taking"
            yield Statement(
                f"{other.name} {verb} over from {_name(inspection, outdated)}, which had restarted.",
                ("the restarted node may have lacked data that its replica had",),
            )
        for slow in sorted(node for node in view.slow_replica_ids if member.node_id in (other.node_id, node)):
            effect = "writes still wait for it" if slow in view.in_sync_ids else "it has left the record"
            evidence = (
                f"{other.name} says that it keeps acknowledging over {SLOW_MS} ms after the other replicas",
                "check its disk and network; it returns when it keeps pace or is needed",
            )
            yield Statement(f"{_name(inspection, slow)} is slow, and {effect}.", evidence, "bad")


def _recorded(view: NodeView) -> tuple[str, ...]:
    """A line that lists the in-sync nodes, if the node's shard has a record."""
    known = [
        str(line.address or node[:8]) if (line := view.by_id.get(node)) else node[:8]
        for node in view.in_sync_ids
    ]
    return (f"in sync by the shard's record: {', '.join(sorted(known))}",) if known else ()


def _succession(inspection: Inspection, member: Member, successor: Member | None) -> Iterator[Statement]:
    """What happens to a primary's slots: which replica can take over, or why none does."""
    snapshot = inspection.snapshot
    replicas = snapshot.replicas_of(member.node_id)
    if not (member.failed_by or member.suspected_by or not member.reachable):
        if member.line.slots and not replicas:
            yield Statement("No node could take over: it has no replica.", (), "bad")
        for replica in replicas:
            obstacles = list(_obstacles(inspection, replica, member, failed=False))
            if obstacles:
                reasons = tuple(line for each in obstacles for line in (each.text, *each.evidence))
                yield Statement(f"{replica.name} could not take over now.", reasons, "bad")
            else:
                behind = lag_bytes(snapshot, replica)
                evidence = (f"{count(behind, 'byte')} behind",) if behind is not None else ()
                yield Statement(f"{replica.name} could take over.", evidence, "good")
        return
    if successor:
        shard = "both are in one shard (CLUSTER SHARDS)"
        yield Statement(f"It has no slots any more: {successor.name} has taken over.", (shard,), "good")
        return
    if not member.line.slots:
        yield Statement("It has no slots any more, or never had any, so no election is pending.")
        return
    if owner := _newer_owner(snapshot, member):
        text = f"{owner.name} has taken over. This node becomes its replica when it hears of that."
        yield Statement(text, (f"it has the same slots, with config epoch {owner.line.config_epoch}",))
        return
    if not member.failed_by:
        yield Statement("An election starts when it is FAIL.")
    if not replicas:
        others = "with cluster-require-full-coverage, the other shards stop after cluster-node-timeout"
        yield Statement("No node takes over: it has no replica.", (others,), "bad")
    for replica in replicas:
        yield from _candidacy(inspection, replica, member)


def _candidacy(inspection: Inspection, replica: Member, primary: Member) -> Iterator[Statement]:
    forced = f"`ctl cluster failover {replica.name} {override_option(replica)}` does it now"
    forced += f". {possible_loss(inspection.snapshot, replica)}"
    obstacles = list(_obstacles(inspection, replica, primary, failed=True))
    if (view := replica.view) and view.election_wait and (view.is_in_sync is not None or not obstacles):
        reasons = (*_recorded(view), f"start {primary.name} again if you can", forced)
        yield Statement(f"{replica.name} is not elected. It says: {view.election_wait}", reasons, "bad")
        return
    for obstacle in obstacles:
        yield Statement(f"{replica.name} is not elected: {obstacle.text}.", obstacle.evidence, "bad")
    if obstacles:
        return
    ahead = [
        other
        for other in inspection.snapshot.replicas_of(primary.node_id)
        if other.reachable and (other.replication_offset or 0) > (replica.replication_offset or 0)
    ]
    evidence = [f"replication offset {replica.replication_offset}"]
    if ahead:
        evidence.append(f"{names(ahead, 'has')} received more and will ask for votes first")
    timeout_ms = _timeout_ms(inspection, replica)
    if view and view.is_in_sync is None:
        evidence.append(f"a failed election is retried after {timeout_ms * 4 / 1000:g} s (4 × node timeout)")
    yield Statement(
        f"Nothing prevents {replica.name} from being elected. It may happen any moment.",
        (*evidence, forced),
    )


def _replica(inspection: Inspection, member: Member) -> Iterator[Statement]:
    primary = inspection.snapshot.member(member.line.primary_id or "")
    if member.view is not None:
        info = member.view.info
        down = info.get("master_link_down_since_seconds")
        evidence = [f"master_link_status:{info.get('master_link_status', '?')}"]
        if down is not None:
            evidence.append(f"master_link_down_since_seconds:{down}")
        behind = lag_bytes(inspection.snapshot, member)
        if behind is not None:
            evidence.append(f"{count(behind, 'byte')} behind its primary")
        bad = member.link_state == "down"
        text = f"Its replication link is {member.link_state}."
        yield Statement(
            text, tuple(evidence), "bad" if bad else "good" if member.link_state == "up" else "plain"
        )
    if primary is None:
        return
    if primary.failed_by and primary.line.slots:
        yield from _candidacy(inspection, member, primary)
        return
    for obstacle in _obstacles(inspection, member, primary, failed=False):
        text = f"It could not take the place of {primary.name} now: {obstacle.text}."
        yield Statement(text, obstacle.evidence, "bad")


def _obstacles(
    inspection: Inspection, replica: Member, primary: Member, *, failed: bool
) -> Iterator[Statement]:
    """What prevents `replica` from being elected to replace `primary`. `failed`: the primary is down now."""
    if replica.view is None:
        yield Statement("it does not answer", (replica.reason,) if replica.reason else ())
        return
    facts = inspection.facts_of(replica)
    if "nofailover" in replica.line.flags or _is_on(facts.config, "no-failover"):
        yield Statement("it is configured never to fail over", ("cluster-replica-no-failover yes",))
    if error := stream_error(replica):
        yield Statement("it lacks writes that it could not apply", (f"master_stream_error:{error}",))
    if failed:
        line = next((line for line in replica.view.lines if line.node_id == primary.node_id), None)
        if line is not None and not line.failed:
            flags = ",".join(sorted(line.flags))
            yield Statement(f"it does not see {primary.name} as FAIL", (f"flags that it sees: {flags}",))
    if replica.view.is_in_sync is None:
        yield from _stale(inspection, replica)
    elif not replica.view.is_in_sync:
        yield Statement("it is not in sync, and may lack confirmed writes", _recorded(replica.view))
    lines = replica.view.lines
    up = {line.node_id for line in lines if not (line.failed or line.suspected) and line.link_up}
    if not failed:
        up.discard(primary.node_id)
    voters, are_named = _electorate(replica.view, up)
    if len(voters & up) < majority_of(voters):
        down = voters - up
        lost = [str(line.address or line.node_id[:8]) for line in lines if line.node_id in down]
        who = "named voters" if are_named else "primaries with slots"
        yield Statement(
            f"it could get {count(len(voters & up), 'vote')} of the {majority_of(voters)} that are needed",
            (f"{who}: {len(voters)}", f"cannot vote for it: {', '.join(lost)}"),
        )


def _stale(inspection: Inspection, replica: Member) -> Iterator[Statement]:
    """Checks the age of the replica's data against cluster-replica-validity-factor."""
    assert replica.view is not None
    info, facts = replica.view.info, inspection.facts_of(replica)
    down = info.get("master_link_down_since_seconds", "0")
    if info.get("master_link_status") == "up":
        return
    if down.startswith("-"):
        yield Statement(
            "it has never had a link to its primary, so its data is of unknown age",
            (f"master_link_down_since_seconds:{down}",),
        )
        return
    factor = _factor(facts.config)
    if not factor:
        return
    timeout_ms = _timeout_ms(inspection, replica)
    period_s = facts.number("repl-ping-replica-period") or DEFAULT_PING_PERIOD_S
    limit_ms = factor * timeout_ms + period_s * 1000
    age_ms = max(0, int(down) * 1000 - timeout_ms) if down.isdecimal() else 0
    if age_ms > limit_ms:
        yield Statement(
            f"its data is {age_ms / 1000:g} s old, and the limit is {limit_ms / 1000:g} s",
            (
                f"master_link_down_since_seconds:{down}, less the node timeout",
                f"allowed: cluster-replica-validity-factor {factor} × cluster-node-timeout {timeout_ms} ms"
                f" + repl-ping-replica-period {period_s} s",
                "0 for that factor allows any age",
            ),
        )


def _factor(config: Mapping[str, str] | None) -> int:
    text = _directive(config, "validity-factor")
    return int(text) if text.isdecimal() else DEFAULT_VALIDITY_FACTOR


def _is_on(config: Mapping[str, str] | None, ending: str) -> bool:
    return _directive(config, ending) == "yes"


def _directive(config: Mapping[str, str] | None, ending: str) -> str:
    """The value of cluster-replica-<ending>, which older servers call cluster-slave-<ending>."""
    known = config or {}
    return known.get(f"cluster-replica-{ending}", known.get(f"cluster-slave-{ending}", ""))


def _timeout_ms(inspection: Inspection, member: Member) -> int:
    return inspection.facts_of(member).number("cluster-node-timeout") or DEFAULT_NODE_TIMEOUT_MS


def _majority(inspection: Inspection) -> int:
    return majority_of(_voters(inspection.snapshot))


def _voters(snapshot: ClusterSnapshot) -> frozenset[str]:
    replaced = {
        each.node_id for each in snapshot.slot_owners if each.failed_by and _newer_owner(snapshot, each)
    }
    return snapshot.electorates[0] - (replaced - snapshot.named_voters)


def _newer_owner(snapshot: ClusterSnapshot, member: Member) -> Member | None:
    """The node that has replaced a primary which still claims its slots, as one that is cut off does."""
    newer = (each for each in snapshot.slot_owners if each.line.config_epoch > member.line.config_epoch)
    return next((each for each in newer if not member.line.slots - each.line.slots), None)


def _electorate(view: NodeView, up: set[str]) -> tuple[frozenset[str], bool]:
    """The voters in a node's view, and whether they are named. During a change, the weaker group."""
    voter_set = view.voter_set or VoterSet()
    voters = min(voter_set.electorates(view.owners()), key=lambda ids: len(ids & up) - majority_of(ids))
    return voters, voter_set.is_named


def _name(inspection: Inspection, node_id: str) -> str:
    member = inspection.snapshot.member(node_id)
    return member.name if member else node_id[:8]
