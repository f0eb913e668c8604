"""The byte layout of the cluster bus: `encode` and `decode` a message, and cut a stream into frames.

All integers are big endian. A frame has one of two shapes, distinguished by the top bit of its type:

    full header, 2256 bytes:  "RCmb" · length · version · port · type · gossip count · current epoch ·
                              config epoch · offset · sender · slots · replica of · ip · extension count ·
                              is durable · 15 unused · run · 1 unused · unproven · doubts · lineage ·
                              plain port · bus port · flags · state · message flags · voters tag
    light header, 16 bytes:   "RCmb" · length · version · 2 reserved · type · 2 reserved

What follows the full header depends on the type:

    PING PONG MEET        gossip entries of 104 bytes each, then extensions: length (multiple of 8, itself
                          included) · type · 2 reserved · payload padded with zeros
    FAIL                  node id
    UPDATE                config epoch · node id · slots
    PUBLISH PUBLISHSHARD  channel length · payload length · channel · payload
    MODULE                module id · payload length · type · payload
    AUTH and MFSTART      nothing

The fields from is durable to lineage, and the voters tag, are our additions, in bytes that Redis reserves
and zeroes. A `VoterMessage` is a MODULE frame with the id "ShoalVot", its step as the type, and this payload:

    is reply · ballot · proposal's ballot · members · voter set, as NUL-terminated text ·
    the proposal and a space before each register, likewise ·
    for each member of the view: gossip entry · 40 unused · config epoch · range count · slot ranges

A `RecordMessage` has the id "ShoalRec", and this payload:

    shard · is reply · number · agrees · promised · lease · the fields of the status · record, as text · view

Only PUBLISH, PUBLISHSHARD and MODULE have a light form (Valkey); a light message names no sender. A real node
reads and writes published messages in compiled code: see node/cluster/frames.pxd.

An extension's type means one thing to Redis and another to Valkey:

    type   Redis                     Valkey, and Shoal
    0      host name                 host name
    1      human node name           human node name
    2      forgotten node            forgotten node
    3      shard id                  shard id
    4      secret of Redis nodes     IPv4 address for clients
    5                                IPv6 address for clients
    6, 7                             port for clients, TLS port for clients: 2 bytes each
    8                                availability zone
    0x5356                           Shoal only: the voter set, while voters are named

The sender's flags in the same frame decide which applies: a node that understands light messages sets 2048
there, and speaks Valkey's dialect. Valkey has had both since 8.0, Redis has neither. The same holds for what
we send: see `gossip.messages.Dialect`. Redis nodes authenticate to each other with the secret, and agree on
the smallest one they have heard of. Each hears it directly from all the others, so we never need to forward
it. We use it to move slots between Redis nodes and ours (`node.slot_migration`).

Input from a peer is not trusted. Anything malformed is a `WireError`, which drops the link, and text is
limited to characters that cannot break a line of nodes.conf. A newer peer's additions do not drop the link:
we skip a frame of an unknown type, as Redis does, and also an unknown or malformed extension.

Source: the Redis cluster specification, "Cluster bus"; the frames in tests/fixtures/bus.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address
from struct import Struct
from struct import error as struct_error
from typing import Any

from gossip.errors import WireError
from gossip.messages import (
    AuthAck,
    AuthRequest,
    Extensions,
    Fail,
    ForgottenNode,
    GossipEntry,
    Header,
    ManualFailoverStart,
    MemberView,
    Message,
    MessageFlag,
    MessageType,
    Module,
    NodeFlag,
    NodeId,
    NodeStatus,
    Ping,
    Publish,
    RecordMessage,
    RecordStep,
    Update,
    VoterMessage,
    VoterStep,
)
from gossip.records import DataPosition, Register, ShardRecord
from gossip.slots import SlotSet
from gossip.voters import Proposal, VoterSet

SIGNATURE = b"RCmb"
VERSION = 1
LIGHT_BIT = 0x8000

_PREFIX = Struct("!4sIHHHH")
_HEADER = Struct("!4sIHHHHQQQ40s2048s40s46sH?15xQx??3sHHHBBH")
_GOSSIP = Struct("!40sII46sHHHH2x")
_EXTENSION = Struct("!IH2x")
_FORGOTTEN = Struct("!40sQ")
_PORT = Struct("!H6x")
_UPDATE = Struct("!Q40s2048s")
_PUBLISH = Struct("!II")
_MODULE = Struct("!QIB")
_VOTERS = Struct("!?QQI")
_RECORD = Struct("!40s?Q?QHQQQ7?")
_VIEW = Struct("!40xQH")
_RANGE = Struct("!HH")
_RECORD_MODULE = int.from_bytes(b"ShoalRec")
_VOTERS_MODULE = int.from_bytes(b"ShoalVot")

HEADER_BYTES = _HEADER.size
LIGHT_HEADER_BYTES = _PREFIX.size
ID_BYTES = 40
IP_BYTES = 46
HOSTNAME_BYTES_MAX = 255
TEXTS_MAX = 8192

# A heartbeat of 60,000 gossip entries fits; payloads may be as long as a client's longest string.
FRAME_BYTES_MAX = 8 << 20
PAYLOAD_FRAME_BYTES_MAX = (512 << 20) + 65536

_PAYLOAD_TYPES = frozenset((MessageType.PUBLISH, MessageType.PUBLISHSHARD, MessageType.MODULE))
_HEARTBEAT_TYPES = {int(type_): type_ for type_ in (MessageType.PING, MessageType.PONG, MessageType.MEET)}

_EXT_HOSTNAME = 0
_EXT_HUMAN_NODENAME = 1
_EXT_FORGOTTEN_NODE = 2
_EXT_SHARD_ID = 3
_EXT_SECRET = _EXT_CLIENT_IPV4 = 4
_EXT_CLIENT_IPV6 = 5
_EXT_CLIENT_PORT = 6
_EXT_CLIENT_TLS_PORT = 7
_EXT_AVAILABILITY_ZONE = 8
_EXT_VOTERS = 0x5356

_make = tuple.__new__  # takes half as long as calling the class
_NO_ID = bytes(ID_BYTES)
_is_id = re.compile(rb"[0-9a-f]{40}").fullmatch
_is_text = re.compile(rb"[0-9A-Za-z._:%/-]*").fullmatch
# The field separators of nodes.conf; Valkey allows them in names.
_separators = re.compile(r"[\s,\x00-\x1f\x7f]")


# --- writing -----------------------------------------------------------------------------------------------


def encode(message: Message) -> bytes:
    """The frame of `message`, header included.

    EXT_DATA is added to the message flags when there are extensions. A `Publish` or `Module` without a header
    is written light. A value that does not fit its field is the caller's mistake: AssertionError or
    struct.error.
    """
    match message:
        case Ping():
            return _encode_heartbeat(message)
        case Fail(header, node):
            return _full_frame(header, MessageType.FAIL, _id_bytes(node))
        case Update(header, node, config_epoch, slots):
            body = _UPDATE.pack(config_epoch, _id_bytes(node), slots.bitmap())
            return _full_frame(header, MessageType.UPDATE, body)
        case AuthRequest(header):
            return _full_frame(header, MessageType.FAILOVER_AUTH_REQUEST)
        case AuthAck(header):
            return _full_frame(header, MessageType.FAILOVER_AUTH_ACK)
        case ManualFailoverStart(header):
            return _full_frame(header, MessageType.MFSTART)
        case Publish(maybe_header, channel, data, sharded):
            body = _PUBLISH.pack(len(channel), len(data)) + channel + data
            return _payload_frame(
                maybe_header, MessageType.PUBLISHSHARD if sharded else MessageType.PUBLISH, body
            )
        case Module(maybe_header, module_id, module_type, data):
            body = _MODULE.pack(module_id, len(data), module_type) + data
            return _payload_frame(maybe_header, MessageType.MODULE, body)
        case VoterMessage():
            return encode(Module(message.header, _VOTERS_MODULE, message.step, _encode_voters(message)))
        case RecordMessage():
            return encode(Module(message.header, _RECORD_MODULE, message.step, _encode_record(message)))


def _encode_voters(message: VoterMessage) -> bytes:
    proposed_in, joint = message.proposal or (0, "")
    fixed = _VOTERS.pack(message.is_reply, message.ballot, proposed_in, message.members)
    registers = "".join(f" {each}" for each in message.registers)
    return fixed + f"{message.voter_set}\0{joint}{registers}\0".encode() + _encode_view(message.view)


def _encode_record(message: RecordMessage) -> bytes:
    copy_id, position, *flags = message.status
    fixed = _RECORD.pack(
        _id_bytes(message.shard), message.is_reply, message.number, message.agrees, message.promised,
        message.lease_ms, copy_id, *position, *flags,
    )  # fmt: skip
    return fixed + f"{message.record or ''}\0".encode() + _encode_view(message.view)


def _encode_view(view: Iterable[MemberView]) -> bytes:
    parts: list[bytes] = []
    for entry, config_epoch, slots in view:
        ranges = [_RANGE.pack(*each) for each in slots.ranges()]
        parts += [
            *_encode_gossip([entry]),
            _VIEW.pack(config_epoch, len(ranges)),
            *ranges,
        ]
    return b"".join(parts)


def _encode_heartbeat(ping: Ping) -> bytes:
    header, type_, gossip, extensions = ping
    assert type_ in _HEARTBEAT_TYPES, f"{type_!r} is not a heartbeat"
    count, payload = _encode_extensions(extensions)
    return _full_frame(header, type_, b"".join([*_encode_gossip(gossip), payload]), len(gossip), count)


def _encode_gossip(gossip: Iterable[GossipEntry]) -> list[bytes]:
    return [
        _GOSSIP.pack(
            node.encode(), ping_sent_s, pong_received_s, ip.encode(), port, bus_port, flags, plain_port
        )
        for node, ping_sent_s, pong_received_s, ip, port, bus_port, flags, plain_port in gossip
    ]


def _payload_frame(header: Header | None, type_: MessageType, body: bytes) -> bytes:
    if header is not None:
        return _full_frame(header, type_, body)
    length = LIGHT_HEADER_BYTES + len(body)
    return _PREFIX.pack(SIGNATURE, length, VERSION, 0, type_ | LIGHT_BIT, 0) + body


def _full_frame(
    header: Header, type_: MessageType, body: bytes = b"", gossip_count: int = 0, extension_count: int = 0
) -> bytes:
    flags = header.message_flags | (MessageFlag.EXT_DATA if extension_count else 0)
    head = _HEADER.pack(
        SIGNATURE,
        HEADER_BYTES + len(body),
        VERSION,
        header.port,
        type_,
        gossip_count,
        header.current_epoch,
        header.config_epoch,
        header.offset,
        _id_bytes(header.sender),
        header.slots.bitmap(),
        _id_bytes(header.replica_of) if header.replica_of else _NO_ID,
        _ip_bytes(header.ip),
        extension_count,
        header.is_durable,
        header.run,
        header.unproven,
        header.doubts,
        header.lineage.to_bytes(3),
        header.plain_port,
        header.bus_port,
        header.flags,
        not header.state_ok,
        flags,
        header.voters_tag,
    )
    return head + body


@lru_cache(maxsize=64)  # a node's extensions rarely change
def _encode_extensions(extensions: Extensions) -> tuple[int, bytes]:
    """The number of extensions and their bytes, in the order in which Redis and Valkey write them."""
    found: list[tuple[int, bytes]] = [
        (type_, _PORT.pack(said) if isinstance(said, int) else said.encode("utf-8", "replace") + b"\0")
        for type_, said in (
            (_EXT_HOSTNAME, extensions.hostname),
            (_EXT_HUMAN_NODENAME, extensions.human_nodename),
            (_EXT_CLIENT_IPV4, extensions.client_ipv4),
            (_EXT_CLIENT_IPV6, extensions.client_ipv6),
            (_EXT_CLIENT_PORT, extensions.client_port),
            (_EXT_CLIENT_TLS_PORT, extensions.client_tls_port),
            (_EXT_AVAILABILITY_ZONE, extensions.availability_zone),
        )
        if said is not None
    ]
    found += [
        (_EXT_FORGOTTEN_NODE, _FORGOTTEN.pack(_id_bytes(forgotten.node), forgotten.ttl_s))
        for forgotten in extensions.forgotten
    ]
    if extensions.shard_id is not None:
        found.append((_EXT_SHARD_ID, _id_bytes(extensions.shard_id)))
    if extensions.secret is not None:
        found.append((_EXT_SECRET, extensions.secret.encode()))
    if extensions.voters is not None:
        found.append((_EXT_VOTERS, f"{extensions.voters}\0".encode()))
    found += extensions.passed_over
    return len(found), b"".join(_encode_extension(type_, payload) for type_, payload in found)


def _encode_extension(type_: int, payload: bytes) -> bytes:
    padding = -len(payload) % 8
    return _EXTENSION.pack(_EXTENSION.size + len(payload) + padding, type_) + payload + bytes(padding)


@lru_cache(maxsize=8192)
def _id_bytes(node: NodeId) -> bytes:
    data = node.encode("ascii")
    assert _is_id(data), f"{node!r} is not a node id"
    return data


@lru_cache(maxsize=8192)
def _ip_bytes(ip: str) -> bytes:
    data = ip.encode("ascii")
    assert len(data) < IP_BYTES, f"the address {ip!r} is too long for the bus"
    return data


# --- reading -----------------------------------------------------------------------------------------------


class _Texts(dict[bytes, str]):
    """A cache of `read`'s results. A hit touches less memory than one of `lru_cache`."""

    def __init__(self, read: Callable[[bytes], str]) -> None:
        self._read = read

    def __missing__(self, data: bytes) -> str:
        if len(self) >= TEXTS_MAX:
            self.clear()
        text = self[data] = self._read(data)
        return text


