"""Compiled turns: what ends them, and that nobody is forgotten. What they answer is compared by all tests of
compiled commands.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from typing import Any

import pytest
import trio

from node.app.node import Node
from node.config.config import Config
from node.resp.encode import command
from node.net.connection import Connection

GET = command([b"GET", b"key"])


@pytest.fixture
def node(new_peer: Any) -> Any:
    return new_peer(True).node


@pytest.fixture
def clients(node: Any) -> Any:
    made = [_connect(node) for _ in range(3)]
    yield [client for client, _ in made]
    for client, connection in made:
        connection.fail("the test is over")
        client.close()


def _connect(node: Node) -> tuple[socket.socket, Connection]:
    theirs, ours = socket.socketpair()
    theirs.setblocking(False)
    ours.setblocking(False)
    return theirs, node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")


def _answered(clients: list[socket.socket]) -> int:
    answers = 0
    for client in clients:
        try:
            answers += client.recv(1000) == b"$-1\r\n"
        except BlockingIOError:
            continue
    return answers


def _slice_that_ends_in(hooks: list[Callable[[], None]]) -> float:
    """When a slice of time ends: while the first of these hooks runs."""
    end_s = time.monotonic() + 0.05

    def wait() -> None:
        while time.monotonic() <= end_s:
            pass

    hooks.append(wait)
    return end_s


def test_a_turn_that_only_answers_needs_no_python_and_any_other_is_settled(node: Any, clients: Any) -> None:
    settled: list[None] = []
    node.reactor.before_flush.append(lambda: settled.append(None))
    for count in range(1, 1000):  # one that begins another millisecond is settled too
        clients[0].send(GET)
        assert node.reactor.go_on()
        assert _answered(clients) == 1
        if len(settled) < count:
            break
    else:
        pytest.fail("every turn was settled")
    settled.clear()
    clients[0].send(command([b"OBJECT", b"HELP"]) + GET)
    assert node.reactor.go_on()
    assert settled
    assert clients[0].recv(10_000).endswith(b"$-1\r\n")


def test_who_there_was_no_time_for_is_served_next(node: Any, clients: Any) -> None:
    for client in clients:
        client.send(GET)
    assert node.reactor.go_on(_slice_that_ends_in(node.reactor.before_turn))
    assert _answered(clients) == 1
    assert not node.reactor.go_on(), "those who are late come first"
    assert node.reactor.turn()
    assert _answered(clients) == 2


def test_one_client_who_sends_without_end_does_not_take_trios_time(node: Any, clients: Any) -> None:
    settled: list[None] = []

    def send_more() -> None:
        settled.append(None)
        if len(settled) < 10:
            clients[0].send(GET)

    node.reactor.before_flush.append(send_more)
    clients[0].send(GET)
    assert node.reactor.go_on(_slice_that_ends_in(node.reactor.before_flush))
    assert len(settled) == 1


async def test_trio_has_its_turn_while_a_client_keeps_asking() -> None:
    """The client is another task of the same trio, and asks again as soon as it is answered."""
    node = Node(Config())
    theirs, connection = _connect(node)
    with trio.socket.from_stdlib_socket(theirs) as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.reactor.run)
            for _ in range(100):
                await client.send(GET)
                assert await client.recv(1000) == b"$-1\r\n"
            assert node.reactor._idleness.descriptor >= 0, (
                "this version of trio keeps its descriptor elsewhere"
            )
            connection.fail("the test is over")
            nursery.cancel_scope.cancel()
