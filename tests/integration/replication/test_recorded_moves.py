"""Slots move between shards with records, on real processes, and either end fails in the last step."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from select import select
from shutil import copytree, rmtree
from socket import create_connection, create_server
from threading import Event, Thread
from time import monotonic

import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection, parsed

pytestmark = pytest.mark.extended

SLOT = key_slot(b"b")
CONFIG = {
    "appendonly": "yes",
    "appendfsync": "always",
    "min-replicas-to-acknowledge": 1,
    "cluster-node-timeout": 60_000,
    "cluster-databases": 2,
    "enable-debug-command": "yes",
}
eventually = partial(wait_until, not_yet=Error)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(shards=2, replicas=1, voters=True, config=CONFIG) as cluster:
        nodes = cluster.nodes
        eventually(lambda: all(b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO") for node in nodes))
        assert cluster.primary_of("b").call("INCR", "b") == 1
        yield cluster


def record_of(node: Server) -> str:
    lines = (node.directory / "nodes.conf").read_text().splitlines()
    return next(line for line in lines if line.startswith("vars shoal-record "))


def set_voters(cluster: Cluster, voters: list[Server]) -> None:
    ids = sorted(node.node_id.encode() for node in voters)
    if (now := voters[0].call("CLUSTER", "VOTERS"))[3] != ids:
        voters[0].call("CLUSTER", "VOTERS", "SET", now[1], *ids)
    wait_until(lambda: all(node.call("CLUSTER", "VOTERS")[3::2] == [ids, None] for node in cluster.nodes))


def export(source: Server, target: Server) -> None:
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)


def wait_for_sole_copy(cluster: Cluster, shard: list[Server], value: int) -> None:
    def holders() -> set[Server]:
        return {node for node in cluster.nodes if node.call("CLUSTER", "COUNTKEYSINSLOT", SLOT)}

    eventually(lambda: holders() == set(shard), "only this shard has the key")
    assert eventually(lambda: cluster.primary_of("b").call("GET", "b")) == b"%d" % value


def test_a_slot_moves_back_and_forth_in_all_three_ways(cluster: Cluster) -> None:
    one, other = cluster.primary_of("b"), cluster.primary_of("a")
    replicas = cluster.replicas_of("a")
    export(one, other)
    wait_for_sole_copy(cluster, [other, *replicas], 1)
    assert f";{SLOT}" in record_of(one)
    one.call("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
    eventually(lambda: one.call("GET", "b") and not other.call("DBSIZE"))
    assert f";{SLOT}" in record_of(other)
    assert one.call("INCR", "b") == 2
    other.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", one.node_id)
    one.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", other.node_id)
    one.call("MIGRATE", other.host, other.port, "b", 0, 60_000)
    for node in (other, one):
        node.call("CLUSTER", "SETSLOT", SLOT, "NODE", other.node_id)
    wait_for_sole_copy(cluster, [other, *replicas], 2)
    assert ";" not in record_of(other)


@pytest.mark.parametrize("state", ["expected", "given"])
def test_successors_finish_or_abandon_a_move(cluster: Cluster, state: str) -> None:
    """Both primaries die. The source cannot record GIVEN for as long as it is cut off from the voters."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (source_replica,), (target_replica,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source_replica, target_replica, source])
    source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    export(source, target)
    wait_until(lambda: b"waiting-to-pause" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
    source.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source_replica.node_id, target_replica.node_id)
    source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
    wait_until(lambda: target_replica.call("DBSIZE") and ":expected:" in record_of(target))
    if state == "given":
        wait_until(lambda: "Giving slots" in source.log)
        target.pause()
        source.call("DEBUG", "FAULT", "HEAL")
        wait_until(lambda: ":given:" in record_of(source))
    for node in (source, target):
        node.kill()
    shard = [target_replica, target] if state == "given" else [source_replica, source]
    assert eventually(lambda: shard[0].call("GET", "b")) == b"1"
    for node in (source, target):
        node.restart()
    wait_for_sole_copy(cluster, shard, 1)


