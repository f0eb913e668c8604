"""A node that cannot serve leaves the proxy port that it shares."""

import socket
from contextlib import ExitStack, suppress

import psutil
import pytest

from shoal.testing import Cluster, Error
from waiting import wait_until
from wire import REPLY_DEADLINE_S

ENOUGH = 40  # connections to reach every node


@pytest.fixture(scope="module")
def started():
    config = {"cluster-node-timeout": 60_000, "cluster-proxy-prefer-primaries": "no"}
    with Cluster(shards=3, replicas=0, proxy=True, config=config) as cluster:
        cluster.join(cluster.start_node(), replica_of=cluster.nodes[1])
        yield cluster
        assert not any("Traceback" in node.log for node in cluster.nodes)


@pytest.fixture
def shared(started):
    """Node 1 has the key c, and node 3 is its replica."""
    wait_until(lambda: listening(started) == [0, 1, 2, 3], "all nodes accept")
    yield started
    started.heal()


@pytest.fixture
def connect(shared):
    address = ("127.0.0.1", shared.proxy_port)
    with ExitStack() as stack:
        yield lambda: stack.enter_context(socket.create_connection(address, REPLY_DEADLINE_S))


def listening(cluster) -> list[int]:
    return [
        number
        for number, node in enumerate(cluster.nodes)
        if psutil.pid_exists(node.pid)
        for each in psutil.Process(node.pid).net_connections("tcp4")
        if (each.status, each.laddr.port) == (psutil.CONN_LISTEN, cluster.proxy_port)
    ]


def ask(client: socket.socket, request: bytes = b"EXISTS c") -> bytes:
    """Empty if the connection has been closed."""
    with suppress(ConnectionError):
        client.sendall(request + b"\r\n")
        return client.recv(1000)
    return b""


def client_of(node, connect) -> socket.socket:
    while True:
        client = connect()
        assert ask(client) == b":0\r\n"
        ends = [(each.laddr, each.raddr) for each in psutil.Process(node.pid).net_connections("tcp4")]
        if (client.getpeername(), client.getsockname()) in ends:  # a bus link may have the same source port
            return client


@pytest.mark.parametrize("number", [0, 3], ids=["primary", "replica"])
@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_no_client_is_left_at_a_node_with_a_fault(shared, connect, fault, number):
    node = shared.nodes[number]
    own, other = client_of(node, connect), client_of(shared.nodes[2], connect)
    node.pause() if fault == "pause" else shared.partition(node)
    assert {ask(connect()) for _ in range(ENOUGH)} == {b":0\r\n"}
    assert (ask(own), ask(other)) == (b"", b":0\r\n")
    node.resume() if fault == "pause" else shared.reconnect()
    assert number in listening(shared)


def test_a_node_notices_by_itself_that_it_is_cut_off(shared):
    *others, replica = shared.nodes
    for node in others:
        node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, replica.node_id)
    replica.call("CONFIG", "SET", "cluster-node-timeout", 200)
    wait_until(lambda: listening(shared) == [0, 1, 2], "it leaves")
    replica.call("CONFIG", "SET", "cluster-node-timeout", 60_000)
    replica.restart()


def test_clients_get_an_error_when_no_node_can_serve(shared, connect):
    for node in shared.nodes:
        node.call("CONFIG", "SET", "cluster-proxy-timeout", 1)
        node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *(n.node_id for n in shared.nodes if n != node))
    wait_until(lambda: listening(shared) == [0, 1, 2, 3], "all nodes accept")
    assert {ask(connect(), b"EXISTS a b")[:12] for _ in range(ENOUGH)} == {b"-CLUSTERDOWN"}
    for node in shared.nodes:
        node.call("CONFIG", "SET", "cluster-proxy-timeout", 20_000)
    shared.nodes[2].call("DEBUG", "FAULT", "HEAL")
    wait_until(lambda: listening(shared) == [2], "the others leave")


def test_a_stale_replica_keeps_its_clients_and_takes_no_more(shared, connect):
    primary, replica = shared.nodes[1], shared.nodes[3]
    client = client_of(replica, connect)
    replica.call("CONFIG", "SET", "replica-serve-stale-data", "no")
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, primary.address)
    wait_until(lambda: listening(shared) == [0, 1, 2], "it leaves")
    assert ask(client, b"EXISTS a") == b":0\r\n"
    replica.call("CONFIG", "SET", "replica-serve-stale-data", "yes")


def test_an_order_to_leave_expires(shared):
    node = shared.nodes[0]
    for wrong in (-1, "x", 3_600_001):
        with pytest.raises(Error, match="ERR"):
            node.call("CLUSTER", "LEAVE-PROXY-PORT", wrong)
    node.call("CLUSTER", "LEAVE-PROXY-PORT", 600_000)
    assert listening(shared) == [1, 2, 3]
    node.call("CLUSTER", "LEAVE-PROXY-PORT", 1)
    wait_until(lambda: 0 in listening(shared), "it returns")


def test_replicas_accept_unless_two_primaries_do():
    with Cluster(shards=3, replicas=1, proxy=True) as cluster:

        def primaries() -> list[int]:
            return [number for number, node in enumerate(cluster.nodes) if node in cluster.primaries]

        def is_served() -> bool:
            with socket.create_connection(("127.0.0.1", cluster.proxy_port), REPLY_DEADLINE_S) as client:
                return ask(client, b"PING") == b"+PONG\r\n"

        wait_until(lambda: listening(cluster) == [0, 1, 2], "only primaries accept")
        for node in cluster.nodes[:3]:
            node.call("CLUSTER", "LEAVE-PROXY-PORT", 600_000)
        wait_until(lambda: listening(cluster), "a replica stands in")
        assert is_served()
        for node in cluster.nodes[:3]:
            node.call("CLUSTER", "LEAVE-PROXY-PORT", 0)
        cluster.nodes[0].kill()
        assert all(is_served() for _ in range(ENOUGH))
        wait_until(
            lambda: len(primaries()) == 3 and listening(cluster) == primaries(), "its successor accepts"
        )


def test_the_replicas_of_a_single_primary_accept():
    with Cluster(one_shard=True) as cluster:
        wait_until(lambda: listening(cluster) == [0, 1, 2], "all nodes accept")
