"""A search of a cluster counts every document exactly once, or says that it cannot."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from gossip.slots import key_slot
from seeded import slow_after
from waiting import wait_until

pytestmark = pytest.mark.costly

SLOT = key_slot(b"c")
KEYS = sorted(b"{%b}%d" % (tag, number) for tag in (b"a", b"b", b"c") for number in range(4))
SEARCH = ("FT.SEARCH", "i", "word", "NOCONTENT", "TIMEOUT", 0, "LIMIT", 0, 100)
COUNT = ("FT.AGGREGATE", "i", "*", "TIMEOUT", 0, "GROUPBY", 0, "REDUCE", "COUNT", 0, "AS", "count")
LOGARITHMS = ("APPLY", "+".join(["log(@n)"] * 60), "AS", "x")
SLOW = ("FT.AGGREGATE", "i", "*", *LOGARITHMS * 120, "GROUPBY", 1, "@x")  # 144 million logarithms
PATIENT = ("--cluster-proxy-timeout", "60000")
MANUAL = ("--cluster-require-full-coverage", "no", "--cluster-replica-no-failover", "yes")


def fill(cluster) -> None:
    client = cluster.connect(0)
    assert client.ask("FT.CREATE", "i", "SCHEMA", "t", "TEXT") == b"OK"
    assert client.pipeline(*[("HSET", key, "t", "word") for key in KEYS]) == [1] * len(KEYS)
    wait_until(lambda: len({cluster.admins[n].ask("DEBUG", "DIGEST") for n in (1, 3)}) == 1)


def assert_each_once(client, *options, keys=KEYS) -> None:
    total, *found = client.ask(*SEARCH, *options)
    assert (total, sorted(found)) == (len(keys), keys)
    assert client.ask(*SEARCH[:-1], 0, *options) == [len(keys)]
    assert client.ask(*COUNT[:3], *options, *COUNT[3:])[1:] == [[b"count", b"%d" % len(keys)]]
    info = client.ask("FT.INFO", "i", *options)
    assert info[info.index(b"num_docs") + 1] == len(keys)


@contextmanager
def searching(*clients) -> Iterator[None]:
    stop = threading.Event()

    def keep_asking(client) -> None:
        while not stop.wait(0.005):
            assert_each_once(client)

    with ThreadPoolExecutor() as pool:
        running = [pool.submit(keep_asking, client) for client in clients]
        try:
            yield
        finally:
            stop.set()
        for each in running:
            each.result()


@pytest.mark.slow
def test_each_document_counts_once_while_slots_move(start_cluster):
    cluster = start_cluster(*PATIENT)
    client, source, target = cluster.connect(0), cluster.admins[1], cluster.admins[2]
    fill(cluster)
    with searching(*map(cluster.direct, range(4))):
        for move in ((1, 0), (0, 2), (2, 1)):
            cluster.move(b"c", *move)
            assert_each_once(client)
        wait_until(lambda: target.ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[1]) == b"OK")
        assert source.ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.ids[2]) == b"OK"
        for key in KEYS[-4:]:
            for copy in (["COPY"], []):
                port = cluster.nodes[2].port
                assert source.ask("MIGRATE", "127.0.0.1", port, key, 0, 60_000, "REPLACE", *copy) == b"OK"
                assert_each_once(client)
        for admin in (target, source):
            assert admin.ask("CLUSTER", "SETSLOT", SLOT, "NODE", cluster.ids[2]) == b"OK"
            assert_each_once(client)


@pytest.mark.slow
def test_an_outdated_copy_on_the_importing_node_is_not_found(start_cluster):
    cluster = start_cluster(*PATIENT)
    client, source, target = cluster.connect(0), cluster.admins[1], cluster.admins[2]
    fill(cluster)
    assert client.ask("TS.CREATE", "{c}series", "LABELS", "room", "old") == b"OK"
    assert target.ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[1]) == b"OK"
    assert source.ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.ids[2]) == b"OK"
    for key in (KEYS[-1], "{c}series"):
        assert source.ask("MIGRATE", "127.0.0.1", cluster.nodes[2].port, key, 0, 60_000, "COPY") == b"OK"
    assert client.ask("TS.ALTER", "{c}series", "LABELS", "room", "new") == b"OK"
    assert [client.ask("TS.QUERYINDEX", f"room={room}") for room in ("old", "new")] == [[], [b"{c}series"]]
    assert client.ask("HSET", KEYS[-1], "t", "other") == 0
    assert client.ask(*SEARCH) == [len(KEYS) - 1, *KEYS[:-1]]


@pytest.mark.slow
def test_each_document_counts_once_during_failovers(start_cluster):
    cluster = start_cluster(*PATIENT, "--cluster-manual-failover-timeout", "60000")
    fill(cluster)
    with searching(*map(cluster.direct, range(4))):
        for replica in (cluster.admins[3], cluster.admins[1]):
            wait_until(lambda replica=replica: replica.info("replication").get("master_link_status") == "up")
            wait_until(lambda replica=replica: replica.ask("CLUSTER", "FAILOVER") == b"OK")
            wait_until(lambda replica=replica: replica.ask("ROLE")[0] == b"master")
            assert_each_once(replica)


def test_a_missing_shard_is_an_error_unless_some_shards_will_do(start_cluster):
    cluster = start_cluster(*MANUAL)
    client = cluster.direct(0)
    fill(cluster)
    cluster.nodes[1].kill()
    client.ask("CONFIG", "SET", "cluster-proxy-timeout", 1)
    assert client.ask(*SEARCH).startswith("-CLUSTERDOWN")
    client.ask("CONFIG", "SET", "cluster-proxy-timeout", 60_000)
    assert client.ask(*SEARCH, "TIMEOUT", 20) == "-Timeout limit was reached"
    assert_each_once(client, "SOMESHARDS", keys=KEYS[:8])
    client.post(SEARCH)
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    assert client.next()[0] == len(KEYS)


def blocked(client) -> int:
    return int(client.info("clients")["blocked_clients"])


@pytest.mark.parametrize("where", slow_after(1, ["single node", "own shard", "other shard"]))
def test_a_slow_query_delays_nobody_else_and_times_out(start_cluster, start_single, where):
    if where == "single node":
        connect = start_single()
        leaving, other, slow = connect(), connect(), connect()
    else:
        cluster, at = start_cluster(*PATIENT), 2 if where == "own shard" else 0
        leaving, other, slow = cluster.connect(at), cluster.connect(at), cluster.admins[2]
    assert other.ask("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC") == b"OK"
    slow.ask("EVAL", "for n = 1, 20000 do redis.call('HSET', '{a}' .. n, 'n', n) end", 1, "{a}")
    leaving.post((*SLOW, "TIMEOUT", 0))
    wait_until(lambda: blocked(slow) == 1, "the query has begun")
    assert other.ask("HGET", "{a}1", "n") == b"1"
    assert other.ask("FT.SEARCH", "i", "@n:[1 2]", "LIMIT", 0, 0, "TIMEOUT", 0) == [2]
    assert blocked(slow) == 1
    leaving.socket.close()
    wait_until(lambda: blocked(slow) == 0, "the query has ended with its client")
    assert other.ask(*SLOW, "TIMEOUT", 20) == "-Timeout limit was reached"
    assert other.ask(*SLOW, "TIMEOUT", 20, "SOMESHARDS")[1:] == []


@pytest.mark.slow
def test_a_failover_during_searches_of_a_vector_set_is_no_internal_error(start_cluster):
    no_election = "--cluster-node-timeout", "120000"  # the script is slow under the sanitizers
    cluster = start_cluster(*PATIENT, *no_election, "--cluster-manual-failover-timeout", "60000")
    client, primary, replica = cluster.connect(1), cluster.admins[1], cluster.admins[3]
    adding = "for n = 1, 3000 do redis.call('VADD', KEYS[1], 'VALUES', 2, n, 1, n, 'SETATTR', ARGV[1]) end"
    client.ask("EVAL", adding, 1, "{c}v", '{"n":1}')
    wait_until(lambda: replica.info("replication").get("master_link_status") == "up")
    search = ("VSIM", "{c}v", "VALUES", 2, 1, 1, "TRUTH", "FILTER", " + ".join([".n"] * 100) + " < 0")
    client.post(*[search] * 40)
    wait_until(lambda: replica.ask("CLUSTER", "FAILOVER") == b"OK")
    wait_until(lambda: primary.ask("ROLE")[0] == b"slave")
    for _ in range(40):
        reply = client.next()
        assert reply == [] or reply.startswith("-UNBLOCKED")
