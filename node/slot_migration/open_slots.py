"""Keeps replicas informed of the slots that move key by key, so that a successor goes on redirecting.

SETSLOT enters the replication stream as a change of its slot. In the durable mode, ASK therefore waits until
every possible successor would answer the same. The open slots are repeated whenever a replica comes online.
One that was offline finds what it has missed in the backlog, or in its snapshot, which lists the open slots.

redis-server 7 rejects SETSLOT in the replication stream. So without a record, it is propagated only if all
replicas report that they support it (REPLCONF version 8.0 or later, as Valkey's replicas and ours do). While
none is online, gossip must show that they are all Shoal's.
"""

from collections.abc import Iterator

from gossip.admin_options import SlotAction
from gossip.core import Core
from node.base.errors import CommandError
from node.client.client import Client
from node.cluster.service import Cluster
from node.dispatch.effects import Effects
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.persistence.rdb_loader import RdbLoader
from node.replication.apply_errors import StreamError
from node.replication.replicas import Replica
from node.replication.service import Replication
from node.resp.encode import bulks

_AUX_NAME = b"shoal-open-slots"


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
        online = self._replication.primary.replicas.online()
        readers = [replica for replica in online if replica.knows_setslot]
        core = self._cluster.core
        awaited = core.state.me.replicas if self._replication.stream.is_produced else []
        is_understood = readers == online if online else awaited and all(m.keeps_records for m in awaited)
        return readers if core.record is not None or is_understood else None

    def propagate(self, slot: int, args: list[bytes], *, with_next: bool) -> None:
        """`args` follow the slot. With `with_next`, the command may wait to be sent with others."""
        primary, stream = self._replication.primary, self._replication.stream
        primary.flush()
        stream.feed(stream.selected_db, bulks([b"CLUSTER", b"SETSLOT", b"%d" % slot, *args]))
        self._effects.slots_replaced([slot])
        primary.flush(with_next=with_next)

    def hold_reply(self, client: Client) -> None:
        """With a record, the running command is answered once no successor can lack its change."""
        self._effects.hold_reply(client)

    def replica_online(self) -> None:
        self._is_due = True
        self.repeat_if_due()

    def repeat_if_due(self) -> None:
        if not self._is_due or self._replication.primary.offset_held:
            return
        self._is_due = False
        if not self._replication.stream.is_produced or self.readers() is None:
            return
        for slot, action, peer in self._open():
            self.propagate(slot, [action.encode(), peer.encode()], with_next=False)

    def _open(self) -> list[tuple[int, str, str]]:
        """The arguments of a SETSLOT for each open slot."""
        state = self._cluster.core.state
        return [
            (slot, action, peer.node_id)
            for action, slots in (("MIGRATING", state.migrating), ("IMPORTING", state.importing))
            for slot, peer in slots.items()
        ]

    # Full syncs (node.persistence.snapshot.AuxData)

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, is_sync: bool
    ) -> Iterator[bytes]:
        if not is_sync or when != BEFORE_KEYS:
            return iter(())
        listed = [] if self.readers() is None else self._open()  # or nothing would close them again
        text = "".join(f"{slot} {action} {peer}\n" for slot, action, peer in listed)
        return iter([writer.aux(_AUX_NAME, text.encode())])

    def saved_commands(self) -> Iterator[bytes]:
        return iter(())

    def take_from(self, snapshot: RdbLoader) -> None:
        """Replaces a replica's open slots with those in its primary's snapshot. Raises StreamError."""
        if (text := snapshot.aux.get(_AUX_NAME)) is None:
            return
        listed = {
            (int(slot), action, peer) for slot, action, peer in map(str.split, text.decode().splitlines())
        }

        def replace(core: Core, now_ms: int) -> None:
            for slot, _, _ in set(self._open()) - listed:
                core.set_slot(slot, SlotAction.STABLE, "", now_ms, told=True)
            for slot, action, peer in listed:
                core.set_slot(slot, SlotAction[action], peer, now_ms, told=True)
            self._cluster.sync_with_turn()

        try:
            self._cluster.order(replace)
        except CommandError as refused:
            raise StreamError(f"CLUSTER SETSLOT in the snapshot: {refused}") from None
