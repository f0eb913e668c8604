"""Snapshots of real processes: saved, loaded, exchanged with redis-server."""

import os
import random
import shutil
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from held_snapshots import HELD_US
from shoal.testing.forks import Fork
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # a durable node would start from its AOF

DEADLINE_S = 20.0
FIXTURES = Path(__file__).parents[2] / "fixtures" / "rdb"
DEBUG = ("--enable-debug-command", "yes")


def client_of(port: int) -> redis.Redis:
    return redis.Redis(port=port, socket_timeout=DEADLINE_S, retry=Retry(NoBackoff(), 0))


def digest(client: redis.Redis) -> str:
    return str(client.execute_command("DEBUG", "DIGEST"))


def fill(client: redis.Redis) -> None:
    """Every type in every encoding, with and without expiry, in two databases."""
    rng = random.Random(5)
    args = [rng.randbytes(rng.randrange(1, 40)) for _ in range(600)]
    pipe = client.pipeline(transaction=False)
    for n, number in enumerate((0, 7, -7, 127, 128, -129, 40_000, 1 << 31, -(1 << 40), (1 << 63) - 1)):
        pipe.set(f"int:{n}", number)
    pipe.set("1234", "a key that is a number")
    pipe.set("", "an empty key").set("empty", "").set("embstr", "x" * 44).set("raw", "x" * 45)
    pipe.set("compressible", "text and text " * 300).set("long", rng.randbytes(70_000))
    pipe.setbit("bits", 4000, 1)
    pipe.pfadd("hll:sparse", *range(10)).pfadd("hll:dense", *range(5000))
    pipe.rpush("list:small", *args[:5]).rpush("list:big", *args, *range(300), b"z" * 9000)
    pipe.sadd("set:ints", *range(50)).sadd("set:listpack", *args[:20]).sadd("set:big", *args, *range(500))
    pipe.hset("hash:small", mapping={b"f%d" % n: arg for n, arg in enumerate(args[:20])})
    pipe.hset("hash:big", mapping={arg: b"%d" % n for n, arg in enumerate(args)})
    scores = [0.5, -3.25, 1e300, float("inf"), float("-inf"), 0, 17]
    pipe.zadd("zset:small", {b"m%d" % n: score for n, score in enumerate(scores)})
    pipe.zadd("zset:big", {arg: rng.randrange(-4000, 4000) / 8 for arg in args})
    for n in range(300):
        pipe.xadd("stream", {"field": n, f"own{n % 7}": args[n]}, id=f"{n // 3}-{n % 3 + 1}")
    pipe.xdel("stream", "5-1", "99-3")
    pipe.xgroup_create("stream", "readers", "10-1")
    pipe.xreadgroup("readers", "alice", {"stream": ">"}, count=7)
    pipe.xack("stream", "readers", "10-2")
    pipe.xgroup_createconsumer("stream", "readers", "bob")
    pipe.xadd("stream:empty", {"a": 1}, id="7-7").xtrim("stream:empty", maxlen=0)
    for n in range(100):
        pipe.set(f"expiring:{n}", n, ex=1000 + n)
    pipe.pexpireat("list:small", 4_000_000_000_000).pexpireat("hash:big", 4_000_000_000_000)
    pipe.execute()
    client.execute_command("SELECT", 9)
    client.set("in another database", "v")
    client.execute_command("SELECT", 0)


@pytest.fixture
def shoal(ready_node, tmp_path: Path) -> Callable[..., redis.Redis]:
    def start(directory: Path, *arguments: str) -> redis.Redis:
        directory.mkdir(exist_ok=True)
        node = ready_node("--dir", str(directory), *DEBUG, *arguments)
        client = client_of(node.port)
        client.node = node
        return client

    return start


@pytest.fixture
def data(tmp_path: Path) -> Path:
    path = tmp_path / "data"
    path.mkdir()
    return path


@pytest.fixture
def check_rdb(fork_node: Callable[..., Fork], tmp_path: Path) -> Callable[[Path], tuple[int, str]]:
    """Runs `shoal-node check-rdb`: its status, and what it printed."""

    def check(file: Path) -> tuple[int, str]:
        reported = tmp_path / "told"
        with reported.open("wb") as output:
            ended = fork_node(["check-rdb", str(file)], output=output.fileno(), directory=tmp_path)
        return ended.wait(DEADLINE_S), reported.read_text()

    return check


