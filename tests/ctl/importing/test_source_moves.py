"""MIGRATE appears in a source's stream as DEL, and a slot move that goes wrong loses keys."""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from gossip.slots import key_slot
from live_imports import SYNC_AT_ONCE, Import, Side, started
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

SLOT = key_slot(b"a")


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Side]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with started(testing.Cluster(shards=1, replicas=0)) as side:
        yield side


@pytest.fixture
def source() -> Iterator[Side]:
    config = {**SYNC_AT_ONCE, "cluster-node-timeout": 60_000, "cluster-allow-replica-migration": "no"}
    with started(
        testing.Cluster(shards=2, replicas=0, config=config, server=program("redis-server"))
    ) as side:
        side.call("SET", "a", 1)
        yield side


def set_slot(node: Any, slot: int, state: str, peer: Any) -> None:
    node.call("CLUSTER", "SETSLOT", slot, state, peer.call("CLUSTER", "MYID"))


def stops_with_the_key(running: Import, target: Side) -> None:
    wait_until(lambda: not running.is_running or not target.call("EXISTS", "a"))
    assert target.call("EXISTS", "a")
    assert "only copy" in running.result(1)["error"]


def test_the_hint_for_an_open_slot_names_the_source(source: Side, target: Side) -> None:
    set_slot(source.owner("a"), SLOT, "MIGRATING", source.owner("b"))
    with Import(source.address, target) as running:
        assert f"`ctl cluster resume --addr {source.address}`" in running.result(1)["hint"]


@pytest.mark.slow
def test_an_abandoned_move_deletes_no_imported_key(source: Side, target: Side) -> None:
    owner, other = source.owner("a"), source.owner("b")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        running.process.send_signal(signal.SIGSTOP)
        set_slot(other, SLOT, "IMPORTING", owner)
        set_slot(owner, SLOT, "MIGRATING", other)
        owner.call("MIGRATE", "127.0.0.1", other.server.port, "a", 0, 60_000)
        for node in source.nodes:
            node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
        running.process.send_signal(signal.SIGCONT)
        stops_with_the_key(running, target)


@pytest.mark.slow
def test_moving_all_slots_of_a_shard_is_no_failover(source: Side, target: Side) -> None:
    cluster = source.setup
    old, new = (cluster.start_node(server=program("redis-server")) for _ in range(2))
    for node in (old, new):
        cluster.join(node)
    cluster.reshard([SLOT], to=old)
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        running.process.send_signal(signal.SIGSTOP)
        cluster.reshard([SLOT], to=new)
        running.process.send_signal(signal.SIGCONT)
        stops_with_the_key(running, target)


@pytest.mark.slow
def test_a_new_slot_hides_none_that_has_returned_empty(source: Side, target: Side) -> None:
    def hand_over_early(key: bytes, old: Any, new: Any) -> None:
        set_slot(new, key_slot(key), "IMPORTING", old)
        set_slot(new, key_slot(key), "NODE", new)
        wait_until(lambda: "MOVED" in str(old.ask_unchecked([["EXISTS", key]])))

    owner, other = source.owner("a"), source.owner("b")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        running.stop()
    hand_over_early(b"a", owner, other)
    for key in (b"a", b"b"):
        hand_over_early(key, other, owner)
    with Import(source.address, target, "--cutover", "--replace") as running:
        stops_with_the_key(running, target)
