"""A proxy port looks like a single server while the cluster is healthy."""

import socket

import pytest
import redis

from waiting import wait_until

from .conftest import APART

pytestmark = pytest.mark.costly

CROSS = (
    "-CROSSSLOT 'a' and 'b' are in different slots, so nothing was done. Give the keys the same hash tag, "
    "as in {user1}:name and {user1}:mail, or use an unsharded database "
    "(SELECT 1, with cluster-unsharded-databases yes) or a cluster made with --one-shard."
)
LACKS_SUPPORT = CROSS.replace("Give", "Run Shoal on all nodes, give")


@pytest.mark.quick
def test_a_client_that_knows_no_cluster_reaches_every_key(cluster, at):
    cluster.connect(at)
    with redis.Redis(port=cluster.proxy_ports[at]) as client:
        for key in "abc":
            assert client.set(key, key * 2)
        assert [client.get(key) for key in "abc"] == [b"aa", b"bb", b"cc"]
    assert [admin.ask("DBSIZE") for admin in cluster.admins[:3]] == [1, 1, 1]


def test_the_ordinary_port_still_redirects(cluster):
    assert cluster.admins[0].ask("GET", "c").startswith("-MOVED 7365 ")


def test_replies_come_in_the_order_of_the_requests(cluster, at):
    """The pipeline is longer than the number of requests that may be awaited."""
    requests, expected = [], []
    for number in range(3000):
        requests += [("INCR", "abc"[number % 3]), ("ECHO", number) if number % 500 else ("TIME", "wrong")]
        expected += [
            number // 3 + 1,
            b"%d" % number if number % 500 else "-ERR wrong number of arguments for 'time' command",
        ]
        if number % 700 == 0:
            requests += [("PUBLISH", "nobody", 1), ("EXISTS", "no1", "no2")]
            expected += [0, 0]
    assert cluster.connect(at).pipeline(*requests) == expected


def test_a_long_value_arrives_whole(cluster, at):
    value, client = bytes(range(256)) * 40_000, cluster.connect(at)
    assert client.pipeline(("SET", "c", value), ("GET", "c"), ("STRLEN", "c")) == [b"OK", value, len(value)]


def test_each_client_gets_its_own_protocol_and_database(cluster, at):
    old, new = cluster.connect(at), cluster.connect(at, ("HELLO", 3))
    assert old.ask("HSET", "c", "f", "v") == 1
    assert old.raw("HGETALL", "c") == b"*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
    assert new.raw("HGETALL", "c") == b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n"
    requests = [("SELECT", 1), ("SET", "c", 1), ("SELECT", 2), ("GET", "c"), ("SELECT", 1), ("GET", "c")]
    assert old.pipeline(*requests) == [b"OK", b"OK", b"OK", None, b"OK", b"1"]
    assert old.pipeline(("RESET",), ("TYPE", "c")) == [b"RESET", b"hash"]


def test_clients_share_a_link(cluster):
    cluster.connect(0, ("GET", "a"))
    before = cluster.admins[2].info("stats")["total_connections_received"]
    for _ in range(5):
        assert cluster.connect(0).ask("GET", "a") is None
    assert cluster.admins[2].info("stats")["total_connections_received"] == before
    assert int(cluster.admins[0].info("stats")["proxy_forwarded_requests"]) >= 5


def test_suppressed_replies_stay_suppressed(cluster, at):
    client = cluster.connect(at)
    client.post(("CLIENT", "REPLY", "SKIP"), ("INCR", "c"), ("INCR", "c"), ("CLIENT", "REPLY", "OFF"))
    client.post(("INCR", "c"), ("MGET", "a", "b"), ("CLIENT", "REPLY", "ON"), ("GET", "c"))
    assert [client.next() for _ in range(3)] == [2, b"OK", b"3"]


def test_a_client_that_ends_its_input_gets_its_replies(cluster, at):
    """Often, because with worker threads the end of the input races with the replies of other nodes."""
    for _ in range(100):
        client = cluster.connect(at)
        client.socket.sendall(b"SET a 1\r\nSET c 2\r\nMGET a c\r\nDBSIZE\r\n")
        client.socket.shutdown(socket.SHUT_WR)
        assert [client.next() for _ in range(4)] == [b"OK", b"OK", [b"1", b"2"], 2]
        assert client.socket.recv(1) == b""
        client.socket.close()


def test_quit_follows_the_earlier_replies(cluster, at):
    assert cluster.connect(at).pipeline(("INCR", "a"), ("INCR", "c"), ("QUIT",)) == [1, 1, b"OK"]


