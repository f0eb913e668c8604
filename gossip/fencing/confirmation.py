"""A primary that was away serves again only after a majority has confirmed it.

A process can stop for a long time without noticing: SIGSTOP, a suspended laptop, a busy hypervisor. When it
resumes, requests wait in its sockets and its own tables still say that it is the primary. But after a pause
longer than the node timeout a replica may have been elected, and every write the old primary acknowledges
would be lost. Redis and Valkey acknowledge those writes. Here, when the core sees a gap in its own time
longer than the node timeout, a primary stops being ok (`DownReason.PAUSED`) before any socket is served. The
same holds at start for a primary that loads slots from its file (`DownReason.REJOINING`).

The primary then sends a PING to every member, and serves again when a majority of the voters (itself too, if
it votes) has confirmed it. An answer confirms it if
- it is a PONG to a PING sent after the gap. A link keeps order, so PONGs to earlier PINGs are skipped; and
- its gossip does not flag us as failing. A peer that does is asked again after ASK_AGAIN_MS, or later if many
  do. The leader of a shard with a record ignores the flag: its lease shows that it has not been replaced.

A voter either confirms a primary or votes for a successor, never both while either can still count. It flags
a failed primary while its vote may count (`Context.withholds_confirmation`), and it gives no vote while the
primary answers (`gossip.elections.presence`). Two majorities share a voter, so only one of them forms.

News of a finished election, or of moved slots, may still be on its way. So a confirmed primary waits a little
longer (`gossip.health`), and for the rejoin delay if a peer's current epoch is greater than ours was before
the gap. These waits end once the *roll call* is complete: every member has answered, and our replicas still
follow us. Whoever had our slots would have claimed them in its answer. A primary that had only lost the
majority, and finds the epoch unchanged, needs only a majority of the voters. No roll call is complete while a
migration's target may yet claim slots. Redis and Valkey never count as present, because their voters confirm
us and may elect a successor all the same.

The gap is no evidence against other nodes either: their pending timeouts are extended
(`FailureDetector.shift`).
"""

from gossip.bus.gossip_section import UNREACHABLE
from gossip.bus.sender import Sender
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.member import Link, LinkId, Member
from gossip.messages import NodeId, Ping

ASK_AGAIN_MS = 100
ASK_AGAIN_MS_PER_PEER = 5


class RejoinConfirmation:
    """Keeps a primary that was away from serving until a majority has confirmed it.

    `active` while we wait to be confirmed; `paused` distinguishes a pause from a start. `roll_call_ms` is
    when the last roll call began, if it is complete; else 0.
    """

    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self.active = False
        self.paused = False
        self.roll_call_ms = 0
        self._called_ms = 0  # when the roll call in progress began
        self._absent: set[Member] = set()
        self._replicas: set[Member] = set()
        self._epoch_before = 0
        self._epoch_served: int | None = None
        self._hold_until_ms = 0
        self._asked_ms = 0
        self._confirmed: set[NodeId] = set()
        self._doubted: dict[NodeId, Member] = {}
        self._stale_pongs: dict[LinkId, int] = {}

    def begin(self, *, paused: bool) -> None:
        """Start waiting for confirmation, if we own slots and are no majority by ourselves."""
        ctx = self._ctx
        if not ctx.me.owns_slots:
            return
        if not ctx.state.is_majority_with_us(()):
            self.active, self.paused = True, paused
        self._epoch_before, self._epoch_served = ctx.state.current_epoch, None
        self._hold_until_ms = 0
        self.ask()

    def told(self, failed: Member, sender: Member) -> None:
        """A verdict on ourselves shows that we hear the others, but they do not hear us."""
        if failed.myself and self._ctx.ok and failed.replicas and sender.searches:
            self.begin(paused=True)

    def lost_majority(self) -> None:
        """Remember the epoch, by which we can tell later that nobody has been elected."""
        self._epoch_served = self._ctx.state.current_epoch

    def ask(self) -> None:
        """Begin a roll call: ping all members, and count only their answers from now on."""
        ctx = self._ctx
        others = [each for each in ctx.state.others() if not each.handshake]
        self._confirmed.clear()
        self._doubted.clear()
        self._stale_pongs = {each.link.id: each.link.unanswered for each in others if each.link is not None}
        self._absent, self._replicas = set(others), set(ctx.me.replicas)
        self._asked_ms = self._called_ms = ctx.now_ms
        self.roll_call_ms = 0
        self._outgoing.ping_all(others)
        ctx.recheck()

    def end_roll_call(self) -> None:
        """Stop waiting for the members that are absent, since the primary serves."""
        self._called_ms = 0

    def answered(self, member: Member, link: Link, pong: Ping) -> None:
        """A PONG came on our own link."""
        if not (self.active or self._called_ms):
            return
        ctx = self._ctx
        stale = self._stale_pongs.get(link.id, 0)
        if stale:
            self._stale_pongs[link.id] = stale - 1
            return
        if pong.header.run and (member.primary is ctx.me or member not in self._replicas):
            self._absent.discard(member)
        is_flagged = any(entry.node == ctx.me.node_id and entry.flags & UNREACHABLE for entry in pong.gossip)
        if is_flagged and not (ctx.is_recorded and ctx.is_leader):
            self._doubted[member.node_id] = member
        else:
            self._doubted.pop(member.node_id, None)
            if member.votes:
                self._confirmed.add(member.node_id)
            if pong.header.current_epoch > self._epoch_before and not self._hold_until_ms:
                self._hold_until_ms = ctx.now_ms + ctx.settings.rejoin_delay_ms
        self.proceed()

    def proceed(self) -> None:
        """Check whether we are confirmed, and ping again the peers that flagged us."""
        ctx = self._ctx
        if not (self.active or self._called_ms):
            return
        if self._doubted:
            self._ask_again()
        if not ctx.me.owns_slots:
            self.end_roll_call()
        elif not ctx.state.is_majority_with_us(self._confirmed):
            return
        elif self._called_ms and not (self._is_anyone_awaited() or ctx.state.leaving):
            self.roll_call_ms, self._called_ms = self._called_ms, 0
            ctx.recheck()
        if not self.active:
            return
        if ctx.me.owns_slots:
            if ctx.now_ms < self._hold_until_ms and not self.roll_call_ms:
                ctx.timers.by(TimedTask.CONFIRM, self._hold_until_ms)
                return
            if self.paused:
                ctx.log(LogLevel.NOTICE, "Confirmed by a majority of masters after the pause.")
        self.active = self.paused = False
        self._doubted.clear()
        ctx.recheck()

    def _is_anyone_awaited(self) -> bool:
        if self._epoch_served != self._ctx.state.current_epoch:
            return bool(self._absent)
        present = self._confirmed - {each.node_id for each in self._absent}
        return not self._ctx.state.is_majority_with_us(present)

    def _ask_again(self) -> None:
        ctx = self._ctx
        pause_ms = max(len(self._doubted) * ASK_AGAIN_MS_PER_PEER, ASK_AGAIN_MS)
        if ctx.now_ms >= self._asked_ms + pause_ms:
            self._asked_ms = ctx.now_ms
            self._outgoing.ping_all(
                [each for each in self._doubted.values() if each.link and not each.link.unanswered]
            )
        ctx.timers.by(TimedTask.CONFIRM, self._asked_ms + pause_ms)
