"""Gives each client of a proxy port its session, and keeps all links in step with the cluster."""

from collections.abc import Awaitable, Callable

import trio

from gossip.member import Member
from node.base.eager import EagerTasks
from node.base.faults import Faults
from node.base.parallel import runs_in_parallel
from node.client.client import Client
from node.cluster.service import Cluster
from node.context import NodeContext
from node.observe.info import Of, Size, Sources
from node.proxy.commands import load_handlers
from node.proxy.peers.acceptor import Acceptor
from node.proxy.peers.login import Login
from node.proxy.peers.pool import LinkManager, LinkPool
from node.proxy.peers.requests import InternalRequests
from node.proxy.peers.topology import Topology
from node.proxy.sessions.base import SessionDeps
from node.proxy.sessions.lifetime import Sessions
from node.proxy.sessions.lineages import Lineages
from node.proxy.sessions.session import LEAVING, Session
from node.proxy.sessions.topology_watchers import TopologyWatchers
from node.proxy.shared_port import LeaveReason, SharedPort
from node.registry.registry import CommandTable
from node.tls.contexts import Tls

TEND_S = 1.0
TEND_UNABLE_S = 0.1  # the last node that can serve may leave a shared port at any time
DRAIN_S = 3.0
REST_S = 0.005  # a cluster changes in bursts


class Proxy:
    def __init__(
        self,
        context: NodeContext,
        *,
        acceptor: Acceptor,
        tls: Tls,
        faults: Faults,
        cluster: Cluster,
        table: CommandTable,
        lacking: Callable[[], list[Member]],
    ) -> None:
        self._lacking = lacking
        self.topology = Topology(cluster.core, faults)
        self._links = LinkManager(
            context,
            acceptor=acceptor,
            tls=tls,
            cluster=cluster,
            topology=self.topology,
            requests=InternalRequests(table, context.config),
        )
        self._spare_pools: dict[Client, LinkPool] = {}  # of queries, until the next `_tend`
        self._deps = SessionDeps(
            config=context.config,
            clients=context.clients,
            timers=context.timers,
            links=self._links,
            start=self._start,
            tasks=EagerTasks(
                self._start, context.timers, lambda: not (runs_in_parallel() or context.loop.is_pumping)
            ),
            watchers=TopologyWatchers(self.topology),
            lineages=Lineages(cluster.core.state),
        )
        self._sessions = Sessions(Session, self._deps)
        self.adopt = self._sessions.adopt
        self._is_ending = False
        self._port = SharedPort(context, faults=faults, core=cluster.core)
        self._accept: Callable[[bool], None] | None = None
        self.on_clients_closed: list[Callable[[], None]] = []
        faults.on_cut.append(lambda _peers: self._update_ports())
        faults.on_port_change.append(self._update_ports)
        self._nursery: trio.Nursery | None = None
        cluster.router.on_change.extend((self.topology.note_change, self._deps.lineages.refresh))
        cluster.router.on_change.append(self._drain_if_leaving)
        for callbacks in (faults.on_cut, faults.on_healed):
            callbacks.append(lambda _peers: self.topology.note_change())
        context.clients.on_proxied_removed.extend((self._links.removed, self._sessions.removed))
        self._follow_members()
        load_handlers()

    @property
    def _is_leaving(self) -> bool:
        return self._is_ending or not self.topology.has_owners

    @property
    def _turns_clients_away(self) -> bool:
        return self._is_leaving or self._port.absence in (LeaveReason.CUT_OFF, LeaveReason.ORDERED)

    def is_ready(self) -> bool:
        """Whether a load balancer should send clients to the proxy port, which other nodes may share."""
        return self._port.can_serve(is_leaving=self._is_leaving)

    async def drain(self) -> None:
        """Before a shutdown: closes the proxy ports until `resume`, and waits for their clients' replies."""
        self._is_ending = True
        self.topology.note_change()
        self._drain_if_leaving()
        await self._finish_draining()

    def resume(self) -> None:
        self._is_ending = False
        self.topology.note_change()

    def _update_ports(self) -> None:
        if self._accept is None:
            return
        before = self._port.absence
        self._port.update(is_leaving=self._is_leaving, quiet_s=self._sessions.quiet_s())
        self._sessions.is_draining = self._turns_clients_away
        self._accept(not self._is_leaving and self._port.absence is None)
        if self._port.absence is not before:
            self._drain_if_leaving()
        if self._port.absence is LeaveReason.ORDERED:
            for session in list(self._sessions.open):
                session.client.close(LEAVING)
            for callback in self.on_clients_closed:
                callback()

    def _drain_if_leaving(self) -> None:
        self._sessions.is_draining = self._turns_clients_away
        if self._sessions.open and (self._is_leaving or self._port.absence is LeaveReason.CUT_OFF):
            for session in list(self._sessions.open):
                session.drain()

    async def _finish_draining(self) -> None:
        draining = set(self._sessions.open)
        with trio.move_on_after(DRAIN_S):
            while not draining.isdisjoint(self._sessions.open):
                await trio.sleep(REST_S)
                self._update_ports()
        for session in draining & self._sessions.open:
            if not (self._is_ending and session.client.is_owed and session.client.output_bytes()):
                session.client.close(LEAVING)  # the shutdown waits for the others to read

    def lend_pool(self, client: Client) -> LinkPool:
        """Returns links for one query, which closes them or gives them back."""
        login = Login(client.user, client.plain_password, client.protocol, client.db.index, client.no_touch)
        if (pool := self._spare_pools.pop(client, None)) is not None:
            if pool.login == login:
                return pool
            pool.close()
        return LinkPool(self._links, login, client=client)

    def take_back(self, client: Client, pool: LinkPool) -> None:
        """Keeps idle links for the client's next query."""
        self._spare_pools[client] = pool

    def _start(self, task: Callable[[], Awaitable[None]]) -> None:
        # On Python 3.15, trio's locks fail in a task whose outermost coroutine is Cython's.
        async def run() -> None:
            await task()

        if self._nursery is not None:  # else the node is ending
            self._nursery.start_soon(run, name=task)

    async def run(self, accept: Callable[[bool], None]) -> None:
        """The task; runs until cancelled. `accept` is told whether this node can serve new clients."""
        self._accept = accept
        try:
            async with trio.open_nursery() as self._nursery:
                while True:
                    changed = self.topology.changed
                    self._update_ports()
                    if not self.topology.has_owners or self._port.absence is LeaveReason.CUT_OFF:
                        await self._finish_draining()  # before the links to the former cluster are closed
                    self._tend()
                    rested_s = trio.current_time() + REST_S
                    with trio.move_on_after(TEND_UNABLE_S if self._port.is_unable else TEND_S):
                        await changed.wait()
                        await trio.sleep_until(rested_s)
        finally:
            self._nursery = self._accept = None
            self._port.release()

    @property
    def has_transactions(self) -> bool:
        """Whether transactions may span slots."""
        return self._links.requests.may_span_slots

    def _follow_members(self) -> None:
        """Any member may come to lead a shard, so all must know the atomic commit."""
        requests = self._links.requests
        requests.may_span_slots = requests.can_reserve and not self._lacking()

    def _tend(self) -> None:
        self._follow_members()
        self._deps.lineages.refresh()  # a restart changes no route
        while self._spare_pools:
            self._spare_pools.popitem()[1].close()
        if self._links.has_connections:
            self._links.close_unreachable()
            self._links.close_idle()
            self._links.flush_trunks()
        self._deps.watchers.catch_up()

    def info(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "proxy_links": Size(self._links.open),
            "proxy_forwarded_requests": Of(self.topology, "forwarded_count"),
        }
