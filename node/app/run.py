"""Runs a node: opens its sockets, loads its data, and runs its services until a shutdown is requested."""

import socket
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from mmap import MAP_ANONYMOUS, MAP_PRIVATE, mmap
from typing import TYPE_CHECKING

import trio

from gossip.slots import SlotSet
from node.app import banner
from node.app.process import CannotStartError, PidFile, ServiceManager, fit_open_files
from node.app.services import Services
from node.app.signals import shutdown_signals
from node.app.wire_aof import load_aof
from node.base.garbage_collection import short_pauses
from node.config import table as directives
from node.housekeeping.shutdown import ShutdownError
from node.net.listen import tcp_listeners
from node.net.loop import NoThreadError
from node.observe.memory import human, keep_for_large_values, purge
from node.persistence.aof.errors import AofError
from node.persistence.files import InUseError
from node.persistence.rdb_loader import LoadError
from node.replication.data_loss import NO_HISTORY, DataPosition, Origin, has_lost_data, refuses_data_loss
from node.tls.contexts import TlsError

if TYPE_CHECKING:
    from node.cluster.service import Cluster

_Task = Callable[[], Awaitable[None]]

_RESERVE_BYTES = 16 << 20
"""Address space that is released on MemoryError, for the final save. It is never written, so takes no RAM."""


async def load_data(services: Services) -> None:
    """Loads the append-only file if appendonly is on, else the snapshot. Raises AofError, LoadError.

    If appendonly is on but the AOF is missing or outdated, the snapshot is loaded into a new one;
    redis-server starts empty, or with the old data.
    """
    is_replica = services.is_replica()
    if services.cluster is not None:
        services.loading.on_progress.append(
            services.cluster.wake
        )  # so that a long load is not taken for a stall
    appends, replication = services.config[directives.APPENDONLY], services.replication
    replay = loader = position = None
    point, written_s = None, 0.0
    is_outdated = services.aof.lineage.start()
    if appends and not is_outdated:
        written_s = services.aof.directory.written_s()
        replay = await load_aof(services)
    if replay is not None:
        if not is_replica:  # whose full sync saves a snapshot first
            services.aof.lineage.require_no_later_snapshot(replay.base_version.id, written_s)
        point = replay.end_position
        services.aof.writer.is_history_due = point is not None
        if is_replica and not replay.has_gap and (resumed := services.aof.lineage.exit_position()):
            replication.restart_from(resumed, is_replica, [])
    else:
        loader = await services.reload.at_start(services.loading)
        replication.has_lost_files = loader is None and _has_served(services)
        if loader is not None:
            written_s, services.loaded_version = loader.created_s(), loader.version()
            if (position := loader.position()) is not None:
                point = position.replid, position.offset
                replication.restart_from(position, is_replica, loader.expired)
    if (replay or loader) and services.migrations is not None:
        services.migrations.old_keys.written_s = written_s
    if services.cluster is not None:
        _follow_unsharded_setting(services, services.cluster)
        services.cluster.host.loaded(position)
        if replay is None:
            services.cluster.order(lambda core, now_ms: core.forget_whole(now_ms))
    if appends:
        version = services.aof.begin(replay.base_version if replay else None, is_outdated=is_outdated)
        if replay is not None:
            services.loaded_version = version
    current_ms = position.current_ms if position else 0
    age_ms = services.clock.update() - (current_ms or int(written_s * 1000))
    now_ms = services.clock.update_steady()
    loaded = DataPosition(*(point or (NO_HISTORY, 0)), now_ms - age_ms, is_dated=bool(current_ms))
    if _has_served(services):
        replication.origin = Origin(
            loaded, loader is not None, now_ms, bool(replay and not replay.has_exited)
        )
    if services.cluster is not None:
        _tell_cluster(services, services.cluster, loaded)
    elif is_replica:
        replication.follower.defend_files(loaded)


async def _catch_up(services: Services) -> None:
    """Fetches the cluster's users and settings. Raises CannotStartError."""
    if services.settings is not None:
        from node.shared_settings.peers import LockedOutError

        try:
            await services.settings.peers.catch_up()
        except LockedOutError as error:
            raise CannotStartError(str(error)) from None


