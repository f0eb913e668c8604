"""Time series in a cluster: any node answers for all shards, and rules move with their slot."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from gossip.slots import key_slot
from seeded import slow_after
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

SLOT = key_slot(b"c")
KEYS = sorted(b"{%b}%d" % (tag, number) for tag in (b"a", b"b", b"c") for number in range(4))
QUERIES = (
    ("TS.QUERYINDEX", "kind=t"),
    ("TS.MGET", "WITHLABELS", "FILTER", "kind=t"),
    ("TS.MREVRANGE", "-", "+", "AGGREGATION", "max", 2, "SELECTED_LABELS", "n", "FILTER", "kind=t", "n!=1"),
    ("TS.MRANGE", "-", "+", "WITHLABELS", "FILTER", "kind=t", "GROUPBY", "n", "REDUCE", "avg"),
    ("TS.MRANGE", "-", "+", "FILTER", "kind=t", "GROUPBY", "n", "REDUCE", "what"),
    ("TS.MRANGE", 5, 10, "EXCLUDEEMPTY", "FILTER", "kind=t"),
    ("TS.QUERYLABELS", "LABELS"),
    ("TS.QUERYLABELS", "VALUES", "n", "FILTER", "kind=t", "n!=1"),
)


def fill(client) -> None:
    for at, key in enumerate(KEYS):
        client.ask("TS.CREATE", key, "LABELS", "kind", "t", "n", key[-1:])
        assert client.ask("TS.MADD", key, 1, at, key, 2 + at, 0.5) == [1, 2 + at]


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_node_and_port_answers_like_a_single_database(cluster, protocol):
    whole = cluster.connect(0, ("HELLO", protocol), ("SELECT", 1))
    fill(whole)
    fill(cluster.connect(0))
    expected = [whole.raw(*query) for query in QUERIES]
    assert expected[0].count(b"{") == len(KEYS)
    for number in range(4):
        for client in (cluster.direct(number), cluster.connect(number)):
            client.ask("HELLO", protocol)
            client.post(*QUERIES, ("PING",))
            assert [client.receive() for _ in QUERIES] == expected
            assert client.next() == b"PONG"


def test_a_query_is_refused_where_it_cannot_wait(cluster):
    client = cluster.direct(0)
    assert "cannot run in a transaction" in client.pipeline(("MULTI",), QUERIES[0], ("EXEC",))[-1][0]
    assert "cannot run in a transaction" in client.ask("EVAL", "return redis.call('TS.QUERYINDEX', 'a=b')", 0)


@pytest.mark.guarantee
def test_each_shard_applies_the_permissions_of_the_user(cluster):
    fill(cluster.connect(0))
    for admin in cluster.admins:
        assert admin.ask("ACL", "SETUSER", "u", "on", ">p", "+@timeseries", "~{a}*") == b"OK"
    client = cluster.direct(0)
    client.ask("AUTH", "u", "p")
    assert client.ask(*QUERIES[0]) == KEYS[:4]
    assert client.ask(*QUERIES[1]).startswith("-NOPERM")


def test_a_reader_waits_at_the_owner_of_its_key(cluster, at):
    writer, reader = cluster.connect(0), cluster.connect(at)
    fill(writer)
    assert reader.ask("TS.READ", "{c}0", 2, "BLOCK", 1, 5) == [[10, b"5E-1"]]
    reader.post(("TS.READ", "{c}0", "$", "BLOCK", 0, 2), ("TS.NRANGE", 2, "{c}0", "{c}1", 20, "+"))
    wait_until(lambda: cluster.admins[1].info("clients")["total_blocking_keys"] == "1")
    writer.pipeline(("TS.ADD", "{c}0", 20, 1), ("TS.ADD", "{c}0", 21, 2))
    assert reader.next() == [[20, b"1"], [21, b"2"]]
    assert reader.next() == [[20, [b"1", b"NaN"]], [21, [b"2", b"NaN"]]]
    assert reader.ask("TS.NRANGE", 2, "{a}0", "{c}0", "-", "+").startswith("-CROSSSLOT")


def add_rule(client) -> None:
    assert client.ask("TS.CREATERULE", "{c}0", "{c}1", "AGGREGATION", "sum", 100) == b"OK"
    client.ask("TS.MADD", "{c}0", 100, 1, "{c}0", 101, 2)


def assert_rule_works(client) -> None:
    client.ask("TS.MADD", "{c}0", 102, 4, "{c}0", 200, 0)
    assert client.ask("TS.GET", "{c}1") == [100, b"7"]


@pytest.mark.slow
def test_each_series_appears_once_while_slots_move(start_cluster):
    cluster, stop = start_cluster(), threading.Event()
    writer, source, target = cluster.connect(0), cluster.admins[1], cluster.admins[2]
    fill(writer)
    add_rule(writer)

    def keep_asking(client) -> None:
        while not stop.wait(0.002):
            assert client.ask(*QUERIES[0]) == KEYS

    with ThreadPoolExecutor() as pool:
        running = [pool.submit(keep_asking, cluster.direct(number)) for number in (0, 1, 3)]
        try:
            for move in ((1, 0), (0, 2), (2, 1)):
                cluster.move(b"c", *move)
                assert writer.ask(*QUERIES[0]) == KEYS
            wait_until(lambda: target.ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[1]) == b"OK")
            assert source.ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.ids[2]) == b"OK"
            for key in KEYS[-4:]:
                for copy in (["COPY"], []):
                    request = (
                        "MIGRATE",
                        "127.0.0.1",
                        cluster.nodes[2].port,
                        key,
                        0,
                        60_000,
                        "REPLACE",
                        *copy,
                    )
                    assert source.ask(*request) == b"OK"
                    assert writer.ask(*QUERIES[0]) == KEYS
            for admin in (target, source):
                assert admin.ask("CLUSTER", "SETSLOT", SLOT, "NODE", cluster.ids[2]) == b"OK"
                assert writer.ask(*QUERIES[0]) == KEYS
        finally:
            stop.set()
        for each in running:
            each.result()
    assert_rule_works(writer)


@pytest.mark.slow
def test_a_missing_shard_is_an_error_until_its_replica_takes_over(start_cluster):
    cluster = start_cluster("--cluster-require-full-coverage", "no", "--cluster-replica-no-failover", "yes")
    writer, client = cluster.connect(1), cluster.direct(0)
    fill(writer)
    add_rule(writer)
    wait_until(lambda: len({cluster.admins[n].ask("DEBUG", "DIGEST") for n in (1, 3)}) == 1)
    cluster.nodes[1].kill()
    client.ask("CONFIG", "SET", "cluster-proxy-timeout", 1)
    assert client.ask(*QUERIES[0]).startswith("-CLUSTERDOWN")
    client.ask("CONFIG", "SET", "cluster-proxy-timeout", 60_000)
    leaving = cluster.direct(0)
    leaving.post(QUERIES[0])
    wait_until(lambda: client.info("clients")["blocked_clients"] == "1")
    leaving.socket.close()
    wait_until(lambda: client.info("clients")["blocked_clients"] == "0")
    client.post(QUERIES[0])
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    assert client.next() == KEYS
    assert_rule_works(cluster.direct(3))


def use_redis_py(client) -> None:
    series = client.ts()
    for key in ("{a}t", "{b}t", "{c}t"):
        series.create(
            key, labels={"kind": "t"}, duplicate_policy="last", ignore_max_time_diff=1, ignore_max_val_diff=1
        )
        assert series.madd([(key, 10, 1.5), (key, 11, 2), (key, 20, 0.25)]) == [10, 10, 20]
    assert series.add("{a}max", 0, 0, uncompressed=True, retention_msecs=500, on_duplicate="sum") == 0
    assert series.createrule("{a}t", "{a}max", "max", 100)
    assert series.incrby("{a}t", 2, timestamp=100) == 100
    assert series.decrby("{a}t", 2, timestamp=200) == 200
    assert [tuple(each) for each in series.range("{a}max", "-", "+", latest=True)][-2:] == [
        (100, 2.25),
        (200, 0.25),
    ]
    assert tuple(series.get("{b}t")) == (20, 0.25)
    info = series.info("{a}max")
    assert (info["sourceKey"] if isinstance(info, dict) else info.source_key) == "{a}t"
    assert sorted(series.queryindex(["kind=t"])) == ["{a}t", "{b}t", "{c}t"]
    assert len(series.mget(["kind=t"], with_labels=True)) == len(series.mrange("-", "+", ["kind=t"])) == 3
    assert "4.5" in repr(series.mrevrange(0, 10, ["kind=t"], groupby="kind", reduce="sum"))
    assert series.delete("{c}t", 0, 10) == 1


@pytest.mark.parametrize("protocol", slow_after(1, [2, 3]))
def test_redis_py_works_on_one_node_and_on_a_cluster_without_proxy_ports(ready_node, protocol):
    options = {"host": "127.0.0.1", "protocol": protocol, "decode_responses": True}
    with Redis(port=ready_node().port, **options) as single:
        use_redis_py(single)
    with (
        Cluster(shards=2, replicas=0, config={"cluster-node-timeout": 15_000}) as pair,
        RedisCluster(port=pair.nodes[0].port, **options) as clustered,
    ):
        use_redis_py(clustered)
