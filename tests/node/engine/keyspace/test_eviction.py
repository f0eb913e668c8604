"""Eviction removes the keys that the policy names, and counts them exactly."""

import random
from collections import Counter

import pytest

from gossip.slots import key_slot
from node.base.state import ServerState
from node.dataset.database import Database
from node.engine.keyspace.eviction import KeyEvictor

NAMES = [b"k%d" % number for number in range(4000)]


@pytest.fixture
def node(new_peer):
    return new_peer().node


def fill(database: Database, names: list[bytes] = NAMES) -> None:
    for name in names:
        database.put(name, key_slot(name), b"v")


def victims_of(node, policy: str, seed: int = 1) -> KeyEvictor:
    victims = KeyEvictor(node.databases, ServerState(), seed)
    victims.choose(policy)
    return victims


def keys_of(node) -> set[tuple[int, bytes]]:
    return {
        (database.index, key)
        for database in node.databases
        if database.count
        for key in list(database.keys())
    }


def evict(node, policy: str, count: int, *, seed: int = 1) -> set[tuple[int, bytes]]:
    """Evicts `count` keys; returns them with their databases."""
    before = keys_of(node)
    assert victims_of(node, policy, seed).evict(5, node.accesses.now_ms, 1 << 40, count)[0] == count
    for database in node.databases:
        if database.count:
            database.check()
    gone = before - keys_of(node)
    assert len(gone) == count
    return gone


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_the_least_used_go(node, policy):
    """Of the tenth that goes, nearly all are of the worse half, and most of the worst fifth."""
    node.config.set_many([(b"maxmemory-policy", policy.encode())], is_loading=False)
    order = random.Random(3).sample(NAMES, len(NAMES))
    database = node.databases[0]
    fill(database)
    for position, name in enumerate(order):
        node.accesses.restore(database, name, position, 255 - position * 255 // len(order))
    gone = [order.index(name) for _, name in evict(node, policy, len(NAMES) // 10)]
    assert sum(position >= len(order) // 2 for position in gone) > 0.97 * len(gone)
    assert sum(position >= len(order) * 8 // 10 for position in gone) > 0.6 * len(gone)


def test_the_next_to_end_go_and_none_without_an_expiry(node):
    database = node.databases[0]
    fill(database)
    order = random.Random(3).sample(NAMES, len(NAMES) // 4)
    for position, name in enumerate(order):
        database.set_expiry(name, node.clock.now_ms + 10_000 + position)
    gone = [order.index(name) for _, name in evict(node, "volatile-ttl", len(order) // 10)]
    assert sum(position < len(order) // 2 for position in gone) > 0.97 * len(gone)
    assert len(database.expiries) == len(order) - len(gone)


@pytest.mark.costly
def test_by_chance_each_is_as_likely(node):
    """Whether its slot has one key or seven."""
    tagged = [b"{tag}%d" % number for number in range(7)]
    database = node.databases[0]
    gone: Counter[bytes] = Counter()
    for seed in range(100):
        fill(database, NAMES + tagged)
        gone.update(name for _, name in evict(node, "allkeys-random", 1000, seed=seed))
    mean = 100 * 1000 / len(NAMES)
    assert all(mean / 5 < gone[name] < mean * 3 for name in NAMES + tagged)
    assert 0.75 < sum(gone[name] for name in tagged) / (mean * len(tagged)) < 1.25


def test_all_databases_give_keys_and_those_of_few_keys_too(node):
    node.config.set_many([(b"maxmemory-policy", b"allkeys-lru")], is_loading=False)
    fill(node.databases[0])
    fill(node.databases[3])
    fill(node.databases[5], [b"oldest"])
    node.accesses.restore(node.databases[5], b"oldest", 1000, None)
    assert evict(node, "allkeys-lru", 1) == {(5, b"oldest")}
    gone = evict(node, "allkeys-lru", len(NAMES))
    by_database = Counter(index for index, _ in gone)
    assert abs(by_database[0] - by_database[3]) < 0.1 * len(gone)


def test_it_ends_as_soon_as_enough_is_free(node):
    database = node.databases[0]
    fill(database, NAMES[1000:])  # of one length
    each = database.slots[key_slot(NAMES[-1])].record_bytes(NAMES[-1])
    assert victims_of(node, "allkeys-random").evict(5, node.accesses.now_ms, 10 * each, 100) == (
        10,
        10 * each,
    )


def test_large_values_count_as_free_when_they_are_on_their_way(node):
    database = node.databases[0]
    for name in NAMES:
        database.put(name, key_slot(name), bytes(20_000))
    count, freed = victims_of(node, "allkeys-random").evict(5, node.accesses.now_ms, 1 << 40, 100)
    assert (count, database.count) == (100, len(NAMES) - 100)
    assert freed > 100 * 20_000