def end(client: redis.Redis, *how: str) -> None:
    with suppress(redis.ConnectionError):
        client.execute_command("SHUTDOWN", *how)
    assert client.node.exit_status() == 0


def test_a_restart_brings_everything_back(shoal, data: Path) -> None:
    first = shoal(data)
    fill(first)
    before, size = digest(first), first.dbsize()
    end(first)
    second = shoal(data)
    assert (digest(second), second.dbsize()) == (before, size)
    reported = second.info("persistence")
    assert (reported["loading"], reported["rdb_changes_since_last_save"]) == (0, 0)
    assert reported["rdb_last_load_keys_loaded"] == size + 1
    assert second.object("encoding", "set:ints") == b"intset"


def test_appendonly_cannot_be_turned_on_while_a_file_loads(shoal, start_node, data: Path) -> None:
    """The first AOF's base would hold only what is loaded by then, and a restart would lose the rest."""
    client = shoal(data)
    client.set("k", "v")
    end(client, "SAVE")
    node = start_node("--dir", str(data), "--key-load-delay", HELD_US)
    connection = node.connect_when_up()
    answer = connection.call("CONFIG", "SET", "appendonly", "yes")
    assert str(answer) == "LOADING Redis is loading the dataset in memory"
    connection.call("CONFIG", "SET", "key-load-delay", 0)
    node.wait_for_log("Ready to accept connections")
    assert connection.call("CONFIG", "GET", "appendonly") == [b"appendonly", b"no"]
    assert connection.call("DBSIZE") == 1


@pytest.mark.parametrize("source", ["rdb", "aof base", "aof commands", "disabled", "flushdb"])
def test_key_load_delay_holds_a_load_until_it_is_reset(shoal, start_node, data: Path, source: str) -> None:
    """The last two are full syncs, by their repl-diskless-load."""
    first = shoal(data, "--appendonly", "yes", "--repl-diskless-sync-delay", "0")
    for key in "abc":
        first.set(key, "v")
    if source == "aof base":
        first.bgrewriteaof()
        first.node.wait_for_log("Background AOF rewrite finished successfully")
    if source in ("disabled", "flushdb"):
        options = ("--replicaof", f"127.0.0.1 {first.node.port}", "--repl-diskless-load", source)
    else:
        end(first, "SAVE")
        options = ("--dir", str(data), "--appendonly", "no" if source == "rdb" else "yes")
    client = start_node(*options, "--key-load-delay", HELD_US).connect_when_up()
    if "--replicaof" in options:
        wait_until(lambda: b"master_sync_in_progress:1" in client.call("INFO", "replication"))
    wait_until(lambda: b"\nloading:1" in client.call("INFO", "persistence"))
    for _ in range(50):
        assert str(client.call("GET", "a")).startswith("LOADING")
    assert client.call("CONFIG", "SET", "key-load-delay", 0) == b"OK"
    wait_until(lambda: client.call("DBSIZE") == 3)


def test_bgsave_and_kill_9_bring_the_last_save_back(shoal, data: Path) -> None:
    first = shoal(data)
    fill(first)
    before = digest(first)
    assert first.execute_command("BGSAVE")
    wait_until(lambda: not first.info("persistence")["rdb_bgsave_in_progress"])
    first.set("after", "the save")
    first.node.process.kill()
    first.node.process.wait()
    assert digest(shoal(data)) == before


def test_sigterm_saves_when_there_are_save_points(shoal, data: Path) -> None:
    for points, saved in (("", False), ("3600 1", True)):
        client = shoal(data, "--save", points)
        client.set("k", "v")
        client.node.process.send_signal(signal.SIGTERM)
        assert client.node.exit_status() == 0
        assert (data / "dump.rdb").exists() == saved
        assert sorted(os.listdir(data)) == (["dump.rdb"] if saved else [])


def test_flushall_beside_a_synced_aof_replaces_a_snapshot_but_makes_none(shoal, data: Path) -> None:
    client, snapshot = shoal(data, "--cache", "no"), data / "dump.rdb"
    assert client.flushall()
    assert not snapshot.exists()
    client.set("k", "a secret")
    client.save()
    assert b"a secret" in snapshot.read_bytes()
    assert client.flushall()
    assert b"a secret" not in snapshot.read_bytes()


