"""CLUSTERSCAN, CLUSTER FLUSHSLOT and REPLICATE NO ONE, beside Valkey 9.1 and in one cluster with it."""

import re
from collections.abc import Callable
from typing import Any

import pytest
import redis

from gossip.slots import key_slot
from programs import program
from seeded import slow_after
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

VALKEY = "valkey-9/valkey-server"
MARK = re.compile(r"^[^-]+-")
SLOT = key_slot(b"{b}")


def call(client: redis.Redis, *args: object) -> Any:
    """The reply; an error as its text."""
    try:
        return client.execute_command(*args)
    except redis.ResponseError as refused:
        return f"{type(refused).__name__}: {refused}"


def connect(server: Any) -> redis.Redis:
    return redis.Redis(port=server.port, protocol=2, decode_responses=True)


def walk(nodes: list[redis.Redis], *options: object) -> list[str]:
    """All keys that a scan of the cluster finds; whoever is asked first sends on who is not the owner."""
    cursor, found = "0", []
    while True:
        for node in nodes:
            reply = call(node, "CLUSTERSCAN", cursor, *options)
            if not str(reply).startswith("MovedError"):
                break
        cursor, keys = reply
        found += keys
        if cursor == "0":
            return found


REQUESTS = """
0
0 SLOT 16383
0 SLOT 7 COUNT 1
0 SLOT 16384
0 SLOT x
0 SLOT 1 SLOT 1
0 SLOT
0 COUNT 0
0 COUNT x
0 COUNT
0 TYPE nothing
0 TYPE string
0 FOO bar
0 MATCH {b}*
0 MATCH {b}* SLOT 3
0 MATCH b
0-{06S}-0 COUNT 100000
0-{06S}-0 SLOT 0
0-{06S}-0 SLOT 1
0-{06S}-0 MATCH {b}*
0-{6ZJ}-0 MATCH {b}*
0-{3Zb}-99 COUNT 2
0-{b}-0 COUNT 100000 MATCH {b}*
0-{b}-0 SLOT 3300 TYPE string COUNT 1000
0-{b}-0 COUNT 1000 TYPE LIST
0-{b}-0 COUNT 1000 TYPE hash
00
-1
x
0-{06S}
0-{06S}-
0-{06S}-x
0-{06S}-0-0
0-{06S}--1
0-{06S}-18446744073709551616
x COUNT x
""".strip().splitlines()


def comparable(reply: Any) -> Any:
    """Without what each server chooses: how it marks its cursors, and the order of the keys."""
    if isinstance(reply, str):
        return reply
    return MARK.sub("-", reply[0]), sorted(reply[1])


def test_clusterscan_answers_as_valkey_does(new_cluster: Callable[..., Cluster]) -> None:
    servers = [connect(new_cluster(1, server=server).nodes[0]) for server in (program(VALKEY), None)]
    for server in servers:
        for number in range(30):
            server.set(f"k{number}", "v")
        server.rpush("{b}l", "1")
        server.set("{b}s", "1")
    for request in REQUESTS:
        valkey, shoal = (comparable(call(server, "CLUSTERSCAN", *request.split(" "))) for server in servers)
        assert shoal == valkey, request
    assert call(servers[1], "CLUSTERSCAN", "0-{06S}-0", "COUNT", 2)[0] != "0"


