"""Scripts and functions on a proxy port."""

import re
from hashlib import sha1
from itertools import count

import pytest
import redis

from shoal import testing
from waiting import wait_until

from .conftest import CONFIG, PATIENCE

pytestmark = pytest.mark.costly

NUMBERS = count()
CALL = "return redis.call(unpack(ARGV))"
LIBRARY = """#!lua name=lib
redis.register_function('call', function(_, args) return redis.call(unpack(args)) end)
redis.register_function('loop', function() while true do end end)"""
LOAD = ("FUNCTION", "LOAD", "REPLACE", LIBRARY)


def new_script(body="return 1"):
    text = f"{body} -- {next(NUMBERS)}"
    return text, sha1(text.encode()).hexdigest()


def wait_until_spread(nodes, sha):
    """The reply to EVAL does not wait for that. On a node's own port, SCRIPT EXISTS fetches nothing."""
    wait_until(
        lambda: all(node.call("SCRIPT", "EXISTS", sha) == [1] for node in nodes), "all have the script"
    )


def test_evalsha_follows_eval_in_a_pipeline(cluster, at):
    client = cluster.connect(at)
    for first in "abc" * 30:  # so many that they are sent in batches
        text, sha = new_script()
        requests = [("EVAL", text, 1, first), *[("EVALSHA", sha, 1, key) for key in "abc"]]
        assert client.pipeline(*requests) == [1] * 4


def test_evalsha_follows_eval_in_a_transaction_across_shards(cluster, at):
    text, sha = new_script()
    requests = [("EVAL", text, 1, "a"), *[("EVALSHA", sha, 1, key) for key in "abc"]]
    assert cluster.connect(at).pipeline(("MULTI",), *requests, ("EXEC",))[-1] == [1] * 4


def test_an_unknown_script_is_fetched(cluster, at):
    client = cluster.connect(at)

    def known_to_one_node():
        return cluster.admins[2].ask("SCRIPT", "LOAD", new_script()[0])

    assert client.ask("EVALSHA_RO", known_to_one_node().upper(), 1, "c") == 1
    assert client.pipeline(("MULTI",), ("EVALSHA", known_to_one_node(), 1, "c"), ("EXEC",))[-1] == [1]
    assert client.ask("SCRIPT", "EXISTS", known_to_one_node(), "0" * 40, "short") == [1, 0, 0]
    assert client.ask("SCRIPT", "SHOW", known_to_one_node()).startswith(b"return 1")
    assert cluster.admins[1].ask("EVALSHA", known_to_one_node(), 1, "c").startswith("-NOSCRIPT")


def test_a_script_is_loaded_everywhere_only_once(cluster, at):
    client, (text, sha) = cluster.connect(at), new_script()

    def loads():
        stats = [node.ask("INFO", "commandstats") for node in cluster.admins]
        return [re.findall(rb"script\|load:calls=(\d+)", each) for each in stats]

    for _ in range(2):
        assert sha.encode() in client.call("SCRIPT", "LOAD", text)
        assert all(node.ask("SCRIPT", "EXISTS", sha) == [1] for node in cluster.admins)
        before = loads()
        assert sha.encode() in client.call("SCRIPT", "LOAD", text)
        assert [number for number, each in enumerate(loads()) if each != before[number]] == [at]
        client.call("SCRIPT", "FLUSH")


def test_a_script_that_does_not_compile_is_not_cached(cluster, at):
    client, (text, sha) = cluster.connect(at), new_script("return return")
    assert client.ask("EVAL", text, 1, "c").startswith("-ERR Error compiling")
    assert client.ask("SCRIPT", "EXISTS", sha) == [0]


def test_a_flush_also_removes_the_scripts_under_way(cluster, at):
    client = cluster.connect(at)
    for key in "abc" * 4:
        scripts = dict(new_script() for _ in range(30))
        client.pipeline(*[("EVAL", text, 1, key) for text in scripts], ("SCRIPT", "FLUSH"))
        assert not any(client.ask("SCRIPT", "EXISTS", *scripts.values()))
    assert client.ask("EVALSHA", scripts.popitem()[1], 1, "c").startswith("-NOSCRIPT")


def test_a_flood_of_scripts_evicts_none_that_is_in_use(cluster):
    client, (text, sha) = cluster.connect(0), new_script()
    loaded = client.ask("SCRIPT", "LOAD", new_script()[0])
    assert client.ask("EVAL", text, 1, "c") == 1
    for _ in range(15):
        client.pipeline(*[("EVAL", new_script()[0], 1, "a") for _ in range(100)])
        assert client.ask("EVALSHA", sha, 1, "c") == 1
    assert client.ask("EVALSHA", loaded, 1, "a") == 1


