"""Detailed inspections for the dashboard: configuration, users, keys per slot, sampled keys, slot load."""

import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from ctl.audit.execute import read_logs
from ctl.audit.plan import AuditedChange, merged
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.key_counts import slot_stats
from ctl.dashboard.plan.hot_spots import LISTED, BusySlot, SlotLoads, busiest_slots
from ctl.doctor.execute import examination_of
from ctl.doctor.plan.facts import Examination
from ctl.errors import CtlError
from ctl.hot_keys.execute import track
from ctl.hot_keys.plan import CostlyKey, costliest
from ctl.inspection import Inspection
from ctl.memory.plan import MemoryScan
from ctl.snapshot import ClusterSnapshot, Member
from node.resp.client import LinkError, ReplyError

PATIENCE_S = 1.0
"""Waiting longer for a silent node would leave the findings out of date when they matter most."""
SAMPLED_KEYS_PER_S = 1000
"""A sample of keys is reused until it has cost no more than this on average."""
TRACKED_S = 1
TRACKED_SHARE = 10
"""Key tracking samples one in this many commands, so that the dashboard adds little to the load it shows."""


@dataclass(frozen=True)
class ClusterDetails:
    """The findings of one inspection. `audit` has the recorded changes, and why any node's are missing.
    `moving`: a ctl on this machine was moving slots meanwhile.
    """

    examination: Examination
    busiest: Sequence[BusySlot]
    costliest: Sequence[CostlyKey] = ()
    audit: tuple[Sequence[AuditedChange], Mapping[str, str]] = ((), {})
    moving: bool = False
    clock_s: float = field(default_factory=time.monotonic)


class DetailsCollector:
    """Keeps the previous load of each slot, to compute rates, and the last sample of keys."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._loads: SlotLoads = {}
        self._loaded_s = 0.0
        self._scan = MemoryScan()
        self._scan_due_s = -math.inf

    async def look(self, snapshot: ClusterSnapshot) -> ClusterDetails | None:
        """Inspects the cluster of `snapshot`; None if that is not possible now."""
        addresses = [member.address for member in snapshot.members if member.address]
        try:
            inspected = await inspection_of(
                self._fleet, await gather(self._fleet, addresses, patience_s=PATIENCE_S)
            )
            found = await self._examine(inspected)
            loads = await self._loads_of(found)
            tracked = await self._tracked(found)
            entries, missing = await read_logs(self._fleet, found.snapshot.members)
        except CtlError, LinkError, ReplyError:  # the regular polls already show unreachable nodes
            return None
        now_s = trio.current_time()
        busiest = busiest_slots(found, self._loads, loads, now_s - self._loaded_s)
        self._loads, self._loaded_s = loads, now_s
        return ClusterDetails(found, busiest, costliest(tracked, LISTED), (merged(entries), missing))

    async def _examine(self, inspected: Inspection) -> Examination:
        if trio.current_time() < self._scan_due_s:
            return replace(await examination_of(self._fleet, inspected, sample=0), scan=self._scan)
        found = await examination_of(self._fleet, inspected, sample=None)
        self._scan = found.scan
        self._scan_due_s = trio.current_time() + found.scan.total.keys / SAMPLED_KEYS_PER_S
        return found

    async def _tracked(self, examination: Examination) -> Mapping[str, Sequence[CostlyKey]]:
        owners = [member for member in examination.snapshot.primaries if member.view and member.line.slots]
        return await track(
            self._fleet,
            owners,
            duration_s=TRACKED_S,
            most=LISTED,
            sample_ratio=TRACKED_SHARE,
            keep_others=True,
        )

    async def _loads_of(self, examination: Examination) -> SlotLoads:
        """The load of each slot, from the primaries that have slot statistics enabled."""
        found: dict[int, dict[str, int]] = {}

        async def one(member: Member) -> None:
            enabled = (examination.directive(member, "cluster-slot-stats-enabled") or "").split()
            if member.view and ("yes" in enabled or "cpu" in enabled):
                stats = await slot_stats(self._fleet, member.view.address, member.line.slots)
                found.update(stats or {})

        owners = [member for member in examination.snapshot.primaries if member.line.slots]
        await concurrently(partial(one, member) for member in owners)
        return found
