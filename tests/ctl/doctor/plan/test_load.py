"""ctl.doctor.plan.load: how a cluster fares, one item of the checklist a test, with made-up facts."""

from typing import Any

import pytest

from ctl.core.plan.sizes import MIB, size
from ctl.doctor.plan.facts import Examination, LargeCommand, NodeVitals, SlowCommand
from ctl.doctor.plan.load import CHECKLIST
from ctl.health.plan.check import Finding
from ctl.inspection import Inspection
from ctl.memory.plan import MemoryScan, ScannedKey
from node.workers.exclusion import ExclusiveReason


def look(
    clusters: Any, info: dict[str, str] | None = None, keys: tuple[ScannedKey, ...] = (), **vitals: Any
) -> list[Finding]:
    """The findings about a cluster whose first node has these facts."""
    specs = clusters.three_shards()
    specs[0].info = info or {}
    snapshot, scan = clusters.build(*specs), MemoryScan()
    scan.add(scan.begin(snapshot.member(clusters.node_id("a"))), keys)
    examination = Examination(Inspection(snapshot), {clusters.node_id("a"): NodeVitals(**vitals)}, scan)
    return [finding for each in CHECKLIST for finding in each(examination)]


def findings_of(clusters: Any, info: dict[str, str] | None = None, **vitals: Any) -> list[tuple[str, str]]:
    return [(found.code, found.severity) for found in look(clusters, info, **vitals)]


@pytest.mark.parametrize(
    ("used", "policy", "severity"),
    [
        (80, "noeviction", None),
        (81, "noeviction", "warning"),
        (95, "noeviction", "error"),
        (95, "volatile-lru", "error"),
        (99, "allkeys-lfu", "info"),
    ],
)
def test_memory_over_80_per_cent_matters_unless_it_is_a_cache(
    clusters: Any, used: int, policy: str, severity: str | None
) -> None:
    info = {"used_memory": str(used), "maxmemory": "100", "maxmemory_policy": policy}
    assert findings_of(clusters, info) == ([("memory-high", severity)] if severity else [])
    assert findings_of(clusters, info | {"maxmemory": "0"}) == []


@pytest.mark.parametrize(
    ("ratio", "used_mib", "code"),
    [("2.00", 200, "fragmentation"), ("9.00", 2, None), ("1.40", 900, None), ("0.50", 200, "swapped")],
)
def test_fragmentation_counts_where_it_is_more_than_the_program_itself(
    clusters: Any, ratio: str, used_mib: int, code: str | None
) -> None:
    info = {"mem_fragmentation_ratio": ratio, "used_memory": str(used_mib * MIB)}
    assert findings_of(clusters, info) == ([(code, "warning")] if code else [])


@pytest.mark.parametrize(
    ("info", "expected"),
    [
        ({"evicted_keys": "5", "maxmemory_policy": "allkeys-lru"}, ("evictions", "info")),
        ({"evicted_keys": "5", "maxmemory_policy": "volatile-ttl"}, ("evictions", "warning")),
        ({"rejected_connections": "1"}, ("rejected-connections", "warning")),
        ({"internal_errors": "1"}, ("internal-errors", "warning")),
        ({"connected_clients": "81", "maxclients": "100"}, ("clients-near-limit", "warning")),
        ({"latest_fork_usec": "1000000"}, ("slow-fork", "warning")),
        ({"latest_fork_usec": "999999"}, ("slow-fork", "info")),
        ({"latest_fork_usec": "99999"}, None),
        ({"connected_clients": "80", "maxclients": "100"}, None),
    ],
)
def test_findings_for_single_counters(
    clusters: Any, info: dict[str, str], expected: tuple[str, str] | None
) -> None:
    assert findings_of(clusters, info) == ([expected] if expected else [])


def test_the_backlog_is_compared_with_the_current_write_rate(clusters: Any) -> None:
    info = {"repl_backlog_size": str(MIB)}
    assert findings_of(clusters, info, written_bytes_per_s=MIB / 60) == []
    (found,) = look(clusters, info, written_bytes_per_s=MIB / 10)
    assert (found.code, found.severity) == ("small-backlog", "warning")
    assert "10.0.0.1:7000 (1.0 MiB at 102 KiB/s: 10 s)" in found.text


