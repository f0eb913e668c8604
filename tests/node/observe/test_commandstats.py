"""Times of commands: exact sums, runs of the same command, and how times become figures."""

import time

import pytest

from node.config.table import ENABLE_DEBUG_COMMAND
from node.registry.call_counts import CallCounts

TICK_NS = 128_000
SLEEP, SLEEP_NS = "DEBUG SLEEP 0.02", 20_000_000


def serve(client, *requests: str) -> int:
    """Sends a pipeline; returns the nanoseconds that it took."""
    client.node.config.store(ENABLE_DEBUG_COMMAND, "yes")
    start_ns = time.monotonic_ns()
    client.feed("".join(f"{request}\r\n" for request in requests).encode())
    return time.monotonic_ns() - start_ns


def times(node, name: bytes) -> tuple[int, int]:
    """How many calls there were, and the nanoseconds that they took together."""
    counts = node.table.find(name).counts
    return counts.calls, counts.total_ns


def test_each_command_is_charged_only_its_own_time(client, node):
    elapsed_ns = serve(client, "GET a", "GET b", SLEEP, "SET a 1", "CLIENT ID", "GET c")
    calls, spent_ns = zip(*(times(node, name) for name in (b"get", b"set", b"client|id")), strict=True)
    assert calls == (3, 1, 1)
    assert min(spent_ns) > 0
    assert node.stats.commands_ns - sum(spent_ns) >= SLEEP_NS
    assert node.stats.commands_ns <= elapsed_ns


def test_commands_of_a_transaction_are_timed_each_and_with_exec(client, node):
    elapsed_ns = serve(client, "MULTI", "GET a", "GET b", SLEEP, "EXEC")
    (gets, get_ns), (execs, exec_ns) = times(node, b"get"), times(node, b"exec")
    assert (gets, execs) == (2, 1)
    assert get_ns > 0
    assert get_ns + SLEEP_NS <= exec_ns <= elapsed_ns


def reported(client, section: str) -> dict[str, str]:
    lines = client.call("INFO", section).decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def test_info_reports_calls_and_their_time(client, node):
    for _ in range(5):
        node.table.find(b"get").counts.add(TICK_NS)
    assert reported(client, "commandstats")["cmdstat_get"] == (
        "calls=5,usec=640,usec_per_call=128.00,rejected_calls=0,failed_calls=0"
    )


def test_failed_and_rejected_calls_are_distinguished(client):
    client.call("SET", "a", "x")
    client.error("LPUSH", "a", 1)
    client.error("LPUSH", "a")
    client.error("AUTH", "x")
    client.call("MULTI")
    client.call("INCR", "a")
    client.raw("EXEC")
    client.error("EXEC")
    stats = reported(client, "commandstats")
    assert stats["cmdstat_lpush"].startswith("calls=1,")
    assert stats["cmdstat_lpush"].endswith(",rejected_calls=1,failed_calls=1")
    assert stats["cmdstat_auth"].endswith(",rejected_calls=0,failed_calls=1")
    assert stats["cmdstat_incr"].endswith(",rejected_calls=0,failed_calls=1")
    assert stats["cmdstat_exec"].endswith(",failed_calls=1")


def test_a_command_that_was_only_rejected_is_reported(client):
    client.error("GET")
    assert reported(client, "commandstats")["cmdstat_get"] == (
        "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0"
    )


def test_resetstat_forgets_times(client, node):
    serve(client, "GET a")
    client.error("GET")
    client.call("CONFIG", "RESETSTAT")
    assert times(node, b"get") == (0, 0)
    assert not {name for name in reported(client, "commandstats") if name.startswith("cmdstat_get")}


def test_latencystats_report_the_percentiles_asked_for_unless_tracking_is_off(client, node):
    for elapsed_ns in (*[2000] * 64, TICK_NS):
        node.table.find(b"get").counts.add(elapsed_ns)
    client.call("CONFIG", "SET", "latency-tracking-info-percentiles", "50 99.9")
    assert reported(client, "latencystats")["latency_percentiles_usec_get"] == "p50=2.007,p99.9=128.511"
    client.call("CONFIG", "SET", "latency-tracking", "no")
    assert reported(client, "latencystats") == {}
    assert client.call("LATENCY", "HISTOGRAM") == []


def counted(times_ns) -> CallCounts:
    counts = CallCounts()
    for elapsed_ns in times_ns:
        counts.add(elapsed_ns)
    return counts


def test_percentiles():
    """A percentile is a time that at least so many per cent of the calls did not exceed."""
    assert counted(range(100)).percentiles_ns([0, 1, 50, 99, 99.9, 100]) == [0, 0, 49, 98, 99, 99]
    assert counted([5]).percentiles_ns([100, 0]) == [5, 5]


@pytest.mark.parametrize("scale", [1, 1000, 10**6, 10**9])
def test_a_time_is_known_to_a_hundredth(scale):
    for elapsed_ns in (scale, 3 * scale - 1, 7 * scale + 1):
        (reported,) = counted([elapsed_ns]).percentiles_ns([50])
        assert elapsed_ns <= reported <= elapsed_ns * 1.01 + 1


def test_times_without_end_are_counted():
    counts = counted([1 << 62, 1 << 62])
    assert counts.calls == 2
    assert counts.percentiles_ns([50]) == [(1 << 41) - 1]


def test_the_histogram_is_cumulated_by_powers_of_two():
    """As redis-server's: 1 holds what took up to 1023 ns, 2 up to 2047 ns, …; empty steps are left out."""
    counts = counted([0, 1023, 1023, *[1024] * 4, *[10_000] * 8])
    assert counts.histogram_us() == [(1, 3), (2, 7), (16, 15)]
    assert CallCounts().histogram_us() == []
