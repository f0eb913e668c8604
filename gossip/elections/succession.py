"""A replica replaces a primary that comes back as another process, instead of syncing from it.

A process that starts with a primary's nodes.conf may have older data than the replicas: it may be a copy
whose original has just died (`gossip.bus.duplicate_ids`), or its files may be old. Nobody can tell. A
copy looks like a node that has moved, and an append-only file may record no replication offset. But a
replica that is fit for election, and not behind (`gossip.elections.lag`), is as safe a choice as after any
other death of its primary.

The primary's side. A process that starts in a shard with slots is *unproven*, and says so in its headers.
That ends when it is elected, receives a primary's stream, or may have acknowledged a write: as many replicas
have its data as must confirm a write, or none must and it has served. An unproven primary does not serve
before each of its replicas has connected without doubts, has failed, or has been silent for a node timeout.

The replica's side. A replica that is fit for election *doubts* its primary when the primary's address
changes, and where replicas confirm writes also when its run id does. It then receives no stream, and so
keeps its data. If the process at that address answers that it is unproven, the replica *contests* it: it
stands for election although the primary has not failed (`gossip.elections.election`), and the primary becomes
its replica. Otherwise it follows that process, which has writes of its own by now, or is the old one after
all.

Without confirmation, a primary that restarts in place may have writes that no replica has. So a replica
doubts it only if it has compared their data and is ahead (`contest`). Then it need not be fit: however stale
its data is, the primary's is older. The primary waits for that comparison (`gossip.fencing.data_loss`).
A sibling that is down may be further ahead, so it gets START_MS to appear before the election.

A process that restarts in place may offer its data before the bus has shown it. So where replicas confirm
writes, a replica loads a new history only after its primary's heartbeats have named it (`knows_history`).

So where one replica confirms every write, no timing loses one: an unproven primary stays so until that
replica follows it. Without confirmation, a replica that is silent for too long comes too late.
"""

from __future__ import annotations

from typing import NamedTuple

from gossip.bus.sender import Sender
from gossip.context import Context, TimedTask
from gossip.elections.election import Candidate
from gossip.fencing.data_loss import LOOK_PERIOD_MS, START_MS
from gossip.member import Member
from gossip.settings import StreamState


class FollowedProcess(NamedTuple):
    """The process that a replica follows; `run` is None until it has answered."""

    primary: Member
    address: tuple[str, int]
    run: int | None
    history: int


def _may_be_stale(primary: Member) -> bool:
    return primary.owns_slots and (primary.run is None or primary.unproven)


class Succession:
    """Maintains `unproven` and `doubts` of our own member."""

    def __init__(self, ctx: Context, outgoing: Sender, candidate: Candidate) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._candidate = candidate
        self._source: FollowedProcess | None = None
        self._outdated: Member | None = None  # our primary, while its data is known to be older
        self._siblings_due_ms = 0  # how long we wait for siblings before we contest it
        self._until_ms = 0  # how long we wait for replicas to answer
        ctx.me.unproven = ctx.me.owns_slots or ctx.me.is_replica

    def as_primary(self) -> None:
        """Called after every input while we are a primary."""
        ctx = self._ctx
        self._source, self._outdated, ctx.me.doubts = None, None, False
        if ctx.me.unproven and (ctx.ok or self._until_ms):
            wanted = ctx.settings.confirming_replicas
            if ctx.host.replicas_in_step() >= wanted if wanted else ctx.ok:
                ctx.me.unproven = False

    def as_replica(self) -> None:
        """Called after every input while we are a replica."""
        ctx, primary = self._ctx, self._ctx.me.primary
        if ctx.me.unproven and ctx.host.stream() is StreamState.UP:
            ctx.me.unproven = False
        doubts = False
        if primary is not None and self._source != (
            now := (primary, (primary.ip, primary.bus_port), primary.run, primary.position.history)
        ):
            found = FollowedProcess(*now)
            doubts = _may_be_stale(primary) and self._may_differ(found) and self._candidate.is_fit()
            if not doubts and (found.run is not None or not self._source or self._source[:2] != found[:2]):
                self._source = found
        if (
            primary is not None
            and primary is self._outdated
            and _may_be_stale(primary)
            and self._may_contest()
        ):
            doubts = doubts or not self._awaits_sibling()
        else:
            self._outdated = None
        if doubts != ctx.me.doubts:
            ctx.me.doubts = doubts
            ctx.recheck()
            self._outgoing.ping(None if primary is None else primary.link)

    def _awaits_sibling(self) -> bool:
        ctx = self._ctx
        if ctx.me.doubts or ctx.now_ms >= self._siblings_due_ms:
            return False
        ctx.timers.by(TimedTask.ELECTION, min(ctx.now_ms + LOOK_PERIOD_MS, self._siblings_due_ms))
        return any(each.run is None or each.unreachable for each in ctx.state.siblings())

    def _may_contest(self) -> bool:
        ctx = self._ctx
        is_barred = ctx.record or ctx.settings.confirming_replicas or ctx.settings.replica_no_failover
        return not is_barred and ctx.host.stream() is not StreamState.STUCK

    def contest(self) -> bool:
        """Doubt our primary, whose data is older than ours; False if we may not replace it."""
        primary = self._ctx.me.primary
        if primary is None or not self._may_contest():
            return False
        if self._outdated is not primary:
            self._outdated, self._siblings_due_ms = primary, self._ctx.now_ms + START_MS
        self._outgoing.ping(primary.link)  # what we know may be of its last process
        return True

    def _may_differ(self, found: FollowedProcess) -> bool:
        """Whether our data comes from a process of the same primary that may be another one."""
        ctx, source = self._ctx, self._source
        if source is None or source.primary is not found.primary:
            return False
        if source.run is None and ctx.host.stream() is not StreamState.AWAITED:
            return False  # any node may have been at that address
        if source.address != found.address:
            return True
        if source.history != found.history == ctx.host.history():
            return False  # we had no stream to keep, and have loaded the new process's data
        return bool(ctx.settings.confirming_replicas and source.run) and found.run not in (None, source.run)

    def knows_history(self, history: int) -> bool:
        """Whether this new history is that of a process that we have accepted, or need not be."""
        primary = self._ctx.me.primary
        if primary is None or not (primary.position.history and self._ctx.settings.confirming_replicas):
            return True
        is_accepted = self._source is not None and self._source.run == primary.run is not None
        return is_accepted and primary.position.history == history

    def holds(self) -> bool:
        """Whether we are a new primary that a replica contests, or may yet; checked when nothing else
        prevents serving.
        """
        ctx = self._ctx
        if ctx.ok or ctx.served_ms or not ctx.me.unproven:
            return False
        self._until_ms = self._until_ms or ctx.now_ms + ctx.settings.node_timeout_ms
        for replica in ctx.me.replicas:
            is_gone = replica.failed or replica.refused_ms > replica.data_received_ms
            is_awaited = replica.inbound_link is None and ctx.now_ms < self._until_ms
            if not is_gone and (is_awaited or (replica.doubts and not replica.pfail)):
                ctx.timers.by(TimedTask.HEALTH, ctx.now_ms + LOOK_PERIOD_MS)
                return True
        return False