def test_recent_slow_commands_are_reported_by_the_slowest(clusters: Any) -> None:
    old, quick, slow = (SlowCommand("KEYS", *took) for took in ((900_000, 3601), (20_000, 5), (100_000, 5)))
    assert findings_of(clusters, slow=(old,)) == []
    assert findings_of(clusters, slow=(old, quick)) == [("slow-commands", "info")]
    (found,) = look(clusters, slow=(old, quick, slow))
    assert found.severity == "warning"
    assert "2 slow commands in the last hour (KEYS); the slowest, KEYS, took 100 ms" in found.text


def test_recent_large_commands_are_reported_by_the_largest(clusters: Any) -> None:
    old, request = LargeCommand("SET", 9 * MIB, False, 3601), LargeCommand("SET", 2 * MIB, False, 5)
    reply = LargeCommand("GET", 3 * MIB, True, 5)
    assert findings_of(clusters, large=(old,)) == []
    (found,) = look(clusters, large=(old, request))
    assert (found.code, found.severity) == ("large-commands", "info")
    assert "1 command with a large request or reply in the last hour (SET)" in found.text
    assert found.text.endswith("the largest was a SET of 2.0 MiB")
    assert found.action.endswith("COMMANDLOG GET 10 large-request")
    (found,) = look(clusters, large=(request, reply))
    assert found.text.endswith("the largest was a reply to GET of 3.0 MiB")
    assert found.action.endswith("COMMANDLOG GET 10 large-reply")


def test_big_keys_are_listed_largest_first_and_as_text(clusters: Any) -> None:
    small, notable = ScannedKey(b"s", MIB - 1, None), ScannedKey(b"n", MIB, None)
    assert findings_of(clusters, keys=(small, ScannedKey(b"untold", None, None))) == []
    assert findings_of(clusters, keys=(small, notable)) == [("big-keys", "info")]
    (found,) = look(clusters, keys=(notable, small, ScannedKey(b"\x1b[2J\xff", 10 * MIB, None)))
    assert found.severity == "warning"
    assert found.text.startswith("2 of 3 sampled keys on 10.0.0.1:7000 take 1 MiB or more: ")
    assert found.text.endswith(r"\x1b[2J\xff (10.0 MiB), n (1.0 MiB)")


def test_hot_keys_are_those_of_a_high_counter(clusters: Any) -> None:
    cool, warm, hot = (ScannedKey(name, 50, often) for name, often in ((b"c", 99), (b"w", 100), (b"h", 255)))
    assert findings_of(clusters, keys=(cool,)) == []
    (found,) = look(clusters, keys=(cool, warm, hot))
    assert (found.code, found.severity) == ("hot-keys", "info")
    assert found.text.endswith("h (255), w (100)")


@pytest.mark.parametrize(
    ("byte_count", "text"),
    [(0, "0 bytes"), (1023, "1023 bytes"), (1024, "1.0 KiB"), (5 * MIB, "5.0 MiB"), (3 << 40, "3072 GiB")],
)
def test_sizes_are_shown_in_a_suitable_unit(byte_count: int, text: str) -> None:
    assert size(byte_count) == text


def test_what_holds_up_worker_threads_is_named(clusters: Any) -> None:
    threads = {
        "observed_usec": "100000000",
        "exclusive_usec_background": "2000000",
        "exclusive_usec_command": "31000000",
        "exclusive_cmd_config|get": "usec=1000000",
        "exclusive_cmd_scan": "usec=30000000",
    }
    [found] = look(clusters, threads=threads)
    assert found.code == "workers-held-up"
    assert found.text.endswith("spent 31% of its time on commands that stop all workers (SCAN, CONFIG GET)")
    assert not look(clusters, threads=threads | {"exclusive_usec_command": "9000000"})
    assert not look(clusters, threads={"observed_usec": "1000000", "exclusive_usec_mode": "900000"})


@pytest.mark.parametrize("reason", ExclusiveReason)
def test_every_reason_to_stop_workers_is_known(clusters: Any, reason: ExclusiveReason) -> None:
    threads = {"observed_usec": "100000000", f"exclusive_usec_{reason.name.lower()}": "50000000"}
    assert [each.code for each in look(clusters, threads=threads)] == ["workers-held-up"]
