"""Role changes: replacing a primary, following one, and the manual failover that combines both.

Taking over and following are the two transitions of a node's role. Both end any manual failover, are saved
before anything is sent, and notify the adapter (BecomePrimary, FollowPrimary). Following also closes the open
slots, unless we stay a replica of the same shard.

Manual failover, without losing a write:

    replica                                    primary
    CLUSTER FAILOVER ──MFSTART──▶              pauses client writes, so its offset stops
                     ◀──PING, PAUSED, offset── at once, then every PING_PERIOD_MS
    processes the stream up to that offset
    asks for votes with FORCE_ACK (`gossip.elections.election`), wins, claims the slots
                     ──PONG, new epoch──▶      becomes its replica, releases and redirects the clients

The replica sends MFSTART only once it receives the primary's stream. A new replica may not be that far yet,
and no write is paused in the meantime. In the durable mode, the primary sends PAUSED only once its last
writes are confirmed, because it can confirm none as a replica. With a record it pauses and finishes reads
too, because it gets no lease once the replica is elected.

Either side gives up after `manual_failover_timeout_ms`, and the primary releases its clients. The pause lasts
at most twice that long, so that a replica that wins at the last moment still finds them waiting. FORCE skips
the primary and asks for votes at once; TAKEOVER asks nobody and takes a new config epoch on its own.

A primary's headers carry its *lineage*, a random number that lasts for as long as its shard has certainly
kept every write. A replica that has caught up with its paused primary inherits it. Any other promotion starts
a new one, and so does a restart.

Source: the page of CLUSTER FAILOVER.
"""

from gossip.bus.sender import Sender
from gossip.context import Context, ManualFailoverState, TimedTask
from gossip.effects import BecomePrimary, FollowPrimary, LogLevel, PauseWrites, ResumeWrites
from gossip.elections.lag import ReplicaLag
from gossip.member import Link, Member, lineage_from
from gossip.messages import Header, ManualFailoverStart
from gossip.settings import StreamState

PAUSE_TIMEOUTS = 2
PING_PERIOD_MS = 100
ASK_PERIOD_MS = 1_000
CATCH_UP_POLL_MS = 10


class RoleChanges:
    """The transitions of our own role."""

    def __init__(self, ctx: Context, outgoing: Sender, manual: ManualFailover, lag: ReplicaLag) -> None:
        self._ctx = ctx
        self._lag = lag
        self._outgoing = outgoing
        self._manual = manual
        self._followed: tuple[str, str, int] | None = None
        self._data_ms: int | None = None  # when our data was last complete; None: never

    def follow(self, primary: Member) -> None:
        """Become a replica of `primary`; we own no slots.

        The change is broadcast, because our primary ignores our MFSTART until it knows.
        """
        ctx = self._ctx
        ctx.is_taking_over = False
        self._data_ms = self._data_time_ms() if ctx.me.shard_id == primary.shard_id else None
        if primary is not ctx.me.primary:
            self._lag.follow(self._data_ms)
        # If the new primary is a former sibling, the open slots propagated within the shard still hold.
        # So do a primary's if it has a record: it may be elected again before it gets the stream.
        if (ctx.me.is_primary and ctx.record is None) or ctx.me.shard_id != primary.shard_id:
            ctx.state.close_slots()
        ctx.state.make_replica(ctx.me, primary)
        ctx.me.shard_id = primary.shard_id
        self._followed = None
        self.refresh()
        is_paused = ctx.manual.paused
        self._manual.reset()
        ctx.save(fsync=True)
        ctx.recheck()
        self._outgoing.announce_role(is_paused=is_paused)

    def refresh(self) -> None:
        """Point replication at our primary's address, once it is known and whenever it has moved."""
        primary = self._ctx.me.primary
        if primary is None or primary.no_address or not primary.ip:
            return
        port = primary.port_of(second=self._ctx.settings.replicates_by_second_port)
        target = (primary.node_id, primary.ip, port)
        if target == self._followed:
            return
        if self._followed is not None:  # it has moved
            self._data_ms = self._data_time_ms()
        self._followed = target
        age_ms = None if self._data_ms is None else self._ctx.now_ms - self._data_ms
        self._ctx.local.append(FollowPrimary(*target, age_ms))

    def _data_time_ms(self) -> int | None:
        """When our data was last complete for the shard; None if unknown."""
        ctx = self._ctx
        if ctx.me.is_replica:
            age_ms = ctx.host.data_age_ms(ctx.now_ms)
            return None if age_ms is None else ctx.now_ms - age_ms
        return ctx.now_ms if ctx.ok else ctx.served_ms or None

    def promote(self) -> None:
        """Replace our primary under our new config epoch, and announce it."""
        ctx = self._ctx
        old = ctx.me.primary
        assert old is not None
        has_siblings = any(not (each.myself or each.unreachable) for each in old.replicas)
        is_agreed = ctx.manual.primary_offset is not None
        self.step_up(expects_replicas=is_agreed or (ctx.manual.active and has_siblings))
        ctx.me.unproven = False
        if ctx.manual.may_ask and ctx.manual.primary_lineage:
            ctx.me.lineage = ctx.manual.primary_lineage
        ctx.state.assign(old.slots, ctx.me)
        self._outgoing.announce_role(is_paused=is_agreed)
        self._manual.reset()

    def step_up(self, *, expects_replicas: bool = False) -> None:
        """Become a primary, with the slots we have (none)."""
        ctx = self._ctx
        ctx.state.make_primary(ctx.me)
        ctx.me.lineage = lineage_from(ctx.run + ctx.now_ms)
        self._followed = None
        ctx.local.append(BecomePrimary(expects_replicas))
        ctx.save(fsync=True)
        ctx.recheck()