def open_slot(source: Server, target: Server) -> None:
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id)


def test_replicas_that_join_during_a_move_by_keys_continue_it(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    successors = [cluster.join(cluster.start_node(), replica_of=node) for node in (source, target)]
    for node in successors:
        eventually(lambda node=node: b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO"))
        cluster.failover(node)
    assert b"[%d-<-" % SLOT in successors[1].call("CLUSTER", "NODES")
    with pytest.raises(Error, match=f"ASK {SLOT} "):
        successors[0].call("INCR", "b")


def test_ask_waits_until_every_successor_knows_that_the_slot_is_open(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 1_000)
    replica.pause()
    with pytest.raises(Error, match="TRYAGAIN"):
        open_slot(source, target)
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("GET", "{b}new")
    replica.resume()
    assert eventually(lambda: follow(source, target, "INCR", "{b}new")) == 1


def test_a_replaced_primary_follows_a_successor_that_has_given_all_slots_away(cluster: Cluster) -> None:
    old, target = cluster.primary_of("b"), cluster.primary_of("a")
    others = [*cluster.replicas_of("b"), cluster.join(cluster.start_node(), replica_of=old)]
    set_voters(cluster, [others[0], target, *cluster.replicas_of("a")])
    eventually(lambda: b"shard_is_in_sync:1" in others[1].call("CLUSTER", "INFO"))
    old.kill()
    eventually(lambda: cluster.primary_of("b").call("INCR", "b"))
    cluster.primary_of("b").call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8191, "NODE", target.node_id)
    follower = [b"slave", target.host.encode(), target.port]
    eventually(lambda: all(node.call("ROLE")[:3] == follower for node in others))
    old.restart()
    eventually(lambda: old.call("ROLE")[:3] == follower)


def follow(node: Server, target: Server, *request: object) -> object:
    """The reply of a slot's source, or that of its target after ASK."""
    try:
        return node.call(*request)
    except Error as error:
        if not str(error).startswith("ASK "):
            raise
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        return parsed(connection.exchange(("ASKING",), request)[-1])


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


@pytest.mark.parametrize("is_late", [False, True], ids=["arrived", "under way"])
@pytest.mark.parametrize("event", ["timeout", "failover", "restart"])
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


def move_key(source: Server, target: Server) -> None:
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert follow(source, target, "INCR", "b") == 2


def test_a_targets_replica_serves_asking_only_after_readonly(cluster: Cluster) -> None:
    """A client that follows ASK does not know that the target has been replaced meanwhile."""
    (replica,) = cluster.replicas_of("a")
    move_key(cluster.primary_of("b"), cluster.primary_of("a"))
    with Connection(replica.port, None, {}, TIMEOUT_S) as connection:
        assert connection.exchange(("ASKING",), ("GET", "b"))[-1].startswith(b"-MOVED ")
        assert parsed(connection.exchange(("READONLY",), ("ASKING",), ("GET", "b"))[-1]) == b"2"


@pytest.mark.parametrize("is_atomic", [False, True], ids=["key by key", "atomic"])
def test_a_watched_key_that_is_created_on_the_target_fails_exec(cluster: Cluster, is_atomic: bool) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    with Connection(source.port, None, {}, TIMEOUT_S) as watcher:
        watcher.exchange(("WATCH", "{b}lock"))
        if is_atomic:
            export(source, target)
            eventually(lambda: target.call("SET", "{b}lock", 1))
        else:
            open_slot(source, target)
            follow(source, target, "SET", "{b}lock", 1)
        key = "f" if is_atomic else "b"  # one that the source still serves
        assert parsed(watcher.exchange(("MULTI",), ("INCR", key), ("EXEC",))[-1]) is None


def test_a_snapshot_tells_a_replica_that_a_slot_was_closed(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    open_slot(source, target)
    source.call("INCR", "b")
    replica.kill()
    for node in (source, target):
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    replica.restart()
    eventually(lambda: source.call("INCR", "b"))
    cluster.failover(replica)
    assert eventually(lambda: [replica.call("GET", "{b}missing")]) == [None]


def test_a_replica_that_does_not_know_the_target_confirms_no_move(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    others = [source, target, *cluster.replicas_of("a")]
    set_voters(cluster, [source, replica, others[-1]])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *(node.node_id for node in others))  # only its bus
    replica.call("CLUSTER", "FORGET", target.node_id)
    with pytest.raises(Error, match="TRYAGAIN"):
        open_slot(source, target)
    wait_until(lambda: "SETSLOT in the snapshot" in replica.log)
    with pytest.raises(Error, match=r"TRYAGAIN|UNCONFIRMED|NOREPLICAS"):
        source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0


def test_a_replica_that_has_missed_the_targets_failover_opens_the_slot(cluster: Cluster) -> None:
    source, old = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,), (target,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source, old, target])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, old.node_id, target.node_id)
    target.call("CLUSTER", "FAILOVER")
    eventually(lambda: target.call("SET", "a", 1))
    eventually(lambda: source.call("CLUSTER", "REPLICAS", target.node_id))
    move_key(source, target)
    replica.call("DEBUG", "FAULT", "HEAL")
    cluster.failover(replica)
    assert eventually(lambda: [follow(replica, target, "GET", "b")]) == [b"2"]


