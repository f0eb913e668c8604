"""What a node knows of its own shard: the latest chosen record, its own data, and what the others report.

The nodes of a shard exchange STATUS messages while anything is unsettled. Each carries the sender's record,
so a chosen value spreads from any node that has it. A node saves the record before it acts on it, and never
returns to an earlier one.
"""

from collections import deque
from collections.abc import Container, Iterable
from typing import NamedTuple

from gossip.bus.sender import Sender, open_links
from gossip.context import Context
from gossip.effects import LogLevel
from gossip.elections.presence import LivenessCheck
from gossip.member import Link, Member
from gossip.messages import NodeId, NodeStatus, RecordMessage, RecordStep
from gossip.records import NO_DATA, DataPosition, DurableHost, ShardRecord
from gossip.settings import StreamState

FRESH_MS_MIN = 1_000


class Report(NamedTuple):
    """A node's last STATUS. `record` is the one that it knew, or None if it is not in our shard."""

    status: NodeStatus
    record: ShardRecord | None
    at_ms: int


def answers(member: Member) -> bool:
    """Whether nothing on the bus suggests that the node is down."""
    return not member.unreachable and member.link is not None and member.link.is_open


class OwnShard:
    """`to_self` holds our requests to ourselves as a voter. While `is_yielding`, we ask to be replaced.

    While a candidate `holds_position`, it takes no stream.
    """

    def __init__(self, ctx: Context, host: DurableHost, outgoing: Sender, presence: LivenessCheck) -> None:
        self._ctx = ctx
        self._host = host
        self._outgoing = outgoing
        self._presence = presence
        self.to_self: deque[RecordMessage] = deque()
        self.is_yielding = self.holds_position = False
        self._last_poll: object = None
        self._polled_ms = 0
        self.enter()

    def enter(self) -> None:
        """Start over in the shard that we are in now."""
        self.shard_id = self._ctx.me.shard_id
        self.copy_id = self._ctx.rng.getrandbits(64) | 1
        self.reports: dict[NodeId, Report] = {}
        self._position, self._history = NO_DATA, 0

    # the record

    @property
    def known(self) -> ShardRecord | None:
        """Like `Context.record`, but also a retired one."""
        return self._ctx.state.records.get(self._ctx.me.shard_id)

    @property
    def version(self) -> int:
        return self.known.version if self.known else 0

    def learn(self, record: ShardRecord) -> None:
        """Adopt a chosen value, unless we know a later one."""
        ctx, before = self._ctx, self.known
        if record.version <= self.version:
            return
        self.position()
        ctx.state.records[record.shard] = record
        ours = None, self.copy_id, before and before.copy_of(ctx.me.node_id)
        if record.copy_of(ctx.me.node_id) not in ours:  # another process has acknowledged under our id
            ctx.state.whole = ""
        ctx.save(fsync=True)
        ctx.recheck()
        if record.is_active:
            if before is None or (before.in_sync, before.minimum) != (record.in_sync, record.minimum):
                text = f"The shard's in-sync nodes are now {', '.join(sorted(record.in_sync))}"
                ctx.log(LogLevel.NOTICE, f"{text}. A write needs {record.minimum} or more.")
        elif before is not None and before.is_active:
            ctx.log(LogLevel.WARNING, "The shard has left the durable mode.")

    # our data

    def position(self) -> DataPosition:
        """How far our data goes. It enters an epoch once it has all that the epoch's primary began with."""
        ctx, record = self._ctx, self._ctx.record
        history, offset = ctx.host.history(), ctx.host.offset()
        if record is not None and history == record.history and offset >= record.start_offset:
            self._position, self._history = DataPosition(record.epoch, offset), history
        elif history == self._history:
            self._position = self._position._replace(offset=offset)
        elif not self._history and (saved := self._host.saved_position()):
            if record is not None and saved.history == record.history and saved.offset >= record.start_offset:
                self._position = DataPosition(record.epoch, saved.offset)
            elif self.shard_id.startswith(saved.shard):
                self._position = max(self._position, DataPosition(saved.epoch, saved.offset))
        return self._position

    def is_intact(self, record: ShardRecord) -> bool:
        """Whether we are in sync, and have kept the data that made us so."""
        return (self._ctx.me.node_id, self.copy_id) in record.copies

    def has_lost_primary(self, record: ShardRecord) -> bool:
        primary = self._ctx.state.members.get(record.primary)
        return primary is None or primary.pfail or (primary.failed and not self._presence.answers(primary))

    def status(self) -> NodeStatus:
        ctx, record = self._ctx, self._ctx.record
        is_recorded_primary = record is not None and record.primary == ctx.me.node_id
        is_alone = ctx.state.is_alone_without(each for each in ctx.state.voters() if each.unreachable)
        return NodeStatus(
            copy_id=self.copy_id,
            position=self.position(),
            is_usable=self._host.is_usable(),
            has_whole_files=ctx.host.is_whole(ctx.state.whole),
            is_willing=not is_alone and (is_recorded_primary or not ctx.settings.replica_no_failover),
            is_leader=ctx.is_leader,
            is_yielding=self.is_yielding,
            has_lost_primary=record is not None and self.has_lost_primary(record),
            is_following=ctx.host.stream() is StreamState.UP and not self.holds_position,
        )

    # the other nodes

    def peers(self) -> list[Member]:
        """The other nodes that gossip or the record places in our shard."""
        state, record = self._ctx.state, self.known
        recorded = state.members_of(record.in_sync | {record.primary}) if record else ()
        return [each for each in dict.fromkeys([*state.shard(), *recorded]) if not each.myself]

    @property
    def fresh_since_ms(self) -> int:
        """Earlier reports may be of nodes that are gone."""
        return self._ctx.now_ms - max(self._ctx.settings.node_timeout_ms // 4, FRESH_MS_MIN)

    def statuses(self, record: ShardRecord) -> dict[NodeId, NodeStatus]:
        """The recent reports of live nodes that knew this record, or have left the shard."""
        members = self._ctx.state.members
        return {
            node: report.status
            for node, report in self.reports.items()
            if report.at_ms >= self.fresh_since_ms and node in members and not members[node].pfail
            if not report.status.copy_id or (report.record and report.record.has_same_content(record))
        }

    def poll(self, members: Iterable[Member]) -> None:
        """Exchange records and statuses with these nodes. A large cluster repeats the same less often."""
        ctx = self._ctx
        if not (links := open_links(members)):
            return
        message = self._status_message(self.shard_id, is_reply=False)
        poll = links, message.record, message.status
        if not (ctx.is_large and poll == self._last_poll and ctx.now_ms < self._polled_ms + ctx.resend_ms):
            self._last_poll, self._polled_ms = poll, ctx.now_ms
            self._outgoing.send_all(links, message)

    def heard(self, sender: Member, message: RecordMessage) -> None:
        """Take in a STATUS about our shard."""
        if message.record is not None:
            self.learn(message.record)
        self.reports[sender.node_id] = Report(message.status, message.record, self._ctx.now_ms)

    def answer(self, link: Link, request: RecordMessage) -> None:
        self._outgoing.send(link, self._status_message(request.shard, is_reply=True))

    def _status_message(self, shard: str, *, is_reply: bool) -> RecordMessage:
        message = RecordMessage(self._outgoing.header(), RecordStep.STATUS, shard, is_reply)
        if shard != self.shard_id:
            return message
        return message._replace(record=self.known, status=self.status())

    def ask_voters(
        self, step: RecordStep, number: int, record: ShardRecord | None, but: Container[NodeId] = ()
    ) -> None:
        voters = [each for each in self._ctx.state.voters() if each.node_id not in but]
        request = RecordMessage(self._outgoing.header(), step, self.shard_id, number=number, record=record)
        self._outgoing.send_all(open_links(voters), request)
        if self._ctx.me in voters:
            self.to_self.append(request)
