"""The node's part in moves between shards with records. `gossip.durable.moves` has the protocol."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.cluster.service import Cluster
from node.context import NodeContext
from node.resp.encode import error
from node.slot_migration.slot_pause import SlotPause

SETTLE_S = 5
UNSETTLED = "An earlier move of these slots is not settled yet"
_HOLDER = b"record"


class RecordedMoves:
    """Holds requests for the slots that the record closes, and lets migrations wait for its changes."""

    def __init__(
        self,
        context: NodeContext,
        cluster: Cluster,
        slot_pause: SlotPause,
        start: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self._clients = context.clients
        self._loop = context.loop
        self._cluster = cluster
        self._slot_pause = slot_pause
        self._start_task = start
        self._closed = SlotSet()
        self._changed = trio.Event()

    @property
    def moving(self) -> SlotSet:
        moves = self._cluster.core.moves
        return SlotSet() if moves is None else moves.moving

    def routes_changed(self) -> None:
        """Also follows each change of the record."""
        before, self._closed = self._closed, self._cluster.core.closed_slots
        if before != self._closed:
            self._slot_pause.close(self._closed - before, reads=True, holder=_HOLDER)
            self._slot_pause.open(before - self._closed, _HOLDER)
        self._changed.set()
        self._changed = trio.Event()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition on the record or the routes."""
        while not condition():
            await self._changed.wait()

    def are_settled(self, slots: SlotSet) -> bool:
        return not slots & (self.moving | self._cluster.core.closed_slots)

    async def settle(self, slots: SlotSet) -> bool:
        """A move stays in the records for a moment after its end. Returns False if it stays for long."""
        with trio.move_on_after(SETTLE_S):
            await self.until(lambda: self.are_settled(slots))
        return self.are_settled(slots)

    def postpone(self, client: Client, slots: SlotSet) -> Block | None:
        """A Block if a command that moves these slots must wait for the record. Raises CommandError."""
        refusal = f"TRYAGAIN {UNSETTLED}".encode()
        if client.in_unit and slots & self.moving:
            raise CommandError(refusal)
        if client.in_unit or self.are_settled(slots):
            return None
        block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)

        async def resume() -> None:
            is_settled = await self.settle(slots)
            if client.blocked is not block or client.closing:
                return
            if is_settled:
                self._clients.end_block(client)
                client.resume()
            else:
                self._clients.unblock(client, error(refusal))
            self._loop.end_turn()

        self._start_task(resume)
        return block
