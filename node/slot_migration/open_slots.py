"""Keeps replicas informed of the slots that move key by key, so that a successor goes on redirecting.

SETSLOT enters the replication stream as a change of its slot. In the durable mode, ASK therefore waits until
every possible successor would answer the same. A snapshot does not say which slots are open, so they are
repeated whenever a replica comes online.

redis-server 7 rejects SETSLOT in the replication stream. So it is propagated only if all replicas report that
they support it (REPLCONF version 8.0 or later, as Valkey's replicas and ours do).
"""

from __future__ import annotations

from node.cluster.service import Cluster
from node.dispatch.effects import Effects
from node.replication.replicas import Replica
from node.replication.service import Replication
from node.resp.encode import bulks


class OpenSlots:
    def __init__(self, cluster: Cluster, replication: Replication, effects: Effects) -> None:
        self._cluster = cluster
        self._replication = replication
        self._effects = effects
        self._is_due = False

    def readers(self) -> list[Replica] | None:
        """The replicas that get SETSLOT now; None if it is not propagated.

        With a record, a replica that is not connected may still be in sync.
        """
        primary = self._replication.primary
        online = primary.replicas.online()
        has_readers = online or primary.confirmation.has_record
        return online if has_readers and all(replica.knows_setslot for replica in online) else None

    def propagate(self, slot: int, args: list[bytes], *, with_next: bool) -> None:
        """`args` follow the slot. With `with_next`, the command may wait to be sent with others."""
        primary, stream = self._replication.primary, self._replication.stream
        primary.flush()
        stream.feed(stream.selected_db, bulks([b"CLUSTER", b"SETSLOT", b"%d" % slot, *args]))
        self._effects.slots_replaced([slot])
        primary.flush(with_next=with_next)

    def replica_online(self) -> None:
        self._is_due = True
        self.repeat_if_due()

    def repeat_if_due(self) -> None:
        if not self._is_due or self._replication.primary.offset_held:
            return
        self._is_due, state = False, self._cluster.core.state
        if not self._replication.stream.is_produced or self.readers() is None:
            return
        for action, slots in ((b"MIGRATING", state.migrating), (b"IMPORTING", state.importing)):
            for slot, peer in slots.items():
                self.propagate(slot, [action, peer.node_id.encode()], with_next=False)
