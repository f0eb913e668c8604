"""Values of every type on their way between Shoal and the newest Redis and Valkey: by file, replication,
MIGRATE and RESTORE, each way.
"""

import random
import shutil
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from every_type import FAR_MS, contents, fill
from seeded import slow_after
from waiting import wait_until

SHOAL, REDIS, VALKEY, OLD_REDIS = "shoal", "redis-8/redis-server", "valkey-9/valkey-server", "redis-server"
PEERS = [REDIS, VALKEY]
Start = Callable[..., redis.Redis]


@pytest.fixture
def start(ready_node: Callable[..., Any], start_peer: Callable[..., Any], tmp_path: Path) -> Start:
    """Starts a server of that name, in its own directory with copies of `files`, and gives a client."""

    def begin(name: str, *arguments: str, files: Path | None = None) -> redis.Redis:
        directory = tmp_path / f"home-{len(list(tmp_path.iterdir()))}"
        shutil.copytree(files, directory) if files else directory.mkdir()
        args = ["--dir", str(directory), "--repl-diskless-sync-delay", "0", *arguments]
        server = ready_node(*args) if name == SHOAL else start_peer(name, *args)
        client = redis.Redis(port=server.port, socket_timeout=60, retry=Retry(NoBackoff(), 0))
        wait_until(lambda: client.dbsize() >= 0, "its files are loaded", not_yet=redis.BusyLoadingError)
        client.home, client.server = directory, server  # type: ignore[attr-defined]
        return client

    return begin


def end(client: Any) -> Path:
    """Ends the server, and gives its files."""
    client.server.process.terminate()
    client.server.process.wait(60)
    return client.home


# --- files
# ------------------------------------------------------------------------------


@pytest.mark.parametrize("peer", PEERS)
def test_a_node_starts_from_the_files_of_the_newest(start: Start, peer: str) -> None:
    source = start(peer)
    fill(source, newest=peer == REDIS)
    expected = contents(source)
    source.save()
    assert contents(start(SHOAL, files=end(source))) == expected


@pytest.mark.cache_mode  # a durable node would start from its AOF
@pytest.mark.parametrize(
    ("peer", "arguments"),
    [
        (REDIS, ()),
        (VALKEY, ("--rdb-field-expiry", "valkey")),
        (SHOAL, ()),
        (SHOAL, ("--rdb-field-expiry", "valkey")),
    ],
)
def test_the_newest_start_from_our_files(start: Start, peer: str, arguments: tuple[str, ...]) -> None:
    """No form of hashes whose fields expire is read by both families, so it has to be said who is to."""
    source = start(SHOAL, *arguments)
    fill(source, newest=True)
    expected = contents(source)
    source.save()
    assert contents(start(peer, files=end(source))) == expected


def test_older_servers_start_from_files_with_newer_streams(start: Start) -> None:
    source = start(SHOAL, "--rdb-field-expiry", "redis-7")
    fill(source, dialect=False, newest=True)
    expected = contents(source)
    source.save()
    assert contents(start(OLD_REDIS, files=end(source))) == expected


@pytest.mark.parametrize("older", [OLD_REDIS, VALKEY])
def test_older_servers_start_from_commands_that_make_newer_streams(start: Start, older: str) -> None:
    source = start(SHOAL, "--rdb-field-expiry", "valkey", "--aof-use-rdb-preamble", "no")
    fill(source, dialect=False, newest=True)
    source.bgrewriteaof()
    wait_until(lambda: not source.info("persistence")["aof_rewrite_in_progress"], "the base is written")
    expected = contents(source)
    assert contents(start(older, "--appendonly", "yes", files=end(source))) == expected


def test_without_expiring_fields_everybody_starts_from_our_files(start: Start) -> None:
    source = start(SHOAL, "--rdb-field-expiry", "valkey")
    fill(source, dialect=False)
    expected = contents(source)
    source.save()
    files = end(source)
    for peer in (OLD_REDIS, *PEERS):
        assert contents(start(peer, files=files)) == expected


@pytest.mark.parametrize(
    ("peer", "arguments"),
    [
        (REDIS, ()),
        (VALKEY, ("--rdb-field-expiry", "valkey")),
        (REDIS, ("--aof-use-rdb-preamble", "no")),
        (VALKEY, ("--aof-use-rdb-preamble", "no")),
    ],
)
def test_append_only_files_go_both_ways(start: Start, peer: str, arguments: tuple[str, ...]) -> None:
    source = start(SHOAL, *arguments)
    fill(source)
    source.bgrewriteaof()
    wait_until(lambda: not source.info("persistence")["aof_rewrite_in_progress"], "the base is written")
    source.set("after", "it")
    expected = contents(source)
    theirs = start(peer, "--appendonly", "yes", files=end(source))
    assert contents(theirs) == expected
    theirs.set("and", "back")
    expected = contents(theirs)
    assert contents(start(SHOAL, files=end(theirs))) == expected


# --- replication
# ------------------------------------------------------------------------------


