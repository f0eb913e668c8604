"""All exports of a node: slots that are moving to other nodes. `node.slot_migration.export` handles one."""

import random
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from functools import partial

import trio

from gossip.core import Core
from gossip.durable.moves import NUMBER_BITS
from gossip.member import same_shard
from gossip.records import Grant
from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.base.folder import AnyPath, PathIn
from node.client.client import Client
from node.cluster.service import Cluster
from node.config import table as directives
from node.config.special_kinds import BufferLimit
from node.context import NodeContext
from node.observe.info import If, Of
from node.replication.grace import FAILOVER_MS
from node.replication.service import Replication
from node.resp.encode import command
from node.scripting.service import Scripting
from node.slot_migration.channel import Channel
from node.slot_migration.export import Export, MigrationFailed, Snapshot
from node.slot_migration.feed import ChangeFeed
from node.slot_migration.flushes import FlushWatch, Watcher
from node.slot_migration.job import REPLICA_WAIT_S, MigrationState, new_name
from node.slot_migration.jobs import MigrationJobs
from node.slot_migration.ownership import owned
from node.slot_migration.peers import Peers
from node.slot_migration.protocol import NAME_BYTES
from node.slot_migration.recorded_moves import UNSETTLED, RecordedMoves
from node.slot_migration.redis_export import RedisExport
from node.slot_migration.slot_pause import SlotPause
from node.slot_migration.snapshotter import Snapshotter
from node.slot_migration.transactions import UNDECIDED, Transactions


def _begin(slots: SlotSet, target: str, core: Core, now_ms: int) -> None:
    core.slots_begin_to_leave(slots, target, now_ms)


_POLL_S = 0.01


