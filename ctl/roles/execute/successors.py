"""Checks that the replicas which may take over have their primaries' data.

A Redis or Valkey replica skips a command that it cannot apply, and is refused if its INFO counts one. A
restart clears that counter. A comparison of all keys would still find the gap, but it reads every value on
both nodes. So it runs only if INFO suggests a difference, and only once, before anything changes.
"""

import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ctl.changes.plan.change import Failover, Restart, Step
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.settings import readable_settings
from ctl.core.plan.steps import Note, OnEvent, PlanError
from ctl.health.plan.findings.streams import has_skipped
from ctl.roles.plan.failover import COPY_AGAIN, require_complete
from ctl.snapshot import ClusterSnapshot, Member, keys_by_database

NO_COMPARISON = "SHOAL_TRUST_REPLICAS"
HOW_TO_SKIP = f"{NO_COMPARISON}=1 skips the comparison"
_IGNORES_LIMIT = "replica-ignore-maxmemory"
_MIN_KEY_BYTES = len(b"$1\r\nk\r\n")  # in the replication stream


class ReplicaVerdict(NamedTuple):
    """How a replica differs from its primary, and why not all was compared. Each may be empty."""

    difference: str
    doubt: str


CompareReplica = Callable[["SuccessorCheck", Member, Member], Awaitable[ReplicaVerdict]]
"""Takes the primary, then its replica. It belongs to `ctl.verify`, so `ctl.cli` hands it to the verbs."""


@dataclass(frozen=True, slots=True)
class SuccessorCheck:
    """Compares replicas with their primaries before they may take over.

    If it `may_pause`, writes wait briefly while the keys that keep changing are compared.

    The methods raise CtlError if a node stops answering, or a replica lags by `timeout_s`.
    """

    compare: CompareReplica
    credentials: Credentials
    timeout_s: float
    on_event: OnEvent
    may_pause: bool = True

    async def require(self, snapshot: ClusterSnapshot, replicas: Iterable[Member]) -> None:
        """Raises PlanError if one of them differs from its primary."""
        for replica in replicas:
            if has_skipped(replica):
                require_complete(snapshot, replica.node_id)
            if difference := await self.difference(snapshot, replica):
                raise PlanError(difference, f"It must not take over. {COPY_AGAIN} {HOW_TO_SKIP}.")

    async def difference(self, snapshot: ClusterSnapshot, replica: Member) -> str:
        """Describes how the replica differs from its primary; empty if no difference is found."""
        primary = snapshot.member(replica.line.primary_id or "")
        if primary is None or not await needs_comparison(self.credentials, primary, replica):
            return ""
        difference, doubt = await self.compare(self, primary, replica)
        if doubt:
            self.on_event(Note(f"{replica.name} was not fully compared with its primary: {doubt}."))
        return difference and f"{replica.name} differs from its primary: {difference}"


async def needs_comparison(credentials: Credentials, primary: Member, replica: Member) -> bool:
    """Whether the replica's INFO suggests that it differs: it has other key counts, accepts writes, or evicts
    by itself. A replica without a link is left to the callers' checks of health.
    """
    is_linked = primary.line.slots and replica.link_state == "up"
    if primary.view is None or replica.view is None or not is_linked or os.environ.get(NO_COMPARISON) == "1":
        return False
    info = replica.view.info
    are_shoal = all(each.server.startswith("shoal") for each in (primary, replica))
    if not are_shoal and (info.get("slave_read_only") == "0" or _key_counts_differ(primary.view.info, info)):
        return True
    if info.get("evicted_keys", "0") == "0":
        return False
    async with Fleet(credentials) as fleet:  # it may have evicted them while it was a primary
        return "no" in (await readable_settings(fleet, replica.view.address, _IGNORES_LIMIT)).values()


def _key_counts_differ(primary: Mapping[str, str], replica: Mapping[str, str]) -> bool:
    """Whether two INFOs differ by more keys than the writes between their replication offsets can name."""
    ours, theirs = keys_by_database(primary), keys_by_database(replica)
    keys = sum(abs(ours.get(db, 0) - theirs.get(db, 0)) for db in ours.keys() | theirs.keys())
    lag_bytes = abs(int(primary.get("master_repl_offset", 0)) - int(replica.get("master_repl_offset", 0)))
    return keys * _MIN_KEY_BYTES > lag_bytes


def successors(snapshot: ClusterSnapshot, steps: Sequence[Step]) -> list[Member]:
    """The replicas that the steps may promote, or restart as another server."""
    nodes = {step.node for step in steps if isinstance(step, Failover | Restart)}
    restarted = {step.node for step in steps if isinstance(step, Restart)}
    return [each for each in snapshot.replicas if each.node_id in nodes or each.line.primary_id in restarted]
