"""The node that a newcomer meets introduces it to a large cluster, and the cluster to it.

Nodes learn of each other from gossip. In a small cluster a few heartbeats mention every member. In a large
one the last pair of nodes would take a minute to meet, and both are refused as strangers until then. So after
a pause, which gathers the nodes that join together, all members get one heartbeat about the newcomers, and
those get one about all. Nodes that a newcomer knew before count as newcomers too. A newcomer may not know the
sender yet, so its first PING is also answered with an entry for every member.

While it gathers, the node keeps the newcomers out of its greetings. They would start to connect to each
other one by one, which costs more than all at once, and takes the CPU from a node on the same machine.

These are ordinary heartbeats, which Redis and Valkey understand. If one is lost, gossip does the rest.
"""

from gossip.bus.sender import Sender, open_links
from gossip.context import SMALL_MEMBERS_MAX, Context, TimedTask
from gossip.member import Link, Member

PAUSE_MS_PER_MEMBER = 2
GATHER_MS_MAX = 1_000
LOOK_PERIOD_MS = 20


class Introductions:
    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._since_ms = 0  # the members from then on have not been introduced; 0: all have

    def expect(self) -> None:
        """Prepare for new nodes, after an unknown one has sent MEET."""
        ctx = self._ctx
        if ctx.is_large:
            ctx.gathers_until_ms = ctx.now_ms + GATHER_MS_MAX

    def met(self, member: Member) -> None:
        """Record a member whose handshake has completed."""
        ctx = self._ctx
        self._since_ms = min(self._since_ms or ctx.now_ms, member.created_ms)
        if ctx.is_gathering:
            self.expect()
        # A newcomer has only heard of the members, and leaves introductions to those that it meets.
        count = sum(each.reached or each.handshake for each in ctx.state.members.values())
        if count > SMALL_MEMBERS_MAX:
            member.newcomer = True
            ctx.timers.by(TimedTask.INTRODUCE, ctx.now_ms + count * PAUSE_MS_PER_MEMBER)

    def welcome(self, link: Link, member: Member) -> bool:
        """Answer a newcomer's PING with all members; returns False if that has to wait."""
        if member.failed or self._ctx.is_gathering:
            return False
        member.newcomer = False
        self._outgoing.tell([link], [each for each in self._known() if each is not member])
        return True

    def proceed(self) -> None:
        """Introduce the newcomers, once those that were expected have answered."""
        ctx, since_ms = self._ctx, self._since_ms
        recent = [each for each in ctx.state.members.values() if each.created_ms >= since_ms]
        if ctx.is_gathering and not all(each.myself or each.run is not None for each in recent):
            ctx.timers.by(TimedTask.INTRODUCE, ctx.now_ms + LOOK_PERIOD_MS)
            return
        self._since_ms = ctx.gathers_until_ms = 0
        known = self._known()
        newcomers = [each for each in known if each.created_ms >= since_ms]
        self._outgoing.tell(open_links(each for each in known if each.created_ms < since_ms), newcomers)
        self._outgoing.tell(open_links(each for each in newcomers if not each.failed), known)

    def _known(self) -> list[Member]:
        return [member for member in self._ctx.state.others() if not member.no_address]