class ManualFailover:
    """A failover by agreement with the primary; the state is `Context.manual`."""

    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing

    def reset(self) -> None:
        """End any manual failover in progress."""
        ctx = self._ctx
        if ctx.manual.paused:
            ctx.local.append(ResumeWrites())
            if ctx.awaits_election:
                ctx.recheck()
        ctx.manual = ManualFailoverState()
        ctx.timers.cancel(TimedTask.MANUAL_FAILOVER)

    # the replica's side

    def start(self, *, may_ask: bool, may_lose: bool = False) -> None:
        """Start CLUSTER FAILOVER on this replica; `may_ask` skips agreeing on an offset."""
        ctx = self._ctx
        self.reset()
        ctx.manual.end_ms = ctx.now_ms + ctx.settings.manual_failover_timeout_ms
        ctx.manual.may_ask, ctx.manual.may_lose = may_ask, may_lose
        if may_ask:
            ctx.timers.at(TimedTask.MANUAL_FAILOVER, ctx.manual.end_ms + 1)
        else:
            ctx.timers.at(TimedTask.MANUAL_FAILOVER, self._ask_primary())

    def _ask_primary(self) -> int:
        """Sends MFSTART, and repeats it until answered, because a primary ignores a replica that it does not
        know yet. Returns when to check again.
        """
        ctx = self._ctx
        if ctx.host.stream() is not StreamState.UP or ctx.is_learner:
            return ctx.now_ms + CATCH_UP_POLL_MS
        if ctx.now_ms >= ctx.manual.asked_ms + ASK_PERIOD_MS:
            ctx.manual.asked_ms = ctx.now_ms
            if ctx.me.primary is not None:
                self._outgoing.send(ctx.me.primary.link, ManualFailoverStart(self._outgoing.header()))
        return ctx.manual.asked_ms + ASK_PERIOD_MS

    def observe(self, sender: Member, header: Header) -> None:
        """Read the offset at which our primary has paused from a header with the flag PAUSED."""
        ctx = self._ctx
        manual = ctx.manual
        if not manual.active or sender is not ctx.me.primary or manual.primary_offset is not None:
            return
        manual.primary_offset = header.offset
        if not manual.may_ask:  # FORCE does not wait for that offset
            manual.primary_lineage = sender.lineage
        text = f"Received replication offset for paused master manual failover: {header.offset}"
        ctx.log(LogLevel.NOTICE, text)

    # the primary's side

    def requested(self, link: Link, replica: Member) -> None:
        """Handle MFSTART: pause writes if it comes from one of our replicas."""
        ctx = self._ctx
        if not ctx.me.is_primary or replica.primary is not ctx.me:
            return
        self.pause(replica, ctx.settings.manual_failover_timeout_ms)
        ctx.log(LogLevel.NOTICE, f"Manual failover requested by replica {replica.label}.")
        self._outgoing.ping(link)

    def pause(self, replica: Member, timeout_ms: int) -> None:
        """Hold the clients and the stream, until we are replaced or the time is up."""
        ctx = self._ctx
        self.reset()
        ctx.manual.end_ms = ctx.now_ms + timeout_ms
        ctx.manual.paused, ctx.manual.replica = True, replica
        ctx.local.append(PauseWrites(ctx.now_ms + PAUSE_TIMEOUTS * timeout_ms))
        ctx.timers.at(TimedTask.MANUAL_FAILOVER, self._next_ping_ms())

    def _next_ping_ms(self) -> int:
        ctx = self._ctx
        return ctx.now_ms + (CATCH_UP_POLL_MS if ctx.host.has_pending_writes() else PING_PERIOD_MS)

    # both

    def proceed(self) -> None:
        """On a timer: give up, check whether we have caught up, or send our offset again."""
        ctx = self._ctx
        manual = ctx.manual
        if not manual.active:
            return
        if ctx.now_ms > manual.end_ms:
            ctx.log(LogLevel.WARNING, "Manual failover timed out.")
            self.reset()
            return
        next_ms = manual.end_ms + 1
        if manual.replica is None and not manual.may_ask and manual.primary_offset is None:
            next_ms = min(next_ms, self._ask_primary())
        elif manual.replica is not None:
            self._outgoing.ping(manual.replica.link)
            next_ms = min(next_ms, self._next_ping_ms())
        elif not manual.may_ask and manual.primary_offset is not None:
            if ctx.host.offset() == manual.primary_offset:
                manual.may_ask = True
                text = "All master replication stream processed, manual failover can start."
                ctx.log(LogLevel.NOTICE, text)
            else:
                next_ms = min(next_ms, ctx.now_ms + CATCH_UP_POLL_MS)
        ctx.timers.at(TimedTask.MANUAL_FAILOVER, next_ms)
