"""WAIT and WAITAOF on a proxy port never confirm a write that was lost."""

from contextlib import ExitStack

import pytest
import redis

from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # only a cache loses writes that it has acknowledged

WRITES = [
    ["SET c 1"],
    ["MSET b 1 c 1"],
    ["MULTI", "SET c 1", "EXEC"],
    ["WATCH c", "MULTI", "SET c 1", "EXEC"],
    ["EVAL redis.call('SET',KEYS[1],1) 1 c"],
    ["BLPOP {c}list 0.001"],
    ["FUNCTION FLUSH"],
]


@pytest.fixture(scope="module")
def shared(free_port):
    config = {"appendonly": "yes", "cluster-node-timeout": 15_000}
    with Cluster(
        config=config, node_config=[{"cluster-proxy-port": free_port()} for _ in range(6)]
    ) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    shared.heal()
    return shared


@pytest.fixture
def connect():
    """Connects to the proxy port of a node, and sends requests."""

    def connect_to(node, *requests):
        port = int(admin(node, "CONFIG GET cluster-proxy-port")[1])
        client = redis.Connection("127.0.0.1", port, socket_timeout=60)
        stack.callback(client.disconnect)
        wait_until(lambda: ask(client, "PING"), not_yet=redis.ConnectionError)
        for request in requests:
            assert not isinstance(ask(client, request), str)
        return client

    with ExitStack() as stack:
        yield connect_to


def reply(client):
    """An error is given as its first word."""
    try:
        return client.read_response()
    except redis.ResponseError as error:
        return str(error).split()[0]


def ask(client, request):
    client.send_command(*request.split())
    return reply(client)


def admin(node, request):
    return node.call(*request.split())


def take_over(cluster, replica, key="c"):
    admin(replica, "CLUSTER FAILOVER TAKEOVER")
    wait_until(lambda: cluster.primary_of(key) is replica)


def test_a_primary_dies_before_it_has_replicated_the_write(cluster, connect):
    primary, (replica,), other = cluster.primary_of("c"), cluster.replicas_of("c"), cluster.primary_of("b")
    unaffected = [connect(other, "SET b 1", "GET c"), connect(other, "SET c 1", "WAIT 1 0")]
    cluster.partition(replica)
    waiting, timed_out = connect(other, "SET {c}lost 1"), connect(other, "SET c 1", "WAIT 1 1")
    writers = [connect(other, *requests) for requests in WRITES]
    waiting.send_command("WAIT", 1, 0)
    wait_until(lambda: b"blocked_clients:1" in admin(primary, "INFO clients"))
    primary.kill()
    admin(replica, "CLUSTER FAILOVER TAKEOVER")
    cluster.heal()
    assert admin(replica, "GET {c}lost") is None
    assert reply(waiting) == "UNCONFIRMED"
    for client in (timed_out, *writers):
        assert [ask(client, "WAITAOF 1 1 0"), ask(client, "WAIT 1 0")] == ["UNCONFIRMED"] * 2
    assert ask(waiting, "SET c 2") == b"OK"
    assert [ask(client, "WAIT 1 0") for client in (waiting, *unaffected)] == [1, 1, 1]


def test_a_primary_is_replaced_while_its_links_stay_open(cluster, connect):
    (replica,) = cluster.replicas_of("c")
    clients = [connect(node, "SET c 1") for node in (*cluster.primaries, replica)]
    take_over(cluster, replica)
    cluster.settle()
    assert [ask(client, "WAIT 1 0") for client in clients] == ["UNCONFIRMED"] * 4


def test_a_primary_restarts_without_a_failover(cluster, connect):
    client, primary = connect(cluster.primary_of("b"), "SET c 1"), cluster.primary_of("c")
    primary.kill()
    primary.restart()
    assert ask(client, "WAITAOF 1 0 0") == "UNCONFIRMED"


def test_a_lost_link_loses_no_write(cluster, connect):
    client = connect(cluster.primary_of("b"), "SET c 1")
    assert admin(cluster.primary_of("c"), "CLIENT KILL NAME shoal-proxy")
    assert ask(client, "WAIT 1 0") == 1


def test_planned_failovers_cause_no_error(cluster, connect):
    primary, other = cluster.primary_of("c"), cluster.primary_of("b")
    clients = [connect(node, "SET c 1") for node in cluster.nodes]
    late, waiting = connect(other, "SET c 1"), connect(other, "SET c 1")
    waiting.send_command("WAIT", 2, 1000)
    cluster.failover(primary)
    assert [ask(client, "WAIT 1 0") for client in clients] == [1] * 6
    assert reply(waiting) in (0, 1)
    primary.restart()
    cluster.settle()
    cluster.failover(primary)
    assert ask(late, "WAITAOF 1 1 0") == [1, 1]


def test_a_write_follows_its_slot(cluster, connect):
    first, second = (connect(cluster.primary_of("b"), "SET d 1") for _ in range(2))
    assert cluster.primary_of("d") is cluster.primary_of("a")
    cluster.reshard([cluster.slot_of("d")], to=cluster.primary_of("c"))
    take_over(cluster, *cluster.replicas_of("a"), "a")
    cluster.settle()
    assert ask(first, "WAIT 1 0") == 1
    take_over(cluster, *cluster.replicas_of("c"))
    cluster.settle()
    assert ask(second, "WAIT 1 0") == "UNCONFIRMED"


def open_slot(slot, source, target):
    admin(target, f"CLUSTER SETSLOT {slot} IMPORTING {source.node_id}")
    admin(source, f"CLUSTER SETSLOT {slot} MIGRATING {target.node_id}")


def test_a_primary_that_imports_its_first_slot_is_counted(connect, free_port):
    with Cluster(
        shards=1,
        node_config=[{"cluster-proxy-port": free_port()}, {}],
        config={"cluster-node-timeout": 15_000},
    ) as cluster:
        source, target = cluster.primary_of("a"), cluster.join(cluster.start_node())
        open_slot(cluster.slot_of("a"), source, target)
        client = connect(source, "WAIT 1 0", "SET a 1")
        flusher = connect(source, "FLUSHALL")
        assert ask(client, "WAIT 1 50") == ask(flusher, "WAIT 1 200") == 0
        target.kill()
        assert ask(client, "WAIT 1 0") == ask(flusher, "WAIT 1 0") == "UNCONFIRMED"


def test_a_write_at_the_target_of_an_open_slot(cluster, connect):
    source, target, slot = cluster.primary_of("a"), cluster.primary_of("c"), cluster.slot_of("a")
    open_slot(slot, source, target)
    client = connect(source, "SET a 1")
    assert [ask(client, "WAIT 1 0"), ask(client, "DEL a")] == [1, 1]
    for node in (source, target):
        admin(node, f"CLUSTER SETSLOT {slot} STABLE")
    take_over(cluster, *cluster.replicas_of("c"))
    cluster.settle()
    assert ask(client, "WAIT 1 0") == "UNCONFIRMED"
