"""A cluster: who owns which slot, partitions, fail-overs and resharding."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from ctl.errors import CtlError
from ctl.execute.create import LocalSpec, create_local
from ctl.execute.drill import faults
from ctl.execute.failover import run_failover
from ctl.execute.fleet import Fleet
from ctl.execute.gather import gather_only, some_are_silent
from ctl.execute.local.forerunner import OWN_SERVER
from ctl.execute.runner import run
from ctl.plan.convergence import unmet_condition
from ctl.plan.drill import Drill
from ctl.plan.failover import plan_failover
from ctl.plan.proxy import proxy_directives
from ctl.plan.steps import Await, Plan, Stage
from ctl.snapshot import Address, ClusterSnapshot, Member
from gossip.slots import SLOT_COUNT, SlotSet, key_slot
from node.base.faults import FOR_MS_MAX
from shoal.testing.setups import HOST, TIMEOUT_S
from shoal.testing.supervisor.rig import Rig, ignore

PARTITION_S = (FOR_MS_MAX - faults.LONGER_MS) / 1000


class ClusterRig(Rig):
    """With a proxy port, that is the port after those of the nodes."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._members: tuple[Member, ...] = ()  # as created: for their ids and addresses
        self._cut_off: set[Address] = set()

    def _defaults(self) -> dict[str, str]:
        node_count, _, has_proxy = self._shape
        proxy = proxy_directives(self._first_port + node_count, tls=False) if has_proxy else {}
        return {**super()._defaults(), "cluster-node-timeout": "2000", **proxy}

    def _port_count(self) -> int:
        node_count, _, has_proxy = self._shape
        return node_count + has_proxy

    async def _create(self) -> None:
        node_count, replicas, _ = self._shape
        spec = LocalSpec(
            directory=self._directory,
            host=HOST,
            base_port=self._first_port,
            node_count=node_count,
            replicas=replicas,
            server=OWN_SERVER,
            directives=self._directives,
            credentials=self._credentials,
        )
        _, snapshot = await create_local(spec, ignore, timeout_s=None)
        self._members, self._cut_off = snapshot.members, set()

    async def _topology(self, fleet: Fleet) -> object:
        snapshot = await gather_only(fleet, self._record().addresses, "replication")
        lines = [member.line for member in snapshot.members]
        roles = [
            (line.node_id, line.primary_id, line.slots, line.migrating, line.importing) for line in lines
        ]
        return roles, unmet_condition(snapshot)

    async def settle(self, timeout_s: float) -> None:
        stage = Stage("settle", (Await("the nodes agree", tuple(self._intact()), _unmet_among_them),))
        async with self._fleet() as fleet:
            await run(Plan("settle", (stage,)), fleet, ignore, timeout_s=timeout_s)

    async def any_intact(self) -> int:
        return self._index(self._intact()[0])

    async def slot_of(self, key: bytes) -> int:
        return key_slot(key)

    async def primaries(self) -> list[int]:
        return [self._index(member.address) for member in _owners(await self._look())]

    async def owner(self, slot: int) -> int:
        return self._index(_owner(await self._look(), slot).address)

    async def replicas(self, slot: int) -> list[int]:
        snapshot = await self._look()
        return [self._index(each.address) for each in snapshot.replicas_of(_owner(snapshot, slot).node_id)]

    async def partition(self, indexes: Sequence[int]) -> None:
        self._pristine, self._cut_off = None, set(map(self._address, indexes))
        await self._impose()

    async def heal(self) -> None:
        self._cut_off = set()
        await super().heal()

    async def failover(self, index: int) -> int:
        self._pristine = None
        await self.settle(TIMEOUT_S)
        planned = plan_failover(await self._look(), str(self._address(index)), "graceful")
        async with self._fleet() as fleet:
            await run_failover(planned, fleet, self._intact(), ignore, timeout_s=TIMEOUT_S)
        await self.settle(TIMEOUT_S)
        return self._index(planned.replica.address)

    async def reshard(self, slots: Sequence[int], index: int) -> None:
        # Imported late: a start does not need them.
        from ctl.execute.change import Where, run_change
        from ctl.plan.change import Change, Roster
        from ctl.plan.reshard import plan_reshard

        if not all(0 <= slot < SLOT_COUNT for slot in slots):
            raise CtlError(f"slots are numbered from 0 to {SLOT_COUNT - 1}")
        self._pristine = None
        await self.settle(TIMEOUT_S)
        snapshot = await self._look()
        if moves := plan_reshard(snapshot, (), str(self._address(index)), None, SlotSet(slots)):
            where = Where(tuple(self._intact()), self._credentials, self._record(), TIMEOUT_S)
            await run_change(where, Change("reshard", "move slots", Roster.of(snapshot), moves, ()), ignore)

    async def _impose(self) -> None:
        await super()._impose()
        responsive = self._responsive()
        members = [member for member in self._members if member.address in responsive]
        cut_off = tuple(member for member in members if member.address in self._cut_off)
        rest = tuple(member for member in members if member.address not in self._cut_off)
        drill = Drill("partition", "partition", cut_off, (cut_off, rest), PARTITION_S, ())
        async with self._fleet() as fleet:
            fault = faults.partition(drill, fleet)
            await (fault.inject() if cut_off and rest else fault.heal())

    def _intact(self) -> list[Address]:
        intact = [address for address in self._responsive() if address not in self._cut_off]
        if not intact:
            raise CtlError("every node is down, paused or cut off")
        return intact

    async def _look(self) -> ClusterSnapshot:
        async with self._fleet() as fleet:
            snapshot = await gather_only(fleet, self._intact(), "replication")
        if not snapshot.views:
            raise some_are_silent(snapshot.unreachable)
        return snapshot


def _owners(snapshot: ClusterSnapshot) -> list[Member]:
    return [member for member in snapshot.primaries if member.line.slots]


def _owner(snapshot: ClusterSnapshot, slot: int) -> Member:
    """During a fail-over two nodes may claim the slot; the higher config epoch wins."""
    claimants = [member for member in snapshot.primaries if slot in member.line.slots]
    if not claimants:
        raise CtlError(f"slot {slot} has no owner")
    return max(claimants, key=lambda member: member.line.config_epoch)


def _unmet_among_them(snapshot: ClusterSnapshot) -> str | None:
    """What keeps the nodes that were asked from being a healthy cluster, if the others are left out."""
    ids = {view.myself.node_id for view in snapshot.views}
    views = tuple(
        replace(view, lines=tuple(line for line in view.lines if line.node_id in ids))
        for view in snapshot.views
    )
    return unmet_condition(ClusterSnapshot(views, snapshot.unreachable))
