"""The source of a live import: which node is the primary of each shard, and where its history stands.

A failover changes only the node. The shards keep their numbers, and their followers ask the new primary to
continue. Moved slots need a new copy, since the streams of two shards have no common order for a key.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

import trio

from ctl.backup.plan.backup import changed, opened, slots_text
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather
from ctl.core.plan.evictions import Evictions
from ctl.core.plan.loss_signs import FLUSHES, calls_in, counters_in, is_stale
from ctl.errors import CtlError, UnreachableError
from ctl.importing.execute.cutover import replicas_of
from ctl.importing.execute.run import ImportOptions, inspect_server
from ctl.importing.execute.target import ResyncError
from ctl.importing.plan import History, lost_data, possible_loss
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_cluster_nodes, parse_info
from ctl.sources.plan.origin import DataSource
from ctl.text import count
from node.resp.client import LinkError, ReplyError

RETRY_S = 0.1  # each retry asks all nodes
_SECTIONS = "commandstats", "server", "stats", "replication", "keyspace", "memory"  # flushes before offsets


class LiveSource:
    """`origin.nodes` has each shard's primary. Unless it `is_patient`, nothing waits for a lost one."""

    def __init__(
        self, fleet: Fleet, order: ImportOptions, origin: DataSource, on_notice: Callable[[str], None]
    ) -> None:
        self.fleet = fleet
        self.origin = origin
        self.is_patient = True
        self._order = order
        self.on_notice = on_notice
        self.evictions: dict[str, Evictions] = {}  # since the first look, by run ID
        self._running: set[str] = set()
        self._streams: set[str] = set()  # the replication IDs that the primaries have had
        self._migrates: dict[Address, int] = {}
        self._looking = trio.Lock()

    async def look(self) -> list[History]:
        """The history of each shard. It waits up to --timeout for a primary to return or be replaced.

        Raises UnreachableError, which is a ResyncError if slots have moved.
        """
        async with self._looking:
            polling = None
            while True:
                try:
                    return await self._histories()
                except UnreachableError as error:
                    if isinstance(error, ResyncError) or not self.is_patient:
                        raise
                    if polling is None:
                        polling = Polling(self._order.timeout_s, every_s=RETRY_S)
                        self.on_notice(f"{error.text}; looking for the source's primary")
                    if not await polling.pause():
                        raise
                if found := await find_source(self._order, self.origin):
                    self._adopt(found)

    async def require_unmoved(self, node: Address) -> None:
        """Raises like `look` if keys are leaving this primary or have left, but usually asks no other."""
        if self.origin.snapshot is None:
            return
        lines: list[str] = []
        with suppress(LinkError, ReplyError):
            match await self.fleet.pipeline(node, [("CLUSTER", "NODES"), ("INFO", "commandstats")]):
                case [bytes(nodes), bytes(statistics)]:
                    self._require_no_migrate(node, parse_info(statistics.decode(errors="replace")))
                    lines = nodes.decode(errors="replace").splitlines()
        own = parse_cluster_nodes(next((line for line in lines if " myself," in line), ""))
        old = self.origin.line_of(node)
        now = [(each.slots, each.config_epoch) for each in own if not each.migrating]
        if old is None or now != [(old.slots, old.config_epoch)]:
            await self.look()

    def _require_no_migrate(self, node: Address, info: Mapping[str, str]) -> None:
        """A move may begin and be abandoned between two looks."""
        calls = calls_in(info, ["migrate"])
        if calls > self._migrates.get(node, calls):
            raise ResyncError(f"the source has changed: {node} has moved keys with MIGRATE")
        self._migrates[node] = calls

    def require_no_evictions(self) -> None:
        """Raises CtlError if, up to the last look, the source may have evicted keys for the import."""
        for evictions in self.evictions.values():
            for what, why in evictions.losses.items():
                raise CtlError(f"both sides lack {what}", why)

    async def loss_since(self, before: Sequence[History]) -> str | None:
        """How the source has evidently lost data since `before`. Raises UnreachableError."""
        now = await self.look()
        if not any(history.keys for history in now):
            return f"{self.origin.title} is empty now"
        return lost_data(before, now, self._running)

    async def doubt_since(self, before: Sequence[History]) -> str | None:
        """Why it may have lost data; None if it cannot have. Raises UnreachableError."""
        return await self.loss_since(before) or possible_loss(before, await self.look())

    async def run_ids(self) -> list[str]:
        """Those of the primaries' processes. Raises UnreachableError."""
        return sorted(history.run_id for history in await self.look())

    async def require_keys_of(self, before: Sequence[History]) -> None:
        """Raises CtlError if the source has lost keys that it had `before`."""
        now = await self.look()
        had, has = (sum(history.keys for history in each) for each in (before, now))
        loss = lost_data(before, now, self._running)
        if 2 * has < had:  # nothing is at risk yet, so a few deletions after a failover are no reason to stop
            loss = loss or possible_loss(before, now)
        if has < had and loss:
            raise CtlError(
                f"since the import began, {loss}, and the source has {has:,} of {count(had, 'key')} left",
                "No key was copied. Check the source before you import again.",
            )

    async def _histories(self) -> list[History]:
        origin = self.origin
        if origin.snapshot is not None:
            now = await gather(self.fleet, (*origin.nodes, *origin.replicas))
            if why := changed(origin.snapshot, now):
                raise (ResyncError if opened(now) else UnreachableError)(f"the source has changed: {why}")
            self._running = {view.info.get("run_id", "") for view in now.views}
            self._add_replicas([member.address for member in now.replicas if member.address])
        found: dict[Address, History] = {}

        async def one(node: Address) -> None:
            found[node] = await self.history_of(node)

        await concurrently(partial(one, node) for node in origin.nodes)
        return [found[node] for node in origin.nodes]

    async def history_of(self, node: Address) -> History:
        """Raises UnreachableError if the node is lost, or has become a replica."""
        try:
            replies = await self.fleet.pipeline(node, [("INFO", section) for section in _SECTIONS])
        except LinkError as error:
            text = f"lost the connection to {node} before all data was read: {error.reason}"
            raise UnreachableError(text) from error
        if refusals := [reply for reply in replies if isinstance(reply, ReplyError)]:
            raise UnreachableError(f"{node} does not answer INFO: {refusals[0].text}")
        texts = [reply for reply in replies if isinstance(reply, bytes)]
        info = parse_info(b"\r\n".join(texts).decode(errors="replace"))
        self.origin = replace(self.origin, is_stale=self.origin.is_replica and is_stale(info))
        is_replica = info["role"] != "master"
        if is_replica and not self.origin.is_replica:
            raise UnreachableError(f"{node} has become a replica")
        if self.origin.snapshot is None:
            self._add_replicas(replicas_of(info))
        else:
            self._require_no_migrate(node, info)
            self._streams.add(info.get("master_replid", ""))
        run_id = info.get("run_id", "")
        self.evictions[run_id] = self.evictions.get(run_id, Evictions(node, info, info))._replace(after=info)
        counts, line = keys_by_database(info).items(), self.origin.line_of(node)
        return History(
            str(node),
            run_id,
            info.get("master_replid", ""),
            int(info.get("master_repl_offset", 0)),
            former_id=info.get("master_replid2", ""),
            former_offset=int(info.get("second_repl_offset", -1)),
            flushes=calls_in(info, FLUSHES),
            keys=sum(keys for db, keys in counts if self._order.selection.target_db(db) is not None),
            is_replica=is_replica,
            counters=counters_in(info),
            slots=slots_text(line.slots) if line else "",
            config_epoch=line.config_epoch if line else 0,
            migrates=self._migrates.get(node, 0),
            setslots=calls_in(info, ["cluster|setslot"]),
        )

    def _add_replicas(self, nodes: Sequence[Address]) -> None:
        """None is forgotten: a primary no longer lists the replica that is taking over."""
        self.origin = replace(self.origin, replicas=tuple(dict.fromkeys((*nodes, *self.origin.replicas))))

    def _adopt(self, found: DataSource) -> None:
        before = self.origin
        if before.snapshot is not None and found.snapshot is not None:
            nodes = _successors(before.nodes, before.snapshot, found.snapshot, self._streams)
            found = replace(found, nodes=nodes)
        for old, new in zip(before.nodes, found.nodes, strict=True):
            if old != new:
                self.on_notice(f"{new} has taken over from {old}")
        self.origin = found


