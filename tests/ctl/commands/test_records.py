"""However the durable mode is turned on, its shards get their records."""

import pytest
import redis

from shoal.testing import Cluster
from waiting import TIMEOUT_S

pytestmark = pytest.mark.extended


def connect(port):
    return redis.Redis("127.0.0.1", port, socket_timeout=TIMEOUT_S, decode_responses=True)


def record_states(ctl):
    states = set()
    for node in ctl.cluster.nodes:
        with connect(node.port) as client:
            states.add(client.info("cluster")["cluster_shard_record"])
    return states


def test_a_survivor_writes_alone_only_if_asked_to(ctl, free_run):
    assert "--witness" in ctl("create", "--durable", "--write-alone", "--nodes", "2", status=2)
    port = free_run(3)
    output = ctl("create", "--durable", "--nodes", "2", "--witness", "--base-port", str(port))
    assert "refuses writes while any of its nodes is down" in " ".join(output.split())
    ctl("set-config", "--yes", "min-replicas-policy", "shrink")
    ctl("stop", str(port + 1))
    with connect(port) as client:
        assert client.set("key", "value")


def test_set_config_the_autopilot_and_add_node_complete_the_mode(ctl, free_run, tmp_path):
    port = free_run(3)
    ctl("create", "--nodes", "3", "--replicas", "2", "--no-voters", "--base-port", str(port))
    ctl("set-config", "--yes", "min-replicas-to-acknowledge", "1", "appendonly", "yes")
    assert record_states(ctl) == {"active"}

    assert "Without records" in ctl("voters", "--primaries", "--yes")
    assert "no-record" in ctl("check", "--json", status=None)
    (file := tmp_path / "shape.toml").write_text("replicas = 2\n")
    ctl("autopilot", str(file), "--once", "--yes")
    assert record_states(ctl) == {"active"}

    with Cluster(shards=0, joined=False) as pool, connect((spare := pool.start_node()).port) as client:
        ctl("add-node", f"127.0.0.1:{spare.port}", "--replica-of", str(port), "--yes")
        assert client.config_get("min-replicas-to-ack*") == {"min-replicas-to-acknowledge": "1"}
        assert client.config_get("appendonly") == {"appendonly": "yes"}
        assert client.execute_command("CLUSTER INFO")["shard_is_in_sync"] == "1"
