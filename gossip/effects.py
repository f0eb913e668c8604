"""What the core wants done: the values `Core.drain()` returns, to be carried out in order.

A batch is ordered so that its parts are safe to interrupt anywhere:

    1. local     Log, FollowPrimary, BecomePrimary, SlotsLost, OldKeysFound, PauseWrites, ResumeWrites,
                 FlushAll, Deliver, DeliverNote, StartHistory, AdoptMinimum, CommitRuleChanged, RequestAcks
    2. routing   RoutesChanged (at most one)
    3. disk      Persist or PersistSlots (at most one), PersistEpochs (at most one)
    4. network   OpenLink, CloseLink, Send

Local effects come first and need no waiting: their restrictions apply before anything else happens, and
what they permit depends on no other node. Persist comes before the network, so a vote or a claim is never
sent before it would survive a crash. A message sent on many links is the same object in each Send, so it
is encoded only once.
"""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from gossip.member import LinkId
from gossip.messages import NOTES, Message, NodeId
from gossip.slots import SlotSet


class LogLevel(Enum):
    DEBUG = "debug"
    VERBOSE = "verbose"
    NOTICE = "notice"
    WARNING = "warning"


class Persist(NamedTuple):
    """Write the core's state to nodes.conf atomically, before any later effect.

    With `fsync`, the write must survive a machine crash; otherwise the adapter syncs it soon after.
    """

    fsync: bool


class PersistSlots(NamedTuple):
    """Save the owners and migration peers of these slots only.

    The change must survive a killed process: write it before any later effect, and sync it soon after.
    """

    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class PersistEpochs:
    """Write the current epoch and that of the last vote, and sync nodes.conf, before any later effect."""


class Send(NamedTuple):
    """Queue a message on a link that is open."""

    link: LinkId
    message: Message


class OpenLink(NamedTuple):
    """Connect to a bus port; report `link_opened` or `link_failed`. `node_id` is for the log.

    A probe asks only whether the machine answers, so it counts as open without TLS. Nothing is sent on it.
    """

    link: LinkId
    node_id: NodeId
    ip: str
    bus_port: int
    is_probe: bool = False


class CloseLink(NamedTuple):
    """Close a link or stop connecting; the core has forgotten it and wants no report of its end."""

    link: LinkId


class FollowPrimary(NamedTuple):
    """Replicate from this node: it is our new primary, or our primary at a new address.

    `data_age_ms` is how long ago our data was last complete for the shard; None if we hold no data of this
    shard, or its age is unknown. We may stand for election with that data until the new primary's arrives.
    """

    node_id: NodeId
    host: str
    port: int
    data_age_ms: int | None = None


@dataclass(frozen=True, slots=True)
class BecomePrimary:
    """Become a primary: stop replicating, and keep the data.

    `expects_replicas`: the failover was planned, and other nodes of the shard are about to follow us.
    """

    expects_replicas: bool = False


@dataclass(frozen=True, slots=True)
class RoutesChanged:
    """Slot owners, roles, health or the cluster state changed: rebuild routing from the core's state."""


class SlotsLost(NamedTuple):
    """Delete the local keys of these slots, because other nodes own them and have their keys."""

    slots: SlotSet


class OldKeysFound(NamedTuple):
    """Our files had keys of slots that moved away since: delete the keys that the owners still have."""

    slots: SlotSet


class PauseWrites(NamedTuple):
    """One of our replicas is taking over manually: pause client writes until `until_ms` or `ResumeWrites`.

    In a shard with a record, pause reads too.
    """

    until_ms: int


@dataclass(frozen=True, slots=True)
class ResumeWrites:
    """Resume writes: the manual failover has succeeded or failed."""


@dataclass(frozen=True, slots=True)
class FlushAll:
    """CLUSTER RESET of a replica: its data belonged to its primary, empty the database."""


@dataclass(frozen=True, slots=True)
class StartHistory:
    """This primary was elected again: continue under a new replication id, and disconnect the replicas."""


class AdoptMinimum(NamedTuple):
    """Change the settings so that `minimum_copies` is that of the shard that we now lead."""

    copies: int


@dataclass(frozen=True, slots=True)
class CommitRuleChanged:
    """Apply `Core.commit_rule`."""


@dataclass(frozen=True, slots=True)
class RequestAcks:
    """Ask the replicas to acknowledge their offsets."""


class Deliver(NamedTuple):
    """A message published on another node, for our subscribers."""

    channel: bytes
    payload: bytes
    sharded: bool


class DeliverNote(NamedTuple):
    """What another node has sent with `Core.send_note`."""

    sender: NodeId
    payload: bytes
    topic: int = NOTES


class Log(NamedTuple):
    level: LogLevel
    text: str


Local = (
    Log
    | FollowPrimary
    | BecomePrimary
    | SlotsLost
    | OldKeysFound
    | PauseWrites
    | ResumeWrites
    | FlushAll
    | Deliver
    | DeliverNote
    | StartHistory
    | AdoptMinimum
    | CommitRuleChanged
    | RequestAcks
)
Network = OpenLink | CloseLink | Send
Effect = Local | RoutesChanged | Persist | PersistSlots | PersistEpochs | Network