def _remembered(read: Callable[[bytes], str]) -> Callable[[bytes], str]:
    return _Texts(read).__getitem__


def decode(frame: bytes) -> Message | None:
    """The message of one complete frame, or None for a well-formed frame of an unknown type.

    Raises WireError for a bad signature, version or length, for gossip or extensions that overrun the frame,
    and for an invalid id or text.
    """
    if len(frame) < LIGHT_HEADER_BYTES:
        raise WireError(f"a frame of {len(frame)} bytes is shorter than any header")
    length, type_ = _check_prefix(frame, 0)
    if length != len(frame):
        raise WireError(f"the frame declares {length} bytes but has {len(frame)}")
    if type_ & LIGHT_BIT:
        return _PAYLOADS[type_ ^ LIGHT_BIT](None, memoryview(frame)[LIGHT_HEADER_BYTES:])
    header, gossip_count, extension_count = _decode_header(frame)
    body = memoryview(frame)[HEADER_BYTES:]
    if type_ in _HEARTBEAT_TYPES:
        return _decode_heartbeat(header, _HEARTBEAT_TYPES[type_], gossip_count, extension_count, body)
    decode_body = _BODIES.get(type_)
    return decode_body(header, body) if decode_body else None


def _check_prefix(data: bytes | bytearray, start: int) -> tuple[int, int]:
    """Checks the 16 bytes that every frame begins with; returns the frame's length and its raw type."""
    signature, length, version, _, type_, _ = _PREFIX.unpack_from(data, start)
    if signature != SIGNATURE:
        raise WireError(f"signature {signature!r} is not {SIGNATURE!r}")
    if version != VERSION:
        raise WireError(f"bus protocol version {version} is not known (only {VERSION} is)")
    bare_type = type_ & ~LIGHT_BIT
    if type_ != bare_type and bare_type not in _PAYLOAD_TYPES:
        raise WireError(f"message type {bare_type} has no light form")
    shortest = LIGHT_HEADER_BYTES if type_ != bare_type else HEADER_BYTES
    longest = PAYLOAD_FRAME_BYTES_MAX if bare_type in _PAYLOAD_TYPES else FRAME_BYTES_MAX
    if not shortest <= length <= longest:
        raise WireError(
            f"length {length} of a frame of type {bare_type} is outside {shortest}..{longest} bytes"
        )
    return length, type_


