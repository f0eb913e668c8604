"""Who is alive: suspicion, and the verdict of the majority.

    healthy ──no answer for the node timeout──────▶ pfail ──a majority of the voters reports it─▶ failed
    healthy ──connections refused (see below)─────▶ pfail
    healthy ──its machine is dark (`silence`)─────▶ pfail
    pfail ──it answers──▶ healthy         failed ──it answers, and `_clear_if_due` agrees──▶ healthy

A member has a deadline of its own only while we wait for its PONG, have no link to it, or keep a verdict
although it answers; `gossip.bus.heartbeats` says when else it is pinged. Anything received from a member
proves it alive, but only a PONG on our own link ends a wait.

Suspicion (`pfail`) is local, and every heartbeat reports it. A voter's report about a member is kept for
twice the node timeout. A member has failed when we suspect it ourselves and the reports, including ours if
we vote, make a majority of voters (`gossip.voters`). A FAIL message then makes everyone agree. The majority
is weak, because reports are gathered over time, not at one instant. That is enough, since a failover is
decided by votes in an epoch.

Refused connections as evidence (our addition). A host that answers a connection attempt with a reset is up,
and nothing listens on that port: the process died. So we suspect a member at once, instead of after the node
timeout, if it has sent us a PONG before and now refuses us twice or more over `refusal_window_ms`. This only
changes when suspicion starts: the majority must still agree, and a process that restarts within the window is
never suspected. The rule does not apply to a node in handshake.

A voter that starts to suspect a primary sends that one report to the primary's replicas at once,
because they must learn of the majority before they can act. That is a handful of short messages per voter,
whatever the cluster's size, and saves the wait for the next regular heartbeats.

Many nodes may reach a verdict at the same time, and one FAIL to all is enough. So the failed member's own
shard broadcasts it at once. Any other node tells only that shard, waits for a random time that grows with the
cluster, and broadcasts if nobody else has.

Source: the Redis cluster specification, "Failure detection" and "Heartbeat and gossip messages".
"""

from gossip.bus.links import BusLinks
from gossip.bus.sender import Sender, open_links
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.member import Member, same_shard
from gossip.messages import Fail

REPORT_VALIDITY_TIMEOUTS = 2
UNDO_TIMEOUTS = 2
VERDICT_MS_PER_MEMBER = 20