def test_a_shutdown_whose_save_fails_is_abandoned_unless_forced(shoal, data: Path) -> None:
    client = shoal(data)
    client.set("k", "v")
    (data / "dump.rdb").mkdir()
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        client.execute_command("SHUTDOWN", "SAVE")
    assert client.get("k") == b"v"
    with suppress(redis.ConnectionError):
        client.execute_command("SHUTDOWN", "SAVE", "FORCE")
    assert client.node.exit_status() == 0


@pytest.mark.parametrize("damage", ["cut", "flipped", "foreign"])
@pytest.mark.parametrize("cache", ["no", "yes"], ids=["durable", "cache"])
def test_a_damaged_file_ends_the_start_and_is_left_alone(
    start_node, check_rdb, data: Path, damage: str, cache: str
) -> None:
    image = (FIXTURES / "redis-7.0.15.rdb").read_bytes()
    if damage == "cut":
        image = image[:-100]
    elif damage == "flipped":
        image = image[:50_000] + bytes([image[50_000] ^ 1]) + image[50_001:]
    else:
        image = b"no database at all"
    (data / "dump.rdb").write_bytes(image)
    node = start_node("--dir", str(data), "--cache", cache)
    assert node.exit_status() == 1
    log = node.logged()
    assert f"{data}/dump.rdb" in log
    assert "at byte" in log
    assert "Traceback" not in log
    assert (data / "dump.rdb").read_bytes() == image
    status, reported = check_rdb(data / "dump.rdb")
    assert status == 1
    assert "RDB ERROR DETECTED" in reported


def test_a_file_that_may_not_be_read_ends_the_start(start_node, data: Path) -> None:
    (data / "dump.rdb").mkdir()
    node = start_node("--dir", str(data))
    assert node.exit_status() == 1
    assert "Is a directory" in node.logged()


def test_two_nodes_do_not_save_to_one_file(shoal, start_node, data: Path) -> None:
    first = shoal(data)
    second = start_node("--dir", str(data))
    assert second.exit_status() == 1
    assert "Another process saves its data" in second.logged()
    third = shoal(data, "--dbfilename", "third.rdb")
    assert third.execute_command("SAVE")
    first.node.process.kill()
    first.node.process.wait()
    fourth = shoal(data)  # a lock dies with its process
    assert fourth.ping()


def test_the_functions_of_a_file_are_not_lost(shoal, data: Path) -> None:
    """Nobody runs them here yet."""
    shutil.copy(FIXTURES / "redis-7.0.15.rdb", data / "dump.rdb")
    client = shoal(data)
    client.execute_command("SAVE")
    assert b"#!lua name=mylib" in (data / "dump.rdb").read_bytes()


def test_expired_keys_are_gone_on_a_primary(shoal, data: Path) -> None:
    client = shoal(data)
    client.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    client.set("soon", "gone", px=1)
    client.set("k", "v")
    wait_until(lambda: client.pttl("k") == -1 and client.exists("soon") == 0)
    client.set("soon", "gone", px=1)
    client.execute_command("SAVE")
    client.node.process.kill()
    client.node.process.wait()
    again = shoal(data)
    assert again.keys() == [b"k"]
    reported = again.info("persistence")
    assert reported["rdb_last_load_keys_loaded"] == 1
    assert reported["rdb_last_load_keys_expired"] in (0, 1)


def test_keys_beyond_the_configured_databases(shoal, start_node, data: Path) -> None:
    client = shoal(data)
    client.execute_command("SELECT", 9)
    client.set("k", "v")
    end(client)
    node = start_node("--dir", str(data), "--databases", "4")
    assert node.exit_status() == 1
    assert "database 9 is out of range (this node has 4)" in node.logged()


@pytest.mark.parametrize("options", [(), ("NOSAVE",), ("NOSAVE", "NOFLUSH", "MERGE")])
def test_debug_reload(shoal, data: Path, options: tuple[str, ...]) -> None:
    client = shoal(data)
    fill(client)
    before = digest(client)
    client.execute_command("SAVE")
    if options:
        client.set("int:1", "changed")
    assert client.execute_command("DEBUG", "RELOAD", *options)
    assert digest(client) == before


