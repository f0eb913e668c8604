"""Looks at the cluster and its pool, round after round, for the planner."""

import math
import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice

import trio

from ctl.autopilot.plan.decision import Observation
from ctl.autopilot.plan.discovery import choose_cluster, is_half_formed, ordered_pool
from ctl.autopilot.plan.spec import Spec
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.gather import some_are_silent, survey
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.plan.clusters import clusters_in
from ctl.errors import UnreachableError
from ctl.inspection import Inspection
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.membership import free_ports
from ctl.local.execute.retired import retired_ports
from ctl.pin import Pin
from ctl.slots.execute.move_step import open_slots
from ctl.snapshot import Address, ClusterSnapshot, other_node

DNS_WITHIN_S = 2.0
FREE_PORTS = 2
LOST_MAX = 32


class Observer:
    """Follows one cluster while its members come and go.

    `seeds` are asked only while no member answers. A silent node is waited for `patience_s`, as in `gather`.
    """

    def __init__(self, seeds: tuple[Address, ...], patience_s: float, pin: Pin | None = None) -> None:
        self._pin = pin or Pin()
        self._seeds = seeds
        self.patience_s = patience_s
        self._members: set[Address] = set()
        self._is_in_contact = False
        self._silent: dict[Address, str] = {}
        self._lost: list[Address] = []
        self._resolved: dict[Address, set[Address]] = {}
        self._inspected = Inspection(ClusterSnapshot(()))
        self._inspected_at_s = -math.inf

    async def observe(
        self, fleet: Fleet, spec: Spec, local: LocalCluster | None, *, facts_age_s: float
    ) -> Observation:
        """Asks every node for its view, and for its facts if they are older than `facts_age_s`. An age of 0
        confirms the previous observation, and does not wait again for the spares that were silent then.

        Raises UnreachableError if no node answers and none can be started, PlanError for two clusters.
        """
        seeds = () if self._is_in_contact or local else self._seeds
        lost = [] if spec.nodes or local else self._lost
        self._is_in_contact = False
        await self._resolve({*spec.nodes, *spec.witnesses, *seeds, *lost})
        own = local.addresses if local else []
        given = seeds if fleet.secure else self._addresses(seeds)  # a certificate may be for the name
        declared = {*own, *given, *self._addresses([*spec.nodes, *spec.witnesses])}
        asked = declared | self._members | self._addresses(lost)
        skipped = self._silent if not facts_age_s else {}
        try:
            found = await survey(fleet, asked - skipped.keys() or asked, patience_s=self.patience_s)
            found = replace(found, unreachable={**skipped, **found.unreachable})
        except UnreachableError as error:
            if local is None and "local cluster" in error.hint:
                raise UnreachableError(error.text, "Are the nodes running?") from error
            if local is None or any(not node.is_stopped for node in local.running):
                raise
            found = ClusterSnapshot((), dict.fromkeys(asked, "it is not running"))
        if local is not None:
            found = _without_strangers(found, local)
        is_forming = not self._pin.ids and spec.shards is not None and is_half_formed(found)
        cluster = None if is_forming else choose_cluster(clusters_in(found), self._pin.ids, declared)
        if cluster is not None:
            self._follow(cluster)
        self._silent = {at: why for at, why in found.unreachable.items() if at not in self._members}
        asked |= self._members
        await fleet.retain(asked)
        members = cluster.identities if cluster else frozenset()
        outsiders = tuple(v for v in found.views if v.myself.node_id not in members and v.address in asked)
        witnesses = ordered_pool((self._resolved[each] for each in spec.witnesses), found)
        pool = ordered_pool((self._resolved[each] for each in spec.nodes), found)
        inspection = None
        if cluster is not None:
            await self._inspect(fleet, replace(cluster, views=(*cluster.views, *outsiders)), facts_age_s)
            inspection = replace(self._inspected, snapshot=cluster)
        expected = dict.fromkeys((*pool, *witnesses, *(sorted(given) if cluster is None else ())))
        observation = Observation(
            now_s=trio.current_time(),
            inspection=inspection,
            outsiders=outsiders,
            silent=tuple(address for address in expected if address in found.unreachable),
            pool=tuple(address for address in pool if address not in witnesses),
            witnesses=witnesses,
        )
        return self._with_local(observation, local) if local else observation

    def _follow(self, cluster: ClusterSnapshot) -> None:
        """Remembers the members. Nodes that do not serve may be out of date, so they only add to them."""
        if any(view.state_ok for view in cluster.views):
            self._pin.ids, self._members = frozenset(), set()
        self._pin.ids |= cluster.identities
        self._is_in_contact = True
        lost = dict.fromkeys(self._lost)
        for member in cluster.members:
            if member.address is None:
                continue
            self._members.add(member.address)
            for address in {
                member.address,
                Address(member.line.hostname or member.host, member.address.port),
            }:
                if member.reachable:
                    lost.pop(address, None)
                else:
                    lost[address] = None
        self._lost = list(lost)[-LOST_MAX:]

    async def _inspect(self, fleet: Fleet, nodes: ClusterSnapshot, age_s: float) -> None:
        is_same = self._inspected.facts.keys() == {view.myself.node_id for view in nodes.views}
        if not is_same or trio.current_time() - self._inspected_at_s >= age_s:
            self._inspected = await inspection_of(fleet, nodes, count_keys=bool(open_slots(nodes)))
            self._inspected_at_s = trio.current_time()

    def _with_local(self, observation: Observation, local: LocalCluster) -> Observation:
        stopped = [n for n in local.nodes if not (n.running or n.is_stopped) and local.has_files(n)]
        retired = retired_ports(local, self._pin.ids) if stopped else set()
        addresses = (Address(local.host, port) for port in free_ports(local))
        unused = (address for address in addresses if address not in self._members)
        return replace(
            observation,
            own=tuple(local.addresses),
            stopped=tuple(local.address(node) for node in stopped if node.port not in retired),
            free=tuple(islice(unused, FREE_PORTS)),
        )

    def _addresses(self, names: Iterable[Address]) -> set[Address]:
        return {address for name in names for address in self._resolved[name]}

    async def _resolve(self, names: set[Address]) -> None:
        """Looks up all addresses of each name. After a failure a name keeps its previous addresses, so that
        the pool does not seem to shrink; without any, it stands for one node that does not answer.
        """
        self._resolved = {name: self._resolved.get(name, {name}) for name in names}

        async def look_up(name: Address) -> None:
            with suppress(OSError, UnicodeError), trio.move_on_after(DNS_WITHIN_S):
                found = await trio.socket.getaddrinfo(name.host, name.port, type=socket.SOCK_STREAM)
                ipv4 = [entry for entry in found if entry[0] == socket.AF_INET]  # a node may have both kinds
                self._resolved[name] = {Address(str(entry[4][0]), name.port) for entry in ipv4 or found}

        await concurrently(partial(look_up, name) for name in names)


def _without_strangers(found: ClusterSnapshot, local: LocalCluster) -> ClusterSnapshot:
    """Leaves out another cluster on the ports of stopped nodes. Raises UnreachableError."""
    stopped = {seed: seed.expected.id for seed in local.seeds(local.nodes) if seed.expected}
    if not (in_place := [view for view in found.views if view.address in stopped]):
        return found
    own = set(map(local.node_id, local.nodes))
    strangers = [view for view in in_place if own.isdisjoint(view.by_id)]
    reasons = {view.address: other_node(view.myself.node_id, stopped[view.address]) for view in strangers}
    views = tuple(v for v in found.views if not any(v.myself.node_id in each.by_id for each in strangers))
    if not views:
        raise some_are_silent(reasons)
    return ClusterSnapshot(views, {**found.unreachable, **reasons})


def snapshot_of(observation: Observation) -> ClusterSnapshot:
    """The cluster, or the pool's nodes while there is none."""
    inspection = observation.inspection
    return inspection.snapshot if inspection else ClusterSnapshot(observation.outsiders)
