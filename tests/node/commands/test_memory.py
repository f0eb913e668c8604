"""MEMORY: estimates of keys, and where the server's memory goes."""

import gc
from collections.abc import Callable
from typing import Any

import pytest

from node.observe.client_buffers import ClientBufferStats
from node.observe.memory import MemoryWatch, Usage, usage
from node.observe.memory_report import MemoryReport

COUNT = 20_000


def taken_by(client: Any, request: Callable[[int], list[bytes]]) -> int:
    """What the allocators say that so many requests, with numbers from 0 on, have taken for good."""
    gc.collect()
    before = usage().used_bytes
    for number in range(COUNT):
        assert not client.raw(*request(number)).startswith(b"-")
    return usage().used_bytes - before


def test_usage_of_no_key(client):
    assert client.call("MEMORY", "USAGE", "k") is None


def test_usage_grows_with_the_value_and_with_an_expiry(client):
    client.call("SET", "k", "v")
    small = client.call("MEMORY", "USAGE", "k")
    assert 20 < small < 150
    client.call("EXPIRE", "k", 100)
    assert small < client.call("MEMORY", "USAGE", "k") < 2 * small + 100
    client.call("SET", "k", "v" * 10_000)
    assert 10_000 < client.call("MEMORY", "USAGE", "k") < 10_300


@pytest.mark.costly
@pytest.mark.parametrize(
    ("add", "args"),
    [(b"RPUSH", 1), (b"SADD", 1), (b"HSET", 2), (b"ZADD", 2), (b"XADD", 3)],
)
def test_usage_is_near_what_a_collection_takes(client, add, args):
    """Within a third of what the allocators say."""

    def request(number: int) -> list[bytes]:
        before = {1: [], 2: [b"%d" % number], 3: [b"*", b"field"]}[args]
        return [add, b"k", *before, b"%08d" % number + b"x" * 32]

    taken = taken_by(client, request)
    assert client.call("MEMORY", "USAGE", "k", "SAMPLES", 0) == pytest.approx(taken, rel=0.34)
    assert client.call("MEMORY", "USAGE", "k") == pytest.approx(taken, rel=0.5)


@pytest.mark.costly
@pytest.mark.parametrize(
    "request_",
    [
        b"SET k 0123456789",
        b"SET k v EX 1000",
        b"RPUSH k 0 1 2 3 4 5 6 7 8 9",
        b"HSET k 0 1 2 3 4 5 6 7 8 9",
        b"SADD k a b c d e f g h i j",
        b"ZADD k 1 a 2.5 b",
    ],
)
def test_usage_of_small_keys_is_what_they_take(client, request_):
    name, _, *args = request_.split()
    taken = taken_by(client, lambda number: [name, b"{tag}%05d" % number, *args]) / COUNT
    reported = sum(client.call("MEMORY", "USAGE", b"{tag}%05d" % number) for number in range(COUNT)) / COUNT
    assert reported == pytest.approx(taken, rel=0.1)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["SAMPLES"], "ERR syntax error"),
        (["SAMPLES", "-1"], "ERR syntax error"),
        (["SAMPLES", "x"], "ERR value is not an integer or out of range"),
        (["FOO", "1"], "ERR syntax error"),
    ],
)
def test_usage_refuses_other_options(client, options, text):
    client.call("SET", "k", "v")
    assert client.error("MEMORY", "USAGE", "k", *options) == text


def test_usage_is_no_use_of_the_key(client, advance):
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    client.call("SET", "k", "v")
    advance(50_000)
    client.call("MEMORY", "USAGE", "k")
    assert client.call("OBJECT", "IDLETIME", "k") == 50


def test_stats_say_where_memory_goes(client):
    gc.collect()  # what other tests have left would be freed meanwhile
    client.node.memory.started()
    for number in range(3000):
        client.call("SET", f"k{number}", "v" * 100, "EX", 100)
    reported = client.call("MEMORY", "STATS")
    stats = dict(zip(reported[::2], reported[1::2], strict=True))
    assert stats[b"keys.count"] == 3000
    assert stats[b"peak.allocated"] >= stats[b"total.allocated"] > stats[b"startup.allocated"] == 0
    assert stats[b"overhead.total"] + stats[b"dataset.bytes"] == stats[b"total.allocated"]
    tables = dict(zip(stats[b"db.0"][::2], stats[b"db.0"][1::2], strict=True))
    assert tables[b"overhead.hashtable.main"] > 8 * 16384
    assert tables[b"overhead.hashtable.expires"] > 3000 * 50
    assert b"db.1" not in stats


def test_stats_are_a_map_in_resp3(client):
    client.call("SET", "k", "v")
    client.call("SELECT", 12)
    client.call("MSET", "a", 1, "b", 2)
    names = client.call("MEMORY", "STATS")[::2]
    client.call("HELLO", 3)
    stats = client.call("MEMORY", "STATS")
    assert list(stats) == names
    assert stats[b"keys.count"] == 3
    assert stats[b"db.0"].keys() == stats[b"db.12"].keys()
    assert stats[b"db.12"][b"overhead.hashtable.expires"] == 0
    assert stats[b"fragmentation"] > 0.0


def test_doctor_has_nothing_to_say_of_little(client):
    client.node.memory.started()
    assert b"too little data" in client.call("MEMORY", "DOCTOR")


def test_doctor_finds_fragmentation_and_a_peak(client, monkeypatch):
    watch = MemoryWatch(int, int)
    watch.peak_bytes = 100 << 20
    monkeypatch.setattr(watch, "estimate", lambda: Usage(20 << 20, 90 << 20, 80 << 20))
    report = MemoryReport(
        watch, client.node.databases, ClientBufferStats({}, client.node.clock, lambda: (0, 0)), int, int
    )
    advice = report.advice()
    assert "Peak" in advice
    assert "4.00 times" in advice
    assert "Clients" not in advice
    monkeypatch.setattr(watch, "estimate", lambda: Usage(20 << 20, 90 << 20, 21 << 20))
    watch.peak_bytes = 21 << 20
    assert report.advice() == "No problem with memory was found."


def test_purge_and_malloc_stats(client):
    assert client.call("MEMORY", "PURGE") == b"OK"
    assert b"bytes in allocated blocks" in client.call("MEMORY", "MALLOC-STATS")


def test_help_names_all_subcommands(client):
    text = b"\n".join(client.call("MEMORY", "HELP"))
    for name in (b"DOCTOR", b"MALLOC-STATS", b"PURGE", b"STATS", b"USAGE"):
        assert name in text
