"""Handles keys loaded from this node's files that belong to slots it had already given away.

When a slot leaves, its keys are deleted here. But a node that is killed may load them again from an older
file. They are stale then, unless their new owner has lost them too: if all nodes lose power soon after a
move, the old owner's file may hold the only copy. So a key is deleted here only if

- the owner's process has run since before our files were written, and so has all that it was given, or
- the owner has the key.

Other keys stay, and their slot is marked as importing from the owner, as for all unexplained keys: nothing is
lost, and tools can see it. The owner may also have deleted them since, so an operator decides.
"""

import time

import trio

from gossip.member import Member
from gossip.slots import SlotSet
from node.base.plurals import plural
from node.cluster.service import Cluster
from node.context import NodeContext
from node.dataset.database import count_in_slots
from node.engine.core.lazyfree import REPLACED
from node.resp.client import Client, ReplyError
from node.resp.stream import LinkError
from node.slot_migration.cleanup import SlotCleanup
from node.slot_migration.peers import Peers
from node.slot_migration.staging import Propagate

RETRY_S = 1.0
MARGIN_S = 5
"""The possible error in comparing an uptime, in whole seconds, with a file's time."""
_FOR_NOW = ("LOADING", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN", "MOVED", "ASK", "BUSY")


class OldKeys:
    """Handles loaded keys of slots that this node no longer owns.

    `written_s` is when the loaded snapshot was made, or when the append-only file was last written; 0 if that
    is unknown.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        peers: Peers,
        cleanup: SlotCleanup,
        propagate: Propagate,
    ) -> None:
        self._log = context.log
        self._cluster = cluster
        self._peers = peers
        self._databases = context.databases
        self._cleanup = cleanup
        self._propagate = propagate
        self._found = trio.Event()
        self.slots = SlotSet()  # whose keys are still to be compared
        self.written_s = 0.0

    def found(self, slots: SlotSet) -> None:
        """Adds slots that were given away but still have keys here."""
        self.slots |= slots
        self._found.set()

    def forget(self) -> None:
        """Stops comparing, because this node's data comes from another node from now on."""
        self.slots = SlotSet()

    async def run(self) -> None:
        """The task; runs until cancelled."""
        while True:
            await self._found.wait()
            self._found = trio.Event()
            while self.slots:
                await self._compare_all()
                if self.slots:
                    await trio.sleep(RETRY_S)

    async def _compare_all(self) -> None:
        state = self._cluster.core.state
        self.slots &= state.assigned - state.me.slots  # keep only the slots that another node still owns
        for owner, slots in state.owners_of(self.slots):
            if owner.unreachable or not self._peers.may_reach(owner):
                continue
            try:
                async with await self._peers.connect(owner) as client:
                    await self._compare(client, owner, slots)
            except LinkError:
                continue
            except ReplyError as refused:
                if refused.code not in _FOR_NOW:
                    self._log.warning(f"Cannot compare old keys with {owner.label}: {refused.text}")
                    self._keep(owner, slots & self.slots)

    async def _compare(self, client: Client, owner: Member, slots: SlotSet) -> None:
        """Compares the old keys of slots with their owner's.

        Raises LinkError, ReplyError; slots that were compared before the error stay done.
        """
        is_complete = await self._runs_since(client)
        kept = SlotSet()
        for slot in slots:
            is_stale = is_complete or (self._is_pending(slot) and await self._has_all(client, slot))
            if not self._is_pending(slot):
                continue
            if is_stale:
                self._cleanup.take([slot])
                self.slots -= SlotSet([slot])
            else:
                await self._delete_existing(client, slot)
                kept |= SlotSet([slot])
        self._keep(owner, SlotSet(filter(self._is_pending, kept)))

    def _is_pending(self, slot: int) -> bool:
        """Ask after every wait: the slot may have become ours, or the data another node's."""
        return slot in self.slots and slot not in self._cluster.core.state.me.slots

    async def _runs_since(self, client: Client) -> bool:
        """Whether the owner's process is older than our files."""
        reply = await client.call(b"INFO", b"server")
        assert isinstance(reply, bytes)
        fields = dict(line.split(b":", 1) for line in reply.splitlines() if b":" in line)
        begun_s = time.time() - int(fields.get(b"uptime_in_seconds", b"0"))
        return begun_s + MARGIN_S < self.written_s

    async def _has_all(self, client: Client, slot: int) -> bool:
        """Whether the owner has all our keys of the slot."""
        for database in self._databases:
            for batch in database.slot_batches(slot):
                if await _existing(client, database.index, batch) != batch:
                    return False
        return True

    async def _delete_existing(self, client: Client, slot: int) -> None:
        """Deletes the keys of the slot that the owner has."""
        for database in self._databases:
            for batch in database.slot_batches(slot):
                found = await _existing(client, database.index, batch)
                if not self._is_pending(slot):
                    return
                if found:
                    for key in found:
                        database.free(key, slot, REPLACED)
                    database.slots_replaced([slot])
                    self._propagate(database.index, [b"DEL", *found])

    def _keep(self, owner: Member, slots: SlotSet) -> None:
        if not slots:
            return
        count = count_in_slots(self._databases, slots)
        text = f"Keeping {plural(count, 'key')} of slots {slots}, loaded from old files"
        why = f"{owner.label} owns these slots but does not have the keys"
        self._log.warning(f"{text}: {why}. `ctl cluster fix` moves them there.")
        self.slots -= slots
        self._cluster.order(lambda core, now_ms: core.keep_keys(slots, now_ms))


async def _existing(client: Client, db_index: int, keys: list[bytes]) -> list[bytes]:
    """The subset of `keys` that the other node has in this database; empty if it has no such database. Raises
    LinkError, ReplyError.
    """
    selected, *replies = await client.pipeline([(b"SELECT", db_index), *((b"EXISTS", key) for key in keys)])
    if isinstance(selected, ReplyError):
        if selected.code in _FOR_NOW:
            raise selected
        return []
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return [key for key, reply in zip(keys, replies, strict=True) if reply]
