"""A replica that is known to be behind replaces its primary only after the node timeout.

Refused connections and a dark machine bring a verdict within seconds, and a primary that has moved needs
none (`gossip.elections.succession`). Those ways are for a replica that lacks only the last moment's writes.
Any other waits as in Redis, so that a primary that returns in time keeps the only copy of its writes.

There are three kinds of evidence. None compares two clocks, and all lapse when the replica catches up.

- The primary names a *required offset* to the voters and its replicas, while a replica has not acknowledged
  changes that are LAG_MS old. When it shuts down, it names its last change. A replica below that offset is
  behind, whether it had no link, was stalled or is slow. If it asks for votes, it may not have heard. So a
  voter passes the offset on, and postpones its vote, which also holds back a replica that is another server.
- A replica's position has stood still for LAG_MS, and its serving primary reports another offset. This
  needs nothing of the primary, and also covers data of an earlier history, whose offset means nothing.
- A node turns to a new primary with data that is over LAG_MS old, as after a partition or a stall. It cannot
  tell for how long that primary has served. After a manual failover, the old primary's data is current.

A manual failover does not wait, unless another server asks for it after the verdict. Nor does a shard with
a record: it has stricter rules.
"""

from gossip.bus.sender import Sender, open_links
from gossip.context import Context
from gossip.member import Member, RequiredOffset
from gossip.messages import REQUIRED_OFFSETS, Header, Module
from gossip.settings import StreamState

LAG_MS = 1_000
"""A replica acknowledges its offset this often."""
PAUSE_MS_PER_MEMBER = 20
PAUSE_MS_MAX = 5_000


class ReplicaLag:
    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._due_ms = self._paused_until_ms = 0
        self._written = 0  # a primary's last change at the last look
        self._seen: tuple[int, int] | None = None  # a replica's position then
        self._still: tuple[int, int] | None = None  # the same, if the look before found it too
        self._missed: tuple[int, int] | None = None  # the position at which our primary left us behind
        self._followed_ms = 0

    def look(self) -> None:
        """Compare our data with the last look's; called with each round of heartbeats."""
        ctx = self._ctx
        if ctx.now_ms < self._due_ms or self._is_durable:
            return
        self._due_ms = ctx.now_ms + LAG_MS
        if ctx.now_ms >= self._paused_until_ms:
            self.require(self._written)
        self._written = ctx.host.data_offset() if ctx.me.owns_slots else 0
        primary, seen = ctx.me.primary, self._seen
        self._seen = None if primary is None else self._position()
        self._still = seen if seen == self._seen else None
        is_in_doubt = self._still not in (None, self._missed) and ctx.host.stream() is not StreamState.UP
        if primary is not None and is_in_doubt and not primary.ping_sent_ms:
            self._outgoing.ping(primary.link, brief=True)

    def _position(self) -> tuple[int, int]:
        return self._ctx.host.history(), self._ctx.host.offset()

    @property
    def _is_durable(self) -> bool:
        return self._ctx.record is not None

    # the primary's side

    def require(self, offset: int) -> None:
        """Name this offset, unless all our replicas have acknowledged it, or we have not served yet."""
        ctx, me = self._ctx, self._ctx.me
        if not (offset and me.owns_slots and me.replicas) or me.unproven or self._is_durable:
            return
        acknowledged = ctx.host.acknowledged()
        if any(acknowledged.get(each.node_id, -1) < offset for each in me.replicas):
            me.required = RequiredOffset(ctx.run, offset)
            self._tell([each for each in ctx.state.others() if each.votes or each.primary is me], me)
            pause_ms = min(len(ctx.state.members) * PAUSE_MS_PER_MEMBER, PAUSE_MS_MAX)
            self._paused_until_ms = ctx.now_ms + pause_ms

    def _tell(self, members: list[Member], primary: Member) -> None:
        if primary.required is not None and (links := open_links(each for each in members if each.run)):
            payload = b"%b %d %d" % (primary.node_id.encode(), *primary.required)
            self._outgoing.send_all(links, Module(None, REQUIRED_OFFSETS, 0, payload))

    # what the others hear

    def told(self, payload: bytes) -> None:
        """A primary has named an offset, or a voter has passed one on."""
        match payload.split():
            case [node, run, offset] if run.isdigit() and offset.isdigit() and len(payload) < 100:
                if (primary := self._ctx.state.members.get(node.decode("latin-1"))) is not None:
                    primary.required = RequiredOffset(int(run), int(offset))
            case _:
                pass

    def observe(self, sender: Member, header: Header) -> None:
        """Called for every header of a member."""
        if sender.required and (header.replica_of or (header.state_ok and header.run != sender.required.run)):
            sender.required = None  # its offsets may have started again
        is_serving = header.state_ok and sender is self._ctx.me.primary
        if is_serving and self._still is not None:
            self._missed = None if header.offset == self._still[1] else self._still

    def follow(self, data_ms: int | None) -> None:
        """We turn to another primary; `data_ms` is when our data was last current."""
        self._followed_ms = self._ctx.now_ms
        if data_ms is not None and self._ctx.now_ms - data_ms > LAG_MS:
            self._missed = self._position()

    # elections

    @property
    def is_behind(self) -> bool:
        """Whether we are known to lack our primary's writes."""
        ctx = self._ctx
        if ctx.me.primary is None or self._is_durable:
            return False
        return self._missed == self._position() or ctx.me.primary.requires_more(ctx.host.offset())

    def warn(self, candidate: Member, request: Header) -> bool:
        """Tell a candidate if it is behind; returns whether we had not told it yet."""
        primary = candidate.primary
        if primary is None or not primary.requires_more(request.offset):
            return False
        self._tell([candidate], primary)
        is_news, candidate.warned_of = candidate.warned_of != primary.required, primary.required
        return is_news

    def wait_ends_ms(self, primary: Member) -> int:
        """When the node timeout would have brought the verdict on this failed primary."""
        missed_ms = min(primary.ping_sent_ms or primary.failed_ms, primary.failed_ms)
        if primary is self._ctx.me.primary:  # an earlier silence may have been our own partition
            missed_ms = max(missed_ms, self._followed_ms)
        return missed_ms + self._ctx.settings.node_timeout_ms
