"""Creates every service of a node, in dependency order.

Nothing here touches a socket or a data file. A service gets the context, and the services below it by keyword
(docs/architecture.md has their order). What it needs from a service that is created later is passed as a
callable that looks it up.
"""

import random
import secrets
from collections.abc import Callable, Mapping, Sequence, Set
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from gossip.slots import SLOT_COUNT
from node.acl.service import Acl
from node.app.admission import Server
from node.app.command_table import command_table
from node.app.containment import Containment
from node.app.process import CannotStartError
from node.base.clock import Clock
from node.base.faults import Faults
from node.base.installation import load_packages
from node.base.modes import CACHE_VARIABLE
from node.base.parallel import runs_in_parallel
from node.base.state import StateFlag
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.commands.cluster_access import ClusterAccess
from node.config import table as directives
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.config.file import ConfigLine
from node.config.mode import choose_mode, stay_synced
from node.context import create_context
from node.dataset.lazyfree import LazyFree
from node.dispatch.blocking import Blocking
from node.dispatch.checks import Checks
from node.dispatch.deps import CheckDeps
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.effects import Effects
from node.dispatch.fieldsets import Fieldsets
from node.dispatch.notifications import Notifications
from node.dispatch.observers import Observers
from node.dispatch.propagation import TO_FILES, PropagationLog
from node.dispatch.pubsub import PubSub
from node.dispatch.reservations import Reservations
from node.dispatch.snapshot_waits import SnapshotWaits
from node.dispatch.tracking import Tracking
from node.dispatch.vsim_jobs import VsimJobs
from node.dispatch.watches import Watches
from node.engine.core import dictionaries
from node.fanout.scheduler import QueryScheduler
from node.fanout.service import FanoutQueries
from node.formats.data_version import DataVersion
from node.housekeeping.cron import Cron
from node.housekeeping.import_mode import ImportMode
from node.housekeeping.shutdown import ShutdownManager
from node.key_migration.hints import Hints
from node.key_migration.in_flight import KeysInFlight
from node.key_migration.restore_jobs import RestoreJobs
from node.key_migration.service import KeyMigrator
from node.key_migration.targets import TargetPool
from node.memory.client_eviction import ClientEviction
from node.memory.compression import Compression
from node.memory.defrag import Defrag
from node.memory.eviction import Eviction
from node.memory.keysizes import KeySizes
from node.modules.service import Modules
from node.net.accepting import Admission
from node.net.loop import EventLoop
from node.observe.access import AccessRecorder
from node.observe.call_costs import CallCosts
from node.observe.client_buffers import ClientBufferStats
from node.observe.commandlog import CommandLog
from node.observe.commandstats import CommandTimer
from node.observe.hot_keys import HotKeys
from node.observe.identity import Identity
from node.observe.info import Info, Of
from node.observe.latency import LatencyMonitor
from node.observe.log import open_log
from node.observe.memory import MemoryWatch
from node.observe.memory_report import MemoryReport
from node.observe.monitor import Monitors
from node.observe.python_heap import exempted
from node.observe.slot_counters import SlotCounters
from node.persistence.aof.service import Aof
from node.persistence.aof.writer import AofWriter
from node.persistence.loading import LoadProgress
from node.persistence.rdb_loader import RdbLoader
from node.persistence.reload import SnapshotReloader
from node.persistence.saving import SnapshotSaver
from node.persistence.snapshot import Snapshots, StreamPosition
from node.persistence.template_hints import TemplateHints
from node.proxy.peers.acceptor import Acceptor
from node.proxy.peers.unproven_login import LINKS
from node.replication.service import Replication
from node.replication.stream import Stream
from node.scripting.child import ChildProcesses
from node.scripting.service import Scripting
from node.search.catalog.exchange import CatalogExchange
from node.search.catalog.feed import CatalogFeed
from node.search.service import Search
from node.tls.contexts import Tls

