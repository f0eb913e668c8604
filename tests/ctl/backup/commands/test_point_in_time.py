"""`restore --at` and `--before-flush`, from the archives of real clusters."""

import json
import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from redis import Redis

from archiving import Archiver, now_ms
from ctl.backup.execute import rebuild
from ctl.backup.execute.restore import replay
from ctl.backup.plan.archive.times import format_time
from ctl.snapshot import parse_info
from gossip.slots import database_slot, key_slot
from programs import server_program
from seeded import slow_after
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

REDIS_7, REDIS_8, VALKEY = "redis-server", "redis-8/redis-server", "valkey-9/valkey-server"
DATABASES = {"cluster-databases": 4}
LIBRARY = "#!lua name=lib\nredis.register_function('version', function() return %d end)"
SLOT = key_slot(b"b")  # of the first of two shards; "a" is on the second
MODULE = '''
from node.modules.api import RW, WRITE, Call, command, key, number

@command(b"MARK", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW)])
def mark(call: Call, argv: list[bytes]) -> bytes:
    """Marks a key."""
    call.db.put(argv[1], call.slot, b"marked")
    return number(1)
'''


@dataclass
class Source:
    cluster: Cluster
    archiver: Archiver

    def call(self, *argv: Any, db: int = 0) -> Any:
        return call(self.cluster.primary_of(argv[1]), *argv, db=db)

    def everywhere(self, *argv: Any, db: int = 0) -> None:
        for node in self.cluster.primaries:
            call(node, *argv, db=db)

    def now(self) -> str:
        return format_time(self.archiver.moment())


def call(node: Any, *argv: Any, db: int = 0) -> Any:
    with Redis(node.host, node.port, db) as client:
        return client.execute_command(*argv)


def content(cluster: Cluster, db: int = 0) -> dict[str, str]:
    """Strings, and lists joined with spaces."""
    found = {}
    for node in cluster.primaries:
        with Redis(node.host, node.port, db, decode_responses=True) as client:
            for key in client.scan_iter():
                found[key] = (
                    " ".join(client.lrange(key, 0, -1)) if client.type(key) == "list" else client.get(key)
                )
    return found


def two_shards(server: str = "shoal", replicas: int = 0, **config: Any) -> Cluster:
    config |= {"repl-diskless-sync-delay": 0, "repl-ping-replica-period": 1, "cluster-node-timeout": 15_000}
    return Cluster(shards=2, replicas=replicas, server=server_program(server), config=config)


@contextmanager
def archived(cluster: Cluster, tmp_path: Path, *options: str) -> Iterator[Source]:
    with Archiver(tmp_path / "backups", "--addr", cluster.nodes[0].address, *options) as archiver:
        yield Source(cluster, archiver)


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Cluster, Cluster]]:
    with two_shards(**DATABASES) as source, Cluster(shards=1, replicas=0, config=DATABASES) as target:
        yield source, target


@pytest.fixture
def source(shared: tuple[Cluster, Cluster], tmp_path: Path) -> Iterator[Source]:
    shared[0].reset()
    with archived(shared[0], tmp_path) as source:
        yield source


@pytest.fixture
def target(shared: tuple[Cluster, Cluster]) -> Cluster:
    return shared[1]


Restore = Callable[..., str]