def _tell_cluster(services: Services, cluster: Cluster, loaded: DataPosition) -> None:
    slots = SlotSet(
        slot for database in services.databases if database.count for slot, _ in database.slots.filled()
    )
    cluster.order(lambda core, now_ms: core.adopt_keys(slots, now_ms))
    if has_lost_data(services.config, services.databases, services.replication.position()):
        cluster.order(lambda core, now_ms: core.lost_data(now_ms))
    elif refuses_data_loss(services.config):
        cluster.order(lambda core, now_ms: core.loaded_files(now_ms))
    primary = cluster.core.state.me.primary
    if primary is not None and slots & primary.slots:  # else it has just changed its shard
        services.replication.follower.defend_files(loaded)


def _has_served(services: Services) -> bool:
    """Whether this node may have been a primary with data before its start."""
    return (
        not services.is_replica() if services.cluster is None else bool(services.cluster.core.state.me.slots)
    )


def _follow_unsharded_setting(services: Services, cluster: Cluster) -> None:
    """Records a change of cluster-unsharded-databases. Raises LoadError if keys would change their slots."""
    state, is_on = cluster.core.state, services.config[directives.CLUSTER_UNSHARDED_DATABASES]
    if state.has_unsharded == is_on:
        return
    if filled := next((database for database in services.databases[1:] if database.count), None):
        before = "no" if is_on else "yes"
        raise LoadError(
            f"Database {filled.index} has keys that were written with cluster-unsharded-databases {before}. "
            "With the other setting they belong to other slots, where clients would not find them. The files "
            f"are left as they are: start with cluster-unsharded-databases {before}, and empty all databases "
            "but 0 before you change it."
        )
    state.has_unsharded = is_on
    cluster.order(lambda core, now_ms: core.save_config(now_ms))


