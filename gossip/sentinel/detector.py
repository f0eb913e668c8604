"""Failure detection: down in our own view (SDOWN), down in a quorum's view (ODOWN), and whether our view can
be trusted (TILT).

An instance is down for us after `down-after-milliseconds` without a valid answer, or as soon as its host
refuses connections that it used to accept (`gossip.sentinel.links`). A primary is also down when it has long
reported itself a replica, or when it reloads its data for longer than `master-reboot-down-after-period`.

One sentinel's view triggers nothing. While a primary is down for us we ask the other sentinels, at once and
then repeatedly. It is objectively down when a quorum of sentinels says so.

An inexplicably long gap between two of our own steps means that the process or the machine was stopped. Our
knowledge is then out of date, so the silence timers restart. Until answers have had time to arrive we keep
monitoring, but neither judge nor act.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.effects import AskOther, KillScript, Level
from gossip.sentinel.messages import IsDownRequest
from gossip.sentinel.model import NOBODY, Instance, InstanceLink, Master, Replica, Role

REPORT_VALID_PERIODS = 5
_FIRST_ASK_MS = 30
_NEVER_MS = 1 << 62


class DownDetector:
    def __init__(self, ctx: SentinelContext) -> None:
        self._ctx = ctx

    # in our own view

    def judge(self, link: InstanceLink) -> None:
        """Check whether the instances on a link are down, and schedule the next check."""
        ctx = self._ctx
        if ctx.tilt_ms:
            return
        for user in link.users:
            due_ms = self._down_at_ms(user)
            if ctx.now_ms >= due_ms:
                self._down(user)
            else:
                if user.is_down:
                    self._up(user)
                if due_ms != _NEVER_MS:
                    ctx.timers.by(link, due_ms)

    def _down_at_ms(self, user: Instance) -> int:
        """The time from which the instance counts as down if nothing changes."""
        ctx, link = self._ctx, user.link
        master = ctx.master_of(user)
        if link.dead:
            return ctx.now_ms
        given_ms = master.settings.down_after_ms
        due_ms = link.silent_ms + given_ms + 1 if link.silent_ms else _NEVER_MS
        if user is master and master.role_reported is Role.REPLICA and master.failover is None:
            due_ms = min(due_ms, master.role_reported_ms + given_ms + 2 * ctx.state.periods.info_period + 1)
        if user is master and master.rebooted_ms:
            due_ms = min(due_ms, master.rebooted_ms + master.settings.reboot_down_after_ms + 1)
        return due_ms

    def _down(self, user: Instance) -> None:
        ctx = self._ctx
        if user.is_down:
            return
        user.sdown_ms = ctx.now_ms
        ctx.event(Level.WARNING, "+sdown", user)
        if user.link.complaint.startswith("BUSY") and user.role is not Role.SENTINEL:
            ctx.network.append(KillScript(user.link.id))
        master = ctx.master_of(user)
        if user is master:
            master.ask_ms, master.asks = ctx.now_ms, 0
        ctx.look_at(master)

    def _up(self, user: Instance) -> None:
        ctx = self._ctx
        user.sdown_ms = 0
        ctx.event(Level.WARNING, "-sdown", user)
        if isinstance(user, Replica):
            ctx.look_at(user.link)
        ctx.look_at(ctx.master_of(user))

    # in a quorum's view

    def ask_others(self, master: Master) -> None:
        """Ask the other sentinels whether the primary is down; the first questions repeat quickly."""
        ctx = self._ctx
        if not master.is_down:
            return
        if ctx.now_ms >= master.ask_ms:
            for peer in master.peers.values():
                if peer.link.is_open:
                    ctx.network.append(
                        AskOther(
                            peer.link.id,
                            master.name,
                            IsDownRequest(master.address, ctx.state.current_epoch, NOBODY),
                        )
                    )
            wait_ms = min(_FIRST_ASK_MS << min(master.asks, 8), ctx.state.periods.ask_period)
            master.asks += 1
            master.ask_ms = ctx.now_ms + wait_ms
        ctx.timers.by(master, master.ask_ms)

    def weigh(self, master: Master) -> None:
        """Count the sentinels that report the primary down, and update ODOWN."""
        ctx = self._ctx
        holds_ms = REPORT_VALID_PERIODS * ctx.state.periods.ask_period
        agree = 0
        if master.is_down:
            agree = 1 + sum(
                peer.says_down and ctx.now_ms - peer.says_down_ms <= holds_ms
                for peer in master.peers.values()
            )
        if master.is_down and agree >= master.settings.quorum:
            if not master.odown_ms:
                master.odown_ms = ctx.now_ms
                ctx.event(Level.WARNING, "+odown", master, f"#quorum {agree}/{master.settings.quorum}")
        elif master.odown_ms:
            master.odown_ms = 0
            if not master.waits_for:
                master.not_before_ms = 0
            ctx.event(Level.WARNING, "-odown", master)

    # whether our view can be trusted

    def pass_time(self, now_ms: int) -> None:
        """Set the time, and enter TILT if we were stopped."""
        ctx = self._ctx
        gap_ms = now_ms - ctx.now_ms
        ctx.now_ms = max(now_ms, ctx.now_ms)
        if 0 <= gap_ms <= ctx.state.periods.tilt_trigger:
            return
        for link in ctx.state.links.values():
            if link.silent_ms:
                link.silent_ms = ctx.now_ms
        for master in ctx.state.masters.values():
            for peer in master.peers.values():
                peer.says_down = False
        if not ctx.tilt_ms:
            ctx.event(Level.WARNING, "+tilt", "#tilt mode entered")
        ctx.tilt_ms = ctx.now_ms

    def leave_tilt(self) -> None:
        """Leave TILT if it is over."""
        ctx = self._ctx
        if not ctx.tilt_ms or ctx.now_ms < ctx.tilt_ms + ctx.state.periods.tilt_period:
            return
        ctx.tilt_ms = 0
        ctx.event(Level.WARNING, "-tilt", "#tilt mode exited")
        for link in ctx.state.links.values():
            ctx.look_at(link)
        for master in ctx.state.masters.values():
            ctx.look_at(master)