def test_it_describes_itself_as_a_single_primary(cluster, at):
    client = cluster.connect(at)
    client.pipeline(("SET", "a", 1, "EX", 100), ("SET", "b", 1), ("SET", "c", 1))
    info = client.info("default")
    assert (info["redis_mode"], info["cluster_enabled"], info["role"]) == ("standalone", "0", "master")
    assert "master_link_status" not in info
    assert info["db0"].startswith("keys=3,expires=1,")
    hello = client.ask("HELLO", 3)
    assert (hello[b"mode"], hello[b"role"], client.ask("ROLE")[0]) == (b"standalone", b"master", b"master")
    assert client.raw("INFO", "cluster").startswith(b"=")
    assert client.ask("CLUSTER", "NODES") == "-ERR This instance has cluster support disabled"


@pytest.mark.parametrize(
    "request_", ["SHUTDOWN", "ACL LOAD", "MONITOR", "DEBUG SLEEP 0", "MIGRATE h 1 c 0 1"]
)
def test_commands_for_one_node_are_refused(cluster, request_):
    assert "concerns a single node" in cluster.connect(0).ask(*request_.split())


def test_config_set_refuses_a_directive_of_one_node(cluster):
    assert "ctl cluster set-config" in cluster.connect(0).ask("CONFIG", "SET", "replica-priority", 1)


@pytest.mark.quick
def test_commands_on_many_keys_are_split(cluster, at):
    client, keys = cluster.connect(at), [f"key{number}" for number in range(200)]
    assert client.ask("MSET", *[arg for key in keys for arg in (key, key.upper())], "key0", "last") == b"OK"
    assert client.ask("MGET", "none", *keys, "key1") == [
        None,
        b"last",
        *[k.upper().encode() for k in keys[1:]],
        b"KEY1",
    ]
    assert client.ask("EXISTS", *keys, "none", "key1") == 201
    assert client.ask("TOUCH", *keys) == 200
    assert client.pipeline(("DEL", *keys[:50]), ("UNLINK", *keys), ("DBSIZE",)) == [50, 150, 0]
    assert client.ask("MSET", "a", 1, "b") == "-ERR wrong number of arguments for 'mset' command"


def test_a_split_command_is_one_request_for_each_node_and_propagated_by_key(cluster):
    keys = [f"key{number}" for number in range(100)]
    for admin in cluster.admins:
        admin.ask("CONFIG", "RESETSTAT")
    client = cluster.connect(0, ("MSET", *[arg for key in keys for arg in (key, 1)]), ("MGET", *keys))
    count = cluster.admins[1].ask("DBSIZE")
    assert client.ask("DEL", *keys) == 100
    for command in ("mset", "mget", "del"):
        assert cluster.admins[1].info("commandstats")[f"cmdstat_{command}"].startswith("calls=1,")
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    assert cluster.admins[3].info("commandstats")["cmdstat_del"].startswith(f"calls={count},")


def test_an_error_says_if_a_part_of_a_split_write_has_run(start_cluster):
    cluster = start_cluster(*APART)
    cluster.admins[2].ask("CONFIG", "SET", "min-replicas-to-write", 1)
    reply = cluster.connect(0).ask("MSET", "a", 1, "b", 1)
    assert reply == "-NOREPLICAS Not enough good replicas to write. (but some of the keys were changed)"


def test_split_requests_wait_for_a_client_that_reads_late(cluster):
    value = bytes(100_000)
    client = cluster.connect(3, ("MSET", "a", value, "b", value))
    before = int(cluster.admins[3].info("memory")["used_memory"])
    client.post(*[("MGET", "a", "b")] * 500, ("SET", "c", bytes(10_000_000)))
    cluster.connect(3, *[("MGET", "x", "y")] * 500)
    assert int(cluster.admins[3].info("memory")["used_memory"]) < before + 30_000_000
    assert all(client.next() == [value, value] for _ in range(500))
    assert client.next() == b"OK"


def test_json_mget_is_split(cluster, at):
    client = cluster.connect(at)
    client.pipeline(*(("JSON.SET", key, "$", f'{{"name":"{key}"}}') for key in "abc"))
    assert client.ask("JSON.MGET", "c", "none", "a", "b", "$.name") == [b'["c"]', None, b'["a"]', b'["b"]']
    assert client.ask("JSON.MGET", "a", "b", "$[").startswith("-Error occurred on position 2")


def test_a_transaction_may_ask_for_json_debug_with_or_without_a_key(cluster):
    client = cluster.connect(0, ("JSON.SET", "c", "$", "[1]"))
    requests = ("JSON.DEBUG", "HELP"), ("JSON.DEBUG", "MEMORY", "c")
    assert client.pipeline(("MULTI",), *requests, ("EXEC",))[-1] == cluster.admins[1].pipeline(*requests)


@pytest.mark.parametrize("request_", ["RENAME a b", "MSETNX a 1 b 2", "SUNION a b", "BLPOP a b 0"])
def test_what_cannot_be_split_names_the_keys_and_the_remedies(cluster, request_):
    client = cluster.connect(0)
    assert client.pipeline(request_.split(), ("DBSIZE",)) == [CROSS, 0]


