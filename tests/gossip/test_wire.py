"""The codec of the cluster bus, held to frames captured from real Redis and Valkey clusters."""

import json
import struct
import tracemalloc
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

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
    Message,
    MessageFlag,
    MessageType,
    Module,
    NodeFlag,
    Ping,
    Publish,
    Update,
)
from gossip.slots import SlotSet
from gossip.voters import VoterSet
from gossip.wire import FrameReader, decode, encode

BUS = Path(__file__).parent.parent / "fixtures" / "bus"
CAPTURED = [
    pytest.param(index.parent / entry["file"], entry, id=f"{index.parent.name}-{entry['file']}")
    for index in sorted(BUS.glob("*/index.json"))
    for entry in json.loads(index.read_text())
]
EXTENSION_NAMES = {0: "hostname", 1: "human_nodename", 3: "shard_id"}
OF_VALKEY = {
    4: "client_ipv4",
    5: "client_ipv6",
    6: "client_port",
    7: "client_tls_port",
    8: "availability_zone",
}
OF_REDIS = {4: "secret"}
NODE = "0123456789abcdef0123456789abcdef01234567"
HEADER = Header(
    sender=NODE,
    flags=NodeFlag.PRIMARY | NodeFlag.MYSELF,
    current_epoch=7,
    config_epoch=3,
    offset=99,
    slots=SlotSet.from_ranges([(0, 5460)]),
    port=7000,
    bus_port=17000,
)
EXT_HEADER = HEADER._replace(message_flags=MessageFlag.EXT_DATA)


def test_capture_fixtures_exist() -> None:
    """Without the frames the tests below would pass on nothing."""
    assert len(CAPTURED) == 56


def test_outdated_claims_are_not_kept() -> None:
    frames = [encode(AuthAck(HEADER._replace(slots=SlotSet([slot, 16383])))) for slot in range(300)]
    tracemalloc.start()
    try:
        assert all(slot in decode(frame).header.slots for slot, frame in enumerate(frames))
        assert tracemalloc.get_traced_memory()[0] < 300_000
    finally:
        tracemalloc.stop()


# --- captured frames ---------------------------------------------------------------------------------------


def header_as_recorded(header: Header) -> dict[str, Any]:
    return {
        "port": header.port,
        "current_epoch": header.current_epoch,
        "config_epoch": header.config_epoch,
        "offset": header.offset,
        "sender": header.sender,
        "slots": [list(pair) for pair in header.slots.ranges()],
        "replica_of": header.replica_of,
        "my_ip": header.ip,
        "pport": header.plain_port,
        "cport": header.bus_port,
        "flags": int(header.flags),
        "state": 0 if header.state_ok else 1,
        "mflags": [int(header.message_flags), 0, 0],
    }


def gossip_as_recorded(entry: GossipEntry) -> dict[str, Any]:
    return {
        "node": entry.node,
        "ping_sent": entry.ping_sent_s,
        "pong_received": entry.pong_received_s,
        "ip": entry.ip,
        "port": entry.port,
        "cport": entry.bus_port,
        "flags": int(entry.flags),
        "pport": entry.plain_port,
    }


def body_as_recorded(message: Message) -> dict[str, Any]:
    match message:
        case Ping():
            return {"type": int(message.type), "gossip": [gossip_as_recorded(e) for e in message.gossip]}
        case Fail():
            return {"type": 3, "failing": message.node}
        case Update():
            slots = [list(pair) for pair in message.slots.ranges()]
            return {
                "type": 7,
                "update": {"config_epoch": message.config_epoch, "node": message.node, "slots": slots},
            }
        case AuthRequest():
            return {"type": 5}
        case AuthAck():
            return {"type": 6}
        case ManualFailoverStart():
            return {"type": 8}
        case Publish():
            type_ = (10 if message.sharded else 4) | (0 if message.header else 0x8000)
            return {
                "type": type_,
                "channel": message.channel.decode(),
                "message": message.payload.decode(),
            }
        case Module():
            pytest.fail("no module's message was captured")


def recorded_extensions(entry: dict[str, Any], names: dict[int, str]) -> Extensions:
    """What the index's raw extensions say, read without the codec."""
    known: dict[str, Any] = {}
    passed_over = []
    for extension in entry["ext"]:
        assert extension["length"] == 8 + len(extension["data_hex"]) // 2
        type_, data = extension["type"], bytes.fromhex(extension["data_hex"])
        if type_ not in names:
            passed_over.append((type_, data))
        elif names[type_].endswith("port"):
            known[names[type_]] = int.from_bytes(data[:2])
        else:
            known[names[type_]] = data.rstrip(b"\0").decode()
    return Extensions(**known, passed_over=tuple(passed_over))