def _decode_header(frame: bytes) -> tuple[Header, int, int]:
    """The header, the number of gossip entries and the number of extensions."""
    (
        _signature,
        _length,
        _version,
        port,
        _type,
        gossip_count,
        current_epoch,
        config_epoch,
        offset,
        sender,
        slots,
        replica_of,
        ip,
        extension_count,
        is_durable,
        run,
        unproven,
        doubts,
        lineage,
        plain_port,
        bus_port,
        flags,
        state,
        message_flags,
        voters_tag,
    ) = _HEADER.unpack_from(frame)
    header = _make(Header, (
        _id(sender), flags, current_epoch, config_epoch, offset, _slots_decoder(sender)(slots),
        "" if replica_of == _NO_ID else _id(replica_of), _ip(ip), port, bus_port, plain_port, state == 0,
        message_flags, is_durable, run, unproven, doubts, int.from_bytes(lineage), voters_tag,
    ))  # fmt: skip
    return header, gossip_count, extension_count


def _decode_heartbeat(
    header: Header, type_: MessageType, gossip_count: int, extension_count: int, body: memoryview
) -> Ping:
    gossip_bytes = gossip_count * _GOSSIP.size
    if gossip_bytes > len(body):
        raise WireError(f"{gossip_count} gossip entries do not fit in {len(body)} bytes")
    gossip = _decode_gossip(body[:gossip_bytes])
    # Without the flag the extension count is meaningless: older peers leave garbage there.
    if not header.message_flags & MessageFlag.EXT_DATA:
        extension_count = 0
    said = bytes(body[gossip_bytes:])
    decode_extensions = _as_before if len(said) <= _REMEMBERED_BYTES_MAX else _decode_extensions
    by_valkey = header.flags & NodeFlag.LIGHT_PUBLISH_SUPPORTED
    return _make(Ping, (header, type_, tuple(gossip), decode_extensions(said, extension_count, by_valkey)))


