"""Sessions during which nodes fail and slots move."""

import pytest
from redis import Redis, RedisError

from node.base.quoting import quote
from shoal.testing import Cluster, Node
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.costly


@pytest.mark.slow
def test_a_new_node_among_the_seeds_does_not_pass_for_the_cluster(shell, shoal_cluster):
    first, second = (shoal_cluster.start_node() for _ in range(2))
    member = shoal_cluster.primary_of("a")
    member.call("SET", "a", 1)
    assert shell.replies(f"{first.address},{second.address},{member.address}", "DBSIZE") == [1]
    assert shell.replies(f"{first.address},{second.address}", "DBSIZE") == [0]
    assert shell.replies(f"{first.address},{member.address}", "DBSIZE", "--node", first.address) == [0]
    second.kill()
    assert "not joined" in shell(f"{first.address},{second.address}", "FLUSHALL", status=3).stderr
    assert shell.replies(f"{first.address},{second.address}", "DBSIZE", "--node", first.address) == [0]


@pytest.mark.slow
def test_a_single_server_among_the_seeds_does_not_pass_for_the_cluster(shell, shoal_cluster):
    member = shoal_cluster.primary_of("a")
    member.call("SET", "a", 1)
    with Node() as single:
        seeds = f"{single.address},{member.address}"
        assert shell.replies(seeds, "DBSIZE") == [1]
        assert shell.replies(seeds, "DBSIZE", "--node", single.address) == [0]
        single.call("ACL", "SETUSER", "default", "-@dangerous")
        assert shell.replies(seeds, "DBSIZE") == [1]
        member.kill()
        assert shell.replies(seeds, "DBSIZE") == [0]  # this may be a list of single servers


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


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_slot_moves_before_exec(piped, shoal_cluster):
    plain, watching = piped(shoal_cluster.url), piped(shoal_cluster.url)
    plain(";".join(f"SET k{number} v" for number in range(100)))
    [[cursor, _]] = plain("SCAN 0")
    plain("MULTI; INCR a; INCR a")
    watching("WATCH a; MULTI; INCR a")
    shoal_cluster.reshard([shoal_cluster.slot_of("a")], to=shoal_cluster.primary_of("b"))
    assert watching("EXEC; GET a") == ["-CROSSSLOT", None]
    assert plain(f"EXEC; SCAN {cursor}") == [[1, 2], "-ERR"]


@pytest.mark.slow
def test_sessions_with_an_outdated_slot_map(piped, shoal_cluster):
    writing, counting = piped(shoal_cluster.url), piped(shoal_cluster.url)
    slot, former, owner = shoal_cluster.slot_of("a"), *map(shoal_cluster.primary_of, "ab")
    assert writing("SET a old") + counting("GET a") == ["OK", "old"]
    payload = quote(former.call("DUMP", "a")).decode()
    shoal_cluster.reshard([slot], to=owner)
    assert counting(f"CLUSTER COUNTKEYSINSLOT {slot}") == [1]

    # The former owner redirects the first command on the key, and runs the second.
    former.call("CLUSTER", "SETSLOT", slot, "IMPORTING", owner.node_id)
    writing.send(f"SET a overtaken\nINCR {{a}}n\nRESTORE-ASKING a 0 {payload}")
    assert [writing.read() for _ in range(3)] == ["-TRYAGAIN", 1, "OK"]
    assert owner.call("GET", "a") == b"old"
    former.call("FLUSHALL")
    former.call("CLUSTER", "SETSLOT", slot, "STABLE")


@pytest.mark.slow
def test_a_scan_notices_a_slot_that_left_and_returned(shell, shoal_cluster):
    script = ";".join(f"SET {{a}}{number} v" for number in range(100))
    cursor, _ = shell.replies(shoal_cluster.url, f"{script}; SCAN 0")[-1]
    for target in [shoal_cluster.primary_of(key) for key in "ba"]:
        shoal_cluster.reshard([shoal_cluster.slot_of("a")], to=target)
    assert "start again" in shell(shoal_cluster.url, "SCAN", cursor, status=1).stderr


