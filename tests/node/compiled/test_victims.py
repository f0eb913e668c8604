"""Keys that are removed from their records without Python: those that the policy names, counted exactly."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from gossip.slots import key_slot
from node.keyspace.database import Database
from node.keyspace.evict import Victims, choice_of
from node.keyspace.sizes import freed_bytes

NAMES = [b"k%d" % number for number in range(4000)]


@pytest.fixture
def node(new_peer):
    return new_peer(True).node


def fill(database: Database, names: list[bytes] = NAMES) -> None:
    for name in names:
        database.put(name, key_slot(name), b"v")


def evict(node, policy: str, count: int, *, samples: int = 5, seed: int = 1) -> list[tuple[int, bytes]]:
    """Removes `count` keys, and nothing in another way."""
    choice = choice_of(policy)
    assert choice is not None
    victims = Victims(node.databases, random.Random(seed), node.accesses.uses)
    gone: list[tuple[int, bytes]] = []
    while len(gone) < count:
        removed, _ = victims.remove_records(choice, samples, node.accesses.now_ms, 1 << 40, count - len(gone))
        assert removed
        gone += [(database.index, key) for database, key in removed]
    for database in node.databases:
        if database.count:
            database.check()
    return gone


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_the_least_used_go(node, policy):
    """Of the tenth that goes, nearly all are of the worse half, and most of the worst fifth."""
    node.config.set_many([(b"maxmemory-policy", policy.encode())], is_loading=False)
    order = random.Random(3).sample(NAMES, len(NAMES))
    database = node.databases[0]
    fill(database)
    for place, name in enumerate(order):
        node.accesses.restore(database, name, place, 255 - place * 255 // len(order))
    gone = [order.index(name) for _, name in evict(node, policy, len(NAMES) // 10)]
    assert sum(place >= len(order) // 2 for place in gone) > 0.97 * len(gone)
    assert sum(place >= len(order) * 8 // 10 for place in gone) > 0.6 * len(gone)


def test_the_next_to_end_go_and_none_without_a_deadline(node):
    database = node.databases[0]
    fill(database)
    order = random.Random(3).sample(NAMES, len(NAMES) // 4)
    for place, name in enumerate(order):
        database.set_deadline(name, node.clock.now_ms + 10_000 + place)
    gone = [order.index(name) for _, name in evict(node, "volatile-ttl", len(order) // 10)]
    assert sum(place < len(order) // 2 for place in gone) > 0.97 * len(gone)
    assert len(database.deadlines) == len(order) - len(gone)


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
    assert node.databases[5].is_sparse
    node.accesses.restore(node.databases[5], b"oldest", 1000, None)
    gone = evict(node, "allkeys-lru", len(NAMES))
    by_database = Counter(index for index, _ in gone)
    assert gone[0] == (5, b"oldest")
    assert abs(by_database[0] - by_database[3]) < 0.1 * len(gone)


def test_it_ends_as_soon_as_enough_is_free(node):
    database = node.databases[0]
    fill(database)
    each = freed_bytes(database, NAMES[-1])
    victims = Victims(node.databases, random.Random(1), node.accesses.uses)
    choice = choice_of("allkeys-random")
    removed, freed = victims.remove_records(choice, 5, node.accesses.now_ms, 10 * each, 100)
    assert (len(removed), freed) == (10, 10 * each)


def test_large_values_count_as_free_when_they_are_on_their_way(node):
    database = node.databases[0]
    for name in NAMES:
        database.put(name, key_slot(name), bytes(20_000))
    choice = choice_of("allkeys-random")
    removed, freed = Victims(node.databases, random.Random(1), node.accesses.uses).remove_records(
        choice, 5, node.accesses.now_ms, 1 << 40, 100
    )
    names = [name for _, name in removed]
    assert len(set(names)) == 100
    assert not set(names) & set(database.keys())
    assert freed > 100 * 20_000
