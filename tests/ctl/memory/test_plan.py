"""ctl.memory.plan: the totals of a scan."""

import tracemalloc
from collections import Counter
from random import Random
from typing import Any

import pytest

from ctl.memory.plan import MemoryScan, NodeScan, PrefixCounter, ScannedKey, Usage


def begun(clusters: Any, scan: MemoryScan, **info: str) -> list[NodeScan]:
    specs = clusters.three_shards()
    specs[0].info = info
    return [scan.begin(member) for member in clusters.build(*specs).primaries]


@pytest.mark.parametrize(
    ("name", "separator", "depth", "prefix"),
    [
        (b"user:1:cart", b":", 1, b"user:"),
        (b"user:1:cart", b":", 2, b"user:1:"),
        (b"user:1", b":", 3, b"user:"),
        (b"plain", b":", 1, b""),
        (b"", b":", 1, b""),
        (b":a", b":", 1, b":"),
        (b":1:page:/cart", b":", 1, b":1:page:"),
        (b":1:ratelimit:ip:10.0.0.1", b":", 1, b":1:ratelimit:"),
        (b":1:ratelimit:ip:10.0.0.1", b":", 2, b":1:ratelimit:ip:"),
        (b":1:plain", b":", 1, b":1:"),
        (b"/2024/05/report/7", b"/", 1, b"/2024/05/report/"),
        (b"2fa:7:code", b":", 1, b"2fa:"),
        (b"a:b::c", b"::", 1, b"a:b::"),
        (b"a:" + b"x" * 200 + b":c", b":", 2, b"a:"),
    ],
)
def test_the_prefix_of_a_name(name: bytes, separator: bytes, depth: int, prefix: bytes) -> None:
    prefixes = PrefixCounter(separator, depth)
    prefixes.usage_of(name).add(1, None)
    assert [found for found, _ in prefixes.largest(5)] == [prefix]


def test_a_large_prefix_is_found_among_too_many_and_its_error_is_bounded() -> None:
    """Even if it comes late, and each of its keys is smaller than all others."""
    random, prefixes = Random(1), PrefixCounter(capacity=100)
    exact: Counter[bytes] = Counter()
    for number in range(20_000):
        thin = number > 5000 and number % 2
        prefix, size_bytes = (b"thin:", 40) if thin else (b"%d:" % random.randrange(9000), 100)
        prefixes.usage_of(prefix + b"key").add(size_bytes, None)
        exact[prefix] += size_bytes
    kept = prefixes.largest(1000)
    assert len(kept) <= 100
    assert kept[0][0] == b"thin:"
    assert all(each.size_bytes <= exact[name] <= each.size_bytes + each.error_bytes for name, each in kept)


def test_memory_does_not_grow_with_the_keys(clusters: Any) -> None:
    scan = MemoryScan(prefixes=PrefixCounter(capacity=100))
    node, *_ = begun(clusters, scan)
    tracemalloc.start()
    try:
        for batch in range(100):
            scan.add(node, [ScannedKey(b"%d.%d:" % (batch, n), 50 + batch, 200) for n in range(100)])
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert scan.total.keys == node.hot_count == 10_000
    assert kept_bytes < 200_000


def test_keys_of_all_nodes_by_size_and_by_use(clusters: Any) -> None:
    scan = MemoryScan()
    first, second, _ = begun(clusters, scan)
    scan.add(first, [ScannedKey(b"a", 10, 3), ScannedKey(b"c", None, 9)])
    for _ in range(2):  # SCAN may return a key again
        scan.add(second, [ScannedKey(b"b", 900, 0)])
    assert [(member, key.name) for member, key in scan.biggest()] == [
        (second.member, b"b"),
        (first.member, b"a"),
    ]
    assert [key.name for _, key in scan.hottest()] == [b"c", b"a"]


def test_the_overhead_is_known_only_after_a_complete_scan(clusters: Any) -> None:
    scan = MemoryScan()
    nodes = begun(clusters, scan, used_memory="1000", mem_clients_normal="100", mem_replication_backlog="50")
    scan.add(nodes[0], [ScannedKey(b"a", 500, None, "hash", -1), ScannedKey(b"b", 200, None, "hash", 9)])
    assert scan.largest_types() == [("hash", Usage(2, 700, 1, 500))]
    assert scan.overhead().other_bytes is None
    for node in nodes:
        node.finished = True
    assert scan.overhead().other_bytes == 150
