"""Which evictions count as the cost of ctl's reading."""

import pytest

from ctl.plan.read_room import Evictions, room_bytes
from ctl.snapshot import Address


def info(used_mb, evicted, buffers_mb=0, at_s=0):
    return {
        "uptime_in_seconds": str(at_s),
        "maxmemory": str(100 << 20),
        "maxmemory_policy": "allkeys-lru",
        "used_memory": str(used_mb << 20),
        "mem_clients_normal": str(buffers_mb << 20),
        "evicted_keys": str(evicted),
    }


@pytest.mark.parametrize(("buffers_mb", "full_s", "is_loss"), [(0, 2, False), (30, 2, True), (0, 1, True)])
def test_a_cache_that_its_clients_have_filled_may_have_room_again(buffers_mb, full_s, is_loss):
    evictions = Evictions(Address.parse("127.0.0.1:7000"), info(80, 0), info(80, 0))
    for look in (info(100, 5, buffers_mb), info(100, 6, buffers_mb, full_s), info(60, 9), info(60, 9)):
        evictions = evictions.until(look)
    assert (evictions.key_count, bool(evictions.losses)) == (9, is_loss)


@pytest.mark.parametrize(("version", "room"), [("0.10.0", 20 << 20), ("0.11.0", None)])
def test_earlier_releases_evict_for_a_reader(version, room):
    server = {"server_name": "shoal", "shoal_version": version}
    assert room_bytes(Address.parse("127.0.0.1:7000"), info(80, 0) | server) == room


def test_a_cache_that_has_room_again_is_judged_anew():
    evictions = Evictions(Address.parse("127.0.0.1:7000"), info(80, 0), info(80, 0))
    for look in (info(100, 5), info(100, 5, at_s=2), info(60, 5), info(50, 9)):
        evictions = evictions.until(look)
    assert evictions.key_count == 9
    assert "up to 4 keys" in min(evictions.losses)
