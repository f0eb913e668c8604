"""Keeps the durable mode's guarantees while a slot leaves key by key.

Clients use a key here while it exists, and on the target afterwards. So the target must have no copy of a key
that can still change here, and no RESTORE may reach it after its key has left. Either can happen when a
MIGRATE ends without a clear answer, and a new leader must assume that of its predecessor.

The slot is then *in doubt*. Its writes wait, and missing keys get TRYAGAIN instead of ASK, until this node
has closed the slot's earlier connections on the target, and deleted the doubtful keys there.

Each sender names its connection, and then has its shard confirm a change before it sends anything. So either
a successor finds that connection, or the sender finds that it has been replaced. No clock is involved.

A successor knows only the keys that it has. So no client may delete a key that is in flight or in doubt.
"""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import trio

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.cluster.routing import TRYAGAIN
from node.cluster.service import Cluster
from node.config import table as directives
from node.context import NodeContext
from node.dataset.database import Database
from node.dispatch.blocking import Blocking, Waiter
from node.key_migration.service import Ticket, naming
from node.registry.registry import CommandTable
from node.replication.service import Replication
from node.resp.client import Client as Connection
from node.resp.client import ReplyError
from node.resp.encode import bulks
from node.resp.stream import LinkError
from node.slot_migration.open_slots import OpenSlots
from node.slot_migration.peers import Peers
from node.slot_migration.slot_pause import SlotPause

RETRY_S = 0.1
WARN_AFTER_S = 10
BATCH_KEYS = 1000
_NAME = b"shoal-migrate:"
_HOLDER = b"doubt"
_NOT_EMPTY_YET = b"-TRYAGAIN The shard has not confirmed that the slot's keys have left\r\n"

_Keys = tuple[int, list[bytes]]  # a database's index, and keys in it


class _NotYetError(Exception):
    """Says why a doubt cannot be settled now."""


