"""Which of the nodes that answer are the cluster, and the order of the pool."""

from dataclasses import replace
from typing import Any

import pytest

from ctl.autopilot.plan.discovery import choose_cluster, is_half_formed, ordered_pool
from ctl.core.plan.clusters import REPLACED, clusters_in
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot


def test_a_new_node_at_a_members_address_is_no_member(clusters: Any) -> None:
    ours = clusters.build(*clusters.three_shards())
    emptied = clusters.build(clusters.node("new"))
    [found] = clusters_in(ClusterSnapshot((*emptied.views, *ours.views[1:])))
    assert found.identities == ours.identities
    assert found.members[0].reason == REPLACED


def test_forgotten_nodes_are_no_members(clusters: Any) -> None:
    before, ours = clusters.build(*clusters.three_shards()), clusters.build(*clusters.three_shards()[:4])
    both = ClusterSnapshot((*ours.views, *before.views[4:]))
    assert [each.identities for each in clusters_in(both)] == [ours.identities]
    assert not is_half_formed(both)


def test_another_cluster_is_refused_only_if_it_was_declared(clusters: Any) -> None:
    ours = clusters.build(*clusters.three_shards())
    other = clusters.build(clusters.node("q", "10.9.9.9", "0-16383"))
    pool = [ours.views[0].address, other.views[0].address]
    assert not is_half_formed(ClusterSnapshot((*ours.views, *other.views)))
    for known in ((), ours.identities):
        assert choose_cluster([other, ours], known, pool[:1]) is ours
        with pytest.raises(PlanError, match="different clusters"):
            choose_cluster([other, ours], known, pool)
    with pytest.raises(PlanError, match="no member answers"):
        choose_cluster([other], ours.identities, pool)


def test_a_cluster_with_keys_or_a_silent_member_is_not_half_formed(clusters: Any) -> None:
    a, b, *_ = clusters.three_shards()
    assert is_half_formed(clusters.build(a, b))
    assert not is_half_formed(clusters.build(a, replace(b, answers=False)))
    assert not is_half_formed(clusters.build(a, replace(b, info={"db0": "keys=1"})))


def test_the_last_pods_come_last(clusters: Any) -> None:
    names = {"a": "shoal-10.nodes", "b": "", "c": "shoal-9.nodes", "x": "shoal-0.nodes", "y": "z"}
    edit = {(node, node): {"hostname": name} for node, name in names.items()}
    found = clusters.build(*clusters.three_shards(), edit=edit)
    a, b, c, x, y, _ = (view.address for view in found.views)
    assert ordered_pool([[y], [a, b, c, x, y]], found) == (y, x, c, a, b)
