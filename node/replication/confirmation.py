"""The durable mode's replies: the reply to a write means that the disk and the replicas have it.

While the mode is on (`StateFlag.DURABLE`), the dispatcher marks the reply to every write. The client's output
is held from the first mark on (`node.client.held`), until enough replicas have acknowledged everything
written so far. Requests are still served meanwhile. A write that changed nothing waits too, because its reply
reveals other writes: a DEL that is retried after an error must not return 0 while the first DEL can still be
lost.

Held replies wait in one queue, ordered by offset and time, so an acknowledgement only checks the head. When
the head times out, the replicas are *behind* until they have acknowledged that offset. If too few others
remain, min-replicas-policy decides. `refuse` answers each held write with an error, and rejects further
writes before they run. `degrade` sends all replies at once, and logs a warning. During a grace period
(`node.replication.grace`), `refuse` lets no reply time out.

An acknowledgement confirms a write only while this node leads. Once it is a replica, or a majority of the
cluster may have replaced it, all held writes get the error, whatever the policy. So does a write that
this node could not append to its own append-only file.

In a shard with a record, its `CommitRule` takes the place of the directives. Once the record is active, reads
may be held too (`node.client.guard`). They get TRYAGAIN where a write would get its error.

With `appendfsync always`, writes and reads are held in the same way until our own file has synced what they
show, on any node. If it cannot, reads get MISCONF.

docs/durability.md describes the guarantee, and gossip/durable/README.md why elections preserve it.
"""

from collections.abc import Callable

from gossip.records import CommitRule
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.propagation import TurnWriter
from node.persistence.aof.service import Aof
from node.replication.grace import FAILOVER_MS, GracePeriod
from node.replication.replicas import Replica, Replicas
from node.replication.reply_queue import HeldReplies, ReplyQueue
from node.replication.stream import Stream
from node.resp.encode import error

LATE_MS = 20
"""A timeout noticed later than this is not a replica's fault: we stalled, and its ACK may be unread."""
EXTENSION_MS_MAX = 500
"""The time to read that ACK. On a machine that has just stalled us, a worker may wait long for a core."""
GRACE_POLL_MS = 100
REFUSED_READ_MS = 1_000
UNCERTAIN_READ = error(b"TRYAGAIN The node cannot confirm that its data is current")


