"""SHUTDOWN waits for replicas that lack data, as redis-server does: what only the primary has would be lost
if they took over.
"""

import signal
import socket
from typing import Any

import pytest

WAITING = "Waiting for replicas before shutting down."


def ask_to_end(port: int) -> socket.socket:
    """SHUTDOWN, whose answer is the end of the connection."""
    client = socket.create_connection(("127.0.0.1", port))
    client.sendall(b"SHUTDOWN NOSAVE\r\n")
    return client


@pytest.mark.parametrize("kinds", ["shoal→shoal", "shoal→redis", "redis→shoal"])
def test_a_lagging_replica_gets_everything_first(lab: Any, kinds: str) -> None:
    primary, replica, proxy = lab.pair(kinds, "--shutdown-timeout", "60")
    lab.in_step(primary, replica)
    proxy.stall()
    primary.call("SET", "last", "words")
    with ask_to_end(primary.port):
        lab.wait_until(lambda: WAITING in primary.logged(), "the primary waits")
        assert primary.process.poll() is None
        assert replica.call("GET", "last") is None
        proxy.go_on()
        assert primary.process.wait(lab.deadline_s) == 0
    assert "Lagging replica" not in primary.logged()
    assert replica.call("GET", "last") == b"words"


@pytest.mark.parametrize("kind", ["shoal", "redis"])
def test_it_waits_no_longer_than_shutdown_timeout(lab: Any, kind: str) -> None:
    primary, replica, proxy = lab.pair(f"{kind}→shoal", "--shutdown-timeout", "1")
    lab.in_step(primary, replica)
    proxy.stall()
    primary.call("SET", "last", "words")
    with ask_to_end(primary.port):
        assert primary.process.wait(lab.deadline_s) == 0
    log = primary.logged()
    assert log.index(WAITING) < log.index("Lagging replica 127.0.0.1:")
    assert " behind master, lag=" in log


def test_a_replica_that_has_just_got_its_data_writes_them_first(lab: Any) -> None:
    """Its append-only file holds nothing until the first base is complete."""
    primary = lab.server("shoal")
    primary.call("DEBUG", "POPULATE", 100_000)
    replica = lab.server("shoal")
    replica.follow(primary.port)
    lab.wait_until(lambda: "MASTER <-> REPLICA sync: Finished" in replica.logged(), "it has its data")
    replica.process.send_signal(signal.SIGTERM)
    assert replica.process.wait(lab.deadline_s) == 0
    primary.end()
    replica.begin()
    assert replica.call("DBSIZE") == 100_000
