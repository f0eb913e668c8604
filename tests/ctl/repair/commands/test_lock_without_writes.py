"""A shard that accepts no writes can be repaired even if it has ctl's lock, by one ctl at a time."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from typing import Any

import pytest
import redis
import trio

from ctl.changes.execute.journal.lock import KEY, Lock, LockedError, locked
from ctl.core.execute.connect.fleet import Credentials
from modes import WITH_A_REPLICA
from waiting import wait_until, wait_until_async

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def single(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    shared_ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    return shared_ctl


@pytest.fixture
def client(single: Any) -> Iterator[redis.Redis]:
    with redis.Redis("127.0.0.1", single.cluster.nodes[0].port) as client:
        yield client
        client.client_unpause()
        client.config_set("min-replicas-to-write", 0, "min-replicas-to-acknowledge", 0, "maxmemory", 0)
        client.delete(KEY)


def taking(ctl: Any) -> Any:
    return locked(Credentials(), tuple(ctl.cluster.addresses), "reshard", node_count=1)


async def assert_locked(ctl: Any) -> None:
    with pytest.RaisesGroup(pytest.RaisesExc(LockedError, match="reshard, by")):
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(taking(ctl))


@pytest.mark.guarantee
def test_a_durable_shard_gets_a_new_replica(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(3)
    ctl("create", *WITH_A_REPLICA, "--nodes", "2", "--replicas", "1", "--base-port", str(port))
    ctl("stop", str(port + 1))
    ctl("add-node", "--replica", "--yes")
    with redis.Redis("127.0.0.1", port) as client:
        assert client.set("k", "v")
    ctl("remove-node", str(port + 1), "--yes")
    ctl("remove-node", str(port + 2), "--yes")  # the lock's key cannot be deleted afterwards


@pytest.mark.parametrize("name", ["min-replicas-to-write", "min-replicas-to-acknowledge", "maxmemory"])
def test_set_config_lifts_the_limit_that_stops_writes(single: Any, client: redis.Redis, name: str) -> None:
    client.config_set(name, 1)
    single("set-config", name, "0", "--yes")
    assert client.set("k", "v")


def test_set_config_works_after_a_failed_save(single: Any, client: redis.Redis) -> None:
    obstacle = single.cluster.node_directory(single.cluster.nodes[0]) / "dump.rdb"
    obstacle.mkdir()
    client.config_set("save", "3600 1")
    client.bgsave()
    wait_until(lambda: client.info()["rdb_last_bgsave_status"] == "err")
    single("set-config", "stop-writes-on-bgsave-error", "no", "--yes")
    assert client.set("k", "v")
    shutil.rmtree(obstacle)


@pytest.mark.guarantee
async def test_only_one_of_several_gets_the_lock(single: Any, client: redis.Redis) -> None:
    client.config_set("min-replicas-to-write", 1)
    outcomes: list[Lock | None] = []

    async def compete() -> None:
        try:
            async with taking(single) as lock:
                outcomes.append(lock)
                await wait_until_async(lambda: len(outcomes) == 3)
                lock.check()
        except* LockedError:
            outcomes.append(None)

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(compete)
    assert outcomes.count(None) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "stop", [("CONFIG", "SET", "min-replicas-to-write", 1), ("CLIENT", "PAUSE", 600_000, "WRITE")],
    ids=["refused", "paused"],
)  # fmt: skip
async def test_the_lock_outlives_its_key(single: Any, client: redis.Redis, stop: tuple[Any, ...]) -> None:
    async with taking(single) as lock:
        client.execute_command(*stop)
        # In a thread, since blocking calls would delay the task that renews the lock.
        await trio.to_thread.run_sync(wait_until, lambda: client.get(KEY) is None, "the key expires")
        lock.check()
        client.client_unpause()
        client.config_set("min-replicas-to-write", 0)
        await assert_locked(single)
        await trio.to_thread.run_sync(wait_until, lambda: client.get(KEY), "the key is written again")
        lock.check()
    assert client.get(KEY) is None
