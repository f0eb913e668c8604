"""Which evictions count as the cost of ctl's reading."""

import pytest

from ctl.core.plan.evictions import Evictions
from ctl.snapshot import Address

NODE = Address.parse("127.0.0.1:7000")


def info(used_mb, evicted):
    return {
        "maxmemory": str(100 << 20),
        "maxmemory_policy": "allkeys-lru",
        "used_memory": str(used_mb << 20),
        "evicted_keys": str(evicted),
    }


@pytest.mark.parametrize(
    ("before_mb", "after_mb", "is_loss"), [(80, 60, True), (80, 100, False), (95, 60, False)]
)
def test_only_a_cache_that_is_not_full_loses_keys(before_mb, after_mb, is_loss):
    evictions = Evictions(NODE, info(before_mb, 1), info(after_mb, 10))
    assert (evictions.key_count, bool(evictions.losses), bool(evictions.notes)) == (9, is_loss, not is_loss)


@pytest.mark.parametrize(("version", "is_loss"), [("0.10.0", True), ("0.15.0", False)])
def test_earlier_releases_evict_for_a_reader(version, is_loss):
    server = {"server_name": "shoal", "shoal_version": version}
    assert bool(Evictions(NODE, info(80, 0) | server, info(60, 9) | server).losses) == is_loss