def _decode_gossip(data: memoryview) -> list[GossipEntry]:
    return [
        _make(GossipEntry, (_id(node), ping_s, pong_s, _ip(ip), port, bus_port, flags, plain_port))
        for node, ping_s, pong_s, ip, port, bus_port, flags, plain_port in _GOSSIP.iter_unpack(data)
    ]


def _decode_extensions(data: bytes, count: int, by_valkey: int) -> Extensions:
    found = _FoundExtensions(_VALKEY if by_valkey else _REDIS)
    start = 0
    for _ in range(count):
        if len(data) - start < _EXTENSION.size:
            raise WireError(f"{count} extensions do not fit in {len(data)} bytes")
        length, type_ = _EXTENSION.unpack_from(data, start)
        if length < _EXTENSION.size or length % 8:
            raise WireError(f"an extension of {length} bytes is not padded to a multiple of 8")
        if length > len(data) - start:
            raise WireError(
                f"an extension of {length} bytes does not fit in the remaining {len(data) - start}"
            )
        found.add(type_, data[start + _EXTENSION.size : start + length])
        start += length
    if start != len(data):
        raise WireError(f"{len(data) - start} extra bytes after the last extension")
    return found.extensions() if count else _NO_EXTENSIONS


_NO_EXTENSIONS = Extensions()