@pytest.mark.costly
@pytest.mark.parametrize("older", [OLD_REDIS, VALKEY])
def test_older_replicas_have_what_streams_gained_later(start: Start, older: str) -> None:
    """All entries, and those that were given back. A newer one beside them has the same."""
    source = start(SHOAL)
    port = source.server.port  # type: ignore[attr-defined]
    fill(source, dialect=False, newest=True)
    replicas = [start(name, "--replicaof", f"127.0.0.1 {port}") for name in (older, SHOAL)]
    for replica in replicas:
        wait_until(lambda replica=replica: in_step(source, replica), "the replica is in step")
        assert contents(replica) == contents(source)
    with source.pipeline() as pipe:  # of which an unknown command would take all others along
        pipe.execute_command("XADD", "producer", "IDMP", "p", "2", "*", "f", "v")
        pipe.execute_command("XCFGSET", "producer", "IDMP-MAXSIZE", 5)
        pipe.execute_command("xnack", "stream", "readers", "FAIL", "IDS", 2, "11-3", "12-1")
        pipe.execute()
    source.restore("restored", 0, source.dump("stream"))
    assert source.xlen("producer") == 2
    assert [each["consumer"] for each in source.xpending_range("stream", "readers", "-", "+", 9)].count(
        b""
    ) == 3
    for replica in replicas:
        wait_until(lambda replica=replica: in_step(source, replica), "the replica is in step")
        assert contents(replica) == contents(source)


@pytest.mark.parametrize("diskless", slow_after(1, ["yes", "no"]))
@pytest.mark.parametrize(
    ("primary", "replica"),
    [(REDIS, SHOAL), (VALKEY, SHOAL), (SHOAL, REDIS), (SHOAL, VALKEY), (SHOAL, SHOAL)],
)
def test_replicas_have_every_value(start: Start, primary: str, replica: str, diskless: str) -> None:
    """Those of the snapshot, and what follows it."""
    source = start(primary, "--repl-diskless-sync", diskless)
    fill(source, newest=primary != VALKEY)
    port = source.server.port  # type: ignore[attr-defined]
    target = start(replica, "--replicaof", f"127.0.0.1 {port}")
    wait_until(lambda: in_step(source, target), "the replica is in step")
    assert contents(target) == contents(source)
    source.hset("fields:live", mapping={"f": 1, "g": 2, "h": 3})
    source.hpexpireat("fields:live", FAR_MS, "f", "g")
    source.hpersist("fields:live", "g")
    source.hpexpire("fields:live", 1, "h")
    wait_until(lambda: source.hlen("fields:live") == 2, "a field expires")
    wait_until(lambda: in_step(source, target), "the replica is in step")
    assert contents(target) == contents(source)


def in_step(source: redis.Redis, target: redis.Redis) -> bool:
    reported = target.info("replication")
    return (
        reported["master_link_status"] == "up"
        and reported["slave_repl_offset"] == source.info("replication")["master_repl_offset"]
    )


@pytest.mark.costly
def test_replicas_of_both_families_at_the_same_time(start: Start) -> None:
    """Each gets a snapshot that it can read, though they wait for one together."""
    source = start(SHOAL, "--repl-diskless-sync-delay", "1", "--repl-diskless-sync-max-replicas", "3")
    fill(source)
    source.set("big", random.Random(1).randbytes(2 << 20))  # so the snapshot is streamed
    source.eval("redis.call('SELECT', 9) for n = 1, 10001 do redis.call('SET', n, n) end", 0)  # so they wait
    expected = contents(source)
    origin = ("--replicaof", f"127.0.0.1 {source.server.port}")  # type: ignore[attr-defined]
    replicas = [start(name, *origin) for name in (VALKEY, REDIS, SHOAL)]
    for replica in replicas:
        wait_until(lambda replica=replica: in_step(source, replica), "the replica is in step")
        assert contents(replica) == expected


# --- MIGRATE, DUMP and RESTORE
# ------------------------------------------------------------------------------


@pytest.mark.costly
@pytest.mark.parametrize(
    ("here", "there"), [(SHOAL, REDIS), (SHOAL, VALKEY), (REDIS, SHOAL), (VALKEY, SHOAL)]
)
def test_migrate_moves_every_value(start: Start, here: str, there: str) -> None:
    source, target = start(here), start(there)
    fill(source, newest=here == REDIS)
    for key in source.scan_iter():
        source.persist(key)  # MIGRATE sends how long a key has left, which is a little less when it arrives
    expected = contents(source)
    port = target.server.port  # type: ignore[attr-defined]
    assert source.migrate("127.0.0.1", port, list(expected), 0, 60_000) == b"OK"
    assert contents(target) == expected
    assert source.dbsize() == 0


def vectors_of(server: redis.Redis) -> list[list[Any]]:
    """What can be compared to the last bit."""
    names = server.execute_command("VRANGE", "v", "-", "+")
    asked = [["VGETATTR", "v"], ["VEMB", "v"], ["VSIM", "v", "ELE"]]
    more = {"VEMB": ["RAW"], "VSIM": ["TRUTH", "COUNT", 5]}
    return [
        names,
        *([server.execute_command(*args, name, *more.get(args[0], [])) for name in names] for args in asked),
    ]


