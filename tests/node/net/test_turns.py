"""Turns of the event loop: what ends them, and that no client is forgotten."""

import socket
import time
from collections.abc import Callable
from typing import Any

import pytest
import trio

from node.app.node import Node
from node.config.config import Config
from node.net.idleness import Idleness
from node.resp.encode import command
from peers import Peer

GET = command([b"GET", b"key"])


@pytest.fixture
def peer(new_peer: Callable[[], Peer]) -> Peer:
    return new_peer()


@pytest.fixture
def node(peer: Peer) -> Node:
    return peer.node


@pytest.fixture
def clients(peer: Peer) -> list[socket.socket]:
    return [peer.another().socket for _ in range(3)]


def _answered(clients: list[socket.socket]) -> int:
    answers = 0
    for client in clients:
        try:
            answers += client.recv(1000) == b"$-1\r\n"
        except BlockingIOError:
            continue
    return answers


def _make_every_call_outlast_the_slice(node: Node) -> None:
    def spin(*_: object) -> None:
        end_s = time.monotonic() + 0.005
        while time.monotonic() <= end_s:
            pass

    node.timing.on_slow.append(spin)
    node.dispatcher.execute(node.new_client(0), [b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"])


def test_before_sleep_runs_only_after_a_turn_in_which_python_ran(node: Any, clients: Any) -> None:
    settled: list[None] = []
    node.loop.before_sleep.append(lambda: settled.append(None))
    for count in range(1, 1000):  # it also runs after the `periodic_hooks` hooks
        clients[0].send(GET)
        assert node.loop.run_turns()
        assert _answered(clients) == 1
        if len(settled) < count:
            break
    else:
        pytest.fail("every turn was settled")
    settled.clear()
    clients[0].send(command([b"OBJECT", b"HELP"]) + GET)
    assert node.loop.run_turns()
    assert settled
    assert clients[0].recv(10_000).endswith(b"$-1\r\n")


def test_clients_that_did_not_fit_in_a_slice_are_served_first_in_the_next(node: Any, clients: Any) -> None:
    _make_every_call_outlast_the_slice(node)
    for client in clients:
        client.send(GET)
    served = []
    for _ in clients:
        assert node.loop.run_turns() == 1
        [client] = [each for each in clients if _answered([each])]
        served.append(client)
        client.send(GET)
    assert set(served) == set(clients)


@pytest.mark.linux
def test_a_hang_up_that_was_polled_before_a_client_resumed_drops_no_request(node: Any, clients: Any) -> None:
    pusher, waiter, _ = clients
    for request in (b"BLPOP list 0\r\n", b"SET key value\r\n"):
        waiter.send(request)
        while node.loop.run_turns():
            pass
    _make_every_call_outlast_the_slice(node)
    pusher.send(b"RPUSH list job\r\n")
    waiter.shutdown(socket.SHUT_WR)
    while node.loop.run_turns():
        pass
    assert waiter.recv(1000).endswith(b"job\r\n+OK\r\n")


def test_one_client_that_sends_without_end_does_not_take_trios_time(node: Any, clients: Any) -> None:
    turns: list[None] = []

    def send_more(*_: object) -> None:
        turns.append(None)
        if len(turns) < 10:
            clients[0].send(GET)

    _make_every_call_outlast_the_slice(node)
    node.timing.on_slow.append(send_more)
    clients[0].send(GET)
    assert node.loop.run_turns() == 1
    assert len(turns) == 1


async def test_trio_has_its_turn_while_a_client_keeps_asking() -> None:
    """The client is another task of the same trio, and asks again as soon as it is answered."""
    node = Node(Config())
    peer = Peer(node)
    with trio.socket.from_stdlib_socket(peer.socket) as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.loop.run)
            for _ in range(100):
                await client.send(GET)
                assert await client.recv(1000) == b"$-1\r\n"
            peer.close()
            nursery.cancel_scope.cancel()


async def test_trios_descriptor_is_found() -> None:
    idleness = Idleness()
    await idleness.begin()
    assert idleness.descriptor >= 0, "this version of trio keeps its descriptor elsewhere"
    idleness.end()
