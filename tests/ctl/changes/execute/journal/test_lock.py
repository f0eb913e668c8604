"""ctl.changes.execute.journal.lock: one ctl at a time, by a key with a lease."""

import json
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
from redis import Redis

from ctl.changes.execute.journal.lock import (
    KEY,
    LEASE_S,
    MARK,
    Lease,
    Lock,
    LockedError,
    LockLostError,
    LockOwner,
    locked,
)
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.errors import CtlError
from ctl.local.execute import membership as local_growth
from ctl.snapshot import Address
from gossip.slots import key_slot
from node.resp.client import TimedOut
from small_clusters import Create, send
from waiting import wait_until_async

pytestmark = pytest.mark.guarantee


async def holder_of(three: Any) -> Any:
    """The key's value, wherever its slot is."""
    for member in (await three.look()).primaries:
        if key_slot(KEY) in member.line.slots:
            return await three.call(member.address, "GET", KEY)
    raise AssertionError("the slot of the lock has no owner")


def taking(three: Any, verb: str = "reshard", node_count: int = 3, **options: Any) -> Any:
    return locked(Credentials(), tuple(three.addresses), verb, node_count=node_count, **options)


async def test_it_is_an_error_if_no_primary_answers() -> None:
    with pytest.raises(CtlError, match="no primary answers"):
        async with locked(Credentials(), (), "remove-node", node_count=2):
            pass


async def test_a_large_cluster_has_a_longer_lease(three: Any, mock_clock: Any) -> None:
    mock_clock.rate = 1
    async with taking(three, node_count=1000) as lock:
        mock_clock.jump(10 * LEASE_S)
        lock.check()
        mock_clock.jump(10 * LEASE_S)
        with pytest.raises(LockLostError, match="could not renew"):
            lock.check()


async def test_the_lock_is_held_only_during_the_block(three: Any) -> None:
    async with taking(three) as lock:
        lock.check()
        assert json.loads(await holder_of(three))["verb"] == "reshard"
    assert await holder_of(three) is None


async def test_a_second_ctl_reports_the_lock_holder(three: Any) -> None:
    async with taking(three):
        with pytest.raises(BaseExceptionGroup) as caught:
            async with taking(three, "rebalance"):
                pytest.fail("two at once")
        [error] = caught.value.exceptions
        assert isinstance(error, LockedError)
        assert "reshard, by" in error.text
        assert "process" in error.text


async def test_the_lease_is_prolonged_for_as_long_as_the_work_takes(three: Any) -> None:
    async with taking(three) as lock:
        for _ in range(3):
            await trio.sleep(LEASE_S / 2)  # time is what is tested here
            lock.check()
        assert await holder_of(three) is not None


async def test_the_lock_of_a_ctl_that_was_killed_ends_by_itself(three: Any) -> None:
    value = LockOwner.me("dead").value()
    node = next(m.address for m in (await three.look()).primaries if key_slot(KEY) in m.line.slots)
    await three.call(node, "SET", KEY, value, "PX", 60_000)
    waited: list[str] = []

    def shorten_the_lease(why: str) -> None:
        waited.append(why)
        with Redis(node.host, node.port) as client:
            client.pexpire(KEY, 500, lt=True)

    started = trio.current_time()
    async with locked(Credentials(), tuple(three.addresses), "resume", shorten_the_lease, node_count=3):
        assert trio.current_time() - started > 0.2
    assert "is not being renewed" in waited[0]


