"""A replica confirms nothing before a majority of the voters knows whose replica it is.

A candidate may replace its primary when enough of its siblings have no more data than it has
(`gossip.completeness`), so it must know them all. A candidate that was cut off may not know a
replica that has just joined or rejoined the shard, and writes confirmed only by that newcomer would be lost.
But at least one of the candidate's voters knows the newcomer, and a voter refuses a candidate that counts
fewer replicas than the voter does (`gossip.elections.election`).

A voter knows us once it has answered a PING sent after we started to follow our primary. A link keeps
order, so PONGs to earlier PINGs are skipped. So are voters with an open vote (`gossip.unrecorded.candidacy`).
"""

from __future__ import annotations

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.member import Link, LinkId, Member
from gossip.messages import Header, MessageFlag, NodeId
from gossip.unrecorded.candidacy import has_open_vote


class Enrolment:
    """Makes a replica known to the voters. `done` once a majority knows us as our primary's replica."""

    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._known_to: set[NodeId] = set()
        self._stale_pongs: dict[LinkId, int] = {}
        self.done = False

    def begin(self) -> None:
        """Start enrolling as the replica of a new primary."""
        self.done = False
        self._known_to.clear()
        links = [voter.link for voter in self._ctx.state.voters() if voter.link is not None]
        self._stale_pongs = {link.id: link.unanswered for link in links}
        if self._ctx.settings.must_acknowledge:  # else the next heartbeats will do
            self._outgoing.ping_all(self._ctx.state.voters())

    def answered(self, member: Member, link: Link, header: Header) -> None:
        """A PONG came on our own link."""
        if self.done or not self._ctx.me.is_replica:
            return
        stale = self._stale_pongs.get(link.id, 0)
        if stale:
            self._stale_pongs[link.id] = stale - 1
            return
        ctx = self._ctx
        is_strict = ctx.settings.confirming_replicas
        if member.votes and not (is_strict and header.message_flags & MessageFlag.OPEN_VOTE):
            self._known_to.add(member.node_id)
        if not (is_strict and ctx.state.open_votes and has_open_vote(ctx, self._outgoing.header())):
            self.done = ctx.state.is_majority_with_us(self._known_to)
