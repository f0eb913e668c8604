"""A replica replaces a primary that comes back as another process, instead of syncing from it.

A process that starts with a primary's nodes.conf may have older data than the replicas: it may be a copy
whose original has just died (`gossip.bus.duplicate_ids`), or its files may be old. Nobody can tell. A
copy looks like a node that has moved, and an append-only file may record no replication offset. But a
replica that is fit for election, and not behind (`gossip.elections.lag`), is as safe a choice as after any
other death of its primary.

The primary's side. A process that starts in a shard with slots is *unproven*, and says so in its headers.
That ends when it is elected, receives a primary's stream, or has served. An unproven primary does not serve
before each of its replicas has connected without doubts, has failed, or has been silent for a node timeout.

The replica's side. A replica that is fit for election *doubts* its primary when the primary's address
changes. It then receives no stream, and so keeps its data. If the process at that address answers that it is
unproven, the replica *contests* it: it stands for election although the primary has not failed
(`gossip.elections.election`), and the primary becomes its replica. Otherwise it follows that process, which
has writes of its own by now, or is the old one after all.

A primary that restarts in place may have writes that no replica has. So a replica doubts it only if it has
compared their data and is ahead (`contest`). Then it need not be fit: however stale
its data is, the primary's is older. The primary waits for that comparison (`gossip.fencing.data_loss`).
A sibling that is down may be further ahead, so it gets START_MS to appear before the election.

A replica that is silent for too long comes too late. A shard with a record follows `gossip.durable` instead.
"""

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
        if ctx.ok:
            ctx.me.unproven = False

    def as_replica(self) -> None:
        """Called after every input while we are a replica."""
        ctx, primary = self._ctx, self._ctx.me.primary
        if ctx.me.unproven and ctx.host.stream() is StreamState.UP:
            ctx.me.unproven = False
        doubts = False
        if primary is not None and self._source != (
            now := (primary, (primary.ip, primary.bus_port), primary.run)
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
        is_barred = ctx.record or ctx.settings.replica_no_failover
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
        return source.address != found.address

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
