"""Moves an unsharded database, which goes in one step, to a cache that can hardly hold it."""

import os
from typing import Any

from redis import Redis

from gossip.slots import database_slot
from waiting import wait_until

LIMIT_BYTES = 8 << 20


def cache(ctl: Any, port: int, *options: str) -> None:
    """The first node has database 3, and the second database 1. The proxy port follows theirs."""
    shape = f"--nodes 2 --replicas 0 --base-port {port} --proxy-port {port + 2}"
    ctl("create", *f"{shape} -- --maxmemory {LIMIT_BYTES} --maxmemory-policy allkeys-lru".split(), *options)


def fill(client: Redis, keys: int) -> None:
    for first in range(0, keys, 100):
        client.mset({f"k{number}": os.urandom(1000) for number in range(first, first + 100)})


def test_protected_keys_that_do_not_fit_stay_at_the_source(ctl: Any, free_run) -> None:
    cache(ctl, port := free_run(3), "--maxmemory-protected-databases", "1 3")
    moved, resident = (Redis(port=port + 2, db=db) for db in (1, 3))
    for client in (moved, resident):
        fill(client, 6000)
    Redis(port=port).set("b", "evictable")
    assert "OOM" in ctl("reshard", "--slot", str(database_slot(1)), "--to", str(port), "--yes", status=1)
    for client in (moved, resident):
        assert client.set("new", "accepted")
        assert client.dbsize() == 6001


def test_a_database_that_fills_a_cache_moves_and_is_then_trimmed(ctl: Any, free_run) -> None:
    cache(ctl, port := free_run(3))
    client, target = Redis(port=port + 2, db=1), Redis(port=port)
    Redis(port=port + 1).config_set("maxmemory", int(1.03 * LIMIT_BYTES))  # or it might fit by chance
    fill(client, 10_000)
    ctl("reshard", "--slot", str(database_slot(1)), "--to", str(port), "--yes")
    assert client.set("new", "accepted")
    assert client.dbsize() > 6000
    wait_until(lambda: not target.info()["current_eviction_exceeded_time"], "it is within its limit")
    assert target.info()["evicted_keys"]
