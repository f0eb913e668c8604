"""Scripts and blocked clients in a slot that moves key by key."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import redis

from gossip.slots import key_slot
from shoal.testing import Cluster, Error, Server
from waiting import wait_until
from whole_cluster.connection import Connection


@pytest.fixture
def ends(new_cluster: Callable[..., Cluster]) -> tuple[Server, Server]:
    """A primary with all slots, and an empty one."""
    cluster = new_cluster(1, {"cluster-node-timeout": 60_000}, replicas=0)
    return cluster.nodes[0], cluster.join(cluster.start_node())


def open_slot(source: Server, target: Server) -> None:
    target.call("CLUSTER", "SETSLOT", key_slot(b"c"), "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", key_slot(b"c"), "MIGRATING", target.node_id)


@contextmanager
def in_flight(source: Server, target: Server, key: str) -> Iterator[None]:
    open_slot(source, target)
    target.call("CLIENT", "PAUSE", 60_000, "WRITE")
    with ThreadPoolExecutor() as pool, redis.Redis(source.host, source.port, socket_timeout=60) as mover:
        moved = pool.submit(mover.migrate, target.host, target.port, key, 0, 60_000)
        try:
            wait_until(
                lambda: b"blocked_clients:1" in target.call("INFO", "clients"), "the key is on its way"
            )
            yield
        finally:
            target.call("CLIENT", "UNPAUSE")
        assert moved.result()


def test_a_blocked_client_cannot_empty_a_key_in_flight(ends: tuple[Server, Server]) -> None:
    source, target = ends
    for name in ("in", "mid", "out"):
        source.call("RPUSH", f"{{c}}{name}", name)
    with Connection(source.port, None, {}, 60) as first, Connection(source.port, None, {}, 60) as second:
        first.send(("BLMOVEM", "{c}in", "{c}mid", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK"))
        second.send(("BLMOVEM", "{c}mid", "{c}out", "LEFT", "RIGHT", 0, "EXACTLY", 3, "BULK"))
        wait_until(lambda: b"blocked_clients:2" in source.call("INFO", "clients"), "both wait")
        with in_flight(source, target, "{c}mid"):
            source.call("RPUSH", "{c}in", "new")
        assert source.call("LRANGE", "{c}in", 0, -1) == [b"in", b"new"]
        assert source.call("LRANGE", "{c}out", 0, -1) == [b"out"]


def test_a_blocked_client_keeps_its_turn_while_another_key_is_in_flight(ends: tuple[Server, Server]) -> None:
    source, target = ends
    for name in ("in", "out", "other"):
        source.call("RPUSH", f"{{c}}{name}", name)
    with Connection(source.port, None, {}, 60) as waiter, Connection(source.port, None, {}, 60) as pusher:
        waiter.send(("BLMOVEM", "{c}in", "{c}out", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK"))
        wait_until(lambda: b"blocked_clients:1" in source.call("INFO", "clients"), "it waits")
        with in_flight(source, target, "{c}other"):
            assert pusher.exchange(("RPUSH", "{c}in", "new"), ("LLEN", "{c}out"))[-1] == b":3\r\n"


def test_a_conflict_is_reported_after_the_target_has_closed_an_idle_connection(
    ends: tuple[Server, Server],
) -> None:
    source, target = ends
    source.call("SET", "{c}first", 1)
    open_slot(source, target)
    copy = ("MIGRATE", target.host, target.port, "{c}first", 0, 60_000, "COPY")
    source.call(*copy)
    assert target.call("CLIENT", "KILL", "TYPE", "normal")
    wait_until(lambda: b"restore-asking" not in target.call("CLIENT", "LIST"), "the connection is closed")
    with pytest.raises(Error, match="BUSYKEY"):
        source.call(*copy)


def test_a_script_cannot_expire_a_field_in_flight(ends: tuple[Server, Server]) -> None:
    source, target = ends
    source.call("HSET", "{c}hash", "field", 1)
    source.call("HPEXPIRE", "{c}hash", 10_000, "FIELDS", 1, "field")
    due_s = source.call("HPEXPIRETIME", "{c}hash", "FIELDS", 1, "field")[0] / 1000
    with in_flight(source, target, "{c}hash"):
        wait_until(lambda: time.time() > due_s, "the field is due")
        with pytest.raises(Error, match="undeclared keys"):
            source.call("EVAL_RO", "return redis.call('HGET', '{c}hash', 'field')", 0)


def test_a_script_cannot_delete_a_key_in_flight(ends: tuple[Server, Server]) -> None:
    """The target would bring it back."""
    source, target = ends
    source.call("MSET", "{c}job", "old", "{c}queue", 1, "{c}other", 1)
    with in_flight(source, target, "{c}job"):
        script = "return redis.call(ARGV[1], ARGV[2])"
        with pytest.raises(Error, match="undeclared keys were accessed during rehashing"):
            source.call("EVAL", script, 1, "{c}queue", "DEL", "{c}job")
        assert source.call("EVAL", script, 1, "{c}queue", "GET", "{c}job") == b"old"
        assert source.call("EVAL", script, 1, "{c}queue", "INCR", "{c}other") == 2
    assert (source.call("DBSIZE"), target.call("DBSIZE")) == (2, 1)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("shebang", ["", "#!lua\n"])
def test_a_script_waits_for_a_declared_key_in_flight(
    ends: tuple[Server, Server], shebang: str, in_transaction: bool
) -> None:
    """It would debit one key, and be refused the other."""
    source, target = ends
    source.call("MSET", "{c}from", 100, "{c}to", 100)
    script = f"{shebang}redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"
    request = ("EVAL", script, 2, "{c}from", "{c}to")
    with Connection(source.port, None, {}, 60) as client, in_flight(source, target, "{c}to"):
        if in_transaction:
            client.exchange(("MULTI",), request)
        client.send(("EXEC",) if in_transaction else request)
        wait_until(
            lambda: b"blocked_clients:2" in source.call("INFO", "clients"), "MIGRATE and the script wait"
        )
    assert source.call("GET", "{c}from") == b"100"


def test_a_script_replaces_its_declared_key_in_an_open_slot(ends: tuple[Server, Server]) -> None:
    source, target = ends
    source.call("SET", "{c}key", "old")
    open_slot(source, target)
    script = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', ARGV[1], 'new')"
    assert source.call("EVAL", script, 1, "{c}key", "{c}key") == 1
    with pytest.raises(Error, match="non local key"):
        source.call("EVAL", script, 1, "{c}key", "{c}undeclared")


def test_a_key_that_a_running_script_has_deleted_gets_no_ask(ends: tuple[Server, Server]) -> None:
    """The script may create it again, and hide what was written at the target."""
    source, target = ends
    source.call("CONFIG", "SET", "busy-reply-threshold", 10)
    source.call("SET", "c", 1)
    open_slot(source, target)
    script = "redis.call('DEL', KEYS[1]) while true do end"
    with Connection(source.port, None, {}, 60) as client, Connection(source.port, None, {}, 60) as looper:
        looper.send(("EVAL", script, 1, "c"))
        wait_until(lambda: client.exchange(("PING",))[0].startswith(b"-BUSY"), "the script runs")
        assert {reply[:9] for reply in client.exchange(("INCR", "c"), ("WATCH", "c"))} == {b"-TRYAGAIN"}
        source.kill()


def test_a_script_replaces_its_declared_key_on_the_target(ends: tuple[Server, Server]) -> None:
    source, target = ends
    open_slot(source, target)
    script = "redis.call('DEL', KEYS[2]) return redis.call('RENAME', KEYS[1], ARGV[1])"
    with Connection(target.port, None, {}, 60) as client:

        def ask(*request: object) -> bytes:
            return client.exchange(("ASKING",), request)[1]

        ask("SET", "{c}new", "new")
        ask("SET", "{c}old", "old")
        assert ask("EVAL", script, 2, "{c}new", "{c}old", "{c}old") == b"+OK\r\n"
        assert ask("GET", "{c}old") == b"$3\r\nnew\r\n"
        ask("SET", "{c}new", "newer")
        assert b"undeclared keys" in ask("EVAL", script, 2, "{c}new", "{c}old", "{c}undeclared")
