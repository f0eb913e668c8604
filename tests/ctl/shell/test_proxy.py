"""Requests across slots run on the proxy port. The keys a and b are on two shards, b and f on one."""

import socket

import pytest

from ctl.shell.execute.proxy import ProxyPort
from ctl.snapshot import Address
from gossip.slots import key_slot
from shoal.testing import Cluster

pytestmark = pytest.mark.costly

TRANSACTION = "MULTI; INCR a; INCR b; EXEC"
IMPORTS = "MULTI; HIMPORT SET {a}h s 1; HIMPORT SET {b}h s 2; EXEC; HGETALL {a}h; HIMPORT SET {b}h s 3"


@pytest.fixture(scope="module")
def started():
    config = {"cluster-node-timeout": 60_000, "cluster-proxy-timeout": 600_000}
    config["cluster-unsharded-databases"] = "no"
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as cluster:
        yield cluster


@pytest.fixture
def url(started):
    for node in started.nodes:
        node.call("FLUSHALL")
    return started.url


@pytest.mark.parametrize(
    ("script", "status"),
    [
        (TRANSACTION, 0),
        ("SET b 1; MULTI; INCR b; INCR f; EXEC; WAIT 0 0", 0),
        ("MULTI; PING; MSET a 1 b 2; MGET a b; DEL a f; EXEC", 0),
        ("MULTI; INCR a; INCR b; DISCARD", 0),
        ("MULTI; INCR a; INCR b; NONSENSE; EXEC", 1),
        (f"WATCH a; {TRANSACTION}", 0),
        (f"WATCH a b; MGET a b; {TRANSACTION}", 0),
        (f"WATCH a; INCR a; {TRANSACTION}", 1),
        (f"WATCH a; INCR a; WATCH b; {TRANSACTION}", 1),
        (f"WATCH b; WATCH f; INCR f; {TRANSACTION}", 1),
        (f"WATCH a b; MSET x 1 y 1; INCR b; {TRANSACTION}", 1),
        (f"WATCH a; UNWATCH; INCR a; {TRANSACTION}", 0),
        (f"WATCH a; MULTI; INCR a; CLIENT SETNAME me; EXEC; {TRANSACTION}", 0),
        (f"MGET a b; SELECT 1; {TRANSACTION}; GET a; SELECT 0", 0),
        (f"HIMPORT PREPARE s x; {IMPORTS}; HIMPORT PREPARE s y; {IMPORTS}", 0),
        (f"WATCH h; HIMPORT PREPARE s x; {IMPORTS}; HIMPORT DISCARD s; HIMPORT DISCARD s; {IMPORTS}", 1),
        (f"HIMPORT PREPARE s x; HIMPORT PREPARE t y; {IMPORTS}; HIMPORT DISCARDALL; {IMPORTS}", 1),
        ("MULTI; HIMPORT PREPARE s x; EXEC; HIMPORT SET {a}h s 1; HIMPORT SET {b}h s 2", 0),
        ("JSON.SET x $ 1; JSON.SET z $ 2; JSON.MGET x z $", 0),
    ],
)
def test_the_replies_are_those_of_one_server(shell, url, shoal_node, script, status):
    script += "; GET a; GET b; MGET a b f"
    assert shell.replies(url, script, status=status) == shell.replies(shoal_node.url, script, status=status)


def test_settings_carry_over(shell, url):
    shell.replies(url, "ACL SETUSER app on >pw ~a ~b +@all; HSET a f v")
    script = "READONLY; HELLO 3 AUTH app pw; WATCH a; MULTI; HGETALL a; INCR b; EXEC"
    replies = shell.replies(url, f"{script}; MULTI; DEL a; DEL b; DEL c; EXEC", status=1)
    assert replies[6:] == [[{"f": "v"}, 1], "OK", "QUEUED", "QUEUED", "-NOPERM", "-EXECABORT"]


def test_fieldsets_outlast_their_connections(piped, url, started):
    ask = piped(url)
    assert ask("HIMPORT PREPARE s x") == ["OK"]
    for node in started.nodes:
        node.call("CLIENT", "KILL", "TYPE", "normal")
    assert ask("HIMPORT SET a s 1;HIMPORT SET b s 2;HGETALL b") == ["OK", "OK", ["x", "2"]]