def _successors(
    nodes: Sequence[Address], before: ClusterSnapshot, now: ClusterSnapshot, streams: Collection[str]
) -> tuple[Address, ...]:
    """The primaries that now have the slots of `nodes`. Raises ResyncError if slots have moved.

    A primary with a new epoch may have given slots away and got them back. Another node has got them by
    a move, unless it continues one of the `streams` that were followed so far.
    """
    successors = []
    for node in nodes:
        old = next(member for member in before.primaries if member.address == node and member.line.slots)
        new = next((member for member in now.primaries if member.line.slots == old.line.slots), None)
        info = new.view.info if new and new.view else {}
        continues = any(info.get(name, "") in streams for name in ("master_replid", "master_replid2"))
        if (
            new is None
            or new.address is None
            or (new.node_id == old.node_id and new.line.config_epoch != old.line.config_epoch)
            or (new.node_id != old.node_id and streams and not continues)
        ):
            raise ResyncError(f"the source's slot map changed: {changed(before, now)}")
        successors.append(new.address)
    return tuple(successors)


async def find_source(order: ImportOptions, origin: DataSource) -> DataSource | None:
    """The source as it is now, found among its former nodes; None if it lacks a primary."""
    for node in (*origin.nodes, *origin.replicas):
        with suppress(CtlError):
            found = await inspect_server(order, node)
            is_alike = (found.snapshot is None) == (origin.snapshot is None)
            if is_alike and (origin.is_replica or not found.is_replica):
                if found.snapshot is None and found.nodes == origin.nodes:  # one may be taking over
                    found = replace(found, replicas=tuple(dict.fromkeys((*found.replicas, *origin.replicas))))
                return found
    return None
