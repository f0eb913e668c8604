"""Polls a cluster. A node that does not answer in time does not hold up the others."""

import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.key_counts import count_keys_in
from ctl.errors import UnreachableError
from ctl.inspection import SlotMigration, parse_migrations
from ctl.pin import Pin
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView, pinned
from ctl.watch.plan.events import OpenMove, Sample
from ctl.watch.plan.metrics import parse_times
from gossip.slots import SlotSet
from node.resp.client import LinkError

PATIENCE_S = 1.0
COUNTED_SLOTS = 128


class Sampler:
    """Takes samples over connections that stay open. With `times`, it also asks for command latencies."""

    def __init__(
        self,
        credentials: Credentials,
        seeds: Sequence[Address],
        *,
        interval_s: float,
        times: bool = False,
        needs_info: bool = True,
    ) -> None:
        self.fleet = Fleet(
            credentials, timeout_s=max(0.2, min(PATIENCE_S, interval_s)), needs_info=needs_info
        )
        self._pin = Pin()
        self._seeds = {*pinned(seeds, self._pin)}
        self._last: Sample | None = None
        self._knows_migrations: dict[str, bool] = {}
        self._asks_times = times

    async def sample(self) -> Sample:
        """Polls the cluster once.

        Raises UnreachableError if no node answers the first time; later that gives a `silent` sample.

        Waits until the last sample's `period_s` has passed.
        """
        if self._last is not None:
            await trio.sleep(max(0.0, self._last.clock_s + self._last.period_s - time.monotonic()))
        at_s, clock_s = time.time(), time.monotonic()
        try:
            snapshot = await self._snapshot()
        except UnreachableError as error:
            if self._last is None:
                raise
            self._last = replace(self._last, at_s=at_s, clock_s=clock_s, silent=error.text)
            return self._last
        # All members become seeds, so that any one that is still up next time leads to the others.
        members = [member.address for member in snapshot.members if member.address]
        self._seeds = {*pinned(members, self._pin)} | self._seeds
        if (
            self._last is not None and snapshot.slot_owners
        ):  # a removed node, answering alone, knows no others
            self._seeds -= {member.address for member in self._last.snapshot.members} - {*members}
        moving = await self._moving(snapshot)
        migrations = await self._migrations(snapshot)
        times = await self._times(snapshot) if self._asks_times else {}
        self._last = Sample(at_s, clock_s, snapshot, moving, migrations, times=times)
        return self._last

    async def aclose(self) -> None:
        await self.fleet.__aexit__(None, None, None)

    async def _snapshot(self) -> ClusterSnapshot:
        if self._last is not None:
            return await gather(self.fleet, self._seeds, with_outsiders=True)
        # A failure of the first poll ends the verb, so the usual timeout applies, however short the interval.
        async with Fleet(self.fleet.credentials, needs_info=self.fleet.needs_info) as fleet:
            return await gather(fleet, self._seeds, patience_s=PATIENCE_S, with_outsiders=True)

    async def _moving(self, snapshot: ClusterSnapshot) -> tuple[OpenMove, ...]:
        ways: dict[tuple[str, str], set[int]] = {}
        for member in snapshot.members:
            for slot, other in member.line.migrating.items():
                ways.setdefault((member.node_id, other), set()).add(slot)
            for slot, other in member.line.importing.items():
                ways.setdefault((other, member.node_id), set()).add(slot)
        found = []
        for (source, target), slots in sorted(ways.items()):
            left = await self._keys(snapshot.member(source), slots)
            moved = await self._keys(snapshot.member(target), slots)
            found.append(OpenMove(source, target, SlotSet(slots), left, moved))
        return tuple(found)

    async def _keys(self, member: Member | None, slots: set[int]) -> int | None:
        if member is None or member.view is None or len(slots) > COUNTED_SLOTS:
            return None
        try:
            counts = await count_keys_in(self.fleet, member.view.address, SlotSet(slots))
        except LinkError:
            return None
        return sum(counts.values()) if counts is not None else None

    async def _migrations(self, snapshot: ClusterSnapshot) -> tuple[SlotMigration, ...]:
        """The atomic migrations of all primaries that support them."""
        found: dict[str, SlotMigration] = {}

        async def one(member: Member) -> None:
            if member.view is None or not self._knows_migrations.get(member.node_id, True):
                return
            try:
                [reply] = await self.fleet.pipeline(member.view.address, [("CLUSTER", "GETSLOTMIGRATIONS")])
            except LinkError:
                return
            jobs = parse_migrations(reply)
            self._knows_migrations[member.node_id] = jobs is not None
            for job in jobs or ():
                if job.operation == "export" or job.name not in found:
                    found[job.name] = job

        await concurrently(partial(one, member) for member in snapshot.primaries)
        return tuple(found[name] for name in sorted(found))

    async def _times(self, snapshot: ClusterSnapshot) -> dict[str, dict[int, int]]:
        """The latency histograms by node id; nodes that report none are left out."""
        found: dict[str, dict[int, int]] = {}

        async def one(view: NodeView) -> None:
            try:
                [reply] = await self.fleet.pipeline(view.address, [("LATENCY", "HISTOGRAM")])
            except LinkError:
                return
            if (calls := parse_times(reply)) is not None:
                found[view.myself.node_id] = calls

        await concurrently(partial(one, view) for view in snapshot.views)
        return found


async def every(interval_s: float, started: float, number: int) -> None:
    """Sleeps until poll `number` is due; returns at once if polls take longer than the interval."""
    await trio.sleep_until(max(trio.current_time(), started + number * interval_s))
