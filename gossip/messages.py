"""What nodes say to each other on the cluster bus, as plain values.

Every message carries a `Header` (who speaks, its epochs, its slots) and a body. The byte layout is not known
here; `gossip.wire` alone turns a `Message` into a frame and back. Node ids are 40-character lower-case hex
strings, epochs and offsets unsigned 64-bit integers, times on the wire whole seconds.

Source: the Redis cluster specification, "Cluster bus" and "Nodes handshake".
"""

from enum import IntEnum
from typing import NamedTuple

from gossip.records import NO_DATA, DataPosition, Register, ShardRecord
from gossip.slots import SlotSet
from gossip.voters import Proposal, VoterSet

NodeId = str


class MessageType(IntEnum):
    """The type field of a frame's header."""

    PING = 0
    PONG = 1
    MEET = 2
    FAIL = 3
    PUBLISH = 4
    FAILOVER_AUTH_REQUEST = 5
    FAILOVER_AUTH_ACK = 6
    UPDATE = 7
    MFSTART = 8
    MODULE = 9
    PUBLISHSHARD = 10


class NodeFlag:
    """A node's role and health, as stored in headers, gossip entries and nodes.conf.

    Plain integers, because enum flags take ten times as long to combine and a heartbeat is full of them.
    """

    PRIMARY = 1
    REPLICA = 2
    PFAIL = 4
    FAIL = 8
    MYSELF = 16
    HANDSHAKE = 32
    NOADDR = 64
    MEET = 128
    MIGRATE_TO = 256
    NOFAILOVER = 512
    EXTENSIONS_SUPPORTED = 1024
    LIGHT_PUBLISH_SUPPORTED = 2048
    LIGHT_MODULE_SUPPORTED = 4096


class MessageFlag:
    """The first byte of the header's message flags."""

    PAUSED = 1  # the sender, a primary, has paused writes for a manual failover
    FORCE_ACK = 2  # vote although the primary is not in FAIL (manual failover)
    EXT_DATA = 4  # extensions follow the gossip section
    SEARCHES = 8  # Shoal's: the sender takes part in `gossip.bus.silence`
    KEEPS_RECORDS = 16  # Shoal's: the sender supports `gossip.durable`


class Header(NamedTuple):
    """What every frame says of its sender.

    `replica_of` is "" for a primary. `ip` is "" when the receiver should use the address it sees. `state_ok`
    is the sender's cluster_state. `slots` and `config_epoch` are those of the sender's shard (a replica
    repeats its primary's). `is_durable` says that the sender is no cache. `run` identifies the
    sender's process (0: not sent), see `gossip.bus.duplicate_ids`. For `unproven` and `doubts`, see
    `gossip.elections.succession`; for `lineage` (0: not sent), `gossip.elections.failover`. `voters_tag` is
    `VoterSet.tag`, or 0 from a server that does not support named voters.
    """

    sender: NodeId
    flags: int
    current_epoch: int
    config_epoch: int
    offset: int
    slots: SlotSet
    replica_of: NodeId = ""
    ip: str = ""
    port: int = 0
    bus_port: int = 0
    plain_port: int = 0
    state_ok: bool = True
    message_flags: int = 0
    is_durable: bool = False
    run: int = 0
    unproven: bool = False
    doubts: bool = False
    lineage: int = 0
    voters_tag: int = 0


class GossipEntry(NamedTuple):
    """What the sender knows of one other node; times are Unix seconds, 0 when there is none."""

    node: NodeId
    ping_sent_s: int
    pong_received_s: int
    ip: str
    port: int
    bus_port: int
    flags: int
    plain_port: int = 0


class ForgottenNode(NamedTuple):
    """A node that the sender was told to forget, and the seconds left on that ban."""

    node: NodeId
    ttl_s: int


class Dialect:
    """Which extensions a node understands: those of its own level and of all levels before it.

    Plain integers, as in `NodeFlag`.
    """

    NONE = 0
    REDIS_7_0 = 1  # host names
    REDIS_7_2 = 2  # human node names, forgotten nodes, shard ids; also Redis 8 and Valkey 7.2
    VALKEY_8 = 3  # client addresses
    VALKEY_9 = 4  # client ports, availability zones


class Extensions(NamedTuple):
    """Optional fields after the gossip section; None means that the sender omitted the field.

    Redis nodes authenticate to each other with `secret`. `passed_over` keeps the (type, payload) of unknown
    or malformed extensions.
    """

    hostname: str | None = None
    human_nodename: str | None = None
    shard_id: str | None = None
    forgotten: tuple[ForgottenNode, ...] = ()
    client_ipv4: str | None = None
    client_ipv6: str | None = None
    client_port: int | None = None
    client_tls_port: int | None = None
    availability_zone: str | None = None
    secret: str | None = None
    passed_over: tuple[tuple[int, bytes], ...] = ()
    voters: VoterSet | None = None


class Ping(NamedTuple):
    """PING, PONG or MEET: a heartbeat with gossip about some other nodes."""

    header: Header
    type: MessageType
    gossip: tuple[GossipEntry, ...] = ()
    extensions: Extensions = Extensions()


class Fail(NamedTuple):
    """FAIL: announces that a majority of voters cannot reach `node`."""

    header: Header
    node: NodeId


class Update(NamedTuple):
    """The receiver's view of `node` is out of date: it owns `slots` as of `config_epoch`."""

    header: Header
    node: NodeId
    config_epoch: int
    slots: SlotSet


