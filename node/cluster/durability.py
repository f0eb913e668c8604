"""Keeps replication and the append-only file in line with the shard's record (`gossip.durable`)."""

from collections.abc import Callable

from gossip.core import Core
from gossip.records import CommitRule
from node.base.errors import CommandError
from node.client.guard import lease_clock_ms
from node.cluster.host import history_of
from node.config import table as directives
from node.config.mode import with_implied, would_weaken_shard
from node.context import NodeContext
from node.persistence.aof.positions import ShardPosition
from node.persistence.aof.writer import AofWriter
from node.replication.replicas import Replica
from node.replication.service import Replication

ROUNDING_MS = 2


class Durability:
    """`now_ms` reads the core's clock. `on_ack` is called after acknowledgements that the core waits for."""

    def __init__(
        self,
        context: NodeContext,
        *,
        core: Core,
        replication: Replication,
        file: AofWriter,
        now_ms: Callable[[], int],
        on_ack: Callable[[], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._core = core
        self._replication = replication
        self._confirmation = replication.primary.confirmation
        self._file = file
        self._now_ms = now_ms
        self._on_ack = on_ack
        self._rule = CommitRule()
        self._history: int | None = None
        self._followed: object = None
        self._is_in_sync = False
        self._confirmation.member_of = self._member_of
        replication.primary.shard_position = self._shard_position

    def follow(self) -> None:
        """Call whenever the core may have changed."""
        core, record = self._core, self._core.record
        self._file.has_record = record is not None and record.is_active
        self._save_epoch()
        was_in_sync, self._is_in_sync = self._is_in_sync, core.is_in_sync
        if self._is_in_sync and not was_in_sync and core.state.me.is_replica:
            self._adopt_mode()
        if record is not None and core.state.me.is_primary:
            core.keep_whole()
        inputs = core.version, record, record and (core.leads, self.may_follow)
        if inputs != self._followed:
            self._followed = inputs
            self._follow_shard()
        # A demotion waits for a running script. The rule of another shard must not release replies meanwhile.
        is_leaving = self._confirmation.guard.has_record and core.state.me.is_replica
        if core.commit_rule is not self._rule and not is_leaving:
            self._apply(core.commit_rule)

    @property
    def may_follow(self) -> bool:
        """Writes go on without a replica that has left the record, and would pile up in its AOF's buffer."""
        file, core = self._file, self._core
        is_stuck = file.has_record and file.error and core.state.me.is_replica and not core.is_in_sync
        return core.may_follow and (not is_stuck or self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS])

    def _shard_position(self) -> bytes:
        record, position = self._core.record, self._core.data_position()
        return (
            ShardPosition(record.shard, *position).line.strip(b"#\r\n") if record and position.epoch else b""
        )

    def _save_epoch(self) -> None:
        record, file = self._core.record, self._file
        if record is None or record.epoch != file.position_epoch:
            if record is not None and (position := self._core.position_to_save()):
                file.start_positions(ShardPosition(position.shard, position.epoch, position.offset))
            elif record is None or record.history:
                file.stop_positions()

    def _follow_shard(self) -> None:
        core, record = self._core, self._core.record
        primary, follower = self._replication.primary, self._replication.follower
        self._replication.set_record(has_record=record is not None)
        follower.trusts_primary = record is not None and record.is_active
        copies = sum(each.shard_id == record.shard for each in core.state.members.values()) if record else 0
        self._replication.backlog_reserve.set_copies(copies)
        self._confirmation.lead(core.leads)
        follower.hold(held=not self.may_follow)
        before, self._history = self._history, record and record.history
        if record is not None:
            if follower.offered_replid and history_of(follower.offered_replid) != record.history:
                follower.drop()
            if record.history != before:
                follower.hurry_up()
        if self._confirmation.wanted:
            primary.update_state()

    def _apply(self, rule: CommitRule) -> None:
        before, self._rule = self._rule, rule
        guard = self._confirmation.guard
        guard.lease_until_ms = self._on_lease_clock(rule.lease_until_ms)
        guard.renew_from_ms = (
            guard.lease_until_ms - (rule.lease_until_ms - rule.renew_from_ms) + 2 * ROUNDING_MS
        )
        if rule.awaits_acks != before.awaits_acks:
            callbacks = self._replication.primary.replicas.on_ack
            (callbacks.append if rule.awaits_acks else callbacks.remove)(self._on_ack)
        if rule.without_lease() == before.without_lease():
            self._confirmation.release_due()
        else:
            self._confirmation.set_rule(rule)

    def _on_lease_clock(self, core_ms: int) -> int:
        """Converts a time, rounding down. It tries again if the process was preempted between the clocks."""
        while True:
            before_ms, now_ms = lease_clock_ms(), self._now_ms()
            if lease_clock_ms() - before_ms < ROUNDING_MS:
                return before_ms + core_ms - now_ms - ROUNDING_MS

    def _member_of(self, link: Replica) -> str:
        """The id of our replica at the other end of a link, or "". Redis sends only its address."""
        node_id, address = link.node_id.decode("latin-1"), link.address.decode("latin-1")
        for member in self._core.state.me.replicas:
            has_address = address in (member.ip, member.hostname) and link.port in (
                member.port,
                member.port_of(second=True),
            )
            if member.node_id == node_id if node_id else has_address:
                return member.node_id
        return ""

    def _adopt_mode(self) -> None:
        """A replica that enters the record counts as a synced copy, and may take over."""
        if would_weaken_shard(self._config):
            self._log.warning("This node has joined a durable shard. Setting cache to no.")
            try:
                self._config.set_many(with_implied([(b"cache", b"no")]), is_loading=False)
            except CommandError as refused:
                self._log.warning(refused.text.decode())

    def adopt_minimum(self, copies: int) -> None:
        """Raises our directives to the minimum of the shard that we now lead."""
        count, policy = max(copies - 1, 1), "refuse" if copies > 1 else "shrink"
        values = {
            directives.MIN_REPLICAS_TO_ACKNOWLEDGE.name: str(count),
            directives.MIN_REPLICAS_POLICY.name: policy,
        }
        self._log.warning(
            "The shard's record needs more copies of a write than this node's configuration. "
            f"Setting min-replicas-to-acknowledge to {count} and min-replicas-policy to {policy}."
        )
        self._config.set_many(
            [(name.encode(), text.encode()) for name, text in values.items()], is_loading=False
        )