class FailureDetector:
    def __init__(self, ctx: Context, outgoing: Sender, links: BusLinks) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._links = links
        self._verdicts: dict[Member, int] = {}  # those that nobody has broadcast, and when we will

    # one member's deadline

    def examine(self, member: Member) -> None:
        """Connect, reconnect or suspect a member, whichever is due, and set its next deadline."""
        ctx = self._ctx
        if member.no_address:  # it cannot be pinged, and times out as if it had been
            member.ping_sent_ms = member.ping_sent_ms or ctx.now_ms
        if (
            member.link is not None
            and self._may_go_stale(member)
            and ctx.now_ms >= self._links.stale_at_ms(member)
        ):
            self._links.close(member.link)
        if member.link is None and not member.no_address:
            self._links.connect(member)
        if member.failed and not member.ping_sent_ms and ctx.now_ms >= self._verdict_ends_ms(member):
            self._outgoing.ping(member.link)
        if self._may_go_stale(member):
            ctx.timers.by(member, self._links.stale_at_ms(member))
        if not member.ping_sent_ms or member.unreachable:
            return
        timeout_ms = max(member.ping_sent_ms, member.data_received_ms) + ctx.settings.node_timeout_ms + 1
        if member.handshake:
            ctx.timers.by(member, member.created_ms + ctx.settings.handshake_timeout_ms + 1)
        elif ctx.now_ms >= timeout_ms:
            self.suspect(member)
        else:
            ctx.timers.by(member, timeout_ms)

    @staticmethod
    def _may_go_stale(member: Member) -> bool:
        link = member.link
        return link is not None and not member.handshake and bool(member.ping_sent_ms or not link.is_open)

    # suspicion

    def suspect(self, member: Member) -> None:
        """Mark a member that we cannot reach as PFAIL."""
        ctx = self._ctx
        if member.unreachable:
            return
        member.pfail = True
        ctx.suspected[member.node_id] = member
        ctx.recheck()
        ctx.log(LogLevel.NOTICE, f"*** NODE {member.node_id} possibly failing")
        self.judge(member)
        # A report about one member would hide that we reach no majority, and our reports then do not count.
        if ctx.me.votes and member.owns_slots and not ctx.state.is_alone_without(ctx.suspected.values()):
            self._outgoing.tell(
                open_links(each for each in member.replicas if not each.unreachable), [member]
            )

    def refused(self, member: Member) -> None:
        """The member's host says that nothing listens on its bus port."""
        ctx = self._ctx
        member.refused_ms = ctx.now_ms
        if not ctx.settings.refusals_are_evidence or member.handshake or not member.reached:
            return
        if member.refused_since_ms == 0:
            member.refused_since_ms = ctx.now_ms
        elif ctx.now_ms - member.refused_since_ms >= ctx.settings.refusal_window_ms:
            self.suspect(member)

    def answered(self, member: Member) -> None:
        """A PONG came on our own link."""
        ctx = self._ctx
        if member.ping_sent_ms:
            ctx.pace.answered(ctx.now_ms - member.ping_sent_ms)
        member.pong_received_ms = ctx.now_ms
        member.ping_sent_ms = member.refused_since_ms = 0
        member.reached = True
        ctx.timers.cancel(member)
        ctx.timers.by(TimedTask.HEARTBEAT, ctx.now_ms + ctx.settings.heartbeat_ms + 1)
        self._verdicts.pop(member, None)
        if member.pfail:
            self._trust(member)
            ctx.save_news(member)
        elif member.failed:
            self._clear_if_due(member)

    def _trust(self, member: Member) -> None:
        member.pfail = False
        ctx = self._ctx
        ctx.suspected.pop(member.node_id, None)
        ctx.recheck()

    # reports and verdict

    def report(self, about: Member, reporter: Member) -> None:
        """Record a voter's report that it cannot reach `about`."""
        if reporter.node_id not in about.failure_reports:
            text = f"Node {reporter.label} reported node {about.label} as not reachable."
            self._ctx.log(LogLevel.VERBOSE, text)
        about.failure_reports[reporter.node_id] = self._ctx.now_ms
        self.judge(about)

    def withdraw(self, about: Member, reporter: Member) -> None:
        """Remove the reporter's failure report on `about`."""
        if about.failure_reports.pop(reporter.node_id, None) is not None:
            text = f"Node {reporter.label} reported node {about.label} is back online."
            self._ctx.log(LogLevel.VERBOSE, text)

    def count_reports(self, member: Member) -> int:
        """The number of unexpired reports about the member, not counting ours."""
        self._expire_reports(member)
        return len(member.failure_reports)

    def _expire_reports(self, member: Member) -> None:
        reports = member.failure_reports
        if reports:
            oldest_ms = self._ctx.now_ms - REPORT_VALIDITY_TIMEOUTS * self._ctx.settings.node_timeout_ms
            for reporter in [name for name, reported_ms in reports.items() if reported_ms < oldest_ms]:
                del reports[reporter]

    def judge(self, member: Member) -> None:
        """Declare a suspected member failed if a majority of the voters reports it."""
        ctx = self._ctx
        if not member.pfail or len(member.failure_reports) + 1 < ctx.state.quorum:
            return
        self._expire_reports(member)
        ours = [ctx.me.node_id] if ctx.me.votes else []
        if not ctx.state.is_majority([*member.failure_reports, *ours]):
            return
        ctx.log(LogLevel.NOTICE, f"Marking node {member.label} as failing (quorum reached).")
        self.mark_failed(member)
        verdict = Fail(self._outgoing.header(), member.node_id)
        if same_shard(member, ctx.me):
            self._outgoing.broadcast(verdict)
            return
        for link in open_links([member.primary] if member.primary else member.replicas):
            self._outgoing.send(link, verdict)
        wait_ms = min(len(ctx.state.members) * VERDICT_MS_PER_MEMBER, ctx.settings.heartbeat_ms)
        self._verdicts[member] = ctx.now_ms + ctx.rng.randint(0, wait_ms)
        ctx.timers.by(TimedTask.VERDICT, self._verdicts[member])

    def voters_changed(self) -> None:
        """Drop the reports of former voters, and judge the suspects again."""
        ctx = self._ctx
        voters = {each.node_id for each in ctx.state.voters()}
        for member in ctx.state.others():
            for reporter in member.failure_reports.keys() - voters:
                del member.failure_reports[reporter]
            self.judge(member)

    def announce(self) -> None:
        """Broadcast the verdicts that have waited long enough."""
        ctx = self._ctx
        for member, due_ms in list(self._verdicts.items()):
            if due_ms > ctx.now_ms:
                ctx.timers.by(TimedTask.VERDICT, due_ms)
                continue
            del self._verdicts[member]
            if member.failed and member.node_id in ctx.state.members:
                self._outgoing.broadcast(Fail(self._outgoing.header(), member.node_id))

    def told(self, about: Member, sender: Member) -> None:
        """A FAIL message came."""
        ctx = self._ctx
        self._verdicts.pop(about, None)
        if not (about.failed or about.myself or about.handshake):
            ctx.log(LogLevel.NOTICE, f"FAIL message received from {sender.label} about {about.label}")
            self.mark_failed(about)

    def remind(self, member: Member, about: Member) -> None:
        """Send FAIL to a member that only suspects `about`, which failed a while ago and is silent."""
        ctx = self._ctx
        since_ms = max(about.failed_ms, about.ping_sent_ms, about.data_received_ms)
        if about.ping_sent_ms and ctx.now_ms - since_ms > ctx.settings.heartbeat_ms:
            self._outgoing.send(member.link, Fail(self._outgoing.header(), about.node_id))

    def mark_failed(self, member: Member) -> None:
        """Apply the majority's verdict, reached here or received from another node."""
        ctx = self._ctx
        self._trust(member)
        member.failed = True
        member.failed_ms = ctx.now_ms
        ctx.save_news(member)

    def _verdict_ends_ms(self, member: Member) -> int:
        return member.failed_ms + UNDO_TIMEOUTS * self._ctx.settings.node_timeout_ms + 1

    def _clear_if_due(self, member: Member) -> None:
        """A failed member answers again.

        A replica, or a primary without slots, is cleared at once. A primary that still owns slots after twice
        the node timeout was not replaced, so it is cleared too; before that, a failover may be in progress.
        A primary that reports that it serves has been confirmed by a majority, so the verdict is outdated.
        """
        ctx = self._ctx
        if not member.slots:
            what = "replica" if member.is_replica else "master without slots"
            why = f"{what} is reachable again."
        elif member.says_ok:
            why = "is reachable again and serves its slots."
        elif ctx.now_ms >= self._verdict_ends_ms(member):
            why = "is reachable again and nobody is serving its slots after some time."
        else:
            ctx.timers.by(member, self._verdict_ends_ms(member))  # the next heartbeat may be much later
            return
        ctx.log(LogLevel.NOTICE, f"Clear FAIL state for node {member.label}: {why}")
        member.failed = False
        ctx.save_news(member)
        ctx.recheck()

    def extend_waits(self, stall_ms: int) -> None:
        """Extend the members' timeouts by our own stall: their answers may be waiting in our sockets."""
        for member in self._ctx.state.others():
            if member.ping_sent_ms:
                member.ping_sent_ms = min(member.ping_sent_ms + stall_ms, self._ctx.now_ms)

    def shift(self, gap_ms: int) -> None:
        """After a pause beyond the node timeout: nor does it count as the members' silence."""
        now_ms = self._ctx.now_ms
        self.extend_waits(gap_ms)
        for member in self._ctx.state.others():
            if member.data_received_ms:
                member.data_received_ms = min(member.data_received_ms + gap_ms, now_ms)
            member.refused_since_ms = member.refused_ms = 0