class KeyMoves:
    """The `MoveGuard` of MIGRATE."""

    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        replication: Replication,
        open_slots: OpenSlots,
        slot_pause: SlotPause,
        blocking: Blocking,
        peers: Peers,
        table: Callable[[], CommandTable],
        start: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._loop = context.loop
        self._clients = context.clients
        self._databases = context.databases
        self._cluster = cluster
        self._replication = replication
        self._open_slots = open_slots
        self._slot_pause = slot_pause
        self._blocking = blocking
        self._peers = peers
        self._table = table
        self._start_task = start
        self._epoch = 0  # in which we lead a shard with an active record, or 0
        self._doubts: dict[int, tuple[list[_Keys], trio.CancelScope]] = {}  # by slot
        self._inherited: set[int] = set()  # slots that have been in doubt since the election
        cluster.host.redirecting_slots = lambda: cluster.core.state.migrating.keys() - self._inherited

    # For MIGRATE

    def ticket(self, slot: int) -> Ticket | None:
        if not self._is_leaving(slot):
            return None
        shard = self._cluster.core.state.me.shard_id.encode()
        hello = self._table().current_name(b"HELLO") or b"HELLO"
        return Ticket(slot, self._epoch, b"%b%b:%d" % (_NAME, shard, slot), hello)

    def _is_leaving(self, slot: int) -> bool:
        state = self._cluster.core.state
        return bool(self._epoch) and slot in state.migrating and slot in state.me.slots

    def _is_valid(self, ticket: Ticket) -> bool:
        return ticket == self.ticket(ticket.slot)

    async def confirm(self, ticket: Ticket) -> bool:
        """The change that is confirmed repeats that the slot is open."""
        replication = self._replication
        with trio.move_on_after(self._config[directives.MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT] / 1000):
            while replication.primary.offset_held:
                await trio.sleep(RETRY_S)
            if not self._is_valid(ticket):
                return False
            target = self._cluster.core.state.migrating[ticket.slot]
            self._open_slots.propagate(ticket.slot, [b"MIGRATING", target.node_id.encode()], with_next=True)
            await self._confirmed(replication.stream.offset)
            return self._is_valid(ticket)
        return False

    async def _confirmed(self, offset: int) -> None:
        confirmed = trio.Event()
        cancel = self._replication.when_confirmed(offset, confirmed.set)
        try:
            await confirmed.wait()
        finally:
            cancel()

    def doubt(self, ticket: Ticket, db: Database, keys: list[bytes]) -> None:
        if self._is_valid(ticket):
            self._doubt(ticket.slot, [(db.index, keys)])

    def left(self, db: Database, keys: list[bytes]) -> None:
        """Has the clients that are blocked on these keys try again, or they would take them for deleted."""
        gone = set(keys)

        def verdict(client: Client, _first_key: bytes) -> bytes | None:
            assert isinstance(client.blocked, Waiter)
            return TRYAGAIN if client.db is db and gone.intersection(client.blocked.request()) else None

        if self._blocking.count_keys():
            self._blocking.recheck(verdict)

    # For other commands

    def report_empty(self, client: Client, slot: int) -> bytes | Block:
        """The reply of GETKEYSINSLOT without keys. A tool ends the move on it, so no key may come back."""
        core, replication = self._cluster.core, self._replication
        if core.record and core.record.is_active and not self._epoch and slot in core.state.migrating:
            return _NOT_EMPTY_YET  # the leader may have keys that this node lacks
        ticket = self.ticket(slot)
        if ticket is None or (
            self._is_quiet(slot) and replication.is_confirmed(replication.stream.data_offset)
        ):
            return bulks([])
        if not client.may_block or replication.primary.offset_held:
            return _NOT_EMPTY_YET
        scope = trio.CancelScope()

        async def report() -> None:
            with scope:
                while replication.primary.offset_held or not self._is_quiet(slot):
                    await trio.sleep(RETRY_S)
                await self._confirmed(replication.stream.data_offset)
            if not scope.cancel_called:
                self._clients.unblock(client, bulks([]) if self._is_valid(ticket) else _NOT_EMPTY_YET)
                self._loop.end_turn()

        self._start_task(report)
        deadline_ms = client.now_ms + self._config[directives.MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT]
        return Block(b"wait", deadline_ms, lambda: _NOT_EMPTY_YET, scope.cancel)

    def _is_quiet(self, slot: int) -> bool:
        """Whether no RESTORE for the slot can be under way. One may be for a key that has expired since."""
        flying = (self._databases[index].key_slot(key) for index, key in self._cluster.router.in_flight)
        return slot not in self._doubts and slot not in flying

    def close_senders(self, client: Client, slot: int) -> None:
        """REPLCONF CLOSE-SENDERS on a target: closes the other connections of that name. Raises CommandError.

        The reply waits for a change to be confirmed, which shows that no successor has such connections.
        """
        state = self._cluster.core.state
        if not client.name.startswith(_NAME):
            raise CommandError(b"ERR This connection is not that of a migration's source")
        if state.me.is_replica or slot not in state.importing or self._replication.primary.offset_held:
            raise CommandError(b"TRYAGAIN This node is not a primary that imports the slot")
        for other in list(self._clients):
            if other is not client and other.name == client.name:
                other.close("its MIGRATE has been given up")
        if self._cluster.core.record is not None:
            source_id = state.importing[slot].node_id.encode()
            self._open_slots.propagate(slot, [b"IMPORTING", source_id], with_next=False)
            self._open_slots.hold_reply(client)

    def check_flush(self) -> None:
        """Raises CommandError for a flush that could not wait: it is part of a request for another slot."""
        if self._clients.guard.has_record and (self._doubts or self._cluster.router.in_flight):
            raise CommandError(b"TRYAGAIN Keys are being migrated to another node")

    # Events

    def routes_changed(self) -> None:
        """Also follows each change of the record."""
        core, record = self._cluster.core, self._cluster.core.record
        before, self._epoch = self._epoch, record.epoch if record and record.is_active and core.moves else 0
        for slot in list(self._doubts):
            if self._epoch != before or not self._is_leaving(slot):
                self._end_doubt(slot)
        if self._epoch != before:
            for slot in filter(self._is_leaving, core.state.migrating):
                self._inherited.add(slot)
                self._doubt(slot, [])

    def role_changed(self) -> None:
        """On a target: a source that settles a doubt on another primary cannot close the connections here."""
        for client in list(self._clients):
            if client.name.startswith(_NAME):
                client.close("the target of its MIGRATE has changed its role")

    # Doubts

    def _doubt(self, slot: int, keys: list[_Keys]) -> None:
        """Starts over, so that the connection of the MIGRATE that has just failed is closed too."""
        if slot in self._doubts:
            earlier, scope = self._doubts[slot]
            keys += earlier
            scope.cancel()
        self._doubts[slot] = keys, trio.CancelScope()
        self._cluster.router.in_doubt.add(slot)
        self._slot_pause.close(SlotSet([slot]), reads=False, holder=_HOLDER)
        self._start_task(partial(self._settle, slot, *self._doubts[slot]))

    def _end_doubt(self, slot: int) -> None:
        self._doubts.pop(slot)[1].cancel()
        self._cluster.router.in_doubt.remove(slot)
        self._inherited.discard(slot)
        self._slot_pause.open(SlotSet([slot]), _HOLDER)

    async def _settle(self, slot: int, keys: list[_Keys], scope: trio.CancelScope) -> None:
        warn_s = trio.current_time() + WARN_AFTER_S
        with scope:
            while True:
                try:
                    await self._remove_copies(slot, keys)
                    break
                except (LinkError, ReplyError, _NotYetError) as error:
                    if trio.current_time() >= warn_s:
                        warn_s += WARN_AFTER_S
                        self._log.warning(f"Writes to slot {slot} wait for its migration's target: {error}")
                await trio.sleep(RETRY_S)
            if not scope.cancel_called:
                self._end_doubt(slot)
                self._loop.end_turn()

    async def _remove_copies(self, slot: int, keys: list[_Keys]) -> None:
        """Raises LinkError, ReplyError, _NotYetError."""
        ticket, target = self.ticket(slot), self._cluster.core.state.migrating.get(slot)
        if ticket is None or target is None or not self._peers.may_reach(target):
            raise _NotYetError("it cannot be reached")
        async with await self._peers.connect(target) as client:
            await _call_all(client, [naming(ticket)])
            if not await self.confirm(ticket):
                raise _NotYetError("this shard confirms no writes")
            await _call_all(client, [[b"REPLCONF", b"CLOSE-SENDERS", b"%d" % slot]])
            for db_index, names in self._doubtful(slot, keys):
                requests = [[b"SELECT", b"%d" % db_index]]
                for name in names:
                    requests += [[b"ASKING"], [b"DEL", name]]
                await _call_all(client, requests)

    def _doubtful(self, slot: int, keys: list[_Keys]) -> Iterator[_Keys]:
        """Yields `keys` in batches; after an election, also all keys of the slot."""
        for db_index, names in keys:
            for at in range(0, len(names), BATCH_KEYS):
                yield db_index, names[at : at + BATCH_KEYS]
        for db in self._databases if slot in self._inherited else ():
            for names in db.slot_batches(slot):
                yield db.index, names


async def _call_all(client: Connection, requests: list[list[bytes]]) -> None:
    """Raises LinkError, or the first ReplyError."""
    for reply in await client.pipeline(requests):
        if isinstance(reply, ReplyError):
            raise reply