@pytest.fixture
def restore(ctl: Any, target: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Restore:
    """Restores into the emptied `target`, unless `into` is given. No temporary file may be left."""
    (scratch := tmp_path / "tmp").mkdir()

    def restore(*options: str, into: Cluster | None = None, status: int = 0) -> str:
        if into is None:
            target.reset()
        address = (into or target).nodes[0].address
        with monkeypatch.context() as patch:
            patch.setattr(tempfile, "tempdir", str(scratch))
            output = ctl(
                "restore", str(tmp_path / "backups"), "--addr", address, "--yes", *options, status=status
            )
        assert not list(scratch.glob("*shoal-trial-*"))
        return " ".join(output.split())

    return restore


@pytest.mark.guarantee
def test_a_moment_has_all_earlier_writes_and_no_later_ones(
    source: Source, target: Cluster, restore: Restore
) -> None:
    source.call("SET", "a", "old")
    source.call("PUBLISH", "b", "no data")
    source.cluster.primary_of("b").call("EVAL", "redis.call('INCR', 'b') redis.call('INCR', 'b')", 1, "b")
    source.call("RPUSH", "b", "x", "y", db=2)
    source.call("MOVE", "b", 3, db=2)
    source.everywhere("FUNCTION", "LOAD", LIBRARY % 1)
    moment = source.now()
    source.call("SET", "a", "new")
    source.call("DEL", "b")
    source.everywhere("FUNCTION", "LOAD", "REPLACE", LIBRARY % 2)
    source.now()

    assert f"as of {moment}" in restore("--at", moment)
    assert (content(target), content(target, 3)) == ({"a": "old", "b": "2"}, {"b": "x y"})
    assert target.nodes[0].call("FCALL", "version", 0) == 1
    assert json.loads(restore("--at", "latest", "--db", "0:1", "--json"))["at"] > moment
    assert [content(target, db) for db in range(4)] == [{}, {"a": "new"}, {}, {}]
    assert "--at latest" in restore("--dry-run")

    assert "not empty" in restore("--at", moment, into=source.cluster, status=1)
    assert "no key" in restore("--match", "mistyped", status=1)
    assert "2 keys selected" in restore("--at", moment, "--match", "b", into=source.cluster)
    assert content(source.cluster) == {"a": "new", "b": "2"}
    said = restore("--at", moment, "--match", "a", "--replace", into=source.cluster)
    assert "Of the keys selected by --match a, those that the cluster already has are replaced." in said
    assert content(source.cluster) == {"a": "old", "b": "2"}
    assert source.cluster.nodes[0].call("FCALL", "version", 0) == 2


@pytest.mark.guarantee
@pytest.mark.parametrize("server", slow_after(1, ["shoal", REDIS_8, VALKEY]))
def test_nothing_expires_during_the_replay(server: str, tmp_path: Path, restore: Restore) -> None:
    with two_shards(server) as cluster, archived(cluster, tmp_path) as source:
        node, far_ms = cluster.primary_of("b"), now_ms() + 10**9
        node.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        script = f"""
            redis.call('SET', '{{b}}extended', 1, 'PX', 1000)
            redis.call('INCR', '{{b}}extended')
            redis.call('PEXPIREAT', '{{b}}extended', {far_ms})
            redis.call('SET', '{{b}}expired', 1, 'PX', 1000)
            redis.call('HSETEX', '{{b}}hash', 'PX', 1000, 'FIELDS', 2, 'kept', 1, 'expired', 1)
            redis.call('HINCRBY', '{{b}}hash', 'kept', 1)
            redis.call('HPERSIST', '{{b}}hash', 'FIELDS', 1, 'kept')
            redis.call('HSETEX', '{{b}}emptied', 'PX', 1000, 'FIELDS', 1, 'expired', 1)
        """
        node.call("EVAL", script, 1, "b")
        moment = source.archiver.wait_beyond(source.archiver.moment() + 1000)
        source.everywhere("FLUSHALL")
        node.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        assert "1 key left out: already expired" in restore("--at", format_time(moment), into=cluster)
        assert (node.call("GET", "{b}extended"), node.call("PEXPIRETIME", "{b}extended")) == (b"2", far_ms)
        assert node.call("HGETALL", "{b}hash") == [b"kept", b"2"]
        wait_until(lambda: node.call("DBSIZE") == 2, "the emptied hash is gone")


@pytest.mark.guarantee
@pytest.mark.parametrize("server", slow_after(1, ["shoal", REDIS_7, REDIS_8, VALKEY]))
def test_slots_leave_and_come_back(server: str, tmp_path: Path, target: Cluster, restore: Restore) -> None:
    with two_shards(server) as cluster, archived(cluster, tmp_path) as source:
        home, away = cluster.primary_of("b"), cluster.primary_of("a")
        source.call("RPUSH", "b", 1)
        source.call("SET", "{b}deleted", 1)
        cluster.reshard([SLOT], to=away)
        source.call("RPUSH", "b", 2)
        source.call("DEL", "{b}deleted")
        moment = source.now()
        cluster.reshard([SLOT], to=home)
        source.now()
        source.call("RPUSH", "b", 3)
        source.everywhere("FLUSHALL")
        source.now()
        restore("--at", moment)
        assert content(target) == {"b": "1 2"}
        restore("--before-flush", into=cluster)
        assert content(cluster) == {"b": "1 2 3"}


@pytest.mark.slow
@pytest.mark.parametrize("server", [REDIS_8, VALKEY])
def test_a_group_claims_too_many_entries(
    server: str, tmp_path: Path, target: Cluster, restore: Restore
) -> None:
    with two_shards(server) as cluster, archived(cluster, tmp_path) as source:
        node = cluster.primary_of("b")
        node.call("XADD", "b", 1, "field", "value")
        for number in (0, 9):
            node.call("XGROUP", "CREATE", "b", f"group {number}", "$", "ENTRIESREAD", number, "MKSTREAM")
        restore("--at", source.now())
        assert target.nodes[0].call("XINFO", "GROUPS", "b") == node.call("XINFO", "GROUPS", "b")


def hold_migration(cluster: Cluster) -> None:
    """Starts to move SLOT, and waits until the other shard has the keys."""
    home, away = cluster.primary_of("b"), cluster.primary_of("a")
    home.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    home.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", away.node_id)
    wait_until(lambda: "waiting-for-paused" in str(away.call("CLUSTER", "GETSLOTMIGRATIONS")), "keys arrive")


def finish_migration(cluster: Cluster) -> None:
    home = cluster.primary_of("b")
    home.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
    wait_until(lambda: "success" in str(home.call("CLUSTER", "GETSLOTMIGRATIONS")), "the slot moves")
    cluster.settle()


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", VALKEY])
def test_a_migration_fails_and_is_retried(
    server: str, tmp_path: Path, target: Cluster, restore: Restore
) -> None:
    with two_shards(server) as cluster, archived(cluster, tmp_path) as source:
        source.call("RPUSH", "b", 1)
        source.call("SET", "{b}deleted", 1)
        hold_migration(cluster)
        running = source.now()
        cluster.primary_of("b").call("CLUSTER", "CANCELSLOTMIGRATIONS")
        away = cluster.primary_of("a")
        wait_until(lambda: "failed" in str(away.call("CLUSTER", "GETSLOTMIGRATIONS")), "the import fails")
        source.call("DEL", "{b}deleted")
        hold_migration(cluster)
        source.call("RPUSH", "b", 2)
        finish_migration(cluster)
        restore("--at", running)
        assert content(target) == {"b": "1", "{b}deleted": "1"}
        restore("--at", source.now())
        assert content(target) == {"b": "1 2"}


@pytest.mark.slow
@pytest.mark.parametrize("is_retried", [False, True])
def test_redis_is_importing_at_the_backup(
    is_retried: bool, tmp_path: Path, target: Cluster, restore: Restore
) -> None:
    def wait_for(state: bytes) -> None:
        wait_until(lambda: any(state in task for task in away.call("CLUSTER", "MIGRATION", "STATUS", "ALL")))

    with two_shards(REDIS_8) as cluster:
        home, away = cluster.primary_of("b"), cluster.primary_of("a")
        home.call("RPUSH", "b", 1)
        home.call("SET", "{b}deleted", 1)
        home.call("DEBUG", "ASM-FAILPOINT", "migrate-main-channel", "handoff-prep")
        away.call("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
        wait_for(b"wait-stream-eof")
        with archived(cluster, tmp_path) as source:
            if is_retried:
                home.call("CLUSTER", "MIGRATION", "CANCEL", "ALL")
            home.call("DEL", "{b}deleted")
            home.call("DEBUG", "ASM-FAILPOINT", "", "")
            wait_for(b"completed")
            away.call("RPUSH", "b", 2)
            restore("--at", source.now())
    assert content(target) == {"b": "1 2"}


@pytest.mark.slow
def test_valkeys_snapshot_has_half_an_import(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    with two_shards(VALKEY, **DATABASES) as cluster:
        call(cluster.primary_of("b"), "RPUSH", "b", 1, db=2)
        hold_migration(cluster)
        with archived(cluster, tmp_path) as source:
            source.call("RPUSH", "b", 2, db=2)
            finish_migration(cluster)
            restore("--at", source.now())
    assert content(target, 2) == {"b": "1 2"}


@pytest.mark.slow
def test_a_slot_is_half_moved(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    with two_shards() as cluster, archived(cluster, tmp_path) as source:
        home, away = cluster.primary_of("b"), cluster.primary_of("a")
        home.call("MSET", "{b}moved", 1, "{b}copied", 1, "{b}left", 1)
        away.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", home.node_id)
        home.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", away.node_id)
        home.call("MIGRATE", away.host, away.port, "{b}moved", 0, 60_000)
        home.call("MIGRATE", away.host, away.port, "{b}copied", 0, 60_000, "COPY")
        home.call("INCR", "{b}copied")
        expected = {"{b}moved": "1", "{b}copied": "2", "{b}left": "1"}
        restore("--at", source.now())
        assert content(target) == expected
        home.call("FLUSHALL")
        away.call("SET", "a", "last")
        away.call("FLUSHALL")
        source.now()
        assert "1 slot changed nodes" in restore("--before-flush")
        assert content(target) == {**expected, "a": "last"}


@pytest.mark.slow
def test_unsharded_databases_and_a_failover(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    config = {**DATABASES, "cluster-unsharded-databases": "yes"}
    with two_shards(replicas=1, **config) as cluster:
        key = next(str(number) for number in range(10**6) if key_slot(b"%d" % number) == database_slot(2))
        call(cluster.primary_of(key), "MSET", "a", 1, "b", 1, db=2)
        with archived(cluster, tmp_path, "--from-replicas") as source:
            call(cluster.primary_of(key), "INCR", "a", db=2)
            call(cluster.failover(cluster.primary_of(key)), "RENAME", "a", "c", db=2)
            restore("--at", source.now(), "--db", "2")
            assert content(target, 2) == {"b": "1", "c": "2"}
    restore("--db", "2:0", "--exclude", "c")
    assert content(target).keys() == {"a", "b"}


@pytest.mark.guarantee
def test_each_shard_is_cut_at_its_own_flush(source: Source, target: Cluster, restore: Restore) -> None:
    first, second = source.cluster.primary_of("b"), source.cluster.primary_of("a")
    source.call("SET", "a", "selects another database", db=1)
    first.call("FT.CREATE", "index", "SCHEMA", "name", "TAG")
    first.call("HSET", "{b}user", "name", "ada")
    start = source.now()
    first.call("MSET", "b", "last", "{b}again", "old")
    first.call("FLUSHALL")
    second.call("SET", "a", "after the first flush")
    with Redis(second.host, second.port) as client:
        client.pipeline().set("a", "never visible").flushall().execute()
    wait_until(lambda: not first.call("FT._LIST"), "the index is dropped")
    first.call("SET", "{b}again", "new")
    source.now()
    undo = ("--before-flush", "--skip-existing")
    kept = "Kept in database 0: '{b}again'"
    predicted = restore(*undo, "--dry-run", "--json", into=source.cluster)
    assert kept in predicted
    assert '"existing_keys":[{"db":0,"key":"{b}again"}]' in predicted.replace(" ", "")
    assert kept in restore(*undo, into=source.cluster)
    wait_until(lambda: first.call("FT.SEARCH", "index", "@name:{ada}")[0] == 1, "the index is rebuilt")
    first.call("DEL", "{b}user")
    assert content(source.cluster) == {"a": "after the first flush", "b": "last", "{b}again": "new"}

    source.now()
    source.everywhere("FLUSHALL")
    source.now()
    assert "There is also the FLUSHALL" in restore("--before-flush")
    assert content(target)["{b}again"] == "new"
    restore("--before-flush", "--at", start, "--match", "*again")
    assert (content(target), target.nodes[0].call("FT._LIST")) == ({"{b}again": "old"}, [b"index"])
    restore("--at", "latest")
    assert target.nodes[0].call("FT._LIST") == []


def test_only_what_a_flush_removed_is_merged_back(source: Source, target: Cluster, restore: Restore) -> None:
    for db in (0, 1):
        source.call("SET", "a", 1, db=db)
        source.call("SET", "b", 1, db=db)
    source.now()
    call(source.cluster.primary_of("b"), "FLUSHDB", db=1)
    source.call("DEL", "a", db=1)
    source.call("DEL", "b")
    source.now()
    restore("--before-flush")
    assert content(target) == content(target, 1) == {"a": "1", "b": "1"}
    restore("--before-flush", "--skip-existing", into=source.cluster)
    assert (content(source.cluster), content(source.cluster, 1)) == ({"a": "1"}, {"b": "1"})


@pytest.mark.slow
def test_flushes_of_the_same_time_are_told_apart_by_database(
    ctl: Any, source: Source, target: Cluster, restore: Restore
) -> None:
    """While the archiver is down, it takes no checkpoints."""
    for db in (0, 1):
        source.call("SET", "a", db, db=db)
    source.now()
    source.archiver.kill()
    source.everywhere("FLUSHDB", db=1)
    source.call("SET", "b", "between")
    source.everywhere("FLUSHALL")
    source.archiver.start()
    source.now()
    [time] = {
        each["before"] for each in ctl.json("history", str(source.archiver.folder), "--flushes")["flushes"]
    }
    restore("--before-flush", "--at", time)
    assert (content(target), content(target, 1)) == ({"a": "0"}, {"a": "1"})
    undo = ("--before-flush", "--at", time, "--skip-existing")
    assert "writes between them are not restored" in restore(*undo, into=source.cluster)
    assert (content(source.cluster), content(source.cluster, 1)) == ({"a": "0"}, {"a": "1"})
    restore(*undo, "--db", "0:0", into=source.cluster)
    assert content(source.cluster) == {"a": "0", "b": "between"}


@pytest.mark.slow
@pytest.mark.parametrize("flushed_twice", ["a", "b"])
def test_each_shard_is_cut_at_its_first_flush_of_a_time(
    source: Source, restore: Restore, flushed_twice: str
) -> None:
    for key in "ab":
        source.call("SET", key, 1)
    time = source.now()
    source.archiver.kill()
    source.cluster.primary_of(flushed_twice).call("FLUSHDB")
    source.everywhere("FLUSHALL")
    source.archiver.start()
    source.now()
    restore("--before-flush", "--at", time, "--skip-existing", into=source.cluster)
    assert content(source.cluster) == {"a": "1", "b": "1"}


@pytest.mark.slow
def test_flushes_of_one_time_restore_no_database_that_was_not_flushed(
    ctl: Any, source: Source, restore: Restore
) -> None:
    for key, db in (("a", 0), ("a", 1), ("b", 0)):
        source.call("SET", key, "old", db=db)
    time = source.now()
    source.archiver.kill()
    call(source.cluster.primary_of("b"), "FLUSHDB")
    call(source.cluster.primary_of("a"), "FLUSHDB", db=1)
    source.call("SET", "a", "new")
    source.archiver.start()
    source.now()
    undo = ("--before-flush", "--at", time, "--replace")
    assert ctl.json("history", str(source.archiver.folder), "--flushes")["restore"] is None
    assert "one database at a time" in restore(*undo, into=source.cluster, status=1)
    for databases in ("0:0", "1:1"):
        restore(*undo, "--db", databases, into=source.cluster)
    assert (content(source.cluster), content(source.cluster, 1)) == ({"a": "new", "b": "old"}, {"a": "old"})


@pytest.mark.slow
def test_a_flush_that_is_undone_only_in_part_is_named(source: Source, restore: Restore) -> None:
    for key in "ab":
        source.call("SET", key, 1)
    source.now()
    call(source.cluster.primary_of("b"), "FLUSHDB")
    source.now()
    node = source.cluster.primary_of("a")
    with Redis(node.host, node.port) as client:
        client.pipeline().flushdb().flushall().execute()
    source.now()
    said = restore("--before-flush", "--skip-existing", into=source.cluster)
    assert "There is also the FLUSHDB of database 0" in said
    assert "There are more flushes" not in said
    source.everywhere("FLUSHDB", db=1)
    source.now()
    assert "There are more flushes" in restore("--before-flush")


@pytest.mark.slow
def test_the_flushes_of_a_transaction_are_undone_together(ctl: Any, source: Source, restore: Restore) -> None:
    for db in (0, 1):
        source.call("SET", "a", db, db=db)
    source.now()
    node = source.cluster.primary_of("a")
    with Redis(node.host, node.port) as client:
        client.pipeline().flushdb().select(1).flushdb().execute()
    source.now()
    assert "--db 0:0 --db 1:1" in ctl.json("history", str(source.archiver.folder), "--flushes")["restore"]
    restore("--before-flush", "--skip-existing", into=source.cluster)
    assert (content(source.cluster), content(source.cluster, 1)) == ({"a": "0"}, {"a": "1"})


@pytest.mark.slow
def test_flushes_through_the_proxy_port(ctl: Any, tmp_path: Path, restore: Restore) -> None:
    with Cluster(shards=2, replicas=0, proxy=True) as cluster, archived(cluster, tmp_path) as source:
        proxy = SimpleNamespace(host=cluster.nodes[0].host, port=cluster.proxy_port)
        for db in range(3):
            call(proxy, "MSET", "a", "old", "b", "old", db=db)
        source.now()
        call(proxy, "FLUSHDB", db=1)
        for db in range(3):
            call(proxy, "SET", "a", "new", db=db)
        source.now()
        for key, commands in (("a", ["MSET", "FLUSHDB", "SET"]), ("b", ["MSET", "FLUSHDB"])):
            found = ctl.json("history", str(source.archiver.folder), "--key", key, "--db", "1")
            assert [each["command"] for each in found["changes"]] == commands
        expected = [[b"new", b"old"], [b"old", b"old"], [b"new", b"old"]]
        restore("--before-flush", "--replace", into=cluster)
        assert [call(proxy, "MGET", "a", "b", db=db) for db in range(3)] == expected
        call(proxy, "FLUSHALL")
        source.now()
        assert "before the start" in restore("--before-flush", "--at", "1d ago", status=1)
        assert "earlier release" not in restore("--before-flush", into=cluster)
        assert [call(proxy, "MGET", "a", "b", db=db) for db in range(3)] == expected


def test_nodes_that_may_not_have_sent_their_indexes(tmp_path: Path, restore: Restore) -> None:
    shutil.copytree(Path(__file__).parents[3] / "fixtures/formats/71b9b744/archive", tmp_path / "backups")
    assert "search index definitions may be missing" in restore("--at", "latest")


@pytest.mark.slow
def test_indexes_and_a_failover(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    with two_shards(replicas=1) as cluster, archived(cluster, tmp_path) as source:
        for name in ("kept", "dropped"):
            cluster.primary_of("b").call("FT.CREATE", name, "SCHEMA", "name", "TAG")
        promoted = cluster.failover(cluster.primary_of("b"))
        promoted.call("FT.DROPINDEX", "dropped")
        source.now()
        restore("--at", source.now())
    assert target.nodes[0].call("FT._LIST") == [b"kept"]


@pytest.mark.slow
def test_types_keep_their_defaults_and_rules(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    config = {"bf-initial-size": 777, "ts-duplicate-policy": "sum"}
    with two_shards(**config) as cluster, archived(cluster, tmp_path) as source:
        node = cluster.primary_of("b")
        node.call("BF.ADD", "{b}filter", "x")
        node.call("JSON.SET", "{b}json", "$", "[1]")
        node.call("TS.CREATE", "{b}raw")
        node.call("TS.CREATE", "{b}sum")
        node.call("TS.CREATERULE", "{b}raw", "{b}sum", "AGGREGATION", "sum", 10)
        for timestamp in (1, 1, 11):
            node.call("TS.ADD", "{b}raw", timestamp, 2)
        restore("--at", moment := source.now())
        for query in ("BF.INFO {b}filter", "JSON.GET {b}json", "TS.ADD {b}raw 21 1", "TS.RANGE {b}sum - +"):
            assert target.nodes[0].call(*query.split()) == node.call(*query.split())
        assert "TS.CREATERULE" in restore("--at", moment, "--exclude", "*sum")
        node.call("FLUSHALL")
        node.call("TS.ADD", "{b}raw", 31, 1)
        assert "TS.CREATERULE" in restore("--at", moment, "--skip-existing", into=cluster)
        node.call("TS.CREATERULE", "{b}raw", "{b}sum", "AGGREGATION", "sum", 10)


@pytest.mark.slow
def test_modules_and_renamed_commands(tmp_path: Path, target: Cluster, restore: Restore) -> None:
    (module := tmp_path / "mark.py").write_text(MODULE)
    config = {"loadmodule": str(module), "rename-command": "RPUSH push"}
    with two_shards(**config) as cluster, archived(cluster, tmp_path) as source:
        source.call("MARK", "a")
        source.call("PUSH", "b", 1)
        options = ("--at", source.now(), "--loadmodule", str(module))
    assert "--loadmodule" in restore(*options[:2], status=1)
    assert "RENAME b failed" in restore(*options, "--rename-command", "RENAME", "PUSH", status=1)
    assert content(target) == {}
    restore(*options, "--rename-command", "RPUSH", "PUSH")
    assert content(target) == {"a": "marked", "b": "1"}


@pytest.mark.slow
def test_a_replay_that_cannot_finish_leaves_nothing(
    source: Source, target: Cluster, restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("SET", "a", 1)
    moment, pids = source.now(), []

    async def interrupt(node: Any, *_: object) -> None:
        pids.append(int(parse_info((await node._fleet.call(node._address, "INFO")).decode())["process_id"]))
        os.kill(os.getpid(), signal.SIGINT)
        await trio.sleep_forever()

    for owner, name, replacement, status, expected in (
        (rebuild, "free_bytes", lambda: 0, 1, "MB of memory"),
        (replay, "free_bytes", lambda: 0, 1, "running out of memory"),
        (shutil, "disk_usage", lambda _: SimpleNamespace(free=0), 1, "TMPDIR"),
        (replay.ReplayNode, "replay", interrupt, 130, "interrupted"),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, replacement)
            assert expected in restore("--at", moment, status=status)
        assert content(target) == {}
    wait_until(lambda: not Path(f"/proc/{pids[0]}/cwd").exists(), "the temporary node has exited")
