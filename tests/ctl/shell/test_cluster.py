"""A cluster of Shoal, Redis or Valkey behaves like one server. The keys a, b and c are on three shards."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from programs import server_program
from seeded import slow_after
from shoal.testing import Cluster

pytestmark = pytest.mark.costly

PEERS = ("redis-server", "redis-8/redis-server", "valkey-9/valkey-server")


@pytest.fixture(scope="module", params=slow_after(1, ["shoal", *PEERS]))
def started(request):
    config = {"cluster-node-timeout": 60_000, "notify-keyspace-events": "E$"}
    with Cluster(replicas=0, server=server_program(request.param), config=config) as cluster:
        yield cluster


@pytest.fixture
def cluster(started):
    for node in started.nodes:
        node.call("FLUSHALL")
    return started


@pytest.mark.parametrize("options", [(), ("--resp3",)])
def test_keys_of_all_shards(shell, cluster, options):
    script = "MSET a 1 b 2 c 3; INCR a; MGET c x a; DBSIZE; DEL a b x"
    assert shell.replies(cluster.url, script, *options) == ["OK", 2, ["3", None, "2"], 3, 2]
    script = "KEYS *; RANDOMKEY; WAIT 0 0; FLUSHALL; DBSIZE"
    assert shell.replies(cluster.url, script, *options) == [["c"], "c", 0, "OK", 0]


def test_a_scan_covers_all_shards_across_runs(shell, cluster):
    keys = {f"k{number}" for number in range(2500)}
    assert shell.replies(cluster.url, ";".join(f"INCR {key}" for key in keys)) == [1] * len(keys)
    cursor, found = None, set()
    while cursor != "0":
        [[cursor, page]] = shell.replies(cluster.url, f"SCAN {cursor or 0} COUNT 600")
        found.update(page)
    assert found == keys
    listed = shell(cluster.url, "--scan", "--pattern", "k1*", "--count", "600").stdout.split()
    assert set(listed) == {key for key in keys if key.startswith("k1")}


def test_scripts_and_functions_reach_all_shards(shell, cluster):
    [sha] = shell.replies(cluster.url, "SCRIPT LOAD 'return 7'")
    library = "#!lua name=lib\nredis.register_function('f', function() return 8 end)"
    assert shell(cluster.url, "-x", "FUNCTION", "LOAD", typed=library).stdout == "lib\n"
    script = ";".join(f"EVALSHA {sha} 1 {key}; FCALL f 1 {key}" for key in "abc")
    assert shell.replies(cluster.url, f"{script}; SCRIPT EXISTS {sha} 00") == [7, 8] * 3 + [[1, 0]]


def test_a_scripts_own_error_does_not_repeat_it(shell, cluster):
    script = """EVAL "redis.call('INCR', KEYS[1]) return {err='TRYAGAIN later'}" 1 a; GET a"""
    assert shell.replies(cluster.url, script, status=1) == ["-TRYAGAIN", "1"]


def test_single_nodes(shell, cluster):
    script = "MSET a 1 b 2 c 3; INFO keyspace; CONFIG GET port; CONFIG GET maxmemory"
    _, info, ports, same = shell.replies(cluster.url, script)
    assert ports == {f"{node.host}:{node.port}": ["port", str(node.port)] for node in cluster.nodes}
    assert info.keys() == ports.keys()
    assert same == ["maxmemory", "0"]
    script = f"SHUTDOWN; NODE {cluster.primary_of('a').port}; KEYS *; GET b; NODE; GET b"
    assert shell.replies(cluster.url, script, status=1) == ["-ERR", "OK", ["a"], "-MOVED", "OK", "2"]


def test_transactions_go_to_their_keys(shell, cluster):
    for key in "abc":
        script = f"MULTI; PING; INCR {key}; EXEC; WATCH {key}; MULTI; INCR {key}; EXEC"
        assert shell.replies(cluster.url, script)[3::4] == [["PONG", 1], [2]]
    assert shell.replies(cluster.url, "WATCH a; DEL a; MULTI; INCR a; EXEC; GET a", status=1)[-2:] == [
        None,
        None,
    ]


@pytest.mark.parametrize(
    "start",
    [
        "MULTI; INCR a; INCR b",
        "WATCH b; MULTI",
        "MULTI; NONSENSE",
        "MULTI; FLUSHALL",
        "MULTI; SUBSCRIBE news",
    ],
)
def test_nothing_of_a_failed_transaction_runs(shell, cluster, start):
    assert shell.replies(cluster.url, f"{start}; INCR a; EXEC; DBSIZE", status=1)[-2:] == ["-EXECABORT", 0]


@pytest.mark.parametrize("script", ["MULTI\nINCR a\nINCR b\nEXEC", "WATCH a b"])
def test_a_transaction_across_slots_asks_for_a_proxy_port(shell, cluster, script):
    assert "cluster-proxy-port" in shell(cluster.url, typed=script, status=1).stderr


@pytest.fixture
def moving(cluster):
    """The slot of `a` is open, and its source has the key {a}old."""
    slot, source, target = cluster.slot_of("a"), cluster.primary_of("a"), cluster.primary_of("c")
    source.call("SET", "{a}old", 1)
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
    yield slot, source, target
    for node in (source, target):
        node.call("FLUSHALL")
        node.call("CLUSTER", "SETSLOT", slot, "STABLE")


def test_a_slot_that_moves_key_by_key(shell, cluster, moving):
    slot, _, target = moving
    assert shell.replies(cluster.url, "INCR a; INCR a; MULTI; INCR a; INCR a; EXEC")[-1] == [3, 4]
    script = "DBSIZE; KEYS *; RANDOMKEY; SCAN 0; FLUSHALL; FLUSHDB"
    assert shell.replies(cluster.url, script, "--timeout", "0", status=1) == ["-TRYAGAIN"] * 6
    assert target.call("CLUSTER", "COUNTKEYSINSLOT", slot) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [
        "MULTI; INCR a; INCR {a}old",
        "MULTI; INCR {a}old; INCR a",
        "MULTI; INCR a; DEL a {a}old",
        "MULTI; INCR a; EVAL 'return 1' 1 {a}old",
        "WATCH a; MULTI; INCR {a}old",
        "WATCH {a}old; MULTI; INCR a; INCR {a}old",
    ],
)
def test_a_transaction_never_uses_a_leftover_copy(shell, cluster, moving, start):
    _, source, target = moving
    source.call("MIGRATE", target.host, target.port, "{a}old", 0, 60_000, "COPY")
    script = f"INCR a; {start}; EXEC".replace(";", "\n")
    assert re.search("is moving|rehashing of slot", shell(cluster.url, typed=script, status=1).stderr)
    assert shell.replies(cluster.url, "GET a; GET {a}old") == ["1", "1"]
    source.call("DEL", "{a}old")
    assert shell.replies(cluster.url, "MULTI; INCR a; PING; INCR {a}old; EXEC")[-1] == [2, "PONG", 2]


@pytest.mark.slow
def test_keys_are_counted_once_while_their_slot_moves(piped, cluster):
    session, owner = piped(cluster.url, "--timeout", "600"), cluster.primary_of("a")
    owner.call("EVAL", "for i=1,5000 do redis.call('SET', '{a}'..i, string.rep('x', 2000)) end", 1, "a")
    assert session("DBSIZE") == [5000]
    with ThreadPoolExecutor() as pool:
        for target in (cluster.primary_of("b"), owner):
            move = pool.submit(cluster.reshard, [cluster.slot_of("a")], to=target)
            while not move.done():
                size, keys = session("DBSIZE; KEYS {a}*00")
                assert size in (5000, 5001)  # ctl's lock is a key
                assert len(keys) == 50
            move.result()


def test_one_nodes_answer_does_not_pass_for_the_clusters(shell, cluster):
    for line in ("CLIENT TRACKING on BCAST", "ASKING", "TRIMSLOTS RANGES 1 0 0"):
        assert "choose a node" in shell(cluster.url, typed=line, status=1).stderr
    assert shell.replies(cluster.url, "MULTI; CLUSTER COUNTKEYSINSLOT 1; EXEC", status=1)[1] == "-ERR"
    result = shell(cluster.url, typed="PUBLISH nobody hi\n" * 2)
    assert (result.stdout, result.stderr.count(" only ")) == ("0\n0\n", 1)


@pytest.mark.slow
def test_a_script_does_not_count_one_shard_for_the_cluster(shell, cluster):
    node, count = cluster.primary_of("a"), "return redis.call('DB'..'SIZE')"
    is_shoal = b"shoal_version:" in node.call("INFO", "server")
    library = "#!lua name=counts\\nredis.register_function{function_name='count', flags={'no-writes'}, "
    library += f"callback=function() {count} end}}"
    script = f'MSET a 1 b 2 c 3; SCRIPT LOAD "{count}"; FUNCTION LOAD REPLACE "{library}"'
    _, sha, _ = shell.replies(cluster.url, script)
    sources = {"EVAL": f'"{count}"', "EVALSHA": sha, "FCALL": "count"}
    calls = [f"{name}{ending} {source}" for name, source in sources.items() for ending in ("", "_RO")]
    for keys in ("0", "1 a") if is_shoal else ("0",):
        lines = ";".join(f"{call} {keys}" for call in calls)
        assert shell.replies(cluster.url, lines, status=1) == ["-ERR"] * 6
    for key in "abc":  # the transaction moves to the key's node
        said = shell(cluster.url, typed=f"MULTI\n{calls[0]} 0\nGET {key}\nEXEC", status=1).output
        assert ("runs on one shard" if is_shoal else "choose a node") in said
    script = f"{calls[0]} 0; NODE {node.port}; {calls[0]} 0; NODE; {calls[0]} 0; RESET; {calls[0]} 0"
    replies = shell.replies(cluster.url, script, status=1)
    assert [reply for reply in replies if reply not in ("OK", "RESET")] == ["-ERR", 1, "-ERR", "-ERR"]
    assert node.call("EVAL", count, 0) == 1
    script = """EVAL "return redis.call('GET', KEYS[1])" 1 b; EVAL 'return 7' 0"""
    assert shell.replies(cluster.url, script, status=int(not is_shoal)) == ["2", 7 if is_shoal else "-ERR"]


@pytest.mark.slow
def test_a_pattern_gets_every_event_and_message_once(shell, piped, cluster):
    assert piped(cluster.url, "PSUBSCRIBE", "news*").read()[0] == "psubscribe"
    assert shell.replies(cluster.url, "PUBSUB NUMPAT") == [1]
    subscriber = piped(cluster.url, "PSUBSCRIBE", "*")
    assert subscriber.read() == ["psubscribe", "*", 1]
    assert shell.replies(cluster.url, "PUBSUB NUMPAT", status=1) == ["-ERR"]
    for key in "abc":
        cluster.primary_of(key).call("PUBLISH", "__keys", key)
        assert subscriber.read()[2:] == ["__keys", key]
        cluster.primary_of(key).call("SET", key, 1)
        assert subscriber.read()[2:] == ["__keyevent@0__:set", key]


def test_wait_covers_the_writes_of_a_user_without_a_command_table(shell, cluster):
    shell.replies(cluster.url, "ACL SETUSER blind on >pw ~* +@all -command; CONFIG RESETSTAT")
    script = "EVAL 'return 1' 1 b; SET a 1; WAIT 0 0; SLOWLOG LEN"
    login = ("--user", "blind", "--password", "pw")
    assert shell.replies(cluster.url, script, *login, status=1) == [1, "OK", 0, "-ERR"]
    assert b"cmdstat_wait:" in cluster.primary_of("a").call("INFO", "commandstats")


def test_login_and_protocol_hold_on_every_node(shell, cluster):
    script = "ACL SETUSER reader on >pw ~* +@all -@write; HSET a f v; HELLO 3 AUTH reader pw"
    replies = shell.replies(
        cluster.url, f"{script}; HGETALL a; DEL a; DEL c; RESET; HGETALL a; DEL a", status=1
    )
    assert replies[3:] == [{"f": "v"}, "-NOPERM", "-NOPERM", "RESET", ["f", "v"], 1]


def test_a_restricted_user_gets_no_partial_answer(shell, cluster):
    shell.replies(cluster.url, "ACL SETUSER app on >pw ~* +@read +@write")
    script = "MSET a 1 b 2 c 3; DBSIZE; HELP GET; MULTI; INCR a; EXEC; GET a"
    replies = shell.replies(cluster.url, script, "--user", "app", "--password", "pw", status=1)
    assert replies == ["OK", "-ERR", "-ERR", "-NOPERM", "-ERR", "-EXECABORT", "1"]


def test_help(shell, cluster):
    printed = shell(cluster.url, typed="help hset\nhelp config\nhelp @list").stdout
    for text in ("HSET key field value [field value ...]", "CONFIG REWRITE", "LPUSH"):
        assert text in printed


@pytest.mark.slow
def test_streams_cover_all_shards(piped, cluster):
    events = piped(cluster.url, "SUBSCRIBE", "__keyevent@0__:set")
    shards = piped(cluster.url, "--resp3", "SSUBSCRIBE", "a", "b", "c")
    assert events.read()[0] == "subscribe"
    assert [shards.read()[2] for _ in "abc"] == [1, 2, 3]
    monitor = piped(cluster.url, "MONITOR")
    assert monitor.read() == "OK"
    for key in "abc":
        node = cluster.primary_of(key)
        node.call("SET", key, 1)
        node.call("SPUBLISH", key, "hi")
        assert events.read()[2] == key
        assert shards.read() == ["smessage", key, "hi"]
        line = next(line for line in iter(monitor.read, None) if '"SET"' in line)
        assert line.startswith(f"{node.host}:{node.port} ")
