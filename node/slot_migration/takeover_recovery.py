"""Lets a promoted replica complete a take-over that its primary's death interrupted.

A target sends FINISH to its replicas and then claims the slots. If it dies in between, or its claim misses
the replica, the promoted replica has the keys while its map still names the source as their owner.

But the map looks the same if the slots have moved back since, or if the source gave up waiting and accepted
writes again. A claim would then lose data. The replica cannot tell these cases apart, because the replication
stream and the bus are not ordered with each other, and it may have missed parts of both. So it asks the
source. It claims the slots only if the source still waits for that migration's claim, or says that our
shard owns them. Between shards with records, those decide instead.
"""

import time
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from gossip.member import Member, same_shard
from gossip.slots import SlotSet
from node.cluster.service import Cluster
from node.observe.log import Log
from node.slot_migration.job import MigrationJob
from node.slot_migration.peers import Peers

CLAIM_GOOD_S = 60
RETRY_S = 0.2


class TakeoverRecovery:
    """Completes a takeover that the death of our former primary interrupted. `start` starts a task."""

    def __init__(
        self, log: Log, cluster: Cluster, peers: Peers, start: Callable[[Callable[[], Awaitable[None]]], None]
    ) -> None:
        self._log = log
        self._cluster = cluster
        self._peers = peers
        self._start_task = start

    def inherit(self, job: MigrationJob, source_id: str, ended_s: float) -> None:
        """The primary that we have replaced reported this import's success at monotonic time `ended_s`."""
        source, record = self._peers.member(source_id), self._cluster.core.record
        if record is not None and job.slots & (record.barred | record.moving):
            return
        if source is not None and job.slots & source.slots and time.monotonic() - ended_s < CLAIM_GOOD_S:
            self._start_task(partial(self._resolve, job, source))

    async def _resolve(self, job: MigrationJob, source: Member) -> None:
        with trio.move_on_after(CLAIM_GOOD_S):
            while self._cluster.core.state.me.is_primary and not await self._try_to_resolve(job, source):
                await trio.sleep(RETRY_S)
            return
        self._log.warning(f"Not claiming imported slots {job.slots}: {source.label} does not answer")

    async def _try_to_resolve(self, job: MigrationJob, source: Member) -> bool:
        """Asks the source whether it has handed over the slots. Returns False if it must be asked again."""
        state, epoch = self._cluster.core.state, source.config_epoch
        ours = await self._handed_over(job, source)
        # A source that resumes takes a new epoch. We must not take one while we hand over slots ourselves.
        if ours is None or source.config_epoch != epoch or state.leaving or not state.me.is_primary:
            return False
        if self._cluster.core.pausing_for_failover:
            return False
        if slots := ours & job.slots & source.slots:
            self._cluster.order(lambda core, now_ms: core.take_slots(slots, state.greatest_epoch(), now_ms))
        else:
            self._log.verbose(f"Not claiming imported slots {job.slots}: they belong to another shard")
        return True

    async def _handed_over(self, job: MigrationJob, source: Member) -> SlotSet | None:
        """Our shard's slots according to the source, or to its successor; None if neither answers."""
        waits = await self._peers.awaits_claim(source.node_id, job.name)
        if waits:
            return job.slots
        state = self._cluster.core.state
        members = list(state.members.values())
        successors = [each for each in state.slot_owners() if each is not source and same_shard(each, source)]
        for witness in successors if waits is None else [source]:
            if (owners := await self._peers.slot_map(witness.node_id)) is not None:
                shard = [each.node_id for each in members if same_shard(each, state.me)]
                return SlotSet.joined([slots for node_id, slots in owners.items() if node_id in shard])
        return None