_REMEMBERED_BYTES_MAX = 512
_as_before = lru_cache(maxsize=2048)(_decode_extensions)
"""Caches the decoding of short extensions, which every member repeats with each heartbeat."""


class _FoundExtensions:
    """Collects extensions. If a type repeats, the last one wins, but all forgotten nodes are kept."""

    def __init__(self, kinds: dict[int, tuple[str, Callable[[bytes], object]]]) -> None:
        self._kinds = kinds
        self._said: dict[str, Any] = {}
        self._forgotten: list[ForgottenNode] = []
        self._passed_over: list[tuple[int, bytes]] = []

    def add(self, type_: int, payload: bytes) -> None:
        try:
            if type_ == _EXT_FORGOTTEN_NODE:
                self._forgotten.append(_forgotten(payload))
            else:
                name, read = self._kinds[type_]
                self._said[name] = read(payload)
        except KeyError, WireError:
            self._passed_over.append((type_, payload))

    def extensions(self) -> Extensions:
        return Extensions(
            forgotten=tuple(self._forgotten), passed_over=tuple(self._passed_over), **self._said
        )


def _decode_fail(header: Header, body: memoryview) -> Fail:
    _check_body(body, ID_BYTES)
    return Fail(header, _id(bytes(body)))


def _decode_update(header: Header, body: memoryview) -> Update:
    _check_body(body, _UPDATE.size)
    config_epoch, node, slots = _UPDATE.unpack(body)
    return Update(header, _id(node), config_epoch, SlotSet.from_bitmap(slots))


