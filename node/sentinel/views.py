"""The fields that clients see for primaries, replicas and sentinels, in SENTINEL MASTERS, related subcommands
and INFO.

Times are ages in milliseconds. Scripts and clients read these fields by name.
"""

from collections.abc import Iterator

from gossip.sentinel.core import Sentinel
from gossip.sentinel.model import Instance, Master, Peer, Reconfiguration, Replica

Fields = Iterator[tuple[str, object]]

_NOT_LOGGED_IN = ("NOAUTH", "NOPERM")  # such a link is unusable, so it counts as disconnected


class SentinelViews:
    """Views of one sentinel's core, as of `now_ms`."""

    def __init__(self, core: Sentinel, now_ms: int) -> None:
        self._core = core
        self._now_ms = now_ms

    def fields(self, instance: Instance) -> Fields:
        master = self._core.state.masters[instance.master_name]
        link, settings = instance.link, self._core.settings
        at = instance.address
        yield "name", instance.name
        yield "ip", at.hostname if settings.announce_hostnames and at.hostname else at.ip
        yield "port", at.port
        yield "runid", instance.run_id
        yield "flags", ",".join(self._flags(instance, master))
        yield "link-pending-commands", int(link.ping_pending) + int(link.info_pending)
        yield "link-refcount", len(link.users)
        if isinstance(instance, Master) and instance.failover is not None:
            yield "failover-state", instance.failover.step.value
        yield "last-ping-sent", self._ago(link.silent_ms)
        yield "last-ok-ping-reply", self._ago(link.ok_ms or link.created_ms)
        yield "last-ping-reply", self._ago(link.answered_ms or link.created_ms)
        if instance.sdown_ms:
            yield "s-down-time", self._ago(instance.sdown_ms)
        if isinstance(instance, Master) and instance.odown_ms:
            yield "o-down-time", self._ago(instance.odown_ms)
        yield "down-after-milliseconds", master.settings.down_after_ms
        if isinstance(instance, Peer):
            yield from self._of_peer(instance)
            return
        yield "info-refresh", self._ago(instance.info_ms)
        yield "role-reported", instance.role_reported.value
        yield "role-reported-time", self._ago(instance.role_reported_ms)
        if isinstance(instance, Replica):
            yield from self._of_replica(instance)
        else:
            yield from self._of_master(master)

    def _ago(self, then_ms: int) -> int:
        return max(0, self._now_ms - then_ms) if then_ms else 0

    def _flags(self, instance: Instance, master: Master) -> Iterator[str]:
        if instance.is_down:
            yield "s_down"
        if instance is master and master.odown_ms:
            yield "o_down"
        yield instance.role.value
        if not instance.link.is_open or instance.link.complaint.startswith(_NOT_LOGGED_IN):
            yield "disconnected"
        failover = master.failover
        if isinstance(instance, Peer):
            if instance.says_down:
                yield "master_down"
        elif isinstance(instance, Replica):
            if failover is not None and failover.promoted is instance:
                yield "promoted"
            if instance.reconfiguration is not Reconfiguration.NONE:
                yield instance.reconfiguration.value
        elif failover is not None:
            yield "failover_in_progress"
            if failover.ordered:
                yield "force_failover"
        if instance is master and master.rebooted_ms:
            yield "master_reboot"

    def _of_master(self, master: Master) -> Fields:
        settings = master.settings
        yield "config-epoch", master.config_epoch
        yield "num-slaves", len(master.replicas)
        yield "num-other-sentinels", len(master.peers)
        yield "quorum", settings.quorum
        yield "failover-timeout", settings.failover_timeout_ms
        yield "parallel-syncs", settings.parallel_syncs
        if settings.notification_script:
            yield "notification-script", settings.notification_script
        if settings.client_reconfig_script:
            yield "client-reconfig-script", settings.client_reconfig_script

    def _of_replica(self, replica: Replica) -> Fields:
        at = replica.master_address
        yield "master-link-down-time", replica.link_down_ms
        yield "master-link-status", "ok" if replica.link_up else "err"
        yield "master-host", at.ip if at is not None else "?"
        yield "master-port", at.port if at is not None else 0
        yield "slave-priority", replica.priority
        yield "slave-repl-offset", replica.offset
        yield "replica-announced", int(replica.announced)

    def _of_peer(self, peer: Peer) -> Fields:
        yield "last-hello-message", self._ago(peer.hello_ms)
        yield "voted-leader", peer.leader or "?"
        yield "voted-leader-epoch", peer.leader_epoch

    # INFO

    def info(self, running_scripts: int, waiting_scripts: int, simulated: int) -> Fields:
        core = self._core
        masters = core.state.masters
        tilt_ms = core.tilt_since_ms
        yield "sentinel_masters", len(masters)
        yield "sentinel_tilt", int(tilt_ms != 0)
        yield "sentinel_tilt_since_seconds", self._ago(tilt_ms) // 1000 if tilt_ms else -1
        yield "sentinel_running_scripts", running_scripts
        yield "sentinel_scripts_queue_length", waiting_scripts
        yield "sentinel_simulate_failure_flags", simulated
        for number, master in enumerate(masters.values()):
            status = "odown" if master.odown_ms else "sdown" if master.is_down else "ok"
            at = master.address
            host = at.hostname if core.settings.announce_hostnames and at.hostname else at.ip
            yield (
                f"master{number}",
                f"name={master.name},status={status},address={host}:{at.port},"
                f"slaves={len(master.replicas)},sentinels={len(master.peers) + 1}",
            )
