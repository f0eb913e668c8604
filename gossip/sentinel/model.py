"""What a sentinel knows: primaries, their replicas, and the other sentinels that watch them.

An *instance* is one of these as seen from here. Its liveness is tracked on its *link*, the connection to its
address. A sentinel that shares many primaries with us has one link, and one instance under each primary.

The terms on the wire and in files (master, slave, run id) are Redis's, since clients and scripts read them.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, IntFlag
from random import Random
from typing import ClassVar

from gossip.sentinel.settings import MasterSettings, Periods

type LinkId = int
type RunId = str

NOBODY: RunId = ""


@dataclass(frozen=True, slots=True)
class Address:
    """An instance's address. We connect to `ip`. `hostname` is the name that it was resolved from, or ""."""

    ip: str
    port: int
    hostname: str = field(default="", compare=False)

    def __str__(self) -> str:
        return f"[{self.ip}]:{self.port}" if ":" in self.ip else f"{self.ip}:{self.port}"


class Role(Enum):
    """An instance's role, as INFO and events name it."""

    MASTER = "master"
    REPLICA = "slave"
    SENTINEL = "sentinel"


@dataclass(eq=False, slots=True)
class InstanceLink:
    """The connection to one address. Times are 0 for what has not happened.

    `silent_ms` is when we started waiting for a PING's answer or for a connection; 0 while not waiting.
    `dead`: the address used to answer, and now refuses connections.
    """

    id: LinkId
    address: Address
    to_sentinel: bool
    created_ms: int
    silent_ms: int
    users: list[Instance] = field(default_factory=list)
    is_open: bool = False
    is_opening: bool = False
    opened_ms: int = 0
    retry_ms: int = 0
    refused_ms: int = 0  # the first refusal since the last connection
    failures: int = 0  # consecutive failed connection attempts
    dead: bool = False
    ping_pending: bool = False
    ping_ms: int = 0
    answered_ms: int = 0  # the last answer of any kind
    ok_ms: int = 0  # the last answer from an instance that serves, or soon will
    complaint: str = ""  # the answer from an instance that does not serve
    info_pending: bool = False
    info_ms: int = 0  # when we last asked for INFO
    hello_ms: int = 0  # when we last published a hello


@dataclass(eq=False, slots=True)
class Instance:
    """A monitored server or sentinel. `sdown_ms` is when it entered SDOWN; 0 while it is up."""

    role: ClassVar[Role]

    name: str  # a primary's name, a replica's `ip:port`, or a sentinel's run id
    master_name: str
    address: Address
    link: InstanceLink
    run_id: RunId = ""
    sdown_ms: int = 0
    # From its INFO; sentinels are not asked for INFO.
    info_ms: int = 0
    role_reported: Role = Role.MASTER
    role_reported_ms: int = 0

    @property
    def is_down(self) -> bool:
        return self.sdown_ms != 0


class Reconfiguration(Enum):
    """A replica's progress towards the new primary; the values appear in events and flags."""

    NONE = ""
    SENT = "reconf_sent"
    IN_PROGRESS = "reconf_inprog"
    DONE = "reconf_done"


@dataclass(eq=False, slots=True)
class Replica(Instance):
    role: ClassVar[Role] = Role.REPLICA

    master_address: Address | None = None  # the primary that it reports
    link_up: bool = False
    link_down_ms: int = 0  # how long its link to its primary had been down at the last INFO
    synced_run_id: str | None = None  # its latest run that is known to have had that link
    priority: int = 100
    offset: int = 0
    announced: bool = True
    reconfiguration: Reconfiguration = Reconfiguration.NONE
    ordered_ms: int = 0  # when we last sent it REPLICAOF
    strayed_ms: int = 0  # since when it has followed the wrong primary, or none
    was_master: bool = False  # until it is seen to follow its successor


@dataclass(eq=False, slots=True)
class Peer(Instance):
    """Another sentinel that monitors the same primary. `says_down` is its view of the primary as of
    `says_down_ms`; `leader` and `leader_epoch` record its vote.
    """

    role: ClassVar[Role] = Role.SENTINEL

    hello_ms: int = 0
    config_epoch: int = 0  # from its last hello
    contradicts: bool = False  # it has another address for the primary under the same config epoch
    says_down: bool = False
    says_down_ms: int = 0
    leader: RunId = NOBODY
    leader_epoch: int = 0
    answered_epoch: int = 0  # the last epoch in which it answered our vote request


class SimulatedFailure(IntFlag):
    """The failures that SENTINEL SIMULATE-FAILURE can inject."""

    CRASH_AFTER_ELECTION = 1
    CRASH_AFTER_PROMOTION = 2


NO_FAILURE = SimulatedFailure(0)


class FailoverStep(Enum):
    """The steps of a failover; the values appear in SENTINEL MASTER and in events."""

    WAIT_START = "wait_start"
    SELECT_SLAVE = "select_slave"
    SEND_SLAVEOF_NOONE = "send_slaveof_noone"
    WAIT_PROMOTION = "wait_promotion"
    RECONF_SLAVES = "reconf_slaves"


@dataclass(eq=False, slots=True)
class Failover:
    """A failover that we lead, or want to lead. `changed_ms` is when its current step started."""

    epoch: int
    started_ms: int
    changed_ms: int
    ordered: bool  # by an operator
    step: FailoverStep = FailoverStep.WAIT_START
    promoted: Replica | None = None
    handing_over: bool = False  # the old primary was sent FAILOVER, for an orderly hand-over
    is_refused: bool = False  # the primary has answered FAILOVER with an error


@dataclass(eq=False, slots=True)
class Master(Instance):
    """A named primary: whichever server currently has that role."""

    role: ClassVar[Role] = Role.MASTER

    settings: MasterSettings = field(default_factory=MasterSettings)
    replicas: dict[Address, Replica] = field(default_factory=dict)
    peers: dict[RunId, Peer] = field(default_factory=dict)
    config_epoch: int = 0
    follows: Address | None = None  # its own primary, while it reports itself a replica
    leader: RunId = NOBODY  # whom we voted for
    leader_epoch: int = 0
    led_epoch: int = 0  # the last epoch in which we led a failover
    odown_ms: int = 0
    failover: Failover | None = None
    not_before_ms: int = 0  # no new attempt until then
    waits_for: RunId = NOBODY  # the leader whose failover we wait for
    rebooted_ms: int = 0  # when we noticed that it had restarted; 0 once it may count as up
    attempts: int = 0  # consecutive lost elections
    lacks_replica: bool = False  # the last failover found no suitable replica
    ask_ms: int = 0  # when to ask the other sentinels next
    asks: int = 0

    def instances(self) -> Iterator[Instance]:
        yield self
        yield from self.replicas.values()
        yield from self.peers.values()


@dataclass(eq=False, slots=True)
class SentinelState:
    """All that a sentinel knows. `gossip.sentinel.conf` writes the part that must survive a crash."""

    run_id: RunId
    current_epoch: int = 0
    masters: dict[str, Master] = field(default_factory=dict)
    links: dict[LinkId, InstanceLink] = field(default_factory=dict)
    next_link: int = 1
    simulated: SimulatedFailure = NO_FAILURE
    periods: Periods = field(default_factory=Periods)

    @classmethod
    def fresh(cls, rng: Random) -> SentinelState:
        return cls(f"{rng.getrandbits(160):040x}")

    def new_link(self, address: Address, now_ms: int, *, to_sentinel: bool = False) -> InstanceLink:
        link = InstanceLink(self.next_link, address, to_sentinel, now_ms, now_ms)
        self.next_link += 1
        self.links[link.id] = link
        return link
