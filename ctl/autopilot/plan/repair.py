"""Rules that restore redundancy and membership. Each yields one decision for every problem that it finds."""

from collections.abc import Iterator

from ctl.autopilot.plan.decision import Blocked, Proposal, Wait
from ctl.autopilot.plan.health import is_working, took_place_of
from ctl.autopilot.plan.spares import Candidate, attach, no_spare, reliable, removal, shortage, spares
from ctl.autopilot.plan.survey import PATIENCE_S, Shard, Survey
from ctl.changes.plan.change import Join, Leave, Start, Stop
from ctl.membership.plan.create import why_not_empty
from ctl.membership.plan.placement import best_replica
from ctl.repair.plan.addresses import may_be_copy, rejoin_step
from ctl.repair.plan.repairs import Meet
from ctl.roles.plan.failover import restart_loses_keys
from ctl.snapshot import Member, NodeView
from ctl.text import count, listed, slots_named

SYNCS_MAX = 2
"""No replica is added while this many full syncs are in progress."""
SEE_CHECK = "`ctl cluster check` has the details."


def restart_stopped(survey: Survey) -> Iterator[Proposal]:
    """Starts local nodes again. A primary's replica takes over first, since it may have more data."""
    snapshot = survey.snapshot
    can_elect = snapshot.is_majority(member.node_id for member in snapshot.members if member.healthy)
    members = {member.address: member for member in snapshot.members}
    for address in survey.observation.stopped:
        member = members.get(address)
        if member and member.line.slots and can_elect:
            has_successor = any(replica.healthy for replica in snapshot.replicas_of(member.node_id))
            if has_successor and not survey.has_lasted(PATIENCE_S, "unhealthy", member):
                continue
        if member and restart_loses_keys(snapshot, member):
            mode = "--force" if can_elect else "--takeover"
            yield Blocked(
                f"{address} is not restarted, because its replica would copy its old data",
                f"Promote the replica first: `ctl cluster failover {address} {mode}`.",
            )
            continue
        yield survey.act(f"start {address}", f"the process of {address} is not running", [Start(address)])


def rejoin_moved(survey: Survey) -> Iterator[Proposal]:
    """Tells members each other's new addresses. If all have moved, none can find another by itself."""
    if step := rejoin_step(survey.inspection):
        reason = f"the cluster has an old address of {count(len(step.nodes), 'member')}"
        yield survey.act("rejoin the members that have moved", reason, [step])


def introduce(survey: Survey) -> Iterator[Proposal]:
    """Finishes an interrupted join: all healthy members must know each other."""
    members = {m.node_id: m.view for m in survey.snapshot.members if m.healthy and m.view and m.view.others}
    if any(members.keys() - view.by_id.keys() for view in members.values()):
        members = {node: view for node, view in members.items() if not may_be_copy(survey.snapshot, view)}
    unknown = {node: members.keys() - view.by_id.keys() for node, view in members.items()}
    for node in sorted(filter(unknown.get, unknown), key=lambda node: -len(unknown[node])):
        address = members[node].address
        reason = f"{address} does not know {count(len(unknown[node]), 'other member')}"
        if any(member.node_id == node and member.is_primary for member in survey.unassigned):
            yield survey.act(f"finish joining {address}", reason, [Join(node, address)])
        else:
            yield survey.act(f"introduce {address}", reason, (Meet(node, to) for to in sorted(unknown[node])))


