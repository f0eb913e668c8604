"""Clients on real sockets of a node in this process, whose event loop the test turns by hand.

tests/node/conftest.py has the fixtures.
"""

import random
import socket
from collections.abc import Iterable
from itertools import pairwise

from gossip.slots import key_slot
from node.app.node import Node
from node.dataset.database import Database
from node.dataset.digest import dataset_digest

NOW_MS = 1_700_000_000_000


class Peer:
    """Both ends of a connection: `socket` is the test's, `client` the node's."""

    def __init__(self, node: Node, address: bytes = b"127.0.0.1:1") -> None:
        self.node = node
        self.socket, ours = socket.socketpair()
        self.socket.setblocking(False)
        ours.setblocking(False)
        self.client = node.admission.connect(ours.detach(), None, address, b"127.0.0.1:2")
        self._others: list[Peer] = []

    def another(self) -> Peer:
        """One more client of the same node, which is closed with this one."""
        self._others.append(Peer(self.node, b"127.0.0.1:%d" % (len(self._others) + 3)))
        return self._others[-1]

    def close(self) -> None:
        for other in self._others:
            other.close()
        self.client.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        """Sends bytes and lets the node serve them, but reads nothing."""
        self.socket.sendall(data)
        run_until_idle(self.node)

    def received(self) -> bytes:
        """What has arrived; `closed` stands for the end of the connection."""
        got: list[bytes] = []
        try:
            while data := self.socket.recv(1 << 20):
                got.append(data)
        except BlockingIOError:
            return b"".join(got)
        return b"".join([*got, b"closed"])

    def exchange(self, pieces: Iterable[bytes]) -> bytes:
        """What comes back for bytes that arrive in these pieces."""
        got = []
        for piece in pieces:
            self.send(piece)
            got.append(self.received())
            if not self.client.is_connected:
                break
        return b"".join(got)

    def exchange_long(self, *pieces: bytes) -> bytes:
        """Like `exchange`, for requests and replies that do not fit in the socket's buffer."""
        got = []
        for piece in pieces:
            for at in range(0, len(piece), 50_000):
                got.append(self.exchange([piece[at : at + 50_000]]))
                while got[-1] and self.client.is_connected:
                    got.append(self.exchange([b""]))
        return b"".join(got)


def run_until_idle(node: Node) -> None:
    while node.loop.run_turns():
        pass


def cut(data: bytes, rng: random.Random) -> list[bytes]:
    """The data in random pieces."""
    positions = sorted(rng.randrange(len(data)) for _ in range(rng.choice([0, 1, 5, 40])))
    return [data[a:b] for a, b in pairwise([0, *positions, len(data)]) if a < b]


def lru_data_of(database: Database) -> dict[bytes, int]:
    """The access time or frequency of each key that has one, in its stored form."""
    keys = list(database.keys())
    return {key: lru for key in keys if (lru := database.lru_of(key, key_slot(key)))}


def assert_alike(one: Node, other: Node) -> None:
    """Two nodes have the same statistics and the same data."""
    for name in ("commands_processed", "input_bytes", "output_bytes", "error_replies"):
        assert getattr(one.stats, name) == getattr(other.stats, name), name
    assert one.changes.total == other.changes.total
    for name, command in one.table.commands.items():
        assert command.counts.calls == other.table.commands[name].counts.calls, name
    for mine, theirs in zip(one.databases, other.databases, strict=True):
        mine.check()
        assert (mine.count, mine.hits, mine.misses) == (theirs.count, theirs.hits, theirs.misses)
        assert lru_data_of(mine) == lru_data_of(theirs)
    assert dataset_digest(one.databases) == dataset_digest(other.databases)
