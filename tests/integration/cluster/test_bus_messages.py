"""Published messages on the cluster bus, between a node and a member that the test plays."""

import contextlib
import random
import socket
import struct
import time
from collections.abc import Iterator

import pytest

from gossip import wire
from gossip.messages import Header, Message, MessageType, Module, NodeFlag, Ping, Publish
from gossip.slots import SlotSet
from shoal import testing
from waiting import wait_until
from wire import Wire, packed

pytestmark = pytest.mark.quick

HEADER = Header("a" * 40, NodeFlag.PRIMARY | NodeFlag.LIGHT_PUBLISH_SUPPORTED, 0, 0, 0, SlotSet(), port=1)
LIGHT = wire.encode(Publish(None, b"news", b"hello"))
FULL = wire.encode(Publish(HEADER, b"news", b"hello"))
TIMEOUT_S = 30


def receipts(*counts: int) -> Module:
    return Module(None, int.from_bytes(b"ShoalAck"), 0, struct.pack(f"!{len(counts)}I", *counts))


def patched(frame: bytes, at: int, *numbers: int) -> bytes:
    return frame[:at] + struct.pack(f"!{len(numbers)}I", *numbers) + frame[at + 4 * len(numbers) :]


def pushed(text: bytes) -> bytes:
    return packed([[b"message", b"news", text]])


class Member:
    """The far end of the link that the node has opened, and a subscriber at the node."""

    def __init__(
        self, cluster: testing.Cluster, listener: socket.socket, stack: contextlib.ExitStack
    ) -> None:
        self.node, self.proxy_port, self._stack = cluster.nodes[0], cluster.proxy_port, stack
        self.link = stack.enter_context(listener.accept()[0])
        self.link.settimeout(TIMEOUT_S)
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = stack.enter_context(self.link.makefile("rb"))
        self.send(Ping(HEADER, MessageType.PONG))
        self.subscriber = self.connect(self.node.port)
        self.subscriber.call(b"SUBSCRIBE", b"news")

    def connect(self, port: int) -> Wire:
        client = Wire(port, self.node.directory / "node.log")
        self._stack.callback(client.socket.close)
        return client

    def send(self, *messages: Message) -> None:
        self.link.sendall(b"".join(map(wire.encode, messages)))

    def deliver(self) -> None:
        """Afterwards the link is direct."""
        self.send(Publish(None, b"news", b"marker"))
        assert self.subscriber.receive() == pushed(b"marker")

    def next_frame(self) -> bytes:
        """The next one that is not a heartbeat; empty once the node has closed the link."""
        with contextlib.suppress(ConnectionResetError):
            while start := self._input.read(8):
                frame = start + self._input.read(int.from_bytes(start[4:]) - 8)
                if not isinstance(wire.decode(frame), Ping):
                    return frame
        return b""

    def counter(self, name: bytes) -> int:
        lines = self.connect(self.node.port).call(b"CLUSTER", b"INFO").split()
        return sum(int(line.split(b":")[1]) for line in lines if line.startswith(name + b":"))


@pytest.fixture(scope="module")
def met() -> Iterator[tuple[testing.Cluster, socket.socket]]:
    config = {"cluster-node-timeout": 600_000, "enable-debug-command": "yes"}
    with (
        testing.Cluster(shards=1, replicas=0, proxy=True, config=config) as cluster,
        socket.create_server(("127.0.0.1", 0)) as listener,
    ):
        listener.settimeout(TIMEOUT_S)
        port = listener.getsockname()[1]
        cluster.nodes[0].call("CLUSTER", "MEET", "127.0.0.1", port, port)
        yield cluster, listener


@pytest.fixture
def member(met) -> Iterator[Member]:
    with contextlib.ExitStack() as stack:
        yield Member(*met, stack)
    assert "Traceback" not in (met[0].nodes[0].directory / "node.log").read_text()


def test_messages_arrive_however_the_stream_is_cut(member):
    rng, before = random.Random(1), member.counter(b"cluster_stats_messages_publish_received")
    texts = [rng.randbytes(size) for size in (0, 1, 100, 65_500, 300_000, *range(200))]
    others = (Ping(HEADER, MessageType.PONG), Module(None, 1, 0, LIGHT), receipts(7))
    stream = b"".join(
        wire.encode(Publish(rng.choice((None, HEADER)), b"news", text)) + wire.encode(rng.choice(others))
        for text in texts
    )
    while stream:
        stream = stream[member.link.send(stream[: rng.choice((1, 7, 23, 3000))]) :]
    assert [member.subscriber.receive() for _ in texts] == list(map(pushed, texts))
    assert member.counter(b"cluster_stats_messages_publish_received") == before + len(texts)


