"""`ctl cluster history` on the archives of real clusters."""

import os
import shutil
import subprocess

import pytest
import redis
import trio

from archiving import Archiver, now_ms
from ctl.backup.execute.archive.history import find_flushes
from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.times import format_time
from programs import server_program
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

DATABASES = {"cluster-databases": 4}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(shards=3, replicas=1, config=DATABASES) as cluster:
        yield cluster


@pytest.fixture
def archiver(cluster, tmp_path):
    with Archiver(tmp_path / "my backups", "--addr", cluster.nodes[0].address) as archiver:
        yield archiver


def send(node, *commands):
    with redis.Redis(node.host, node.port, single_connection_client=True) as client:
        client.response_callbacks.clear()
        return [client.execute_command(*each.split()) for each in commands][-1]


def history(ctl, archiver, *options):
    archiver.moment()
    return ctl.json("history", str(archiver.folder), *options)


def lines(document):
    return [" ".join([each["command"], *each["arguments"]]) for each in document["changes"]]


def paste(ctl, cluster, output):
    """Runs the last line of the output, as a shell would split it."""
    words = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {output.splitlines()[-1]}"])
    ctl(*map(os.fsdecode, words.split(b"\0")[2:-1]), "--addr", cluster.nodes[0].address, "--yes")


@pytest.mark.slow
def test_only_commands_that_write_the_key_are_listed(ctl, cluster, archiver):
    listed = [
        "MSET {k}a 1 k 2", "RENAME k {k}b", "COPY {k}b k", "SUNIONSTORE k {k}set", "SMOVE {k}set k 1",
        "SORT {k}set STORE k", "ZUNIONSTORE k 1 {k}set",
    ]  # fmt: skip
    unlisted = [
        "SET {k}a k",
        "MSET {k}a k",
        "ZUNIONSTORE {k}z 1 k",
        "COPY k {k}c",
        "COPY k k DB 2",
        "PUBLISH k k",
    ]
    node = cluster.primary_of("k")
    send(node, "SADD {k}set 1 2", *listed, *unlisted, "MOVE k 1", "SELECT 1", "FLUSHDB")
    send(node, "MULTI", "INCR k", "DECR k", "EXEC")
    for each in cluster.primaries:
        each.call("FLUSHDB")
    found = history(ctl, archiver, "--key", "k")
    assert lines(found) == [*listed, "MOVE k 1", "INCR k", "DECR k", "FLUSHDB"]
    assert [each["command"] for each in found["changes"] if each["in_transaction"]] == ["INCR", "DECR"]
    assert lines(history(ctl, archiver, "--key", "k", "--db", "1")) == ["MOVE k 1", "FLUSHDB"]


@pytest.mark.slow
def test_compactions_are_said_to_be_missing(ctl, cluster, archiver):
    send(cluster.primary_of("t"), "TS.CREATE {t}sum", "SET t 1")
    assert history(ctl, archiver, "--key", "t")["notes"] == []
    for key in ("{t}sum", "unchanged"):
        assert "compaction rule" in ctl("history", str(archiver.folder), "--key", key)


@pytest.mark.slow
def test_the_printed_command_restores_only_that_key(ctl, cluster, archiver):
    key, similar = b"{k}\xff\x1b[2J'*\n", b"{k}\xff\x1b[2J'similar\n"
    node = cluster.primary_of("k")
    node.call("MSET", key, "good", similar, "old")
    archiver.moment()
    node.call("MSET", *[similar, "new"] * 10, key, "é" * 100_000)
    archiver.moment()
    output = ctl("history", str(archiver.folder), "--key", os.fsdecode(key))
    assert rf"""MSET … "{{k}}\xff\x1b[2J'*\n" {"é" * 40}…""" in output
    paste(ctl, cluster, output)
    assert node.call("MGET", key, similar) == [b"good", b"new"]


def test_a_flush_of_the_cluster_is_one_line_and_can_be_undone(ctl, cluster, archiver):
    cluster.primary_of("kept").call("SET", "kept", "1")
    before = format_time(archiver.moment() - 1)
    for each in cluster.primaries:
        each.call("FLUSHALL")
    after = format_time(archiver.moment())
    assert history(ctl, archiver, "--flushes", "--since", after)["flushes"] == []
    assert history(ctl, archiver, "--flushes", "--until", before)["flushes"] == []
    assert f" UTC' is {after} (" in ctl(
        "history", str(archiver.folder), "--until", after.replace("Z", " UTC")
    )
    output = ctl("history", str(archiver.folder), "--flushes")
    assert "Z  FLUSHALL on 3 of 3 shards\n1 flush from" in output
    paste(ctl, cluster, output)
    assert cluster.primary_of("kept").call("GET", "kept") == b"1"


@pytest.mark.slow
def test_a_slot_flush_is_listed_and_can_be_undone(ctl, cluster, archiver):
    node, slot = cluster.primary_of("kept"), cluster.slot_of("kept")
    node.call("SET", "kept", "2")
    since = format_time(archiver.moment())
    node.call("CLUSTER", "FLUSHSLOT", slot)
    assert lines(history(ctl, archiver, "--key", "kept", "--since", since)) == ["DEL kept"]
    output = ctl("history", str(archiver.folder), "--flushes")
    assert f"FLUSHSLOT of slot {slot}" in output
    paste(ctl, cluster, output)
    assert node.call("GET", "kept") == b"2"