def test_debug_reload_without_flush_refuses_keys_that_are_there(shoal, data: Path) -> None:
    client = shoal(data)
    client.set("k", "v")
    with pytest.raises(redis.ResponseError, match="Error trying to load the RDB dump"):
        client.execute_command("DEBUG", "RELOAD", "NOFLUSH")
    with pytest.raises(redis.ResponseError, match="only supports"):
        client.execute_command("DEBUG", "RELOAD", "NONSENSE")


# With redis-server


def test_redis_server_loads_ours_and_we_load_its(shoal, start_redis, data: Path) -> None:
    ours = shoal(data)
    fill(ours)
    before = digest(ours)
    groups = ours.xinfo_groups("stream")
    pending = ours.xpending_range("stream", "readers", "-", "+", 100)
    end(ours)
    theirs = start_redis("--dir", str(data), *DEBUG)
    other = client_of(theirs.port)
    assert digest(other) == before
    assert other.xinfo_groups("stream") == groups
    still = other.xpending_range("stream", "readers", "-", "+", 100)
    assert [(each["message_id"], each["consumer"]) for each in still] == [
        (each["message_id"], each["consumer"]) for each in pending
    ]
    assert other.pttl("list:small") > 0
    other.execute_command(
        "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
    )
    other.set("made by", "redis-server")
    between = digest(other)
    other.execute_command("SAVE")
    theirs.process.kill()
    theirs.process.wait()
    again = shoal(data)
    assert digest(again) == between
    again.execute_command("SAVE")
    end(again)
    last = start_redis("--dir", str(data), *DEBUG)
    assert digest(client_of(last.port)) == between
    assert len(client_of(last.port).execute_command("FUNCTION", "LIST")) == 1


def test_each_value_has_the_digest_of_redis_server(shoal, start_redis, data: Path) -> None:
    ours, theirs = shoal(data), client_of(start_redis(*DEBUG).port)
    fill(ours)
    fill(theirs)
    keys = sorted(ours.keys())
    assert keys == sorted(theirs.keys())
    for server in (ours, theirs):
        server.zadd("zset:decimal", {"a": 0.1, "b": -1 / 3, "c": 1e-7, "d": 123456789.123})
    keys.append(b"zset:decimal")
    keys.append(b"none")
    reported = [server.execute_command("DEBUG", "DIGEST-VALUE", *keys) for server in (ours, theirs)]
    assert dict(zip(keys, reported[0], strict=True)) == dict(zip(keys, reported[1], strict=True))


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_uses_of_keys_survive_in_both_directions(shoal, start_redis, data: Path, policy: str) -> None:
    arguments = ("--maxmemory-policy", policy, "--lfu-decay-time", "0")  # or FREQ drops at a full minute
    idle = ("IDLETIME", 500) if policy.endswith("lru") else ("FREQ", 77)
    question = "IDLETIME" if policy.endswith("lru") else "FREQ"
    ours = shoal(data, *arguments)
    ours.set("k", "v")
    payload = ours.dump("k")
    restored_s = time.monotonic()

    def assert_survived(client: redis.Redis, key: str) -> None:
        gain = client.execute_command("OBJECT", question, key) - idle[1]
        assert 0 <= gain <= 5 + (time.monotonic() - restored_s if question == "IDLETIME" else 0)

    ours.execute_command("RESTORE", "used", 0, payload, *idle)
    end(ours)
    theirs = start_redis("--dir", str(data), *arguments)
    other = client_of(theirs.port)
    assert_survived(other, "used")
    other.execute_command("RESTORE", "used too", 0, payload, *idle)
    other.execute_command("SAVE")
    theirs.process.kill()
    theirs.process.wait()
    again = shoal(data, *arguments)
    for key in ("used", "used too"):
        assert_survived(again, key)


def test_tracked_idle_times_survive_a_restart_under_the_default_policy(shoal, data: Path) -> None:
    client = shoal(data, "--track-idle-time", "yes")
    client.set("used", "v")
    client.restore("unused", 0, client.dump("used"), idletime=50_000)
    end(client)
    client = shoal(data, "--track-idle-time", "yes")
    assert client.object("idletime", "used") < 49_000 < client.object("idletime", "unused")


def test_check_rdb_counts_by_type(shoal, check_rdb, data: Path) -> None:
    client = shoal(data)
    fill(client)
    client.execute_command("SAVE")
    status, reported = check_rdb(data / "dump.rdb")
    assert status == 0
    assert "2 of type stream" in reported
    assert "102 keys with an expiry" in reported
    assert "Checksum OK" in reported


