"""Which nodes the archiver follows, and where it picks up their streams."""

from collections.abc import Callable, Mapping, Set

from ctl.backup.plan.archive.records import Position
from ctl.pin import is_related
from ctl.snapshot import ClusterSnapshot, Member


def own_cluster(snapshot: ClusterSnapshot, known: Set[str]) -> ClusterSnapshot:
    """Keeps the views of the cluster that had the nodes `known`; none if only other nodes answered.

    An address may now belong to a node that was removed, or to another cluster. The owners of slots say who
    is a member.
    """
    ours = [view for view in snapshot.views if view.owners() and is_related(known, view.by_id, view.owners())]
    owners = [view for view in ours if view.myself.slots] or ours
    members = {node_id for view in owners for node_id in view.by_id}
    views = tuple(view for view in snapshot.views if view.myself.node_id in members)
    return ClusterSnapshot(views, snapshot.unreachable)


def data_primaries(snapshot: ClusterSnapshot) -> dict[str, Member]:
    """The primaries to follow, by ID. That includes those without slots, which may soon import some."""
    witnesses = {each.node_id for each in snapshot.witnesses if not each.line.importing}
    return {each.node_id: each for each in snapshot.primaries if each.node_id not in witnesses}


def is_shoal(member: Member) -> bool:
    return member.server.startswith("shoal ")


def stream_source(snapshot: ClusterSnapshot, primary: Member, info: Mapping[str, str]) -> Member | None:
    """The node from which to read a primary's stream, given its latest INFO.

    Redis and Valkey count every link towards min-replicas-to-write. If that is set, the stream comes from a
    replica, which relays the same bytes.
    """
    if is_shoal(primary) or "min_slaves_good_slaves" not in info:
        return primary
    return next((each for each in snapshot.replicas_of(primary.node_id) if each.link_state == "up"), None)


def resume_from(info: Mapping[str, str], end_of: Callable[[str], int | None]) -> Position | None:
    """The position in the archive from which a node's backlog continues; None if there is none.

    After a failover it lies in the former stream, and before its end if the new primary missed writes.
    """
    stream = info["master_replid"]
    offset = end_of(stream)
    if offset is None:
        stream = info["master_replid2"]
        if (end := end_of(stream)) is None:
            return None
        offset = min(end, int(info["second_repl_offset"]) - 1)
    return Position(stream, offset) if offset + 1 >= int(info["repl_backlog_first_byte_offset"]) else None
