"""ctl.core.render.cluster: tables fit the terminal, and pipes get all columns."""

import io
from functools import partial
from typing import Any

import pytest
from rich.console import Console

from ctl.core.render.cluster import print_findings_briefly, print_nodes, print_status
from ctl.health.plan.check import check
from ctl.snapshot import ClusterSnapshot


def shown(snapshot: ClusterSnapshot, width: int, what: Any = print_status) -> list[str]:
    output = io.StringIO()
    what(Console(file=output, width=width, highlight=False), snapshot)
    return output.getvalue().splitlines()


@pytest.mark.parametrize("width", [80, 140])
def test_status_fits_and_breaks_no_line(clusters: Any, width: int) -> None:
    text = shown(clusters.build(*clusters.three_shards()), width)
    assert text[0] == "cluster ok · 3 primaries, 3 replicas · 16384 of 16384 slots · epoch 9 · cache"
    assert len(text) == 2 + 6
    assert all(len(line) <= width for line in text)
    assert [line.split()[:3] for line in text[2:4]] == [
        ["10.0.0.1:7000", "primary", "0-5460"],
        ["10.0.0.4:7003", "replica", "10.0.0.1:7000"],
    ]


def test_no_range_of_slots_is_broken_on_a_narrow_terminal(clusters: Any) -> None:
    specs = clusters.three_shards()
    for number, spec in enumerate(specs):
        spec.host = f"192.168.100.10{number}"
    text = shown(clusters.build(*specs), 60)
    assert [line.split()[2] for line in text if "primary" in line] == ["0-5460", "5461-10922", "10923-16383"]


def test_columns_that_do_not_fit_are_left_out(clusters: Any) -> None:
    specs = clusters.three_shards()
    for number, spec in enumerate(specs):
        spec.host = f"192.168.100.10{number}"
    snapshot = clusters.build(*specs)
    assert "Memory" not in shown(snapshot, 80)[1]
    assert "Memory" in shown(snapshot, 140)[1]


def test_ids_are_shown_in_full_if_they_fit(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    full_id = clusters.node_id("a")
    assert any(full_id in line for line in shown(snapshot, 140, print_nodes))
    narrow = shown(snapshot, 80, print_nodes)
    assert not any(full_id in line for line in narrow)
    assert any(full_id[:8] in line for line in narrow)


def test_failed_nodes_are_counted_apart_from_roles(clusters: Any) -> None:
    """After a failover the old primary keeps its flag in the others' eyes, and owns nothing."""
    specs = clusters.three_shards()
    specs[0].answers, specs[0].slots = False, ""
    specs[3].slots, specs[3].primary = "0-5460", None
    edit = {(viewer, "a"): {"flags": {"fail"}} for viewer in "bcxyz"}
    text = shown(clusters.build(*specs, edit=edit), 140)
    assert (
        text[0]
        == "cluster warning · 3 primaries, 2 replicas, 1 failed · 16384 of 16384 slots · epoch 9 · cache"
    )
    assert any("failed: connection refused" in line for line in text)


def test_a_node_that_does_not_answer_says_why(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[5].answers = False
    text = shown(clusters.build(*specs), 140)
    assert text[0].endswith("1 node not answering · cache")
    assert any("unreachable: connection refused" in line for line in text)


def test_a_large_healthy_cluster_is_three_lines(clusters: Any) -> None:
    snapshot = clusters.many_shards(20)
    assert shown(snapshot, 100) == [
        "cluster ok · 20 primaries, 20 replicas · 16384 of 16384 slots · epoch 9 · cache",
        "40 nodes on 40 hosts · 819 to 820 slots per primary · 0 keys · 0B memory",
        "40 healthy nodes · `ctl cluster status --all` lists them",
    ]
    assert len(shown(snapshot, 100, partial(print_status, show_all=True))) == 2 + 40


def test_of_a_large_cluster_only_unhealthy_nodes_are_listed(clusters: Any) -> None:
    text = shown(clusters.many_shards(20, dead=17), 100)
    assert text[0].startswith("cluster error · 20 primaries, 3 replicas, 17 failed")
    assert text[2].startswith("problems: failed (17), no-replica (17)")
    assert len(text[4:-1]) == 15
    assert all("failed: connection refused" in line for line in text[4:-1])
    assert text[-1].startswith("2 more unhealthy nodes and 23 healthy nodes")


def test_many_findings_of_one_kind_do_not_hide_the_others(clusters: Any) -> None:
    snapshot = clusters.many_shards(20, dead=17)
    text = shown(snapshot, 200, lambda console, _: print_findings_briefly(console, check(snapshot)))
    assert [line.split()[0] for line in text if line[0] != " "] == [
        "error",
        "error",
        "…",
        "warning",
        "warning",
        "…",
    ]
    assert text[-1] == "… and 15 more of this kind (no-replica); --all lists them"