@pytest.mark.parametrize(("path", "entry"), CAPTURED)
def test_decodes_captured_frame_as_recorded(path: Path, entry: dict[str, Any]) -> None:
    """Every field of the recording is in the message."""
    message = decode(path.read_bytes())
    assert message is not None
    read = body_as_recorded(message)
    if not isinstance(message, Publish | Module) or message.header is not None:
        assert message.header is not None
        read |= header_as_recorded(message.header)
    recorded = {key: entry[key] for key in entry if key in read}
    assert read == recorded
    unread = entry.keys() - read.keys()
    assert unread <= {"file", "totlen", "ver", "type_name", "count", "extensions", "ext"}
    if isinstance(message, Ping):
        names = EXTENSION_NAMES | (OF_VALKEY if path.parent.name.startswith("valkey") else OF_REDIS)
        assert message.extensions == recorded_extensions(entry, names)
        assert (len(message.gossip), len(entry["ext"])) == (entry["count"], entry["extensions"])


def test_captures_cover_differences_between_redis_and_valkey() -> None:
    said = {name: set[str]() for name in ("redis-8.8", "valkey-9.1")}
    for name, fields in said.items():
        for path in (BUS / name).glob("*-PING.bin"):
            message = decode(path.read_bytes())
            assert isinstance(message, Ping)
            fields |= {field for field, value in message.extensions._asdict().items() if value}
    assert said["redis-8.8"] == {*EXTENSION_NAMES.values(), *OF_REDIS.values()}
    assert said["valkey-9.1"] == {*EXTENSION_NAMES.values(), *OF_VALKEY.values()}


@pytest.mark.parametrize(("path", "entry"), CAPTURED)
def test_encodes_captured_frame_byte_for_byte(path: Path, entry: dict[str, Any]) -> None:
    message = decode(path.read_bytes())
    assert message is not None
    assert encode(message) == path.read_bytes()


# --- round trips -------------------------------------------------------------------------------------------

u16 = st.integers(0, 0xFFFF)
u32 = st.integers(0, 0xFFFFFFFF)
u64 = st.integers(0, 0xFFFFFFFFFFFFFFFF)
ids = st.binary(min_size=20, max_size=20).map(bytes.hex)
addresses = st.sampled_from(["203.0.113.5", "127.0.0.1"]), st.sampled_from(["fe80::1", "2001:db8::5"])
ips = st.sampled_from(["", "127.0.0.1", "10.1.2.3", "fe80::1", "2001:db8:1234:5678:9abc:def0:1234:5678"])
names = st.text("abcdefghijklmnopqrstuvwxyz0123456789-.", max_size=255)
slot_sets = st.lists(st.integers(0, 16383), max_size=5).map(SlotSet)
headers = st.builds(
    Header,
    sender=ids,
    flags=u16,
    current_epoch=u64,
    config_epoch=u64,
    offset=u64,
    slots=slot_sets,
    replica_of=st.just("") | ids,
    ip=ips,
    port=u16,
    bus_port=u16,
    plain_port=u16,
    state_ok=st.booleans(),
    message_flags=st.integers(0, 255).map(lambda bits: bits | MessageFlag.EXT_DATA),
    run=u64,
    lineage=st.integers(0, 2**24 - 1),
    voters_tag=u16,
    is_durable=st.booleans(),
)
gossip_entries = st.builds(
    GossipEntry,
    node=ids,
    ping_sent_s=u32,
    pong_received_s=u32,
    ip=ips,
    port=u16,
    bus_port=u16,
    flags=u16,
    plain_port=u16,
)
maybe_names = st.none() | names
people = st.text(st.characters(exclude_categories=["Cs", "Cc", "Z"], exclude_characters=","), max_size=255)
unknown_extensions = st.tuples(
    st.integers(9, 0xFFFF), st.integers(0, 4).flatmap(lambda n: st.binary(min_size=8 * n, max_size=8 * n))
)
voter_ids = st.frozensets(ids, min_size=1, max_size=3)
extension_sets = st.builds(
    Extensions,
    hostname=maybe_names,
    human_nodename=st.none() | people,
    shard_id=st.none() | ids,
    forgotten=st.lists(st.builds(ForgottenNode, ids, u64), max_size=3).map(tuple),
    availability_zone=st.none() | people,
    client_ipv4=st.none() | addresses[0],
    client_ipv6=st.none() | addresses[1],
    client_port=st.none() | u16,
    client_tls_port=st.none() | u16,
    secret=st.none(),
    voters=st.none() | st.builds(VoterSet, ids, u32, voter_ids, st.none() | voter_ids),
    passed_over=st.lists(unknown_extensions, max_size=2).map(tuple),
)
heartbeats = st.builds(
    Ping,
    headers.map(lambda header: header._replace(flags=header.flags | NodeFlag.LIGHT_PUBLISH_SUPPORTED)),
    st.sampled_from([MessageType.PING, MessageType.PONG, MessageType.MEET]),
    st.lists(gossip_entries, max_size=4).map(tuple),
    extension_sets,
)
maybe_headers = st.none() | headers
messages: st.SearchStrategy[Message] = st.one_of(
    heartbeats,
    st.builds(Fail, headers, ids),
    st.builds(Update, headers, ids, u64, slot_sets),
    st.builds(AuthRequest, headers),
    st.builds(AuthAck, headers),
    st.builds(ManualFailoverStart, headers),
    st.builds(Publish, maybe_headers, st.binary(max_size=50), st.binary(max_size=50), st.booleans()),
    st.builds(Module, maybe_headers, u64, st.integers(0, 255), st.binary(max_size=50)),
)
quick = settings(max_examples=150, deadline=None)