def _decode_bare(make: Callable[[Header], Message]) -> Callable[[Header, memoryview], Message]:
    def decode_bare(header: Header, body: memoryview) -> Message:
        _check_body(body, 0)
        return make(header)

    return decode_bare


def _decode_publish(header: Header | None, body: memoryview) -> Publish:
    return _decode_any_publish(header, body, sharded=False)


def _decode_publish_shard(header: Header | None, body: memoryview) -> Publish:
    return _decode_any_publish(header, body, sharded=True)


def _decode_any_publish(header: Header | None, body: memoryview, *, sharded: bool) -> Publish:
    if len(body) < _PUBLISH.size:
        raise WireError(f"a published message of {len(body)} bytes is too short")
    channel_bytes, payload_bytes = _PUBLISH.unpack_from(body)
    _check_body(body, _PUBLISH.size + channel_bytes + payload_bytes)
    end = _PUBLISH.size + channel_bytes
    return Publish(header, bytes(body[_PUBLISH.size : end]), bytes(body[end:]), sharded)


def _decode_module(header: Header | None, body: memoryview) -> Module | VoterMessage | RecordMessage:
    if len(body) < _MODULE.size:
        raise WireError(f"a module message of {len(body)} bytes is too short")
    module_id, payload_bytes, type_ = _MODULE.unpack_from(body)
    _check_body(body, _MODULE.size + payload_bytes)
    payload = bytes(body[_MODULE.size :])
    try:
        if module_id == _RECORD_MODULE and header is not None and type_ <= RecordStep.HAND_BACK:
            return _decode_record(header, RecordStep(type_), payload)
        if module_id == _VOTERS_MODULE and header is not None and type_ <= max(VoterStep):
            return _decode_voters(header, VoterStep(type_), payload)
    except (ValueError, struct_error) as wrong:
        subject = "the voters" if module_id == _VOTERS_MODULE else "a shard's record"
        raise WireError(f"invalid message about {subject}: {wrong}") from None
    return Module(header, module_id, type_, payload)


def _decode_record(header: Header, step: RecordStep, data: bytes) -> RecordMessage:
    shard, is_reply, number, agrees, promised, lease_ms, copy_id, *rest = _RECORD.unpack_from(data)
    text, members = data[_RECORD.size :].split(b"\0", 1)
    record = ShardRecord.parse(text.decode()) if text else None
    if record is not None and record.shard != _id(shard):
        raise ValueError("its record is another shard's")
    if max(number, promised) >> 63:
        raise ValueError("its ballot is out of range")
    status = NodeStatus(copy_id, DataPosition(*rest[:2]), *rest[2:])
    view = tuple(_decode_view(memoryview(members)))
    return RecordMessage(
        header,
        step,
        _id(shard),
        is_reply,
        number,
        record,
        status,
        agrees=agrees,
        promised=promised,
        lease_ms=lease_ms,
        view=view,
    )


