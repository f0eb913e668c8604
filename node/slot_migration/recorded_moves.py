"""The node's part in moves between shards with records. `gossip.durable.moves` has the protocol."""

from collections.abc import Awaitable, Callable

import trio

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.transaction import swept_databases
from node.cluster.service import Cluster
from node.config.table import MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT
from node.context import NodeContext
from node.dataset.database import Database, count_in_slots
from node.registry.command import Command
from node.replication.confirmation import UNCERTAIN_READ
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
        self._config = context.config
        self._server_state = context.server_state
        self._loop = context.loop
        self._cluster = cluster
        self._slot_pause = slot_pause
        self._start_task = start
        self._closed = SlotSet()
        self._foreign = SlotSet()  # moving slots that are not ours, although their keys may be here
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
        before, self._foreign = self._foreign, self.moving - self._cluster.core.state.me.slots
        for slot in self._foreign - before:  # so that the dispatcher asks `hold_sweep`
            self._server_state.hold_slot(slot)
        for slot in before - self._foreign:
            self._server_state.release_slot(slot)
        self._changed.set()
        self._changed = trio.Event()

    def is_undecided(self, db: Database) -> bool:
        """Whether the keys of `db` here may include a slot that another shard serves."""
        is_closed = db.only_slot in self._closed if db.is_unsharded else self._closed
        return bool(is_closed or count_in_slots([db], self._foreign))

    def sweeps_undecided(self, client: Client, command: Command) -> bool:
        return any(map(self.is_undecided, swept_databases(client, command, client.db)))

    def hold_sweep(self, client: Client, command: Command) -> Block | None:
        """A Block if KEYS, a flush or the like must wait. A proxy waits by itself: see _COVERAGE."""
        is_queued = client.in_transaction and command.is_queued
        if client.origin_id or is_queued or not self.sweeps_undecided(client, command):
            return None
        timeout_s = self._config[MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT] / 1000
        return self._retry_when(
            client, lambda: not self.sweeps_undecided(client, command), timeout_s, UNCERTAIN_READ
        )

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
        return self._retry_when(client, lambda: self.are_settled(slots), SETTLE_S, error(refusal))

    def _retry_when(
        self, client: Client, is_ready: Callable[[], bool], timeout_s: float, refusal: bytes
    ) -> Block:
        block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)

        async def resume() -> None:
            with trio.move_on_after(timeout_s):
                await self.until(is_ready)
            if client.blocked is not block or client.closing:
                return
            if is_ready():
                self._clients.end_block(client)
                client.resume()
            else:
                if client.in_transaction:
                    client.discard_transaction()
                self._clients.unblock(client, refusal)
            self._loop.end_turn()

        self._start_task(resume)
        return block
