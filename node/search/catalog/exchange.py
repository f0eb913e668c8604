"""Keeps the catalogs of a cluster's nodes equal, by MODULE messages on the bus.

The bus needs no login and has its own TLS. Only nodes of this server are sent such messages. Replicas take
part like primaries, so the replication stream has nothing that Redis or Valkey lacks; each node writes what
it learns to its own AOF.

Every message has the digests of its sender's catalog. If the receiver's differ, it answers with its entries
in the buckets that differ, and gets the sender's in return:

    step 0 →  digests, and any new entries
    step 1 ←  digests, entries          the end if the digests are equal
    step 2 →  digests, entries
    step 3 ←  digests

A *round* does this with all reachable nodes and waits for them. Besides, a node with a catalog sends step 0
to one random node each second, which answers only if they differ.

Changes run one at a time, under a lock of the whole cluster (the algorithm of Ricart and Agrawala). A node
takes it with a round whose number is a *ticket*, higher than all that it has seen. A node with a lower ticket
answers only when it has finished, and says "wait" until then.

Flushing one server removes its definitions. A cluster is flushed shard by shard, so each primary reports its
flush to all nodes. A node that has recent reports of all shards removes the definitions that preceded them.
A node that has just started may lack some, so its report covers all that precede its start. If it has none at
all, it reports only once another node does: a cluster without search sends nothing.
"""

import random
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

import trio

from node.base.state import StateFlag
from node.context import NodeContext
from node.dispatch.propagation import TO_FILES, PropagationLog
from node.search.catalog.catalog import BUCKETS, CatalogEntry, CatalogOwner, decode, encode
from node.search.catalog.feed import CatalogFeed

if TYPE_CHECKING:
    from gossip.member import Member
    from node.cluster.notes import Notes, Round
    from node.cluster.service import Cluster

WAIT_MS_MAX = 5000
FLUSHES_WITHIN_MS = 60_000
_HEAD = Struct(f"!BQ?{BUCKETS}Q")  # step, round (0: none), whether new indexes scan, digests
_NO_DIGESTS = (0,) * BUCKETS
_LAST_STEP = 3
_WAIT_STEP = 4
_FLUSHED_STEP = 5  # in place of a round it has the time of the catalog
_TICKET = 1 << 63  # below this flag are a counter, and bits that break ties
_TIE_BITS = 24


class _Flush(NamedTuple):
    reported_ms: int
    catalog_ms: int