def add_replicas(survey: Survey) -> Iterator[Proposal]:
    """Gives a replica to each shard that lacks one, beginning with the smallest."""
    is_shrinking = survey.spec.shards is not None and survey.spec.shards < len(survey.shards)

    def is_short(shard: Shard) -> bool:
        if is_shrinking and not shard.absent and len(shard.replicas) >= max(shard.required, 1):
            return False  # the drained nodes will be its further replicas
        expected = sum(member not in survey.lost for member in shard.absent)
        return shard.primary.healthy and len(shard.replicas) + expected < shard.wanted

    short = list(filter(is_short, survey.shards))
    syncing = [m.name for m in survey.snapshot.replicas if m.healthy and m.link_state == "syncing"]
    if short and len(syncing) >= SYNCS_MAX:
        yield Wait(f"{_need(survey, short[0])}, but {listed(syncing, 'is')} still synchronising")
        return
    candidates = _replica_candidates(survey) if short else []
    while short:
        layout = [shard.locations for shard in short]
        preferred = _preferred(survey, candidates)
        choice, at = best_replica(layout, [each.location for each in preferred]) if preferred else (0, 0)
        shard = short.pop(at)
        if preferred and shortage(survey, preferred[choice], shard):
            preferred = _preferred(survey, [each for each in candidates if not shortage(survey, each, shard)])
            choice = best_replica([layout[at]], [each.location for each in preferred])[0] if preferred else 0
        if preferred:
            yield attach(survey, preferred[choice], shard, _need(survey, shard))
        elif any(
            s.primary.healthy and len(s.replicas) > s.wanted >= survey.in_sync(s.replicas)
            for s in survey.shards
        ):
            yield Wait(
                f"{_need(survey, shard)}, and another shard's extra replica cannot leave yet", is_timed=True
            )
        else:
            too_small = [shortage(survey, each, shard) for each in candidates]
            yield no_spare(survey, _need(survey, shard), too_small)


def _replica_candidates(survey: Survey) -> list[Candidate]:
    members = survey.idle + [m for m in survey.unassigned if survey.spec.shards and not m.is_primary]
    for shard in survey.shards:
        if shard.primary.healthy and survey.in_sync(shard.replicas) > shard.wanted:
            members += filter(is_working, shard.replicas)
    return [*map(Candidate.of, members), *spares(survey)]


def _preferred(survey: Survey, candidates: list[Candidate]) -> list[Candidate]:
    """The first kind that is on offer: members and emptied nodes, other running nodes, or new local ones."""

    def kind(each: Candidate) -> int:
        if each.view is None:
            return 2
        return 0 if each.member or any(took_place_of(each.view, member) for member in survey.lost) else 1

    candidates = reliable(survey, candidates)
    first = min(map(kind, candidates), default=0)
    return [each for each in candidates if kind(each) == first]


def _need(survey: Survey, shard: Shard) -> str:
    cause = next((f"{survey.lost[member]}, so " for member in shard.absent if member in survey.lost), "")
    return f"{cause}{shard.name} has {len(shard.replicas)} of {count(shard.wanted, 'replica')}"


def forget_lost(survey: Survey) -> Iterator[Proposal]:
    """Removes each lost member once its shard is whole without it, and has caught up."""
    if survey.snapshot.uncovered:  # any of them may have the only copy of those slots
        return
    shard_of = {member: shard for shard in survey.shards for member in shard.absent}
    targets = {node for owner in survey.snapshot.slot_owners for node in owner.line.migrating.values()}
    for member, why in survey.lost.items():
        if member.node_id in targets and member not in shard_of:  # only it has the keys that have moved
            continue
        shard, followers = shard_of.get(member), survey.snapshot.replicas_of(member.node_id)
        if member.line.slots or member in survey.witnesses or set(followers) - set(survey.unassigned):
            continue
        if shard and not (shard.primary.healthy and len(shard.replicas) >= shard.wanted):
            continue
        if shard and survey.in_sync(shard.replicas) < shard.wanted:
            yield Wait(
                f"{member.name} stays a member until the replicas of {shard.primary.name} are in sync",
                is_timed=True,
            )
        else:
            reason = f"{why}, and {'its shard is complete again' if shard else 'no shard needs it'}"
            yield survey.act(f"forget {member.name}", reason, removal(survey, [*followers, member]))


