"""Lets a promoted replica delete the keys of slots that its primary had exported.

A source deletes those keys incrementally, and may fail before its replicas have all the deletions. A replica
cannot tell such leftovers from keys that a claim has stranded, which may be the only copy
(`gossip.ownership.claims`). So the primary announces the slots that it is exporting or still deleting, in its
replication stream:

    CLUSTER SYNCSLOTS LEAVING [<first> <last> …]

Each announcement replaces the previous one. It is repeated every second for replicas that have just synced,
and is sent only if all replicas are Shoal nodes.
"""

from gossip.slots import SlotSet
from node.cluster.service import Cluster
from node.replication.replicas import REPLICA_VERSION
from node.replication.service import Replication
from node.slot_migration import protocol
from node.slot_migration.cleanup import SlotCleanup


class ExportedSlots:
    """Keeps replicas informed of the slots that their primary exports.

    `slots` is the last announcement that this node has sent or received.
    """

    def __init__(self, cluster: Cluster, replication: Replication, cleanup: SlotCleanup) -> None:
        self._cluster = cluster
        self._replication = replication
        self._cleanup = cleanup
        self.slots = SlotSet()

    def announce(self) -> None:
        """Does nothing on a replica, or if no slots are leaving and the replicas know that."""
        replication, leaving = self._replication, self._cluster.core.state.leaving
        if not (self.slots or leaving or self._cleanup.count):
            return
        if not replication.stream.is_produced or replication.primary.offset_held:
            return
        replicas = [each for each in replication.replicas if not each.snapshot_only]
        is_understood = bool(replicas) and all(each.version == REPLICA_VERSION for each in replicas)
        slots = self._cleanup.slots | SlotSet.joined(leaving.values()) if is_understood else SlotSet()
        if slots or self.slots:  # an earlier announcement is withdrawn whoever is listening
            self.slots = slots
            replication.stream.feed_bare(protocol.leaving_args(slots))
            replication.primary.flush()
