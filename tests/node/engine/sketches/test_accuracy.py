"""Each type keeps its promise, measured against exact counts."""

import bisect
import math
import random
from collections import Counter
from typing import Any

import pytest


def test_a_growing_bloom_filter_keeps_its_error_rate(client: Any) -> None:
    client.call("BF.RESERVE", "k", 0.01, 100)
    added = sum(client.call("BF.MADD", "k", *range(20_000)))
    assert all(client.call("BF.MEXISTS", "k", *range(20_000)))
    assert sum(client.call("BF.MEXISTS", "k", *range(20_000, 40_000))) < 240
    assert client.call("BF.CARD", "k") == added > 19_750
    assert client.call("BF.INFO", "k", "FILTERS") == [8]


@pytest.mark.parametrize(("slots", "growth"), [(1, 1), (2, 2), (3, 1), (4, 4)])
def test_a_cuckoo_filter_loses_nothing_as_it_grows_and_shrinks(client: Any, slots: int, growth: int) -> None:
    rng = random.Random(slots)
    client.call("CF.RESERVE", "k", 64, "BUCKETSIZE", slots, "EXPANSION", growth)
    items = rng.sample(range(10**6), 400)
    assert set(client.call("CF.INSERT", "k", "ITEMS", *items)) == {1}
    before = client.call("CF.INFO", "k")[5]
    if growth == 1:  # among layers of different sizes, a deletion may take a like fingerprint of another item
        while len(items) > 20:
            assert client.call("CF.DEL", "k", items.pop()) == 1
            assert all(client.call("CF.MEXISTS", "k", *items))
        assert client.call("CF.INFO", "k")[5] < before
    client.call("CF.COMPACT", "k")
    assert all(client.call("CF.MEXISTS", "k", *items))
    assert client.call("CF.INFO", "k")[7] == len(items)


def test_a_failed_insertion_leaves_a_cuckoo_filter_as_it_was(client: Any) -> None:
    client.call("CF.RESERVE", "k", 32, "BUCKETSIZE", 4, "EXPANSION", 0, "MAXITERATIONS", 7)
    for item in range(100):
        before = client.call("DUMP", "k")
        if client.call("CF.INSERT", "k", "ITEMS", item) == [-1]:
            assert client.call("DUMP", "k") == before
    assert client.call("CF.INFO", "k")[7] == 32


def skewed(count: int) -> list[int]:
    rng = random.Random(1)
    return [int(rng.paretovariate(0.7)) for _ in range(count)]


def test_a_count_min_sketch_never_counts_too_few(client: Any) -> None:
    counts = Counter(skewed(20_000))
    for half, key in enumerate("ab"):
        client.call("CMS.INITBYPROB", key, 0.005, 0.001)
        client.call("CMS.INCRBY", key, *(part for pair in list(counts.items())[half::2] for part in pair))
    client.call("CMS.MERGE", "a", 2, "a", "b")
    for estimate, count in zip(client.call("CMS.QUERY", "a", *counts), counts.values(), strict=True):
        assert count <= estimate <= count + 0.005 * 20_000
    client.call("CMS.MERGE", "a", 2, "a", "b", "WEIGHTS", 1, -1)
    assert client.call("CMS.INFO", "a")[5] == sum(list(counts.values())[::2])


def test_a_top_k_finds_the_most_frequent_items(client: Any) -> None:
    items = skewed(20_000)
    client.call("TOPK.RESERVE", "k", 8, 100, 4, 0.9)
    client.call("TOPK.ADD", "k", *items)
    found = client.call("TOPK.LIST", "k", "WITHCOUNT")
    expected = Counter(items).most_common(8)
    assert found[::2] == [b"%d" % item for item, _ in expected]
    assert found[1::2] == pytest.approx([count for _, count in expected], rel=0.05)


def test_an_increment_wears_a_cell_down_as_single_arrivals_do(client: Any) -> None:
    """A count of 20 takes the sum of 0.9^-n for n up to 20 arrivals on average, which is 72."""
    for request in (["TOPK.ADD", "k", *["new"] * 500], ["TOPK.INCRBY", "k", "new", 500]):
        lost = []
        for run in range(100):
            client.call("DEL", "k")
            client.call("TOPK.RESERVE", "k", 1, 1, 1, 0.9)
            client.call("TOPK.INCRBY", "k", "old", 20)
            client.call(*(f"new{run}" if part == "new" else part for part in request))
            lost.append(501 - client.call("TOPK.COUNT", "k", f"new{run}")[0])
        assert sum(lost) / len(lost) == pytest.approx(72, abs=6)


def test_names_in_a_top_k_are_binary(client: Any) -> None:
    client.call("TOPK.RESERVE", "k", 3, 100, 3, 0.9)
    client.call("TOPK.INCRBY", "k", b"a\0b", 3, b"", 2, b"7", 1)
    client.call("RESTORE", "copy", 0, client.call("DUMP", "k"))
    assert client.call("TOPK.LIST", "copy") == [b"a\0b", b"", b"7"]
    assert client.call("TOPK.QUERY", "copy", b"a", b"") == [0, 1]


def test_a_t_digest_is_most_exact_at_the_ends(client: Any) -> None:
    rng = random.Random(2)
    values = [rng.lognormvariate(0, 1) for _ in range(20_000)]
    for half, key in enumerate("ab"):
        client.call("TDIGEST.CREATE", key)
        client.call("TDIGEST.ADD", key, *values[half::2])
    client.call("TDIGEST.MERGE", "k", 2, "a", "b")
    values.sort()
    for quantile in (0.0001, 0.001, 0.01, 0.3, 0.5, 0.9, 0.99, 0.999):
        error = 0.0001 + 0.1 * quantile * (1 - quantile)
        [estimate] = client.call("TDIGEST.QUANTILE", "k", quantile)
        assert bisect.bisect(values, float(estimate)) / 20_000 == pytest.approx(quantile, abs=error)
        [share] = client.call("TDIGEST.CDF", "k", values[int(quantile * 20_000)])
        assert float(share) == pytest.approx(quantile, abs=error)
    mean = float(client.call("TDIGEST.TRIMMED_MEAN", "k", 0.1, 0.9))
    assert mean == pytest.approx(sum(values[2000:18_000]) / 16_000, rel=0.02)


@pytest.mark.parametrize("compression", [1, 5, 100])
def test_estimates_of_extreme_values_are_finite_and_in_order(client: Any, compression: int) -> None:
    rng = random.Random(compression)
    pool = [-1.7e308, -1e300, -1.0, -0.0, 0.0, 5e-324, 1.0, 1.0, 1e300, 1.7e308]
    client.call("TDIGEST.CREATE", "k", "COMPRESSION", compression)
    client.call("TDIGEST.ADD", "k", *rng.choices(pool, k=2000))
    estimates = [float(each) for each in client.call("TDIGEST.QUANTILE", "k", *(n / 200 for n in range(201)))]
    assert estimates == sorted(estimates)
    assert all(map(math.isfinite, [*estimates, float(client.call("TDIGEST.TRIMMED_MEAN", "k", 0, 1))]))
    ranks = client.call("TDIGEST.RANK", "k", "-inf", *pool, "inf")
    assert ranks == sorted(ranks)
    assert (ranks[0], ranks[-1]) == (-1, 2000)