class WriteConfirmation(ReplyQueue):
    """Holds replies until enough replicas have acknowledged the writes.

    `makes_stream` returns whether the node is a primary. `recheck` is called when replicas turn out to be
    behind, and must call `update`. `connect_to` must follow.

    `wanted` is 0 while the mode is off. `required` replicas must have a write before it is answered; 0 while
    degraded. A cluster sets `member_of`, which returns the node id of a link that is our replica's, or "".
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        sender: TurnWriter,
        stream: Stream,
        replicas: Replicas,
        grace: GracePeriod,
        makes_stream: Callable[[], bool],
        recheck: Callable[[], None],
    ) -> None:
        super().__init__(sender, replicas, stream, context.clock, context.clients.guard)
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._server_state = context.server_state
        self._timers = context.timers
        self._stream = stream
        self._replicas = replicas
        self._grace = grace
        self._makes_stream = makes_stream
        self._recheck = recheck
        self._spared_ms: int | None = None  # of replies that timed out, but were given a short extension
        self._spared_read_ms: int | None = None
        self._not_before_ms = 0
        self._missed_offset = 0  # the last offset that was not acknowledged in time
        self.unconfirmed = 0  # writes whose clients were told that they may be lost
        self._refused_read_ms = 0
        self._rule = CommitRule()
        self.has_record = False
        self.member_of: Callable[[Replica], str] | None = None
        stream.on_new_id.append(self._history_changed)

    def connect_to(self, aof: Aof) -> None:
        self._aof, self.file = aof, aof.writer
        aof.writer.on_synced.append(self.synced)
        aof.on_change.append(self._recheck)

    def pass_on_sync(self) -> None:
        """Called after a sync that has failed, or that `on_ack` may wait for."""
        if self.file.sync_error:
            writes, reads = self.take_unsynced()
            self.not_written(writes + self.take_held())
            self.not_readable(reads)
        else:
            self._timers.after(0, self._replicas.notify)

    @property
    def refuses(self) -> bool:
        """Whether writes are to be refused before they are made."""
        return self.is_short and not self._may_degrade

    @property
    def _may_degrade(self) -> bool:
        return self._config[directives.MIN_REPLICAS_POLICY] == "degrade" and not self.has_record

    @property
    def is_pending(self) -> bool:
        """Whether writes are still waiting for acknowledgements."""
        if self.oldest_ms is not None:
            return True
        # The replies of the current turn are not queued yet.
        return not (self.is_short or self.is_confirmed(self._stream.data_offset))

    def is_confirmed(self, offset: int) -> bool:
        """Whether the stream up to `offset` is as safe as a write must be before its reply."""
        if not (self.required or self.has_record):
            return True
        if self.confirmed_offset < offset:
            self.file.write_out()
            self.release_due()
        return self.confirmed_offset >= offset

    def is_lasting(self, offset: int, fed: int, *, wants_floor: bool) -> bool:
        """Whether a reply may show the changes up to `offset` in the stream, and `fed` in the file.

        With `wants_floor`, it counts as a read that waits until then.
        """
        is_confirmed = self.is_confirmed(offset)
        if is_confirmed or (self.guard.has_record and self.floor_offset >= offset):
            return not self._aof.holds_replies or self.file.kept_fed >= fed
        if wants_floor and self.guard.has_record and self.is_short:
            self._refused_read_ms = self._clock.steady_ms
        return False

    def confirming(self, offset: int = 0) -> int:
        """The number of usable replicas: those that count, and have `offset` and the last missed one."""
        offset = max(offset, self._missed_offset)
        return sum(link.counts and link.proven_offset >= offset for link in self._replicas.all)

    def links_by_node(self) -> dict[str, Replica]:
        """Each node's latest link. An earlier one may be of a process that has ended."""
        return {
            link.node_id.decode("latin-1"): link
            for link in self._replicas
            if link.node_id and not (link.is_observer or link.snapshot_only)
        }

    # Reads

    @property
    def has_held_reads(self) -> bool:
        """Whether a read waits for unconfirmed data, or was refused for it a moment ago."""
        return self.has_doubtful_reads or self._clock.steady_ms < self._refused_read_ms + REFUSED_READ_MS

    def watch_reads(self) -> None:
        if self.oldest_read_ms is not None:
            self.read_timer = self._timers.at(self.oldest_read_ms + self._timeout_ms, self._time_out_reads)

    def _time_out_reads(self) -> None:
        assert self.read_timer is not None
        oldest_ms, now_ms = self.oldest_read_ms, self._clock.steady_ms
        due_ms, self.read_timer = self.read_timer.at_ms, None
        if now_ms - due_ms > LATE_MS and oldest_ms not in (None, self._spared_read_ms):
            self._spared_read_ms = oldest_ms
            self.read_timer = self._timers.at(now_ms + self._extension_ms, self._time_out_reads)
            return
        late = self.take_reads(now_ms - self._timeout_ms)
        if any(replies.offset > self.guard.visible_offset for replies in late):
            self._refused_read_ms = now_ms
        (self.not_readable if self._aof.writer.error else self.refuse_reads)(late)
        self.watch_reads()

    def refuse_reads(self, late: list[HeldReplies]) -> None:
        for replies in late:
            replies.fail(UNCERTAIN_READ)

    # Writes

    def cannot_confirm(self, replies: HeldReplies) -> None:
        """Releases or rejects the replies of a turn in which the mode was turned off, or this node stopped
        leading.
        """
        if self._makes_stream() and self.leads:
            self.let_go([replies])
        else:
            self._reject([replies])

    def not_written(self, writes: list[HeldReplies]) -> None:
        why = self._aof.writer.error.encode()
        for replies in writes:
            self.unconfirmed += replies.fail(
                error(b"UNCONFIRMED The write was made, but is not in the append-only file: " + why)
            )

    def not_readable(self, reads: list[HeldReplies]) -> None:
        why = self._aof.writer.error.encode()
        for replies in reads:
            replies.fail(error(b"MISCONF The data has a write that is not in the append-only file: " + why))

    @property
    def _timeout_ms(self) -> int:
        return self._config[directives.MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT]

    @property
    def _extension_ms(self) -> int:
        return min(max(self._timeout_ms // 4, LATE_MS), EXTENSION_MS_MAX)

    def watch_time(self) -> None:
        """Sets the timer for the oldest held reply.

        The timer may fire early, for replies that have left the queue since, but never late.
        """
        if self.oldest_ms is not None:
            due_ms = max(self.oldest_ms + self._timeout_ms, self._not_before_ms)
            if self.timer is None or self.timer.at_ms > due_ms:
                self._set_timer(due_ms)

    def _set_timer(self, at_ms: int) -> None:
        if self.timer is not None:
            self.timer.cancel()
        self.timer = self._timers.at(at_ms, self._time_out)

    def _time_out(self) -> None:
        assert self.timer is not None
        oldest_ms, now_ms = self.oldest_ms, self._clock.steady_ms
        due_ms, self.timer = self.timer.at_ms, None
        if self._grace.is_active and not self._may_degrade:
            self._not_before_ms = now_ms + GRACE_POLL_MS
            self.watch_time()
            return
        if now_ms - due_ms > LATE_MS and oldest_ms not in (None, self._spared_ms):
            self._spared_ms, self._not_before_ms = oldest_ms, now_ms + self._extension_ms
            self.watch_time()
            return
        self._spared_ms = None
        if late := self.take_held(now_ms - self._timeout_ms):
            self._missed_offset = late[-1].offset
            self._recheck()
            self._give_up(late)
        self.watch_time()

    def _give_up(self, late: list[HeldReplies]) -> None:
        """Answers writes that were executed but not confirmed, according to the policy."""
        if self._may_degrade:
            self.let_go(late)
        else:
            self._reject(late)

    def _reject(self, late: list[HeldReplies]) -> None:
        refusal = error(
            b"UNCONFIRMED The write was made, but fewer than %d replicas have acknowledged it. It may be "
            b"lost in a failover." % self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE]
        )
        if self.has_record:
            refusal = error(
                b"UNCONFIRMED The write was made, but the shard has not confirmed it. "
                b"It may be lost in a failover."
            )
        for replies in late:
            self.unconfirmed += replies.fail(refusal)

    # The mode

    def update(self) -> None:
        """Updates the mode when replicas come, go or acknowledge, the role changes, or after CONFIG SET."""
        if not self._makes_stream():
            self._reject_all()
        rule = self._rule if self._makes_stream() else CommitRule()
        wanted = self._config[directives.MIN_REPLICAS_TO_ACKNOWLEDGE] if self._makes_stream() else 0
        if rule.in_sync is not None:
            wanted = rule.needed
        self.has_record = rule.in_sync is not None or bool(rule.awaited)
        self.wanted = max(wanted, int(self.has_record))
        self.guard.awaits_replicas = self.wanted > 0
        self._server_state.set(StateFlag.DURABLE, self.wanted > 0 or self._aof.holds_replies)
        self._apply(rule)
        was_short, self.is_short = self.is_short, wanted > 0 and self.confirming() < wanted
        self.required = 0 if self.is_short and self._may_degrade else wanted
        self._grace.has_live_replicas = rule.has_live_replicas
        has_waited = self._missed_offset > self.confirmed_offset  # or nothing is confirmed since the election
        if self.is_short and not (was_short or has_waited) and rule.has_live_replicas:
            self._grace.begin_unplanned(min(self._timeout_ms, FAILOVER_MS))
        if self.is_short and self._may_degrade:
            if not was_short:
                self._log.warning(
                    f"Fewer than {wanted} replicas acknowledge writes: min-replicas-policy is degrade, so "
                    "writes succeed without their acknowledgement and may be lost in a failover"
                )
            self._let_all_go()
        elif self.is_short != was_short:
            outcome = "paused for the grace period, then refused" if self._grace.is_active else "refused"
            self._log.warning(
                f"Fewer than {wanted} replicas acknowledge writes: writes are {outcome}"
                if self.is_short
                else "Enough replicas acknowledge writes again"
            )
        if not self.wanted:
            self._let_all_go()
        self.release_due()
        self.watch_time()

    def set_rule(self, rule: CommitRule) -> None:
        self._rule = rule
        self._recheck()
        if self._replicas.on_ack:
            self._timers.after(0, self._replicas.notify)

    def _apply(self, rule: CommitRule) -> None:
        """Tells the links whether they count, and turns the guard on or off."""
        named = self.links_by_node()
        counted = [link for link in self._replicas if not (link.is_observer or link.snapshot_only)]
        if rule.in_sync is not None:
            counted = [named[node] for node in rule.in_sync & named.keys()]
        elif self.member_of is not None:
            counted = list({node: link for link in counted if (node := self.member_of(link))}.values())
        awaited = [named.get(node) for node in rule.awaited]
        for link in self._replicas.all:
            link.counts, link.is_awaited = link in counted, link in awaited
        self.awaited_count, self.floor_offset = len(awaited), rule.floor_offset
        has_record = rule.in_sync is not None
        if not has_record:
            for replies in self.take_reads():
                replies.release()
        if not (has_record or self._aof.holds_replies):
            self.guard.turn_off()
        elif not self.guard.is_on or self.guard.has_record != has_record:
            self.start_guard(has_record=has_record)

    def _history_changed(self) -> None:
        """Acknowledgements under an earlier replication id prove nothing."""
        self.forget_offsets()
        for link in self._replicas.all:
            link.proven_offset = -1
        if self.guard.has_record:
            self.start_guard(has_record=True)

    def role_changed(self) -> None:
        """Refuses all held replies: after a role change, no replica will acknowledge them."""
        self._missed_offset = 0
        self._reject_all()
        self._grace.begin_unplanned(FAILOVER_MS)
        self.update()

    def lead(self, leads: bool) -> None:
        """In a cluster: sets whether this node is serving. While it is not, a replica may have been elected
        that has less data than the one whose acknowledgement is still in flight.
        """
        self.leads = leads
        if not leads:
            self._reject_all()

    def _reject_all(self) -> None:
        if late := self.take_held():
            # In a timer, since the caller may not end the turn.
            self._timers.at(self._clock.steady_ms, lambda: self._reject(late))
        if reads := self.take_reads():
            self._timers.at(self._clock.steady_ms, lambda: self.refuse_reads(reads))

    def _let_all_go(self) -> None:
        if writes := self.take_held():
            self.let_go(writes)