@pytest.mark.cache_mode  # no node has files
def test_scripts_and_functions_outlive_every_node():
    text, sha = new_script()
    with testing.Cluster(shards=3, replicas=0, proxy=True) as setup:

        def ask(*request):
            with redis.from_url(setup.proxy_url, socket_timeout=60) as client:
                return client.execute_command(*request)

        def check():
            assert [ask("EVALSHA", sha, 1, key) for key in "abc"] == [1] * 3
            assert [ask("FCALL", "call", 1, key, "EXISTS", key) for key in "abc"] == [0] * 3

        assert (ask(*LOAD), ask("EVAL", text, 1, "b")) == (b"lib", 1)
        wait_until_spread(setup.nodes, sha)
        for node in setup.nodes:
            node.kill()
            node.restart()
            setup.settle()
            wait_until(lambda node=node: node.call("SCRIPT", "EXISTS", sha) == [1], "it has the script again")
            check()
        setup.reshard([setup.slot_of("c")], to=setup.join(setup.start_node()))
        check()


@pytest.mark.slow
def test_a_script_outlives_the_only_node_that_ran_it(start_cluster):
    cluster, (text, sha) = start_cluster("--cluster-replica-no-failover", "yes"), new_script()
    assert cluster.connect(1).ask("EVAL", text, 1, "c") == 1
    wait_until_spread(cluster.nodes, sha)
    cluster.nodes[1].kill()
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    assert [cluster.connect(0).ask("EVALSHA", sha, 1, key) for key in "abc"] == [1] * 3


def test_only_one_of_two_clients_adds_a_library(cluster):
    clients = [cluster.connect(number, ("FUNCTION", "FLUSH")) for number in (0, 2)]
    for client in clients:
        client.post(("FUNCTION", "LOAD", LIBRARY))
    assert {client.next() for client in clients} == {b"lib", "-ERR Library 'lib' already exists"}
    payload, delete = client.ask("FUNCTION", "DUMP"), ("FUNCTION", "DELETE", "lib")
    assert client.pipeline(delete, delete) == [b"OK", "-ERR Library not found"]
    assert client.ask("FCALL", "call", 1, "c", "PING") == "-ERR Function not found"
    assert client.ask("FUNCTION", "RESTORE", payload) == b"OK"
    assert [client.ask("FCALL", "call", 1, key, "PING") for key in "abc"] == [b"PONG"] * 3


@pytest.mark.parametrize("run", [("EVAL", CALL), ("FCALL", "call")], ids=["script", "function"])
def test_a_script_keeps_to_its_slot(cluster, at, run):
    client, unsharded = cluster.connect(at, LOAD), cluster.connect(at, ("SELECT", 1))
    assert cluster.admins[1].ask("GET", "g") is None, "another slot of the same node"
    for line in ("KEYS *", "SCAN 0", "DBSIZE", "FLUSHDB", "RANDOMKEY", "GET a", "GET b", "GET g", "DEL c g"):
        for keys in ((0,), (1, "c")):
            assert "use an unsharded database" in client.ask(*run, *keys, *line.split()), line
            assert not isinstance(unsharded.ask(*run, *keys, *line.split()), str), line
    for each in (client, unsharded):
        for line in ("FLUSHALL", "PUBSUB NUMSUB news", "CLUSTER COUNTKEYSINSLOT 1"):
            assert "A script runs on one shard" in each.ask(*run, 1, "c", *line.split())
        assert each.ask(*run, 1, "c", "INCR", "{c}undeclared") == 1
        assert each.ask(*run, 1, "c", "PUBLISH", "news", "") == 0
    for each, slot in ((client, 7365), (unsharded, 9842)):
        assert each.ask(*run, 1, "c", "CLUSTER", "COUNTKEYSINSLOT", slot) == 1
        assert each.ask(*run, 1, "c", "CLUSTER", "GETKEYSINSLOT", slot, 9) == [b"{c}undeclared"]
    assert cluster.admins[1].ask(*run, 0, "GET", "g") is None, "the ordinary port is as in Redis"


def test_a_script_reads_what_one_node_knows_in_full(cluster, at):
    for client in (cluster.connect(at), cluster.connect(at, ("SELECT", 1))):
        version = client.info("server")["redis_version"].encode()
        for text in (
            "return redis.call('INFO', 'server'):match('redis_version:(%S+)')",
            "local i = redis.call('INFO') local _, at = i:find('redis_version:') "
            r"return i:sub(at + 1, i:find('\r', at) - 1)",
            "local _, i = pcall(redis.call, 'info') return i:match('.*redis_version:(%S+)')",
            "local r, t = redis.call, {} for k, v in r[[INFO]]:gmatch('([%w_]+):(%S+)') do t[k] = v end "
            "return t.redis_version",
            "return redis.call('IN' .. 'FO', 'server'):match('redis_version:(%S+)')",
            "redis.call('INFO') return redis.call('INFO', 'server'):match('redis_version:(%S+)')",
            "redis.setresp(3) return redis.call('INFO').verbatim_string.string:match('redis_version:(%S+)')",
        ):
            assert client.ask("EVAL", text, 0) == client.ask("EVAL", text, 1, "c") == version, text
        role = r"return redis.call('INFO', 'replication'):match('\r\nrole:(%a+)\r\n')"
        assert client.ask("EVAL", role, 0) == b"master"
        policy = (
            r"return string.find(redis.call('INFO', 'memory'), 'maxmemory_policy:noeviction\r\n', 1, true)"
        )
        assert client.ask("EVAL", policy, 0) > 0
        assert client.ask("EVAL", CALL, 0, "CLUSTER", "KEYSLOT", "c") == 7365
    assert cluster.connect(at).ask("EVAL", CALL, 0, "FT._LIST") == []


