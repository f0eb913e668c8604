"""Accepting connections: what a new client starts with, and what a closed one leaves behind."""

import socket
from collections.abc import Iterator
from typing import Any

import pytest

from node.config.table import BIND, PORT
from node.resp.encode import command
from peers import run_until_idle


class Listening:
    """A node that listens, and whose event loop is turned by hand."""

    def __init__(self, peer: Any, port: int) -> None:
        self.node, self.admin, self._port = peer.node, peer, port
        self._clients: list[socket.socket] = []
        self.node.config.store(PORT, port)
        self.node.config.store(BIND, ("127.0.0.1",))
        self.node.server.listen()

    def turn(self) -> None:
        run_until_idle(self.node)

    def connect(self) -> tuple[socket.socket, Any]:
        """A new connection: its socket, and the node's newest client."""
        client = socket.create_connection(("127.0.0.1", self._port), timeout=10)
        self._clients.append(client)
        self.turn()
        return client, list(self.node.clients)[-1]

    def ask(self, client: socket.socket, request: str | bytes) -> bytes:
        client.sendall(command(request.encode().split()) if isinstance(request, str) else request)
        self.turn()
        return client.recv(10_000)

    def order(self, request: str) -> None:
        assert self.admin.exchange([command(request.encode().split())]) == b"+OK\r\n"

    def close(self) -> None:
        for client in self._clients:
            client.close()
        self.turn()
        self.node.server.stop_listening()


@pytest.fixture
def server(new_peer: Any, free_port: Any) -> Iterator[Listening]:
    made = Listening(new_peer(), free_port())
    yield made
    made.close()


@pytest.mark.parametrize("level", ["notice", "verbose"])
def test_clients_get_consecutive_ids_and_share_no_state(server: Listening, level: str) -> None:
    server.order(f"CONFIG SET loglevel {level}")
    sockets, clients = zip(*(server.connect() for _ in range(3)), strict=True)
    for request in ("HELLO 3 SETNAME first", "SELECT 1", "WATCH a", "MULTI", "GET a"):
        server.ask(sockets[0], request)
    assert server.ask(sockets[1], "CLIENT GETNAME") == b"$-1\r\n"
    for other in (*clients[1:], server.connect()[1]):
        assert (other.protocol, other.db.index, other.in_transaction) == (2, 0, False)
    assert [client.id for client in clients] == list(range(clients[0].id, clients[0].id + 3))
    assert server.node.stats.connections_received == 5  # with that of `admin`


def test_a_closed_connection_leaves_nothing(server: Listening) -> None:
    server.order("CONFIG SET requirepass secret")
    before = dict(server.node.clients.by_id)
    client, accepted = server.connect()
    fd = accepted.fd
    assert server.node.loop.source(fd) is accepted
    assert accepted.address == b"127.0.0.1:%d" % client.getsockname()[1]
    assert accepted.local_address == b"127.0.0.1:%d" % client.getpeername()[1]
    assert server.ask(client, "AUTH wrong").startswith(b"-WRONGPASS")
    asked = b"".join(command(each.split()) for each in (b"AUTH secret", b"SELECT 1", b"SET a 1", b"GET a"))
    assert server.ask(client, asked) == b"+OK\r\n+OK\r\n+OK\r\n$1\r\n1\r\n"
    client.close()
    server.turn()
    assert server.node.clients.by_id == before
    assert server.node.loop.source(fd) is None


@pytest.mark.parametrize(
    ("order", "reply"),
    [
        ("CONFIG SET requirepass secret", b"-NOAUTH"),
        ("ACL SETUSER default off", b"-NOAUTH"),
        ("ACL SETUSER default -get", b"-NOPERM"),
        ("CONFIG SET maxclients 2", b"-ERR max number of clients"),
    ],
)
def test_the_next_connection_follows_a_change(server: Listening, order: str, reply: bytes) -> None:
    assert server.ask(server.connect()[0], "GET a") == b"$-1\r\n"
    server.order(order)
    assert server.ask(server.connect()[0], "GET a").startswith(reply)


@pytest.mark.parametrize(
    ("sent", "reply"),
    [
        (b"*11\r\n", b"unauthenticated multibulk length"),
        (b"*2\r\n$4\r\nAUTH\r\n$20000\r\n", b"unauthenticated bulk length"),
        (command([b"AUTH", b"x" * 20_000]), b"unauthenticated bulk length"),
        (command([b"AUTH", b"wrong"]) + command([b"GET", b"a"]), b"disabled.\r\n-NOAUTH"),
        (command([b"HELLO", b"3"]), b"-NOAUTH HELLO"),
        (command([b"SELECT", b"1"]), b"-NOAUTH"),
        (command([b"MULTI"]) + command([b"GET", b"a"]) + command([b"EXEC"]), b"-NOAUTH"),
    ],
    ids=range(7),
)
def test_a_client_that_has_not_logged_in_gets_no_further(
    server: Listening, sent: bytes, reply: bytes
) -> None:
    server.order("CONFIG SET requirepass secret")
    assert reply in server.ask(server.connect()[0], sent)


@pytest.mark.parametrize("sent", ["SUBSCRIBE c", "CLIENT TRACKING ON", "MONITOR"])
def test_services_are_notified_of_the_end_of_a_client_that_they_know(server: Listening, sent: str) -> None:
    ended: list[Any] = []
    server.node.clients.on_removed.append(ended.append)
    client, accepted = server.connect()
    server.ask(client, sent)
    client.close()
    server.turn()
    assert ended == [accepted]


def test_a_client_that_leaves_in_a_transaction_leaves_nothing(server: Listening) -> None:
    client, accepted = server.connect()
    assert server.ask(client, b"MULTI\r\nSET a 1\r\n") == b"+OK\r\n+QUEUED\r\n"
    client.close()
    server.turn()
    assert accepted.id not in server.node.clients.by_id
    assert server.ask(server.connect()[0], "GET a") == b"$-1\r\n"
