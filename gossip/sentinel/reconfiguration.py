"""Reconfigures replicas that follow no primary, or the wrong one.

A replica that reports itself a primary is either a replaced primary that has come back, or is being promoted
by another sentinel right now. The first kind accepts writes that will be lost, so we reconfigure it at once,
provided that our configuration is current: a majority of the sentinels has reported recently, and none knew a
greater epoch. The leader of the last failover goes first. For the second kind we wait as long as news of the
promotion could take.

A replica that follows another server may be waiting its turn, since a failover leader redirects only
`parallel-syncs` at a time. We leave it to that leader for as long as that may take, unless the leader dies.
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.effects import Follow, Level
from gossip.sentinel.election import majority
from gossip.sentinel.links import InstanceLinks
from gossip.sentinel.model import Master, Replica, Role

_HELLOS_MISSED = 4
_ORDER_HOLDS_MS = 1_000
_SILENCE_MS = 1_000


class ReplicaReconfigurer:
    def __init__(self, ctx: SentinelContext, links: InstanceLinks) -> None:
        self._ctx = ctx
        self._links = links

    def look(self, master: Master) -> None:
        ctx = self._ctx
        if ctx.tilt_ms:
            return
        for replica in master.replicas.values():
            if self._is_home(master, replica):
                replica.strayed_ms = 0
                replica.was_master = False
            elif replica.info_ms or replica.was_master:
                replica.strayed_ms = replica.strayed_ms or ctx.now_ms
                self._lead_back(master, replica)

    def _is_home(self, master: Master, replica: Replica) -> bool:
        return replica.role_reported is Role.REPLICA and replica.master_address == master.address

    def _lead_back(self, master: Master, replica: Replica) -> None:
        ctx, failover = self._ctx, master.failover
        if failover is not None and (failover.promoted is replica or not replica.was_master):
            return
        if not replica.link.is_open or not self._is_well(master):
            return
        if master.waits_for and ctx.now_ms < master.not_before_ms:
            ctx.timers.by(master, master.not_before_ms)  # another sentinel is replacing the primary
            return
        is_master = replica.role_reported is Role.MASTER
        since_ms = max(replica.strayed_ms, replica.link.opened_ms)
        due_ms = since_ms + self._patience_ms(master, replica, is_master=is_master)
        if replica.ordered_ms:
            due_ms = max(due_ms, replica.ordered_ms + _ORDER_HOLDS_MS)
        if ctx.now_ms < due_ms:
            ctx.timers.by(master, due_ms)
            return
        if self._awaits_report(replica):
            return
        replica.ordered_ms = ctx.now_ms
        ctx.event(Level.NOTICE, "+convert-to-slave" if is_master else "+fix-slave-config", replica)
        ctx.network.append(Follow(replica.link.id, master.address))
        self._links.ask_info(replica.link)
        ctx.timers.by(master, ctx.now_ms + _ORDER_HOLDS_MS)

    def _awaits_report(self, replica: Replica) -> bool:
        """Whether INFO has yet to show the effect of our last order. Each order disconnects all clients."""
        link = replica.link
        is_reported = replica.ordered_ms < link.info_ms and not link.info_pending
        return replica.ordered_ms >= link.opened_ms and not is_reported

    def _is_well(self, master: Master) -> bool:
        """Whether the primary is healthy enough to be followed."""
        silent_ms = self._ctx.now_ms - (master.link.silent_ms or self._ctx.now_ms)
        is_primary = master.info_ms != 0 and master.role_reported is Role.MASTER
        return is_primary and not master.is_down and silent_ms < _SILENCE_MS

    def _patience_ms(self, master: Master, replica: Replica, *, is_master: bool) -> int:
        hellos_ms = _HELLOS_MISSED * self._ctx.state.periods.publish_period
        if is_master:
            if not (replica.was_master and self._is_confirmed(master)):
                return hellos_ms
            return 0 if master.led_epoch == master.config_epoch else self._ctx.state.periods.publish_period
        leader = master.peers.get(master.leader)
        if leader is not None and not leader.is_down:
            return master.settings.failover_timeout_ms
        return min(hellos_ms, master.settings.failover_timeout_ms)

    def _is_confirmed(self, master: Master) -> bool:
        """Whether a majority, ourselves included, has reported recently and knows no newer configuration."""
        ctx = self._ctx
        recent_ms = 3 * ctx.state.periods.publish_period // 2
        agree = 1 + sum(
            ctx.now_ms - peer.hello_ms <= recent_ms and peer.config_epoch <= master.config_epoch
            for peer in master.peers.values()
        )
        return agree >= majority(len(master.peers) + 1)
