"""Nodes that the autopilot has removed are fit to be spares."""

from pathlib import Path
from typing import Any

import pytest

from ctl.autopilot.plan.discovery import choose_cluster
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.mark.quick
def test_a_spare_that_claims_a_few_slots_is_not_a_second_cluster(clusters: Any) -> None:
    ours = clusters.build(*clusters.three_shards())
    spare = clusters.build(clusters.node("s", "10.0.0.9", "5 77"))
    assert choose_cluster([spare, ours], (), [view.address for view in (*ours.views, *spare.views)]) is ours


@pytest.mark.slow
@pytest.mark.parametrize("appendonly", [pytest.param("no", marks=pytest.mark.cache_mode), "yes"])
def test_a_removed_replica_has_a_new_id_and_restarts_empty(ctl: Any, tmp_path: Path, appendonly: str) -> None:
    config = {"appendonly": appendonly, "cluster-node-timeout": 60_000}
    with Cluster(shards=1, replicas=1, config=config) as cluster:
        primary, replica = cluster.nodes

        def has_rewritten() -> bool:
            info = replica.call("INFO", "persistence")
            return b"aof_rewrite_in_progress:0" in info and b"aof_rewrite_scheduled:0" in info

        primary.call("SET", "key", "value")
        wait_until(lambda: replica.call("DBSIZE") == 1 and has_rewritten(), "the replica has the key")
        replica.call("SAVE")
        former_id = replica.node_id
        (file := tmp_path / "autopilot.toml").write_text("shards = 1\nreplicas = 0\n")
        ctl("autopilot", str(file), "--addr", primary.address, "--once", "--yes")
        wait_until(has_rewritten, "the AOF is rewritten")
        assert replica.call("CLUSTER", "MYID").decode() != former_id
        replica.kill()
        replica.restart()
        assert (replica.call("DBSIZE"), replica.call("CLUSTER", "SLOTS")) == (0, [])