@pytest.mark.parametrize("first", [Lease(LockOwner.me("dead"), 100), TimedOut("node", "no answer")])
async def test_it_asks_again_after_a_late_reply(
    first: Lease | TimedOut, monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    reply = AsyncMock(side_effect=[first, None])

    async def take(_lock: Lock) -> Any:
        await trio.sleep(2 * LEASE_S)
        return await reply()

    monkeypatch.setattr(Lock, "take", take)
    monkeypatch.setattr(Lock, "release", AsyncMock())
    async with locked(Credentials(), (Address("127.0.0.1", 7000),), "resume", node_count=1):
        assert reply.await_count == 2


async def test_it_waits_while_the_cluster_is_down_for_a_moment(three: Any) -> None:
    node = await _keeper(three)
    slot = key_slot(KEY)
    await three.call(node, "CLUSTER", "DELSLOTS", slot)
    waited: list[str] = []

    async def mend() -> None:
        await wait_until_async(lambda: bool(waited), "it is refused")
        await three.call(node, "CLUSTER", "ADDSLOTS", slot)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(mend)
        async with taking(three, on_wait=waited.append) as lock:
            lock.check()
    assert "the cluster refuses writes: CLUSTERDOWN" in waited[0]


async def test_a_holder_that_lost_the_lock_must_stop(three: Any) -> None:
    node = next(m.address for m in (await three.look()).primaries if key_slot(KEY) in m.line.slots)
    async with taking(three) as lock:
        await three.call(node, "SET", KEY, LockOwner.me("rebalance").value())
        await wait_until_async(lambda: lock.lost, "the loss is noticed")
        with pytest.raises(LockLostError, match=r"lost its lock: .* took it"):
            lock.check()
    # Another's lock is not released with ours.
    assert json.loads(await holder_of(three))["verb"] == "rebalance"
    await three.call(node, "DEL", KEY)


@pytest.mark.parametrize("args", [("SET", KEY, "mine"), ("RPUSH", KEY, "mine"), ("SET", KEY, '{"lock": 1}')])
async def test_a_key_of_the_user_under_that_name_is_left_alone(three: Any, args: tuple[Any, ...]) -> None:
    node = next(m.address for m in (await three.look()).primaries if key_slot(KEY) in m.line.slots)
    await three.call(node, *args)
    with pytest.raises(BaseExceptionGroup) as caught:
        async with taking(three):
            pytest.fail("taken")
    [error] = caught.value.exceptions
    assert isinstance(error, CtlError)
    assert "is in use and is not ctl's lock" in error.text
    assert await three.call(node, "PTTL", KEY) == -1
    await three.call(node, "DEL", KEY)


async def test_the_holder_keeps_a_lock_whose_key_is_evicted(three: Any) -> None:
    node = await _keeper(three)
    async with taking(three, node_count=100) as lock:
        with Redis(node.host, node.port) as client:
            try:
                client.config_set("maxmemory-policy", "volatile-lru", "maxmemory", 1)
                await wait_until_async(lambda: client.info("stats")["evicted_keys"], "the key is evicted")
                await wait_until_async(
                    lambda: lock.lost or any(MARK in each["name"] for each in client.client_list()),
                    "the lock is renewed",
                )
                lock.check()
            finally:
                client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0)
                client.config_resetstat()


async def test_a_stalled_holder_regains_the_lock(three: Any) -> None:
    async with taking(three) as lock:
        await three.call((await _keeper(three)), "DEL", KEY)
        await wait_until_async(lambda: lock.lost, "it is found to be gone")
        with pytest.raises(LockLostError):
            lock.check()
        await lock.regain()
        lock.check()
        assert json.loads(await holder_of(three))["verb"] == "reshard"
        await lock.regain()  # it is ours already


async def test_a_lock_that_another_has_taken_is_not_taken_back(three: Any) -> None:
    async with taking(three) as lock:
        await three.call((await _keeper(three)), "SET", KEY, LockOwner.me("rebalance").value())
        with pytest.raises(LockLostError, match=r"lost its lock: .* took it"):
            await lock.regain()
        await three.call((await _keeper(three)), "DEL", KEY)


@pytest.mark.parametrize("removal", [("SHUTDOWN", "NOSAVE"), ("CLUSTER", "RESET")])
def test_the_lock_is_released_after_its_node_was_removed(
    create: Create, redis_server_path: str, monkeypatch: pytest.MonkeyPatch, removal: tuple[str, str]
) -> None:
    port, slot = create(2, 0, "--server", redis_server_path), key_slot(KEY)
    old, new = (Address("127.0.0.1", each) for each in sorted((port, port + 1), reverse=slot >= 8192))
    monkeypatch.setattr(Lock, "keep", AsyncMock())  # a renewal would follow the key

    async def remove() -> None:
        async with (
            locked(Credentials(), (old, new), "remove-node", node_count=5000),
            Fleet(Credentials()) as fleet,
        ):
            await fleet.call(new, "CLUSTER", "SETSLOT", slot, "IMPORTING", send(old.port, "CLUSTER MYID"))
            await fleet.call(old, "MIGRATE", new.host, new.port, KEY, 0, 60_000)
            await fleet.call(old, "FLUSHALL")
            await fleet.call(new, "CLUSTER", "FORGET", send(old.port, "CLUSTER MYID"))
            await call_each(fleet, [old], removal)
            await fleet.call(new, "CLUSTER", "ADDSLOTSRANGE", *((0, 8191) if slot < 8192 else (8192, 16383)))
            await wait_until_async(lambda: "state:ok" in send(new.port, "CLUSTER INFO"), "it serves")
            assert await fleet.call(new, "EXISTS", KEY)

    trio.run(remove)
    assert not send(new.port, f"EXISTS {KEY.decode()}")


def test_a_lease_that_expires_while_a_node_starts_stops_no_change(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, start_node, check = create(1, 0), local_growth.start_node, Lock.check
    locks: list[Lock] = []

    def start_slowly(*arguments: Any) -> Any:
        send(port, f"DEL {KEY.decode()}")
        locks[-1]._sure_until = trio.current_time()
        return start_node(*arguments)

    monkeypatch.setattr(Lock, "check", lambda lock: (locks.append(lock), check(lock)))
    monkeypatch.setattr(local_growth, "start_node", start_slowly)
    ctl("add-node", "--yes")
    assert len(ctl.json("nodes")) == 2


async def _keeper(three: Any) -> Any:
    return next(m.address for m in (await three.look()).primaries if key_slot(KEY) in m.line.slots)
