"""However the durable mode is turned on, its shards get their records."""

import os
import signal

import pytest
import redis

from modes import OR_ALONE, WITH_A_REPLICA
from shoal.testing import Cluster, Error
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee


def connect(port):
    return redis.Redis("127.0.0.1", port, socket_timeout=TIMEOUT_S, decode_responses=True)


def record_states(ctl):
    states = set()
    for node in ctl.cluster.nodes:
        with connect(node.port) as client:
            states.add(client.info("cluster")["cluster_shard_record"])
    return states


def test_a_survivor_writes_alone_only_if_asked_to(ctl, free_run):
    port = free_run(3)
    output = ctl("create", *WITH_A_REPLICA, "--nodes", "2", "--witness", "--base-port", str(port))
    assert "refuses writes while any of its nodes is down" in " ".join(output.split())
    ctl("set-config", "--yes", "min-replicas-policy", "shrink")
    ctl("stop", str(port + 1))
    with connect(port) as client:
        assert client.set("key", "value")


@pytest.mark.slow
def test_set_config_the_autopilot_and_add_node_complete_the_mode(ctl, free_run, tmp_path):
    port = free_run(3)
    ctl("create", "--nodes", "3", "--replicas", "2", "--base-port", str(port))
    ctl("voters", "--primaries", "--yes")
    ctl("set-config", "--yes", "min-replicas-to-acknowledge", "1", "appendonly", "yes")
    assert record_states(ctl) == {"active"}

    assert "The cluster becomes a cache" in " ".join(ctl("voters", "--primaries", "--yes").split())
    assert record_states(ctl) == {"off"}
    ctl("call", "CONFIG", "SET", "min-replicas-to-acknowledge", "1")
    assert "no-record" in ctl("check", "--json", status=None)
    (file := tmp_path / "shape.toml").write_text("replicas = 2\n")
    ctl("autopilot", str(file), "--once", "--yes")
    assert record_states(ctl) == {"active"}

    with Cluster(shards=0, joined=False) as pool, connect((spare := pool.start_node()).port) as client:
        ctl("add-node", f"127.0.0.1:{spare.port}", "--replica-of", str(port), "--yes")
        assert client.config_get("min-replicas-to-ack*") == {"min-replicas-to-acknowledge": "1"}
        assert client.config_get("appendonly") == {"appendonly": "yes"}
        assert client.execute_command("CLUSTER INFO")["shard_is_in_sync"] == "1"


@pytest.mark.parametrize(
    ("keys", "option"), [pytest.param([], "--takeover", marks=pytest.mark.slow), (["early"], "--force")]
)
def test_an_outdated_partner_is_promoted_by_the_option_that_ctl_names(ctl, free_run, keys, option):
    port = free_run(3)
    ctl("create", *OR_ALONE, "--nodes", "2", "--witness", "--base-port", str(port))
    with connect(port) as primary:
        for key in keys:
            primary.set(key, "value")
        with connect(port + 1) as replica:  # after a clean stop, even an empty one has a position
            os.kill(replica.info()["process_id"], signal.SIGKILL)
        primary.set("late", "value")
    ctl("stop", str(port))
    ctl("start", str(port + 1), "--timeout", "0.1", status=None)
    wait_until(lambda: "says: This node is not in sync" in ctl("check", "--json", status=None))
    assert f"{port + 1} {option}" in ctl("check", "--json", status=None)
    if not keys:
        assert "has no data" in ctl("failover", str(port), "--force", "--yes", status=1)
    ctl("failover", str(port), option, "--yes")
    with connect(port + 1) as successor:
        assert successor.keys("[el]*") == keys


@pytest.mark.slow
def test_a_forced_promotion_says_at_once_that_writes_need_a_replica(ctl, free_run):
    port = free_run(3)
    ctl("create", *WITH_A_REPLICA, "--nodes", "2", "--witness", "--base-port", str(port))
    with connect(port) as primary, connect(port + 1) as replica:
        primary.set("key", "value")
        replica.config_set("cluster-replica-no-failover", "yes")
    ctl("stop", str(port))
    output = " ".join(ctl("failover", str(port + 1), "--force", "--yes", status=1).split())
    assert "is a primary now, but refuses writes" in output
    assert "Writes need more replicas" in output


def test_fix_gives_no_slots_away_whose_keys_only_a_replica_has(ctl):
    config = {"min-replicas-to-acknowledge": 1, "cluster-replica-no-failover": "yes", "save": ""}
    with Cluster(shards=2, replicas=1, voters=True, config=config) as cluster:
        primary, (replica,) = cluster.primary_of("b"), cluster.replicas_of("b")
        voters = sorted(node.node_id.encode() for node in cluster.nodes if node is not primary)
        wait_until(lambda: b"shard_is_in_sync:1" in replica.call("CLUSTER", "INFO"))
        if (before := replica.call("CLUSTER", "VOTERS"))[3] != voters:
            replica.call("CLUSTER", "VOTERS", "SET", before[1], *voters)
        wait_until(lambda: all(n.call("CLUSTER", "VOTERS")[3::2] == [voters, None] for n in cluster.nodes))
        primary.call("SET", "b", 1)
        cluster.partition(primary)  # or the replica may hear of its restart, and stand in for it
        primary.kill()
        primary.restart()
        primary.call("CLUSTER", "RESET")
        cluster.reconnect()
        where, advice = ("--addr", replica.address), f"--node {replica.address} CLUSTER FAILOVER FORCE"
        wait_until(lambda: advice in " ".join(ctl("check", *where, status=None).split()))
        assert advice in " ".join(ctl("fix", *where, "--cover-uncovered", "--yes", status=None).split())
        ctl("call", *where, *advice.split())
        assert wait_until(lambda: replica.call("GET", "b"), not_yet=Error) == b"1"