class MigrationSource:
    """Manages the node's exports. `start` starts a task. `on_change` follows an export's start and end."""

    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        peers: Peers,
        jobs: MigrationJobs,
        slot_pause: SlotPause,
        recorded: RecordedMoves,
        feed: ChangeFeed,
        snapshotter: Snapshotter,
        watchers: list[Watcher],
        scripting: Scripting,
        replication: Replication,
        start: Callable[[Callable[[], Awaitable[None]]], None],
        on_change: Callable[[], None],
        transactions: Transactions,
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._cluster = cluster
        self._jobs = jobs
        self._slot_pause = slot_pause
        self._recorded = recorded
        self._feed = feed
        feed.on_loss.append(self._changes_lost)
        self._timers = context.timers
        self._loop = context.loop
        self._scripting = scripting
        self._replication = replication
        self._start_task = start
        self._on_change = on_change
        self._transactions = transactions
        self._exports: dict[bytes, Export] = {}
        self._introduced: dict[int, str] = {}  # client id → id of the node on that connection
        self._flushes = FlushWatch(watchers, lambda: self._end_all("Data was flushed"))
        self.peers = peers
        self.snapshotter = snapshotter
        self.stats = context.stats
        self.prevent_pause = False  # DEBUG: exports wait before they hold writers back

    @property
    def ongoing(self) -> int:
        return len(self._exports)

    @property
    def slots(self) -> SlotSet:
        return SlotSet.joined(each.job.slots for each in self._exports.values())

    # Orders

    def moves(self, slot: int) -> bool:
        return any(slot in each.job.slots for each in self._exports.values())

    def migrate(self, wanted: Iterable[tuple[SlotSet, str]], author: str) -> None:
        """MIGRATESLOTS: starts an export for each (slots, target node id), all already validated."""
        me = self._cluster.core.state.me.node_id
        for slots, target in wanted:
            job = self._jobs.add(
                new_name(), slots, MigrationState.CONNECTING, imports=False, source=me, target=target
            )
            job.on_success = partial(self._cluster.audit.moved, slots, me, target, author)
            self._start(Export(job, self))

    def introduce(self, client: Client, node_id: bytes) -> None:
        """CONF NODE-ID: records which node is on this connection. Raises CommandError."""
        if len(node_id) != NAME_BYTES:
            raise CommandError(b"ERR Invalid node id length %d" % len(node_id))
        name = node_id.decode("latin-1")
        if self.peers.member(name) is None:
            raise CommandError(b"ERR Node %b not found in cluster" % node_id)
        self._introduced[client.id] = name

    def give(self, client: Client, name: bytes, slots: SlotSet) -> None:
        """SYNC: a node asks to fetch slots that we own. Raises CommandError."""
        target = self.peers.member(self._introduced.get(client.id, ""))
        if target is None or not target.is_primary or target.myself:
            raise CommandError(b"ERR Destination node is not a master")
        last = self._exports.get(name)
        if last is not None and last.job.target == target.node_id:
            last.end(
                MigrationState.FAILED, "The target restarted the migration"
            )  # so it has not taken the slots, and will not
        if any(self.moves(slot) for slot in slots):
            raise CommandError(b"ERR Another ASM task is already in progress")
        me, before = self._cluster.core.state.me.node_id, self._jobs.find(name)
        job = self._jobs.add(
            name, slots, MigrationState.ESTABLISHING, imports=False, source=me, target=target.node_id
        )
        if before is not None:
            job.follow(before)
            self._jobs.remove(before)
        functions = command([b"FUNCTION", b"RESTORE", self._scripting.dump(), b"REPLACE"])
        export = RedisExport(job, self, Channel(client, self._loop.end_turn), functions)
        self._start(export)

    def info_memory(self) -> If:
        return If(Of(self, "_exports"), self.memory_bytes, 0)

    def memory_bytes(self) -> int:
        """The size of the changes that wait in memory to be sent to targets, outside the spools."""
        return sum(each.memory_bytes for each in self._exports.values()) if self._exports else 0

    def add_channel(self, client: Client, name: bytes) -> None:
        """RDBCHANNEL: makes this connection the snapshot's channel. Raises CommandError."""
        export = self._exports.get(name)
        if not isinstance(export, RedisExport) or not export.waits_for_second:
            raise CommandError(b"ERR No slot migration task in progress")
        export.add_second(Channel(client, self._loop.end_turn))

    def client_closed(self, client: Client) -> None:
        """Notifies the exports that used a closed connection."""
        self._introduced.pop(client.id, None)
        if client.intercept is None:
            return
        for export in self._exports.values():
            if isinstance(export, RedisExport):
                for channel in export.channels():
                    if channel.is_of(client):
                        channel.lost()

    def _start(self, export: Export) -> None:
        job = export.job
        self._exports[job.name] = export
        self._cluster.order(partial(_begin, job.slots, job.target))
        self._on_change()
        self._flushes.begin()
        self._log.notice(f"Slot migration initiated: {job.label}")
        self._start_task(export.run)

    def cancel_one(self, name: bytes | None, why: str) -> int:
        """Cancels one export, or all, except those that have been granted; returns how many."""
        able = [
            each
            for each in self._exports.values()
            if name in (None, each.job.name) and each.job.state is not MigrationState.GRANTED
        ]
        for export in able:
            export.end(MigrationState.CANCELLED, why)
        return len(able)

    def cancel(self) -> None:
        """CANCELSLOTMIGRATIONS: ends every export that has not been granted. Raises CommandError."""
        exports = list(self._exports.values())
        if not exports:
            raise CommandError(b"ERR No migrations ongoing")
        able = [each for each in exports if each.job.state is not MigrationState.GRANTED]
        if not able:
            raise CommandError(b"ERR The target may have taken the slots over already: too late to cancel")
        for export in able:
            export.end(MigrationState.CANCELLED)

    # Events

    def routes_changed(self) -> None:
        """Updates the exports after a change of slot ownership."""
        state = self._cluster.core.state
        for export in list(self._exports.values()):
            slots, target = export.job.slots, state.members.get(export.job.target)
            owner = state.owner(slots.last())
            if (
                target
                and owner
                and same_shard(owner, target)
                and not owner.myself
                and owned(slots, owner.slots)
            ):
                export.taken_over()
            elif not owned(slots, state.me.slots):
                export.end(MigrationState.FAILED, "Slots are no longer owned by myself")

    def demoted(self) -> None:
        """Ends all exports, because this node has become a replica."""
        self._end_all("A failover occurred during slot export")

    def _changes_lost(self) -> None:
        """The slots of a granted export have had no changes, and its target may own them already."""
        for export in list(self._exports.values()):
            if export.job.state is not MigrationState.GRANTED:
                export.end(MigrationState.FAILED, "There is no memory to copy a long change")

    def _end_all(self, why: str) -> None:
        for export in list(self._exports.values()):
            export.end(MigrationState.FAILED, why)

    def cut_off(self, peers: frozenset[str]) -> None:
        """An injected fault: breaks the links to these nodes."""
        for export in list(self._exports.values()):
            if export.job.target in peers:
                export.cut_off()

    # What an export asks of the node

    def now_ms(self) -> float:
        """The monotonic clock, in milliseconds."""
        return time.monotonic() * 1000

    def max_pause_ms(self) -> int:
        return self._config[directives.SLOT_MIGRATION_MAX_PAUSE]

    def single_pause_ms(self) -> int:
        """The longest pause for a target with which a pause cannot be repeated."""
        return max(self.max_pause_ms(), 2 * self._config[directives.CLUSTER_MANUAL_FAILOVER_TIMEOUT])

    def unsent_max_bytes(self) -> int:
        most = self._config[directives.SLOT_MIGRATION_MAX_FAILOVER_REPL_BYTES]
        return 1 << 62 if most < 0 else most

    def lag_max_bytes(self) -> int:
        return self._config[directives.CLUSTER_SLOT_MIGRATION_HANDOFF_MAX_LAG_BYTES]

    def catch_up_ms(self) -> int:
        return self._config[directives.CLUSTER_SLOT_MIGRATION_SYNC_BUFFER_DRAIN_TIMEOUT]

    def buffer_limit(self) -> BufferLimit:
        return self._config[directives.CLIENT_OUTPUT_BUFFER_LIMIT].replica

    def directory(self) -> AnyPath:
        return PathIn(self._config.folder)

    def timeout_s(self) -> float:
        return float(self._config[directives.REPL_TIMEOUT])

    def snapshot(self, export: Export) -> AbstractAsyncContextManager[Snapshot]:
        """A snapshot of the keys as of now; later changes go to `export.feed`."""
        return self.snapshotter.snapshot(export)

    def stop_feeding(self, export: Export) -> None:
        """Stops sending changes to the export; may be called more than once."""
        if self._exports.get(export.job.name) is export:
            self._feed.end(export.job.slots)

    def export_ended(self, export: Export) -> None:
        self.stop_feeding(export)
        self._exports.pop(export.job.name, None)
        self._cluster.core.slots_stay(export.job.slots)
        self.grants_changed()
        self._slot_pause.open(export.job.slots)
        self._slot_pause.unthrottle(export.job.slots)
        self._timers.after(0, self._rest)  # the timer also resumes the waiting clients

    def _rest(self) -> None:
        self._on_change()
        self._feed.rest()
        if not self._exports:
            self._flushes.end()

    async def wait_for_turn(self, slots: SlotSet) -> None:
        """Returns when a hand-over may begin. During a failover, our successor would serve the slots too."""
        if not await self._recorded.settle(slots):
            raise MigrationFailed(UNSETTLED)
        await self._wait_for_transactions(slots)
        while self._cluster.core.pausing_for_failover:
            await trio.sleep(_POLL_S)
            await self._wait_for_transactions(slots)

    async def _wait_for_transactions(self, slots: SlotSet) -> None:
        if not await self._transactions.let_go(slots, self._inform_replicas):
            raise MigrationFailed(UNDECIDED)

    async def _inform_replicas(self) -> None:
        """In the durable mode, waits until replicas know which slots are leaving. Raises MigrationFailed.

        Otherwise a successor would take its stale keys for the only copy (`ExportedSlots`).
        """
        primary, confirmation = self._replication.primary, self._replication.primary.confirmation
        if not (self._replicas_to_inform() or confirmation.has_record):
            return
        await self._wait_for_replicas(lambda: confirmation.confirming() >= self._replicas_to_inform())
        self._on_change()  # a full sync does not include the earlier announcements
        offset = self._replication.offset()
        primary.replicas.ask()
        self._loop.end_turn()  # asks now
        await self._wait_for_replicas(lambda: self._are_informed(offset))

    def _are_informed(self, offset: int) -> bool:
        """Without a record, a shard that has too few replicas to write may still give its slots away."""
        confirmation = self._replication.primary.confirmation
        if confirmation.has_record:
            return confirmation.is_confirmed(offset)
        return confirmation.confirming(offset) >= self._replicas_to_inform()

    async def _wait_for_replicas(self, is_done: Callable[[], bool]) -> None:
        start_s = trio.current_time()
        while not is_done():
            needed = self._replicas_to_inform()
            alive = sum(not replica.failed for replica in self._cluster.core.state.me.replicas)
            waited_s = trio.current_time() - start_s
            if waited_s > self.catch_up_ms() / 1000 or (alive < needed and waited_s > REPLICA_WAIT_S):
                raise MigrationFailed("The source's replicas did not acknowledge the migration in time")
            await trio.sleep(_POLL_S)

    def _replicas_to_inform(self) -> int:
        """As many as confirm writes. Failed ones count too: they may return and be elected."""
        confirmation = self._replication.primary.confirmation
        if confirmation.is_short and not confirmation.refuses:  # degraded
            return 0
        return min(confirmation.required, len(self._cluster.core.state.me.replicas))

    @property
    def is_handing_over(self) -> bool:
        return any(
            each.job.state in (MigrationState.PAUSED, MigrationState.GRANTED)
            for each in self._exports.values()
        )

    def hold(self, slots: SlotSet, *, reads: bool) -> None:
        self._slot_pause.close(slots, reads=reads)

    def release(self, slots: SlotSet) -> None:
        self._slot_pause.open(slots)
        self._loop.end_turn()

    def throttle(self, slots: SlotSet) -> None:
        self._slot_pause.throttle(slots)

    def unthrottle(self, slots: SlotSet) -> None:
        self._slot_pause.unthrottle(slots)
        self._loop.end_turn()

    # Grants

    def granted(self) -> list[Export]:
        """Exports whose target may have taken over."""
        return [each for each in self._exports.values() if each.job.state is MigrationState.GRANTED]

    def config_epoch(self) -> int:
        return self._cluster.core.state.me.config_epoch

    def when_may_grant(self, grant: Callable[[], None]) -> None:
        """Calls `grant`, usually at once. A primary that gives away its last slots loses its replicas to the
        target, so the writes that wait for them are confirmed first.
        """
        replication, confirmation = self._replication, self._replication.primary.confirmation
        leaving = SlotSet.joined([each.job.slots for each in self._exports.values()])
        if confirmation.is_pending and not self._cluster.core.state.me.slots - leaving:
            replication.when_confirmed(replication.stream.data_offset, grant)
            self._loop.end_turn()
        else:
            grant()

    def recorded_grant(self, slots: SlotSet) -> Grant | None:
        """None if our shard has no record. A primary that no longer leads gets a grant that is void."""
        core = self._cluster.core
        if core.record is None or not core.record.is_active:
            return None
        return Grant(random.getrandbits(NUMBER_BITS), 0) if core.moves is None else core.moves.grant(slots)

    def withdraw_grant(self, grant: Grant) -> bool:
        moves = self._cluster.core.moves
        return moves is None or moves.withdraw(grant.number)

    def node_timeout_ms(self) -> int:
        return self._config[directives.CLUSTER_NODE_TIMEOUT]

    def grants_changed(self) -> None:
        """Reports the slots of the granted exports to the cluster.

        Our config epoch must not change while any is granted.
        """
        slots = SlotSet()
        for export in self.granted():
            slots |= export.job.slots
        self._cluster.core.hold_epoch(slots)
        if slots and not self._cluster.core.state.me.slots - slots:
            self._replication.primary.grace.announce(FAILOVER_MS)  # our replicas may hear the target first

    async def owned_by_target(self, export: Export) -> bool | None:
        """Whether the target itself reports owning the slots; None if it does not answer."""
        slots = await self.peers.slots_of(export.job.target)
        return None if slots is None else bool(slots & export.job.slots)

    async def is_alone_owner(self, export: Export) -> bool:
        """Whether the target has failed and a majority sees us as the owner. If so, renews our claim."""
        core = self._cluster.core
        node_timeout_ms = self.node_timeout_ms()
        target = self.peers.member(export.job.target)
        gone = target is None or target.failed or target.is_replica
        recent = any(each.granted_for_ms < 2 * node_timeout_ms for each in self.granted())
        if not gone or recent:
            return False
        answered = trio.Event()
        question = self._cluster.order(lambda core, now_ms: core.ask_majority(answered.set, now_ms))
        with trio.move_on_after(node_timeout_ms / 1000):
            await answered.wait()
        self._cluster.order(lambda core, now_ms: core.forget_question(question, now_ms))
        if not answered.is_set() or export.job.ended or not owned(export.job.slots, core.state.me.slots):
            return False
        self._cluster.order(lambda core, now_ms: core.keep_slots(now_ms))
        return True
