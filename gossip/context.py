"""What all parts of the core share: the state, the time, and what has been decided so far.

Each input to the core sets `now_ms`. The core's parts then change the state and record what must follow:
effects, a save, a recheck of the cluster state. Nothing is executed meanwhile; `take` returns the batch in
the order that `gossip.effects` promises.

nodes.conf grows with the cluster, and so does the number of changes. Changes to our own shard, votes, and
whatever a peer relies on are written at once (`save`). News of other shards may wait (`save_news`): losing it
in a crash is the same as not having heard it yet. It waits the longer the larger the cluster is, and not
at all in a small one.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum
from itertools import chain
from random import Random

from gossip.effects import (
    Effect,
    Local,
    Log,
    LogLevel,
    Network,
    Persist,
    PersistEpochs,
    PersistSlots,
    RoutesChanged,
)
from gossip.member import Link, LinkId, Member, same_shard
from gossip.messages import MessageType, NodeId, Ping
from gossip.pacing import BusPacer
from gossip.records import ShardRecord
from gossip.settings import Host, Settings
from gossip.slots import SlotSet
from gossip.state import ClusterState
from gossip.timers import DeadlineHeap

SMALL_MEMBERS_MAX = 30
SAVE_MS_PER_MEMBER = 20
"""How long news waits for further news, for each member beyond SMALL_MEMBERS_MAX."""
SAVE_MS_MAX = 5_000
RESEND_MS = 100
RESEND_MS_PER_MEMBER = 3


class TimedTask(Enum):
    """The core's own timed tasks, besides the checks of individual members."""

    __hash__ = object.__hash__  # Enum's hash is a Python function, and the timers call it constantly

    ALIVE = "alive"  # detect that this process was paused
    HEARTBEAT = "heartbeat"
    CONNECT = "connect"
    INTRODUCE = "introduce"
    ANNOUNCE = "announce"
    VERDICT = "verdict"
    SILENCE = "silence"
    SAVE = "save"
    HEALTH = "health"
    QUORUM = "quorum"
    CONFIRM = "confirm"
    SLOTS = "slots"  # finish a batch of single-slot commands
    ELECTION = "election"
    VOTE = "vote"
    VOTERS = "voters"
    FIRST_VOTERS = "first voters"
    MANUAL_FAILOVER = "manual failover"
    REPLICA_MIGRATION = "replica migration"
    DISPUTE = "dispute"
    RECORD = "record"


@dataclass(slots=True)
class ManualFailoverState:
    """A manual failover in progress; see `gossip.elections.failover`.

    On the primary, `paused` and `replica` are set while it pauses writes. On the replica, `primary_offset` is
    the offset to catch up with, once known; `asked_ms` is when it last sent MFSTART; and `may_ask` lets it
    ask for votes although its primary is healthy. With `may_lose`, the operator accepts a loss of writes.
    """

    end_ms: int = 0
    paused: bool = False
    replica: Member | None = None
    primary_offset: int | None = None
    primary_lineage: int | None = None
    may_ask: bool = False
    may_lose: bool = False
    asked_ms: int = 0

    @property
    def active(self) -> bool:
        return self.end_ms != 0


