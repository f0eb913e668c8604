"""The connections of the bus: opened, accepted, tied to members, and replaced when they go stale.

Each member with an address has an outbound link. It is opened as soon as the member is known, and reopened
whenever it is lost, at most every RETRY_MS. Attempts keep that pace only while refusals may be evidence
(`gossip.bus.detector`). After that they are rarer the larger the cluster is, since a member that comes back
contacts us, and we then connect at once. The wait for a PONG starts with the connection attempt, so a host
that drops our packets times out like one that accepts and stays silent.

A node that starts or joins greets at most GREETINGS_MAX members at a time, in random order, and goes on when
half of them have answered. So nodes that start together go at the pace at which they answer, and a member
that waits for its turn does not time out. Our own shard never waits. A member that does not accept the
connection gives up its turn after ACCEPT_MS, and one that does not answer after a quarter of the node
timeout.

A link is replaced when it has delivered nothing for half the node timeout, with a PING unanswered all that
time, and is at least one node timeout old. The node may be healthy and only the connection dead.

The core gives each link a number, and never reuses one.
"""

from gossip.context import Context, TimedTask
from gossip.effects import CloseLink, LogLevel, OpenLink
from gossip.member import Link, LinkId, Member, same_shard

RETRY_MS = 100
RETRY_MS_PER_MEMBER = 20
GREETINGS_MAX = 64
ACCEPT_MS = 300
DYING_MS = 2_000


class BusLinks:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._last_id = 0
        self._queue: list[Member] = []
        self._greetings: dict[Link, int] = {}  # first links that await a PONG, and when their turns end

    def connect(self, member: Member) -> None:
        """Open the outbound link of a member that has none; the first one may have to wait for its turn."""
        assert member.link is None
        if member.reached or member.ping_sent_ms or same_shard(member, self._ctx.me):
            self._open(member)
        elif not member.queued:
            member.queued = True
            self._queue.append(member)
            self._ctx.timers.by(TimedTask.CONNECT, self._ctx.now_ms)

    def greet(self) -> None:
        """End the turns that are over, and give the free ones to members that wait."""
        ctx, queue = self._ctx, self._queue
        self._greetings = {link: end_ms for link, end_ms in self._greetings.items() if end_ms > ctx.now_ms}
        while queue and len(self._greetings) < GREETINGS_MAX:
            member = queue.pop(ctx.rng.randrange(len(queue)))
            if member.queued and not member.no_address:
                self._greetings[self._open(member)] = ctx.now_ms + ACCEPT_MS
            member.queued = False
        if queue:
            ctx.timers.by(TimedTask.CONNECT, min(self._greetings.values()))

    def _open(self, member: Member) -> Link:
        ctx = self._ctx
        link = member.link = self._new(inbound=False)
        link.member, member.queued = member, False
        if member.handshake and not member.ping_sent_ms:
            member.created_ms = ctx.now_ms  # the wait for its turn does not count against it
        ctx.await_pong(member)
        ctx.network.append(OpenLink(link.id, member.node_id, member.ip, member.bus_port))
        return link

    def opened(self, link: Link) -> None:
        """Mark an outbound link as open."""
        link.is_open = True
        if link in self._greetings:
            self._greetings[link] = self._ctx.now_ms + self._ctx.settings.node_timeout_ms // 4

    def greeted(self, link: Link) -> None:
        """Stop waiting for a link's first PONG, which has come or never will."""
        if self._greetings.pop(link, 0) and self._queue and len(self._greetings) <= GREETINGS_MAX // 2:
            self._ctx.timers.by(TimedTask.CONNECT, self._ctx.now_ms)

    def accept(self, peer_ip: str, local_ip: str) -> LinkId:
        link = self._new(inbound=True)
        link.peer_ip, link.local_ip, link.is_open = peer_ip, local_ip, True
        return link.id

    def adopt(self, link: Link, member: Member) -> None:
        """Tie an inbound link to the member that identified itself on it; closes its older inbound link."""
        assert link.member is None
        if member.inbound_link is not None:
            self.close(member.inbound_link)
        link.member, link.stranger, member.inbound_link = member, None, link

    def close(self, link: Link) -> None:
        self._ctx.network.append(CloseLink(link.id))
        self.lost(link)

    def lost(self, link: Link, retry_ms: int = 0) -> None:
        """Forget a closed link; an outbound link is reopened soon, but not before `retry_ms`."""
        ctx = self._ctx
        del ctx.links[link.id]
        link.is_open = False
        member = link.member
        if member is None:
            return
        link.member = None
        self.greeted(link)
        if member.inbound_link is link:
            member.inbound_link = None
        elif member.link is link:
            member.link = None
            ctx.timers.by(member, max(retry_ms, ctx.now_ms, link.created_ms + RETRY_MS))

    def failed(self, link: Link) -> None:
        """An outbound link could not be opened."""
        ctx, member = self._ctx, link.member
        assert member is not None
        # A dying process may reset a connection before its host refuses them.
        may_be_dying = member.refused_since_ms or ctx.now_ms - member.ping_sent_ms < DYING_MS
        # Most nodes of a large cluster have no say in the verdict, and can wait for the FAIL message.
        has_say = not (ctx.is_large and ctx.state.has_named_voters) or ctx.me.votes or member.votes
        matters = has_say or same_shard(member, ctx.me)
        if member.handshake or (may_be_dying and matters and member.reached and not member.unreachable):
            self.lost(link, ctx.now_ms + RETRY_MS)
        else:
            pause_ms = min(len(ctx.state.members) * RETRY_MS_PER_MEMBER, ctx.settings.heartbeat_ms)
            self.lost(link, link.created_ms + pause_ms)
        text = f"Connection with Node {member.node_id} at {member.ip}:{member.bus_port} failed"
        ctx.log(LogLevel.VERBOSE, text)

    def close_all_of(self, member: Member) -> None:
        member.queued = False
        for link in (member.link, member.inbound_link):
            if link is not None:
                self.close(link)
        self._ctx.timers.cancel(member)

    def stale_at_ms(self, member: Member) -> int:
        """When the member's outbound link counts as dead.

        Only a PONG on it ends a suspicion. What a suspected member sends may come from a new process, on a
        machine that lost power with our PING unanswered.
        """
        assert member.link is not None
        timeout_ms = self._ctx.settings.node_timeout_ms
        quiet_since_ms = max(member.ping_sent_ms, 0 if member.unreachable else member.data_received_ms)
        return max(member.link.created_ms + timeout_ms, quiet_since_ms + timeout_ms // 2) + 1

    def new_id(self) -> LinkId:
        self._last_id += 1
        return self._last_id

    def _new(self, *, inbound: bool) -> Link:
        link = Link(self.new_id(), inbound, self._ctx.now_ms)
        self._ctx.links[link.id] = link
        return link
