"""The nodes choose the voters for tools that know only Redis: the first ones, and one to replace a leaver.

A durable cluster needs named voters, because a failover by Redis's rule can lose writes. That risk begins
with the first replica, among three nodes. An empty primary is not named, or it would pass for a witness.

Every member must be durable and every slot assigned, so no part of a cluster that is still forming names its
own. The nodes take turns in the order of their ids, once the candidates have stayed the same for a moment.
That also lets `ctl` go first. A return to Redis's rule stands, unless the cluster was too small since.
"""

from contextlib import suppress

from gossip.context import Context, TimedTask
from gossip.errors import ClusterError
from gossip.member import Member
from gossip.messages import NodeId
from gossip.placement import VOTERS_MIN, Location, select
from gossip.slots import SLOT_COUNT
from gossip.voters import NEVER_NAMED
from gossip.voting.voter_change import VoterChange

STEADY_MS = 400
TURN_RESENDS = 4


def _location(member: Member) -> Location:
    return Location(member.ip, member.availability_zone)


class VoterChoice:
    def __init__(self, ctx: Context, change: VoterChange) -> None:
        self._ctx = ctx
        self._change = change
        self._seen: list[Member] = []
        self._due_ms = 0
        self._open_stage = NEVER_NAMED  # the one in which we may name voters

    def look(self) -> None:
        """Called with each round of heartbeats, after FORGET, and when our turn comes."""
        ctx, state = self._ctx, self._ctx.state
        if len(state.members) < VOTERS_MIN and not state.has_named_voters:
            self._open_stage = state.voter_set
        before, self._seen = self._seen, self._candidates()
        if not self._seen:
            return
        if self._seen != before:
            turn = sum(node < ctx.me.node_id for node in state.members)
            self._due_ms = ctx.now_ms + STEADY_MS + turn * TURN_RESENDS * ctx.resend_ms
        if ctx.now_ms < self._due_ms:
            ctx.timers.at(TimedTask.FIRST_VOTERS, self._due_ms)
            return
        chosen = select(list(map(_location, self._seen)), 0)
        with suppress(ClusterError):  # as when a member is unreachable
            voters = [self._seen[at].node_id for at in chosen]
            self._change.propose(state.voter_set.version, voters, cause="durable mode")

    def release(self, node_id: NodeId) -> bool:
        """Starts to replace this voter, or returns to Redis's rule if too few nodes are left.

        Returns False once the node may be forgotten. Raises ClusterError.
        """
        state = self._ctx.state
        named = state.voter_set.named | (self._change.next_voters or frozenset())
        if node_id not in named or state.members.get(node_id) in (state.me, state.me.primary):
            return False
        self._change.require_majorities(self._change.next_voters)
        if self._change.next_voters is None:
            left = [each for each in (state.me, *state.others()) if each.node_id != node_id]
            left = [each for each in left if each.node_id in named or each.slots or each.is_replica]
            live = [each for each in left if not each.unreachable]
            able = live if len(live) >= VOTERS_MIN else left
            keep = [at for at, each in enumerate(able) if each.node_id in named]
            chosen = [able[at].node_id for at in select(list(map(_location, able)), 0, keep, len(named))]
            self._change.propose(state.voter_set.version, chosen, cause="one is to be forgotten")
        return True

    def _candidates(self) -> list[Member]:
        """The nodes with data, primaries first; none unless voters are to be named.

        The order is that of `ctl cluster create`, which would otherwise have to change the voters again.
        """
        state = self._ctx.state
        if (
            not state.me.is_durable
            or state.voter_set != self._open_stage
            or self._change.next_voters is not None
        ):
            return []
        if len(state.assigned) < SLOT_COUNT or not all(each.is_durable for each in state.members.values()):
            return []
        primaries = sorted(state.slot_owners(), key=lambda each: each.slots.last())
        replicas = [each for primary in primaries for each in primary.replicas]
        return [*primaries, *replicas] if replicas and state.size + len(replicas) >= VOTERS_MIN else []