def test_a_demoted_source_that_wins_again_still_redirects(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    move_key(source, target)
    source.call("DEBUG", "FAULT", "CUT-OFF", 600_000, replica.address)  # it gets no stream
    replica.call("CLUSTER", "FAILOVER")
    wait_until(lambda: source.call("ROLE")[0] == b"slave")
    replica.kill()
    wait_until(lambda: source.call("ROLE")[0] == b"master")
    replica.restart()
    assert eventually(lambda: [follow(source, target, "GET", "b")]) == [b"2"]


def own_line(node: Server) -> bytes:
    return next(line for line in node.call("CLUSTER", "NODES").splitlines() if b"myself" in line)


def test_a_target_without_slots_fails_over_with_its_first_keys(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.join(cluster.start_node())
    replica = cluster.join(cluster.start_node(), replica_of=target)
    eventually(lambda: b"shard_is_in_sync:1" in replica.call("CLUSTER", "INFO"))
    move_key(source, target)
    target.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    for node in (source, *cluster.replicas_of("b")):
        wait_until(lambda node=node: replica.node_id.encode() in own_line(node))
        node.call("CLUSTER", "FORGET", target.node_id)
    assert eventually(lambda: [follow(source, replica, "GET", "b")]) == [b"2"]


@pytest.mark.parametrize("way", ["in a transaction", "beside an old server", "closed too late"])
def test_a_successor_knows_each_slot_for_which_ask_was_sent(cluster: Cluster, way: str) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    with Connection(source.port, None, {}, TIMEOUT_S) as connection:
        if way == "in a transaction":
            target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
            connection.exchange(
                ("MULTI",), ("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id), ("EXEC",)
            )
        elif way == "beside an old server":
            connection.send(("SYNC",))
            wait_until(lambda: source.call("INFO", "replication").count(b"state=online") == 2)
            open_slot(source, target)
        else:
            open_slot(source, target)
            replica.pause()
            with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
                source.call("CLUSTER", "SETSLOT", SLOT, "STABLE", "TIMEOUT", 1)
            replica.resume()
    eventually(lambda: follow(source, target, "SET", "{b}new", 1))
    source.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    source.restart()
    assert eventually(lambda: [follow(replica, target, "GET", "{b}new")]) == [b"1"]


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
    [
        [("FLUSHALL",)],
        [("MULTI",), ("GET", "f"), ("FLUSHALL",), ("EXEC",)],
        [("EVAL", "return redis.call('DEL', 'b')", 1, "{b}other")],
        [("SELECT", 1), ("MULTI",), ("SELECT", 0), ("DEL", "b"), ("EXEC",)],
        [("SELECT", 1), ("EVAL", "redis.call('SELECT', 0) return redis.call('DEL', 'b')", 1, "b")],
    ],
    ids=["flush", "transaction", "script", "transaction with SELECT", "script with SELECT"],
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


def test_a_script_on_the_target_uses_only_the_keys_that_ask_was_for(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    assert follow(source, target, "EVAL", "return redis.call('INCR', KEYS[1])", 1, "{b}new") == 1
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        _, reply = connection.exchange(("ASKING",), ("EVAL", "return redis.call('GET', 'b')", 1, "{b}new"))
    assert reply.startswith(b"-ERR Script attempted to access a non local key")


def test_a_slot_stays_open_when_its_target_is_forgotten_before_a_failover(cluster: Cluster) -> None:
    source, old = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,), (target,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source, replica, target])
    move_key(source, old)
    target.pause()
    old.kill()
    source.call("CLUSTER", "FORGET", old.node_id)
    target.resume()
    assert eventually(lambda: [follow(source, target, "GET", "b")]) == [b"2"]


def test_an_open_slot_is_synced_before_a_write_depends_on_it(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    for node in (target, replica):
        node.call("CONFIG", "SET", "appendfsync", "no", "min-replicas-acknowledge-timeout", 60_000)
    for slot, node in enumerate((target, replica)):
        target.call("SET", "a", 1)
        node.call("DEBUG", "FAULT", "SLOW-SYNC", 150, 600_000)
        started_s = monotonic()
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        target.call("SET", "a", 1)
        assert monotonic() - started_s >= 0.15
        node.call("DEBUG", "FAULT", "HEAL")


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


def test_a_replica_syncs_an_open_slot_that_arrives_with_a_write(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    for node in (target, replica):
        node.call("CONFIG", "SET", "appendfsync", "no", "min-replicas-acknowledge-timeout", 60_000)
    replica.call("DEBUG", "FAULT", "SLOW-SYNC", 300, 600_000)
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        for slot in range(4):
            for _ in range(3):  # until the replica has nothing else to do
                connection.call("SET", "a", 1)
            started_s = monotonic()
            connection.ask([("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id), ("SET", "a", 1)])
            assert monotonic() - started_s >= 0.3


def test_a_slot_is_reported_open_only_once_every_successor_knows(cluster: Cluster) -> None:
    """Otherwise a tool would go on to move the keys of a slot that a successor serves as usual."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    cluster.partition(source)
    for _ in ("opened", "unchanged"):
        with pytest.raises(Error, match="TRYAGAIN"):
            open_slot(source, target)
    cluster.replicas_of("b")[0].pause()
    source.kill()
    source.restart()
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("CLUSTER", "SETSLOT", SLOT + 1, "MIGRATING", target.node_id)


def test_a_replaced_source_does_not_report_its_slot_empty(cluster: Cluster) -> None:
    """A tool would give the slot to the target, while the successor has its last key."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    open_slot(source, target)
    source.call("EXPIRE", "b", 100)
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    source.call("DEBUG", "CLOCK-OFFSET", 200_000)
    wait_until(lambda: not source.call("CLUSTER", "COUNTKEYSINSLOT", SLOT))
    source.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    for node in (replica, target, *cluster.replicas_of("a")):
        node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.node_id)
    source.restart()
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1)
    assert replica.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1) == [b"b"]


def test_requests_that_depend_on_keys_which_may_leave_are_refused(cluster: Cluster) -> None:
    """SORT reads keys that it does not name. WATCH does not see the removal of a key that has expired."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    source.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source.call("SET", "{b}lock", 1, "EX", 100)
    source.call("SET", "{b}weight:1", 5)
    source.call("RPUSH", "{b}old", 1)
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "{b}weight:1", 0, 60_000)
    source.call("DEBUG", "CLOCK-OFFSET", 200_000)
    follow(source, target, "RPUSH", "{b}new", 1)
    assert follow(source, target, "SORT", "{b}old", "GET", "#") == [b"1"]
    sort = ("SORT_RO", "{b}old", "GET", "{b}weight:*")
    with (
        Connection(source.port, None, {}, TIMEOUT_S) as here,
        Connection(target.port, None, {}, TIMEOUT_S) as there,
    ):
        replies = [
            here.exchange(sort),
            here.exchange(("MULTI",), sort, ("EXEC",))[:-1],
            there.exchange(("ASKING",), ("SORT", "{b}new", "BY", "{b}size:*", "STORE", "{b}new")),
            here.exchange(("WATCH", "{b}lock")),
        ]
    assert [each[-1][:9] for each in replies] == [b"-TRYAGAIN"] * 4


def test_a_watch_on_the_target_ends_with_an_abandoned_move(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    with Connection(target.port, None, {}, TIMEOUT_S) as watcher:
        watcher.ask([("ASKING",), ("WATCH", "{b}lock")])
        for node in (target, source):
            node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
        source.call("SET", "{b}lock", 1)
        assert watcher.ask([("MULTI",), ("INCR", "a"), ("EXEC",)])[-1] is None


def test_a_key_that_moves_does_not_look_deleted_to_its_readers(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    for key in ("{b}stays", "{b}leaves"):
        source.call("XGROUP", "CREATE", key, "group", "$", "MKSTREAM")
    open_slot(source, target)
    with Connection(source.port, None, {}, TIMEOUT_S) as reader:
        streams = ("STREAMS", "{b}stays", "{b}leaves", ">", ">")
        reader.send(("XREADGROUP", "GROUP", "group", "consumer", "BLOCK", 0, *streams))
        wait_until(lambda: b"blocked_clients:1" in source.call("INFO", "clients"))
        source.call("MIGRATE", target.host, target.port, "{b}leaves", 0, 60_000)
        assert reader.replies()[0].startswith(b"-TRYAGAIN")


def test_a_script_may_delete_and_rebuild_its_key_in_an_open_slot(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    script = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], 'new')"
    assert source.call("EVAL", script, 1, "b") == 1


def test_a_target_that_may_be_replaced_does_not_report_the_slot_taken(cluster: Cluster) -> None:
    """A tool would tell the source to give the slot to a node that is out of the cluster."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    move_key(source, target)
    target.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    cluster.partition(target)
    with pytest.raises(Error, match="TRYAGAIN"):
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id)


def test_a_replica_that_comes_online_during_the_last_step_reopens_no_slot(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    move_key(source, target)
    replica.pause()
    with (
        Connection(target.port, None, {}, TIMEOUT_S) as tool,
        Connection(target.port, None, {}, TIMEOUT_S) as newcomer,
    ):
        tool.send(("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id, "TIMEOUT", 60_000))
        wait_until(lambda: b"blocked_clients:1" in target.call("INFO", "clients"))
        newcomer.send(("SYNC",))
        wait_until(lambda: target.call("INFO", "replication").count(b"state=online") == 2)
        replica.resume()
        assert tool.replies() == [b"+OK\r\n"]
    eventually(lambda: target.call("SET", "a", 1))
    assert b"[" not in own_line(replica)


def test_a_target_and_its_replica_agree_after_the_last_step_has_timed_out(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    move_key(source, target)
    replica.pause()
    with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id, "TIMEOUT", 1)
    replica.resume()
    eventually(lambda: target.call("SET", "a", 1))
    assert (b"[" in own_line(replica)) == (b"[" in own_line(target))


def draft_of_nodes_conf(node: Server) -> Path:
    return node.directory / f"nodes.conf.{node.pid}.tmp"


def test_a_replica_that_cannot_save_an_open_slot_confirms_nothing(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    source.call("INCR", "f")
    draft_of_nodes_conf(replica).mkdir()
    with Connection(source.port, None, {}, TIMEOUT_S) as connection:
        replies = connection.exchange(
            ("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id), ("INCR", "f")
        )
    assert [reply.split()[0] for reply in replies] == [b"-TRYAGAIN", b"-UNCONFIRMED"]
    assert "cannot persist its cluster state" in replica.log


def test_no_position_on_disk_is_past_a_slot_that_is_not_saved(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    for node, action, peer, request in (
        (source, "MIGRATING", target, ("SET", "f", "later")),
        (target, "IMPORTING", source, ("SAVE",)),
    ):
        node.call("CONFIG", "SET", "appendfsync", "no")
        node.call("DEBUG", "FAULT", "SLOW-SYNC", 60_000, 600_000)
        with Connection(node.port, None, {}, TIMEOUT_S) as connection:
            connection.send(("CLUSTER", "SETSLOT", SLOT, action, peer.node_id), request)
            wait_until(draft_of_nodes_conf(node).exists)
            node.kill()
        assert not any(b"later" in file.read_bytes() for file in node.directory.rglob("*.aof"))
        assert not (node.directory / "dump.rdb").exists()


@pytest.mark.parametrize("first", ["{b}raw", "{b}sum"])
def test_a_compaction_rule_skips_no_bucket_while_its_keys_move(cluster: Cluster, first: str) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    for key in ("{b}raw", "{b}sum"):
        source.call("TS.CREATE", key)
    source.call("TS.CREATERULE", "{b}raw", "{b}sum", "AGGREGATION", "sum", 10)
    open_slot(source, target)
    source.call("TS.ADD", "{b}raw", 1, 5)
    source.call("MIGRATE", target.host, target.port, first, 0, 60_000)
    add = ("TS.ADD", "{b}raw", 11, 1)
    script = ("EVAL", "return redis.call('TS.ADD', KEYS[1], 11, 1)", 1, "{b}raw")
    for request in (add, script, ("TS.GET", "{b}sum", "LATEST")):
        try:
            reply = follow(source, target, *request)
        except Error as error:
            reply = error
        assert str(reply).startswith("TRYAGAIN")
    source.call("MIGRATE", target.host, target.port, "", 0, 60_000, "KEYS", "{b}raw", "{b}sum")
    follow(source, target, *add)
    assert follow(source, target, "TS.GET", "{b}sum")[0] == 0


@pytest.mark.parametrize("files", ["kept", "lost"])
def test_no_write_depends_on_a_slot_that_only_its_source_has_opened(cluster: Cluster, files: str) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    written = None
    with suppress(Error):
        open_slot(source, target)
    with suppress(Error):
        written = b"%d" % follow(source, target, "INCR", "{b}new")
    source.kill()
    if files == "lost":
        rmtree(source.directory / "appendonlydir")
    source.restart()
    replica.call("DEBUG", "FAULT", "HEAL")
    assert eventually(lambda: [follow(cluster.primary_of("b"), target, "GET", "{b}new")]) == [written]


def test_files_from_before_a_slot_was_opened_count_as_older(cluster: Cluster, tmp_path: Path) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    eventually(lambda: source.call("INCR", "b"))
    copytree(source.directory, tmp_path / "old")
    open_slot(source, target)
    assert follow(source, target, "INCR", "{b}new") == 1
    for node in (source, replica):
        node.kill()
    copytree(tmp_path / "old", source.directory, dirs_exist_ok=True)
    for node in (source, replica):
        node.restart()
    assert eventually(lambda: [follow(cluster.primary_of("b"), target, "GET", "{b}new")]) == [b"1"]


def test_a_successor_without_replicas_serves_reads_beside_an_open_slot(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    source.call("SET", "f", 1)
    move_key(source, target)
    source.kill()
    assert eventually(lambda: replica.call("GET", "f")) == b"1"
    with pytest.raises(Error, match="TRYAGAIN"):
        replica.call("GET", "b")
