"""The requests of a client that closes its connection without reading run, as on a single server."""

import socket
import ssl
import struct

import pytest

from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

WRITES = {
    "plain": lambda key: [("SET", key, 1)],
    "transaction": lambda key: [("MULTI",), ("SET", key, 1), ("EXEC",)],
    "watched": lambda key: [("WATCH", key), ("MULTI",), ("SET", key, 1), ("EXEC",)],
    "after a query": lambda key: [("FT._LIST",), ("SET", key, 1)],
    "after reads that could block": lambda key: [
        ("XREAD", "STREAMS", "c", 0),
        ("XREADGROUP", "GROUP", "g", "me", "STREAMS", "c", ">"),
        ("TS.READ", "c", 0),
        ("SET", key, 1),
    ],
    "split": lambda key: [("MSET", key, 1, "other", 1), ("DEL", "other", "a")],
}


def connect(cluster, node):
    return cluster.connect(node, ("CLIENT", "SETNAME", "leaving"))


def wait_until_gone(cluster, node):
    wait_until(lambda: b"name=leaving" not in cluster.admins[node].ask("CLIENT", "LIST"))


def hang_up(cluster, node, client):
    """Returns when the node has had the turns to notice it."""
    client.socket.close()
    for _ in range(10):
        cluster.admins[node].ask("CLIENT", "LIST")


def pause_writes(admin):
    assert admin.ask("CLIENT", "PAUSE", 60_000, "WRITE") == b"OK"


@pytest.mark.parametrize("ending", ["close", "half-close", "reset", "QUIT"])
@pytest.mark.parametrize("kind", WRITES)
def test_all_requests_run(cluster, kind, ending):
    subscriber = cluster.connect(1, ("SUBSCRIBE", "news"))
    for number in range(5):
        client, keys = connect(cluster, 0), [f"{number}:{each}" for each in range(10)]
        requests = [request for key in keys for request in (*WRITES[kind](key), ("PUBLISH", "news", key))]
        client.post(*requests, *[("QUIT",)] * (ending == "QUIT"))
        if ending == "reset":
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if ending == "half-close":
            client.socket.shutdown(socket.SHUT_WR)
        else:
            client.socket.close()
    wait_until_gone(cluster, 0)
    assert cluster.connect(0).ask("DBSIZE") == 50
    assert len({subscriber.next()[2] for _ in range(50)}) == 50


def test_all_requests_run_over_tls(free_port, tls_arguments, certificates):
    config = dict(zip(tls_arguments[::2], tls_arguments[1::2], strict=True))
    config |= {"tls-auth-clients": "no", "cluster-node-timeout": 15_000}
    port, context = free_port(), ssl.create_default_context(cafile=certificates / "ca.crt")
    own = [{"tls-port": free_port(), "cluster-proxy-tls-port": port}, {}]
    with Cluster(shards=2, replicas=0, config=config, node_config=own) as pair:
        for _ in range(5):
            plain = wait_until(lambda: socket.create_connection(("127.0.0.1", port)), not_yet=ConnectionError)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with context.wrap_socket(plain, server_hostname="node.example") as client:
                client.sendall(b"INCR a\r\nPUBLISH news 1\r\n" * 10)
        wait_until(lambda: pair.nodes[1].call("GET", "a") == b"50")


def test_requests_outlast_a_pause_also_those_still_in_the_socket(cluster, at):
    client, owner = connect(cluster, at), cluster.admins[1]
    pause_writes(owner)
    client.post(("INCR", "c"), ("TIME",))
    wait_until(lambda: owner.info("clients")["blocked_clients"] == "1")
    client.post(*[("INCR", "c"), ("TIME",)] * 9)
    hang_up(cluster, at, client)
    owner.ask("CLIENT", "UNPAUSE")
    wait_until_gone(cluster, at)
    assert owner.ask("GET", "c") == b"10"


def test_requests_follow_a_moving_slot(cluster):
    client = connect(cluster, 0)
    pause_writes(cluster.admins[2])
    client.post(("INCR", "c"), ("INCR", "a"), *[("TIME",), ("INCR", "c")] * 9)
    hang_up(cluster, 0, client)
    cluster.move(b"c", 1, 0)
    cluster.admins[2].ask("CLIENT", "UNPAUSE")
    wait_until_gone(cluster, 0)
    assert cluster.admins[0].ask("GET", "c") == b"10"


def test_a_blocking_pop_takes_nothing_that_is_pushed_after_the_hang_up(cluster, at):
    client = connect(cluster, at)
    pause_writes(cluster.admins[2])
    client.post(("SET", "a", 1), ("BLPOP", "c", 0))
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "1")
    hang_up(cluster, at, client)
    cluster.admins[1].ask("RPUSH", "c", "job")
    cluster.admins[2].ask("CLIENT", "UNPAUSE")
    wait_until_gone(cluster, at)
    assert cluster.connect(at).pipeline(("GET", "a"), ("LLEN", "c")) == [b"1", 1]


@pytest.mark.parametrize("endless", [("WAIT", 5, 0), ("XREAD", "BLOCK", 0, "STREAMS", "c", "$")])
def test_a_hang_up_ends_an_endless_wait(cluster, at, endless):
    client = connect(cluster, at)
    client.post(("SET", "a", 1), endless)
    client.socket.close()
    wait_until_gone(cluster, at)
    assert cluster.admins[2].ask("GET", "a") == b"1"


def test_requests_after_a_long_reply_run_on_an_ordinary_port(cluster):
    client = cluster.direct(1)
    client.ask("CLIENT", "SETNAME", "leaving")
    client.post(*[("COMMAND", "DOCS"), ("INCR", "c")] * 3)
    client.socket.close()
    wait_until_gone(cluster, 1)
    assert cluster.admins[1].ask("GET", "c") == b"3"


def test_confirmed_replies_follow_a_half_close_on_an_ordinary_port(start_cluster):
    cluster = start_cluster(
        "--min-replicas-to-acknowledge", "1", "--min-replicas-acknowledge-timeout", "60000"
    )
    wait_until(lambda: cluster.admins[1].ask("SET", "c", 0) == b"OK")
    for count in range(1, 20):
        client = cluster.direct(1)
        client.post(("INCR", "c"))
        client.socket.shutdown(socket.SHUT_WR)
        assert client.next() == count
        assert client.socket.recv(1) == b""
