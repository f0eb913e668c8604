"""Small collections are stored inside their records: commands of their type and generic ones work on them."""

import random

import pytest

from node.base.size_limits import DEFAULT
from node.engine.hashes.object import Hash
from node.engine.keyspace.partition import Table
from node.engine.lists.object import List
from node.engine.sets.object import Set
from node.engine.zsets.object import Zset
from seeded import slow_after

KINDS = (b"list", b"hash", b"set", b"ints", b"zset")
KEYS = [b"%b%d" % (kind, number) for kind in KINDS for number in range(8)]
ARGS = (
    b"",
    b"a",
    b"b",
    b"field",
    b"12",
    b"-7",
    b"70000",
    b"3000000000",
    b"\xff\xfe",
    b"caf\xc3\xa9",
    b"x" * 65,
)
LIMITS = (b"hash-max-listpack-entries", b"set-max-intset-entries", b"zset-max-listpack-entries")


def _of_lists(rng: random.Random, key: bytes) -> list[list[bytes]]:
    arg, index = rng.choice(ARGS), b"%d" % rng.randrange(-4, 4)
    return [
        [rng.choice([b"LPUSH", b"RPUSH"]), key, arg],
        [rng.choice([b"LPUSH", b"RPUSH"]), key, arg, *ARGS[:4]],
        [rng.choice([b"LPOP", b"RPOP"]), key],
        [b"LRANGE", key, b"0", b"-1"],
        [b"LSET", key, index, arg],
        [b"LINSERT", key, b"BEFORE", b"a", arg],
        [b"LREM", key, b"1", arg],
        [b"LPUSH", key, b"long" * 600],
        [b"LMOVE", key, b"list1", b"LEFT", b"RIGHT"],
        [b"SORT", key, b"ALPHA", b"STORE", b"list0"],
    ]


def _of_hashes(rng: random.Random, key: bytes) -> list[list[bytes]]:
    field, value = rng.choice(ARGS), rng.choice(ARGS)
    return [
        [b"HSET", key, field, value],
        [b"HSET", key, field, value, b"a", b"1", field, b"12"],
        [b"HINCRBY", key, b"n", b"%d" % rng.randrange(1000)],
        [b"HDEL", key, field],
        [b"HDEL", key, b"n", b"a", b"b"],
        [b"HGET", key, field],
        [b"HGETALL", key],
        [b"HSTRLEN", key, field],
        [b"HPEXPIRE", key, b"%d" % rng.randrange(1, 30), b"FIELDS", b"1", b"a"],
        [b"HPERSIST", key, b"FIELDS", b"1", b"a"],
    ]


def _of_sets(rng: random.Random, key: bytes) -> list[list[bytes]]:
    member = b"%d" % rng.randrange(-40_000, 40_000) if key.startswith(b"ints") else rng.choice(ARGS)
    return [
        [b"SADD", key, member],
        [b"SADD", key, member],
        [b"SADD", key, b"5", b"-70000", member],
        [b"SREM", key, member, b"5"],
        [b"SISMEMBER", key, member],
        [b"SMEMBERS", key],
        [b"SUNIONSTORE", b"set0", key, b"set1"],
        [b"SMOVE", key, b"set2", member],
    ]


def _of_zsets(rng: random.Random, key: bytes) -> list[list[bytes]]:
    member, score = rng.choice(ARGS), rng.choice([b"0", b"-0", b"1", b"1.5", b"7", b"inf"])
    return [
        [b"ZADD", key, score, member],
        [b"ZADD", key, b"1", b"a", b"1", b"b", b"2", b"a", score, member],
        [b"ZINCRBY", key, b"2", member],
        [b"ZREM", key, member],
        [b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
        [b"ZSCORE", key, member],
        [rng.choice([b"ZPOPMIN", b"ZPOPMAX"]), key],
        [b"ZREMRANGEBYRANK", key, b"0", b"0"],
        [b"ZUNIONSTORE", b"zset0", b"2", key, b"zset1"],
    ]


def _request(rng: random.Random) -> list[bytes]:
    """Most commands are of the key's type; the others work on any type."""
    key, other = rng.choice(KEYS), rng.choice(KEYS)
    if rng.random() < 0.75:
        own = {b"l": _of_lists, b"h": _of_hashes, b"s": _of_sets, b"i": _of_sets, b"z": _of_zsets}[key[:1]]
        return rng.choice(own(rng, key))
    return rng.choice(
        [
            [b"TYPE", key],
            [b"OBJECT", b"ENCODING", key],
            [b"DUMP", key],
            [b"DEL", key, other],
            [b"RENAME", key, key + b"'"],
            [b"RENAME", key + b"'", key],
            [b"COPY", key, key + b"'", b"REPLACE"],
            [b"MOVE", key, b"1"],
            [b"SWAPDB", b"0", b"1"],
            [b"PEXPIRE", key, b"%d" % rng.randrange(1, 90)],
            [b"PERSIST", key],
            [b"SET", key, b"a string"],
            [b"GET", key],
            [b"CONFIG", b"SET", rng.choice(LIMITS), rng.choice([b"2", b"128"])],
        ]
    )


@pytest.mark.parametrize("seed", slow_after(5, range(20)))
def test_commands_of_both_kinds_work_on_the_same_keys(compare, seed):
    compare(seed, _request)


def _samples() -> list[object]:
    args = [b"element:%d" % number for number in range(10)]
    return [
        List.from_items(args, DEFAULT),
        Hash.from_pairs([(arg, arg) for arg in args], DEFAULT),
        Set.from_members(args, DEFAULT),
        Set.from_members([b"%d" % number for number in (1, -70_000, 1 << 40)], DEFAULT),
        Zset.from_entries([(0.5, arg) for arg in args], DEFAULT),
    ]


def _content(value) -> list:
    return value.entries() if type(value) is Zset else value.pairs() if type(value) is Hash else list(value)


OF_A_REFERENCE = 16
"""What a record takes that refers to an object, with a key of up to four letters."""


def _filled(count: int) -> Table:
    table = Table()
    for number in range(count):
        table[b"%d" % number] = _samples()[number % 5]
    return table


def test_a_keyspace_is_small_again_after_python_has_walked_over_it():
    table = _filled(500)
    small = [key for key in table if table.record_bytes(key) > OF_A_REFERENCE]
    assert len(small) >= 480
    for key in table:
        assert _content(table[key]) == _content(_samples()[int(key) % 5])
    assert len([key for key in table if table.record_bytes(key) > OF_A_REFERENCE]) >= 480
    assert [_content(value) for value in table.values()] == [
        _content(_samples()[int(key) % 5]) for key in table
    ]
    table.check()
