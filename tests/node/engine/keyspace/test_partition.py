"""A table of packed records behaves as a dict does, over long random histories."""

import random

import pytest

from node.engine.keyspace.partition import BUCKET_KEYS, Table


def _value(rng: random.Random):
    return rng.choice(
        [
            b"x" * rng.randrange(300),
            rng.randrange(-(2**63), 2**63),
            True,
            0.1,
            b"long" * 5000 if rng.random() < 0.01 else b"",
        ]
    )


@pytest.mark.parametrize("seed", range(12))
def test_it_holds_what_a_dict_would(seed):
    """Keys come and go in waves, so that buckets split and join."""
    rng = random.Random(seed)
    table, held = Table(), {}
    keys = [b"k%d" % number for number in range(rng.choice([3, 60, 5 * BUCKET_KEYS]))]
    for step in range(20_000):
        key = rng.choice(keys)
        if rng.random() < (0.8 if step // 5000 % 2 == 0 else 0.2):
            value = _value(rng)
            assert table.put(key, value) == (key not in held)
            held[key] = value
        else:
            assert table.pop(key) == held.pop(key, None)
        assert (key in table) == (key in held)
        assert table.get(key) == held.get(key)
    table.check()
    assert dict(table.items()) == held
    assert sorted(table) == sorted(held)
    assert len(table) == len(held)


def test_keys_and_values_of_any_length_come_back_as_they_were():
    table = Table()
    for size in (1, 255, 256, 65_535, 65_536, 200_000):
        table[b"k" * size] = b"v" * size
        table[b"i" * size] = -size
    for size in (1, 255, 256, 65_535, 65_536, 200_000):
        assert table[b"k" * size] == b"v" * size
        assert table[b"i" * size] == -size
    table.check()


def test_an_expiry_is_kept_with_the_key_and_goes_with_a_new_value():
    table = Table({b"k": b"value", b"i": 7})
    table.set_expiry(b"k", 1_700_000_000_000)
    table.set_expiry(b"i", 5)
    table.set_expiry(b"k", 1_800_000_000_000)
    table.set_expiry(b"missing", 1)
    assert dict(table.items()) == {b"k": b"value", b"i": 7}
    table.set_expiry(b"i", None)
    table[b"k"] = b"new"
    table.check()
    assert dict(table.items()) == {b"k": b"new", b"i": 7}


@pytest.mark.parametrize("seed", range(6))
def test_lru_data_survives_every_change_of_the_record(seed):
    """Records grow and shrink by values, expiry times and the LRU/LFU data itself."""
    rng = random.Random(seed)
    table, held, lru_by_key = Table(), {}, {}
    keys = [b"k%d" % number * rng.choice([1, 1, 100]) for number in range(60)]
    for _ in range(10_000):
        key = rng.choice(keys)
        match rng.choice(["put", "put", "lru", "expiry", "pop"]):
            case "put":
                held[key] = _value(rng)
                table.put(key, held[key])
            case "lru":
                lru = rng.choice([0, 1, 2**32 - 1, rng.randrange(2**32)])
                table.set_lru(key, lru)
                if key in held:
                    lru_by_key[key] = lru
            case "expiry":
                table.set_expiry(key, rng.choice([None, 1, 2**40]))
            case "pop":
                assert table.pop(key) == held.pop(key, None)
                lru_by_key.pop(key, None)
        assert table.lru_of(key) == lru_by_key.get(key, 0)
        assert table.get(key) == held.get(key)
    table.check()
    assert dict(table.items()) == held
    assert {key: table.lru_of(key) for key in held} == {key: lru_by_key.get(key, 0) for key in held}


def test_lru_data_takes_four_bytes_and_only_where_present():
    table = Table({b"k" * 10: b"v" * 10, b"k" * 11: b"v" * 13})
    sizes = [table.record_bytes(key) for key in table]
    for key in list(table):
        table.set_lru(key, 1)
    assert sorted(sizes) == [24, 28]
    assert {key: table.record_bytes(key) for key in table} == {b"k" * 10: 28, b"k" * 11: 32}
