"""Rules that keep the named voters and the witnesses complete and well placed.

A cluster under Redis's rule keeps it, unless it is durable, or the file declares witnesses or too few shards
to fail over.
"""

from collections.abc import Iterator

from ctl.autopilot.plan.decision import Blocked, Proposal, Wait
from ctl.autopilot.plan.health import took_place_of
from ctl.autopilot.plan.spares import Candidate, add, farthest, no_spare, objection, reliable, spares
from ctl.autopilot.plan.survey import Survey
from ctl.core.plan.steps import PlanError
from ctl.roles.plan.records import lacking_records, support_records
from ctl.roles.plan.voters import WITNESS_ZONE, are_capable, voter_steps, wanted_voters, with_witness
from ctl.snapshot import Address
from ctl.text import count, listed
from gossip.placement import VOTERS_MIN, Location

IN_PROGRESS = "a change of the voters is in progress"
EMPTY_WITNESS = "Start an empty Shoal node there, or change `witnesses` in the autopilot's file."


def add_witnesses(survey: Survey) -> Iterator[Proposal]:
    """Adds the declared witnesses. If there are none, replaces those that are lost."""
    for address in survey.missing_witnesses:
        yield from _add_declared(survey, address)
    for witness in survey.witnesses:
        if witness not in survey.lost or survey.observation.witnesses:
            continue
        need = f"the witness {survey.lost[witness]}"
        found = reliable(survey, [*map(Candidate.of, survey.idle), *spares(survey)])
        found = [c for c in found if c.member or (c.view and took_place_of(c.view, witness))] or found
        if found and not survey.spec.witnesses:
            yield _add(survey, farthest(found, (m for m in survey.snapshot.voters if m.healthy)), need)
        else:
            yield Blocked(need, EMPTY_WITNESS) if found else no_spare(survey, need)


def _add_declared(survey: Survey, address: Address) -> Iterator[Proposal]:
    snapshot = survey.snapshot
    view = next((v for v in (*snapshot.views, *survey.observation.outsiders) if v.address == address), None)
    if view is None:
        if not any(member.address == address and member not in survey.lost for member in snapshot.members):
            yield Blocked(f"the witness {address} does not answer", EMPTY_WITNESS)
        return
    member = snapshot.member(view.myself.node_id)
    if member and (member.line.slots or not member.is_primary):
        yield Blocked(f"{address} is declared as a witness, but belongs to a shard", EMPTY_WITNESS)
    elif not member and (why := objection(survey, view)):
        yield Blocked(f"the witness {why}", EMPTY_WITNESS)
    elif not member or member.healthy:
        yield _add(
            survey, Candidate.of(member or view), f"{address} is declared as a witness, but has no vote"
        )


def _add(survey: Survey, candidate: Candidate, reason: str) -> Proposal:
    zone = WITNESS_ZONE if candidate.location.zone else ""
    if candidate.view is None:
        candidate = Candidate(candidate.address, Location(candidate.address.host, zone))
    try:
        step = with_witness(survey.snapshot, candidate.address, candidate.view, zone)
    except PlanError as error:
        return Blocked(f"{candidate.address} cannot become a witness: {error.text}", error.hint)
    return add(survey, candidate, f"make {candidate.address} a witness", reason, step)


def choose_voters(survey: Survey) -> Iterator[Proposal]:
    """Names the first voters, replaces lost ones, and spreads them over zones and hosts."""
    snapshot, spec = survey.snapshot, survey.spec
    lost = [member for member in survey.lost if member not in survey.witnesses]
    if snapshot.voter_set.next is not None:
        yield Wait(IN_PROGRESS)
        return
    if not snapshot.named_voters:
        shards, replicas = spec.shards or VOTERS_MIN, spec.replicas
        is_asked = shards < VOTERS_MIN and (replicas is None or shards * (replicas + 1) >= VOTERS_MIN)
        if not (are_capable(snapshot.views) and all(member.healthy for member in snapshot.members)):
            return
        if is_asked:
            reason = f"a cluster of {count(shards, 'shard')} needs named voters to fail over"
        elif lacking_records(snapshot) and support_records(snapshot.views):
            reason = "durable shards need named voters to keep their records"
        else:
            return
    elif gone := [member for member in lost if member in snapshot.voters]:
        reason = f"the voter {survey.lost[gone[0]]}"
    elif not all(member.healthy for member in snapshot.voters):  # the zone of a silent voter is unknown
        return
    elif extra := [member.name for member in snapshot.witnesses if member not in survey.witnesses]:
        reason = f"{listed(extra, 'is')} not among the declared witnesses"
    else:
        reason = "the loss of one zone or host would leave the voters without a majority"
    idle = [member for member in survey.unassigned if member.is_primary]
    wanted = wanted_voters(snapshot, without={member.node_id for member in (*lost, *idle)})
    if wanted and (steps := voter_steps(snapshot, wanted)):
        names = listed((member.name for member in snapshot.members if member.node_id in wanted), limit=7)
        yield survey.act(f"make {names} the voters", reason, steps)
