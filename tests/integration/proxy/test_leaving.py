"""A node that shuts down or leaves its cluster finishes forwarded requests and closes its proxy clients."""

import socket

import pytest

from waiting import wait_until

from .conftest import PATIENCE

pytestmark = pytest.mark.costly

LEAVING = pytest.mark.parametrize("order", [("CLUSTER", "RESET"), ("SHUTDOWN", "NOSAVE")], ids=" ".join)


def held_write(cluster):
    """A client of the replica, whose write waits at node 0."""
    client = cluster.connect(3)
    assert cluster.admins[0].ask("CLIENT", "PAUSE", 60_000, "WRITE") == b"OK"
    client.post(("INCR", "b"))
    wait_until(lambda: b"cmd=incr" in cluster.admins[0].ask("CLIENT", "LIST"), "the write has arrived")
    return client


def is_refused(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


@pytest.mark.slow
@LEAVING
def test_a_forwarded_write_gets_its_reply(start_cluster, order):
    cluster = start_cluster(*PATIENCE)
    idle, subscriber = cluster.connect(3, ("PING",)), cluster.connect(3, ("SSUBSCRIBE", "a"))
    popping, reading, writer = cluster.connect(3), cluster.connect(3), held_write(cluster)
    popping.post(("BLPOP", "a", 0))
    reading.post(("XREAD", "BLOCK", 0, "STREAMS", "a", "$"))
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "2", "both are blocked")
    cluster.admins[3].post(order)
    assert [each.socket.recv(100) for each in (idle, subscriber, popping, reading)] == [b""] * 4
    wait_until(lambda: is_refused(cluster.proxy_ports[3]), "the proxy port is closed")
    cluster.admins[0].ask("CLIENT", "UNPAUSE")
    assert writer.next() == 1
    assert writer.socket.recv(100) == b""


@pytest.mark.slow
def test_a_write_that_takes_too_long_ends_with_its_connection(start_cluster):
    cluster = start_cluster()
    writer = held_write(cluster)
    assert cluster.admins[3].ask("CLUSTER", "RESET") == b"OK"
    assert writer.socket.recv(100) == b""


@pytest.mark.slow
def test_a_shutdown_waits_for_a_worker_to_read_its_jobs(start_cluster):
    cluster = start_cluster("--shutdown-timeout", "600")
    jobs = [b"%d" % number * 100_000 for number in range(100)]
    worker = cluster.connect(3, ("RPUSH", "a", *jobs))
    worker.post(*[("LPOP", "a", 10)] * 10)
    assert worker.socket.recv(1, socket.MSG_PEEK)
    cluster.admins[3].post(("SHUTDOWN", "NOSAVE"))
    wait_until(lambda: "Waiting for clients" in (cluster.nodes[3].directory / "node.log").read_text())
    assert [job for _ in range(10) for job in worker.next()] == jobs


@pytest.mark.slow
def test_an_aborted_shutdown_reopens_the_port(start_cluster):
    cluster = start_cluster(*PATIENCE)
    writer = held_write(cluster)
    cluster.direct(3).post(("SHUTDOWN", "NOSAVE"))
    wait_until(lambda: is_refused(cluster.proxy_ports[3]), "the proxy port is closed")
    assert cluster.admins[3].ask("SHUTDOWN", "ABORT") == b"OK"
    cluster.admins[0].ask("CLIENT", "UNPAUSE")
    assert writer.next() == 1
    assert cluster.connect(3).ask("GET", "b") == b"1"


def test_a_watched_transaction_is_not_sent_to_the_former_owner(cluster):
    """That node may be about to exit, which would leave the outcome unknown."""
    client = cluster.connect(0, ("WATCH", "c"), ("MULTI",), ("INCR", "c"))
    cluster.move(b"c", 1, 2)
    cluster.admins[1].ask("CONFIG", "RESETSTAT")
    assert client.ask("EXEC") is None
    assert "cmdstat_multi" not in cluster.admins[1].info("commandstats")
