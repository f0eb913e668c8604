"""The archiver's picture of the cluster: its members, and rounds of reports from its primaries.

All nodes are asked only now and then, or when a round shows a change. A primary that does not answer is left
out of the rounds until then, so that a frozen node delays only one of them.
"""

import re
from collections.abc import Iterable
from functools import partial

import trio

from ctl.backup.execute.fence import fenced
from ctl.backup.plan.archive.checkpoints import InvalidRoundError, imports_in, shard_states
from ctl.backup.plan.archive.following import data_primaries, own_cluster
from ctl.backup.plan.archive.records import ShardState
from ctl.backup.plan.backup import median_time_ms
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.gather import pause_after, reply_text, survey
from ctl.errors import CtlError
from ctl.snapshot import Address, ClusterSnapshot, NodeView, parse_cluster_nodes, parse_info, poll_period_s
from node.resp.client import LinkError, ReplyError

PATIENCE_S = 1.0
REFRESH_S = 5.0
REFRESH_MIN_S = 0.2
_ROUNDS_LANE = 1
_REPORT = (
    ("CLUSTER", "NODES"),
    ("INFO", "replication"),
    ("INFO", "cluster"),
    ("CLUSTER", "INFO"),
    ("CLUSTER", "NODES"),
)
"""The slots are read before and after the offset. MULTI would fail on a node that is out of memory."""
_roles_in = re.compile(r"^\S+ \S+ \S+", re.MULTILINE).findall
_own_line = re.compile(r"^\S+ \S+ myself.*", re.MULTILINE).findall


class Topology:
    """`reports` has the latest report of each primary, by ID. `clock_offset_ms` is the nodes' median Unix
    time minus trio's time.
    """

    def __init__(self, fleet: Fleet, seeds: tuple[Address, ...], snapshot: ClusterSnapshot) -> None:
        self.fleet = fleet
        self.seeds = seeds
        self.reports: dict[str, NodeView] = {}
        self._is_stale = trio.Event()
        self._roles: dict[Address, int] = {}
        self._failure = ""
        self._adopt(snapshot)

    def _adopt(self, snapshot: ClusterSnapshot) -> None:
        self.snapshot = snapshot
        time_ms = median_time_ms(snapshot)
        self.clock_offset_ms = None if time_ms is None else time_ms - round(trio.current_time() * 1000)
        self.refresh_period_s = max(REFRESH_S, 20 * poll_period_s(snapshot.views))
        self.primaries = data_primaries(snapshot)
        self.reports = {node_id: each.view for node_id, each in self.primaries.items() if each.view}

    def addresses(self) -> tuple[Address, ...]:
        """Those of the members that answer."""
        return tuple(view.address for view in self.snapshot.views)

    def refresh_soon(self) -> None:
        self._is_stale.set()

    async def refresh_forever(self) -> None:
        while True:
            with trio.move_on_after(self.refresh_period_s):
                await self._is_stale.wait()
            self._is_stale = trio.Event()
            try:
                self._adopt(await self._gather())
                self._failure = ""
            except CtlError as error:
                self._failure = error.text
            await pause_after(self.snapshot.views, REFRESH_MIN_S)

    async def _gather(self) -> ClusterSnapshot:
        addresses = {*self.seeds, *(each.address for each in self.snapshot.members if each.address)}
        await self.fleet.retain(addresses)
        found = await survey(self.fleet, addresses, patience_s=PATIENCE_S)
        snapshot = own_cluster(found, self.snapshot.identities)
        if not snapshot.views:
            raise CtlError("the nodes that answer are not members of the archived cluster")
        return snapshot

    async def read_round(self) -> tuple[ShardState, ...]:
        """Reads between transactions across shards. Raises InvalidRoundError."""
        asked = {node_id: self.primaries[node_id] for node_id in self.reports.keys() & self.primaries.keys()}
        async with fenced(self.fleet, asked.values()) as fence:
            first = await self._read_all(asked)
            second = await self._read_all(imports_in(first))
        try:
            states = shard_states(first, second)
        except InvalidRoundError as error:
            self.refresh_soon()
            raise InvalidRoundError(self._failure or str(error)) from None
        if fence.failure:
            raise InvalidRoundError(fence.failure)
        return states

    async def _read_all(self, node_ids: Iterable[str]) -> dict[str, NodeView]:
        """The reports of those nodes that serve. One that is cut off may claim slots that it has lost."""
        views: dict[str, NodeView] = {}

        async def read(node_id: str, address: Address) -> None:
            try:
                with trio.fail_after(PATIENCE_S):
                    view = await self._read(address)
            except LinkError, ReplyError, ValueError, trio.TooSlowError:
                self.reports.pop(node_id, None)
                self.refresh_soon()
                return
            if view and view.myself.node_id == node_id and view.info["role"] == "master":
                self.reports[node_id] = view
                if view.state_ok:
                    views[node_id] = view

        known = self.reports
        await concurrently([partial(read, each, known[each].address) for each in node_ids if each in known])
        return views

    async def _read(self, address: Address) -> NodeView | None:
        """A view with only the node's own line; None if that changed meanwhile."""
        replies = await self.fleet.pipeline(address, _REPORT, lane=_ROUNDS_LANE)
        before, *info, state, after = map(reply_text, replies)
        if (roles := hash(frozenset(_roles_in(after)))) != self._roles.get(address):
            self._roles[address] = roles
            self.refresh_soon()
        [line] = _own_line(after)
        view = NodeView(address, parse_cluster_nodes(line), parse_info(state), parse_info("\n".join(info)))
        return view if _own_line(before) == [line] else None
