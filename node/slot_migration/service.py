"""A node's atomic slot migrations, and the events that concern all of them.

| role                     | held by    | class of one migration     | started by                         |
|--------------------------|------------|----------------------------|------------------------------------|
| gives slots away         | `source`   | `export.Export`            | MIGRATESLOTS                       |
| gets slots               | `target`   | `importing.Import`         | ESTABLISH, from a source           |
| the same, Redis style    | `source`   | `pulled.PulledExport`      | SYNC, from a target                |
|                          | `target`   | `pulling.Pull`             | MIGRATION IMPORT (`orders`)        |
| replica of a target      | `tracking` | `tracking.Tracked`         | ESTABLISH, in our primary's stream |

They share the table of jobs (`jobs`) and the pause that holds requests (`slot_pause`).
"""

from collections.abc import Awaitable, Callable

import trio

from gossip.slots import SlotSet
from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.faults import Faults
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.transaction import CombinedCommand
from node.cluster.service import Cluster
from node.context import NodeContext
from node.dispatch.blocking import Blocking
from node.dispatch.effects import Effects
from node.dispatch.propagation import PropagationLog
from node.dispatch.reservations import Reservations
from node.dispatch.watches import Watches
from node.observe.info import Sources
from node.persistence.aof.service import Aof
from node.persistence.snapshot import Snapshots
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.replication.service import Replication
from node.resp.encode import OK, error
from node.scripting.service import Scripting
from node.slot_migration import protocol
from node.slot_migration.admission import ImportAdmission
from node.slot_migration.cleanup import SlotCleanup
from node.slot_migration.exported_slots import ExportedSlots
from node.slot_migration.feed import ChangeFeed
from node.slot_migration.flushes import FlushFilter
from node.slot_migration.import_tasks import ImportTasks
from node.slot_migration.jobs import MigrationJobs
from node.slot_migration.key_moves import KeyMoves
from node.slot_migration.old_keys import OldKeys
from node.slot_migration.open_slots import OpenSlots
from node.slot_migration.peers import Peers
from node.slot_migration.recorded_moves import RecordedMoves
from node.slot_migration.slot_pause import SlotPause
from node.slot_migration.snapshotter import Snapshotter
from node.slot_migration.source import MigrationSource
from node.slot_migration.takeover_recovery import TakeoverRecovery
from node.slot_migration.target import MigrationTarget
from node.slot_migration.tracking import ImportTracker
from node.slot_migration.transactions import Transactions
from node.tls.contexts import Tls

SLICE_S = 0.002


