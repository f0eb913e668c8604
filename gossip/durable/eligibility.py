"""Which nodes are certain to have every confirmed write, and so may be elected.

An *intact* node is in sync under the copy id that it has now, and needs no further proof. A node that has
restarted may have lost the end of its files. It must be in sync, and have at least as much data as

- an intact node, or
- all in-sync nodes, or
- a node whose files were synced before each acknowledgement. Files can be damaged or old all the same, so
  this counts only once the others have answered or had a node timeout to do so, and none has more.

The primary may still count an acknowledgement of this node's previous process. So the reports prove something
only once their senders acknowledge no more (`gossip.durable.candidate`).
"""

from collections.abc import Mapping
from enum import Enum

from gossip.messages import NodeId, NodeStatus
from gossip.records import NO_DATA, ShardRecord


class Hindrance(Enum):
    """Why a node does not stand for election. The names and texts are shown to operators."""

    NOT_IN_SYNC = "This node is not in sync, so it may lack confirmed writes."
    UNUSABLE_DATA = "This node has dropped its data for a full sync, or could not apply a write."
    NO_FAILOVER = "cluster-replica-no-failover is set."
    NO_MAJORITY = "A majority of the voters cannot be reached."
    PRIMARY_ALIVE = "The voters can still reach the primary."
    BELOW_FLOOR = "This node has every confirmed write, but lacks later data that clients may have read."
    BEHIND = "This node has restarted, and another one has more data."
    UNPROVEN_FILES = "This node has restarted, and an in-sync node that does not answer may have more data."
    UNUSABLE_PEER = (
        "This node has restarted, and an in-sync node with unusable data may have more in its files. "
        "Restart that node."
    )


def hindrance(
    record: ShardRecord, me: NodeId, statuses: Mapping[NodeId, NodeStatus], *, has_waited: bool
) -> Hindrance | None:
    """What keeps `me` from being elected. `statuses` includes its own."""
    mine = statuses[me]
    if me not in record.in_sync:
        return Hindrance.NOT_IN_SYNC
    if not mine.is_usable:
        return Hindrance.UNUSABLE_DATA
    heard = {node: each for node, each in statuses.items() if node in record.in_sync and each.is_usable}
    covered = {node: each for node, each in heard.items() if each.position <= mine.position}
    covers_all = covered.keys() == record.in_sync
    if (me, mine.copy_id) not in record.copies:
        is_empty = mine.position == NO_DATA and any(each.position > NO_DATA for each in statuses.values())
        if is_empty or rank(record, me, statuses):
            return Hindrance.BEHIND
        trusts_files = has_waited and covered.keys() == heard.keys()
        if not covers_all and not any(
            (node, each.copy_id) in record.copies or (each.has_whole_files and trusts_files)
            for node, each in covered.items()
        ):
            if covered != heard:
                return Hindrance.BEHIND
            return Hindrance.UNUSABLE_PEER if record.in_sync <= statuses.keys() else Hindrance.UNPROVEN_FILES
    return None if covers_all or mine.position >= record.floor else Hindrance.BELOW_FLOOR


def rank(record: ShardRecord, me: NodeId, statuses: Mapping[NodeId, NodeStatus]) -> int:
    """How many nodes go first: the intact ones, and those with more data, which saves full syncs."""

    def merit(node: NodeId) -> tuple[object, ...]:
        status = statuses[node]
        return (node, status.copy_id) in record.copies, status.position, node == record.primary, node

    return sum(
        merit(node) > merit(me)
        for node, each in statuses.items()
        if node in record.in_sync and each.position >= record.floor
        if each.is_usable and each.is_willing and not each.is_leader
    )