@pytest.mark.guarantee
@quick
@given(messages)
def test_what_is_encoded_decodes_to_the_same(message: Message) -> None:
    decoded = decode(encode(message))
    assert decoded == message
    assert type(decoded) is type(message)  # tuples of two kinds are equal when they hold the same


@quick
@given(messages, st.data())
def test_a_truncated_frame_is_a_wire_error(message: Message, data: st.DataObject) -> None:
    frame = encode(message)
    with pytest.raises(WireError):
        decode(frame[: data.draw(st.integers(0, len(frame) - 1))])


@quick
@given(messages, st.data())
def test_a_mutated_frame_decodes_or_is_a_wire_error(message: Message, data: st.DataObject) -> None:
    """Nothing else may escape, and what decodes can be encoded again."""
    frame = bytearray(encode(message))
    # Half of the changes go where lengths and counts stand, or into the body: most others hit the slot map.
    offsets = st.one_of(
        st.integers(0, len(frame) - 1),
        st.sampled_from([4, 5, 6, 7, 12, 13, 14, 15, 2214, 2215, 2253]),
        st.integers(2256, 2256 + 300),
    )
    for offset in data.draw(st.lists(offsets, min_size=1, max_size=4)):
        frame[offset % len(frame)] = data.draw(st.integers(0, 255))
    try:
        decoded = decode(bytes(frame))
    except WireError:
        return
    if decoded is not None:
        assert decode(encode(decoded)) is not None


@pytest.mark.guarantee
@quick
@given(st.lists(messages, max_size=3), st.data())
def test_messages_do_not_depend_on_how_the_stream_is_cut(sent: list[Message], data: st.DataObject) -> None:
    stream = b"".join(map(encode, sent))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=6)))
    reader = FrameReader()
    read = []
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        read += list(reader.feed(stream[start:end]))
    reader.end()
    assert read == sent


# --- what is refused ---------------------------------------------------------------------------------------


def patched(message: Message, offset: int, value: bytes) -> bytes:
    frame = bytearray(encode(message))
    frame[offset : offset + len(value)] = value
    return bytes(frame)


def resized(message: Message, change_bytes: int) -> bytes:
    """The frame with bytes added or taken away at its end, and a length that agrees."""
    frame = bytearray(encode(message))
    frame = frame[:change_bytes] if change_bytes < 0 else frame + bytes(change_bytes)
    frame[4:8] = struct.pack("!I", len(frame))
    return bytes(frame)


PING = Ping(EXT_HEADER, MessageType.PING, (), Extensions(hostname="a.example", shard_id=NODE))
GOSSIPING = Ping(
    HEADER, MessageType.PONG, (GossipEntry(NODE, 1, 2, "127.0.0.1", 7001, 17001, NodeFlag.PRIMARY),)
)
PUBLISH = Publish(HEADER, b"news", b"hello")
LIGHT = Publish(None, b"news", b"hello")
MODULE = Module(HEADER, 5, 1, b"data")