def test_a_node_that_refuses_a_fieldset_serves_on_without_its_former_fields(piped, url, started):
    ask = piped(url)
    assert ask("HIMPORT PREPARE s x;HIMPORT SET a s 1;HIMPORT SET b s 1;HIMPORT PREPARE s y") == ["OK"] * 4
    for node in started.nodes:
        node.call("ACL", "SETUSER", "default", "-himport|prepare")
    try:
        assert ask("HIMPORT SET a s 2;HIMPORT SET b s 2").count("OK") == 1
        assert sorted(ask("HGETALL a;HGETALL b")) == [["x", "1"], ["y", "2"]]
    finally:
        for node in started.nodes:
            node.call("ACL", "SETUSER", "default", "+@all")


def test_a_proxy_port_among_the_seeds_does_not_pass_for_a_node(shell, url, started):
    shell.replies(url, "SET a 1; SET b 2")
    proxy, node = f"127.0.0.1:{started.proxy_port}", started.nodes[0].address
    for seeds in (f"{proxy},{node}", f"{node},{proxy}"):
        assert "no node" in shell(seeds, "--node", proxy, "FLUSHALL", status=2).stderr
    assert shell.replies(url, "DBSIZE") == [2]


def test_keys_of_a_half_moved_slot_are_read_one_by_one(shell):
    with Cluster(shards=2, replicas=0, proxy=True, config={"cluster-proxy-timeout": 100}) as cluster:
        shell.replies(cluster.url, "SET a 1; SET b 2")
        source, target = map(cluster.primary_of, "ab")
        target.call("CLUSTER", "SETSLOT", key_slot(b"a"), "IMPORTING", source.call("CLUSTER", "MYID"))
        source.call("CLUSTER", "SETSLOT", key_slot(b"a"), "MIGRATING", target.call("CLUSTER", "MYID"))
        result = shell(cluster.url, "--timeout", "1h", "MGET", "a", "{a}missing", "b")
        assert (result.stdout, "not atomic" in result.stderr) == ("1\n\n2\n", True)


def test_a_shard_that_refuses_its_part_stops_all_of_mset(shell, url, started):
    started.primary_of("b").call("CONFIG", "SET", "min-replicas-to-write", 1)
    try:
        assert shell.replies(url, "MSET a 1 b 2; DBSIZE", status=1) == ["-NOREPLICAS", 0]
    finally:
        started.primary_of("b").call("CONFIG", "SET", "min-replicas-to-write", 0)


def test_a_refusal_says_what_to_do(shell, url):
    script = f"ACL SETUSER plain on >pw ~* +@all -info; AUTH plain pw;{TRANSACTION}"
    assert "--addr" in shell(url, typed=script.replace(";", "\n"), status=1).stderr
    assert shell.replies(url, "DBSIZE") == [0]


def test_a_watch_that_the_port_has_missed_is_not_dropped(shell, url, monkeypatch):
    """The first WATCH finds the port's transactions off."""
    answers = iter([False] * 2)
    monkeypatch.setattr("ctl.shell.execute.proxy.has_transactions", lambda _: next(answers, True))
    script = f"WATCH a; INCR a; {TRANSACTION}; {TRANSACTION}"
    assert shell.replies(url, script, status=1)[5::4] == ["-EXECABORT", [2, 1]]


@pytest.mark.slow
def test_another_cluster_on_the_port_gets_nothing(shell, url, shoal_cluster, monkeypatch):
    monkeypatch.setattr(ProxyPort, "_address", lambda _: Address("127.0.0.1", shoal_cluster.proxy_port))
    assert "another node answers" in shell(url, typed=TRANSACTION.replace(";", "\n"), status=1).stderr
    assert shell.replies(url, "WATCH a; MULTI; INCR a; EXEC")[-1] == [1]
    assert "not atomic" in shell(url, "MSET", "a", "1", "b", "2").stderr
    assert [shell.replies(each, "DBSIZE") for each in (url, shoal_cluster.url)] == [[2], [0]]


def test_a_script_stops_if_the_port_does_not_answer(shell, url, monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setattr(ProxyPort, "_address", lambda _: Address(*closed.getsockname()))
        script = f"{TRANSACTION}; SET after 1".replace(";", "\n")
        assert "UNREACHABLE the proxy port" in shell(url, typed=script, status=3).stderr
        assert shell.replies(url, "DBSIZE") == [0]
        assert "not atomic" in shell(url, "MSET", "a", "1", "b", "2").stderr


def test_a_user_who_cannot_find_the_port_is_warned(shell, url):
    script = "ACL SETUSER safe on >pw ~* +@all -@dangerous\nAUTH safe pw\nMSET a 1 b 2"
    assert "MSET is not atomic" in shell(url, typed=script).stderr
