"""DBSIZE, KEYS, RANDOMKEY and the flushes, while slots move or a shard is down."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.slots import key_slot
from seeded import slow_after
from waiting import wait_until

pytestmark = pytest.mark.costly

SLOT = key_slot(b"c")
KEYS = sorted([b"a", b"b", *[b"{c}%d" % number for number in range(40)]])


def filled(cluster, node):
    return cluster.connect(node, *[("SET", key, 1) for key in KEYS])


def open_slot(cluster, source, target, key=b"c"):
    slot = key_slot(key)
    assert cluster.admins[target].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[source]) == b"OK"
    assert cluster.admins[source].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[target]) == b"OK"


def migrate(cluster, source, target, key, *options):
    request = ("MIGRATE", "127.0.0.1", cluster.nodes[target].port, key, 0, 30_000, *options)
    assert cluster.admins[source].ask(*request) == b"OK"


def move_by_key(cluster, source, target):
    open_slot(cluster, source, target)
    for key in KEYS[2:]:
        migrate(cluster, source, target, key)
    for number in (target, source):
        assert cluster.admins[number].ask("CLUSTER", "SETSLOT", SLOT, "NODE", cluster.ids[target]) == b"OK"
    redirect = f"-MOVED {SLOT} 127.0.0.1:{cluster.nodes[target].port}"
    wait_until(lambda: cluster.admins[0].ask("TYPE", "c") == cluster.admins[3].ask("TYPE", "c") == redirect)


def move_atomically(cluster, source, target):
    cluster.move(b"c", source, target)


@pytest.mark.parametrize("move", slow_after(1, [move_atomically, move_by_key]))
def test_each_key_counts_once_while_its_slot_moves(cluster, move):
    client = filled(cluster, 0)
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(lambda: [move(cluster, *ends) for ends in [(1, 2), (2, 1)] * 2])
        while not moving.done():
            assert client.ask("DBSIZE") == len(KEYS)
            assert sorted(client.ask("KEYS", "*")) == KEYS
        moving.result()


def test_a_key_that_both_nodes_have_counts_once(cluster, at):
    client = filled(cluster, at)
    open_slot(cluster, 1, 2)
    migrate(cluster, 1, 2, "{c}1")
    migrate(cluster, 1, 2, "{c}2", "COPY")
    assert client.ask("DBSIZE") == len(KEYS)
    assert sorted(client.ask("KEYS", "*")) == KEYS
    assert client.pipeline(("FLUSHDB",), ("DBSIZE",), ("RANDOMKEY",)) == [b"OK", 0, None]
    for admin in cluster.admins[1:3]:
        assert admin.pipeline(("DBSIZE",), ("CLUSTER", "SETSLOT", SLOT, "STABLE")) == [0, b"OK"]


def test_a_user_needs_only_the_command_itself(cluster):
    filled(cluster, 0)
    for admin in cluster.admins:
        assert admin.ask("ACL", "SETUSER", "counter", "on", ">pw", "+dbsize") == b"OK"
    client = cluster.connect(0, ("AUTH", "counter", "pw"))
    assert client.ask("DBSIZE") == len(KEYS)
    assert client.ask("KEYS", "*").startswith("-NOPERM")
    assert "not available on a proxy port" in client.ask("_COVERAGE")
    assert "is internal" in cluster.admins[0].ask("_COVERAGE", "DIGESTS", SLOT)


def test_no_shard_is_left_out(start_cluster):
    cluster = start_cluster(
        "--cluster-proxy-timeout",
        "50",
        "--cluster-require-full-coverage",
        "no",
        "--cluster-node-timeout",
        "600000",
    )
    assert cluster.admins[0].ask("SET", "b", 1) == b"OK"
    cluster.nodes[2].kill()
    for line in ("DBSIZE", "KEYS *", "RANDOMKEY", "FLUSHALL", "SCRIPT KILL", "FUNCTION STATS"):
        assert cluster.connect(0).ask(*line.split()).startswith("-CLUSTERDOWN"), line
    assert cluster.admins[0].ask("GET", "b") == b"1"
