"""Cursors survive clients that keep them in a double, and print that as Lua does, and changes of node."""

from itertools import cycle, islice

import pytest
import redis

from gossip.slots import database_slot
from shoal import testing
from shoal.testing.forks import HASH_SEEDS
from waiting import wait_until

pytestmark = pytest.mark.costly

NAMES = sorted(b"{c}%d" % number for number in range(5000))
PAIRS = [arg for name in NAMES for arg in (name, 1)]
WRITES = (("MSET", *PAIRS), ("HSET", "h", *PAIRS), ("SADD", "s", *NAMES), ("ZADD", "z", *PAIRS[::-1]))
SCANS = (("SCAN",), ("HSCAN", "h"), ("SSCAN", "s"), ("ZSCAN", "z"))
UNSHARDED = {"cluster-databases": 2, "cluster-unsharded-databases": "yes", "cluster-node-timeout": 15_000}


def scan(client, *request, cursor=b"0", count=50):
    found = []
    while True:
        cursor, more = client.ask(*request, cursor, "COUNT", count)
        assert b"%.14g" % float(cursor) == cursor
        found += more
        if cursor == b"0":
            return sorted(found)


@pytest.mark.parametrize("count", [3, 2000])
def test_scan_on_a_single_node(start_single, count):
    client = start_single()()
    client.ask("MSET", *PAIRS)
    assert scan(client, "SCAN", count=count) == NAMES


def test_scan_on_an_ordinary_port(cluster):
    client = cluster.direct(1)
    client.ask("MSET", *PAIRS)
    assert scan(client, "SCAN") == NAMES


@pytest.mark.parametrize("database", [0, 1])
def test_scan_on_a_proxy_port(cluster, database):
    names = sorted(b"{c}%d" % number for number in range(40_000))
    client = cluster.connect(0, ("SELECT", database), ("MSET", *[arg for name in names for arg in (name, 1)]))
    assert scan(client, "SCAN", count=500) == names


def test_a_cursor_with_another_checksum_restarts_its_slot(cluster):
    client, cursor, found = cluster.connect(0, ("MSET", *PAIRS)), b"0", []
    while not found:
        cursor, found = client.ask("SCAN", cursor)
    assert scan(client, "SCAN", cursor=cursor) == sorted(set(NAMES) - set(found))
    assert scan(client, "SCAN", cursor=int(cursor) + (25 << 30)) == NAMES


def test_scans_of_collections(cluster):
    client = cluster.connect(0, *WRITES[1:])
    for request in SCANS[1:]:
        assert [name for name in scan(client, *request) if name != b"1"] == NAMES


def test_cursors_of_aggregations(start_single):
    client = start_single()()
    client.pipeline(
        ("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), ("HSET", "a", "n", 1), ("HSET", "b", "n", 2)
    )
    for _ in range(20):
        _, cursor = client.ask("FT.AGGREGATE", "i", "*", "LOAD", 1, "n", "WITHCURSOR", "COUNT", 1)
        assert client.ask("FT.CURSOR", "DEL", "i", b"%.14g" % cursor) == b"OK"


@pytest.fixture
def two_secrets(monkeypatch):
    """The processes of a new setup alternate between two hash secrets."""
    monkeypatch.setenv(HASH_SEEDS, "2")


class Reconnecting:
    """Sends each request to database 1, on a new connection to the next of the ports."""

    def __init__(self, *ports):
        self._ports = islice(cycle(ports), 200)

    def ask(self, *request):
        port = next(self._ports, None)
        assert port, "the scan does not end"
        with redis.Redis("127.0.0.1", port, db=1, protocol=2) as client:
            client.response_callbacks.clear()
            return client.execute_command(*request)


def assert_scans_survive(port, change):
    client = Reconnecting(port)
    for request in WRITES:
        client.ask(*request)
    begun = {request: client.ask(*request, 0, "COUNT", 500) for request in SCANS}
    change()
    missed = {}
    for request, (cursor, found) in begun.items():
        assert client.ask(*request, 0, "COUNT", 500)[1] != found, "the hash secret is the same"
        missed[request] = len(set(NAMES) - {*found, *scan(client, *request, cursor=cursor, count=500)})
    assert missed == dict.fromkeys(SCANS, 0)


@pytest.mark.slow
def test_scans_survive_a_reshard(two_secrets):
    with testing.Cluster(shards=2, replicas=0, proxy=True, config=UNSHARDED) as setup:
        assert_scans_survive(setup.proxy_port, lambda: setup.reshard([database_slot(1)], to=setup.nodes[0]))


def test_scans_survive_a_failover(two_secrets):
    with testing.Cluster(shards=1, replicas=1, proxy=True, config=UNSHARDED) as setup:
        assert_scans_survive(setup.proxy_port, lambda: setup.failover(setup.nodes[1]))


def test_scans_survive_a_restart(two_secrets):
    with testing.Node() as node:
        assert_scans_survive(node.port, node.restart)


@pytest.mark.slow
def test_scans_that_alternate_between_primary_and_replica_end(two_secrets):
    """With 8,192 members, each node has split about half of its buckets."""
    with testing.Sentinels(sentinels=1) as setup:
        setup.sentinels[0].call("SENTINEL", "SET", setup.name, "down-after-milliseconds", 60_000)
        primary, replica = (node.port for node in setup.nodes)
        Reconnecting(primary).ask("SADD", "s", *(b"m%d" % number for number in range(8192)))
        wait_until(lambda: Reconnecting(replica).ask("EXISTS", "s"), "the replica has the set")
        assert scan(Reconnecting(primary, replica), "SSCAN", "s", count=200)
