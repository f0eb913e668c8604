"""Two nodes that are told the same: one whose data plane runs what it can, and one that hands all over."""

from __future__ import annotations

import random
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from gossip.slots import key_slot
from node.app.node import Node
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, DIR, SAVE
from node.keyspace.database import Database
from node.keyspace.digest import dataset_digest
from node.resp.encode import RESP2, Encoder, command
from node.net.connection import Connection
from node.net.reactor import Source

NOW_MS = 1_700_000_000_000


class Handing:
    """In place of a node's data plane: each request takes the full path."""

    def serve(
        self,
        events: list[tuple[int, int]],
        sources: dict[int, Source],
        serve_other: Callable[[int, Source, int], None],
        _end_s: float,
    ) -> list[tuple[int, int]]:
        for fd, mask in events:
            if fd in sources:
                serve_other(fd, sources[fd], mask)
        return []

    def count_turn(self, began_s: float) -> None:
        """Nothing is counted that the data plane would have to count."""

    def flush(self, connections: list[Connection]) -> None:
        for connection in connections:
            connection.flush()


class Peer:
    """A client of a node whose reactor is turned by hand."""

    def __init__(self, compiled: bool, directory: Path | None = None) -> None:
        """With a directory it is the one node of a cluster."""
        config = Config()
        config.store(SAVE, ())
        if directory is not None:
            config.store(CLUSTER_ENABLED, True)
            config.store(DIR, str(directory))
        self.node = Node(config)
        self.node.clock.now_ms = NOW_MS
        self.node.clock.update = lambda: self.node.clock.now_ms  # type: ignore[method-assign]
        if not compiled:
            self.node.reactor.sockets = Handing()  # type: ignore[assignment]
            self.node.scripting.runs.calls = None
        self._has_turns = compiled
        self._by_turns = False
        self.socket, ours = socket.socketpair()
        ours.setblocking(False)
        self.connection = self.node.server.connect(ours, "127.0.0.1:1", "127.0.0.1:2")

    def close(self) -> None:
        self.connection.fail("the test is over")
        self.socket.close()

    def exchange(self, pieces: list[bytes]) -> bytes:
        """What comes back for bytes that arrive in these pieces; `closed` stands for the end."""
        got = []
        self.socket.setblocking(False)
        for piece in pieces:
            try:
                self.socket.sendall(piece)
            except OSError:
                break
            if self._by_turns and self._has_turns:  # in turns as they follow each other, and as the first is
                self.node.reactor.go_on()
            self._by_turns = not self._by_turns
            while self.node.reactor.turn():
                pass
            while True:
                try:
                    data = self.socket.recv(1 << 20)
                except BlockingIOError:
                    break
                if not data:
                    return b"".join([*got, b"closed"])
                got.append(data)
        return b"".join(got)


@pytest.fixture
def new_peer() -> Iterator[Callable[..., Peer]]:
    peers: list[Peer] = []

    def make(compiled: bool, directory: Path | None = None) -> Peer:
        peers.append(Peer(compiled, directory))
        return peers[-1]

    yield make
    for peer in peers:
        peer.close()


def cut(data: bytes, rng: random.Random) -> list[bytes]:
    places = sorted(rng.randrange(len(data)) for _ in range(rng.choice([0, 1, 5, 40])))
    return [data[a:b] for a, b in zip([0, *places], [*places, len(data)], strict=True) if a < b]


Compare = Callable[..., Node]


@pytest.fixture
def compare(new_peer: Callable[[bool], Peer]) -> Compare:
    """Sends random requests (words, or bytes as they are sent) to a node of each kind, in the same random
    pieces, and asserts that all answers, what is counted and what is left in the keyspace agree. Returns the
    compiled node.
    """

    def run(
        seed: int, request: Callable[[random.Random], list[bytes] | bytes], reply: Encoder = RESP2
    ) -> Node:
        rng = random.Random(seed)
        compiled, handing = new_peer(True), new_peer(False)
        for peer in (compiled, handing):
            peer.connection.session.call.reply = reply
        for _ in range(30):
            made = [request(rng) for _ in range(rng.choice([1, 2, 30]))]
            data = b"".join(each if isinstance(each, bytes) else command(each) for each in made)
            pieces = cut(data, rng)
            assert compiled.exchange(pieces) == handing.exchange(pieces), pieces
            for peer in (compiled, handing):
                peer.node.clock.now_ms += 3
        _assert_alike(compiled.node, handing.node)
        return compiled.node

    return run


def _notes(database: Database) -> dict[bytes, int]:
    keys = list(database.keys())
    return {key: note for key in keys if (note := database.note_of(key, key_slot(key)))}


@pytest.fixture
def notes() -> Callable[[Database], dict[bytes, int]]:
    """What is noted of the use of a database's keys."""
    return _notes


def _assert_alike(compiled: Node, handing: Node) -> None:
    for name in ("commands_processed", "input_bytes", "output_bytes", "error_replies"):
        assert getattr(compiled.stats, name) == getattr(handing.stats, name), name
    assert compiled.changes.total == handing.changes.total
    for name, command_ in compiled.table.commands.items():
        assert command_.counts.calls == handing.table.commands[name].counts.calls, name
    for mine, other in zip(compiled.databases, handing.databases, strict=True):
        mine.check()
        assert (mine.count, mine.hits, mine.misses) == (other.count, other.hits, other.misses)
        assert _notes(mine) == _notes(other)
    assert dataset_digest(compiled.databases) == dataset_digest(handing.databases)
