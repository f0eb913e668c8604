"""Rules that move slots: they finish open moves, drain and fill shards, and balance the load."""

from collections.abc import Iterator, Sequence

from ctl.autopilot.plan.decision import Blocked, Proposal, Wait
from ctl.autopilot.plan.health import is_working
from ctl.autopilot.plan.history import shard_loads
from ctl.autopilot.plan.regroup import new_shards
from ctl.autopilot.plan.spares import ADD_NODES, pass_votes
from ctl.autopilot.plan.survey import Shard, Survey
from ctl.changes.plan.change import Join, Move, Step
from ctl.core.plan.steps import PlanError
from ctl.slots.plan import one_shard
from ctl.slots.plan.moves import moves_of, owners_of
from ctl.slots.plan.open_moves import plan_leftover
from ctl.slots.plan.rebalance import WeightedPrimary, rebalance_load, rebalance_slots
from ctl.slots.plan.unsharded import require_able_holders
from ctl.text import count, listed, slots_named

GAIN_MIN = 0.1
"""The part of its load that a rebalance must take from the busiest shard."""
LOAD_MIN = {"load": 100.0, "memory": float(1 << 20)}
"""The operations per second, or bytes, below which a shard is not worth relieving."""
SEE_FIX = "`ctl cluster fix` checks where the keys are."


def finish_moves(survey: Survey) -> Iterator[Proposal]:
    """Finishes the moves that were interrupted."""
    snapshot, inspection = survey.snapshot, survey.inspection
    if any(not each.ended for m in snapshot.primaries for each in inspection.facts_of(m).migrations or ()):
        yield Wait("a slot migration is in progress")
        return
    try:
        leftover = plan_leftover(snapshot)
    except PlanError as error:
        yield Blocked(error.text, error.hint)
        return
    for move in leftover.moves if leftover else ():
        source, target = snapshot.member(move.source), snapshot.member(move.target)
        opened = f"{slots_named(move.slots, 'is')} open"
        if not (source and target and all(end.healthy and end.is_primary for end in (source, target))):
            yield Blocked(f"{opened}, and one end of the move is no longer a working primary", SEE_FIX)
            continue
        # A node that starts with stale keys marks their slots as importing, although no move has begun.
        unsent = (slot for slot in move.slots - target.line.slots if slot not in source.line.migrating)
        if any(map(inspection.facts_of(target).keys_of, unsent)):
            yield Blocked(f"{opened}, and {target.name} has keys there that may be stale", SEE_FIX)
        else:
            yield _move(survey, [move], f"a move from {source.name} to {target.name} was interrupted")


def drain(survey: Survey) -> Iterator[Proposal]:
    """Empties the shards beyond the declared number: those with the last nodes of the pool."""
    declared, present = survey.spec.shards or len(survey.shards), len(survey.shards)
    reason = f"the cluster has {count(present, 'shard')}, and the file declares {declared}"
    if declared != present and survey.spec.replicas is None:
        yield Blocked(reason, "Declare `replicas` too, so that the autopilot knows how many nodes to use.")
    elif declared < present:
        # The order is by the first node, so it holds when drained nodes follow the shards that stay.
        shards = sorted(survey.shards, key=lambda s: min(survey.rank(node.address) for node in s.nodes))
        kept, drained = shards[:declared], shards[declared:]
        to = rebalance_slots([*_shares(kept), *_shares(drained, weight=0.0)])
        # A voter that stayed behind as an empty primary would pass for a witness.
        votes = pass_votes(survey, [shard.primary for shard in drained])
        yield _move(survey, moves_of(owners_of(survey.snapshot), to), reason, votes)


def fill(survey: Survey) -> Iterator[Proposal]:
    """Gives new shards their slots. Declared shards are kept even, unless they are balanced by load."""
    spec, shards, facts_of = survey.spec, survey.shards, survey.inspection.facts_of
    if spec.shards is None or spec.shards < len(shards):
        return
    if spec.shards > 1 and survey.snapshot.is_one_shard:
        refusal = one_shard.refusal("Declare 1 shard.")
        yield Blocked(f"the file declares {spec.shards} shards, but {refusal.text}", refusal.hint)
        return
    new = [s for s in new_shards(survey) if spec.replicas is not None and len(s.replicas) >= s.wanted]
    if (new or spec.rebalance == "off") and (to := rebalance_slots(_shares([*shards, *new]))):
        smallest = min((*shards, *new), key=lambda shard: len(shard.primary.line.slots))
        reason = f"{smallest.name} has {count(len(smallest.primary.line.slots), 'slot')}, less than its share"
        # Joining ends by copying the functions, and may have been interrupted before that.
        bare = (
            s.primary for s in new if facts_of(s.primary).functions != facts_of(shards[0].primary).functions
        )
        joins = [Join(primary.node_id, primary.address) for primary in bare if primary.address]
        yield _move(survey, moves_of(owners_of(survey.snapshot), to), reason, joins)


def balance(survey: Survey) -> Iterator[Proposal]:
    """Relieves the busiest shard after a lasting imbalance. Slots that have recently moved stay."""
    measure, loads, period_s = survey.spec.rebalance, survey.observation.loads, survey.spec.grace_period_s
    if measure == "off" or not survey.has_lasted(0, "imbalanced"):
        return
    before, owners = shard_loads(survey.snapshot, loads), owners_of(survey.snapshot)
    pinned = {slot for _, slots in survey.history.moves for slot in slots}
    to = rebalance_load(_shares(survey.shards), loads, pinned=pinned)
    after = dict(before)
    for slot, target in to.items():
        after[owners[slot]] -= loads[slot]
        after[target] += loads[slot]
    busiest = max(survey.shards, key=lambda shard: before[shard.primary.node_id])
    peak = before[busiest.primary.node_id]
    if peak < LOAD_MIN[measure] or max(after.values()) > peak * (1 - GAIN_MIN):
        return
    reason = f"{busiest.name} has more than its share of the {'data' if measure == 'memory' else 'load'}"
    if survey.has_lasted(period_s, "imbalanced"):
        yield _move(survey, moves_of(owners, to), f"{reason}: {100 * peak / sum(before.values()):.0f} %")
    else:
        yield Wait(f"{reason}; slots move if that lasts for {period_s:g} s", is_timed=True)


def _shares(shards: Sequence[Shard], weight: float = 1.0) -> list[WeightedPrimary]:
    return [WeightedPrimary(shard.primary.node_id, shard.primary.line.slots, weight) for shard in shards]


def _move(survey: Survey, moves: Sequence[Move], reason: str, first: Sequence[Step] = ()) -> Proposal:
    """Makes the moves, provided that both ends have the replicas that their writes need."""
    snapshot = survey.snapshot
    sources, targets = {move.source for move in moves}, {move.target for move in moves}
    for primary in (member for member in snapshot.primaries if member.node_id in sources | targets):
        shard = survey.shard(primary, snapshot.replicas_of(primary.node_id))
        if sum(map(is_working, shard.replicas)) < shard.required:
            return Blocked(f"{reason}, but {shard.name} has too few replicas for slots to move", ADD_NODES)
    try:
        require_able_holders(snapshot, moves)
    except PlanError as error:
        return Blocked(error.text, error.hint)
    names = listed(member.name for member in snapshot.primaries if member.node_id in targets)
    title = f"move {count(sum(len(move.slots) for move in moves), 'slot')} to {names}"
    return survey.act(title, reason, (*first, *moves))
