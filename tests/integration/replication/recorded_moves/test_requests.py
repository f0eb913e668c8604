"""What clients see while the keys of a slot are on two shards."""

import pytest

from durable_moves import SLOT, eventually, export, follow, move_key, open_slot, set_voters
from seeded import slow_after
from shoal.testing import Cluster, Error
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection, parsed


@pytest.mark.slow
@pytest.mark.parametrize("cluster", [{"rename-command": "HELLO secret"}], indirect=True, ids=["HELLO"])
def test_keys_move_if_a_command_has_another_name(cluster: Cluster) -> None:
    move_key(cluster.primary_of("b"), cluster.primary_of("a"))


def test_a_targets_replica_serves_asking_only_after_readonly(cluster: Cluster) -> None:
    """A client that follows ASK does not know that the target has been replaced meanwhile."""
    (replica,) = cluster.replicas_of("a")
    move_key(cluster.primary_of("b"), cluster.primary_of("a"))
    with Connection(replica.port, None, {}, TIMEOUT_S) as connection:
        assert connection.exchange(("ASKING",), ("GET", "b"))[-1].startswith(b"-MOVED ")
        assert parsed(connection.exchange(("READONLY",), ("ASKING",), ("GET", "b"))[-1]) == b"2"


@pytest.mark.parametrize("is_atomic", slow_after(1, [False, True]), ids=["key by key", "atomic"])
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


def test_a_script_on_the_target_uses_only_the_keys_that_ask_was_for(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    assert follow(source, target, "EVAL", "return redis.call('INCR', KEYS[1])", 1, "{b}new") == 1
    with Connection(target.port, None, {}, TIMEOUT_S) as connection:
        _, reply = connection.exchange(("ASKING",), ("EVAL", "return redis.call('GET', 'b')", 1, "{b}new"))
    assert reply.startswith(b"-ERR Script attempted to access a non local key")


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


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_script_may_delete_and_rebuild_its_key_in_an_open_slot(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    script = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], 'new')"
    assert source.call("EVAL", script, 1, "b") == 1


@pytest.mark.slow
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


@pytest.mark.slow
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
