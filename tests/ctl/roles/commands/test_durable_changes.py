"""Planned work on a durable cluster: writes wait instead of failing, or the plan says otherwise."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from modes import WITH_A_REPLICA
from waiting import PACE_S, TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee

KEY = "{shoal-ctl}:counter"  # in the shard of ctl's lock
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


@pytest.fixture(scope="module")
def durable(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    first = free_run(9)
    shared_ctl(
        "create", *WITH_A_REPLICA, "--base-port", str(first + 1), "--proxy-port", str(first),
        "--node-option", "min-replicas-acknowledge-timeout=20000",
    )  # fmt: skip
    return shared_ctl


def connect(port: int) -> redis.Redis:
    return redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0))


def call(port: int, *args: object) -> Any:
    with connect(port) as client:
        return client.execute_command(*args)


def shard(ctl: Any) -> list[int]:
    """The ports of the primary and the replica that have KEY."""
    port = ctl.cluster.nodes[0].port
    slot = call(port, "CLUSTER", "KEYSLOT", KEY)

    def ports() -> list[int]:
        [nodes] = [rest for first, last, *rest in call(port, "CLUSTER", "SLOTS") if first <= slot <= last]
        return [node[1] for node in nodes] if len(nodes) == 2 else []

    return wait_until(ports)


def proxy_client(ctl: Any, avoided: list[int]) -> redis.Redis:
    """A client of the proxy port, on a node that stays up."""
    while True:
        client = connect(ctl.cluster.nodes[0].port - 1)
        if int(client.config_get("dir")["dir"].rpartition("/")[2]) not in avoided:
            return client
        client.close()


@contextmanager
def undisturbed_clients(ctl: Any) -> Iterator[None]:
    """Fails if a write, a transaction, a script or a blocked client gets an error, or a write is lost."""
    avoided, stop = shard(ctl), threading.Event()
    writes: list[Callable[[redis.Redis, str], Any]] = [
        lambda client, key: client.incr(key),
        lambda client, key: client.pipeline().incr(key).execute()[0],
        lambda client, key: client.eval("return redis.call('INCR', KEYS[1])", 1, key),
    ]
    keys = [f"{KEY}:{number}" for number in range(len(writes))]

    def count(write: Callable[[redis.Redis, str], Any], key: str) -> None:
        with proxy_client(ctl, avoided) as client:
            value = write(client, key)
            while not stop.wait(5 * PACE_S):
                value += 1
                assert write(client, key) == value

    def block() -> None:
        with proxy_client(ctl, avoided) as client:
            while not stop.is_set():
                assert client.blpop([KEY], 0.5) is None

    with ThreadPoolExecutor(len(writes) + 1) as pool, proxy_client(ctl, avoided) as client:
        client.delete(*keys)
        running = [
            pool.submit(block),
            *(pool.submit(count, *each) for each in zip(writes, keys, strict=True)),
        ]
        try:
            wait_until(lambda: client.exists(*keys) == len(keys), "all clients write")
            yield
        finally:
            stop.set()
        for each in running:
            each.result()


def test_cluster_failover_causes_no_error(durable: Any) -> None:
    _, replica = shard(durable)
    with undisturbed_clients(durable):
        call(replica, "CLUSTER", "FAILOVER")
        wait_until(lambda: call(replica, "INFO").get("confirmation_state") == "ok")
        wait_until(lambda: shard(durable)[0] == replica)


def test_ctl_failover_causes_no_error(durable: Any) -> None:
    with undisturbed_clients(durable):
        report = durable.json("failover", str(shard(durable)[1]))
    assert report["write_errors"] == []


def test_upgrade_pauses_writes_and_reports_for_how_long(durable: Any) -> None:
    primary, replica = map(str, shard(durable))
    assert "no spare replica: writes wait" in durable("upgrade", replica, "--dry-run")
    with undisturbed_clients(durable):
        report = durable.json("upgrade", replica, "--yes")
        durable("upgrade", primary, "--yes")
    assert report["write_errors"] == []
    assert report["writes_refused_ms"] > 50, "a restart counts, even without a failover"
    assert call(int(replica), "INFO")["grace_period_active"] == 0


@pytest.mark.slow
def test_a_rolling_restart_drill_pauses_writes(durable: Any) -> None:
    drill = replace(durable, group="drill")
    with undisturbed_clients(durable):
        said = drill("restart-rolling", str(shard(durable)[1]), "--yes", "--warm-up", "0", "--keys", "4")
    assert "no spare replica: writes wait" in said


@pytest.mark.costly
def test_removing_the_last_replica_is_announced(durable: Any) -> None:
    primary, replica = shard(durable)
    assert f"{primary} will refuse all writes" in durable("remove-node", str(replica), "--dry-run")


@pytest.mark.slow
def test_a_new_primary_gets_functions_at_once_and_slots_only_with_a_replica(durable: Any) -> None:
    call(durable.cluster.nodes[0].port - 1, "FUNCTION", "LOAD", LIBRARY)
    slot = str(call(shard(durable)[0], "CLUSTER", "KEYSLOT", KEY))
    with undisturbed_clients(durable):
        durable("add-node", "--yes")
        new = durable.cluster.nodes[-1].port
        assert len(call(new, "FUNCTION", "LIST")) == 1
        reshard = ("reshard", "--slot", slot, "--to", str(new), "--yes")
        assert "its writes need 1 replica, and it has 0" in durable(*reshard, status=1)
        durable("add-node", "--replica-of", str(new), "--yes")
        durable(*reshard)
        durable("remove-node", str(new), "--yes")


@pytest.mark.slow
@pytest.mark.parametrize("damaged", ["source", "target"])
def test_a_reshard_that_lacks_a_replica_stops_and_resumes_with_a_new_one(
    ctl: Any, free_run: Callable[[int], int], damaged: str
) -> None:
    ctl("create", *WITH_A_REPLICA, "--base-port", str(free_run(7)))
    source = shard(ctl)[0]
    slot = call(source, "CLUSTER", "KEYSLOT", KEY)
    target = next(node.port for node in ctl.cluster.nodes[:3] if node.port != source)
    primary = source if damaged == "source" else target
    call(source, "SET", KEY, "kept")
    plan = str(ctl.directory / "plan.json")
    ctl("reshard", "--slot", str(slot), "--to", str(target), "--out", plan)
    [(_, replica, _)] = call(primary, "ROLE")[2]
    ctl("stop", replica.decode())

    refusal = ctl("apply", plan, "--yes", status=1)
    assert f"The {damaged}'s replicas did not acknowledge" in refusal
    assert "add-node --replica-of" in refusal
    assert call(source, "GET", KEY) == b"kept"

    ctl("add-node", "--replica-of", str(primary), "--yes")
    ctl("resume", "--yes")
    assert call(target, "GET", KEY) == b"kept"