class NodeRunner:
    """Runs a data node, from its start to its shutdown."""

    def __init__(self, services: Services, metrics: Callable[[], Iterator[str]]) -> None:
        self._services = services
        self._metrics = metrics
        self._manager = ServiceManager(services.config, services.log)
        self._failed: CannotStartError | None = None

    async def run(self, pid_file: PidFile) -> int:
        """Runs until shutdown; returns the exit status. Raises ListenError, CannotStartError."""
        services = self._services
        config, log = services.config, services.log
        with shutdown_signals(config, services.lifecycle, log), short_pauses(services.loop.before_sleep):
            fit_open_files(
                config, log, len(services.loop.threads.dispatchers) if services.loop.threads else 0
            )
            keep_for_large_values()
            self._prepare_saving()
            self._prepare_tls()
            pid_file.write()
            banner.say_mode(log, config, services.identity)
            banner.say_warnings(log, config)
            await _catch_up(services)
            services.server.listen()
            bus_listeners = self._bus_listeners()
            http_servers = self._http_servers()
            log.notice("Server initialized")
            reserve = mmap(-1, _RESERVE_BYTES, MAP_PRIVATE | MAP_ANONYMOUS)
            purge()  # what the imports have freed, megabytes if they had to compile
            services.memory.started()  # memory used up to here does not count as data
            try:
                await self._serve(bus_listeners, http_servers, pid_file)
            except* NoThreadError as refused:
                raise CannotStartError(str(refused.exceptions[0])) from None
            except* MemoryError:
                reserve.close()
                self._save_without_memory()
                pid_file.remove()
            finally:
                services.aof.close()
                services.saving.close()
        log.warning("Shoal is now ready to exit, bye bye...")
        return services.lifecycle.exit_status

    def _save_without_memory(self) -> None:
        """After a MemoryError: logs it, and tries to save as SHUTDOWN does."""
        services = self._services
        services.lifecycle.exit_status = 1
        used = human(services.memory.measure().used_bytes)
        services.log.warning(
            f"Out of memory: the system refused an allocation with {used} in use. Set maxmemory below that."
        )
        try:
            services.lifecycle.save_last(None)
        except (ShutdownError, MemoryError) as error:
            services.log.warning(f"The data could not be saved: {str(error) or 'out of memory'}")

    async def _serve(
        self, bus_listeners: list[socket.socket], http_servers: list[_Task], pid_file: PidFile
    ) -> None:
        services = self._services
        services.loading.expect()
        async with trio.open_nursery() as nursery:
            if services.settings is not None:
                await nursery.start(services.settings.run)
            nursery.start_soon(services.loop.run)
            nursery.start_soon(services.timers.run)
            nursery.start_soon(services.snapshots.run)
            nursery.start_soon(services.aof.run)
            nursery.start_soon(services.saving.run)
            nursery.start_soon(self._start, nursery, bus_listeners)
            for server in http_servers:
                nursery.start_soon(server)
            await services.lifecycle.wait()
            self._manager.say_stopping()
            pid_file.remove()
            services.aof.settle()
            services.loop.end_last_turn()
            services.server.stop_listening()
            nursery.cancel_scope.cancel()
        if self._failed is not None:
            raise self._failed

    async def _start(self, nursery: trio.Nursery, bus_listeners: list[socket.socket]) -> None:
        """Loads the data, then starts the remaining services.

        Neither clients nor the cron touch the data before the node has its role and its shard's record.
        """
        services = self._services
        try:
            await load_data(services)
            await _catch_up(services)  # the load may have been long
        except (AofError, CannotStartError, LoadError) as error:
            self._failed = CannotStartError(str(error))
            nursery.cancel_scope.cancel()
            return
        if (primary := services.config[directives.REPLICAOF]) is not None:
            services.replication.follow(*primary)
        nursery.start_soon(services.moving.run)
        nursery.start_soon(services.loads.run)
        nursery.start_soon(services.searches.run)
        nursery.start_soon(services.fanout.run)
        nursery.start_soon(services.scripting.debugger.run)
        if services.migrations is not None:
            nursery.start_soon(services.migrations.run)
        if services.cluster is not None:
            nursery.start_soon(services.cluster.run, bus_listeners)
            await services.cluster.started.wait()
        services.replication.primary.update_state()
        services.loading.ready()
        if services.settings is not None:
            services.settings.local.start()
        if services.script_info is not None:
            nursery.start_soon(services.script_info.run)
        nursery.start_soon(services.cron.run)
        if services.proxy is not None:
            peers = services.cluster_access.settings.peers
            peers.on_joined.append(services.proxy.topology.note_change)
            accept = services.server.accept_on_proxy_ports
            nursery.start_soon(services.proxy.run, lambda is_able: accept(is_able and not peers.is_joining))
        nursery.start_soon(services.replication.run)
        if services.loop.threads is not None:
            await services.loop.threads_started.wait()
        banner.say_ready(services.log, services.config)
        self._manager.say_ready()

    def _prepare_saving(self) -> None:
        """Raises CannotStartError."""
        saving = self._services.saving
        try:
            saving.prepare()
        except InUseError as taken:
            raise CannotStartError(str(taken)) from None
        except OSError as error:
            self._services.log.warning(f"Cannot save data to {saving.path}: {error.strerror}")

    def _prepare_tls(self) -> None:
        """Raises CannotStartError."""
        try:
            self._services.tls.configure()
        except TlsError as error:
            raise CannotStartError(f"Failed to configure TLS: {error}") from None

    def _http_servers(self) -> list[_Task]:
        """Opens the ports for metrics and health checks, and returns their tasks. Raises ListenError."""
        config, report, tasks = self._services.config, self._services.errors.report, list[_Task]()
        metrics_port, ready_port = (
            config[directives.METRICS_PORT],
            config[directives.CLUSTER_PROXY_READY_PORT],
        )
        if not (metrics_port or ready_port):
            return tasks
        from node.observe.http_ports import metrics_page, ready_page, serve_port  # others do without h11

        backlog, is_shared = config[directives.TCP_BACKLOG], config[directives.CLUSTER_PROXY_REUSE_PORT]
        if metrics_port:
            listeners = tcp_listeners(config[directives.METRICS_BIND], metrics_port, backlog)
            tasks.append(
                partial(serve_port, listeners, "/metrics", partial(metrics_page, self._metrics), report)
            )
        if ready_port:
            listeners = tcp_listeners(config[directives.BIND], ready_port, backlog, is_shared=is_shared)
            tasks.append(
                partial(serve_port, listeners, "/ready", partial(ready_page, self._is_ready), report)
            )
        return tasks

    def _is_ready(self) -> bool:
        return self._services.proxy is not None and self._services.proxy.is_ready()

    def _bus_listeners(self) -> list[socket.socket]:
        """Raises ListenError."""
        config = self._services.config
        if self._services.cluster is None:
            return []
        from node.cluster.settings import bus_port

        # All members may connect during a stall, and a full queue looks like a dark machine.
        backlog = max(config[directives.TCP_BACKLOG], socket.SOMAXCONN)
        return tcp_listeners(config[directives.BIND], bus_port(config), backlog)
