"""What clients that wait for a key hear beside their reply, and when they get none, as the newest Redis and
Valkey have it.
"""

import socket
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import hiredis
import pytest

from waiting import wait_until

PEERS = ["redis-8/redis-server", "valkey-9/valkey-server"]
SETTLED = b"settled"

Request = list[str | int]
Heard = tuple[bytes, bytes]


class Client:
    """Keeps what it is sent as it came."""

    def __init__(self, port: int, opened: ExitStack) -> None:
        self._socket = opened.enter_context(socket.create_connection(("127.0.0.1", port), timeout=60))

    def send(self, *requests: Request) -> None:
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(args)) for args in requests))

    def hear(self, *requests: Request) -> bytes:
        """All up to the end of these requests."""
        self.send(*requests, ["ECHO", SETTLED.decode()])
        heard = b""
        while not heard.endswith(SETTLED + b"\r\n"):
            data = self._socket.recv(1 << 16)
            assert data, heard
            heard += data
        return heard


def _feed(port: int, hello: list[Request], waits: Request, feeds: list[Request]) -> Heard:
    """What a client hears that waits, and another that feeds it then; both have sent `hello` before."""
    with ExitStack() as opened:
        waiter, feeder, control = (Client(port, opened) for _ in range(3))
        for client in (waiter, feeder):
            client.hear(*hello)
        waiter.send(waits)
        wait_until(lambda: b"blocked_clients:1\r\n" in control.hear(["INFO", "clients"]), "a client waits")
        fed = feeder.hear(*feeds)
        return waiter.hear(), fed


@pytest.fixture
def both(ready_node: Callable[..., Any], start_peer: Callable[..., Any]) -> Callable[..., list[Heard]]:
    """`_feed` with our server, and with a peer."""

    def run(peer: str, *steps: Any) -> list[Heard]:
        return [_feed(server.port, *steps) for server in (ready_node(), start_peer(peer))]

    return run


READS: list[Request] = [["LRANGE", "a", 0, -1], ["LRANGE", "b", 0, -1]]


@pytest.mark.parametrize("peer", PEERS)
@pytest.mark.parametrize(
    "hears",
    [
        [["CLIENT", "TRACKING", "ON"], *READS],
        [["CLIENT", "TRACKING", "ON", "NOLOOP"], *READS],
        [["CONFIG", "SET", "notify-keyspace-events", "KEA"], ["PSUBSCRIBE", "__keyevent*"]],
    ],
    ids=["tracking", "tracking of others", "notifications"],
)
def test_a_client_that_waited_is_notified_of_its_own_changes_after_its_reply(
    both: Callable[..., list[Heard]], peer: str, hears: list[Request]
) -> None:
    ours, theirs = both(
        peer, [["HELLO", 3], *hears], ["BLMOVE", "a", "b", "LEFT", "RIGHT", 0], [["RPUSH", "a", "1"]]
    )
    assert ours == theirs


@pytest.mark.parametrize("peer", PEERS)
def test_a_key_that_a_transaction_outlives_is_taken_by_nobody(
    both: Callable[..., list[Heard]], peer: str
) -> None:
    """Its time is over when EXEC ends; the next element is the waiter's."""
    feeds: list[Request] = [
        ["MULTI"],
        ["RPUSH", "a", "1"],
        ["PEXPIRE", "a", 1],
        ["EVAL", "for _ = 1, 2e7 do end", 0],
        ["EXEC"],
        ["EXISTS", "a"],
        ["RPUSH", "a", "2"],
    ]
    ours, theirs = both(peer, [], ["BLPOP", "a", 0], feeds)
    assert ours == theirs
    assert ours[0].startswith(b"*2\r\n$1\r\na\r\n$1\r\n2\r\n")
