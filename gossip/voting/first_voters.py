"""A durable cluster that has never had named voters names them by itself, since its shards need records.

Tools that know only Redis name none, and a failover by Redis's rule can lose writes. That risk begins with
the first replica, among three nodes. A primary without slots is not named, or it would pass for a witness.

Every member must be durable and every slot assigned, so no part of a cluster that is still forming names its
own. The nodes take turns in the order of their ids, once the candidates have stayed the same for a moment.
That also lets `ctl` go first. An operator's return to Redis's rule stands.
"""

from __future__ import annotations

from contextlib import suppress

from gossip.context import Context, TimedTask
from gossip.errors import ClusterError
from gossip.member import Member
from gossip.placement import VOTERS_MIN, Location, select
from gossip.slots import SLOT_COUNT
from gossip.voters import NEVER_NAMED
from gossip.voting.voter_change import VoterChange

TURN_MS = 400


class FirstVoters:
    def __init__(self, ctx: Context, change: VoterChange) -> None:
        self._ctx = ctx
        self._change = change
        self._seen: list[Member] = []
        self._due_ms = 0

    def look(self) -> None:
        """Called with each round of heartbeats, and when our turn comes."""
        ctx, state = self._ctx, self._ctx.state
        before, self._seen = self._seen, self._candidates()
        if not self._seen:
            return
        if self._seen != before:
            turn = sum(node <= ctx.me.node_id for node in state.members)
            self._due_ms = ctx.now_ms + turn * TURN_MS
        if ctx.now_ms < self._due_ms:
            ctx.timers.at(TimedTask.FIRST_VOTERS, self._due_ms)
            return
        chosen = select([Location(each.ip, each.availability_zone) for each in self._seen], 0)
        with suppress(ClusterError):  # as when a member is unreachable
            self._change.propose(0, [self._seen[at].node_id for at in chosen], cause="durable mode")

    def _candidates(self) -> list[Member]:
        """The nodes with data, primaries first; none unless voters are to be named."""
        state = self._ctx.state
        if not state.me.is_durable or state.voter_set != NEVER_NAMED or self._change.next_voters is not None:
            return []
        if len(state.assigned) < SLOT_COUNT or not all(each.is_durable for each in state.members.values()):
            return []
        replicas = [each for primary in state.slot_owners() for each in primary.replicas]
        return (
            [*state.slot_owners(), *replicas] if replicas and state.size + len(replicas) >= VOTERS_MIN else []
        )
