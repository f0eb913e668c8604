"""HOTKEYS. The fields of GET are compared with Redis 8.8 as it is running."""

import pytest
import redis

from node.observe.key_costs import Heaviest, KeyCosts

REDIS = "redis-8/redis-server"


def test_fields_are_those_of_redis(client, start_peer):
    """What is reported of bytes is the same, too; times are only there."""
    server = start_peer(REDIS)
    with redis.Redis(host=server.host, port=server.port, protocol=2) as peer:
        peer.response_callbacks.clear()
        for metrics in ("2 CPU NET", "1 CPU SAMPLE 1", "1 NET"):
            reported = []
            for call in (client.call, peer.execute_command):
                for request in (f"HOTKEYS START METRICS {metrics}", "SET k v", "GET k", "PING", "MGET k l"):
                    call(*request.split())
                [fields] = call("HOTKEYS", "GET")
                call("HOTKEYS", "STOP")
                reported.append(dict(zip(fields[::2], fields[1::2], strict=True)))
            ours, theirs = reported
            assert list(ours) == list(theirs)
            by_time = ours.get(b"by-cpu-time-us", [])
            assert set(by_time[::2]) == ({b"k", b"l"} if "CPU" in metrics else set())
            for name in theirs:
                assert type(ours[name]) is type(theirs[name])
                if b"bytes" in name or name in (b"tracking-active", b"sample-ratio", b"selected-slots"):
                    assert ours[name] == theirs[name], name


def test_the_reply_is_a_map_in_resp3(client):
    client.call("HOTKEYS", "START", "METRICS", 1, "NET")
    client.call("SET", "k", "v")
    client.call("HELLO", 3)
    [fields] = client.call("HOTKEYS", "GET")
    assert fields[b"by-net-bytes"] == [b"k", 32]
    client.call("HOTKEYS", "STOP")
    client.call("HOTKEYS", "RESET")
    assert client.raw("HOTKEYS", "GET") == client.raw("HOTKEYS", "STOP") == b"_\r\n"


def test_tracking_ends_by_itself_and_what_it_found_stays(client, node, advance):
    client.call("HOTKEYS", "START", "METRICS", 1, "NET", "DURATION", 5)
    client.call("SET", "k", "v")
    advance(4999)
    node.timers.run_due(node.clock.now_ms)
    assert client.call("INFO", "hotkeys") == b"# Hotkeys\r\nhotkeys-tracking-active:1\r\n"
    advance(1)
    node.timers.run_due(node.clock.now_ms)
    advance(1000)
    client.call("SET", "k", "v")
    [fields] = client.call("HOTKEYS", "GET")
    reported = dict(zip(fields[::2], fields[1::2], strict=True))
    assert (reported[b"tracking-active"], reported[b"collection-duration-ms"]) == (0, 5000)
    assert reported[b"by-net-bytes"] == [b"k", 32]
    client.call("HOTKEYS", "RESET")
    assert client.call("INFO", "hotkeys") == b"# Hotkeys\r\n"


def test_costs_are_counted_only_while_keys_are_tracked(client, node):
    assert node.call_costs.costs is None
    client.call("HOTKEYS", "START", "METRICS", 1, "CPU")
    assert node.call_costs.costs is not None
    client.call("HOTKEYS", "STOP")
    assert node.call_costs.costs is None


# How costs are kept


def test_the_heaviest_of_more_keys_than_are_kept_are_found():
    heaviest = Heaviest()
    for round_ in range(200):
        for hot in range(10):
            heaviest.record(b"hot%d" % hot, 100 - hot)
        for cold in range(500):
            heaviest.record(b"cold%d" % (round_ * 500 + cold), 1)
    found = heaviest.first(10)
    assert [key for key, _ in found] == [b"hot%d" % hot for hot in range(10)]
    for hot, (_, weight) in enumerate(found):
        assert weight == 200 * (100 - hot)  # none of them was ever forgotten


def test_a_late_key_is_found_and_its_weight_is_not_overstated():
    heaviest = Heaviest()
    for cold in range(50_000):
        heaviest.record(b"cold%d" % cold, 10)
    for cold in range(5000):
        heaviest.record(b"late", 7)
        heaviest.record(b"cooler%d" % cold, 10)
    [(key, weight)] = heaviest.first(1)
    assert key == b"late"
    assert 0.9 * 35_000 <= weight <= 35_000


@pytest.mark.parametrize("ratio", [1, 10])
def test_samples_and_slots(ratio):
    selected = bytearray(16384)
    selected[12739] = 1
    costs = KeyCosts(True, True, ratio, bytes(selected), 42)
    for _ in range(10_000):
        costs.record([b"123456789"], 3000, 50)  # of slot 12739, by the specification's example
        costs.record([b"elsewhere"], 1000, 10)
    assert (costs.all_ns, costs.all_bytes) == (40_000_000, 600_000)
    assert (costs.selected_ns, costs.selected_bytes) == (30_000_000, 500_000)
    assert costs.sampled_bytes == costs.tracked_bytes == costs.by_bytes.first(5)[0][1]
    assert costs.sampled_bytes == pytest.approx(500_000 / ratio, rel=0 if ratio == 1 else 0.2)