@pytest.mark.quick
def test_the_keyspace_is_gathered(cluster, at):
    client, keys = cluster.connect(at), {b"key%d" % number for number in range(300)}
    assert client.ask("RANDOMKEY") is None
    client.pipeline(*[("SET", key, 1) for key in keys])
    assert client.ask("DBSIZE") == 300
    assert sorted(client.ask("KEYS", "*")) == sorted(keys)
    assert client.ask("RANDOMKEY") in keys
    assert client.pipeline(("FLUSHDB",), ("DBSIZE",)) == [b"OK", 0]


def test_a_scan_may_continue_at_any_node(cluster):
    clients = [cluster.connect(number) for number in range(4)]
    keys = {b"key%d" % number for number in range(300)} | {b"{c}key%d" % number for number in range(20_000)}
    clients[0].pipeline(
        ("MSET", *[arg for key in keys for arg in (key, 1)]), ("LPUSH", "keylist", 1), ("SET", "other", 1)
    )
    found, cursor, calls = [], b"0", 0
    while not calls or cursor != b"0":
        cursor, more = clients[calls % 4].ask("SCAN", cursor, "MATCH", "*key*", "TYPE", "string", "COUNT", 20)
        found, calls = found + more, calls + 1
        assert int(cursor) < 1 << 53
    assert sorted(found) == sorted(keys)
    assert clients[0].ask("SCAN", "x") == "-ERR invalid cursor"
    assert clients[0].ask("SCAN", 0, "COUNT", 0) == "-ERR syntax error"


def test_scripts_and_functions_are_loaded_everywhere(cluster, at):
    client = cluster.connect(at)
    sha = client.ask("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")
    assert [client.ask("EVALSHA", sha, 1, key) for key in "abc"] == [1, 1, 1]
    assert cluster.admins[3].ask("SCRIPT", "EXISTS", sha) == [1]
    assert cluster.admins[2].ask("SCRIPT", "FLUSH") == b"OK"
    assert client.ask("SCRIPT", "EXISTS", sha) == [1]
    assert [client.ask("EVALSHA", sha, 1, key) for key in "abc"] == [2, 2, 2]
    code = "#!lua name=lib\nredis.register_function('up', function(k) return redis.call('INCR', k[1]) end)"
    assert client.ask("FUNCTION", "LOAD", code) == b"lib"
    assert [client.ask("FCALL", "up", 1, key) for key in "abc"] == [3, 3, 3]
    assert len(client.ask("FUNCTION", "LIST")) == 1
    assert client.pipeline(("FUNCTION", "FLUSH"), ("FUNCTION", "LIST"), ("EVAL", "return 7", 0)) == [
        b"OK",
        [],
        7,
    ]


def test_a_script_is_not_repeated_for_an_error_of_its_own(cluster):
    script = "redis.call('INCR', KEYS[1]) return redis.error_reply('TRYAGAIN later')"
    assert cluster.connect(0).pipeline(("EVAL", script, 1, "c"), ("GET", "c")) == ["-TRYAGAIN later", b"1"]


@pytest.mark.quick
def test_a_transaction_runs_at_its_slot(cluster, at):
    requests = [
        ("INCR", "a"),
        ("MULTI",),
        ("INCR", "{c}1"),
        ("PING",),
        ("LPOP", "{c}1"),
        ("BLPOP", "{c}2", 0),
    ]
    *_, replies, after = cluster.connect(at).pipeline(*requests, ("EXEC",), ("GET", "{c}1"))
    assert (replies[:2], replies[2][:10], replies[3], after) == ([1, b"PONG"], "-WRONGTYPE", None, b"1")


def test_a_transaction_across_slots_does_nothing_without_reservations(start_cluster):
    cluster = start_cluster(*APART)
    for at in (0, 1, 3):
        check_refusals_across_slots(cluster.connect(at))


def check_refusals_across_slots(client):
    assert client.pipeline(("MULTI",), ("SET", "a", 1), ("SET", "b", 1), ("EXEC",), ("DBSIZE",))[3:] == [
        LACKS_SUPPORT,
        0,
    ]
    assert client.ask("WATCH", "a", "b") == LACKS_SUPPORT
    assert client.pipeline(("WATCH", "a"), ("MULTI",), ("INCR", "b"), ("EXEC",))[-1] == LACKS_SUPPORT
    assert client.pipeline(("WATCH", "a"), ("WATCH", "b"), ("UNWATCH",))[1] == LACKS_SUPPORT
    for wrong in ("MGET a b", "SELECT 1", "CLIENT SETNAME x", "DBSIZE", "NOTHING"):
        _, _, error, abort, size = client.pipeline(
            ("MULTI",), ("SET", "c", 1), wrong.split(), ("EXEC",), ("DBSIZE",)
        )
        assert (error[0], abort, size) == (
            "-",
            "-EXECABORT Transaction discarded because of previous errors.",
            0,
        )