BAD_FRAMES = {
    "signature": (patched(PING, 0, b"RCmc"), "signature b'RCmc'"),
    "version": (patched(PING, 8, b"\0\2"), "version 2"),
    "shorter than it says": (encode(PING)[:-1], "declares 2328 bytes but has 2327"),
    "longer than it says": (encode(PING) + b"\0", "declares 2328 bytes but has 2329"),
    "shorter than a header": (encode(PING)[:9], "shorter than any header"),
    "full type in a light length": (patched(LIGHT, 12, b"\0\4"), "length 33 of a frame of type 4"),
    "light form of a full type": (patched(LIGHT, 12, b"\x80\0"), "type 0 has no light form"),
    "heartbeat too long": (patched(PING, 4, b"\x40\0\0\0"), "length 1073741824 of a frame of type 0"),
    "gossip beyond the frame": (patched(GOSSIPING, 14, b"\0\2"), "2 gossip entries do not fit in 104"),
    "bytes behind the gossip": (patched(GOSSIPING, 14, b"\0\0"), "104 extra bytes after"),
    "extension count": (patched(PING, 2214, b"\0\3"), "3 extensions do not fit"),
    "extension beyond the frame": (
        patched(PING, 2256, b"\0\0\1\0"),
        "256 bytes does not fit in the remaining 72",
    ),
    "extension of no length": (patched(PING, 2256, b"\0\0\0\0"), "extension of 0 bytes"),
    "extension not padded": (patched(PING, 2256, b"\0\0\0\x17"), "extension of 23 bytes"),
    "extension without its flag": (patched(PING, 2253, b"\0"), "72 extra bytes after"),
    "ip not ASCII": (patched(GOSSIPING, 2256 + 48, b"\xff"), "not an address or name"),
    "ip without an end": (patched(HEADER_PING := Ping(HEADER, MessageType.PING), 2168, b"1" * 46), "NUL"),
    "sender upper case": (patched(HEADER_PING, 40, b"A"), "not a node id"),
    "sender not ASCII": (patched(HEADER_PING, 40, b"\xff"), "not a node id"),
    "sender empty": (patched(HEADER_PING, 40, bytes(40)), "not a node id"),
    "replica of half an id": (patched(HEADER_PING, 2128, b"abc"), "not a node id"),
    "FAIL too short": (resized(Fail(HEADER, NODE), -1), "body of 40 bytes, found 39"),
    "FAIL too long": (resized(Fail(HEADER, NODE), 1), "body of 40 bytes, found 41"),
    "FAIL of no node": (patched(Fail(HEADER, NODE), 2256, bytes(40)), "not a node id"),
    "UPDATE too short": (resized(Update(HEADER, NODE, 1, SlotSet()), -8), "body of 2096 bytes, found 2088"),
    "vote with a body": (resized(AuthAck(HEADER), 8), "body of 0 bytes, found 8"),
    "PUBLISH without lengths": (resized(PUBLISH, -10), "published message of 7 bytes"),
    "PUBLISH channel beyond": (patched(PUBLISH, 2256, b"\xff\xff\xff\xff"), "a body of 4294967308 bytes"),
    "light PUBLISH payload beyond": (patched(LIGHT, 20, b"\0\0\0\6"), "body of 18 bytes, found 17"),
    "MODULE without its head": (resized(MODULE, -8), "module message of 9 bytes"),
    "MODULE payload beyond": (patched(MODULE, 2264, b"\0\0\0\5"), "body of 18 bytes, found 17"),
}


@pytest.mark.parametrize(("frame", "problem"), BAD_FRAMES.values(), ids=BAD_FRAMES)
def test_a_bad_frame_is_refused_with_what_is_wrong(frame: bytes, problem: str) -> None:
    with pytest.raises(WireError, match=problem):
        decode(frame)


def test_extensions_set_their_flag() -> None:
    """A writer cannot forget EXT_DATA: without it peers would take the extensions for garbage."""
    read = decode(encode(Ping(HEADER, MessageType.PING, (), Extensions(hostname="a.example"))))
    assert read == Ping(EXT_HEADER, MessageType.PING, (), Extensions(hostname="a.example"))


def test_without_the_flag_the_count_of_extensions_means_nothing() -> None:
    """Redis looks at the count only when EXT_DATA is set."""
    assert decode(patched(HEADER_PING, 2214, b"\0\5")) == HEADER_PING


@pytest.mark.parametrize(
    ("sent", "read"),
    [
        ("shard=1/größer".encode(), "shard=1/größer"),
        (b"rack 7, left", "rack_7__left"),
        (b"caf\xe9", "caf\ufffd"),
    ],
)
def test_a_human_node_name_is_any_text(sent: bytes, read: str) -> None:
    """Valkey forbids some punctuation alone; what nodes.conf cannot hold is replaced."""
    padded = sent + bytes(8 - len(sent) % 8)
    frame = encode(Ping(HEADER, MessageType.PING, (), Extensions(passed_over=((1, padded),))))
    message = decode(frame)
    assert isinstance(message, Ping)
    assert message.extensions.human_nodename == read


