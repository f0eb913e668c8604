"""Slots leave only when no transaction across shards needs them here (`node.proxy.commit`).

No slot leaves while it is reserved, or while a replica may still take it for reserved: elected, that one
would run the part again. And a shard without slots may vanish, so its last slots also stay until its done
marks are forgotten: another shard would take its silence for *unknown*, and drop its own part.

An atomic move waits before its hand-over. In a move key by key the target takes the slot without asking, once
GETKEYSINSLOT has told the tool that it is empty. So that reply waits, as do the commands that remove
slots by hand.
"""

from collections.abc import Awaitable, Callable, Collection

import trio

from gossip.slots import SlotSet
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.cluster.service import Cluster
from node.config.table import REPL_TIMEOUT
from node.context import NodeContext
from node.dataset.database import count_in_slots
from node.dispatch.reservations import Reservations
from node.resp.encode import error

UNDECIDED = "A transaction across shards is undecided"
_TRYAGAIN = error(f"TRYAGAIN {UNDECIDED}".encode())


class Transactions:
    """`exported` returns the slots of all atomic moves from this node."""

    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        reservations: Reservations,
        exported: Callable[[], SlotSet],
        start: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self._config, self._clients, self._loop = context.config, context.clients, context.loop
        self._databases = context.databases
        self._cluster, self._reservations = cluster, reservations
        self._exported, self._start_task = exported, start
        self.marks: Collection[bytes] = ()
        self.forget_marks: Callable[[], Awaitable[None]] | None = None

    def _are_all_leaving(self, slots: SlotSet) -> bool:
        state = self._cluster.core.state
        staying = state.me.slots - slots - self._exported()
        return len(staying) <= len(state.migrating) and all(slot in state.migrating for slot in staying)

    async def let_go(self, slots: SlotSet, confirm: Callable[[], Awaitable[None]] | None = None) -> bool:
        """Returns at a moment when the slots may leave; False after `repl-timeout`.

        `confirm` waits until the replicas have all changes so far.
        """

        async def settle() -> None:
            if self.forget_marks is not None and self._are_all_leaving(slots):
                await self.forget_marks()
            if confirm is not None:
                await confirm()

        with trio.move_on_after(self._config[REPL_TIMEOUT]):
            await self._reservations.wait_until_free(slots, settle)
            return True
        return False

    def hold_report(self, client: Client, slot: int) -> bytes | Block | None:
        """A Block or a refusal, unless GETKEYSINSLOT may report now that this unreserved slot is empty.

        An open slot that has keys can get new marks. Its own report will follow, so only that one waits.
        """
        state = self._cluster.core.state
        if not (self.marks and slot in state.migrating and slot in state.me.slots):
            return None
        slots = SlotSet([slot])
        if not self._are_all_leaving(slots) or count_in_slots(self._databases, tuple(state.migrating)):
            return None
        return self.hold_removal(client, slots)

    def hold_reset(self, client: Client) -> bytes | Block | None:
        """Marks do not count, because their other shards may have been reset already."""
        return self.hold_removal(client, SlotSet(self._reservations.detached_slots()))

    def hold_removal(self, client: Client, slots: SlotSet) -> bytes | Block | None:
        """A Block or a refusal, unless a command may take these slots from this node now.

        As an administrative command, it has waited for all reservations but those of undecided parts.
        """
        are_last = self.marks and slots & self._cluster.core.state.me.slots and self._are_all_leaving(slots)
        if not (are_last or any(slot in slots for slot in self._reservations.detached_slots())):
            return None
        if not client.may_block:
            return _TRYAGAIN
        block = Block(POSTPONED, None, lambda: b"", lambda: None, retry=True, may_time_out=False)

        async def resume() -> None:
            is_free = await self.let_go(slots)
            if client.blocked is not block or client.closing:
                return
            if is_free:
                self._clients.end_block(client)
                client.resume()
            else:
                self._clients.unblock(client, _TRYAGAIN)
            self._loop.end_turn()

        self._start_task(resume)
        return block
