"""Atomic slot migration while clients write to the slot as fast as they can."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from gossip.slots import key_slot
from held_snapshots import HELD_US
from slot_moves import (
    ENDED,
    REDIS,
    SHOAL,
    SLOT,
    VALKEY,
    Node,
    fill,
    form,
    moving,
    outcome,
    start_move,
)
from waiting import standing_still, wait_until

WRITERS = 4
VALUE = "v" * 100_000
PATIENT = {"cluster-node-timeout": 60_000}  # the stopped target must not count as failed
EACH_TARGET = pytest.mark.parametrize(
    ("server", "pulled"),
    [
        (SHOAL, False),
        (SHOAL, True),
        pytest.param(VALKEY, False, marks=pytest.mark.cache_mode),
        pytest.param(REDIS, True, marks=pytest.mark.cache_mode),
    ],
)


def write(source: Node, name: str, stop: threading.Event) -> int:
    """Appends 0, 1, 2, … to a list, between large SETs, until redirected; returns how many were appended."""
    count = 0
    with redis.Redis(port=source.server.port, protocol=2, socket_timeout=60) as client:
        while not stop.is_set():
            pipe = client.pipeline(transaction=False)
            for number in range(count, count + 10):
                pipe.set(f"{name}:value", VALUE).rpush(name, number)
            replies = pipe.execute(raise_on_error=False)
            count += sum(isinstance(reply, int) for reply in replies[1::2])
            if errors := [reply for reply in replies if isinstance(reply, Exception)]:
                assert all(isinstance(error, redis.exceptions.MovedError) for error in errors), errors
                break
    return count


@EACH_TARGET
def test_a_slot_moves_under_unthrottled_writes_from_four_clients(
    cluster_node: Callable[..., Node], server: str, pulled: bool
) -> None:
    """The target stands still for a while, so the writers outrun it on any machine."""
    source, target = cluster_node(PATIENT), cluster_node(PATIENT, server=server)
    form(source, target)
    source.client.config_set("client-output-buffer-limit", "replica 32mb 0 0")
    names = [f"{{b}}{number}" for number in range(WRITERS)]
    stop = threading.Event()

    def all_wait() -> bool:
        assert source.job()["state"] not in ENDED, source.job()["message"]
        return bool(source.client.info("clients")["blocked_clients"] == WRITERS)

    with ThreadPoolExecutor(WRITERS) as pool:
        try:
            with moving(source, target, pulled=pulled), standing_still(target.server.pid):
                writers = [pool.submit(write, source, name, stop) for name in names]
                wait_until(all_wait, "the writers are held")
            job = outcome(source)
        finally:
            stop.set()
    assert job["state"] == "success", job
    wait_until(target.keys, "the target has the slot")
    for name, writer in zip(names, writers, strict=True):
        assert target.client.lrange(name, 0, -1) == [str(number) for number in range(writer.result())]


def reach(node: Node, state: str) -> None:
    wait_until(lambda: node.job().get("state") == state, f"the migration is {state}")


@EACH_TARGET
def test_writes_during_the_snapshot_interleave_its_slots_and_databases(
    cluster_node: Callable[..., Node], server: str, pulled: bool
) -> None:
    """Each write is applied once: it follows the snapshot, which has the value from before it."""
    databases = [0] if server == REDIS else [0, 1, 2]
    config = PATIENT if server == REDIS else PATIENT | {"cluster-databases": 3}
    source = cluster_node(config | {"rdb-key-save-delay": HELD_US})
    target = cluster_node(config, server=server)
    form(source, target)
    keys = [key for key in map(str, range(200)) if key_slot(key.encode()) <= SLOT]

    def on_each(node: Node, keys: list[str], name: str, *args: object) -> list[object]:
        pipe = node.client.pipeline(transaction=False)
        for key in keys:
            for db in databases:
                pipe.execute_command("SELECT", db).execute_command(name, key, *args or [db])
        return pipe.execute()[1::2]

    on_each(source, keys, "RPUSH")
    if pulled:
        target.order("CLUSTER MIGRATION", "IMPORT", 0, SLOT)
    else:
        source.order("CLUSTER MIGRATESLOTS", "SLOTSRANGE", 0, SLOT, "NODE", target.order("CLUSTER MYID"))
    reach(source, "snapshotting")
    on_each(source, keys[::3], "RPUSH", "later")
    on_each(source, keys[1::3], "LPOP", 1)
    for number in range(8 // len(databases)):
        on_each(source, keys[:10], "RPUSH", f"{number}{VALUE}")
    wait_until(lambda: source.client.info()["mem_cluster_slot_export"] < 2 << 20, "the writes are on disk")
    expected = on_each(source, keys, "LRANGE", 0, -1)
    source.client.config_set("rdb-key-save-delay", 0)
    assert outcome(source)["state"] == "success"
    assert on_each(target, keys, "LRANGE", 0, -1) == expected


def test_two_nodes_export_to_each_other_while_both_save_and_have_a_new_replica(
    cluster_node: Callable[..., Node],
) -> None:
    """Each sync waits for its node's import, and so for the other node's export, which must get past it."""
    config = PATIENT | {"repl-diskless-sync-delay": 0}
    one, other, *replicas = (cluster_node(config) for _ in range(4))
    form(one, other)
    for node, tag in ((one, "{b}"), (other, "{a}")):
        fill(node, 10, tag=tag)
        node.client.config_set("rdb-key-save-delay", HELD_US)
        node.client.bgsave()
    for replica, primary in zip(replicas, (one, other), strict=True):
        primary.cluster.join(replica.server)
    start_move(one, other, pulled=False)
    one.order("CLUSTER MIGRATION", "IMPORT", key_slot(b"a"), key_slot(b"a"))
    for node in (one, other):
        wait_until(lambda node=node: "waiting for another snapshot" in node.server.log, "the export waits")
    for replica, primary in zip(replicas, (one, other), strict=True):
        replica.order("CLUSTER REPLICATE", primary.order("CLUSTER MYID"))
        wait_until(lambda node=primary: node.client.info()["connected_slaves"], "the replica asks for a sync")
    for node in (one, other):
        node.client.config_set("rdb-key-save-delay", 0)
    wait_until(
        lambda: (
            [sorted(key[:3] for key in each.client.keys("*")) for each in replicas]
            == [["{a}"] * 10, ["{b}"] * 10]
        ),
        "the replicas have the swapped slots",
        not_yet=(redis.BusyLoadingError,),
    )