@dataclass(repr=False, slots=True)
class Context:
    state: ClusterState
    settings: Settings
    host: Host
    rng: Random
    now_ms: int
    run: int
    ok: bool = False
    served_ms: int = 0  # when we were last a primary in state ok; 0: never. While ok, read it as now.
    manual: ManualFailoverState = field(default_factory=ManualFailoverState)
    withholds_until_ms: int = 0  # while a vote for ourselves, or from before our start, may count
    timers: DeadlineHeap[Member | TimedTask] = field(default_factory=DeadlineHeap)
    pace: BusPacer = field(default_factory=BusPacer)
    links: dict[LinkId, Link] = field(default_factory=dict)
    suspected: dict[NodeId, Member] = field(default_factory=dict)
    sent: Counter[MessageType] = field(default_factory=Counter)
    received: Counter[MessageType] = field(default_factory=Counter)
    local: list[Local] = field(default_factory=list)
    network: list[Network] = field(default_factory=list)
    greetings: dict[tuple[MessageType, int], Ping] = field(default_factory=dict)  # see `Sender.greet`
    gathers_until_ms: int = 0  # see `gossip.bus.introductions`
    routes_changed: bool = False
    save_wanted: bool = False
    fsync_wanted: bool = False
    epochs_changed: bool = False
    slots_changed: list[Iterable[int]] = field(default_factory=list)
    unsaved: bool = False  # whether there is news that nodes.conf lacks
    save_by_ms: int = 0
    version: int = 0  # see `Core.version`
    recheck_wanted: bool = True
    epoch_held: bool = (
        False  # freezes our config epoch: some of our slots may have a new owner with a greater one
    )

    capabilities: int = 0  # as message flags
    leads_epoch: int = 0  # of the record that this process has won
    is_learner: bool = False  # whether our shard's record does not vouch for our data
    is_taking_over: bool = False  # TAKEOVER has made us a primary, and the record has yet to say so
    decisions: Counter[str] = field(default_factory=Counter)  # how often each safety rule has applied

    me: Member = field(init=False)

    def __post_init__(self) -> None:
        self.me = self.state.me

    @property
    def is_large(self) -> bool:
        return len(self.state.members) > SMALL_MEMBERS_MAX

    @property
    def resend_ms(self) -> int:
        """How long a request waits for its answer. All shards may be asking the same few voters."""
        return max(len(self.state.members) * RESEND_MS_PER_MEMBER, RESEND_MS)

    @property
    def is_gathering(self) -> bool:
        return self.now_ms < self.gathers_until_ms

    @property
    def record(self) -> ShardRecord | None:
        """Our shard's record, if it is reserved or active."""
        record = self.state.records.get(self.me.shard_id)
        return record if record is not None and record.minimum else None

    @property
    def is_recorded(self) -> bool:
        """Whether our shard follows `gossip.durable`, and not Redis's elections."""
        return (record := self.record) is not None and record.is_active

    @property
    def has_slots_at_stake(self) -> bool:
        """Whether our shard has slots, or may have the keys of slots that are moving."""
        mine, record = self.state.my_primary, self.record
        return bool((mine and mine.slots) or (record and record.moves) or self.state.importing)

    @property
    def recorded_slots(self) -> SlotSet:
        """The slots whose keys here are kept or deleted as the record says (`gossip.durable.moves`)."""
        record = self.record
        return SlotSet() if record is None else record.barred | record.moving

    @property
    def is_leader(self) -> bool:
        """Whether this process is the primary that our shard's record names."""
        record, me = self.record, self.me
        return (
            record is not None
            and me.is_primary
            and (record.epoch, record.primary) == (self.leads_epoch, me.node_id)
        )

    @property
    def awaits_election(self) -> bool:
        """Whether we are a primary that may not act as one, because it has restarted or been replaced."""
        return self.me.is_primary and self.record is not None and not self.is_leader

    def vote_ends_ms(self, primary: Member) -> int:
        """Until when our last vote for a replica of this primary may count; 0 if there is none."""
        if not primary.voted_ms or primary.voted_epoch < primary.config_epoch:
            return 0
        return primary.voted_ms + self.settings.vote_ms

    def may_have_replaced(self, primary: Member) -> bool:
        """Whether a vote of ours may have elected a successor that this primary does not know of."""
        return self.now_ms < self.vote_ends_ms(primary)

    def withholds_confirmation(self, member: Member) -> bool:
        """Whether we must not confirm this member, should it be back (`gossip.fencing.confirmation`)."""
        return member.failed and (self.now_ms < self.withholds_until_ms or self.may_have_replaced(member))

    def await_pong(self, member: Member) -> None:
        """Start the wait for a member's PONG, unless it has started; the detector checks on it halfway."""
        member.ping_sent_ms = member.ping_sent_ms or self.now_ms
        self.timers.by(member, self.now_ms + self.settings.node_timeout_ms // 2 + 1)

    def save(self, *, fsync: bool = False) -> None:
        self.save_wanted = True
        self.fsync_wanted |= fsync
        self.version += 1

    def save_news(self, about: Member, *, fsync: bool = False) -> None:
        """Request a save that may wait, unless it concerns our shard."""
        wait_ms = (len(self.state.members) - SMALL_MEMBERS_MAX) * SAVE_MS_PER_MEMBER
        if wait_ms <= 0 or same_shard(about, self.me):
            self.save(fsync=fsync)
            return
        self.pace.note(about, self.now_ms)
        if not self.unsaved:
            self.unsaved, self.save_by_ms = True, self.now_ms + SAVE_MS_MAX
        self.fsync_wanted |= fsync
        self.version += 1
        self.timers.at(TimedTask.SAVE, min(self.now_ms + wait_ms, self.save_by_ms))

    def save_late(self) -> None:
        """Save the news that has waited. No message depends on it, so the sync may follow later."""
        self.fsync_wanted &= self.save_wanted or bool(self.slots_changed)
        self.save_wanted = True

    def save_slots(self, slots: Iterable[int]) -> None:
        """Request a save when only these slots' owners or migration peers have changed."""
        self.slots_changed.append(slots)
        self.version += 1

    def save_epochs(self) -> None:
        """Request a synced save when only the current epoch or that of our last vote has changed."""
        self.epochs_changed = True
        self.version += 1

    def recheck(self) -> None:
        """Routes and the cluster's state may have changed."""
        self.recheck_wanted = True
        self.routes_changed = True
        self.version += 1

    def log(self, level: LogLevel, text: str) -> None:
        self.local.append(Log(level, text))

    def take(self) -> list[Effect]:
        batch: list[Effect] = [*self.local]
        if self.routes_changed:
            batch.append(RoutesChanged())
        # A slot's line may name a node or a role that is still unsaved.
        if self.save_wanted or (self.slots_changed and self.unsaved):
            batch.append(Persist(self.fsync_wanted))
            self.save_wanted = self.fsync_wanted = self.unsaved = False
            self.timers.cancel(TimedTask.SAVE)
        elif self.slots_changed:
            batch.append(PersistSlots(tuple(chain.from_iterable(self.slots_changed))))
        if self.epochs_changed:
            batch.append(PersistEpochs())
        batch += self.network
        self.local, self.network, self.slots_changed = [], [], []
        self.routes_changed = self.epochs_changed = False
        self.greetings.clear()
        return batch
