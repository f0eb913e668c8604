"""ctl.membership.plan.placement"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import astuple
from itertools import combinations, product
from random import Random

import pytest

from ctl.membership.plan.placement import (
    Cost,
    Position,
    best_exchange,
    best_failovers,
    best_replica,
    cost,
    lay_out,
)
from gossip.placement import Location, choose_voters, critical_domains

Shards = list[list[Location]]


def zoned(zones: str) -> list[Location]:
    return [Location("", zone) for zone in zones]


def layout(text: str) -> Shards:
    return [zoned(shard) for shard in text.split()]


def laid_out(nodes: Sequence[Location], shard_count: int) -> Shards:
    groups = lay_out(nodes, shard_count)
    assert sorted(at for group in groups for at in group) == list(range(len(nodes)))
    assert max(map(len, groups)) - min(map(len, groups)) <= 1
    return [[nodes[at] for at in group] for group in groups]


def random_nodes(rng: Random, count: int) -> list[Location]:
    """Nodes on hosts without zones, in zones on one host, or on hosts in zones."""
    has_hosts, has_zones = rng.choice([(True, False), (False, True), (True, True)])
    places = [
        Location(f"h{at * has_hosts}", rng.choice("abc") * has_zones) for at in range(rng.randint(2, 6))
    ]
    return rng.choices(places, k=count)


def divisions(nodes: list[Location], count: int) -> Iterator[Shards]:
    if count == 1:
        yield [nodes]
        return
    for size in {len(nodes) // count, -(-len(nodes) // count)}:
        for taken in combinations(range(1, len(nodes)), size - 1):
            rest = [node for at, node in enumerate(nodes) if at and at not in taken]
            for others in divisions(rest, count - 1):
                yield [[nodes[0], *(nodes[at] for at in taken)], *others]


def lowest_by_failovers(shards: Sequence[Sequence[Location]]) -> Cost:
    return min(map(cost, product(*({(*s[at:], *s[:at]) for at in range(len(s))} for s in shards))))


@pytest.mark.parametrize("hosts", ["hhhhhhh", "1234567"])
def test_without_a_reason_roles_follow_the_order_of_the_nodes(hosts: str) -> None:
    assert lay_out([Location(host) for host in hosts], 3) == [[0, 3, 6], [1, 4], [2, 5]]


@pytest.mark.parametrize("zones", ["abcabc", "aabbcc", "abcabcabc", "aaabbbccc"])
def test_three_zones_may_lose_any_one(zones: str) -> None:
    assert astuple(cost(laid_out(zoned(zones), 3))) == ((0, 0),) * 5


@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 1500), marks=pytest.mark.slow)])
def test_no_layout_is_safer_than_the_chosen_one(seeds: range) -> None:
    """The search is not exact in the last tie-break, `replicas_beside_primary`."""
    for seed in seeds:
        rng = Random(seed)
        nodes = random_nodes(rng, rng.randint(3, 9))
        count = len(nodes) // rng.randint(2, 3)
        distinct = {tuple(sorted(map(tuple, shards))) for shards in divisions(sorted(nodes), count)}
        found = laid_out(nodes, count)
        assert astuple(cost(found))[:4] == astuple(min(map(lowest_by_failovers, distinct)))[:4], seed
        assert (best_exchange(found), best_failovers(found)) == (None, ()), seed


def test_each_exchange_lowers_the_cost_until_none_would() -> None:
    def exchanged(shards: Shards, one: Position, other: Position) -> Shards:
        new = [list(shard) for shard in shards]
        new[one.shard][one.node] = shards[other.shard][other.node]
        new[other.shard][other.node] = shards[one.shard][one.node]
        return new

    for seed in range(200):
        rng = Random(seed)
        nodes = random_nodes(rng, rng.randint(4, 12))
        shards = [nodes[at::3] for at in range(3)]
        while pair := best_exchange(shards):
            before, shards = cost(shards), exchanged(shards, *pair)
            assert cost(shards) < before, seed
        replicas = [Position(at, node) for at in range(3) for node in range(1, len(shards[at]))]
        for other in (exchanged(shards, *pair) for pair in combinations(replicas, 2)):
            assert astuple(cost(other))[:2] >= astuple(cost(shards))[:2], seed


def test_no_replicas_are_exchanged_only_to_leave_their_primary_alone() -> None:
    assert best_exchange(layout("aab bba")) is None


def test_failovers_reach_the_most_even_spread() -> None:
    for seed in range(100):
        rng = Random(seed)
        shards = [zoned("".join(rng.sample("abcd", 2))) for _ in range(rng.randint(1, 6))]
        while chain := best_failovers(shards):
            before = cost(shards)
            for shard, _ in chain:
                shards[shard].reverse()
            assert cost(shards) < before, seed
        assert cost(shards) == lowest_by_failovers(shards), seed


def test_a_zone_gives_up_its_primary_before_it_gets_another() -> None:
    assert best_failovers(layout("ab ab bc")) == ((2, 1), (0, 1))
    assert best_failovers(layout("ab ab bc"), barred=[Position(2, 1)]) == ()


def test_no_voters_are_safer_than_the_chosen_ones() -> None:
    for seed in range(100):
        rng = Random(seed)
        nodes, count = random_nodes(rng, 7), rng.choice([3, 5])
        chosen = choose_voters(nodes, count, keep=rng.sample(range(7), count))
        best = min(cost([], voters) for voters in combinations(nodes, count))
        assert cost([], [nodes[at] for at in chosen]) == best, seed
        assert choose_voters(nodes, count, keep=chosen) == chosen, seed


def test_half_of_the_voters_is_too_many_and_unknown_zones_are_not_shared() -> None:
    assert critical_domains(zoned("abca"), "zone") == ["a"]
    assert critical_domains(zoned("abcab"), "zone") == []
    assert critical_domains([Location("h")] * 3, "zone") == []


def test_a_replica_goes_to_the_smallest_shard_and_refills_the_emptiest_zone() -> None:
    assert best_replica(layout("ab bc a"), zoned("abc")) == (2, 2)


def test_a_spare_is_not_left_with_the_one_shard_that_it_does_not_suit() -> None:
    assert best_replica(layout("a b"), zoned("cb")) == (1, 0)


def test_a_thousand_nodes() -> None:
    shards = laid_out([Location(f"h{at % 300}", "abc"[at % 3]) for at in range(999)], 333)
    assert cost(shards).colocated_nodes == (0, 0)
    assert set(Counter(shard[0].zone for shard in shards).values()) == {111}
