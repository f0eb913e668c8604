"""Clients keep writing to a slot while `ctl cluster fix` moves its stranded keys to the owner."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

from ctl.repair.execute import repairs
from shoal.testing import Cluster

KEY, OTHER = "{b}1", "{b}2"


@pytest.fixture(params=[0, 1], ids=["sharded", "unsharded"])
def owner(request: pytest.FixtureRequest) -> Iterator[redis.Redis]:
    """A client of the node that has taken the slot of two keys without getting them."""
    config = {"cluster-databases": 2, "cluster-unsharded-databases": "yes", "cluster-node-timeout": 15_000}
    with Cluster(shards=2, replicas=0, config=config) as cluster:
        slot = cluster.slot_of("1" if request.param else KEY)
        holder, taker = cluster.nodes if slot < 8192 else reversed(cluster.nodes)
        with redis.Redis(holder.host, holder.port, request.param) as client:
            client.mset({KEY: "old", OTHER: "old"})
        taker.call("CLUSTER", "SETSLOT", slot, "IMPORTING", holder.node_id)
        taker.call("CLUSTER", "SETSLOT", slot, "NODE", taker.node_id)
        cluster.settle()
        with redis.Redis(taker.host, taker.port, request.param) as client:
            yield client


def write_after(monkeypatch: pytest.MonkeyPatch, place: object, step: str, owner: redis.Redis) -> None:
    original = getattr(place, step)

    async def with_write(*args: Any, **options: Any) -> Any:
        result = await original(*args, **options)
        owner.set(KEY, "new")
        return result

    monkeypatch.setattr(place, step, with_write)


def address(client: redis.Redis) -> str:
    return "{host}:{port}".format(**client.get_connection_kwargs())


def test_a_key_that_is_created_after_the_keys_were_listed(
    ctl: Callable[..., str], owner: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_after(monkeypatch, repairs.Repairer, "_reconcile", owner)
    ctl("fix", "--addr", address(owner), "--yes", "--keep", "target")
    assert owner.mget(KEY, OTHER) == [b"new", b"old"]
    assert "nothing to repair" in ctl("fix", "--addr", address(owner), "--yes")


def test_a_key_that_changes_after_its_copies_were_found_equal(
    ctl: Callable[..., str], owner: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner.set(KEY, "old")
    write_after(monkeypatch, repairs, "compare", owner)
    ctl("fix", "--addr", address(owner), "--yes", "--keep", "target")
    assert owner.mget(KEY, OTHER) == [b"new", b"old"]