SECRET = b"93c2262ddff1e76578438194f0a3bd1c7a1f6c5e"
SENSELESS = {
    "host name without an end": (0, b"no end!!"),
    "host name with a line break": (0, b"a\nb\0\0\0\0\0"),
    "host name not ASCII": (0, b"caf\xe9\0\0\0\0"),
    "name for people without an end": (1, b"no end!!"),
    "forgotten node too short": (2, bytes(16)),
    "forgotten node without an id": (2, bytes(48)),
    "shard id": (3, b"Z" * 40),
    "secret where an address is due": (4, SECRET),
    "no IPv4 address": (4, b"300.1.1.1".ljust(16, b"\0")),
    "no IPv6 address": (5, b"10.0.0.1".ljust(16, b"\0")),
    "port of 16 bytes": (6, bytes(16)),
    "TLS port of no bytes": (7, b""),
    "zone without an end": (8, b"no end!!"),
    "not known yet": (9, b"what it is"),
}


@pytest.mark.parametrize("extension", SENSELESS.values(), ids=SENSELESS)
def test_an_invalid_extension_is_ignored(extension: tuple[int, bytes]) -> None:
    """The rest of the heartbeat counts, and the link stays."""
    type_, payload = extension
    payload += bytes(-len(payload) % 8)
    header = EXT_HEADER._replace(flags=HEADER.flags | NodeFlag.LIGHT_PUBLISH_SUPPORTED)
    said = Extensions(hostname="a.example", passed_over=((type_, payload),))
    assert decode(encode(Ping(header, MessageType.PING, (), said))) == Ping(
        header, MessageType.PING, (), said
    )


@pytest.mark.parametrize("type_", range(4, 9))
def test_valkey_fields_are_not_read_from_redis_frames(type_: int) -> None:
    """Type 4 is a secret there, and what comes next may be anything."""
    said = Extensions(passed_over=((type_, b"10.0.0.1".ljust(16, b"\0")),))
    read = decode(encode(Ping(EXT_HEADER, MessageType.PING, (), said)))
    assert isinstance(read, Ping)
    assert read.extensions == said


def test_the_last_of_two_hostnames_counts() -> None:
    twice = Extensions(hostname="first", passed_over=((0, b"second\0\0"),))
    read = decode(encode(Ping(EXT_HEADER, MessageType.PING, (), twice)))
    assert isinstance(read, Ping)
    assert read.extensions == Extensions(hostname="second")


def test_every_forgotten_node_counts() -> None:
    forgotten = (ForgottenNode(NODE, 60), ForgottenNode(NODE[::-1], 5))
    message = Ping(EXT_HEADER, MessageType.PING, (), Extensions(forgotten=forgotten))
    assert decode(encode(message)) == message


@pytest.mark.parametrize(
    "message",
    [
        PING._replace(type=MessageType.FAIL),
        Fail(HEADER, "not an id"),
        AuthAck(HEADER._replace(ip="1" * 46)),
    ],
)
def test_a_value_that_does_not_fit_is_a_programming_error(message: Message) -> None:
    with pytest.raises(AssertionError):
        encode(message)


# --- streams -----------------------------------------------------------------------------------------------


def test_a_frame_of_an_unknown_type_is_skipped() -> None:
    """A newer peer's link is kept, as Redis keeps it."""
    unknown = patched(HEADER_PING, 12, b"\0\x0b")
    assert decode(unknown) is None
    reader = FrameReader()
    assert list(reader.feed(unknown + encode(LIGHT))) == [LIGHT]
    assert reader.ignored_count == 1


def test_messages_before_a_bad_frame_are_delivered() -> None:
    messages_read = FrameReader().feed(encode(LIGHT) + b"RCmb" + bytes(12))
    assert next(messages_read) == LIGHT
    with pytest.raises(WireError, match="version 0"):
        next(messages_read)


def test_half_a_frame_is_an_error_only_when_the_link_closes() -> None:
    reader = FrameReader()
    assert list(reader.feed(encode(PING)[:2300])) == []
    with pytest.raises(WireError, match="2300 bytes into a frame"):
        reader.end()


def test_garbage_is_rejected_before_the_header_is_complete() -> None:
    reader = FrameReader()
    assert list(reader.feed(b"RC")) == []
    with pytest.raises(WireError, match="signature b'RCx'"):
        list(reader.feed(b"x"))


def test_a_frame_too_long_is_refused_by_its_first_bytes() -> None:
    """Nothing is gathered for a heartbeat that announces a gigabyte."""
    with pytest.raises(WireError, match="length 1073741824"):
        list(FrameReader().feed(patched(PING, 4, b"\x40\0\0\0")[:16]))
