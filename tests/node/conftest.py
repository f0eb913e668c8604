"""A node in this process: commands take the real path from a socket in memory, and replies come back as
bytes and as values.
"""

import gc
import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import hiredis
import pytest
import trio

import unhurried  # noqa: F401
from node.app.node import Node
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, DIR, SAVE
from node.engine.core import lazyfree
from node.persistence.aof.appender import Appender
from node.resp.encode import RESP2, Encoder, command
from node.resp.request import RequestParser
from peers import NOW_MS, Peer, assert_alike, cut
from propagated import on_propagated


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Seeds a node's random members, evictions and pauses, and the order in which trio runs ready tasks."""
    for generator in (random, trio._core._run._r):
        generator.seed(f"{item.name} {os.environ.get('SHOAL_SEED', '1')}")


class FakeSocket:
    """Stands for a connection's socket: keeps what is sent, while it is not `full`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._sent = b""
        self._closed = False
        self.unread = b""
        self.full = False

    def recv(self, limit_bytes: int) -> bytes:
        if not self.unread:
            raise BlockingIOError
        data, self.unread = self.unread[:limit_bytes], self.unread[limit_bytes:]
        return data

    def send(self, data: bytes) -> int:
        if self.full:
            raise BlockingIOError
        self._sent += data
        return len(data)

    def close(self) -> None:
        self._closed = True

    def _flush(self) -> None:
        """Ends the turn, and lets the client write as an event of its socket would."""
        self._node.loop.end_turn()
        client = self.client
        while client.is_connected and (client.output_bytes() or client.behind_bytes) and not self.full:
            before = len(self._sent)
            client.send(b"")
            self._node.loop.end_turn()
            if len(self._sent) == before:
                break

    @property
    def sent(self) -> bytes:
        self._flush()
        return self._sent

    @sent.setter
    def sent(self, value: bytes) -> None:
        self._flush()
        self._sent = value

    @property
    def closed(self) -> bool:
        self._flush()
        return self._closed


class LocalClient:
    """One client of a node. `raw` gives the reply's bytes (None: no reply), `call` its value or raises.

    `transport.sent` has what the client got at other times: pushes, and replies after a block.
    """

    def __init__(self, node: Node, address: bytes = b"127.0.0.1:1") -> None:
        self.node = node
        self.transport = FakeSocket(node)
        self.server_side = self.transport.client = node.admission.connect(
            -1, self.transport, address, b"127.0.0.1:2"
        )
        self.server_side.authenticated = True  # as if it had connected before a password was set
        self.server_side.trust()

    def feed(self, data: bytes) -> bytes:
        """Sends bytes; returns all that comes back at once."""
        transport = self.transport
        before, transport.sent = transport.sent, b""
        transport.unread += data
        while transport.unread and self.server_side.blocked is None and not self.server_side.closing:
            self.node.loop.serve_input_of(self.server_side)
        answer, transport.sent = transport.sent, before
        return answer

    def raw(self, *args: bytes | str | int) -> bytes | None:
        return self.feed(command([a if isinstance(a, bytes) else str(a).encode() for a in args])) or None

    def call(self, *args: bytes | str | int) -> Any:
        reply = self.raw(*args)
        if reply is None:
            return None
        reader = hiredis.Reader()
        reader.feed(reply)
        value = reader.gets()
        if isinstance(value, hiredis.ReplyError):
            raise value
        return value

    def error(self, *args: bytes | str | int) -> str:
        """The text of the error this command must give."""
        with pytest.raises(hiredis.ReplyError) as caught:
            self.call(*args)
        return str(caught.value)


def _new_node(directory: Path | None = None) -> Node:
    """With a directory it is the only node of a cluster."""
    config = Config()
    config.store(SAVE, ())  # no file in whatever directory the tests are run from
    if directory is not None:
        config.store(CLUSTER_ENABLED, True)
        config.store(DIR, str(directory))
    node = Node(config)
    node.clock.is_stopped = True
    return node


@pytest.fixture
def node() -> Node:
    return _new_node()


@pytest.fixture
def nothing_waits() -> None:
    """What other tests have left is freed: all nodes of a process share what frees large values."""
    gc.collect()
    while lazyfree.free_for(1):
        pass
    lazyfree.reset_freed()


@pytest.fixture
def no_collections() -> Iterator[None]:
    """For measurements, which would otherwise include the freeing of earlier tests' nodes now and then."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def little_lua_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """16 MB in place of 256, for scripts that use up all of it."""
    monkeypatch.setattr("node.scripting.interpreter.MEMORY_LIMIT_BYTES", 16 << 20)
    monkeypatch.setattr("node.scripting.interpreter._CAPACITY_BYTES", 15 << 20)


@pytest.fixture
def client(node: Node) -> LocalClient:
    return LocalClient(node)


@pytest.fixture
def replica(client: LocalClient) -> LocalClient:
    """That of a second node, which applies what `client`'s node propagates."""
    other = LocalClient(_new_node())
    other.server_side.from_primary = True

    def apply(_db: int, args: list[bytes]) -> None:
        other.node.clock.now_ms = client.node.clock.now_ms
        other.call(*args)

    on_propagated(client.node, apply)
    return other


@pytest.fixture
def filed(node: Node, tmp_path: Path) -> Iterator[Callable[[], list[list[bytes]]]]:
    """Gives the node an append-only file; returns a function for its commands after the first SELECT."""
    node.aof.writer.attach(Appender(str(tmp_path / "filed.aof"), fresh=True))
    yield lambda: RequestParser().feed((tmp_path / "filed.aof").read_bytes())[1:]
    node.aof.writer.close()


@pytest.fixture
def new_client(node: Node) -> Callable[[], LocalClient]:
    return lambda: LocalClient(node)


@pytest.fixture
def advance(node: Node) -> Callable[[int], None]:
    """Moves the node's clock forward by milliseconds."""

    def move(ms: int) -> None:
        node.clock.now_ms += ms

    return move


@pytest.fixture
def new_peer() -> Iterator[Callable[..., Peer]]:
    """Makes a new node, and returns a client on a real socket."""
    peers: list[Peer] = []

    def make(directory: Path | None = None) -> Peer:
        node = _new_node(directory)
        node.clock.now_ms = NOW_MS
        peers.append(Peer(node))
        return peers[-1]

    yield make
    for peer in peers:
        peer.close()


@pytest.fixture
def compare(new_peer: Callable[[], Peer]) -> Callable[..., Node]:
    """Sends random requests (arguments, or encoded) to two nodes: to one pipelined and in random pieces, to
    the other one by one. Asserts that replies, statistics and data agree. Returns the first node.
    """

    def run(
        seed: int, request: Callable[[random.Random], list[bytes] | bytes], reply: Encoder = RESP2
    ) -> Node:
        rng = random.Random(seed)
        pipelined, one_by_one = new_peer(), new_peer()
        for peer in (pipelined, one_by_one):
            peer.client.speak(reply)
        for _ in range(30):
            made = [request(rng) for _ in range(rng.choice([1, 2, 30]))]
            encoded = [each if isinstance(each, bytes) else command(each) for each in made]
            pieces = cut(b"".join(encoded), rng)
            assert pipelined.exchange_long(*pieces) == one_by_one.exchange_long(*encoded), pieces
            for peer in (pipelined, one_by_one):
                peer.node.clock.now_ms += 3
        assert_alike(pipelined.node, one_by_one.node)
        return pipelined.node

    return run