class CatalogExchange:
    """Keeps the catalogs of all nodes equal. It is created at the first definition or message."""

    def __init__(
        self,
        context: NodeContext,
        *,
        search: CatalogOwner,
        cluster: Cluster,
        notes: Notes,
        propagation: PropagationLog,
        feed: CatalogFeed,
    ) -> None:
        self.feed = feed
        self._search = search
        self._cluster = cluster
        self._state = context.server_state
        self.notes = notes
        self._propagation = propagation
        self._changes = context.changes
        self._log = context.log
        self._rounds: dict[int, Round] = {}
        self._local_lock = trio.Lock()
        self._ticket: int | None = None
        self._highest_ticket = _TICKET
        self._deferred: dict[str, bytes] = {}  # requests for the lock, by sender
        self._flushes: dict[str, _Flush] = {}  # by node
        notes.on_note.append(self._answer)

    @property
    def is_in_minority(self) -> bool:
        state = self._cluster.core.state
        missed = [each for each in state.voters() if each.unreachable]
        return (
            state.is_alone_without(missed)
            if state.has_named_voters
            else 2 * len(missed) > len(state.voters())
        )

    def apply(self, entries: Sequence[CatalogEntry], *, scans: bool = True) -> None:
        """Merges entries here."""
        if entries and (news := self._search.open_catalog().merge(entries, scans=scans)):
            self._changes.total += 1
            self._propagation.propagate(0, [b"FT._MERGE", encode(news)], TO_FILES)
            self.feed.add(news)

    def announce(self, entries: Sequence[CatalogEntry], *, scans: bool = True) -> None:
        """Merges entries here, and sends them to all nodes without waiting."""
        if entries:
            self.apply(entries, scans=scans)
            self._send(self.notes.peers(), 0, 0, entries, scans=scans)

    def flushed(self, catalog_ms: int) -> None:
        """Reports a flush, unless the node has no slots: it is flushed when it leaves or joins."""
        catalog_ms, me = max(catalog_ms, self._search.started_ms), self._cluster.core.state.me
        self._search.unreported_flush_ms = 0
        if me.slots:
            self._send(self.notes.peers(), _FLUSHED_STEP, catalog_ms, ())
            self._count_flush(me.node_id, catalog_ms)

    def _count_flush(self, node_id: str, catalog_ms: int) -> None:
        catalog, now_ms = self._search.open_catalog(), self._search.now_ms()
        owners = {each.node_id for each in self._cluster.core.state.slot_owners()}
        self._flushes = {
            node: flush
            for node, flush in (self._flushes | {node_id: _Flush(now_ms, catalog_ms)}).items()
            if node in owners and now_ms - flush.reported_ms <= FLUSHES_WITHIN_MS
        }
        if owners and self._flushes.keys() == owners and StateFlag.LOADING not in self._state:
            first_ms = min(flush.catalog_ms for flush in self._flushes.values())
            self._flushes = {node: each for node, each in self._flushes.items() if each.catalog_ms > first_ms}
            entries = [entry for entry in catalog.present() if entry.created_ms <= first_ms]
            for index in self._search.indexes.values():
                parts = catalog.parts_of(index.schema)
                entries += parts if parts[0].created_ms <= first_ms else ()
            self.announce([catalog.removed(entry, now_ms) for entry in entries])
        self._search.may_be_stale = bool(self._flushes)

    def forget(self) -> None:
        """Drops all definitions on CLUSTER RESET: they stay with the cluster that this node leaves."""
        self._search.open_catalog().clear()
        self._changes.total += 1
        self._propagation.propagate(0, [b"FT._MERGE", b""], TO_FILES)

    @asynccontextmanager
    async def lock(self) -> AsyncIterator[None]:
        """Waits for the changes under way on all nodes that answer, catches up, and holds back later ones."""
        async with self._local_lock:
            state = self._cluster.core.state
            count = (self._highest_ticket >> _TIE_BITS) + 1
            tie = random.getrandbits(_TIE_BITS)
            self._ticket = self._highest_ticket = _TICKET | (count << _TIE_BITS) % _TICKET | tie
            try:
                await self._round(self._ticket, list(state.others()))
                yield
            finally:
                self._ticket = None
                while self._deferred:
                    self.notes.received(*self._deferred.popitem())

    async def round(self, entries: Sequence[CatalogEntry] = (), *, scans: bool = True) -> None:
        """Afterwards this node and each one that has answered in time have what the other had.

        Without new entries it asks only primaries. It also waits for first contacts, since a node that has
        just started or joined needs the answers most.
        """
        members = [each for each in self._cluster.core.state.others() if entries or each.is_primary]
        await self._round(random.randrange(1, _TICKET), members, entries, scans=scans)

    async def _round(
        self, number: int, members: list[Member], entries: Sequence[CatalogEntry] = (), *, scans: bool = True
    ) -> None:
        def ask(awaited: list[Member]) -> None:
            nonlocal entries
            self._send([each for each in awaited if each.run], 0, number, entries, scans=scans)
            entries = ()

        self._rounds[number] = self.notes.round(
            lambda: filter(_may_answer, members), ask, timeout_ms=WAIT_MS_MAX
        )
        try:
            await self._rounds[number].wait()
        finally:
            del self._rounds[number]

    def compare_with_one(self) -> None:
        if peers := self.notes.peers():
            self._send([random.choice(peers)], 0, 0, ())

    def _answer(self, member: Member, payload: bytes) -> None:
        if len(payload) < _HEAD.size:
            return
        sender = member.node_id
        step, number, scans, *digests = _HEAD.unpack_from(payload)
        if step == _FLUSHED_STEP:
            if self._search.now_ms() - self._search.unreported_flush_ms <= FLUSHES_WITHIN_MS:
                self.flushed(0)
            self._count_flush(sender, number)
            return
        if step == _WAIT_STEP:
            if number in self._rounds:
                self._rounds[number].extend()
            return
        self._highest_ticket = max(self._highest_ticket, number)
        if step == 0 and self._ticket is not None and number > self._ticket:
            self._deferred[sender] = payload
            self._send([member], _WAIT_STEP, number, ())
            return
        is_done = StateFlag.LOADING in self._state
        if not is_done and len(payload) > _HEAD.size:
            try:
                self.apply(decode(payload[_HEAD.size :])[0], scans=scans)
            except ValueError as error:
                self._log.warning(f"Ignoring a message of node {sender}. {error}")
                is_done = True
        is_done |= step >= _LAST_STEP or digests == [*self._digests()]
        if not is_done:
            catalog = self._search.catalog
            entries = catalog.differing_from(digests) if catalog and step + 1 < _LAST_STEP else ()
            self._send([member], step + 1, number, entries)
        elif number and step % 2 == 0:
            self._send([member], _LAST_STEP, number, ())
        elif (waiting := self._rounds.get(number)) is not None:
            waiting.answered(sender)

    def _digests(self) -> Sequence[int]:
        return _NO_DIGESTS if self._search.catalog is None else self._search.catalog.digests

    def _send(
        self,
        members: list[Member],
        step: int,
        number: int,
        entries: Sequence[CatalogEntry],
        *,
        scans: bool = True,
    ) -> None:
        payload = _HEAD.pack(step, number, scans, *self._digests()) + (encode(entries) if entries else b"")
        self.notes.send(members, payload)


def _may_answer(member: Member) -> bool:
    return not member.unreachable and bool(member.run or not member.reached)
