"""Which nodes the archiver follows, and from where."""

from typing import Any

import pytest

from ctl.backup.plan.archive.following import data_primaries, own_cluster, resume_from
from ctl.backup.plan.archive.records import Position
from ctl.snapshot import ClusterSnapshot

PROMOTED = {
    "master_replid": "new",
    "master_replid2": "old",
    "second_repl_offset": "101",
    "repl_backlog_first_byte_offset": "51",
}


@pytest.mark.parametrize(
    ("ends", "expected"),
    [
        ({"new": 120, "old": 100}, Position("new", 120)),
        ({"old": 50}, Position("old", 50)),
        ({"old": 130}, Position("old", 100)),
        ({"old": 49}, None),
        ({"older": 100}, None),
    ],
)
def test_where_a_stream_is_resumed(ends: dict[str, int], expected: Position | None) -> None:
    assert resume_from(PROMOTED, ends.get) == expected


def test_removed_and_foreign_nodes_are_left_out(clusters: Any) -> None:
    ours = clusters.build(*clusters.three_shards())
    reset, foreign = clusters.build(clusters.node("r")), clusters.build(clusters.node("f", slots="0-16383"))
    known = ours.identities | reset.identities
    assert own_cluster(ClusterSnapshot(ours.views + reset.views + foreign.views), known).views == ours.views
    assert not own_cluster(foreign, known).views


def test_an_empty_shard_is_followed_but_a_witness_is_not(clusters: Any) -> None:
    voters = {"cluster_voters_version": "1", "cluster_voters": clusters.node_id("w")}
    snapshot = clusters.build(clusters.node("a", slots="0-16383", info=voters), *map(clusters.node, "ew"))
    assert set(data_primaries(snapshot)) == set(map(clusters.node_id, "ae"))