class AuthRequest(NamedTuple):
    """A replica asks every voter for its vote in `header.current_epoch`."""

    header: Header


class AuthAck(NamedTuple):
    """The sender's vote in `header.current_epoch`."""

    header: Header


class ManualFailoverStart(NamedTuple):
    """A replica asks its primary to pause writes so that it can take over without loss."""

    header: Header


class Publish(NamedTuple):
    """A pub/sub message for the clients of every node (`sharded`: of the channel's shard only).

    `header` is None when it came as Valkey's light message, which names no sender.
    """

    header: Header | None
    channel: bytes
    payload: bytes
    sharded: bool = False


NOTES = int.from_bytes(b"ShoalCat")
PROXY_NOTES = int.from_bytes(b"ShoalSrv")
SCRIPT_NOTES = int.from_bytes(b"ShoalLua")
SUBSCRIBER_NOTES = int.from_bytes(b"ShoalSub")
DISK_NOTES = int.from_bytes(b"ShoalDsk")
SETTINGS_NOTES = int.from_bytes(b"ShoalSet")
COMMIT_NOTES = int.from_bytes(b"ShoalTxn")
NOTE_TOPICS = (NOTES, PROXY_NOTES, SCRIPT_NOTES, SUBSCRIBER_NOTES, DISK_NOTES, SETTINGS_NOTES, COMMIT_NOTES)
"""The module IDs of `Core.send_note`. Releases that do not know an ID ignore its notes."""
SEARCH_REQUESTS = int.from_bytes(b"ShoalSil")
"""The module ID of a request to search for the node whose ID is the payload (`gossip.bus.silence`)."""
REQUIRED_OFFSETS = int.from_bytes(b"ShoalLag")
"""The module ID of a primary's ID, run ID and required offset, as three words (`gossip.elections.lag`)."""


class Module(NamedTuple):
    """A module's message. Only those with the IDs above are delivered."""

    header: Header | None
    module_id: int
    type: int
    payload: bytes


class VoterStep(IntEnum):
    """STATE only reports the sender's voter set. The others belong to `gossip.voting.voter_change`."""

    STATE = 0
    PREPARE = 1
    ACCEPT = 2
    COLLECT = 3
    INSTALL = 4
    RELEASE = 5


class MemberView(NamedTuple):
    """A member's claim, as the sender knows it."""

    entry: GossipEntry
    config_epoch: int
    slots: SlotSet


class VoterMessage(NamedTuple):
    """A request about the voter set, or the reply to one. `voter_set` is the sender's.

    A reply to PREPARE or ACCEPT has the promised `ballot`, the accepted `proposal`, and a checksum of the
    sender's `members`. The shards' `registers` travel with the `view`, from the old voters to the new ones.
    """

    header: Header
    step: VoterStep
    voter_set: VoterSet
    is_reply: bool = False
    ballot: int = 0
    proposal: Proposal | None = None
    members: int = 0
    view: tuple[MemberView, ...] = ()
    registers: tuple[Register, ...] = ()


class RecordStep(IntEnum):
    """STATUS and HAND_BACK stay in the sender's shard, MOVE goes to another, the rest to the voters."""

    STATUS = 0
    INQUIRE = 1  # has the voter lost the recorded primary too?
    LEASE = 2
    PREPARE = 3
    ACCEPT = 4
    MOVE = 5  # see `gossip.durable.moves`
    HAND_BACK = 6  # see `gossip.durable.stand_in`


class NodeStatus(NamedTuple):
    """What a node tells its shard about itself. The defaults describe a node that is not in the shard."""

    copy_id: int = 0
    position: DataPosition = NO_DATA
    is_usable: bool = True
    has_whole_files: bool = False
    is_willing: bool = False  # to be elected
    is_leader: bool = False
    is_yielding: bool = False
    has_lost_primary: bool = False
    is_following: bool = False  # so its position may still grow


class RecordMessage(NamedTuple):
    """A request about a shard's record, or the reply, which repeats its `number`: a ballot, time or epoch.

    `record` is the latest that the sender knows to be chosen; in ACCEPT, the proposal; in a voter's reply,
    what it has accepted. The fields from `agrees` on are a voter's. `lease_ms` is what is left of its last
    lease, and `view` has the claims that the requester lacks.
    """

    header: Header
    step: RecordStep
    shard: str
    is_reply: bool = False
    number: int = 0
    record: ShardRecord | None = None
    status: NodeStatus = NodeStatus()
    agrees: bool = False
    promised: int = 0
    lease_ms: int = 0
    view: tuple[MemberView, ...] = ()


Message = (
    Ping
    | Fail
    | Update
    | AuthRequest
    | AuthAck
    | ManualFailoverStart
    | Publish
    | Module
    | VoterMessage
    | RecordMessage
)

_TYPES: dict[type[Message], MessageType] = {
    Fail: MessageType.FAIL,
    Update: MessageType.UPDATE,
    AuthRequest: MessageType.FAILOVER_AUTH_REQUEST,
    AuthAck: MessageType.FAILOVER_AUTH_ACK,
    ManualFailoverStart: MessageType.MFSTART,
    Module: MessageType.MODULE,
    VoterMessage: MessageType.MODULE,
    RecordMessage: MessageType.MODULE,
}


def type_of(message: Message) -> MessageType:
    """The type field of the message's frame."""
    if isinstance(message, Ping):
        return message.type
    if isinstance(message, Publish):
        return MessageType.PUBLISHSHARD if message.sharded else MessageType.PUBLISH
    return _TYPES[type(message)]
