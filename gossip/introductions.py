"""The node that a newcomer meets introduces it to a large cluster, and the cluster to it.

Nodes learn of each other from gossip. In a small cluster a few heartbeats mention every member. In a large
one the last pair of nodes would take a minute to meet, and both are refused as strangers until then. So the
first PING of a newcomer is answered with an entry for every member. After a pause, which gathers the nodes
that join together, all members get one heartbeat about the newcomers.

These are ordinary heartbeats, which Redis and Valkey understand. If one is lost, gossip does the rest.
"""

from __future__ import annotations

from gossip.context import SMALL_MEMBERS_MAX, Context, Duty
from gossip.member import Link, Member
from gossip.speaker import Speaker, open_links

PAUSE_MS_PER_MEMBER = 2


class Introductions:
    def __init__(self, ctx: Context, speaker: Speaker) -> None:
        self._ctx = ctx
        self._speaker = speaker
        self._newcomers: list[Member] = []

    def met(self, member: Member) -> None:
        """A handshake has made a member."""
        ctx = self._ctx
        self._newcomers = [*self._known(self._newcomers), member]
        # A newcomer has only heard of the members, and leaves introductions to those that it meets.
        count = sum(each.reached or each.handshake for each in ctx.state.members.values())
        if count > SMALL_MEMBERS_MAX:
            member.newcomer = True
            ctx.timers.by(Duty.INTRODUCE, ctx.now_ms + count * PAUSE_MS_PER_MEMBER)

    def welcome(self, link: Link, member: Member) -> bool:
        """Answer a PING with all members, if it is a newcomer's; returns whether it was."""
        state = self._ctx.state
        if not member.newcomer or member.failed:
            return False
        member.newcomer = False
        self._speaker.tell([link], [each for each in self._known(state.others()) if each is not member])
        return True

    def proceed(self) -> None:
        """Tell all members of the newcomers."""
        newcomers, self._newcomers = self._known(self._newcomers), []
        self._speaker.tell(open_links(self._ctx.state.others()), newcomers)

    def _known(self, members: list[Member]) -> list[Member]:
        known = self._ctx.state.members
        return [member for member in members if member.node_id in known and not member.no_address]