@pytest.mark.slow
def test_the_database_is_known_after_a_snapshot_and_a_failover(ctl, cluster, tmp_path):
    send(cluster.primary_of("n"), "SELECT 2", "SET n 1", "WAIT 1 0")
    with Archiver(tmp_path / "backups", "--addr", cluster.nodes[0].address) as archiver:
        send(cluster.primary_of("n"), "SELECT 2", "SET n 2")
        archiver.moment()
        promoted = cluster.failover(cluster.primary_of("n"))
        archiver.moment()
        send(promoted, "SELECT 2", "SET n 3")
        assert lines(history(ctl, archiver, "--key", "n", "--db", "2")) == ["SET n 2", "SET n 3"]


@pytest.mark.slow
def test_a_history_spans_backups(ctl, cluster, tmp_path, monkeypatch):
    monkeypatch.setattr("ctl.backup.execute.archive.history.MARGIN_MS", 0)
    with Archiver(tmp_path / "backups", "--addr", cluster.nodes[0].address, "--every", "2s") as archiver:
        send(cluster.primary_of("k"), "FLUSHALL", "SET k 1")
        written_ms = archiver.moment()
        wait_until(lambda: archiver.index().starting_points[-1].time_ms > written_ms, "another backup")
        since = format_time(archiver.moment())
        send(cluster.primary_of("k"), "SET k 2")
        assert lines(history(ctl, archiver, "--key", "k")) == ["FLUSHALL", "SET k 1", "SET k 2"]
        assert lines(history(ctl, archiver, "--key", "k", "--since", since)) == ["SET k 2"]

    async def latest_flush():
        async with open_archive(archiver.folder, ObjectStore()) as archive:
            return (await find_flushes(archive, None, {}))[0]

    assert trio.run(latest_flush).after_ms <= written_ms


@pytest.mark.slow
def test_a_renamed_flush_is_found_in_a_store_and_undone(ctl, tmp_path):
    stored = f'{tmp_path}/store/"$BACKUP_NAME"'
    with Cluster(shards=1, replicas=0, config={"rename-command": "FLUSHALL WIPE"}) as cluster:
        [node], folder = cluster.nodes, tmp_path / "backups"
        with Archiver(
            folder, "--addr", node.address, "--store-with", f'install -D "$BACKUP_FILE" {stored}'
        ) as archiver:
            send(node, "SET k 1", "WIPE")
            archiver.moment()
            archiver.stop()
        shutil.rmtree(folder)
        options = ["--fetch-with", f'cp {stored} "$BACKUP_FILE"', "--rename-command", "flushall", "wipe"]
        output, warning = ctl("history", str(folder), "--flushes", *options).split("\nctl: ")
        assert "store" in warning
        paste(ctl, cluster, output)
        assert node.call("GET", "k") == b"1"


@pytest.mark.slow
def test_gaps_are_stated(ctl, cluster, archiver):
    archiver.stop()
    cluster.primary_of("k").call("SET", "k", "missed")
    stopped_ms = now_ms()
    wait_until(lambda: now_ms() > stopped_ms + 3000, "the interruption counts as a gap")
    archiver.start()
    listed = history(ctl, archiver)
    [gap] = [each for each in listed["gaps"] if each["from"] <= format_time(stopped_ms) < each["to"]]
    assert gap["to"] in [each["from"] for each in listed["periods"]]
    assert gap in history(ctl, archiver, "--flushes")["gaps"]
    assert f"gap: {gap['reason']}" in ctl("history", str(archiver.folder))
    output = ctl("history", str(archiver.folder), "--key", "k")
    assert f"commands may be missing: {gap['reason']})\n{gap['from']}  SET k missed" in output


@pytest.mark.slow
def test_damage_is_an_error_and_not_a_shorter_list(ctl, archiver):
    archiver.stop()
    segment = sorted(archiver.folder.glob("changes/*.log"))[-2]
    segment.write_bytes(segment.read_bytes()[:-60])
    assert segment.name in str(ctl.json("history", str(archiver.folder), "--flushes", status=1)["error"])


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", "redis-8/redis-server", "valkey-9/valkey-server"])
def test_slot_migrations_are_not_changes(ctl, tmp_path, server):
    with Cluster(shards=3, replicas=0, server=server_program(server)) as cluster:
        address, slot = ("--addr", cluster.nodes[0].address), str(cluster.slot_of("k"))
        with Archiver(tmp_path / "backups", *address) as archiver:
            for method in ([], ["--no-atomic"], []):
                source = cluster.primary_of("k")
                source.call("INCR", "k")
                archiver.moment()
                target = next(each for each in cluster.primaries if each is not source)
                ctl("reshard", *address, "--slot", slot, "--to", target.address, "--yes", *method)
            target.call("DEL", "k")
            archiver.moment()
    assert lines(ctl.json("history", str(archiver.folder), "--key", "k")) == ["INCR k"] * 3 + ["DEL k"]
    assert ctl.json("history", str(archiver.folder), "--flushes")["flushes"] == []


@pytest.mark.parametrize(
    ("options", "message"),
    [([], "has no archive"), (["--db", "1"], "needs --key"), (["--flushes", "--key", ""], "exclusive")],
)
def test_usage_errors(ctl, tmp_path, options, message):
    assert message in ctl("history", str(tmp_path), *options, status=2)
