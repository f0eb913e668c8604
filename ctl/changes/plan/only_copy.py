"""Whether a node's data may be given up. Asked before a node is deleted, reset or given another primary."""

from collections.abc import Mapping, Sequence

from ctl.changes.plan.change import Leave, Move, Step
from ctl.core.plan.steps import PlanError
from ctl.snapshot import Address, ClusterSnapshot, Member, owners
from ctl.text import slots_named
from gossip.slots import SlotSet

FIX_FIRST = "Run `ctl cluster fix` first."


def only_copy(member: Member, of: str, hint: str) -> PlanError:
    return PlanError(f"{member.name} may have the only copy of {of}", hint)


def require_other_copy(snapshot: ClusterSnapshot, member: Member) -> None:
    """Raises PlanError if a member without slots may have keys that no primary serves."""
    if member.view is not None and not member.view.key_count:
        return
    if member.line.importing:
        moved = f"keys of {slots_named(SlotSet(member.line.importing))}, whose move is unfinished"
        raise only_copy(member, moved, FIX_FIRST)
    primary = snapshot.member(member.line.primary_id or "")
    targets = {node for owner in snapshot.slot_owners for node in owner.line.migrating.values()}
    if primary is not None and (primary.node_id in owners(snapshot) or primary.node_id in targets):
        if primary.view is None or primary.view.election_wait:
            raise only_copy(
                member,
                f"its shard, whose primary {primary.name} is down",
                "Bring the primary back, or promote a replica: `ctl cluster failover NODE --force`.",
            )
    elif snapshot.uncovered:
        raise only_copy(member, "slots that have no owner", FIX_FIRST)


def require_outsider(snapshot: ClusterSnapshot, address: Address) -> None:
    """Raises PlanError if the node whose files are to be deleted has a place in the cluster."""
    for member in snapshot.members:
        if member.address == address and (member.line.slots or (member.view and member.view.key_count)):
            raise PlanError(
                f"{address} is a member of the cluster, so its files are not deleted",
                "`ctl cluster resume` keeps a new node; `ctl cluster remove-node` removes it safely.",
            )


def require_not_ahead(replica: Member, primary: Member | None) -> None:
    """Raises PlanError if the primary has restarted with fewer keys, and the replica has not copied that."""
    if replica.view is None or primary is None or primary.view is None or replica.link_state == "up":
        return
    histories = {primary.view.info.get(name) for name in ("master_replid", "master_replid2")}
    has_more = (replica.view.key_count or 0) > (primary.view.key_count or 0)
    if has_more and replica.view.info.get("master_replid") not in histories:
        raise only_copy(
            replica,
            f"keys that its primary {primary.name} has lost",
            "Promote it, or wait until it is in sync. To give up its keys, stop it first.",
        )


def require_filled(snapshot: ClusterSnapshot, replica: Member, primary: Member) -> None:
    """Raises PlanError if the promotion of an empty replica would empty a node that has the shard's keys."""
    if replica.view is None or replica.view.key_count or replica.link_state == "up":
        return
    for other in (primary, *snapshot.replicas_of(primary.node_id)):
        if other.view is not None and other.view.key_count:
            raise only_copy(
                other,
                f"its shard, and would copy the empty {replica.name}",
                f"Promote a node that has the data. To give up its keys, stop {other.name} first.",
            )


def given_up(snapshot: ClusterSnapshot, steps: Sequence[Step]) -> list[Member]:
    """The members that leave, or that lose their last slot and so become replicas."""
    left: dict[str, SlotSet] = {}
    for step in steps:
        if isinstance(step, Leave):
            left[step.node] = SlotSet()
        elif isinstance(step, Move) and (source := snapshot.member(step.source)) and source.line.slots:
            left[step.source] = left.get(step.source, source.line.slots) - step.slots
    return [member for member in snapshot.members if member.node_id in left and not left[member.node_id]]


def may_have_data_file(info: Mapping[str, str]) -> bool:
    """Whether the node has an AOF, has ever saved or loaded a snapshot, or has ever been a replica."""
    history = [info.get(name) for name in ("rdb_saves", "rdb_last_load_keys_loaded", "second_repl_offset")]
    started_s = int(info.get("server_time_usec", 0)) // 1_000_000 - int(info.get("uptime_in_seconds", 0))
    has_saved = int(info.get("rdb_last_save_time", 0)) > started_s + 1  # CONFIG RESETSTAT clears rdb_saves
    return history != ["0", "0", "-1"] or has_saved or info.get("aof_enabled") == "1"