if TYPE_CHECKING:
    import trio

    from node.cluster.host import DataHost
    from node.cluster.service import Cluster
    from node.proxy.commit.service import AtomicCommit
    from node.proxy.script_info import ScriptInfo
    from node.proxy.service import Proxy
    from node.proxy.sessions.base import ServerDeps
    from node.proxy.shared_state import SharedState
    from node.sentinel.service import SentinelService
    from node.shared_settings.saved import SavedSettings
    from node.shared_settings.service import SharedSettings
    from node.slot_migration.service import Migrations

CLUSTER_PACKAGES = (
    "node.cluster",
    "node.shared_settings",
    "node.slot_migration",
    "node.fanout",
    "node.proxy",
)


def _complete(config: Config, given: Set[Directive[Any]]) -> tuple[SavedSettings | None, list[str]]:
    """Gives the configuration the cluster's directives, and its mode. Raises CannotStartError.

    Also returns the names of the node's directives that its shard overrides.
    """
    saved, recorded, overridden = None, None, []
    if config[directives.CLUSTER_ENABLED]:
        from node.cluster.nodes_file import recorded_mode
        from node.shared_settings.saved import SavedSettings, SavedSettingsError

        try:
            saved = SavedSettings(config)
        except SavedSettingsError as error:
            raise CannotStartError(str(error)) from None
        shared = saved.restore_directives()
        recorded = recorded_mode(config.resolve(config[directives.CLUSTER_CONFIG_FILE]))
        if recorded and recorded.is_synced_copy:
            overridden = stay_synced(config, given - shared)
        given |= shared
    try:
        choose_mode(config, given, recorded.is_cache if recorded else None)
    except ConfigError as error:
        raise CannotStartError(f"{CACHE_VARIABLE}: {error}") from None
    return saved, overridden


