"""A primary that was away serves again only after a majority has confirmed it.

A process can stop for a long time without noticing: SIGSTOP, a suspended laptop, a busy hypervisor. When it
resumes, requests wait in its sockets and its own tables still say that it is the primary. But after a pause
longer than the node timeout a replica may have been elected, and every write the old primary acknowledges
would be lost. Redis and Valkey acknowledge those writes. Here, when the core sees a gap in its own time
longer than the node timeout, a primary stops being ok (`DownReason.PAUSED`) before any socket is served. The
same holds at start for a primary that loads slots from its file (`DownReason.REJOINING`).

The primary then sends a PING to every voter, and serves again when a majority (itself too, if it votes) has
answered. The rules for an answer:
- It is a PONG to a PING sent after the gap. A link keeps order, so PONGs to earlier PINGs are skipped.
- Its gossip does not flag us as failing. (Shoal nodes report this to a failed receiver, redis-server to a
  suspected one.) A peer that flags us is asked again after ASK_AGAIN_MS, or later if many do. It clears the
  flag when it hears from us, or when nobody has replaced us within twice the node timeout.
  The leader of a shard with a record ignores the flag: its lease shows that it has not been replaced.
- If its current epoch is greater than ours was before the gap, an election has taken place somewhere and we
  may not have the result yet. We then also wait for the rejoin delay.

If a majority has not voted up to some epoch, no majority can have elected our replica in that epoch. If we
were replaced, the new primary's claim, or an UPDATE from any node, makes us its replica in the meantime.

The gap is no evidence against other nodes either: their pending timeouts are extended
(`FailureDetector.shift`).
"""

from __future__ import annotations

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

    `active` while we wait to be confirmed; `paused` distinguishes a pause from a start.
    """

    def __init__(self, ctx: Context, outgoing: Sender) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self.active = False
        self.paused = False
        self._epoch_before = 0
        self._hold_until_ms = 0
        self._asked_ms = 0
        self._confirmed: set[NodeId] = set()
        self._doubted: dict[NodeId, Member] = {}
        self._stale_pongs: dict[LinkId, int] = {}

    def begin(self, *, paused: bool) -> None:
        """Start waiting for confirmation, if we own slots and are no majority by ourselves."""
        ctx = self._ctx
        if not ctx.me.owns_slots or ctx.state.is_majority_with_us(()):
            return
        self.active, self.paused = True, paused
        self._epoch_before = ctx.state.current_epoch
        self._hold_until_ms = 0
        self.ask()

    def ask(self) -> None:
        """Ping all voters, and count only their answers from now on."""
        ctx = self._ctx
        self._confirmed.clear()
        self._doubted.clear()
        self._stale_pongs.clear()
        for voter in ctx.state.voters():
            if voter.link is not None:
                self._stale_pongs[voter.link.id] = voter.link.unanswered
        self._asked_ms = ctx.now_ms
        self._outgoing.ping_all(ctx.state.voters())
        ctx.recheck()

    def answered(self, member: Member, link: Link, pong: Ping) -> None:
        """A PONG came on our own link."""
        if not self.active:
            return
        ctx = self._ctx
        stale = self._stale_pongs.get(link.id, 0)
        if stale:
            self._stale_pongs[link.id] = stale - 1
            return
        is_flagged = any(entry.node == ctx.me.node_id and entry.flags & UNREACHABLE for entry in pong.gossip)
        if is_flagged and not (ctx.is_recorded and ctx.is_leader):
            self._doubted[member.node_id] = member
            ctx.timers.by(TimedTask.CONFIRM, ctx.now_ms + ASK_AGAIN_MS)
            return
        self._doubted.pop(member.node_id, None)
        if member.votes:
            self._confirmed.add(member.node_id)
        if pong.header.current_epoch > self._epoch_before and not self._hold_until_ms:
            self._hold_until_ms = ctx.now_ms + ctx.settings.rejoin_delay_ms
        self.proceed()

    def proceed(self) -> None:
        """Check whether we are confirmed, and ping again the peers that flagged us."""
        ctx = self._ctx
        if not self.active:
            return
        if self._doubted:
            self._ask_again()
        if ctx.me.owns_slots:
            if not ctx.state.is_majority_with_us(self._confirmed):
                return
            if ctx.now_ms < self._hold_until_ms:
                ctx.timers.by(TimedTask.CONFIRM, self._hold_until_ms)
                return
            if self.paused:
                ctx.log(LogLevel.NOTICE, "Confirmed by a majority of masters after the pause.")
        self.active = self.paused = False
        self._doubted.clear()
        ctx.recheck()

    def _ask_again(self) -> None:
        ctx = self._ctx
        pause_ms = max(len(self._doubted) * ASK_AGAIN_MS_PER_PEER, ASK_AGAIN_MS)
        if ctx.now_ms >= self._asked_ms + pause_ms:
            self._asked_ms = ctx.now_ms
            self._outgoing.ping_all(
                [each for each in self._doubted.values() if each.link and not each.link.unanswered]
            )
        ctx.timers.by(TimedTask.CONFIRM, self._asked_ms + pause_ms)