# With replication


def linked(client: redis.Redis) -> bool:
    with suppress(redis.BusyLoadingError):
        role = client.execute_command("ROLE")
        return role[0] == b"slave" and role[3] == b"connected"
    return False


def in_step(primary: redis.Redis, replica: redis.Redis) -> bool:
    offsets = [each.info("replication")["master_repl_offset"] for each in (primary, replica)]
    return linked(replica) and offsets[0] == offsets[1]


@pytest.mark.parametrize("primary_is", ["shoal", "redis"])
def test_a_replica_that_restarts_continues_from_its_file(
    shoal, start_redis, data: Path, tmp_path: Path, primary_is: str
) -> None:
    if primary_is == "shoal":
        primary = shoal(tmp_path / "primary", "--save", "")
        port = primary.node.port
    else:
        port = start_redis(*DEBUG, "--repl-diskless-sync-delay", "0").port
        primary = client_of(port)
    fill(primary)
    follow = ("--replicaof", f"127.0.0.1 {port}")
    replica = shoal(data, *follow)
    wait_until(lambda: in_step(primary, replica))
    primary.execute_command("SELECT", 9)
    primary.set("k", 1)  # the stream is in database 9 now
    wait_until(lambda: in_step(primary, replica))
    end(replica, "SAVE")
    primary.set("k", 2)
    again = shoal(data, *follow)
    wait_until(lambda: in_step(primary, again))
    assert digest(again) == digest(primary)
    stats = primary.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == (1, 1)


def test_redis_server_continues_from_the_file_of_our_replica(
    shoal, start_redis, data: Path, tmp_path: Path
) -> None:
    primary = shoal(tmp_path / "primary", "--save", "")
    follow = ("--replicaof", f"127.0.0.1 {primary.node.port}")
    primary.set("k", 1)
    replica = shoal(data, *follow)
    wait_until(lambda: in_step(primary, replica))
    end(replica, "SAVE")
    primary.set("k", 2)
    theirs = client_of(start_redis("--dir", str(data), *DEBUG, *follow).port)
    wait_until(lambda: in_step(primary, theirs))
    assert primary.info("stats")["sync_partial_ok"] == 1
    assert digest(theirs) == digest(primary)


def test_the_replicas_of_a_primary_that_restarts_continue(shoal, data: Path, tmp_path: Path) -> None:
    """Keys that expired meanwhile are gone there too."""
    primary = shoal(data)
    port = primary.node.port
    replica = shoal(tmp_path / "replica", "--replicaof", f"127.0.0.1 {port}")
    primary.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    fill(primary)
    primary.set("soon", "gone", px=100)
    wait_until(lambda: in_step(primary, replica))
    wait_until(lambda: replica.exists("soon") == 0)  # hidden there
    end(primary, "SAVE")
    again = shoal(data, "--port", str(port))
    again_client = client_of(port)
    wait_until(lambda: in_step(again_client, replica))
    assert again_client.info("stats")["sync_full"] == 0
    assert digest(again_client) == digest(replica)
    assert again.node.process.poll() is None


def test_a_background_save_can_be_cancelled(ready_node):
    node = ready_node("--save", "", "--rdb-key-save-delay", HELD_US)
    client = node.connect()
    client.send(b"SET k v\r\nBGSAVE\r\nBGSAVE CANCEL\r\nBGSAVE CANCEL\r\n")
    assert client.reply() == b"OK"
    assert client.reply() == b"Background saving started"
    assert client.reply() == b"Background saving cancelled"
    assert str(client.reply()) == "ERR Background saving is currently not in progress or scheduled"
    reported = client.call("INFO", "persistence").decode()
    assert "rdb_bgsave_in_progress:0" in reported
    assert "rdb_last_bgsave_status:ok" in reported
    assert "rdb_changes_since_last_save:1" in reported
    wait_until(lambda: not list(node.directory.glob("*.rdb")), "the thread has removed its file")
    assert client.call("BGSAVE") == b"Background saving started"
    client.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    node.wait_for_log("Background saving terminated with success")
    assert [file.name for file in node.directory.glob("*.rdb")] == ["dump.rdb"]