@pytest.mark.slow
def test_info_in_a_script_describes_the_cluster(start_cluster):
    cluster = start_cluster(*PATIENCE)
    client = cluster.connect(0, *[("SET", key, 1) for key in "abc"], LOAD)
    for at in (0, 1, 3):
        check_info_in_scripts(cluster, at)
    check_info_in_a_transaction_across_shards(client)


def check_info_in_scripts(cluster, at):
    client = cluster.connect(at)
    literal = "return redis.call('INFO', 'server', 'keyspace')"
    for request in (
        ("EVAL", literal, 1, "c"),
        ("EVAL", CALL, 1, "c", "INFO"),
        ("FCALL", "call", 1, "c", "info", "everything"),
    ):
        queued = client.pipeline(("MULTI",), request, ("EVAL", "return 1", 1, "c"), ("EXEC",))[-1][0]
        for reply in (client.ask(*request), queued):
            assert b"db0:keys=3," in reply
            assert b"redis_mode:standalone" in reply
        assert "figures of one shard" in client.ask("EVAL", "return redis.call('IN' .. 'FO')", 1, "c")
    assert "figures of one shard" in client.ask("EVAL", CALL, 0, "INFO", "search")
    unsharded = cluster.connect(at, ("SELECT", 1), ("DEL", "k"))
    assert b"db1:keys=1," in unsharded.ask("EVAL", f"redis.call('SET', 'k', 1) {literal}", 0)


def check_info_in_a_transaction_across_shards(client):
    texts = [f"return redis.call('INFO', '{section}')" for section in ("keyspace", "memory")]
    requests = [("EVAL", text, 1, key) for text in texts for key in "abc"]
    replies = client.pipeline(("MULTI",), *requests, ("EXEC",))[-1]
    assert all(b"db0:keys=3," in reply for reply in replies[:3]), replies
    assert all(b"used_memory:" in reply for reply in replies[3:]), replies


@pytest.mark.slow
def test_info_in_a_script_at_a_node_without_a_proxy_port(free_port):
    port = free_port()
    config, own = {"loadmodule": PATIENCE[1]}, [{"cluster-proxy-port": port}, {}, {}]
    with (
        testing.Cluster(shards=3, replicas=0, config=CONFIG | config, node_config=own) as setup,
        redis.Redis("127.0.0.1", port, socket_timeout=60) as client,
    ):
        wait_until(lambda: client.set("b", 1), not_yet=redis.ConnectionError)
        report = client.eval(CALL, 1, "c", "INFO")
        assert b"db0:keys=1," in report
        assert b"tcp_port:%d\r" % setup.nodes[1].port in report


@pytest.fixture
def impatient(cluster):
    for admin in cluster.admins:
        assert admin.ask("CONFIG", "SET", "busy-reply-threshold", 10) == b"OK"
    yield cluster
    for admin in cluster.admins:
        assert admin.ask("CONFIG", "SET", "busy-reply-threshold", 5000) == b"OK"


@pytest.mark.parametrize("runner_at", [0, 1])
def test_a_script_is_killed_from_any_node(impatient, at, runner_at):
    runner, killer = impatient.connect(runner_at), impatient.connect(at)
    for _ in range(5):  # the script begins while SCRIPT KILL is under way
        killer.post(("SCRIPT", "KILL"))
        runner.post(("EVAL", "while true do end", 1, "c"))
        if killer.next() != b"OK":
            wait_until(lambda: killer.ask("SCRIPT", "KILL") == b"OK")
        assert "killed" in runner.next()
    assert killer.ask("SCRIPT", "KILL").startswith("-NOTBUSY")


@pytest.mark.slow
def test_a_new_client_sees_and_kills_a_function(start_cluster):
    """Its node has no connection to the busy one yet."""
    cluster = start_cluster("--busy-reply-threshold", "10")
    runner = cluster.connect(1, LOAD)
    for number in (0, 1, 3):
        runner.post(("FCALL", "loop", 1, "c"))
        wait_until(lambda: cluster.admins[1].ask("PING") != b"PONG", "the node is busy")
        killer = cluster.connect(number)
        assert killer.ask("FUNCTION", "STATS")[1][:2] == [b"name", b"loop"]
        assert killer.ask("DBSIZE").startswith("-BUSY")
        assert killer.ask("SCRIPT", "KILL").startswith("-BUSY")
        assert killer.ask("FUNCTION", "KILL") == b"OK"
        assert "killed" in runner.next()
