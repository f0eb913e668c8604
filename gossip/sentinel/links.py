"""Connections to the monitored instances: opening, polling and reopening them.

A link has one deadline in the core's timers, for its next task. Everything due by then is done together, so
an idle primary costs a handful of wake-ups a second.

A refused connection is evidence. If an instance has answered before, and its host refuses two connections at
least `EVIDENCE_MS` apart, the process is dead. `InstanceLink.dead` shows that long before a timeout would.
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.effects import AskInfo, Close, Level, Open, PublishHello, SendPing
from gossip.sentinel.messages import Hello
from gossip.sentinel.model import Address, FailoverStep, Instance, InstanceLink, Master, Replica

EVIDENCE_MS = 100
CONNECT_MS = 2_000
_PINGS_IN_DOWN_AFTER = 16
_PING_PERIOD_MIN_MS = 100
_SELDOM = 5
_TIMER_ROUNDING = ((300, 100), (100, 20))
"""Pairs (ahead, step) in ms: a deadline further ahead is rounded up to the step, so links share wake-ups."""
_BUSY_INFO_MS = 1_000
_OFFSETS_INFO_MS = 250
_PROMOTION_INFO_MS = 20


class InstanceLinks:
    def __init__(self, ctx: SentinelContext) -> None:
        self._ctx = ctx

    # what is due

    def look(self, link: InstanceLink) -> None:
        """Do what is due on a link, and set its next deadline."""
        ctx = self._ctx
        if link.id not in ctx.state.links:
            return
        if not link.users:
            self.drop(link)
            return
        if link.is_opening:
            self._wait_for_connection(link)
            return
        if not link.is_open:
            if ctx.now_ms >= link.retry_ms:
                self._open(link)
            ctx.timers.by(link, max(link.retry_ms, ctx.now_ms + 1))
            return
        given_ms = self._given_ms(link)
        due_ms = [self._ping(link, given_ms), self._publish(link), self._reconnect(link, given_ms)]
        if not link.to_sentinel:
            due_ms.append(self._ask_info(link))
        next_ms = max(min(due_ms), ctx.now_ms + 1)
        for ahead_ms, step_ms in _TIMER_ROUNDING:
            if next_ms - ctx.now_ms > ahead_ms:
                next_ms += -next_ms % step_ms
                break
        ctx.timers.by(link, next_ms)

    def _wait_for_connection(self, link: InstanceLink) -> None:
        """Time out the connection attempt, because a host that is gone never answers."""
        ctx = self._ctx
        due_ms = link.opened_ms + CONNECT_MS
        if ctx.now_ms < due_ms:
            ctx.timers.by(link, due_ms)
            return
        ctx.network.append(Close(link.id))
        self.failed(link, refused=False)

    def _open(self, link: InstanceLink) -> None:
        link.is_opening = True
        link.opened_ms = self._ctx.now_ms
        master_name = link.users[0].master_name
        self._ctx.network.append(Open(link.id, link.address, master_name, link.to_sentinel))

    def _ping(self, link: InstanceLink, given_ms: int) -> int:
        """Sends one PING at a time, because a hung server would eventually answer them all."""
        ctx = self._ctx
        period_ms = self._ping_period_ms(link, given_ms)
        if link.ping_pending:
            return ctx.now_ms + period_ms
        if ctx.now_ms - link.ping_ms >= period_ms:
            link.ping_pending = True
            link.ping_ms = ctx.now_ms
            link.silent_ms = link.silent_ms or ctx.now_ms
            ctx.network.append(SendPing(link.id))
        return link.ping_ms + period_ms

    def _ping_period_ms(self, link: InstanceLink, given_ms: int) -> int:
        """Sets how precisely the start of a silence is known; for primaries, a fraction of the timeout."""
        shortest_ms = min(self._ctx.state.periods.ping_period, given_ms)
        if isinstance(link.users[0], Master):
            return min(shortest_ms, max(_PING_PERIOD_MIN_MS, given_ms // _PINGS_IN_DOWN_AFTER))
        return shortest_ms

    def _given_ms(self, link: InstanceLink) -> int:
        """The shortest `down-after-milliseconds` among the link's users."""
        masters, users = self._ctx.state.masters, link.users
        if len(users) == 1:
            return masters[users[0].master_name].settings.down_after_ms
        return min(masters[user.master_name].settings.down_after_ms for user in users)

    def _ask_info(self, link: InstanceLink) -> int:
        ctx = self._ctx
        period_ms = self._info_period_ms(link.users[0])
        if link.info_pending:
            return ctx.now_ms + max(period_ms, 100)
        if ctx.now_ms - link.info_ms >= period_ms:
            self.ask_info(link)
        return link.info_ms + period_ms

    def ask_info(self, link: InstanceLink) -> None:
        """Ask for INFO now, however recently it was last asked for."""
        if link.is_open and not link.info_pending:
            link.info_pending = True
            link.info_ms = self._ctx.now_ms
            self._ctx.network.append(AskInfo(link.id))

    def _info_period_ms(self, user: Instance) -> int:
        """Long while all is well, short while we wait for a change."""
        master = self._master(user)
        failover = master.failover
        period_ms = self._ctx.state.periods.info_period
        if failover is not None:
            if failover.step is FailoverStep.WAIT_PROMOTION:
                return _PROMOTION_INFO_MS if user is failover.promoted else _BUSY_INFO_MS
            return min(period_ms, _OFFSETS_INFO_MS)
        if isinstance(user, Replica) and (master.is_down or user.strayed_ms or not user.link_up):
            return min(period_ms, _BUSY_INFO_MS)
        return period_ms

    def _publish(self, link: InstanceLink) -> int:
        period_ms = self._ctx.state.periods.publish_period
        if link.to_sentinel:
            period_ms *= _SELDOM  # it hears us on the servers' channels as well
        if self._ctx.now_ms - link.hello_ms >= period_ms:
            self.publish(link)
        return link.hello_ms + period_ms

    def publish(self, link: InstanceLink) -> None:
        """Publish a hello with our identity and the address of each primary on this link."""
        ctx = self._ctx
        if not link.is_open:
            return
        link.hello_ms = ctx.now_ms
        settings = ctx.settings
        ourselves = Address(settings.announce_ip, settings.announce_port or settings.port)
        for user in link.users:
            master = self._master(user)
            at = master.address
            announced = Address(ctx.shown(at), at.port)
            hello = Hello(
                ourselves,
                ctx.state.run_id,
                ctx.state.current_epoch,
                master.name,
                announced,
                master.config_epoch,
            )
            ctx.network.append(PublishHello(link.id, hello))

    def publish_everywhere(self, master: Master) -> None:
        """Announce a changed configuration to all instances at once."""
        for instance in master.instances():
            self.publish(instance.link)

    def _reconnect(self, link: InstanceLink, given_ms: int) -> int:
        """Reopen a silent connection, which may be half-open."""
        ctx = self._ctx
        due_ms = max(
            (link.silent_ms or ctx.now_ms) + given_ms // 2,
            link.opened_ms + ctx.state.periods.min_link_reconnect_period,
        )
        if link.ping_pending and ctx.now_ms >= due_ms:
            ctx.network.append(Close(link.id))
            self._ended(link)
            self._open(link)
            return ctx.now_ms + given_ms
        return due_ms

    # connection events

    def opened(self, link: InstanceLink) -> None:
        link.is_opening, link.is_open = False, True
        link.opened_ms = self._ctx.now_ms
        link.refused_ms = link.failures = 0
        link.ping_ms = link.info_ms = link.hello_ms = 0
        self._ctx.look_at(link)

    def closed(self, link: InstanceLink) -> None:
        """Reconnect at once: the process may be alive and have only disconnected us."""
        self._ended(link)
        link.retry_ms = self._ctx.now_ms
        self._ctx.look_at(link)

    def _ended(self, link: InstanceLink) -> None:
        link.is_open = link.is_opening = False
        link.ping_pending = link.info_pending = False
        link.silent_ms = link.silent_ms or self._ctx.now_ms

    def failed(self, link: InstanceLink, *, refused: bool) -> None:
        """Record a failed attempt to connect."""
        ctx = self._ctx
        self._ended(link)
        link.failures += 1
        if not refused:
            link.refused_ms = 0
        elif not link.refused_ms:
            link.refused_ms = ctx.now_ms
        elif ctx.now_ms - link.refused_ms >= EVIDENCE_MS and link.ok_ms:
            link.dead = True
        wait_ms = min(EVIDENCE_MS * (1 << min(link.failures - 1, 4)), ctx.state.periods.ping_period)
        link.retry_ms = ctx.now_ms + wait_ms
        ctx.timers.by(link, link.retry_ms)

    def answered(self, link: InstanceLink, reply: str) -> None:
        """A PING was answered. Valid replies are PONG (serving), LOADING (serving soon) and MASTERDOWN
        (waiting for its primary). Any other means that the instance is up but unusable.
        """
        now_ms = self._ctx.now_ms
        complaint = "" if reply.partition(" ")[0] in ("PONG", "LOADING", "MASTERDOWN") else reply
        if reply == "PONG" and isinstance(link.users[0], Master):
            link.users[0].rebooted_ms = 0
        link.ping_pending = False
        link.answered_ms = now_ms
        if not complaint:
            link.ok_ms = now_ms
            link.silent_ms = 0
            link.dead = False
        if complaint != link.complaint:
            link.complaint = complaint
            if complaint:
                self._ctx.log(Level.WARNING, f"{link.address} replies to PING with an error: {complaint}")

    def renew(self, link: InstanceLink) -> None:
        """Reconnect, to apply new credentials or command names."""
        if link.is_open or link.is_opening:
            self._ctx.network.append(Close(link.id))
            self.closed(link)

    # the instances that use them

    def use(self, link: InstanceLink, user: Instance) -> None:
        link.users.append(user)
        self._ctx.look_at(link)

    def leave(self, user: Instance) -> None:
        link = user.link
        link.users.remove(user)
        if not link.users:
            self.drop(link)

    def drop(self, link: InstanceLink) -> None:
        if self._ctx.state.links.pop(link.id, None) is not None:
            self._ctx.timers.cancel(link)
            self._ctx.network.append(Close(link.id))

    def _master(self, user: Instance) -> Master:
        return self._ctx.master_of(user)