def test_clusterscan_needs_a_cluster(ready_node: Callable[..., Any]) -> None:
    assert "cluster support disabled" in call(connect(ready_node()), "CLUSTERSCAN", "0")


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_scan_goes_through_a_mixed_cluster(new_cluster: Callable[..., Cluster]) -> None:
    """A slot moves between two steps: its new owner begins it anew, since it hashes otherwise."""
    nodes = list(map(connect, new_cluster(3, server=[program(VALKEY), None, None]).nodes))
    valkey = nodes[0]
    keys = [f"k{number}" for number in range(500)] + [f"{{b}}{number}" for number in range(500)]
    for key in keys:
        node = nodes[key_slot(key.encode()) * 3 // 16384]
        node.set(key, "v")
    assert sorted(walk(nodes)) == sorted(keys)
    assert sorted(walk(nodes, "SLOT", SLOT)) == sorted(keys[500:])
    assert walk(nodes, "MATCH", "k77", "COUNT", 1000) == ["k77"]

    begun = call(valkey, "CLUSTERSCAN", "0-{b}-0", "SLOT", SLOT)
    target = call(nodes[1], "CLUSTER MYID")
    call(valkey, "CLUSTER MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target)
    wait_until(lambda: "MovedError" in str(call(valkey, "CLUSTERSCAN", begun[0])), "the slot has moved")
    wait_until(lambda: "Error" not in str(call(nodes[1], "CLUSTERSCAN", begun[0])), "it is served there")
    left = call(nodes[1], "CLUSTERSCAN", begun[0], "SLOT", SLOT, "COUNT", 1000)
    assert (left[0], sorted(left[1])) == ("0", sorted(keys[500:]))


@pytest.mark.parametrize("mode", slow_after(1, [(), ("SYNC",), ("ASYNC",)]))
def test_a_slot_is_flushed(new_cluster: Callable[..., Cluster], mode: tuple[str, ...]) -> None:
    """Replicas and those who watch or cache a key hear of it."""
    node, replica = map(connect, new_cluster(1, replicas=1).nodes)
    for number in range(300):
        node.set(f"{{b}}{number}", "v", ex=1000)
    node.set("other", "v")
    wait_until(lambda: replica.dbsize() == 301, "the replica has the data")
    with node.pipeline() as pipe:
        pipe.watch("{b}1")
        assert call(node, "CLUSTER FLUSHSLOT", SLOT, *mode) in (True, "OK")
        pipe.multi()
        pipe.ping()
        with pytest.raises(redis.WatchError):
            pipe.execute()
    assert node.keys() == ["other"]
    wait_until(lambda: replica.dbsize() == 1, "the replica has followed")


def test_flushslot_answers_as_valkey_does(new_cluster: Callable[..., Cluster]) -> None:
    servers = list(map(connect, new_cluster(2, server=[program(VALKEY), None], joined=False).nodes))
    for args in ("x", "-1", "16384", "0 FOO", "0 SYNC ASYNC", "0 async", "0"):
        valkey, shoal = (call(server, "CLUSTER FLUSHSLOT", *args.split()) for server in servers)
        assert shoal == valkey, args
    for args in ("NO", "NO TWO", "no one", "NO ONE x", "a" * 40):
        valkey, shoal = (call(server, "CLUSTER REPLICATE", *args.split()) for server in servers)
        assert shoal == valkey, args


def test_a_replica_of_no_one_is_an_empty_primary(new_cluster: Callable[..., Cluster]) -> None:
    node, replica = map(connect, new_cluster(1, replicas=1).nodes)
    node.set("a", "b")
    name = call(node, "CLUSTER MYID")
    wait_until(lambda: replica.dbsize() == 1, "the replica has the data")
    call(replica, "CLUSTER REPLICATE", "NO", "ONE")
    assert (replica.role()[0], replica.dbsize(), node.dbsize()) == ("master", 0, 1)
    assert call(replica, "CLUSTER MYSHARDID") != call(node, "CLUSTER MYSHARDID")
    wait_until(lambda: not call(node, "CLUSTER REPLICAS", name), "its primary of before knows")


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("order", "config"),
    [
        ("RESET", {"rename-command": 'FLUSHALL ""'}),
        pytest.param("REPLICATE NO ONE", {"save": "3600 1"}, marks=pytest.mark.cache_mode),
    ],
    ids=["aof", "rdb"],
)
def test_a_replica_that_left_its_shard_restarts_empty(
    new_cluster: Callable[..., Cluster], order: str, config: dict[str, str]
) -> None:
    primary, replica = new_cluster(1, config, replicas=1).nodes
    primary.call("SET", "a", "b")
    wait_until(lambda: replica.call("DBSIZE") == 1, "the replica has the data")
    at_rest = {b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0"}
    wait_until(lambda: at_rest <= set(replica.call("INFO").split()), "its AOF is complete")
    replica.call("SAVE")
    replica.call("CLUSTER", *order.split())
    replica.kill()
    replica.restart()
    assert replica.call("DBSIZE") == 0


def test_clusterscan_knows_types_that_have_no_small_encoding(new_cluster: Callable[..., Cluster]) -> None:
    node = connect(new_cluster(1).nodes[0])
    node.xadd("stream", {"field": "value"})
    call(node, "BF.ADD", "filter", "item")
    assert walk([node], "TYPE", "stream", "COUNT", 100_000) == ["stream"]
    assert walk([node], "TYPE", "mbbloom--", "COUNT", 100_000) == ["filter"]