def _decode_voters(header: Header, step: VoterStep, data: bytes) -> VoterMessage:
    is_reply, ballot, proposed_in, members = _VOTERS.unpack_from(data)
    present, words, rest = data[_VOTERS.size :].split(b"\0", 2)
    voter_set = VoterSet.parse(present.decode())
    joint, *kept = words.split(b" ")
    registers = tuple(Register.parse(each.decode()) for each in kept)
    proposal = Proposal(proposed_in, VoterSet.parse(joint.decode())) if joint else None
    if proposal is not None and not proposal.joint.follows(voter_set):
        raise ValueError("its proposal is not the next stage")
    if step is not VoterStep.STATE and (step <= VoterStep.ACCEPT) != (voter_set.next is None):
        raise ValueError(f"{step.name} does not belong to its stage")
    view = tuple(_decode_view(memoryview(rest)))
    return VoterMessage(
        header, step, voter_set, is_reply, ballot, proposal, members, view=view, registers=registers
    )


def _decode_view(data: memoryview) -> Iterator[MemberView]:
    start = _GOSSIP.size + _VIEW.size
    while data:
        (entry,) = _decode_gossip(data[: _GOSSIP.size])
        config_epoch, count = _VIEW.unpack_from(data, _GOSSIP.size)
        end = start + count * _RANGE.size
        slots = SlotSet.from_ranges(_RANGE.unpack_from(data, at) for at in range(start, end, _RANGE.size))
        yield MemberView(entry, config_epoch, slots)
        data = data[end:]


_PAYLOADS: dict[int, Callable[[Header | None, memoryview], Message]] = {
    MessageType.PUBLISH: _decode_publish,
    MessageType.PUBLISHSHARD: _decode_publish_shard,
    MessageType.MODULE: _decode_module,
}
_BODIES: dict[int, Callable[[Header, memoryview], Message]] = {
    MessageType.FAIL: _decode_fail,
    MessageType.UPDATE: _decode_update,
    MessageType.FAILOVER_AUTH_REQUEST: _decode_bare(AuthRequest),
    MessageType.FAILOVER_AUTH_ACK: _decode_bare(AuthAck),
    MessageType.MFSTART: _decode_bare(ManualFailoverStart),
    **_PAYLOADS,
}


def _check_body(body: memoryview, expected_bytes: int) -> None:
    if len(body) != expected_bytes:
        raise WireError(f"expected a body of {expected_bytes} bytes, found {len(body)}")


@_remembered
def _id(data: bytes) -> NodeId:
    if not _is_id(data):
        raise WireError(f"{data[:ID_BYTES]!r} is not a node id")
    return data.decode("ascii")


@lru_cache(maxsize=1024)
def _slots_decoder(_sender: bytes) -> Callable[[bytes], SlotSet]:
    """Caches a member's claim, which each heartbeat repeats. Only the last: a reshard makes thousands."""
    return lru_cache(maxsize=1)(SlotSet.from_bitmap)


@_remembered
def _ip(data: bytes) -> str:
    if data[-1]:
        raise WireError(f"the address {data!r} is not NUL-terminated")
    return _text(data)


def _name(data: bytes) -> str:
    """A human-chosen name: any UTF-8, with `_` replacing the characters that nodes.conf cannot hold."""
    return _separators.sub("_", _c_string(data).decode("utf-8", "replace"))


def _text(data: bytes) -> str:
    text = _c_string(data)
    if len(text) > HOSTNAME_BYTES_MAX or not _is_text(text):
        raise WireError(f"{text[:64]!r} is not an address or name")
    return text.decode("ascii")


