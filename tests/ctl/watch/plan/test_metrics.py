"""ctl.watch.plan.metrics: what a node did between two looks."""

from typing import Any

import pytest

from ctl.watch.plan.events import Sample
from ctl.watch.plan.metrics import NodeMetrics, figures, parse_times, percentile


def reply(**commands: list[int]) -> list[Any]:
    """Of LATENCY HISTOGRAM."""
    found: list[Any] = []
    for name, buckets in commands.items():
        found += [name.replace("_", "|").encode(), [b"calls", buckets[-1], b"histogram_usec", buckets]]
    return found


def test_calls_of_clients_are_added_up_by_bucket() -> None:
    reported = reply(get=[1, 5, 4, 7], set=[4, 3], info=[64, 100], cluster_nodes=[256, 9], config_get=[64, 1])
    assert parse_times(reported) == {1: 5, 4: 5}


def test_a_node_without_counters_reports_nothing() -> None:
    assert parse_times([]) is None
    assert parse_times(ValueError("ERR unknown command")) is None


@pytest.mark.parametrize(("share", "expected"), [(0.5, 1.0), (0.75, 6.0), (1.0, 8.0)])
def test_percentiles_lie_within_their_bucket(share: float, expected: float) -> None:
    assert percentile({1: 50, 8: 50}, share) == expected


def test_no_calls_have_no_percentile() -> None:
    assert percentile({}, 0.5) is None
    assert percentile({4: 0}, 0.5) is None


def sample(clusters: Any, second: float, times: dict[int, int] | None, **info: int) -> Sample:
    node = clusters.node("a", slots="0-16383", info={name: str(value) for name, value in info.items()})
    reported = {} if times is None else {clusters.node_id("a"): times}
    return Sample(second, second, clusters.build(node), times=reported)


def test_figures_cover_the_interval_between_two_samples(clusters: Any) -> None:
    before = sample(
        clusters, 10, {4: 100}, used_memory=7, keyspace_hits=10, keyspace_misses=1, evicted_keys=3
    )
    now = sample(
        clusters,
        12,
        {4: 140},
        used_memory=9,
        maxmemory=20,
        keyspace_hits=13,
        keyspace_misses=2,
        evicted_keys=7,
    )
    [member] = now.snapshot.members
    expected = NodeMetrics(
        ops_per_s=20, p50_us=3.0, p99_us=pytest.approx(3.98), memory_bytes=9, memory_max_bytes=20,
        hit_percent=75, evicted_per_s=2,
    )  # fmt: skip
    assert figures(before, now, member) == expected
    assert figures(None, now, member) == NodeMetrics(memory_bytes=9, memory_max_bytes=20)


def test_without_per_command_counts_the_total_is_reported(clusters: Any) -> None:
    before = sample(clusters, 10, None, total_commands_processed=100)
    now = sample(clusters, 12, None, total_commands_processed=150)
    found = figures(before, now, now.snapshot.members[0])
    assert (found.ops_per_s, found.p50_us) == (25, None)


def test_a_reset_of_the_counters_is_no_negative_rate(clusters: Any) -> None:
    before = sample(clusters, 10, {4: 100}, total_commands_processed=100)
    now = sample(clusters, 12, {4: 1}, total_commands_processed=150)
    assert figures(before, now, now.snapshot.members[0]).ops_per_s == 25
