"""Chooses primaries and assigns replicas so that losing one host does little harm.

There are two goals, in this order: a primary and its replica are on different hosts (otherwise the shard goes
down with the host), and the replicas of one primary are on different hosts from each other. Primaries are
taken from the hosts round-robin, so no host has more than necessary. The other nodes are assigned to the
primaries round-robin. Pairs of replicas are then swapped as long as a swap lowers the total cost. The cost is
a small integer, so this terminates. It is also deterministic, so the plan shown is the plan that runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, zip_longest
from typing import TypeVar

SAME_HOST_AS_PRIMARY = 1000
SAME_HOST_AS_SIBLING = 1

Node = TypeVar("Node")


def deal(nodes: Sequence[Node], hosts: Sequence[str]) -> list[Node]:
    """Returns `nodes` ordered round-robin by host, starting with the host that has the most."""
    by_host: dict[str, list[Node]] = {}
    for node, host in zip(nodes, hosts, strict=True):
        by_host.setdefault(host, []).append(node)
    fullest_first = sorted(by_host.values(), key=len, reverse=True)
    return [node for turn in zip_longest(*fullest_first) for node in turn if node is not None]


def assign_replicas(primary_hosts: Sequence[str], replica_hosts: Sequence[str]) -> list[int]:
    """The index of each replica's primary. The primaries' replica counts differ by at most one."""
    count = len(primary_hosts)
    assigned = [index % count for index in range(len(replica_hosts))]
    shards = [list(replica_hosts[index::count]) for index in range(count)]  # the hosts of the replicas
    improved = True
    while improved:
        improved = False
        for a, b in combinations(range(len(assigned)), 2):
            one, other, host_a, host_b = assigned[a], assigned[b], replica_hosts[a], replica_hosts[b]
            if one == other or host_a == host_b:
                continue
            before = _shard_cost(primary_hosts[one], shards[one]) + _shard_cost(
                primary_hosts[other], shards[other]
            )
            if not before:
                continue
            swapped = _replaced(shards[one], host_a, host_b), _replaced(shards[other], host_b, host_a)
            if (
                _shard_cost(primary_hosts[one], swapped[0]) + _shard_cost(primary_hosts[other], swapped[1])
                < before
            ):
                shards[one], shards[other] = swapped
                assigned[a], assigned[b] = other, one
                improved = True
    return assigned


def _replaced(hosts: list[str], leaves: str, joins: str) -> list[str]:
    at = hosts.index(leaves)
    return [*hosts[:at], *hosts[at + 1 :], joins]


def cost(primary_hosts: Sequence[str], replica_hosts: Sequence[str], assigned: Sequence[int]) -> int:
    """0 when no shard has two nodes on one host."""
    return sum(
        _shard_cost(host, [r for r, to in zip(replica_hosts, assigned, strict=True) if to == index])
        for index, host in enumerate(primary_hosts)
    )


def _shard_cost(primary_host: str, hosts: Sequence[str]) -> int:
    colocated_siblings = len(hosts) - len(set(hosts))
    return SAME_HOST_AS_PRIMARY * hosts.count(primary_host) + SAME_HOST_AS_SIBLING * colocated_siblings