def finish_removals(survey: Survey) -> Iterator[Proposal]:
    """Cleans up after nodes that have been reset but not forgotten, or forgotten but not reset or deleted."""
    for member in survey.idle:
        if member.view and not member.view.others:
            reason = f"{member.name} has been reset, but other nodes still list it"
            yield survey.act(f"forget {member.name}", reason, removal(survey, [member]))
    for view in survey.observation.outsiders:
        if _is_redundant(survey, view):
            reason = f"{view.address} was removed from the cluster, but still acts as a member"
            yield survey.act(f"reset {view.address}", reason, [Leave(view.myself.node_id, view.address)])


def _is_redundant(survey: Survey, view: NodeView) -> bool:
    """Whether this outsider is a former member that has no keys, or only a copy of a healthy shard's."""
    if view.myself.slots or survey.snapshot.identities.isdisjoint(view.by_id):
        return False
    primary = survey.snapshot.member(view.myself.primary_id or "")
    is_linked = view.info.get("master_link_status") == "up"
    return not view.key_count or bool(primary and primary.healthy and is_linked)


def delete_unused(survey: Survey) -> Iterator[Proposal]:
    """Deletes the empty local nodes that are neither members nor declared."""
    observation = survey.observation
    declared = (*(observation.pool if survey.spec.nodes else ()), *observation.witnesses)
    for view in observation.outsiders:
        if view.address in observation.own and view.address not in declared and not why_not_empty(view):
            reason = f"the local node {view.address} is empty, and no shard needs it"
            yield survey.act(f"delete {view.address}", reason, [Stop(view.address, remove=True)])


def report_outages(survey: Survey) -> Iterator[Proposal]:
    """Reports slots that nobody serves. The remedies may lose writes, so they are left to an operator."""
    if uncovered := survey.snapshot.uncovered:
        hint = "Bring their node back, or give up their keys: `ctl cluster fix`."
        yield survey.escalated(f"{slots_named(uncovered, 'has')} no owner", hint, "disputed")
    for shard in survey.shards:
        if survey.is_absent(primary := shard.primary):
            remedy = f"failover {primary.name} --force" if shard.replicas else f"fix --forget {primary.name}"
            yield survey.escalated(
                f"the primary {primary.name} is down, and no replica has taken over",
                f"Bring it back, or accept the loss of writes: `ctl cluster {remedy}`.",
                "down",
                primary,
            )


def report_members(survey: Survey) -> Iterator[Proposal]:
    """Reports the members that do not work, and are not lost either."""
    for member in survey.snapshot.members:
        if member in survey.lost:
            continue
        if not is_working(member) or survey.has_lasted(0, "unlinked", member):
            yield from _report_member(survey, member)
        elif survey.has_lasted(0, "stray-keys", member):
            yield survey.escalated(f"{member.name} has keys, but no slots", SEE_CHECK, "stray-keys", member)
    required = max((shard.required for shard in survey.shards), default=0)
    if survey.spec.replicas is not None and survey.spec.replicas < required:
        yield Blocked(
            f"writes need {count(required, 'replica')}, but the file declares {survey.spec.replicas}",
            "Raise `replicas`, or lower min-replicas-to-acknowledge and min-replicas-to-write.",
        )


def _report_member(survey: Survey, member: Member) -> Iterator[Proposal]:
    primary = survey.snapshot.member(member.line.primary_id or "")
    if survey.is_absent(member):
        grace_s = survey.spec.grace_period_s
        yield Wait(
            f"{member.name} is down, and has a grace period of {grace_s:g} s to come back", is_timed=True
        )
    elif not member.reachable:
        reason = (
            f"{member.name} does not answer ({member.reason}), but the cluster has not marked it as failed"
        )
        yield survey.escalated(reason, "Check the route to it, and the password.", "unhealthy", member)
    elif not member.healthy:
        reason = f"{member.name} answers, but some nodes mark it as failed"
        yield survey.escalated(reason, SEE_CHECK, "unhealthy", member)
    elif not (primary and primary.line.slots and not primary.healthy):
        yield Wait(f"{member.name} is not in sync with its primary yet")
