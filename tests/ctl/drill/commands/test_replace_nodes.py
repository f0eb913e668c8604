"""`ctl drill replace-nodes` on real nodes."""

import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ctl.changes.execute.journal.autopilot_status import REPORTS
from ctl.drill.execute.replacement import Destroyer
from ctl.local.execute.node_files import keep_copy
from ctl.snapshot import Member
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

DURABLE = {
    "min-replicas-to-acknowledge": 1,
    "min-replicas-acknowledge-timeout": 30_000,
    "cluster-node-timeout": 15_000,
}
DRILL = (
    *("replace-nodes", "--grace-period", "0", "--timeout", "90", "--yes"),
    *("--warm-up", "0.1", "--rate", "50", "--keys", "16", "--client-timeout-ms", "60000"),
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shards", "replicas", "voters"), [(1, 2, 3), pytest.param(3, 1, 5, marks=pytest.mark.slow)]
)
def test_every_node_is_replaced_and_no_write_is_lost(
    ctl: Any, tmp_path: Path, shards: int, replicas: int, voters: int
) -> None:
    history = str(tmp_path / "history")
    with Cluster(shards=shards, replicas=replicas, voters=shards < 3, config=DURABLE) as cluster:
        drill = replace(ctl, directory=cluster.directory, group="drill")
        original = {node.address: node.node_id for node in cluster.nodes}
        cluster.primary_of("key").call("SET", "key", "value")
        kept = keep_copy(drill.cluster.node_directory(drill.cluster.nodes[0]) / "appendonlydir")
        report = drill.json(*DRILL, "--max-lost", "0", "--history", history)
        assert (cluster.directory / kept.name).exists()
        assert {node.node_id for node in cluster.nodes}.isdisjoint(original.values())
        assert (len(cluster.nodes), len(cluster.voters)) == (len(original), voters)
        assert cluster.primary_of("key").call("GET", "key") == b"value"
    assert (report["verdict"], report["lost"]) == ("passed", [])
    assert sorted(each["node"] for each in report["replacements"]) == sorted(original)
    whole_ms = 0
    for each in report["replacements"]:
        assert each["at_ms"] > whole_ms
        whole_ms = each["at_ms"] + each["redundancy_ms"]
    assert drill.json("report", history) == report


@pytest.mark.slow
def test_nothing_more_is_destroyed_after_an_error_or_ctrl_c(
    ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    destroy = Destroyer.destroy

    async def interrupted(destroyer: Destroyer, member: Member) -> None:
        signal.raise_signal(signal.SIGINT)
        await destroy(destroyer, member)

    with Cluster(shards=1, replicas=2, voters=True, config=DURABLE) as cluster:
        drill = replace(ctl, directory=cluster.directory, group="drill")
        original = {node.node_id for node in cluster.nodes}
        remote = (*DRILL, "--addr", cluster.nodes[0].address)
        assert "needs a confirmation" in drill("replace-nodes", status=2)
        assert "Give --fault-command" in drill(*remote, status=2)
        report = drill.json(*remote, "--fault-command", "echo $DRILL_NODE; exit 7", status=1)
        assert f"status 7: {report['victims'][0]}" in report["notes"][0]
        assert report["replacements"] == []
        wait_until(
            lambda: not any(node.call("PUBSUB", "CHANNELS", REPORTS) for node in cluster.nodes),
            "the drill's autopilot has gone",
        )

        monkeypatch.setattr(Destroyer, "destroy", interrupted)
        [only] = drill.json(*DRILL, status=130)["replacements"]
        assert only["redundancy_ms"] is not None
        assert sorted(node.node_id in original for node in cluster.nodes) == [False, True, True]