@pytest.mark.slow
@pytest.mark.cache_mode  # a durable node would start from its AOF
def test_vector_sets_travel(start: Start) -> None:
    """By replication, writes included, in files of both kinds, and with MIGRATE."""
    rng = random.Random(1)

    def add(server: redis.Redis, numbers: range, *options: str) -> None:
        for number in numbers:
            vector = struct.pack("20f", *(rng.gauss(0, 1) for _ in range(20)))
            attributes = f'{{"n": {number}}}'
            server.execute_command("VADD", "v", "FP32", vector, number, "SETATTR", attributes, *options)
        server.execute_command("VREM", "v", numbers[0])

    for here, there in ((REDIS, SHOAL), (SHOAL, REDIS), (SHOAL, SHOAL)):
        source = start(here)
        add(source, range(200))
        replica = start(there, "--replicaof", f"127.0.0.1 {source.server.port}")  # type: ignore[attr-defined]
        wait_until(lambda: in_step(source, replica), "the replica is in step")  # noqa: B023
        if here == REDIS:  # which propagates nothing for other vectors for members that are there
            add(source, range(200, 300))
        else:
            add(source, range(100, 300), "CAS")
        wait_until(lambda: in_step(source, replica), "the replica has all")  # noqa: B023
        assert vectors_of(replica) == vectors_of(source)
    expected = vectors_of(source)
    source.save()
    files = end(source)
    for peer in (REDIS, SHOAL):
        assert vectors_of(start(peer, files=files)) == expected
    source = start(SHOAL, files=files)
    target = start(REDIS)
    assert source.migrate("127.0.0.1", target.server.port, "v", 0, 60_000) == b"OK"  # type: ignore[attr-defined]
    assert vectors_of(target) == expected


def test_vector_sets_are_in_an_append_only_file_of_commands(start: Start) -> None:
    keeping = ("--aof-use-rdb-preamble", "no")
    source = start(SHOAL, *keeping)
    for number in range(50):
        source.execute_command("VADD", "v", "REDUCE", 2, "VALUES", 3, number, 1, 2, number)
    expected = vectors_of(source)
    source.bgrewriteaof()
    wait_until(lambda: not source.info("persistence")["aof_rewrite_in_progress"], "the base is written")
    assert vectors_of(start(SHOAL, *keeping, files=end(source))) == expected


@pytest.mark.costly
def test_arrays_go_to_redis_and_come_back(start: Start) -> None:
    """By MIGRATE, in a snapshot, in the stream behind it, and in an append-only file that is all commands."""
    source, theirs = start(SHOAL, "--aof-use-rdb-preamble", "no"), start(REDIS)
    source.execute_command("ARMSET", "a", 0, "x", 7, 1.5, 10**12, -99)
    source.execute_command("ARINSERT", "a", "last")
    expected = source.dump("a")
    follower = start(REDIS, "--replicaof", f"127.0.0.1 {source.server.port}")  # type: ignore[attr-defined]
    wait_until(lambda: in_step(source, follower), "the replica is in step")
    source.execute_command("ARRING", "b", 3, *range(5))
    wait_until(lambda: in_step(source, follower), "the replica is in step")
    assert follower.dump("a") == expected
    assert follower.execute_command("ARLASTITEMS", "b", 3) == [b"2", b"3", b"4"]
    port = theirs.server.port  # type: ignore[attr-defined]
    assert source.migrate("127.0.0.1", port, "a", 0, 60_000) == b"OK"
    assert theirs.dump("a") == expected
    assert theirs.migrate("127.0.0.1", source.server.port, "a", 0, 60_000) == b"OK"  # type: ignore[attr-defined]
    source.bgrewriteaof()
    wait_until(lambda: not source.info("persistence")["aof_rewrite_in_progress"], "the base is written")
    again = start(SHOAL, files=end(source))
    assert again.dump("a") == expected
    assert again.execute_command("ARNEXT", "b") == 2


@pytest.mark.costly
@pytest.mark.parametrize("replica", slow_after(1, [OLD_REDIS, *PEERS, SHOAL]))
def test_replicas_of_any_version_get_what_others_dumped(start: Start, replica: str) -> None:
    """A replica that cannot read a payload goes on without the key. Redis 8.8 alone keeps all of streams."""
    primary = start(SHOAL)
    follower = start(replica, "--replicaof", f"127.0.0.1 {primary.server.port}")  # type: ignore[attr-defined]
    dialect, newest = replica != OLD_REDIS, replica in (REDIS, SHOAL)
    for peer in (*PEERS, SHOAL):
        source = start(peer)
        fill(source, newest=newest and peer == REDIS, dialect=dialect)
        for key in source.scan_iter():
            deadline_ms = max(source.pexpiretime(key), 0)
            primary.restore(peer.encode() + key, deadline_ms, source.dump(key), absttl=True)
    wait_until(lambda: in_step(primary, follower), "the replica is in step")
    expected = contents(primary)
    assert len(expected) > 80
    assert contents(follower) == expected
    assert contents(start(SHOAL, files=end(primary))) == expected
