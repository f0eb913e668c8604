"""ctl.core.execute.keys.scan: a key that exists throughout is listed, wherever its slot goes."""

from dataclasses import replace
from typing import Any

import pytest

from ctl.core.execute.keys.scan import Cursor
from gossip.slots import SlotSet
from shoal.testing import Cluster, Node


@pytest.mark.parametrize(("epoch", "run_id", "is_done"), [(1, "a", True), (2, "a", False), (1, "b", False)])
def test_a_pass_counts_only_if_no_slot_has_returned_and_the_process_is_the_same(
    clusters: Any, epoch: int, run_id: str, is_done: bool
) -> None:
    node = clusters.node("a", slots="0-16383", epoch=1, info={"run_id": "a"})
    [before], [after] = (
        clusters.build(each).views for each in (node, replace(node, epoch=epoch, info={"run_id": run_id}))
    )
    cursor = Cursor(SlotSet.all())
    assert cursor.enter(before)
    cursor.leave(after)
    assert bool(cursor.pending) != is_done


def test_verify_sees_both_halves_of_a_slot_that_is_being_moved(ctl: Any) -> None:
    with Cluster(shards=2, replicas=0) as cluster, Node() as server:
        source, target, slot = cluster.primary_of("a"), cluster.primary_of("b"), cluster.slot_of("a")
        server.call("SET", "{a}same", 1)
        source.call("MSET", "{a}same", 1, "{a}stays", 1, "{a}moves", 1)
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
        source.call("MIGRATE", target.host, target.port, "", 0, 5000, "KEYS", "{a}same", "{a}moves")
        report = ctl("verify", server.address, "--addr", source.address, "--timeout", "2", status=1)
    assert ["{a}" + name in report for name in ("same", "stays", "moves")] == [False, True, True]