MALFORMED = {
    "signature": b"RCx",
    "version": patched(LIGHT, 8, 2 << 16),
    "length of zero": patched(LIGHT, 4, 0),
    "huge length": patched(LIGHT, 4, 0xFFFFFFFF),
    "no body": patched(LIGHT, 4, 16)[:16],
    "short full header": patched(FULL, 4, 100)[:100],
    "half a body": patched(FULL, 4, 2260)[:2260],
    "long channel": patched(LIGHT, 16, 1 << 20),
    "long message": patched(FULL, 2260, 1 << 20),
    "lengths that wrap around": patched(LIGHT, 16, 0xFFFFFFFF, 10),
    "extra bytes": patched(LIGHT, 16, 4, 4),
    "short receipts": patched(wire.encode(receipts()), 4, 24)[:24],
    "missing receipts": patched(wire.encode(receipts(1)), 24, 1 << 20),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_a_malformed_frame_closes_the_link(member, name):
    member.deliver()
    member.link.sendall(LIGHT + MALFORMED[name] + LIGHT)
    assert member.next_frame() == b""
    assert member.subscriber.receive() == pushed(b"hello")
    assert b"pong" in member.subscriber.call(b"PING")


def test_half_a_message_is_not_delivered(member):
    member.deliver()
    member.link.sendall(LIGHT[:-1])
    member.link.shutdown(socket.SHUT_WR)
    assert member.next_frame() == b""
    assert b"pong" in member.subscriber.call(b"PING")


def test_a_stranger_delivers_nothing(member):
    for frame in MALFORMED.values():
        with socket.create_connection(("127.0.0.1", member.node.port + 10_000), TIMEOUT_S) as stranger:
            stranger.sendall(LIGHT + frame)
            assert stranger.recv(1) == b""
    member.deliver()


def test_each_message_that_asks_gets_a_receipt_even_if_it_is_dropped(member):
    wait_until(lambda: member.node.call("PUBSUB", "NUMSUB", "news")[1] == 1, "earlier subscribers have gone")
    member.deliver()
    for dropped_type, count in ((4, 0), (-1, 1)):
        member.node.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", dropped_type)
        member.link.sendall(LIGHT + patched(LIGHT, 12, 0x8004_8000))
        assert wire.decode(member.next_frame()) == receipts(count)


def test_only_the_proxy_port_asks_for_receipts_and_only_if_they_were_offered(member):
    plain, proxy = wire.encode(Publish(None, b"other", b"x")), member.connect(member.proxy_port)
    member.deliver()
    assert proxy.call(b"PUBLISH", b"other", b"x") == b":0\r\n"
    member.send(receipts())
    member.deliver()
    assert member.node.call("PUBLISH", "other", "x") == 0
    proxy.send([[b"PUBLISH", b"other", b"x"]] * 2)
    assert [member.next_frame() for _ in range(4)] == [plain] * 2 + [patched(plain, 12, 0x8004_8000)] * 2
    member.send(receipts(0xFFFFFFFF, 5, 6))
    assert [proxy.receive(), proxy.receive()] == [b":4294967295\r\n", b":5\r\n"]


def test_a_member_without_light_frames_gets_full_headers(member):
    member.send(Ping(HEADER._replace(flags=NodeFlag.PRIMARY), MessageType.PONG))
    member.deliver()
    member.node.call("PUBLISH", "other", "x")
    header, *rest = wire.decode(member.next_frame())
    assert (header.sender, rest) == (member.node.node_id, [b"other", b"x", False])


def test_messages_for_a_large_audience_keep_their_order(member):
    """One reading has more deliveries than a turn may make."""
    for _ in range(100):
        member.connect(member.node.port).call(b"SUBSCRIBE", b"news")
    member.deliver()
    texts = [b"%d" % number for number in range(5000)]
    member.send(*[Publish(None, b"news", text) for text in texts])
    assert [member.subscriber.receive() for _ in texts] == list(map(pushed, texts))


def test_messages_show_that_a_member_is_alive(member):
    """Its PONGs may be queued behind them. This one sends none, for longer than the node timeout."""
    member.deliver()
    member.node.call("CONFIG", "SET", "cluster-node-timeout", 2000)
    end_s = time.monotonic() + 3.5
    wait_until(lambda: member.deliver() or time.monotonic() > end_s, "the node timeout has passed")
    member.node.call("CONFIG", "SET", "cluster-node-timeout", 600_000)
    assert b"fail" not in member.connect(member.node.port).call(b"CLUSTER", b"NODES")


def test_a_backlog_waits_for_a_slow_member_up_to_the_limit(member):
    member.deliver()
    client, texts = member.connect(member.node.port), [bytes([number]) * 1_000_000 for number in range(20)]
    for text in texts:
        client.call(b"PUBLISH", b"other", text)
    assert all(wire.decode(member.next_frame()).payload == text for text in texts)
    member.node.call("CONFIG", "SET", "cluster-link-sendbuf-limit", "2mb")
    while not member.counter(b"total_cluster_links_buffer_limit_exceeded"):
        client.call(b"PUBLISH", b"other", texts[0])
    member.node.call("CONFIG", "SET", "cluster-link-sendbuf-limit", 0)
