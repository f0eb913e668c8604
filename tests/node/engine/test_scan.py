"""Walks over a table (HSCAN, ZSCAN) find all that is there the whole time, however it changes meanwhile."""

import random
from collections import Counter
from typing import Any

import pytest

FIELDS = [b"field:%d" % number for number in range(12_000)]


def fill(client: Any, fields: list[bytes]) -> None:
    for at in range(0, len(fields), 1000):
        client.call("HSET", "h", *(arg for field in fields[at : at + 1000] for arg in (field, b"v")))


@pytest.mark.parametrize("count", [1, 10, 300, 2000, 100_000])
@pytest.mark.parametrize("size", [600, 12_000])
def test_each_field_comes_once_where_nothing_changes(client: Any, size: int, count: int) -> None:
    fill(client, FIELDS[:size])
    found: Counter[bytes] = Counter()
    cursor, steps = b"0", 0
    while steps == 0 or cursor != b"0":
        cursor, some = client.call("HSCAN", "h", cursor, "COUNT", count, "NOVALUES")
        assert len(some) <= 3 * count + 20
        found.update(some)
        steps += 1
    assert found == Counter(FIELDS[:size])
    assert steps <= size // count * 2 + 30


def test_a_step_that_falls_short_is_only_topped_up(client: Any) -> None:
    """Libraries page through hashes with COUNT. In about half of these, the first range has too few."""
    for number in range(20):
        client.call("DEL", "h")
        fill(client, [b"%070d" % (100 * number + at) for at in range(100)])
        assert 50 <= len(client.call("HSCAN", "h", 0, "COUNT", 50, "NOVALUES")[1]) < 85


@pytest.mark.parametrize("seed", range(8))
def test_nothing_is_missed_while_the_table_changes(client: Any, seed: int) -> None:
    """It grows to many buckets and shrinks to few several times during the walk."""
    rng = random.Random(seed)
    staying, others = FIELDS[:700], FIELDS[700:]
    fill(client, staying + others * (seed % 2))
    there = bool(seed % 2)
    found: set[bytes] = set()
    cursor, steps = b"0", 0
    while steps == 0 or cursor != b"0":
        cursor, some = client.call("HSCAN", "h", cursor, "COUNT", rng.choice([5, 50, 100]), "NOVALUES")
        found.update(some)
        steps += 1
        if steps < 100 and rng.random() < 0.2:
            if there:
                client.call("HDEL", "h", *others)
            else:
                fill(client, others)
            there = not there
    assert set(staying) <= found


@pytest.mark.parametrize("cursor", [1, 2**16, 2**45 - 1, 2**64 - 1, 123456789123456789])
def test_any_number_is_a_cursor(client: Any, cursor: int) -> None:
    fill(client, FIELDS[:3000])
    following, some = client.call("HSCAN", "h", cursor, "NOVALUES")
    assert set(some) <= set(FIELDS)
    assert int(following) < 2**48
