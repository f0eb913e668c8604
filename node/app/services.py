"""Creates every service of a node, in dependency order.

Nothing here touches a socket or a data file. A service gets the services below it as constructor arguments
(docs/architecture.md has their order). What it needs from a service that is created later is passed as a
callable that looks it up.
"""

from __future__ import annotations

import random
import secrets
from collections.abc import Mapping, Sequence
from functools import cache, partial
from typing import TYPE_CHECKING

from gossip.messages import NOTES, PROXY_NOTES, SCRIPT_NOTES, SUBSCRIBER_NOTES
from gossip.slots import SLOT_COUNT
from node.acl.service import Acl
from node.app.admission import Server
from node.app.command_table import command_table
from node.app.containment import Containment
from node.base.clock import Clock
from node.base.faults import Faults
from node.base.parallel import runs_in_parallel
from node.base.state import ServerState, StateFlag
from node.base.timers import Timers
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.client.registry import Clients
from node.cluster.host import DataHost
from node.cluster.service import Cluster
from node.commands.cluster_access import ClusterAccess
from node.config import table as directives
from node.config.config import Config
from node.config.file import Line
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.dataset.lazyfree import LazyFree
from node.dispatch.blocking import Blocking
from node.dispatch.checks import Checks
from node.dispatch.deps import CheckDeps
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.effects import Effects
from node.dispatch.notifications import Notifications
from node.dispatch.observers import Observers
from node.dispatch.propagation import PropagationLog
from node.dispatch.pubsub import PubSub
from node.dispatch.reservations import Reservations
from node.dispatch.searches import Searches
from node.dispatch.tracking import Tracking
from node.dispatch.watches import Watches
from node.fanout.scheduler import Scheduler
from node.fanout.service import SpanningQueries
from node.housekeeping.cron import Cron
from node.housekeeping.import_mode import follow_import_mode
from node.housekeeping.shutdown import Lifecycle
from node.key_migration.in_flight import KeysInFlight
from node.key_migration.restore_jobs import Loads
from node.key_migration.service import Moving
from node.key_migration.targets import Targets
from node.memory.client_eviction import ClientEviction
from node.memory.defrag import Defrag
from node.memory.eviction import Eviction
from node.memory.keysizes import KeySizes
from node.modules.service import Modules
from node.net.accepting import Admission
from node.net.loop import EventLoop
from node.observe.access import Accesses
from node.observe.call_costs import CallCosts
from node.observe.client_buffers import ClientsSurvey
from node.observe.commandlog import CommandLog
from node.observe.commandstats import Timing
from node.observe.hot_keys import HotKeys
from node.observe.identity import Identity
from node.observe.info import Info, Of
from node.observe.internal_errors import InternalErrors
from node.observe.latency import Latency
from node.observe.log import open_log
from node.observe.memory import MemoryWatch
from node.observe.memory_report import MemoryReport
from node.observe.monitor import Monitors
from node.observe.slot_counters import SlotCounters
from node.observe.stats import Stats
from node.persistence.aof.service import Aof
from node.persistence.aof.writer import AofWriter
from node.persistence.child import Forks
from node.persistence.loading import Loading
from node.persistence.rdb_loader import RdbLoader
from node.persistence.reload import Reload
from node.persistence.saving import Saving
from node.persistence.snapshot import Snapshots, StreamPosition
from node.proxy.peers.acceptor import LINKS, Acceptor
from node.replication.service import Replication
from node.replication.stream import Stream
from node.scripting.service import Scripting
from node.search.service import Search
from node.tls.contexts import Tls

if TYPE_CHECKING:
    import trio

    from node.proxy.service import Proxy
    from node.proxy.sessions.base import ServerDeps
    from node.proxy.shared_state import SharedState
    from node.search.catalog.exchange import Exchange
    from node.sentinel.service import Sentinels
    from node.slot_migration.service import Migrations


