"""`cluster-one-shard`: a cluster whose slots stay in one shard, so that requests may combine any keys."""

from collections.abc import Iterable, Sequence

from ctl.changes.plan.change import Move, Step
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member, NodeView
from ctl.text import count

ONE_SHARD = "cluster-one-shard"
NODES = 3
"""The fewest that fail over by themselves."""
PROXY_PORT = 7379
_TURN_OFF = f"To add shards, first run `ctl cluster set-config {ONE_SHARD} no`."


def lacking(snapshot: ClusterSnapshot) -> list[Member]:
    """The members that answer and lack the directive, if another one has it."""
    is_wanted = any(view.has_one_shard for view in snapshot.views)
    return [each for each in snapshot.members if is_wanted and each.view and not each.view.has_one_shard]


def refusal(alternative: str = "") -> PlanError:
    return PlanError(f"{ONE_SHARD} keeps all slots in one shard", f"{alternative} {_TURN_OFF}".lstrip())


def require_slots_stay(snapshot: ClusterSnapshot, steps: Iterable[Step]) -> None:
    """Raises PlanError if a step would take a slot from the one shard."""
    if snapshot.is_one_shard and any(isinstance(step, Move) for step in steps):
        raise refusal()


def require_one_primary(nodes: Sequence[NodeView], shard_count: int, remedy: str) -> None:
    """For nodes that are about to form a cluster. Raises PlanError if they would get too many shards."""
    if shard_count > 1 and any(node.has_one_shard for node in nodes):
        raise PlanError(f"nodes with {ONE_SHARD} cannot form {shard_count} shards", remedy)


def needing_requests(snapshot: ClusterSnapshot) -> int:
    """How many requests several shards would have refused."""
    return sum(int(view.info.get("one_shard_requests", 0)) for view in snapshot.views)


def turning_off(snapshot: ClusterSnapshot, value: str) -> tuple[str, ...]:
    """A sentence on what clients lose if the directive gets this value."""
    if value.lower() != "no" or not snapshot.is_one_shard:
        return ()
    needed = needing_requests(snapshot)
    since = "since the nodes started, or since CONFIG RESETSTAT"
    if not needed:
        return (f"No request has needed {ONE_SHARD} {since}.",)
    return (f"{count(needed, 'request')} needed {ONE_SHARD} {since}. Such requests will be refused.",)
