"""Sessions during which nodes fail and slots move."""

import pytest

from shoal.testing import Cluster
from waiting import TIMEOUT_S, wait_until


def test_a_session_survives_a_failover(piped, shoal_cluster):
    url, primary = shoal_cluster.url, shoal_cluster.primary_of("1")  # it has database 1
    session, transaction, blocked = piped(url), piped(url), piped(url, "BLPOP", "1", "0")
    subscriber = piped(url, "SSUBSCRIBE", "1")
    assert subscriber.read()[0] == "ssubscribe"
    assert session("HELLO 3; SELECT 1; HSET h f 1; WAIT 1 0")[2:] == [1, 1]
    assert transaction("MULTI; INCR 1") == ["OK", "QUEUED"]
    wait_until(lambda: b"blocked_clients:1" in primary.call("INFO"))
    primary.kill()

    assert session("HINCRBY h f 1; HGETALL h") == [2, {"f": "2"}]
    assert blocked.read() == "-UNCONFIRMED"
    assert transaction("INCR 1; EXEC") == ["-UNREACHABLE", "-stopped"]
    assert blocked.process.wait(TIMEOUT_S) == transaction.process.wait(TIMEOUT_S) == 3
    assert subscriber.read()[0] == "ssubscribe"
    assert session("SELECT 0; DBSIZE; SPUBLISH 1 hi") == ["OK", 0, 1]
    assert subscriber.read() == ["smessage", "1", "hi"]
    assert b"messages may be missed" in subscriber.process.stderr.readline()


def test_a_transaction_waits_for_the_owner_of_its_keys(piped):
    config = {"cluster-replica-no-failover": "yes", "cluster-require-full-coverage": "no"}
    with Cluster(config=config) as cluster:
        session, [replica] = piped(cluster.primary_of("b").url), cluster.replicas_of("a")
        assert session("MULTI") == ["OK"]
        cluster.primary_of("a").kill()
        session.send("INCR a")
        assert b"retrying" in session.process.stderr.readline()
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        assert [session.read(), *session("EXEC")] == ["QUEUED", [1]]


def test_a_slot_moves_before_exec(piped, shoal_cluster):
    plain, watching = piped(shoal_cluster.url), piped(shoal_cluster.url)
    plain(";".join(f"SET k{number} v" for number in range(100)))
    [[cursor, _]] = plain("SCAN 0")
    plain("MULTI; INCR a; INCR a")
    watching("WATCH a; MULTI; INCR a")
    shoal_cluster.reshard([shoal_cluster.slot_of("a")], to=shoal_cluster.primary_of("b"))
    assert watching("EXEC; GET a") == ["-CROSSSLOT", None]
    assert plain(f"EXEC; SCAN {cursor}") == [[1, 2], "-ERR"]


def test_wait_ignores_a_witness_and_recovers_from_a_failover(piped):
    with Cluster(shards=1, replicas=1, witness=True) as cluster:
        session = piped(cluster.url)
        assert session("FLUSHALL; WAIT 1 0") == ["OK", 1]
        cluster.failover(cluster.primary_of("a"))
        session("SET a 1; WAIT 1 0")  # the former primary can no longer confirm its writes
        assert session("SET a 2; WAIT 1 0") == ["OK", 1]


def test_pipelined_writes_are_not_sent_again(piped, shoal_node):
    session = piped(shoal_node.url)
    assert session("INCR n") == [1]
    shoal_node.call("CLIENT", "PAUSE", 600_000, "WRITE")
    session.send("INCR n\nINCR n")
    wait_until(lambda: b"blocked_clients:1" in shoal_node.call("INFO"))
    shoal_node.call("CLIENT", "KILL", "TYPE", "normal")
    shoal_node.call("CLIENT", "UNPAUSE")
    assert [session.read(), session.read()] == ["-UNCONFIRMED"] * 2
    assert session.process.wait(TIMEOUT_S) == 3
    assert shoal_node.call("GET", "n") == b"1"


def test_no_shard_is_flushed_while_one_is_down(shell, shoal_cluster):
    shell.replies(shoal_cluster.url, "SET b 1")
    survivor = shoal_cluster.primary_of("b")
    for node in (*shoal_cluster.replicas_of("a"), shoal_cluster.primary_of("a")):
        node.kill()
    assert shell.replies(survivor.url, "FLUSHALL", "--timeout", "0.1", status=3)[0] == "-UNREACHABLE"
    assert survivor.call("DBSIZE") == 1


@pytest.mark.extended
def test_a_read_leaves_a_hanging_primary(piped, shoal_cluster):
    session = piped(shoal_cluster.url)
    assert session("SET a 1; WAIT 1 0") == ["OK", 1]
    shoal_cluster.primary_of("a").pause()
    assert session("GET a") == ["1"]


def test_sentinels_lead_to_the_new_primary(piped, shoal_sentinel):
    session = piped(shoal_sentinel.sentinels[0].url, "--sentinel", "--db", "3")
    assert session("INCR n; WAIT 1 0") == [1, 1]
    shoal_sentinel.primary.kill()
    shoal_sentinel.settle()
    assert session("INCR n") == [2]