class Services:
    """The services of one node."""

    def __init__(
        self, config: Config, lines: Mapping[str, Sequence[Line]], *, as_sentinel: bool = False
    ) -> None:
        """`lines` holds the configuration lines that are not directives, keyed by their first argument.

        Raises ConfigFileError or CannotStartError for errors in those lines or in the ACL file.
        """
        self.config = config
        self.as_sentinel = as_sentinel
        self.log = open_log(config, self._role_letter)
        self.migrations: Migrations | None = None
        self._make_foundation()
        self._make_clients()
        self._make_observers()
        self._make_storage()
        self._make_cluster_side()
        self._make_serving(lines)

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
            holds=[*([self.migrations.slot_pause] if self.migrations else []), self.moving.flight.hindrance],
            reservations=self.reservations,
            primary=lambda: self.replication.follower.primary,
            relieve_memory=self.eviction.relieve,
            aof_error=lambda: self.aof.writer.error,
        )
        checks = Checks(self.server_state, deps)
        observers = Observers(
            self.stats, self.timing, self.call_costs, self.slot_counters, self.monitors.clients
        )
        return Dispatcher(self.table, self.stats, self.clients, self.timers, checks, self.effects, observers)

    def _is_moving_slot(self) -> bool:
        return self.migrations is not None and self.migrations.is_holding

    def _may_change_in_pause(self) -> bool:
        is_handing_over = self.migrations is not None and self.migrations.source.is_handing_over
        return is_handing_over or self.reservations.has_writes()

    def _has_primary(self) -> bool:
        return not self.replication.is_primary

    def _snapshot_position(self) -> StreamPosition | None:
        return None if self.is_importing() else self.replication.position()

    def _fail(self, why: str) -> None:
        self.lifecycle.request_shutdown(why, exit_status=1)

    def _role_letter(self) -> str:
        if self.as_sentinel:
            return "X"
        return "S" if self.is_replica() else "M"

    def _make_foundation(self) -> None:
        """The databases and the clock."""
        config = self.config
        self.clock = Clock()
        self.stats = Stats()
        self.errors = InternalErrors(self.log, self.stats, self.log.die)
        self.server_state = ServerState()
        self.changes = Changes()
        self.policy = Policy()
        are_unsharded = config[directives.CLUSTER_UNSHARDED_DATABASES]
        self.databases = [
            Database(index, self.changes, self.policy, is_unsharded=are_unsharded and index > 0)
            for index in range(config[directives.DATABASES])
        ]
        has_no_other = config[directives.CLUSTER_ENABLED] and len(self.databases) == 1
        for database in self.databases:
            database.databases, database.is_clustered = self.databases, has_no_other
        self.lazyfree = LazyFree()
        self.loop = EventLoop(self.clock)
        self.timers = Timers(self.clock, self.loop.end_turn)
        self.faults = Faults(self.timers.after)
        self.identity = Identity(config, self.is_replica, as_sentinel=self.as_sentinel)
        self.tls = Tls(config, self.log)

    def _make_clients(self) -> None:
        """Clients, and the blocking and notification services."""
        config = self.config
        self.clients = Clients(self.clock, self.server_state, self.timers, self.stats, self.errors.report)
        self.acl = Acl(config, self.log, self.clock, self.clients)
        self.propagation = PropagationLog(self.changes.sinks)
        self.blocking = Blocking(self.clients)
        self.watches = Watches(self.clock, self.databases)
        self.reservations = Reservations(self.server_state, self.clients, self.timers)
        self.pubsub = PubSub(self.clients, self.timers)
        self.tracking = Tracking(config, self.clock, self.clients, self.timers)
        self.effects = Effects(
            self.databases,
            self.changes,
            self.server_state,
            self.propagation,
            self.watches,
            self.blocking,
            self.tracking.invalidation,
            Notifications(config, self.changes, self.pubsub),
        )
        self.long_replies = LongReplies(self.clock, self.clients, self.timers)
        self.key_sizes = KeySizes(self.databases, self.clock, self.clients, self.timers)
        self.search = Search(
            config, self.clock, self.server_state, self.timers, self.acl, self.databases[0], self.effects,
            self.propagation,
        )  # fmt: skip

    def _make_observers(self) -> None:
        config = self.config
        self.slot_counters = SlotCounters()
        self.timing = Timing(config)
        self.command_log = CommandLog(config)
        self.call_costs = CallCosts(config, self.command_log.hear_large)
        self.hot_keys = HotKeys(self.clock, self.timers, self.call_costs)
        self.latency = Latency(config)
        self.monitors = Monitors()
        self.info = Info()
        self.forks = Forks(self.log)
        self.scripting = Scripting(
            config, self.log, self.clock, self.server_state, self.errors, self.clients, self.propagation,
            self.loop, self.forks, self.acl, self._is_moving_slot,
        )  # fmt: skip
        self.memory = MemoryWatch(self.scripting.memory_bytes, Of(self.changes, "total"))
        self.clients_survey = ClientsSurvey(self.clients.by_id, self.clock)
        self.memory_report = MemoryReport(
            self.memory,
            self.databases,
            self.clients_survey,
            lambda: len(self.replication.stream.backlog or ()),
            lambda: self.aof.writer.buffer_bytes,
        )
        self.cron = Cron(
            self.clock,
            self.stats,
            self.databases,
            self.policy,
            self.apply_changes,
            self.loop.end_turn,
            self.lazyfree,
            self.reservations,
        )
        self.defrag = Defrag(
            config, self.stats, self.server_state, self.databases, self.memory, self.timers, self.forks
        )
        self.cron.every_round += [self.defrag.tick, self.search.tick]
        self.cron.every_second.append(self.search.every_second)

    def _make_storage(self) -> None:
        """Persistence and replication, both of which also carry the function libraries and the indexes."""
        config, log = self.config, self.log
        self.loading = Loading(self.server_state)
        self.accesses = Accesses(config, self.clock, self.policy.uses)
        self.forks.on_child.append(self.accesses.follow_child)
        self.snapshots = Snapshots(
            self.databases, self.log, self.forks, self.scripting.texts, self.accesses.usage
        )
        self.snapshots.keyless.append(self.search)
        stream = Stream()
        writer = AofWriter(
            config, log, self.clock, self.server_state, self.forks, self.propagation, self.loop, self.faults,
            stream, self._has_primary,
        )  # fmt: skip
        self.aof = Aof(
            config, log, self.clock, self.databases, self.propagation, self.loop, self.forks, self.snapshots,
            writer, self.is_importing,
        )  # fmt: skip
        self.cron.every_round.append(self.aof.tick)
        self.cron.due_in_s.append(writer.due_in_s)
        self.saving = Saving(
            config, log, self.clock, self.server_state, self.changes, self.forks, self.snapshots,
            self.loop.end_turn, self._snapshot_position, self._has_primary, log.die,
        )  # fmt: skip
        self.loads = Loads(config, self.clients, self.loop.end_turn)
        self.replication = Replication(
            config, log, self.clock, self.stats, self.server_state, self.clients, self.timers, self.databases,
            self.changes, self.policy, self.lazyfree, self.propagation.sinks, self.accesses, self.faults,
            self.tls, self.loop, self.loading, self.snapshots, self.aof, self.loads, self.take_keyless,
            self.search.losses_of, stream, self.new_client, lambda: self.dispatcher, self.is_importing,
        )  # fmt: skip

    def take_keyless(self, file: RdbLoader) -> None:
        """Replaces the functions and the indexes with those of a file whose keys have been loaded."""
        self.scripting.take(file.functions)
        self.search.take_records(file.search, self.log)

    def _make_cluster_side(self) -> None:
        """The cluster, and key and slot migration; MIGRATE also works outside a cluster."""
        host = DataHost(self.clock, self.databases, self.replication, self.aof, self._may_change_in_pause)
        self.cluster = self._make_cluster(host) if self.config[directives.CLUSTER_ENABLED] else None
        self.acceptor = Acceptor(self.config, self.loop, self.clients, self.acl, self.cluster)
        if self.cluster is not None:
            self._shared_state = shared = cache(partial(self._make_shared_state, self.cluster))
            self.cluster.on_note[PROXY_NOTES] = lambda sender, note: shared().received(sender, note)
            self.clients.use_unique_ids()
            self.migrations = self._make_migrations(self.cluster)
            self._share_scripts(self.cluster, self.migrations)
            self.search.exchange = exchange = cache(partial(self._make_exchange, self.cluster))
            self.cluster.on_note[NOTES] = lambda sender, note: (
                self.acceptor.confirm(note) if note.startswith(LINKS) else exchange().received(sender, note)
            )
        self.searches = Searches(self.config, self.clients, self.loop.end_turn)
        core = None if self.cluster is None else self.cluster.core
        scheduler = Scheduler(
            self.clients,
            self.timers,
            self.loop.end_turn,
            lambda: not runs_in_parallel() and StateFlag.BUSY not in self.server_state,
        )
        self.spanning = SpanningQueries(
            self.config,
            scheduler,
            core,
            self._started_proxy,
            self.search,
            self.search.memory,
            lambda: self.table,
        )
        self.moving = self._make_moving()
        self.cluster_access = ClusterAccess(
            self.config, self.cluster, self.migrations, host, lambda: StateFlag.LOADING in self.server_state
        )
        for database in self.databases:
            database.readable = self.cluster.router.served_readonly if self.cluster else None
        self.served = self.cluster.router.served if self.cluster else bytearray(b"\x01" * SLOT_COUNT)

    def _make_cluster(self, host: DataHost) -> Cluster:
        rng = random.Random(secrets.randbits(64))
        return Cluster(
            self.config, self.log, self.clock, self.timers, self.databases, self.clients, self.watches,
            self.pubsub, self.faults, self.tls, self.loop, self.scripting, self.replication, host, rng,
            self._fail,
        )  # fmt: skip

    def _make_migrations(self, cluster: Cluster) -> Migrations:
        from node.slot_migration.service import Migrations  # a standalone node has no slots to move

        migrations = Migrations(
            self.config, self.log, self.clock, self.stats, self.server_state, self.timers, self.databases,
            self.changes, self.clients, self.propagation, self.watches, self.effects, self.faults, self.tls,
            self.loop, self.acl, self.snapshots, self.aof, self.scripting, self.replication, cluster,
            self.new_client, lambda: self.table, self.reservations,
        )  # fmt: skip
        self.cron.every_second.append(migrations.every_second)
        return migrations

    def _share_scripts(self, cluster: Cluster, migrations: Migrations) -> None:
        from node.cluster.script_exchange import ScriptExchange
        from node.cluster.subscriber_counts import SubscriberCounts

        self.scripting.exchange = exchange = ScriptExchange(
            self.scripting, cluster, self.clients, self.server_state, self.timers, self.log,
            migrations.target.restore_functions,
        )  # fmt: skip
        cluster.on_note[SCRIPT_NOTES] = exchange.received
        self.cron.every_second.append(exchange.every_second)
        counts = SubscriberCounts(self.scripting, self.pubsub, cluster, self.clients, self.timers, self.log)
        self.scripting.subscribers, cluster.on_note[SUBSCRIBER_NOTES] = counts, counts.received
        self.cron.every_second.append(counts.every_second)

    def _make_exchange(self, cluster: Cluster) -> Exchange:
        from node.search.catalog.exchange import Exchange  # only a cluster that uses search loads it

        return Exchange(
            self.search, cluster, self.server_state, self.timers, self.propagation, self.changes, self.log
        )

    def _make_eviction(self) -> None:
        self.eviction = Eviction(
            self.config, self.log, self.stats, self.server_state, self.databases, self.lazyfree, self.memory,
            self.accesses, self.timers, self.propagation, self.aof.writer, self.replication, self.migrations,
            self.search.memory, self.apply_changes,
        )  # fmt: skip
        client_eviction = ClientEviction(self.config, self.log, self.stats, self.clients.__iter__)
        self.cron.every_round += [self.eviction.relieve, client_eviction.tick]
        self.clients.on_pause.append(self.eviction.start_afresh)

    def _make_moving(self) -> Moving:
        return Moving(
            self.clock,
            self.clients,
            self.changes,
            KeysInFlight(self.clients, self.effects.slot_watchers, self.server_state),
            Targets(
                lambda: self.config[directives.BIND_SOURCE_ADDR], self.faults.may_reach, self.tls.to_node
            ),
            self.apply_changes,
            self.loop.end_turn,
            is_replica=self._has_primary,
            in_cluster=self.cluster is not None,
        )

    def _make_serving(self, lines: Mapping[str, Sequence[Line]]) -> None:
        """The commands, and what runs them."""
        config = self.config
        self.reload = Reload(
            config,
            self.log,
            self.clock,
            self.databases,
            self.accesses,
            self.saving,
            self.take_keyless,
            self.search.losses_of,
            self.is_replica,
        )
        self.lifecycle = Lifecycle(
            self.log, config, self.clients, self.loading, self.saving, self.aof, self.replication,
            self.cluster, as_sentinel=self.as_sentinel,
        )  # fmt: skip
        self.modules = Modules(config, self.log, self.clients, self.acl, lambda: self.dispatcher)
        self.sentinels = self._make_sentinels(lines.get("sentinel", ())) if self.as_sentinel else None
        services = self._for_handlers()
        if self.sentinels is not None:
            services.append(self.sentinels)
        self.table = command_table(services, lines, self.acl, self.modules, as_sentinel=self.as_sentinel)
        self._make_eviction()
        self.dispatcher = self.make_dispatcher()
        self.loop.connect_to(self.dispatcher)
        self.containment = Containment(
            self.errors, self.clients, self.propagation, self.dispatcher, self.loop
        )
        follow_import_mode(config, self.server_state, self.policy, self.replication.choose_expiry)
        self.admission = Admission(self.loop, self.databases, self.changes, self.served)
        self.acceptor.admission = self.admission
        self.server = Server(
            config,
            self.log,
            self.clock,
            self.stats,
            self.loop,
            self.clients,
            self.admission,
            self.acl,
            self.tls,
            self.timers.after,
        )
        has_proxy = config[directives.CLUSTER_PROXY_PORT] or config[directives.CLUSTER_PROXY_TLS_PORT]
        self.proxy = self._make_proxy(self.cluster) if has_proxy and self.cluster is not None else None
        if self.proxy is not None:
            self.server.add_proxy_ports(partial(self.proxy.adopt, self._make_server_deps()))
            self.proxy.on_clients_closed.append(self.server.end_proxy_handshakes)
            self.lifecycle.proxy = self.proxy

    def _make_proxy(self, cluster: Cluster) -> Proxy:
        from node.proxy.service import Proxy  # only a node that needs links loads it

        return Proxy(
            self.config, self.loop, self.clients, self.acceptor, self.tls, self.faults, cluster, self.table,
            self.server_state,
        )  # fmt: skip

    def _make_shared_state(self, cluster: Cluster) -> SharedState:
        from node.proxy.shared_state import SharedState  # only a cluster with proxy ports needs it

        shared = SharedState(self.config, cluster, self.timers, self.log)
        self.cron.every_second.append(shared.greet)
        return shared

    def _make_server_deps(self) -> ServerDeps:
        from node.proxy.sessions.base import ServerDeps

        assert self.cluster is not None
        return ServerDeps(
            self.config,
            self.clients,
            self.cluster.core.state,
            self.info,
            self._shared_state(),
            self.scripting.runs,
        )

    def _started_proxy(self, nursery: trio.Nursery) -> Proxy:
        """A node without a proxy port gets one for its links, at its first query of the whole cluster."""
        if self.proxy is None:
            assert self.cluster is not None
            self.proxy = self._make_proxy(self.cluster)
            nursery.start_soon(self.proxy.run, lambda _has_owners: None)
        return self.proxy

    def _make_sentinels(self, lines: Sequence[Line]) -> Sentinels:
        """`lines` are the configuration lines that start with `sentinel`. Raises ConfigFileError."""
        from node.sentinel.service import Sentinels  # only sentinels need to import it

        rng = random.Random(secrets.randbits(64))
        return Sentinels(self.config, self.log, self.loop, self.pubsub, self.tls, lines, rng)

    def _for_handlers(self) -> list[object]:
        """The services that command handlers may ask for: see node.registry.spec."""
        return [
            self.clock,
            self.cluster_access,
            self.modules,
            self.moving,
            self.loads,
            self.search,
            self.searches,
            self.spanning,
            self.acceptor,
            self.replication,
            self.replication.primary,
            self.aof,
            self.saving,
            self.reload,
            self.loading,
            self.forks,
            self.scripting,
            self.pubsub,
            self.tracking,
            self.key_sizes,
            self.long_replies,
            self.clients,
            self.config,
            self.accesses,
            self.memory_report,
            self.defrag,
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
            self.faults,
        ]
