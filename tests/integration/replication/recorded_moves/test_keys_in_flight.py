"""MIGRATE neither loses a key nor leaves a second copy that could be served."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from select import select
from socket import create_connection, create_server
from threading import Event, Thread

import pytest

from durable_moves import SLOT, eventually, follow, open_slot, set_voters
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection


@contextmanager
def late_link(port: int, target: Server) -> Iterator[tuple[Event, Callable[[], None]]]:
    """A way to the target that holds back RESTORE and all that follows.

    Yields an event for the arrival of a RESTORE, and a function that delivers it at last.
    """
    held, is_held = bytearray(), Event()
    with (
        create_server(("127.0.0.1", port)) as listener,
        create_connection((target.host, target.port)) as onward,
    ):

        def relay() -> None:
            with listener.accept()[0] as source, suppress(OSError):
                while not is_held.is_set():
                    if onward in select([source, onward], [], [])[0]:
                        source.sendall(onward.recv(4096))
                    elif b"RESTORE" in (data := source.recv(4096)):
                        held.extend(data)
                        is_held.set()
                    else:
                        onward.sendall(data)
                source.recv(1)

        def deliver() -> None:
            with suppress(OSError):
                onward.sendall(held)
                onward.recv(4096)

        Thread(target=relay, daemon=True).start()
        yield is_held, deliver


@pytest.mark.parametrize(
    ("event", "is_late"),
    [
        pytest.param("timeout", False, id="timeout-arrived"),
        pytest.param("timeout", True, id="timeout-under way", marks=pytest.mark.slow),
        pytest.param("failover", False, id="failover-arrived", marks=pytest.mark.slow),
        pytest.param("failover", True, id="failover-under way"),
        pytest.param("restart", False, id="restart-arrived"),
        pytest.param("restart", True, id="restart-under way", marks=pytest.mark.slow),
    ],
)
def test_a_migrate_without_an_answer_leaves_no_copy(
    cluster: Cluster, free_port, event: str, is_late: bool
) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    open_slot(source, target)
    with (
        late_link(port := free_port(), target) as (is_held, deliver),
        Connection(source.port, None, {}, TIMEOUT_S) as mover,
    ):
        timeout_ms = 2_000 if event == "timeout" else 60_000
        mover.send(("MIGRATE", "127.0.0.1", port, "b", 0, timeout_ms, "REPLACE"))
        assert is_held.wait(TIMEOUT_S)
        if not is_late:
            deliver()
            assert target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 1
        if event != "timeout":
            killed = [source, replica] if event == "restart" else [source]
            for node in killed:
                node.kill()
            if event == "failover":
                wait_until(lambda: replica.call("ROLE")[0] == b"master")
            for node in killed:
                node.restart()
            eventually(lambda: cluster.primary_of("b").call("SET", "b", 2))
        leader = cluster.primary_of("b")
        assert leader.call("DEL", "b") == 1
        assert follow(leader, target, "GET", "b") is None
        assert follow(leader, target, "INCRBY", "b", 7) == 7
        if is_late:
            deliver()
        assert follow(leader, target, "GET", "b") == b"7"


def test_a_key_that_expires_in_flight_is_served_on_neither_side(cluster: Cluster, free_port) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    source.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source.call("EXPIRE", "b", 100)
    open_slot(source, target)
    with (
        late_link(port := free_port(), target) as (is_held, _),
        Connection(source.port, None, {}, TIMEOUT_S) as mover,
    ):
        mover.send(("MIGRATE", "127.0.0.1", port, "b", 0, 60_000, "REPLACE"))
        assert is_held.wait(TIMEOUT_S)
        source.call("DEBUG", "CLOCK-OFFSET", 200_000)
        with pytest.raises(Error, match="TRYAGAIN"):
            source.call("GET", "b")
        source.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: not source.call("CLUSTER", "COUNTKEYSINSLOT", SLOT))
        with pytest.raises(Error, match="TRYAGAIN"):
            source.call("SET", "b", 2)
        with pytest.raises(Error, match="TRYAGAIN"):  # or the move would end before the RESTORE arrives
            source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1)


def test_a_target_that_may_be_replaced_settles_no_doubt(cluster: Cluster) -> None:
    """The connections of earlier senders would be on its successor."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (successor,), (target_replica,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source, successor, target_replica])
    open_slot(source, target)
    source.call("DEL", "b")
    target_replica.pause()
    target.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.node_id, successor.node_id)
    successor.call("CLUSTER", "FAILOVER")
    wait_until(lambda: successor.call("ROLE")[0] == b"master")
    eventually(lambda: successor.call("SET", "c", 1))
    for request in (("CLUSTER", "GETKEYSINSLOT", SLOT, 1), ("GET", "b")):
        with pytest.raises(Error, match="TRYAGAIN"):
            successor.call(*request)
    target.call("DEBUG", "FAULT", "HEAL")
    target_replica.resume()
    eventually(lambda: successor.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1) == [])


