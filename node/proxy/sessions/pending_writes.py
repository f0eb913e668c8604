"""WAIT and WAITAOF: the lowest count of the shards that the client wrote to, unless a write may be lost.

A primary counts the replicas that have all its data, and cannot know what an earlier primary took with it. So
each client has the slots that it has written since a replica last confirmed its writes, and hears from
`node.proxy.sessions.lineages` what becomes of them. The client of a single server would lose its connection
instead.
"""

import trio

from gossip.member import NO_SLOTS, Member
from gossip.slots import SlotSet
from node.base.eager import in_trio
from node.proxy.forwarding.frames import elements
from node.proxy.forwarding.routing import WrittenSlots
from node.proxy.sessions.gathering import ClusterClient, PartFailedError, checked, least_of
from node.proxy.sessions.lineages import Lineages, SlotTransfer, lineage_of
from node.resp.encode import command

_POLL_S = 0.01
_MAY_BE_LOST = (
    b"-UNCONFIRMED A primary has failed or restarted since this connection wrote to it. "
    b"The writes since the last successful WAIT may have been lost.\r\n"
)


class PendingWrites(WrittenSlots):
    """One client's writes that no replica is known to have."""

    def __init__(self, lineages: Lineages) -> None:
        self._earlier = NO_SLOTS  # those written before the last WAIT, for one that asks for more replicas
        self._lineages = lineages
        self._imported: dict[int, int] = {}  # by slot: the lineage that took a write without owning the slot
        self._slotless: set[int] = set()  # the lineages that took a write for all shards, but own no slot
        self._may_be_lost = self._has_moved = self._has_failed = False
        self._waiting: trio.CancelScope | None = None
        lineages.listen(self._transferred)

    def close(self) -> None:
        self._lineages.listeners.discard(self._transferred)

    def add_importer(self, slot: int, primary: Member) -> None:
        """Records a write that the slot's owner redirected to `primary`."""
        if (lineage := lineage_of(primary)) is not None:
            self._may_be_lost |= self._imported.setdefault(slot, lineage) != lineage

    def add_slotless(self, primary: Member) -> None:
        """Records a flush or the like that has also run on a primary without slots."""
        if (lineage := lineage_of(primary)) is not None:
            self._slotless.add(lineage)

    def _slots(self) -> SlotSet:
        return SlotSet.from_bitmap(self.bitmap())

    def _transferred(self, transfer: SlotTransfer) -> None:
        if not self.has_any(transfer.bitmap):
            return
        self._has_moved = True
        self._slotless -= {transfer.lineage}
        for slot, lineage in list(self._imported.items()):
            if slot in transfer.slots and lineage == transfer.lineage:
                del self._imported[slot]
        if not transfer.is_lossless:
            self._may_be_lost = True
            if self._waiting is not None:
                self._waiting.cancel()

    async def wait(self, patience_s: float, db_slot: int, cluster: ClusterClient, argv: list[bytes]) -> bytes:
        """Serves WAIT or WAITAOF.

        A failure is repeated until the client writes again. Raises PartFailedError.

        Without any write, the shards of the client's database count. `db_slot` is negative if it is sharded.
        """
        await in_trio()
        self._lineages.refresh()
        if not (self._may_be_lost or (self._has_failed and not self._slots())):
            self._has_failed = False
            with trio.CancelScope() as self._waiting:
                if (reply := await self._confirm(patience_s, db_slot, cluster, argv)) is not None:
                    return reply
            for link in [link for link in cluster.pool.links.values() if not link.is_idle]:
                link.close()
        self._forget()
        self._may_be_lost, self._has_failed = False, True
        return _MAY_BE_LOST

    async def _confirm(
        self, patience_s: float, db_slot: int, cluster: ClusterClient, argv: list[bytes]
    ) -> bytes | None:
        """Asks the shards that were written to; None if a write may have been lost.

        Asks again if one has moved to another shard meanwhile.
        """
        while True:
            self._has_moved = False
            slots = cluster.topology.shard_slots_among(self._slots() | self._earlier)
            replies = await cluster.ask_shards(argv, slots or ([db_slot] if db_slot >= 0 else []))
            reply = least_of(replies + await self._ask_importers(cluster, argv))
            if not await self._have_survived(patience_s):
                return None
            replicas = int((reply if reply.startswith(b":") else elements(reply)[-1])[1:])
            if replicas < int(argv[-2]):
                return reply
            if not self._has_moved:
                if replicas:
                    self._forget()
                return reply

    async def _ask_importers(self, cluster: ClusterClient, argv: list[bytes]) -> list[bytes]:
        """The replies of primaries that have taken a write, but own no slot yet. Raises PartFailedError."""
        ids = [each.node_id for each in self._importers() if each is not None and not each.slots]
        nodes = list(filter(None, map(cluster.topology.address_of_node, ids)))
        replies = await cluster.sender.try_all(cluster.pool, nodes, command(argv)) if nodes else []
        if len(replies) < len(ids):
            raise PartFailedError(_MAY_BE_LOST)
        return checked(replies)

    def _importers(self) -> list[Member | None]:
        return [
            self._lineages.primary_with(lineage) for lineage in {*self._imported.values(), *self._slotless}
        ]

    async def _have_survived(self, patience_s: float) -> bool:
        """Waits for the lineages of the written slots, and returns whether the writes have survived.

        A new primary may answer before the cluster bus has brought its lineage.
        """
        end_s = trio.current_time() + patience_s
        while not self._lineages.are_current(self._slots()):
            if trio.current_time() >= end_s:
                return False
            await trio.sleep(_POLL_S)
        self._lineages.refresh()
        return not self._may_be_lost and None not in self._importers()

    def _forget(self) -> None:
        self._earlier |= self._slots()
        self.clear()
        self._imported.clear()
        self._slotless.clear()