class Services:
    """The services of one node."""

    def __init__(
        self,
        config: Config,
        lines: Mapping[str, Sequence[ConfigLine]],
        *,
        as_sentinel: bool = False,
        given: Set[Directive[Any]] = frozenset(),
    ) -> None:
        """`lines` holds the configuration lines that are not directives, keyed by their first argument.

        Raises ConfigFileError or CannotStartError for errors in those lines or in the ACL file.
        """
        self.config = config
        self.as_sentinel = as_sentinel
        self._saved_settings, overridden = (None, []) if as_sentinel else _complete(config, given)
        self.settings: SharedSettings | None = None
        self.log = open_log(config, self._role_letter)
        self.migrations: Migrations | None = None
        self.commit: AtomicCommit | None = None
        self._make_foundation()
        self._make_clients()
        self._make_observers()
        self._make_storage()
        self._make_cluster_side()
        self._make_serving(lines)
        for name in overridden:
            self.log.warning(f"Ignoring {name}, since this node's shard is durable. CONFIG SET changes it.")

    def new_client(self, number: int) -> Client:
        """A client without a connection."""
        return Client(number, self.databases, self.changes, self.served)

    def apply_changes(self) -> None:
        """For changes that were made outside a command."""
        self.dispatcher.apply_changes()

    def is_importing(self) -> bool:
        """Whether a slot import has staged keys, which are in the stream but not in a snapshot."""
        return self.migrations is not None and self.migrations.is_staging

    def is_replica(self) -> bool:
        """Whether this node is a replica, or will be one as soon as its data is loaded."""
        if not self.replication.is_primary:
            return True
        if not self.loading.active:
            return False
        if self.cluster is not None:
            return self.cluster.core.state.me.is_replica
        return self.config[directives.REPLICAOF] is not None

    def make_dispatcher(self) -> Dispatcher:
        deps = CheckDeps(
            acl=self.acl,
            clients=self.clients,
            script_flags=self.scripting.flags_of,
            script_reach=self.scripting.reach_of,
            script_exchange=self.scripting.exchange_for,
            await_counts=self.scripting.await_counts,
            busy_text=self.scripting.runs.busy_text,
            route=self.cluster.router.route if self.cluster else None,
            moved=self.cluster.router.moved if self.cluster else [],
            holds=[
                *([self.migrations.slot_pause] if self.migrations else []),
                self.moving.flight.block_reason,
            ],
            in_flight=self.moving.flight,
            reservations=self.reservations,
            snapshot_waits=self.snapshot_waits,
            primary=lambda: self.replication.follower.primary,
            eviction=self.eviction,
            aof_error=lambda: self.aof.writer.error,
            replica_disk_errors=self._disk_errors.of_replicas if self.cluster else str,
        )
        checks = Checks(self.server_state, deps)
        observers = Observers(
            self.stats, self.timing, self.call_costs, self.slot_counters, self.monitors.clients
        )
        return Dispatcher(
            table=self.table,
            stats=self.stats,
            clients=self.clients,
            timers=self.timers,
            checks=checks,
            effects=self.effects,
            observers=observers,
        )

    def _is_moving_slot(self) -> bool:
        return self.migrations is not None and self.migrations.is_holding

    def _hides_keys(self) -> bool:
        return self.migrations is not None and self.migrations.hides_keys

    def _is_exporting(self, slot: int) -> bool:
        return self.migrations is not None and self.migrations.source.moves(slot)

    def _may_change_in_pause(self) -> bool:
        is_handing_over = self.migrations is not None and self.migrations.source.is_handing_over
        return is_handing_over or self.reservations.delays_failover()

    def _is_loading(self) -> bool:
        return StateFlag.LOADING in self.server_state

    def _has_primary(self) -> bool:
        return not self.replication.is_primary

    def _is_data_dropped(self) -> bool:
        return self.replication.follower.gave_up_data

    def _snapshot_position(self) -> StreamPosition | None:
        if self.cluster is not None:
            self.cluster.sync_slots()
        return self.replication.position_for_file(hides_keys=self._hides_keys())

    def _role_letter(self) -> str:
        if self.as_sentinel:
            return "X"
        return "S" if self.is_replica() else "M"

    def _make_foundation(self) -> None:
        """Creates the context, and the helpers that need no service."""
        config = self.config
        self.clock = Clock()
        self.loop = EventLoop(self.clock)
        self.context = context = create_context(config, self.log, self.clock, self.loop)
        self.errors, self.stats, self.server_state = context.errors, context.stats, context.server_state
        self.timers, self.clients = context.timers, context.clients
        self.databases, self.changes, self.policy = context.databases, context.changes, context.policy
        self.lazyfree = LazyFree()
        self.faults = Faults(self.timers.after)
        self.identity = Identity(config, self.is_replica, as_sentinel=self.as_sentinel)
        self.tls = Tls(config, self.log)

    def _make_clients(self) -> None:
        """Creates ACL, search, and the blocking and notification services."""
        config = self.config
        self.acl = Acl(self.context)
        self.propagation = PropagationLog(self.changes.sinks)
        self.blocking = Blocking(self.clients)
        self.watches = Watches(self.clock, self.databases)
        self.snapshot_waits = SnapshotWaits(self.server_state, self.clients)
        self.reservations = Reservations(self.server_state, self.clients, self.timers)
        self.pubsub = PubSub(self.clients, self.timers)
        self.tracking = Tracking(config, self.clock, self.clients, self.timers)
        self.effects = Effects(
            databases=self.databases,
            changes=self.changes,
            state=self.server_state,
            log=self.propagation,
            watches=self.watches,
            blocking=self.blocking,
            invalidation=self.tracking.invalidation,
            notifications=Notifications(config, self.changes, self.pubsub),
            guard=self.clients.guard,
        )
        self.long_replies = LongReplies(self.clock, self.clients, self.timers, exempted)
        self.key_sizes = KeySizes(self.context)
        self.search = Search(
            self.context,
            acl=self.acl,
            database=self.databases[0],
            effects=self.effects,
            propagation=self.propagation,
        )

    def _make_observers(self) -> None:
        config = self.config
        self.slot_counters = SlotCounters()
        self.timing = CommandTimer(config)
        self.command_log = CommandLog(config)
        self.call_costs = CallCosts(config, self.command_log.hear_large)
        self.hot_keys = HotKeys(self.clock, self.timers, self.call_costs)
        self.latency = LatencyMonitor(config)
        self.monitors = Monitors()
        self.info = Info()
        self.forks = ChildProcesses()
        self.scripting = Scripting(
            self.context,
            propagation=self.propagation,
            forks=self.forks,
            acl=self.acl,
            is_moving_slot=self._is_moving_slot,
        )
        self.memory = MemoryWatch(self.scripting.memory_bytes, Of(self.changes, "total"))
        self.client_buffers = ClientBufferStats(
            self.clients.by_id, self.clock, lambda: self.replication.stream.unsent_bytes()
        )
        self.memory_report = MemoryReport(
            self.memory,
            self.databases,
            self.client_buffers,
            lambda: len(self.replication.stream.backlog or ()),
            lambda: self.aof.writer.buffer_bytes,
        )
        self.cron = Cron(
            self.context,
            apply_expired=self.apply_changes,
            lazyfree=self.lazyfree,
            reservations=self.reservations,
        )
        self.compression = Compression(
            self.context,
            staged=lambda: self.migrations.target.staged_databases() if self.migrations else (),
            is_indexing=self.search.is_indexing,
        )
        self.defrag = Defrag(self.context, watch=self.memory)
        self.cron.every_round += [self.defrag.tick, self.search.tick]
        self.cron.every_second.append(self.search.every_second)

    def _make_storage(self) -> None:
        """Persistence and replication, both of which also carry the function libraries and the indexes."""
        config, log = self.config, self.log
        self.loading = LoadProgress(self.server_state)
        self.accesses = AccessRecorder(config, self.clock, self.policy.uses)
        self.cron.every_second.append(self.accesses.warn_of_late_start)
        self.snapshots = Snapshots(self.context, functions=self.scripting.texts, usage=self.accesses.usage)
        self.template_hints = TemplateHints(self.server_state, self.is_importing)
        self.hints = Hints(self.template_hints, self.propagation)
        self.snapshots.aux_data += [self.search, self.template_hints, self.compression]
        stream = Stream()
        writer = AofWriter(
            self.context,
            snapshots=self.snapshots,
            propagation=self.propagation,
            faults=self.faults,
            stream=stream,
        )
        self.aof = Aof(
            self.context,
            propagation=self.propagation,
            snapshots=self.snapshots,
            writer=writer,
            is_importing=self.is_importing,
            is_data_dropped=self._is_data_dropped,
        )
        self.cron.every_round.append(self.aof.tick)
        self.cron.due_in_s.append(writer.due_in_s)
        self.loaded_version = DataVersion()  # of the files at startup
        self.saving = SnapshotSaver(
            self.context,
            run_id=self.identity.run_id,
            snapshots=self.snapshots,
            position=self._snapshot_position,
            lineage=self.aof.snapshot_lineage,
            is_replica=self._has_primary,
            has_other_copy=lambda: writer.has_record or self.aof.is_on,
            is_data_dropped=self._is_data_dropped,
            die=log.die,
        )
        self.loads = RestoreJobs(self.context)
        self.replication = Replication(
            self.context,
            lazyfree=self.lazyfree,
            sinks=self.propagation.sinks,
            accesses=self.accesses,
            faults=self.faults,
            tls=self.tls,
            loading=self.loading,
            snapshots=self.snapshots,
            aof=self.aof,
            loads=self.loads,
            take_aux_data=self.take_aux_data,
            losses=self.search.losses_of,
            stream=stream,
            new_client=self.new_client,
            dispatcher=lambda: self.dispatcher,
            hides_keys=self._hides_keys,
            used_bytes=self.memory.used_bytes,
            hold_writes=partial(self.snapshot_waits.hold_writes, "full sync"),
        )

    def take_aux_data(self, file: RdbLoader) -> None:
        """Replaces the functions, indexes and prepared parts with those of a file whose keys are loaded."""
        self.scripting.take(file.functions)
        self.search.take_records(file.search, self.log)
        if self.commit is not None:
            self.commit.table.take_from(file)
        self.eviction.follow_copy()

    def _make_cluster_side(self) -> None:
        """The cluster, and key and slot migration; MIGRATE also works outside a cluster."""
        self.cluster: Cluster | None = None
        if self.config[directives.CLUSTER_ENABLED]:
            self._make_cluster_services()
        else:
            self.acceptor = Acceptor(self.context, acl=self.acl, reservations=self.reservations, cluster=None)
            self.cluster_access = ClusterAccess(self.config, None, None, None, self._is_loading)
        self.searches = VsimJobs(self.config, self.clients)
        core = None if self.cluster is None else self.cluster.core
        scheduler = QueryScheduler(
            self.context, is_alone=lambda: not runs_in_parallel() and StateFlag.BUSY not in self.server_state
        )
        self.fanout = FanoutQueries(
            self.context,
            scheduler=scheduler,
            core=core,
            proxy=self._started_proxy,
            definitions=self.search,
            memory=self.search.memory,
            table=lambda: self.table,
        )
        self.moving = self._make_moving()
        for database in self.databases:
            database.readable = self.cluster.router.served_readonly if self.cluster else None
        self.served = self.cluster.router.served if self.cluster else bytearray(b"\x01" * SLOT_COUNT)

    def _make_cluster_services(self) -> None:
        """Creates the services of cluster mode; other nodes do not import them. Raises CannotStartError."""
        load_packages(*CLUSTER_PACKAGES)
        from gossip.messages import DISK_NOTES, NOTES, PROXY_NOTES
        from node.cluster.disk_errors import DiskErrors
        from node.cluster.host import DataHost
        from node.cluster.nodes_file import NodesFileError
        from node.cluster.replies import ClusterReplies

        host = DataHost(
            self.context,
            replication=self.replication,
            aof=self.aof,
            may_change=self._may_change_in_pause,
            runs_script=lambda: self.scripting.runs.running is not None,
        )
        try:
            self.cluster = cluster = self._make_cluster(host)
        except NodesFileError as error:
            raise CannotStartError(str(error)) from None
        self.acceptor = Acceptor(self.context, acl=self.acl, reservations=self.reservations, cluster=cluster)
        self._shared_state = shared = cache(partial(self._make_shared_state, cluster))
        cluster.on_note[PROXY_NOTES] = lambda sender, note: shared().received(sender, note)
        self.clients.use_unique_ids()
        self.migrations = self._make_migrations(cluster)
        self._share_scripts(cluster, self.migrations)
        self.search.exchange = exchange = cache(partial(self._make_exchange, cluster))
        cluster.on_note[NOTES] = lambda sender, note: (
            self.acceptor.unproven.confirm if note.startswith(LINKS) else exchange().notes.received
        )(sender, note)
        self._disk_errors = DiskErrors(cluster, self.aof.writer)
        cluster.on_note[DISK_NOTES] = self._disk_errors.received
        self.cron.every_second += [self.acceptor.close_failed, self._disk_errors.every_second]
        self.cron.every_second += [cluster.proofs.forget_closed, cluster.bus.end_slow_openings]
        cluster.router.on_change.append(self.acceptor.note_change)
        replies = ClusterReplies(self.config, cluster, host, self._is_loading)
        self.settings = self._share_settings(cluster)
        self.commit = self._make_commit(cluster, self.settings)
        self.migrations.transactions.marks = self.commit.table.marks
        self.migrations.transactions.forget_marks = self.commit.resolver.forget_marks
        self.cluster_access = ClusterAccess(
            self.config, cluster, self.migrations, replies, self._is_loading, self.settings
        )

    def _share_settings(self, cluster: Cluster) -> SharedSettings:
        from gossip.messages import SETTINGS_NOTES
        from node.cluster.notes import Notes
        from node.shared_settings.local import LocalSettings
        from node.shared_settings.service import SharedSettings

        assert self._saved_settings is not None
        local = LocalSettings(
            self.context,
            saved=self._saved_settings,
            acl=self.acl,
            node_id=lambda: cluster.core.state.me.node_id,
            is_loading=lambda: self.loading.active or self.loading.beside,
        )
        notes = Notes(self.timers, cluster, SETTINGS_NOTES)
        settings = SharedSettings(
            self.context, local=local, acl=self.acl, tls=self.tls, cluster=cluster, notes=notes
        )
        cluster.on_note[SETTINGS_NOTES] = notes.received
        self.cron.every_second.append(settings.every_second)
        return settings

    def _make_commit(self, cluster: Cluster, settings: SharedSettings) -> AtomicCommit:
        from node.proxy.commit.running import PartRunner
        from node.proxy.commit.service import AtomicCommit

        runner = PartRunner(
            self.context,
            acl=self.acl,
            scripts=self.scripting.scripts,
            new_client=self.new_client,
            dispatcher=lambda: self.dispatcher,
        )
        commit = AtomicCommit(
            self.context,
            cluster=cluster,
            replication=self.replication,
            reservations=self.reservations,
            propagation=self.propagation,
            runner=runner,
            lacking=settings.lacking,
        )
        self.snapshots.aux_data.append(commit.table)
        self.cron.every_second.append(commit.resolver.every_second)
        return commit

    def _make_cluster(self, host: DataHost) -> Cluster:
        from node.cluster.service import Cluster

        rng = random.Random(secrets.randbits(64))
        cluster = Cluster(
            self.context,
            watches=self.watches,
            reservations=self.reservations,
            pubsub=self.pubsub,
            faults=self.faults,
            tls=self.tls,
            acl=self.acl,
            scripting=self.scripting,
            replication=self.replication,
            host=host,
            aof_writer=self.aof.writer,
            rng=rng,
        )
        for database in self.databases:
            database.on_slots_replaced.append(self.effects.slots_replaced)
        cluster.on_flushed += [host.forget_position, self.aof.writer.drop_position]
        cluster.on_flushed.append(partial(self.propagation.propagate, 0, [b"FLUSHALL"], TO_FILES))
        cluster.on_flushed.append(self.saving.flushed)
        return cluster

    def _make_migrations(self, cluster: Cluster) -> Migrations:
        from node.slot_migration.service import Migrations

        migrations = Migrations(
            self.context,
            propagation=self.propagation,
            watches=self.watches,
            blocking=self.blocking,
            effects=self.effects,
            faults=self.faults,
            tls=self.tls,
            acl=self.acl,
            snapshots=self.snapshots,
            aof=self.aof,
            scripting=self.scripting,
            replication=self.replication,
            cluster=cluster,
            new_client=self.new_client,
            table=lambda: self.table,
            reservations=self.reservations,
        )
        self.cron.every_second.append(migrations.every_second)
        return migrations

    def _share_scripts(self, cluster: Cluster, migrations: Migrations) -> None:
        from gossip.messages import SCRIPT_NOTES, SUBSCRIBER_NOTES
        from node.cluster.notes import Notes
        from node.cluster.script_exchange import ScriptExchange
        from node.cluster.subscriber_counts import SubscriberCounts

        notes = Notes(self.context.timers, cluster, SCRIPT_NOTES)
        self.scripting.exchange = exchange = ScriptExchange(
            self.context,
            scripting=self.scripting,
            cluster=cluster,
            notes=notes,
            restore_libraries=migrations.target.restore_functions,
        )
        cluster.on_note[SCRIPT_NOTES] = notes.received
        notes = Notes(self.context.timers, cluster, SUBSCRIBER_NOTES)
        self.scripting.subscribers = counts = SubscriberCounts(
            self.context, scripting=self.scripting, channels=self.pubsub, cluster=cluster, notes=notes
        )
        cluster.on_note[SUBSCRIBER_NOTES] = notes.received
        self.cron.every_second += [exchange.every_second, counts.every_second]

    def _make_exchange(self, cluster: Cluster) -> CatalogExchange:
        from gossip.messages import NOTES
        from node.cluster.notes import Notes

        return CatalogExchange(
            self.context,
            search=self.search,
            cluster=cluster,
            notes=Notes(self.context.timers, cluster, NOTES),
            propagation=self.propagation,
            feed=CatalogFeed(self.context, self.search, self.replication),
        )

    def _make_eviction(self) -> None:
        self.cron.every_round += [partial(self.compression.hint_in, self.aof.writer), self.compression.tick]
        self.cron.every_second.append(dictionaries.sweep)
        self.loading.on_progress.append(self.lazyfree.keep_pace)
        self.loading.on_progress.append(self.compression.follow_loading)
        self.eviction = Eviction(
            self.context,
            compression=self.compression,
            lazyfree=self.lazyfree,
            watch=self.memory,
            accesses=self.accesses,
            propagation=self.propagation,
            snapshots=self.snapshots,
            snapshot_waits=self.snapshot_waits,
            replication=self.replication,
            migrations=self.migrations,
            queries=self.search.memory,
            indexes=self.search,
            apply_removed=self.apply_changes,
        )
        self.lifecycle.before_last_save.append(self.replication.mark_exit)
        self.cron.every_round.append(self.replication.mark_position)
        client_eviction = ClientEviction(self.context, self.long_replies)
        self.loop.budget_hooks.append(client_eviction.enforce)
        self.cron.every_round += [self.eviction.relieve, client_eviction.tick]
        self.clients.on_pause.append(self.eviction.check_again)

    def _make_moving(self) -> KeyMigrator:
        flight = self.cron.in_flight = KeysInFlight(self.context, watchers=self.effects.slot_watchers)
        if self.cluster is not None:
            self.cluster.router.in_flight = flight
        return KeyMigrator(
            self.context,
            flight=flight,
            targets=TargetPool(
                lambda: self.config[directives.BIND_SOURCE_ADDR], self.faults.may_reach, self.tls.to_node
            ),
            apply_removed=self.apply_changes,
            is_replica=self._has_primary,
            in_cluster=self.cluster is not None,
            guard=self.migrations.key_moves if self.migrations else None,
        )

    def _make_serving(self, lines: Mapping[str, Sequence[ConfigLine]]) -> None:
        """The commands, and what runs them."""
        config = self.config
        self.reload = SnapshotReloader(
            self.context,
            accesses=self.accesses,
            saving=self.saving,
            take_aux_data=self.take_aux_data,
            losses=self.search.losses_of,
            is_replica=self.is_replica,
        )
        self.lifecycle = ShutdownManager(
            self.context,
            loading=self.loading,
            saving=self.saving,
            aof=self.aof,
            replication=self.replication,
            cluster=self.cluster,
            as_sentinel=self.as_sentinel,
        )
        load_packages("node.modules.api")  # for a later MODULE LOAD
        server_deps = cache(self._make_server_deps)
        self.script_info = None if self.cluster is None else self._make_script_info(server_deps)
        self.modules = Modules(
            self.context,
            acl=self.acl,
            units=lambda: self.dispatcher,
            is_exporting=self._is_exporting,
            cluster_info=self.script_info,
        )
        self.sentinels = self._make_sentinels(lines.get("sentinel", ())) if self.as_sentinel else None
        services = self._for_handlers()
        if self.sentinels is not None:
            services.append(self.sentinels)
        self.table = command_table(services, lines, self.acl, self.modules, as_sentinel=self.as_sentinel)
        self._make_eviction()
        self.dispatcher = self.make_dispatcher()
        self.loop.connect_to(self.dispatcher)
        self.containment = Containment(self.context, propagation=self.propagation, dispatcher=self.dispatcher)
        import_mode = ImportMode(self.context, self.pubsub, self.replication.choose_expiry)
        self.cron.every_second.append(import_mode.every_second)
        self.admission = Admission(self.loop, self.databases, self.changes, self.served)
        self.acceptor.admission = self.admission
        self.server = Server(
            self.context, admission=self.admission, acl=self.acl, tls=self.tls, as_sentinel=self.as_sentinel
        )
        has_proxy = config[directives.CLUSTER_PROXY_PORT] or config[directives.CLUSTER_PROXY_TLS_PORT]
        if has_proxy and self.cluster is not None and self.table.current_name(b"HELLO") is None:
            raise CannotStartError(
                "A proxy port needs HELLO to reach the other nodes, but rename-command disables it. "
                "Give it a secret name instead, the same on all nodes."
            )
        self.proxy = self._make_proxy(self.cluster) if has_proxy and self.cluster is not None else None
        if self.proxy is not None:
            self.server.add_proxy_ports(partial(self.proxy.adopt, server_deps()))
            self.proxy.on_clients_closed.append(self.server.end_proxy_handshakes)
            self.lifecycle.proxy = self.proxy

    def _make_proxy(self, cluster: Cluster) -> Proxy:
        from node.proxy.service import Proxy

        return Proxy(
            self.context,
            acceptor=self.acceptor,
            tls=self.tls,
            faults=self.faults,
            cluster=cluster,
            table=self.table,
            lacking=self.cluster_access.settings.lacking,
        )

    def _make_script_info(self, server: Callable[[], ServerDeps]) -> ScriptInfo:
        from node.proxy.script_info import ScriptInfo

        info = ScriptInfo(
            self.context, scripting=self.scripting, acl=self.acl, server=server, proxy=self._started_proxy
        )
        self.cron.every_second.append(info.every_second)
        return info

    def _make_shared_state(self, cluster: Cluster) -> SharedState:
        from gossip.messages import PROXY_NOTES
        from node.cluster.notes import Notes
        from node.proxy.shared_state import SharedState

        notes = Notes(self.context.timers, cluster, PROXY_NOTES)
        shared = SharedState(self.context, cluster=cluster, notes=notes)
        self.cron.every_second.append(shared.greet)
        return shared

    def _make_server_deps(self) -> ServerDeps:
        from node.proxy.sessions.base import ServerDeps

        assert self.cluster is not None
        return ServerDeps(
            config=self.config,
            clients=self.clients,
            state=self.cluster.core.state,
            info=self.info,
            shared=self._shared_state(),
            settings=self.cluster_access.settings,
            runs=self.scripting.runs,
            scripts=self.scripting.scripts,
            invalidation=self.tracking.invalidation,
        )

    def _started_proxy(self, nursery: trio.Nursery) -> Proxy:
        """A node without a proxy port gets one for its links, at its first query of the whole cluster."""
        if self.proxy is None:
            assert self.cluster is not None
            self.proxy = self._make_proxy(self.cluster)
            nursery.start_soon(self.proxy.run, lambda _has_owners: None)
        return self.proxy

    def _make_sentinels(self, lines: Sequence[ConfigLine]) -> SentinelService:
        """`lines` are the configuration lines that start with `sentinel`. Raises ConfigFileError."""
        from node.sentinel.service import SentinelService  # only sentinels need to import it

        rng = random.Random(secrets.randbits(64))
        return SentinelService(self.context, pubsub=self.pubsub, tls=self.tls, lines=lines, rng=rng)

    def _for_handlers(self) -> list[object]:
        """The services that command handlers may ask for: see node.registry.spec."""
        return [
            self.clock,
            self.cluster_access,
            self.modules,
            self.moving,
            self.hints,
            self.loads,
            self.search,
            self.searches,
            self.fanout,
            self.acceptor,
            self.replication,
            self.replication.primary,
            self.aof,
            self.saving,
            self.reload,
            self.loading,
            self.snapshots,
            self.scripting,
            self.pubsub,
            self.tracking,
            Fieldsets(self.clients, self.memory.measure),
            self.key_sizes,
            self.long_replies,
            self.clients,
            self.config,
            self.accesses,
            self.memory_report,
            self.defrag,
            self.compression,
            self.lifecycle,
            self.identity,
            self.acl,
            self.stats,
            self.info,
            self.slot_counters,
            self.timing,
            self.command_log,
            self.hot_keys,
            self.latency,
            self.monitors,
            self.lazyfree,
            self.policy,
            self.cron,
            self.log,
            self.context.audit,
            self.faults,
        ]