class Migrations:
    """Coordinates the node's atomic slot migrations.

    `table` returns the command table, which is created later.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        propagation: PropagationLog,
        watches: Watches,
        blocking: Blocking,
        effects: Effects,
        faults: Faults,
        tls: Tls,
        acl: Acl,
        snapshots: Snapshots,
        aof: Aof,
        scripting: Scripting,
        replication: Replication,
        cluster: Cluster,
        new_client: Callable[[int], Client],
        table: Callable[[], CommandTable],
        reservations: Reservations,
    ) -> None:
        self._log = context.log
        self._aof = aof
        self._clients = context.clients
        self._watches = watches
        self._replication = replication
        self._cluster = cluster
        self._nursery: trio.Nursery | None = None
        self._shard_slots = SlotSet()
        self.on_invalidated: list[Callable[[SlotSet], None]] = []
        self._led_shard = cluster.core.state.me.shard_id  # the last one in which we were the primary
        propagate = propagation.propagate
        slot_pause = self._slot_pause = SlotPause(context.server_state, context.clients.end_block)
        slot_pause.on_reads_held.append(self.invalidate)
        cleanup = self._slot_cleanup = SlotCleanup(context.databases, propagate)
        jobs = self.jobs = MigrationJobs(context.config, context.log, context.clock.update)
        feed = ChangeFeed(propagation.sinks, table, context.databases)
        flushes = FlushFilter(effects.slot_watchers)
        peers = Peers(context.config, cluster, tls, faults)
        self.exported_slots = ExportedSlots(cluster, replication, cleanup)
        self.open_slots = OpenSlots(cluster, replication, effects)
        self.key_moves = KeyMoves(
            context,
            cluster=cluster,
            replication=replication,
            open_slots=self.open_slots,
            slot_pause=slot_pause,
            blocking=blocking,
            peers=peers,
            table=table,
            start=self.start,
        )
        self.recorded = RecordedMoves(context, cluster, slot_pause, self.start)
        self.transactions = Transactions(
            context,
            cluster=cluster,
            reservations=reservations,
            exported=lambda: self.source.slots,
            start=self.start,
        )
        self.source: MigrationSource = MigrationSource(
            context,
            cluster=cluster,
            peers=peers,
            jobs=jobs,
            slot_pause=slot_pause,
            recorded=self.recorded,
            feed=feed,
            snapshotter=Snapshotter(context, feed=feed, peers=peers, snapshots=snapshots),
            watchers=flushes.watchers,
            scripting=scripting,
            replication=replication,
            start=self.start,
            on_change=self.exported_slots.announce,
            transactions=self.transactions,
        )
        self._admission = ImportAdmission(
            context, primary=replication.primary, aof=aof, is_cleaning_up=lambda: self.target.is_cleaning_up
        )
        self.target: MigrationTarget = MigrationTarget(
            context,
            cluster=cluster,
            jobs=jobs,
            slot_pause=slot_pause,
            recorded=self.recorded,
            slot_cleanup=cleanup,
            peers=peers,
            watchers=flushes.watchers,
            propagate=propagation.propagate_outside_unit,
            aof=aof,
            scripting=scripting,
            replication=replication,
            admission=self._admission,
            start=self.start,
            table=table,
            new_client=new_client,
        )
        self.orders = ImportTasks(cluster, jobs, self.target)
        succession = TakeoverRecovery(context.log, cluster, peers, self.start)
        self.tracking = ImportTracker(
            cluster,
            jobs=jobs,
            target=self.target,
            succession=succession,
            propagate=propagate,
            timers=context.timers,
        )
        self.tracking.on_published += [self.invalidate, lambda _slots: effects.wake_waiters()]
        self.old_keys = OldKeys(context, cluster=cluster, peers=peers, cleanup=cleanup, propagate=propagate)
        context.changes.on_flush.extend([self.key_moves.check_flush, flushes.expect])
        context.clients.on_removed.extend([self.source.client_closed, self.target.client_closed])
        faults.on_cut.append(self.cut_off)
        acl.node_secrets = peers.secrets
        replication.on_role_change.append(self.role_changed)
        replication.on_data_replaced.append(self.data_replaced)
        replication.primary.on_urgent_sync.append(self.target.yield_to_sync)
        replication.primary.on_online.append(self.open_slots.replica_online)
        replication.follower.on_snapshot.append(self.open_slots.take_from)
        replication.follower.lacks_keys = lambda: cleanup.is_suspended
        replication.follower.on_data_dropped.append(cleanup.drop)
        snapshots.aux_data.append(self.open_slots)
        replication.on_link_client.append(self.tracking.follow)
        cluster.on_routes_changed.append(self.routes_changed)
        cluster.on_slots_lost.append(self.slots_lost)
        cluster.on_old_keys.append(self.old_keys.found)

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            if self._replication.is_primary:
                self.tracking.restarted()
            self._nursery.start_soon(self.old_keys.run)
            while True:
                await self._slot_cleanup.wanted.wait()
                self._slot_cleanup.wanted = trio.Event()
                while self._slot_cleanup.work(SLICE_S):
                    await trio.sleep(0)
                self.exported_slots.announce()
                self._replication.primary.start_waiting()

    def start(self, task: Callable[[], Awaitable[None]]) -> None:
        """Starts a task for one migration in this service's nursery."""
        assert self._nursery is not None, "the node does not run yet"
        self._nursery.start_soon(task)

    @property
    def is_staging(self) -> bool:
        """Whether any keys are staged here. They are in our stream and AOF but in no snapshot, so no replica
        and no AOF may start from a snapshot taken now.
        """
        return self.target.is_staging or self.tracking.is_staging

    @property
    def hides_keys(self) -> bool:
        """Whether replicas have keys that a snapshot would lack: staged ones, or those still to be deleted.

        A node that continued the stream from such a snapshot would never delete them.
        """
        return self.is_staging or bool(self._slot_cleanup.count)

    @property
    def has_keys_to_delete(self) -> bool:
        """Whether keys of slots that have left still take memory, and `delete_keys` can free it."""
        return self._slot_cleanup.count > 0 and not self._slot_cleanup.is_suspended

    def delete_keys(self, slice_s: float) -> bool:
        """Deletes such keys for about `slice_s`; returns whether more are left."""
        return self._slot_cleanup.work(slice_s)

    @property
    def is_holding(self) -> bool:
        """Whether a slot is changing hands right now, so that its keys must not change."""
        return self._slot_pause.is_on

    def slot_pause(
        self, client: Client, command: Command, _argv: list[bytes], slots: list[int]
    ) -> Block | None:
        """Blocks requests for slots whose owner is about to change."""
        if isinstance(command, CombinedCommand) and command.has_keyless_script:
            slots = [*slots, -1]  # the script may write to any slot
        block = next(filter(None, (self._slot_pause.check(client, command, slot) for slot in slots)), None)
        return block or self.recorded.hold_sweep(client, command)

    def establish(self, client: Client, args: list[bytes]) -> bytes | Block:
        """ESTABLISH, from a source or from our primary. Raises CommandError."""
        if not client.is_loader:
            self._aof.rewrite_if_due()  # the gap between two imports may be too short for the cron
        if client.from_primary:
            self.tracking.establish(client, args)
        elif self.recorded.moving and (
            block := self.recorded.postpone(client, protocol.read_establish(args, lambda _slot: None).slots)
        ):
            return block
        elif self._admission.obstacle() and not client.in_unit:
            return self._postpone_import(client, args)
        else:
            self._start_import(client, args)
        return OK

    def _postpone_import(self, client: Client, args: list[bytes]) -> Block:
        block = Block(POSTPONED, None, lambda: b"", lambda: None, may_time_out=False)

        async def start_later() -> None:
            await self._admission.wait()
            if client.blocked is not block or client.closing:
                return
            try:
                self._start_import(client, args)
            except CommandError as refused:
                self._clients.unblock(client, error(refused.text))
            else:
                self._clients.unblock(client, OK)

        self.start(start_later)
        return block

    def _start_import(self, client: Client, args: list[bytes]) -> None:
        """A source wants to send slots. Raises CommandError, also while imports from before the last restart
        are still unresolved.
        """
        self.tracking.resolve_open()
        if self.tracking.is_staging:
            raise CommandError(b"TRYAGAIN Imports from before the restart are still being resolved")
        self.target.establish(client, args)

    def check_not_moving(self, slot: int) -> None:
        """Raises CommandError if the slot is in an atomic migration: a slot moves in one way at a time."""
        if self.source.moves(slot) or self.target.moves(slot):
            raise CommandError(b"ERR Slot %d is being moved by CLUSTER MIGRATESLOTS" % slot)

    def check_may_import(self, slot: int) -> None:
        """Raises CommandError while this node still has keys of the slot that may be stale."""
        if slot in self.old_keys.slots:
            raise CommandError(
                b"TRYAGAIN Old keys of slot %d are still being compared with those of its owner" % slot
            )
        if self._replication.is_primary and (self.tracking.stages(slot) or self.target.deletes(slot)):
            raise CommandError(b"TRYAGAIN An interrupted import of slot %d is still being resolved" % slot)

    def finish_cleanup(self, slot: int) -> None:
        """Call before a slot can get keys again. A later DEL would hit them on replicas and in the AOF."""
        if self._replication.is_primary:
            self._slot_cleanup.finish([slot])
            if slot in self.exported_slots.slots:  # or a promoted replica would delete them
                self.exported_slots.announce()

    def count_ongoing(self) -> int:
        return self.source.ongoing + self.target.ongoing

    def info(self) -> Sources:
        """The fields of INFO stats."""
        return {
            "slot_migrations_ongoing": self.count_ongoing,
            **self.jobs.info(),
        }

    # Events

    def routes_changed(self) -> None:
        """Handles a change of slot ownership.

        Runs as one of the core's effects, so it must not call `order`.
        """
        primary = self._cluster.core.state.my_primary
        if primary is not None and primary.myself:
            self._led_shard = primary.shard_id
        before, self._shard_slots = self._shard_slots, SlotSet() if primary is None else primary.slots
        self.invalidate(before - self._shard_slots)
        self.recorded.routes_changed()
        self.key_moves.routes_changed()
        self.source.routes_changed()
        self.target.routes_changed()
        self.tracking.routes_changed()
        if self._slot_cleanup.count:
            self._slot_cleanup.finish(self._cluster.core.state.me.slots)

    def invalidate(self, slots: SlotSet) -> None:
        """Fails WATCH and invalidates cached keys, also missing ones, so that nothing depends on a return.

        Call as soon as the keys of these slots can change without this node seeing each change.
        """
        if slots:
            self._watches.touch_slots(slots)
            for callback in self.on_invalidated:
                callback(slots)

    def slots_lost(self, slots: SlotSet) -> None:
        if dropped := self._slot_cleanup.take(slots):
            self._watches.recheck()
            self._log.notice(f"Deleting {dropped} keys of slots that other nodes own now ({slots})")

    def role_changed(self) -> None:
        """Updates the migrations after this node has become a replica or a primary."""
        self.key_moves.role_changed()
        if self._replication.is_primary:
            self._slot_cleanup.resume()
            self.tracking.promoted()
            self.slots_lost(self._cluster.core.inherit_exports(self.exported_slots.slots))
            return
        self.routes_changed()  # giving away its last slots is what makes a source a replica
        if self._cluster.core.state.me.shard_id == self._led_shard:
            self._slot_cleanup.suspend()
        else:
            self._slot_cleanup.drop()
        self.old_keys.forget()
        self.source.demoted()
        for incoming in self.target.demoted():
            self.tracking.add(incoming.job, incoming.job.source, incoming.staging)

    def data_replaced(self) -> None:
        """Drops the state that a full sync has made obsolete."""
        self._watches.touch_slots(SlotSet.all())  # a key may have come and gone before the snapshot
        self.tracking.data_replaced()
        self.exported_slots.slots = SlotSet()
        self._slot_cleanup.drop()
        self.old_keys.forget()

    def cut_off(self, peers: frozenset[str]) -> None:
        """An injected fault: breaks the links to and from these nodes."""
        self.source.cut_off(peers)
        self.target.cut_off(peers)

    def every_second(self) -> None:
        self.target.every_second()
        self.orders.every_second()
        self.exported_slots.announce()
        self.open_slots.repeat_if_due()
        self.jobs.trim()