@pytest.mark.slow
def test_a_flush_runs_once_the_keys_have_landed(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    source.call("SET", "f", 1)
    open_slot(source, target)
    target.call("CLIENT", "PAUSE", 600_000, "WRITE")
    with (
        Connection(source.port, None, {}, TIMEOUT_S) as mover,
        Connection(source.port, None, {}, TIMEOUT_S) as flusher,
    ):
        for connection, request in (
            (mover, ("MIGRATE", target.host, target.port, "b", 0, 60_000)),
            (flusher, ("FLUSHALL",)),
        ):
            connection.send(request)
            wait_until(lambda name=request[0]: f"cmd={name.lower()}" in str(source.call("CLIENT", "LIST")))
        target.call("CLIENT", "UNPAUSE")
        assert mover.replies() == flusher.replies() == [b"+OK\r\n"]
    assert (source.call("DBSIZE"), target.call("DBSIZE")) == (0, 1)


def test_a_refused_key_stays_on_both_sides(cluster: Cluster) -> None:
    """`ctl cluster fix` lets the operator choose between them."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000, "COPY")
    with pytest.raises(Error, match="BUSYKEY"):
        source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert source.call("INCR", "b") == 2
    assert target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 1


def test_a_source_that_confirms_nothing_sends_no_key(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    open_slot(source, target)
    cluster.replicas_of("b")[0].pause()
    with pytest.raises(Error, match=r"TRYAGAIN|UNCONFIRMED|NOREPLICAS"):
        source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0


def test_a_key_has_not_left_until_its_deletion_is_confirmed(cluster: Cluster) -> None:
    """A successor that still had it would delete the key on the target, or keep it after the move."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    open_slot(source, target)
    source.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source.call("EXPIRE", "b", 100)
    source.call("DEBUG", "CLOCK-OFFSET", 200_000)
    source.call("CLIENT", "PAUSE", 600_000, "WRITE")
    assert source.call("GET", "b") is None  # no ASK
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    wait_until(lambda: b"confirmation_state:ok" not in source.call("INFO", "replication"))
    source.call("REPLCONF", "GRACE-PERIOD", 0)  # no key expires while writes wait for the replica
    source.call("CLIENT", "UNPAUSE")
    with suppress(Error):
        source.call("GET", "b")
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1)
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 60_000)
    with Connection(source.port, None, {}, TIMEOUT_S) as tool:
        tool.send(("CLUSTER", "GETKEYSINSLOT", SLOT, 1))
        replica.call("DEBUG", "FAULT", "HEAL")
        assert tool.replies() == [b"*0\r\n"]
    assert replica.call("DBSIZE") == 0


@pytest.mark.parametrize(
    "requests",
    slow_after(
        2,
        [
            [("FLUSHALL",)],
            [("EVAL", "return redis.call('DEL', 'b')", 1, "{b}other")],
            [("MULTI",), ("GET", "f"), ("FLUSHALL",), ("EXEC",)],
            [("SELECT", 1), ("MULTI",), ("SELECT", 0), ("DEL", "b"), ("EXEC",)],
            [("SELECT", 1), ("EVAL", "redis.call('SELECT', 0) return redis.call('DEL', 'b')", 1, "b")],
        ],
    ),
    ids=["flush", "script", "transaction", "transaction with SELECT", "script with SELECT"],
)
def test_a_key_in_flight_is_not_deleted(cluster: Cluster, free_port, requests) -> None:
    """A successor would not know of its copy on the target."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    source.call("SET", "{b}other", 1)
    source.call("COPY", "b", "b", "DB", 1)
    open_slot(source, target)
    with (
        late_link(port := free_port(), target) as (is_held, deliver),
        Connection(source.port, None, {}, TIMEOUT_S) as mover,
        Connection(source.port, None, {}, TIMEOUT_S) as deleter,
    ):
        mover.send(("MIGRATE", "127.0.0.1", port, "b", 0, 60_000))
        assert is_held.wait(TIMEOUT_S)
        deliver()
        deleter.send(*requests)
        last = b"cmd=" + requests[-1][0].lower().encode()
        wait_until(lambda: last in source.call("CLIENT", "LIST"))
        source.call("SET", "f", 1)
        is_deleted = not source.call("KEYS", "b")
        source.kill()
        wait_until(lambda: replica.call("ROLE")[0] == b"master")
        source.restart()
        eventually(lambda: follow(replica, target, "SET", "{b}other", 2))
        assert follow(replica, target, "GET", "b") == (None if is_deleted else b"1")


@pytest.mark.slow
def test_a_restricted_masteruser_removes_copies(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    rules = "on >secret ~* +psync +replconf +ping +select +asking +del"
    for node in cluster.nodes:
        node.call("ACL", "SETUSER", "nodes", *rules.split())
    replica.call("CONFIG", "SET", "masteruser", "nodes", "masterauth", "secret")
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000, "COPY")
    cluster.failover(replica)
    assert eventually(lambda: replica.call("INCR", "b")) == 2
    assert target.call("DBSIZE") == 0