@pytest.mark.quick
def test_watch_aborts_a_transaction_only_after_a_change(cluster, at):
    client, other = cluster.connect(at), cluster.connect(2)
    transaction = [("MULTI",), ("INCR", "c"), ("EXEC",)]
    assert client.pipeline(("WATCH", "c"), ("WATCH", "{c}2"), ("GET", "c"), *transaction)[-1] == [1]
    for ending, expected in ((("PING",), None), (("UNWATCH",), [6])):
        assert client.ask("WATCH", "c") == b"OK"
        assert other.ask("SET", "c", 5) == b"OK"
        assert client.pipeline(ending, ("WATCH", "{c}2"), *transaction)[-1] == expected


def blocked_at(cluster, number: int) -> int:
    return int(cluster.admins[number].info("clients")["blocked_clients"])


def test_a_blocked_client_delays_no_other(cluster, at):
    waiter, other = cluster.connect(at), cluster.connect(at)
    waiter.post(("BLPOP", "c", 0), ("INCR", "a"))
    wait_until(lambda: blocked_at(cluster, 1) == 1)
    assert other.pipeline(("GET", "a"), ("RPUSH", "c", "job")) == [None, 1]
    assert [waiter.next(), waiter.next()] == [[b"c", b"job"], 1]
    assert waiter.ask("BLPOP", "c", 0.01) is None


def test_a_blocked_client_that_leaves_takes_nothing(cluster, at):
    waiter = cluster.connect(at)
    waiter.post(("BLPOP", "c", 0))
    wait_until(lambda: blocked_at(cluster, 1) == 1)
    waiter.socket.close()
    wait_until(lambda: blocked_at(cluster, 1) == 0)
    assert cluster.connect(at).pipeline(("RPUSH", "c", 1), ("LLEN", "c")) == [1, 1]


def test_wait_counts_the_replicas_of_the_shard_with_the_fewest(cluster):
    assert cluster.connect(0).pipeline(("MSET", "a", 1, "c", 1), ("WAIT", 1, 10)) == [b"OK", 0]


def test_an_unsharded_database_allows_any_keys_together(cluster, at):
    client = cluster.connect(at, ("SELECT", 1))
    script = "return redis.call('INCR', ARGV[1])"
    requests = [
        ("MULTI",),
        ("SET", "a", 1),
        ("RENAME", "a", "b"),
        ("DBSIZE",),
        ("EXEC",),
        ("EVAL", script, 0, "b"),
    ]
    assert client.pipeline(*requests)[-2:] == [[b"OK", b"OK", 1], 2]
    assert client.pipeline(("KEYS", "*"), ("SCAN", 0), ("FLUSHDB",)) == [[b"b"], [b"0", [b"b"]], b"OK"]


def test_a_stopped_shard_delays_only_its_own_requests(start_cluster):
    """Its client's input is no longer read, so the memory stays bounded."""
    cluster = start_cluster("--cluster-node-timeout", "600000")
    stuck, other = cluster.connect(0, ("GET", "a")), cluster.connect(0)
    cluster.nodes[2].pause()
    try:
        stuck.socket.settimeout(1)
        with pytest.raises(TimeoutError):
            stuck.post(*[("SET", "a", b"x" * 1_000_000)] * 100)
        assert other.pipeline(("INCR", "b"), ("INCR", "c")) == [1, 1]
        assert int(cluster.admins[0].info("memory")["used_memory"]) < 40_000_000
    finally:
        cluster.nodes[2].resume()
    assert other.ask("SET", "{a}2", 1) == b"OK"


@pytest.mark.parametrize("database", [0, 1])
def test_a_malformed_request_gets_its_own_error_at_a_replica(cluster, start_single, database):
    client, single = cluster.connect(3), start_single()()
    for write in (
        ("CMS.MERGE", "k", "-", "k"),
        ("ZDIFF", 9, "k"),
        ("LMPOP", "x"),
        ("LMPOP", "x", "k", "LEFT"),
    ):
        requests = (("SELECT", database), write, ("MULTI",), write, ("EXEC",))
        assert client.pipeline(*requests) == single.pipeline(*requests)


@pytest.mark.parametrize("ending", [[("DISCARD",)], [("GET",), ("EXEC",)]], ids=["discarded", "aborted"])
def test_the_end_of_a_transaction_clears_a_pipelined_watch(cluster, ending):
    client = cluster.connect(0)
    client.pipeline(("WATCH", "c"), ("MULTI",), *ending, ("SET", "c", 1))
    assert client.pipeline(("MULTI",), ("GET", "c"), ("EXEC",))[-1] == [b"1"]
