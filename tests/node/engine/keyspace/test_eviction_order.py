"""Which keys each policy evicts, on made-up data."""

import random
from collections import Counter

import pytest

from gossip.slots import key_slot
from node.base.state import ServerState
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.keyspace.eviction import KeyEvictor
from node.engine.keyspace.use_clock import FREQUENCIES, TIMES

POLICIES = [
    *(f"{keys}-{order}" for keys in ("allkeys", "volatile") for order in ("lru", "lrm", "lfu", "random")),
    "volatile-ttl",
]
POOL_KEYS = 16
NOW_MS = 1_700_000_000_000
LATER_MS = NOW_MS + 10_000


class Dataset:
    """Databases with `counts` keys each: k0, k1, … The higher its number, the less a key was used."""

    def __init__(self, policy: str, *counts: int, tag: bytes = b"", seed: int = 1) -> None:
        shared, changes = Policy(), Changes()
        shared.uses.observe(FREQUENCIES if policy.endswith("lfu") else TIMES, NOW_MS)
        self.databases = [Database(index, changes, shared) for index in range(len(counts))]
        for database, count in zip(self.databases, counts, strict=True):
            for number in range(count):
                add(database, b"%bk%d" % (tag, number), number, 255 - number * 255 // count)
        self.victims = KeyEvictor(self.databases, ServerState(), seed)
        self.victims.choose(policy)

    def keys(self) -> set[tuple[int, bytes]]:
        return {(database.index, key) for database in self.databases for key in list(database.keys())}

    def evict(self, most: int, samples: int = 5) -> set[tuple[int, bytes]]:
        """Returns the database index and the name of each evicted key."""
        before = self.keys()
        count, _ = self.victims.evict(samples, NOW_MS, 1 << 40, most)
        evicted = before - self.keys()
        assert len(evicted) == count
        for database in self.databases:
            if database.count:
                database.check()
        return evicted

    def evict_numbers(self, count: int, samples: int = 5) -> list[int]:
        numbers = [int(key.rpartition(b"k")[2]) for _, key in self.evict(count, samples)]
        assert len(numbers) == count
        return numbers

    def make_volatile(self) -> None:
        for index, key in self.keys():
            self.databases[index].set_expiry(key, LATER_MS)


def add(database: Database, key: bytes, idle_s: int = 0, frequency: int = 255) -> None:
    database.put(key, key_slot(key), b"v")
    database.set_lru(key, key_slot(key), database.uses.made(NOW_MS, idle_s, frequency))


@pytest.mark.parametrize("policy", POLICIES)
def test_every_eligible_key_is_evicted_and_no_other(policy):
    data = Dataset(policy, 300, 0, 50)
    for key in (b"k3", b"k7", b"k40"):
        data.databases[2].set_expiry(key, LATER_MS)
    evicted = data.evict(1000)
    if policy.startswith("volatile"):
        assert evicted == {(2, b"k3"), (2, b"k7"), (2, b"k40")}
    else:
        assert len(evicted) == 350


@pytest.mark.parametrize("policy", [each for each in POLICIES if each.startswith("volatile")])
def test_a_volatile_policy_evicts_nothing_without_expiry_times(policy):
    assert not Dataset(policy, 100).evict(1)


@pytest.mark.parametrize("count", [400, 20_000])
def test_the_keys_nearest_to_expiry_are_evicted_first(count):
    """Across databases, however the keys were used."""
    data = Dataset("volatile-ttl", count, count)
    order = random.Random(3).sample(range(count), count)
    for rank, number in enumerate(order):
        data.databases[number % 2].set_expiry(b"k%d" % number, LATER_MS + rank * 100)
    soon = set(order[: count // 2])
    evicted = data.evict_numbers(count // 10)
    assert sum(number in soon for number in evicted) > 0.97 * len(evicted)


@pytest.mark.slow
@pytest.mark.parametrize("tag", [b"", b"{tag}"], ids=["all slots", "one hash tag"])
@pytest.mark.parametrize("count", [500, 40_000])
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-lfu"])
def test_the_pool_comes_close_to_the_true_order(policy, count, tag):
    """Nearly all of the evicted tenth is from the less used half, and most from the least used fifth."""
    evicted = []
    for seed in range(40_000 // count):  # the order in a table differs from process to process
        data = Dataset(policy, count, tag=b"%b%d" % (tag, seed), seed=seed)
        data.make_volatile()
        evicted += data.evict_numbers(count // 10)
    assert sum(number >= count // 2 for number in evicted) > 0.97 * len(evicted)
    assert sum(number >= count * 8 // 10 for number in evicted) > 0.6 * len(evicted)


def test_more_samples_come_closer():
    def total(samples: int) -> int:
        return sum(Dataset("allkeys-lru", 5000, seed=2).evict_numbers(500, samples))

    assert total(1) < total(5) < total(20)


@pytest.mark.parametrize("tag", [b"", b"{tag}"], ids=["all slots", "one hash tag"])
def test_few_volatile_keys_among_many_are_all_found(tag):
    data = Dataset("volatile-lru", 20_000, tag=tag)
    volatile = {b"%bk%d" % (tag, number) for number in range(0, 20_000, 1000)}
    for key in volatile:
        data.databases[0].set_expiry(key, LATER_MS)
    assert {key for _, key in data.evict(1000)} == volatile


def test_the_oldest_key_is_found_in_a_sparse_database():
    data = Dataset("allkeys-lru", 4000, 0, 4000)
    add(data.databases[1], b"oldest", idle_s=5000)
    assert data.evict(1) == {(1, b"oldest")}


@pytest.mark.parametrize("policy", ["allkeys-random", "allkeys-lru"])
def test_equal_databases_lose_equal_shares(policy):
    shares = Counter(index for index, _ in Dataset(policy, 5000, 5000).evict(2000))
    assert 900 < shares[0] < 1100
    assert shares.total() == 2000


def test_a_pooled_key_that_was_removed_is_skipped():
    data = Dataset("allkeys-lru", 2000)
    data.evict(20)
    for number in range(1000, 2000):
        key = b"k%d" % number
        data.databases[0].remove(key, key_slot(key))
    assert max(data.evict_numbers(POOL_KEYS)) < 1000


def test_a_pooled_key_that_lost_its_expiry_time_is_skipped():
    data = Dataset("volatile-lru", 2000)
    data.make_volatile()
    data.evict(20)
    for number in range(1000, 2000):
        add(data.databases[0], b"k%d" % number, idle_s=number)
    assert max(data.evict_numbers(POOL_KEYS)) < 1000


def test_random_eviction_is_fair_to_keys_in_fuller_slots():
    """Fifty slots hold a quarter of the keys."""
    data = Dataset("allkeys-random", 6000)
    for number in range(2000):
        add(data.databases[0], b"{tag%d}%d" % (number % 50, number))
    evicted = data.evict(2000)
    assert 0.17 < sum(key.startswith(b"{") for _, key in evicted) / len(evicted) < 0.33
