"""A cluster: who owns which slot, partitions, failovers and resharding."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather_only, some_are_silent
from ctl.core.plan.proxy import proxy_directives
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.limits import read_limits
from ctl.local.execute.membership import end_node
from ctl.local.execute.node_conf import render, shifted
from ctl.local.execute.ports import CLUSTER, is_free
from ctl.local.execute.proxy_port import leave_shared_port, wait_listening
from ctl.local.execute.versions import servers_of
from ctl.local.plan.footprint import require_room
from ctl.membership.execute.create import choose_ports
from ctl.roles.execute.failover import run_failover
from ctl.roles.plan.failover import plan_failover
from ctl.snapshot import Address, ClusterSnapshot, Member
from gossip.slots import SLOT_COUNT, SlotSet, key_slot
from node.base.faults import FOR_MS_MAX
from node.resp.client import ReplyError
from shoal.testing.options import NodeOptions
from shoal.testing.setups import HOST, TIMEOUT_S
from shoal.testing.supervisor import joining
from shoal.testing.supervisor.ports import reserve
from shoal.testing.supervisor.rig import Command, Rig, ignore

SPARE_PORTS = 12
_PEERS = ("redis-server", "valkey-server")


class ClusterRig(Rig):
    """Runs a cluster.

    The nodes' ports are followed by the proxy port, if any, and by spare ones for more nodes.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._cut_off: set[int] = set()

    @property
    def _proxy_port(self) -> int:
        return self._first_port + len(self._options.nodes)

    def _defaults(self, server: tuple[str, ...]) -> dict[str, str]:
        defaults = {**super()._defaults(server), "cluster-node-timeout": "2000"}
        if self._options.proxy and Path(server[0]).name not in _PEERS:
            tls, one_shard = self._options.tls is not None, self._options.one_shard
            defaults |= proxy_directives(self._proxy_port, tls=tls, one_shard=one_shard)
        return defaults

    def _port_count(self) -> int:
        return super()._port_count() + self._options.proxy + SPARE_PORTS

    async def _create(self) -> None:
        options, self._cut_off = self._options, set()
        server = self._server(options.common)
        require_room(len(options.nodes), read_limits(), is_shoal=local.is_own(server))
        ports = choose_ports(HOST, self._first_port, len(options.nodes), CLUSTER, ignore)
        if options.proxy and not is_free(HOST, self._proxy_port):
            raise CtlError(f"the proxy port {self._proxy_port} is in use")
        self._directory.mkdir(exist_ok=True)
        record = LocalCluster(self._directory, HOST, server, (), "ready", True, self._first_credentials())
        for port, own in zip(ports, options.nodes, strict=True):
            record = record.with_node(self._lay_out(record, port, own))
        local.save(record)
        await self._start_again(ports)
        if options.joined:
            await self.form(ports, options.replicas, (), voters=options.voters, witness=options.witness)
            await wait_listening(record)

    def _lay_out(self, record: LocalCluster, port: int, own: NodeOptions) -> LocalNode:
        """Writes a new node's configuration. Ports in directives for all nodes are shifted, as ctl does."""
        server = self._server(own)
        node = LocalNode(port, server=() if server == record.server else server)
        given = self._directives(own)
        directives = shifted((each for each in given if each[0] not in own.config), port - self._first_port)
        directives += [each for each in given if each[0] in own.config]
        text = render(HOST, port, record.node_directory(node), directives, record.credentials.tls)
        local.write_conf(record, node, text)
        return node

    async def start_node(self, own: NodeOptions) -> int:
        self._pristine, record = None, self._record()
        if record.credentials.password != self._first_credentials().password:  # ctl has changed it
            own = replace(own, config={"requirepass": [record.credentials.password or ""], **own.config})
        node = self._lay_out(record, self._spare_port(), own)
        local.update(record, lambda now: now.with_node(node))
        try:
            await self._start_again([node.port])
        except CtlError:
            await end_node(record, node.port, remove=True)
            raise
        return node.port

    def _spare_port(self) -> int:
        end = self._first_port + self._port_count()
        spare = range(end - SPARE_PORTS, end) if self._options.port is None else ()
        unused = (port for port in spare if not (self._directory / str(port)).exists())
        return next(unused, None) or reserve(1, self._reserved)

    async def form(
        self,
        ports: Sequence[int],
        replicas: int,
        slots: Sequence[tuple[int, int]],
        *,
        voters: bool = False,
        witness: bool = False,
    ) -> None:
        self._pristine = None
        async with self._fleet() as fleet:
            nodes = [Address(HOST, port) for port in ports]
            snapshot = await joining.form(fleet, nodes, replicas, slots, voters=voters, witness=witness)
        local.update(self._record(), lambda now: now.seen(servers_of(snapshot)))

    async def join(self, port: int, primary_port: int | None) -> None:
        self._pristine = None
        primary = Address(HOST, primary_port) if primary_port else None
        async with self._fleet() as fleet:
            await joining.join(fleet, self._intact(), Address(HOST, port), primary)

    async def _topology(self, fleet: Fleet) -> object:
        snapshot = await gather_only(fleet, self._record().addresses, "replication")
        lines = [member.line for member in snapshot.members]
        roles = [
            (line.node_id, line.primary_id, line.slots, line.migrating, line.importing) for line in lines
        ]
        return roles, snapshot.voter_set, joining.unsettled(snapshot)

    async def settle(self, timeout_s: float) -> None:
        async with self._fleet() as fleet:
            await joining.wait(fleet, self._intact, joining.unsettled, timeout_s)

    async def any_intact(self) -> int:
        return self._port(self._intact()[0])

    async def slot_of(self, key: bytes) -> int:
        return key_slot(key)

    async def primaries(self) -> list[int]:
        return [self._port(member.address) for member in (await self._look()).slot_owners]

    async def voters(self) -> list[int]:
        return [self._port(member.address) for member in (await self._look()).voters]

    async def owner(self, slot: int) -> int:
        return self._port(_owner(await self._look(), slot).address)

    async def replicas(self, slot: int) -> list[int]:
        snapshot = await self._look()
        return [self._port(each.address) for each in snapshot.replicas_of(_owner(snapshot, slot).node_id)]

    async def pause(self, port: int) -> None:
        is_shared = self._options.proxy and len(self._record().nodes) > 1
        if is_shared and Address(HOST, port) in self._responsive():
            async with self._fleet() as fleet:
                await leave_shared_port(fleet, Address(HOST, port))
        await super().pause(port)

    async def resume(self, port: int) -> None:
        await super().resume(port)
        if self._options.proxy:
            async with self._fleet() as fleet:
                await leave_shared_port(fleet, Address(HOST, port), 0)

    async def partition(self, ports: Sequence[int]) -> None:
        self._pristine, self._cut_off = None, set(ports)
        try:
            await self.impose()
        except ReplyError as error:
            self._cut_off = set()
            await self.impose()
            raise CtlError(f"a partition needs Shoal's DEBUG FAULT on every node: {error}") from None

    async def heal(self) -> None:
        self._cut_off = set()
        await super().heal()

    async def failover(self, port: int) -> int:
        self._pristine = None
        await self.settle(TIMEOUT_S)
        planned = plan_failover(await self._look(), f"{HOST}:{port}", "graceful")
        async with self._fleet() as fleet:
            await run_failover(planned, fleet, self._intact(), ignore, timeout_s=TIMEOUT_S)
        await self.settle(TIMEOUT_S)
        return self._port(planned.replica.address)

    async def reshard(self, slots: Sequence[int], port: int) -> None:
        # Imported late: a start does not need them.
        from ctl.changes.execute.change import ChangeTarget, run_change
        from ctl.changes.plan.change import Change, Roster
        from ctl.slots.plan.reshard import plan_reshard

        if not all(0 <= slot < SLOT_COUNT for slot in slots):
            raise CtlError(f"slots are numbered from 0 to {SLOT_COUNT - 1}")
        self._pristine = None
        await self.settle(TIMEOUT_S)
        snapshot = await self._look()
        if moves := plan_reshard(snapshot, (), f"{HOST}:{port}", None, SlotSet(slots)):
            where = ChangeTarget(tuple(self._intact()), self._record().credentials, self._record(), TIMEOUT_S)
            await run_change(where, Change("reshard", "move slots", Roster.of(snapshot), moves, ()), ignore)

    @property
    def is_imposing(self) -> bool:
        return super().is_imposing or bool(self._cut_off)

    def _sides(self, record: LocalCluster) -> Sequence[Sequence[LocalNode]]:
        """The smaller side first, for the reason given in `ctl.drill.execute.faults.partition`."""
        cut_off = [node for node in record.nodes if node.port in self._cut_off]
        rest = [node for node in record.nodes if node.port not in self._cut_off]
        return sorted(filter(None, (cut_off, rest)), key=len)

    def _faults(self, record: LocalCluster) -> Mapping[int, Command]:
        faults: dict[int, Command] = {}
        for side, others in permutations(self._sides(record), 2):
            names = [
                name for node in others for name in (record.node_id(node), f"{HOST}:{node.port}") if name
            ]
            faults |= {node.port: ("DEBUG", "FAULT", "CUT-OFF", FOR_MS_MAX, *names) for node in side}
        return faults

    def _intact(self) -> list[Address]:
        intact = [address for address in self._responsive() if address.port not in self._cut_off]
        if not intact:
            raise CtlError("every node is down, paused or cut off")
        return intact

    async def _look(self) -> ClusterSnapshot:
        async with self._fleet() as fleet:
            snapshot = await gather_only(fleet, self._intact(), "replication")
        if not snapshot.views:
            raise some_are_silent(snapshot.unreachable)
        return snapshot


def _owner(snapshot: ClusterSnapshot, slot: int) -> Member:
    """During a failover two nodes may claim the slot; the higher config epoch wins."""
    claimants = [member for member in snapshot.primaries if slot in member.line.slots]
    if not claimants:
        raise CtlError(f"slot {slot} has no owner")
    return max(claimants, key=lambda member: member.line.config_epoch)
