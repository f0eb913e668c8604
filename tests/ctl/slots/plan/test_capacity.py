"""Whether a replica that is larger than its primary may take over."""

from dataclasses import replace
from typing import Any

import pytest

from ctl.slots.plan.capacity import eviction_risk
from ctl.snapshot import Member


def using(member: Member, used_mb: int, deferred_mb: int = 0) -> Member:
    sizes = {"maxmemory": 12, "used_memory": used_mb, "mem_not_counted_for_evict": deferred_mb}
    info = {name: str(size << 20) for name, size in sizes.items()}
    info |= {"maxmemory_policy": "allkeys-lru", "db0": "keys=2,expires=0,avg_ttl=0"}
    return replace(member, view=replace(member.view, info=info))


@pytest.mark.parametrize(
    ("primary_mb", "replica_mb", "deferred_mb", "evicts"),
    [(1, 20, 0, True), (10, 13, 0, True), (10, 13, 2, False), (11, 13, 0, False), (12, 20, 0, False)],
)
def test_only_a_surplus_that_counts_is_a_risk(
    clusters: Any, primary_mb: int, replica_mb: int, deferred_mb: int, evicts: bool
) -> None:
    primary, replica, *_ = clusters.build(*clusters.three_shards()).members
    risk = eviction_risk(using(replica, replica_mb, deferred_mb), using(primary, primary_mb))
    assert ("would evict keys" in risk) == evicts
