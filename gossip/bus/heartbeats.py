"""Whom to ping, and when.

A member gets a PING when its last PONG, to us or to a node that gossips about it, is older than half the node
timeout. When a PING is due, members that are due soon get it too. It is built and encoded once, and a node
in a large cluster wakes up for heartbeats no more often than a node in a small one.

Gossip says only that a member is alive. Its role, its slots and whether its link to us works show only in its
own messages. So once a second we also ping the member that has been silent for longest.

A primary serves only while it hears from a majority of the voters itself (`gossip.health`). In a small
cluster the PINGs above see to that. In a large one gossip saves most of them, so a primary also pings as many
silent voters as it needs for a majority (`keep_in_touch`). Named voters get no other extra PINGs.

A node that is short of CPU reads gossip late, so ever more members seem due, and their answers would starve
it and them further. So in a large cluster a round that starts late, or on a congested bus
(`gossip.pacing`), is short, and is the last of its period.

Source: the Redis cluster specification, "Heartbeat and gossip messages".
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from operator import attrgetter

from gossip.bus.sender import ROUND_MEMBERS_MAX, Sender
from gossip.context import Context, TimedTask
from gossip.member import Member

PERIOD_MS = 1_000
ROUND_FRACTION = 4
"""Members due within the heartbeat interval divided by this, at most PERIOD_MS, join a round."""
ROUND_PAUSE_MS = 10
"""The pause after a full round, in which its answers may make the next one needless."""
LATE_MS = 50
LATE_MEMBERS_MAX = 2


class Heartbeats:
    def __init__(self, ctx: Context, outgoing: Sender, first_ms: int) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._period_ms = first_ms  # when the next period begins
        self._due_ms = first_ms
        ctx.timers.at(TimedTask.HEARTBEAT, first_ms)

    def proceed(self) -> None:
        """Send one round of PINGs, and set the time of the next."""
        ctx = self._ctx
        heartbeat_ms = ctx.settings.heartbeat_ms
        members = sorted(ctx.state.members.values(), key=attrgetter("pong_received_ms"))
        idle = list(islice(_idle(members), ROUND_MEMBERS_MAX + 1))
        old_ms = ctx.now_ms - heartbeat_ms + min(heartbeat_ms // ROUND_FRACTION, PERIOD_MS)
        is_late = ctx.is_large and (ctx.now_ms - self._due_ms > LATE_MS or ctx.pace.is_congested(ctx.now_ms))
        most = LATE_MEMBERS_MAX if is_late else ROUND_MEMBERS_MAX - 1
        due = [member for member in idle[:most] if member.pong_received_ms < old_ms]
        if ctx.now_ms >= self._period_ms:
            self._period_ms = ctx.now_ms + PERIOD_MS
            self._outgoing.announce_data()
            due += islice((each for each in self._by_silence(members) if each not in due), 1)
        idle = [member for member in idle if member not in due]
        self._outgoing.ping_all(due)
        if ctx.state.has_named_voters and ctx.me.is_primary and not ctx.me.slots:
            self.keep_in_touch(ctx.now_ms - heartbeat_ms)  # we need a lease as soon as we get a slot
        next_ms = self._period_ms
        if idle and not is_late:
            next_ms = min(
                next_ms, max(idle[0].pong_received_ms + heartbeat_ms + 1, ctx.now_ms + ROUND_PAUSE_MS)
            )
        self._due_ms = next_ms
        ctx.timers.at(TimedTask.HEARTBEAT, next_ms)

    def _by_silence(self, members: list[Member]) -> Iterator[Member]:
        """The idle members, the longest silent first. In a large cluster a primary prefers primaries; the
        replicas come to it.
        """
        ctx, heard = self._ctx, attrgetter("data_received_ms")
        if ctx.is_large and ctx.me.owns_slots:
            yield from _idle(sorted(ctx.state.slot_owners(), key=heard))
        yield from _idle(sorted(members, key=heard))

    def keep_in_touch(self, since_ms: int) -> None:
        """Ping enough voters that, if they answer, we have heard from a majority since that time."""
        ctx = self._ctx
        for ids in ctx.state.voter_set.sets:
            voters = ctx.state.members_of(ids)
            silent = [each for each in voters if each.data_received_ms <= since_ms and not each.myself]
            missing = ctx.state.quorum_of(ids) - (len(voters) - len(silent))
            idle = list(_idle(silent))
            self._outgoing.ping_all(ctx.rng.sample(idle, max(min(missing, len(idle)), 0)), brief=ctx.is_large)


def _idle(members: Iterable[Member]) -> Iterator[Member]:
    """Yield the members that have an open link and no PING to answer."""
    for each in members:
        if not (each.ping_sent_ms or each.handshake) and each.link is not None and each.link.is_open:
            yield each
