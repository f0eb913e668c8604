"""Samples the load of every slot, for an autopilot that rebalances."""

import math

import trio

from ctl.autopilot.plan.spec import Spec
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError, UnreachableError
from ctl.slots.execute.loads import loads_of
from ctl.snapshot import ClusterSnapshot, owners

SAMPLE_EVERY_S = 10.0
FIRST_RATE_S = 2.0


class LoadSampler:
    """`loads` has bytes, or operations a second, by slot; it is empty until they are known. `error` says why
    the nodes cannot tell.
    """

    def __init__(self) -> None:
        self.loads: dict[int, float] = {}
        self.error: CtlError | None = None
        self._totals: dict[int, float] = {}
        self._basis: object = None
        self._sampled_at_s = -math.inf

    async def sample(self, fleet: Fleet, snapshot: ClusterSnapshot, spec: Spec) -> None:
        """Takes a sample if one is due. Starts over when slots change owners, whose counters differ."""
        is_whole = all(member.healthy for member in snapshot.primaries if member.line.slots)
        if (basis := (spec.rebalance, owners(snapshot), is_whole)) != self._basis:
            self.loads, self.error, self._totals = {}, None, {}
            self._basis, self._sampled_at_s = basis, -math.inf
        elapsed_s = trio.current_time() - self._sampled_at_s
        is_due = elapsed_s >= (SAMPLE_EVERY_S if self.loads or self.error else FIRST_RATE_S)
        if spec.rebalance == "off" or not (is_whole and is_due):
            return
        self._sampled_at_s, before, self._totals = trio.current_time(), self._totals, {}
        try:
            totals = await loads_of(fleet, snapshot, "ops" if spec.rebalance == "load" else "memory")
        except UnreachableError:
            raise
        except CtlError as error:
            hint = 'Set cluster-slot-stats-enabled on all nodes, or change "rebalance" in the file.'
            self.loads, self.error = {}, CtlError(f"cannot rebalance: {error.text}", hint)
            return
        self.error, self._totals = None, totals
        if spec.rebalance == "memory":
            self.loads = totals
        elif before:
            self.loads = {slot: max(0, n - before.get(slot, n)) / elapsed_s for slot, n in totals.items()}
