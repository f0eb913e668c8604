"""A scenario whose shards keep records, in the simulator of `gossip.testing.durable`.

Such a shard is available while it confirms writes, so each has a client. Without writes, a primary would
neither notice a late replica nor hold a lease. To keep large clusters fast, a client rests soon after the
last change in its shard, and only repeats a write that has failed.

A running cluster's records are put into the nodes' files. Other shards create theirs, as real ones do.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from ctl.simulate.execute.cluster import SimulatedCluster
from ctl.simulate.plan.report import Cause, RecoveryBlocker, ShardState, election_blocker
from ctl.simulate.plan.scenario import Scenario
from ctl.snapshot import Member
from gossip.conf_format import NodesConf
from gossip.durable.keeper import LEASE_MS
from gossip.records import Register, SavedPosition, ShardRecord
from gossip.testing.cluster import Life
from gossip.testing.durable.cluster import ReplicatingCluster
from gossip.testing.durable.ledger import Ledger, Operation
from gossip.testing.durable.process import DurableLife
from gossip.testing.durable.storage import Data, FileVersion

WRITE_EVERY_MS = 50
RETRY_EVERY_MS = 2_000
BUSY_MS = 2 * LEASE_MS
"""How long a client writes after a change. A primary that has lost the voters still has its lease."""
PATIENCE_LATENCIES = 4
"""A write that takes longer than this many latencies, more than any round trip, begins a gap."""
NEVER_MS = 10**12
EARLIER_COPY = 1


@dataclass(slots=True)
class _Client:
    """`waits_since_ms` is the time of its first attempt after the last confirmed one."""

    situation: tuple[object, ...] = ()
    busy_until_ms: int = 0
    written_ms: int = 0
    waits_since_ms: int | None = None
    is_stalled: bool = False


class _Replies(Ledger):
    def __init__(self, on_reply: Callable[[Operation], None]) -> None:
        super().__init__()
        self._on_reply = on_reply

    def reply(self, operation: Operation, *, is_recorded: bool) -> None:
        super().reply(operation, is_recorded=is_recorded)
        self._on_reply(operation)


class RecordedCluster(SimulatedCluster, ReplicatingCluster):
    """Each shard's client writes to its first slot."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self.ledger = _Replies(self._confirmed)
        self._clients = {
            _first_slot(member): _Client() for member in scenario.inspection.snapshot.slot_owners
        }
        self._patience_ms = PATIENCE_LATENCIES * scenario.question.latency_ms
        self._records: dict[str, ShardRecord] = {}
        for primary, in_sync, minimum in scenario.records:
            shard, epoch = primary.node_id, primary.line.config_epoch
            record = ShardRecord(shard, 1, epoch, shard, self.new_history(), minimum=minimum)
            self._records[shard] = record.with_copies(dict.fromkeys(in_sync, EARLIER_COPY))
        for member, machine in zip(scenario.members, self.machines, strict=True):
            if member in scenario.behind:
                machine.full_sync_ms = NEVER_MS
            elif own := self._record_of(member):
                position = SavedPosition(own.shard, own.epoch, own.history, 0)
                machine.versions = [FileVersion(Data(), own.history, position)]

    def _record_of(self, member: Member) -> ShardRecord | None:
        return self._records.get(member.line.primary_id or member.node_id)

    def _own_conf(self, member: Member, common: NodesConf) -> NodesConf:
        conf = common
        if record := self._record_of(member):
            conf = replace(
                conf, shard_records=(record,), whole="" if member in self._scenario.behind else "always"
            )
        if self._records and member.node_id in common.voter_set.current:
            conf = replace(conf, registers=tuple(Register(at, 1, each) for at, each in self._records.items()))
        return conf

    def is_ready(self) -> bool:
        """Also waits until the records list the replicas."""
        for primary in self._scenario.inspection.snapshot.slot_owners:
            core = self.core(self._number_of[primary])
            replicas = self._scenario.current_replicas(primary)
            is_due = core.settings.minimum_copies and len(replicas) >= core.settings.must_acknowledge
            if (is_due or primary.node_id in self._records) and not all(
                self.core(self._number_of[each]).is_in_sync for each in (primary, *replicas)
            ):
                return False
        return super().is_ready()

    def inject(self) -> None:
        """The fault hits busy shards, whose primaries hold leases."""
        self.standings()
        self.advance(self._patience_ms)
        super().inject()

    # Clients

    def _standing(self, first: Member, primaries: list[Life], replicas: list[Life]) -> ShardState:
        if not any((record := life.core.record) and record.is_active for life in (*primaries, *replicas)):
            return super()._standing(first, primaries, replicas)
        slot, primary = _first_slot(first), self._leading(primaries)
        client = self._clients[slot]
        if primary is None or not primary.core.ok:
            client.situation, client.is_stalled = (), True
            client.waits_since_ms = client.waits_since_ms or self.agenda.now_ms
            standing = super()._standing(first, primaries, replicas)
            return replace(standing, wait=self._wait([*primaries, *replicas]))
        self._write(client, self.lives[primary.node.number], slot)
        current = sum(self._member_of(life) not in self._scenario.behind for life in replicas)
        needed, cause, since_ms = primary.core.commit_rule.needed, None, None
        if client.is_stalled and client.waits_since_ms is not None:
            cause = self._cause(primary, is_short=current < needed)
            since_ms = client.waits_since_ms - self.agenda.now_ms + self.since_fault_ms
        name = self._member_of(primary).name
        return ShardState(cause, name, current, current, needed, has_record=True, since_ms=since_ms)

    def _write(self, client: _Client, life: DurableLife, slot: int) -> None:
        now_ms, rule = self.agenda.now_ms, life.core.commit_rule
        situation = (life, self.away, rule.awaited, rule.in_sync, rule.needed, len(life.host.acks))
        if situation != client.situation:
            client.situation, client.busy_until_ms, client.written_ms = situation, now_ms + BUSY_MS, 0
        is_busy = now_ms < client.busy_until_ms
        if client.waits_since_ms is not None:
            client.is_stalled |= now_ms > client.waits_since_ms + self._patience_ms
        elif not is_busy:
            return
        if now_ms >= client.written_ms + (WRITE_EVERY_MS if is_busy else RETRY_EVERY_MS):
            client.written_ms, client.waits_since_ms = now_ms, client.waits_since_ms or now_ms
            life.serve([], slot)

    def _confirmed(self, write: Operation) -> None:
        client = self._clients[write.slot]
        if self._scenario.members[write.node - 1] not in self.away:
            self.changed |= client.is_stalled
            client.is_stalled, client.waits_since_ms = False, None

    def _cause(self, primary: Life, *, is_short: bool) -> Cause:
        """Why a primary that says cluster_state:ok confirms no writes."""
        snapshot = self._scenario.inspection.snapshot
        if not snapshot.is_majority(each.node_id for each in snapshot.voters if each not in self.away):
            return "minority"
        if not primary.core.leads:
            return "rejoining"
        return "unconfirmed" if is_short else "late-replica"

    def _wait(self, lives: list[Life]) -> RecoveryBlocker | None:
        """If none of these nodes stands for election: the reason of the one with the most data."""
        if not (lives and all(life.core.election_wait for life in lives)):
            return None
        best = max(lives, key=lambda life: (life.core.is_in_sync, life.core.data_position()))
        assert best.core.election_wait is not None
        return election_blocker(self._member_of(best).name, *best.core.election_wait)

    def accepts_writes(self, member: Member) -> bool:
        """A primary with a record confirms nothing without the voters."""
        life = self[self._number_of[member]].life
        return life is not None and life.core.commit_rule.in_sync is None and super().accepts_writes(member)

    def all_have_noticed(self) -> bool:
        """The clients too: each rests, or has found its shard unavailable."""
        now_ms = self.agenda.now_ms
        is_open = any(
            not each.is_stalled and (each.waits_since_ms is not None or now_ms < each.busy_until_ms)
            for each in self._clients.values()
        )
        return not is_open and super().all_have_noticed()


def _first_slot(primary: Member) -> int:
    return primary.line.slots.ranges()[0][0]