@pytest.mark.slow
def test_a_flush_is_unconfirmed_if_a_slot_starts_to_move(piped, shoal_cluster):
    slot, source, target = shoal_cluster.slot_of("a"), *map(shoal_cluster.primary_of, "ab")
    source.call("CLIENT", "PAUSE", 600_000, "WRITE")
    flush = piped(shoal_cluster.url, "FLUSHALL")
    wait_until(lambda: b"blocked_clients:1" in source.call("INFO"))
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    source.call("CLIENT", "UNPAUSE")
    assert flush.read() == "-UNCONFIRMED"
    target.call("CLUSTER", "SETSLOT", slot, "STABLE")


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_change_of_users_or_settings_names_a_failed_replica(shell, shoal_cluster):
    primary, [replica] = shoal_cluster.primary_of("a"), shoal_cluster.replicas_of("a")
    replica.kill()
    wait_until(lambda: b"slave,fail " in primary.call("CLUSTER", "NODES"))
    for command in ("ACL DELUSER bob", "CONFIG SET timeout 500"):
        assert f"{replica.address} has failed, and will get" in shell(primary.url, *command.split()).output
    assert shell.replies(primary.url, "CONFIG GET timeout") == [["timeout", "500"]]


@pytest.mark.slow
def test_a_read_leaves_a_hanging_primary(piped, shoal_cluster):
    session, counting = piped(shoal_cluster.url), piped(shoal_cluster.url)
    assert counting("DBSIZE") == [0]
    assert session("SET a 1; WAIT 1 0") == ["OK", 1]
    shoal_cluster.primary_of("a").pause()
    counting.send("DBSIZE")
    assert session("GET a") == ["1"]
    assert counting.read() == 1


@pytest.mark.slow
def test_sentinels_lead_to_the_new_primary(piped, shoal_sentinel):
    session = piped(shoal_sentinel.sentinels[0].url, "--sentinel", "--db", "3")
    assert session("INCR n; WAIT 1 0") == [1, 1]
    shoal_sentinel.primary.kill()
    shoal_sentinel.settle()
    assert session("INCR n") == [2]


@pytest.mark.slow
@pytest.mark.parametrize("line", ["FLUSHALL", "DEL k"])
def test_a_session_sends_nothing_to_another_single_server(piped, line):
    with Node() as node:
        session = piped(node.url)
        assert session("HELLO 3; SET k v")[1] == "OK"
        node.call("CLIENT", "KILL", "TYPE", "normal")
        assert session("GET k") == ["v"]
        node.kill()
        node.restart()
        node.call("SET", "k", "other")
        assert session(line) == ["-UNREACHABLE"]
        assert node.call("GET", "k") == b"other"


@pytest.mark.slow
def test_a_session_at_a_proxy_port_keeps_to_its_cluster(piped, free_port):
    config = {"cluster-proxy-port": (port := free_port())}

    def await_port() -> None:
        wait_until(lambda: Redis(port=port).set("k", "v"), not_yet=RedisError)

    with Cluster(shards=1, replicas=0, config=config) as cluster:
        await_port()
        session = piped(f"redis://127.0.0.1:{port}")
        assert session("GET k") == ["v"]
        cluster.primaries[0].restart()
        await_port()
        assert session("GET k") == ["v"]
    with Cluster(shards=1, replicas=0, config=config) as other:
        await_port()
        assert session("FLUSHALL") == ["-UNREACHABLE"]
        assert other.primaries[0].call("DBSIZE") == 1


@pytest.mark.slow
def test_the_first_command_goes_to_no_other_server(terminal):
    with Node() as node:
        session = terminal(node.url)
        node.kill()
        node.restart()
        assert "another server" in session.enter("SET k v")
        assert node.call("DBSIZE") == 0


def test_a_script_that_logs_in_reaches_every_shard(shell):
    with Cluster(shards=2, replicas=0) as cluster:
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "requirepass", "secret")
        assert shell.replies(cluster.nodes[0].address, "AUTH secret; GET a; GET b") == ["OK", None, None]


@pytest.mark.slow
def test_a_user_without_cluster_commands_is_told_of_another_server(piped):
    with Cluster(shards=2, replicas=0) as cluster:
        for node in cluster.nodes:
            node.call("ACL", "SETUSER", "default", "-cluster|nodes")
        session = piped(cluster.nodes[0].url)
        assert session("SET a v") + session("SET b v") == ["OK", "OK"]
        cluster.nodes[0].kill()
        cluster.nodes[0].restart()
        assert session("DEL b") == ["-UNREACHABLE"]