def _c_string(data: bytes) -> bytes:
    text, end, _padding = data.partition(b"\0")
    if not end:
        raise WireError(f"the text {data[:64]!r} is not NUL-terminated")
    return text


def _forgotten(data: bytes) -> ForgottenNode:
    if len(data) != _FORGOTTEN.size:
        raise WireError(f"invalid length {len(data)} of a forgotten-node extension")
    node, ttl_s = _FORGOTTEN.unpack(data)
    return ForgottenNode(_id(node), ttl_s)


def _client_ip(version: type[IPv4Address | IPv6Address]) -> Callable[[bytes], str]:
    """A reader that validates an IP address, since clients will be sent to it."""

    def read(data: bytes) -> str:
        text = _text(data)
        try:
            version(text)
        except ValueError:
            raise WireError(f"{text!r} is not an address") from None
        return text

    return read


def _client_port(data: bytes) -> int:
    if len(data) != _PORT.size:
        raise WireError(f"invalid length {len(data)} of a port extension")
    port: int = _PORT.unpack(data)[0]
    return port


def _voter_set(data: bytes) -> VoterSet:
    try:
        return VoterSet.parse(_c_string(data).decode())
    except ValueError as wrong:
        raise WireError(str(wrong)) from None


_COMMON: dict[int, tuple[str, Callable[[bytes], object]]] = {
    _EXT_HOSTNAME: ("hostname", _text),
    _EXT_HUMAN_NODENAME: ("human_nodename", _name),
    _EXT_SHARD_ID: ("shard_id", _id),
}
"""By extension type: its field in `Extensions`, and its reader."""
_REDIS = _COMMON | {_EXT_SECRET: ("secret", _id)}
_VALKEY = _COMMON | {
    _EXT_CLIENT_IPV4: ("client_ipv4", _client_ip(IPv4Address)),
    _EXT_CLIENT_IPV6: ("client_ipv6", _client_ip(IPv6Address)),
    _EXT_CLIENT_PORT: ("client_port", _client_port),
    _EXT_CLIENT_TLS_PORT: ("client_tls_port", _client_port),
    _EXT_AVAILABILITY_ZONE: ("availability_zone", _name),
    _EXT_VOTERS: ("voters", _voter_set),
}


# --- streams -----------------------------------------------------------------------------------------------


class FrameReader:
    """Splits one link's byte stream into messages.

    A frame's first 16 bytes are checked as soon as they arrive, so at most one frame of a permitted length is
    ever buffered. `ignored_count` counts the frames of unknown types.
    """

    def __init__(self) -> None:
        self.ignored_count = 0
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Message]:
        """The messages that `data` completes, in order.

        Raises WireError at the first invalid frame, after yielding the messages before it; the link is then
        unusable. Messages that the caller does not consume come with the next call.
        """
        self._buffer += data
        return self._messages()

    def end(self) -> None:
        """The link was closed. Raises WireError when that cut a frame in half."""
        if self._buffer:
            raise WireError(f"the link was closed {len(self._buffer)} bytes into a frame")

    def _messages(self) -> Iterator[Message]:
        buffer = self._buffer
        while buffer and (frame := self._take_frame(buffer)):
            message = decode(frame)
            if message is None:
                self.ignored_count += 1
            else:
                yield message

    @staticmethod
    def _take_frame(buffer: bytearray) -> bytes | None:
        if len(buffer) < LIGHT_HEADER_BYTES:
            # Garbage may be shorter than a header, and then nothing more may ever come.
            if buffer[: len(SIGNATURE)] != SIGNATURE[: len(buffer)]:
                raise WireError(f"signature {bytes(buffer[:4])!r} is not {SIGNATURE!r}")
            return None
        length, _ = _check_prefix(buffer, 0)
        if len(buffer) < length:
            return None
        frame = bytes(memoryview(buffer)[:length])
        del buffer[:length]
        return frame
