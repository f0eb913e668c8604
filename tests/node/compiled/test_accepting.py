"""Connections that the entrance makes and ends are those that Python would."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Any

import pytest

from node.config.table import BIND, PORT
from node.resp.encode import command
from node.net.connection import Connection
from node.dispatch.dispatcher import Dispatcher
from node.server.server import Server


class Door:
    """A node that listens, and whose reactor is turned by hand."""

    def __init__(self, peer: Any, port: int) -> None:
        self.node, self.boss, self._port = peer.node, peer, port
        self._clients: list[socket.socket] = []
        self.node.config.store(PORT, port)
        self.node.config.store(BIND, ("127.0.0.1",))
        self.node.net.listen()

    def turn(self) -> None:
        while self.node.reactor.turn():
            pass

    def visit(self) -> tuple[socket.socket, Any]:
        """A client, and the newest session."""
        client = socket.create_connection(("127.0.0.1", self._port), timeout=10)
        self._clients.append(client)
        self.turn()
        return client, list(self.node.clients)[-1]

    def ask(self, client: socket.socket, request: str | bytes) -> bytes:
        client.sendall(command(request.encode().split()) if isinstance(request, str) else request)
        self.turn()
        return client.recv(10_000)

    def order(self, request: str) -> None:
        assert self.boss.exchange([command(request.encode().split())]) == b"+OK\r\n"

    def close(self) -> None:
        for client in self._clients:
            client.close()
        self.turn()
        self.node.server.stop_listening()


@pytest.fixture
def door(new_peer: Any, free_port: Any) -> Iterator[Door]:
    made = Door(new_peer(True), free_port())
    yield made
    made.close()


def _parts(session: Any) -> list[Any]:
    return [session, session.call, session.transport, session.transport.parser]


def test_a_copy_shares_what_connections_share_and_nothing_else(door: Door) -> None:
    copies = [door.visit()[1] for _ in range(2)]
    door.order("CONFIG SET loglevel verbose")  # then Python makes them
    made = [door.visit()[1] for _ in range(2)]
    own = {"id", "address", "fd", "_socket", "session", "call", "transport", "parser"}
    for copy, other_copy, one, other in zip(*map(_parts, copies + made), strict=True):
        for name in set(type(one).__slots__) - own:
            assert getattr(copy, name) == getattr(one, name), name
            if isinstance(getattr(one, name), bytes | int | None):
                continue
            is_shared = getattr(one, name) is getattr(other, name)
            assert (getattr(copy, name) is getattr(other_copy, name)) == is_shared, name
    assert [session.id for session in copies + made] == list(range(copies[0].id, copies[0].id + 4))
    assert door.node.stats.connections_received == 4


def test_an_ordinary_visit_needs_no_dispatcher_and_leaves_nothing(door: Door, monkeypatch: Any) -> None:
    door.order("CONFIG SET requirepass secret")
    sessions, sources = dict(door.node.clients.sessions), dict(door.node.reactor.sources)
    for owner, name in (
        (Server, "connect"),
        (Connection, "feed"),
        (Connection, "fail"),
        (Dispatcher, "execute"),
    ):
        monkeypatch.setattr(owner, name, lambda *_, name=name: pytest.fail(f"Python was asked to {name}"))
    client, session = door.visit()
    assert session.address == b"127.0.0.1:%d" % client.getsockname()[1]
    assert session.local_address == b"127.0.0.1:%d" % client.getpeername()[1]
    assert door.ask(client, "AUTH wrong").startswith(b"-WRONGPASS")
    asked = b"".join(command(each.split()) for each in (b"AUTH secret", b"SELECT 1", b"SET a 1", b"GET a"))
    assert door.ask(client, asked) == b"+OK\r\n+OK\r\n+OK\r\n$1\r\n1\r\n"
    client.close()
    door.turn()
    monkeypatch.undo()
    assert (door.node.clients.sessions, door.node.reactor.sources) == (sessions, sources)


@pytest.mark.parametrize(
    ("order", "reply"),
    [
        ("CONFIG SET requirepass secret", b"-NOAUTH"),
        ("ACL SETUSER default off", b"-NOAUTH"),
        ("ACL SETUSER default -get", b"-NOPERM"),
        ("CONFIG SET maxclients 2", b"-ERR max number of clients"),
    ],
)
def test_the_next_connection_follows_a_change(door: Door, order: str, reply: bytes) -> None:
    assert door.ask(door.visit()[0], "GET a") == b"$-1\r\n"
    door.order(order)
    assert door.ask(door.visit()[0], "GET a").startswith(reply)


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
def test_who_has_not_logged_in_gets_no_further(door: Door, sent: bytes, reply: bytes) -> None:
    door.order("CONFIG SET requirepass secret")
    assert reply in door.ask(door.visit()[0], sent)


@pytest.mark.parametrize("sent", ["SUBSCRIBE c", "WATCH a", "CLIENT TRACKING ON", "MONITOR", "MULTI"])
def test_services_hear_of_the_end_of_a_client_that_they_know(door: Door, sent: str) -> None:
    ended: list[Any] = []
    door.node.clients.on_removed.append(ended.append)
    client, session = door.visit()
    door.ask(client, sent)
    client.close()
    door.turn()
    assert ended == [session]
