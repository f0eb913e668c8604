"""The cluster has users, definitions and clients of its own, and its nodes may differ."""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.exceptions import NoPermissionError

from ctl.backup.execute.restore.load import KeyLoader
from ctl.core.execute.connect.fleet import Fleet
from ctl.importing.execute.target import LiveTarget
from ctl.verify.execute.comparison import Comparison
from live_imports import SYNC_AT_ONCE, Import, Side, started
from node.resp.client import LinkError, encode_command
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    config = {**SYNC_AT_ONCE, "cluster-databases": 4, "cluster-node-timeout": 15_000}
    cluster = testing.Cluster(shards=2, replicas=0, config=config)
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    return sides[0]


@pytest.fixture(autouse=True)
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    for node in sides[1].nodes:
        node.ask([["DEBUG", "CLOCK-OFFSET", 0], ["CONFIG", "SET", "masteruser", ""]])
    sides[1].clear()
    return sides[1]


@pytest.mark.slow
def test_a_user_of_one_node_is_not_replaced(source: Side, target: Side, ctl: Any) -> None:
    node = target.owner("a")
    source.nodes[0].call("ACL", "SETUSER", "sync", "on", ">theirs")
    node.call("ACL", "SETUSER", "sync", "on", ">ours")
    before = node.call("ACL", "LIST")
    command = ("import", source.address, "--addr", target.address, "--users", "--yes")
    assert "the cluster has another" in ctl(*command, status=1)
    node.call("CONFIG", "SET", "masteruser", "sync")
    assert "log in with it" in ctl(*command, "--replace")
    assert node.call("ACL", "LIST") == before


@pytest.mark.slow
@pytest.mark.parametrize("is_live", [False, True])
def test_users_follow_their_databases(is_live: bool, start: Any, target: Side, ctl: Any) -> None:
    server, options = start("valkey-9/valkey-server"), ("--users", "--db", "0:1", "--db", "1:0")
    limited, plain = f"limited-{is_live}", f"plain-{is_live}"
    server.execute_command("ACL", "SETUSER", limited, "on", ">pw", "~*", "+@all", "db=1")
    server.execute_command("ACL", "SETUSER", plain, "on", ">pw", "~*", "+@read")
    server.pipeline().set("a", "of 0").select(1).set("a", "of 1").select(0).execute()
    if is_live:
        with Import(server.address, target, "--live", *options) as running:
            wait_until(lambda: target.owner("a").call("ACL", "GETUSER", plain))
            for mark in ("mark", "{mark}2"):  # the first may still be part of the snapshot
                server.pipeline().select(1).set(mark, 1).select(0).execute()
                wait_until(lambda mark=mark: target.call("EXISTS", mark))
            running.stop()
    else:
        ctl("import", server.address, "--addr", target.address, *options, "--yes")

    def read(user: str, db: int) -> object:
        with Redis(port=target.owner("a").port, db=db, username=user, password="pw") as client:
            return client.get("a")

    assert (read(limited, 0), read(plain, 1)) == (b"of 1", b"of 0")
    for user, db in ((limited, 1), (plain, 0)):
        with pytest.raises(NoPermissionError):
            read(user, db)


@pytest.mark.slow
def test_a_flush_of_a_selected_database_is_made_up_for(source: Side, target: Side) -> None:
    source.call("SET", "{mark}a", 1)
    with Import(source.address, target, "--live", "--db", "0") as running:
        running.catch_up(source)
        node = target.owner("mark")
        source.call("MSET", *(f"{{mark}}{number}" for number in range(20)))
        running.catch_up(source)
        infos = calls_of(node, "config|get")
        wait_until(lambda: calls_of(node, "config|get") > infos + 2, "ctl has counted the keys")
        node.call("FLUSHDB")
        wait_until(lambda: "starts over" in running.output)
        running.catch_up(source)
        running.stop()
    assert target.call("GET", "{mark}a") == b"1"


def calls_of(node: Any, command: str) -> int:
    return int(node.info("commandstats").get(f"cmdstat_{command}", "calls=0").split(",")[0][6:])


def test_a_flush_that_the_number_of_keys_hides_is_reported(source: Side, target: Side) -> None:
    source.call("SET", "a", 1)
    with Import(source.address, target, "--live", "--db", "0:1", "--db", "1:0") as running:
        source.nodes[0].call("SELECT", 1)
        running.catch_up(source)
        source.nodes[0].call("SELECT", 0)
        target.owner("a").ask(
            [["SELECT", 1], ["MULTI"], ["FLUSHDB"], ["SET", "a", 2], ["EXEC"], ["SELECT", 0]]
        )
        running.process.send_signal(signal.SIGINT)
        assert "differs from the source" in running.result(1)["error"]


def test_the_stream_deletes_no_word_of_the_cluster(source: Side, target: Side) -> None:
    source.nodes[0].call("FT.DICTADD", "words", "theirs")
    target.owner("b").call("FT.DICTADD", "words", "own")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        source.nodes[0].call("FT.DICTDEL", "words", "theirs", "own")
        running.stop()
    assert target.owner("b").call("FT.DICTDUMP", "words") == [b"own"]


def test_one_wrong_clock_hides_no_key_of_a_file(target: Side, ctl: Any, tmp_path: Path) -> None:
    (path := tmp_path / "a.aof").write_bytes(encode_command(["SET", "a", 1, "EX", 1800]))
    target.owner("b").call("DEBUG", "CLOCK-OFFSET", 3_600_000)
    assert "the clock of" in ctl("verify", str(path), "--addr", target.address, "--ignore-extra", status=1)


def test_relative_ttls_in_a_file_use_the_time_of_the_cluster(target: Side, ctl: Any, tmp_path: Path) -> None:
    (path := tmp_path / "pipe.resp").write_bytes(encode_command(["SET", "a", 1, "EX", 1800]))
    for node in target.nodes:
        node.call("DEBUG", "CLOCK-OFFSET", 3_600_000)
    assert "missing" in ctl("verify", str(path), "--addr", target.address, status=1)
    ctl("import", str(path), "--addr", target.address, "--yes")
    assert 1500 < target.call("TTL", "a") <= 1801


@pytest.mark.slow
def test_import_mode_ends_although_its_reply_was_lost(
    start: Any, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, lost = Fleet.call, []

    async def losing(fleet: Fleet, node: Any, *args: Any, **options: Any) -> Any:
        reply = await call(fleet, node, *args, **options)
        if args[-2:] == ("import-mode", "yes") and not lost:
            lost.append(reply)
            raise LinkError(str(node), "no answer")
        return reply

    monkeypatch.setattr(Fleet, "call", losing)
    with testing.Cluster(shards=1, replicas=0, server=program("valkey-9/valkey-server")) as cluster:
        [node] = cluster.nodes
        ctl("import", start("redis-server").address, "--addr", node.address, "--cutover", "--yes")
        assert (lost, node.call("CONFIG", "GET", "import-mode")) == ([b"OK"], [b"import-mode", b"no"])


def test_new_streams_must_get_the_same_settings(start: Any, target: Side, ctl: Any) -> None:
    server = start("shoal", "--stream-idmp-duration", "3600")
    said = ctl("import", server.address, "--addr", target.address, "--live", "--dry-run", status=1)
    assert "stream-idmp-duration is '3600'" in said


def test_the_import_mode_of_an_operator_stays(source: Side, target: Side, ctl: Any) -> None:
    target.nodes[1].ask([["CONFIG", "SET", "import-mode", value] for value in ("no", "yes")])
    ctl("import", source.address, "--addr", target.address, "--cutover", "--yes")
    modes = [node.call("CONFIG", "GET", "import-mode")[1] for node in target.nodes]
    target.nodes[1].call("CONFIG", "SET", "import-mode", "no")
    assert modes == [b"no", b"yes"]


def after(monkeypatch: pytest.MonkeyPatch, owner: type, name: str, event: Any) -> None:
    original = getattr(owner, name)

    async def followed(*arguments: Any) -> None:
        await original(*arguments)
        event()

    monkeypatch.setattr(owner, name, followed)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["server", "file", "scanned source", "other database"])
def test_a_flush_during_a_single_copy_is_reported(
    way: str, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.nodes[0].ask([["SET", "a", 1], ["SAVE"]])
    flushed = (source if way == "scanned source" else target).owner("a")
    is_other = way == "other database"
    flush = [["SELECT", int(is_other)], ["FLUSHDB"], ["SELECT", 0]]
    after(monkeypatch, KeyLoader, "run", lambda: flushed.ask(flush))
    origin = str(source.nodes[0].server.directory / "dump.rdb") if way == "file" else source.address
    options = {"scanned source": ["--scan"], "other database": ["--db", "0"]}.get(way, [])
    said = ctl("import", origin, "--addr", target.address, "--yes", *options, status=int(not is_other))
    assert "FLUSHDB" in said


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["import", "verify"])
@pytest.mark.parametrize("way", ["server", "file", "scanned source"])
@pytest.mark.parametrize("db", [0, 1])
def test_only_a_flush_of_a_selected_database_fails(
    verb: str, way: str, db: int, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.nodes[0].ask([["SET", "a", 1], ["SAVE"]])
    flushed = (source if way == "scanned source" else target).owner("a")
    flushes = [[["SELECT", db], ["FLUSHDB"], ["SELECT", 0]]]
    step = (KeyLoader, "run") if verb == "import" else (Comparison, "compare_definitions")
    after(monkeypatch, *step, lambda: flushes and flushed.ask(flushes.pop()))
    origin = str(source.nodes[0].server.directory / "dump.rdb") if way == "file" else source.address
    options = ["--yes", *["--scan"] * (way == "scanned source")] if verb == "import" else []
    if verb == "verify":
        target.call("SET", "a", 1)
    said = ctl(verb, origin, "--addr", target.address, "--db", "0", *options, status=int(db == 0))
    assert "FLUSHDB" in said
    assert ("'a'" in said) == (db == 0)


@pytest.mark.parametrize("verb", ["import", "verify"])
@pytest.mark.parametrize("is_flushed", [False, True])
def test_reset_statistics_hide_no_flush(
    verb: str, is_flushed: bool, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("SET", "a", 1)
    if verb == "verify":
        target.call("SET", "a", 1)
    left = [[*[["FLUSHALL"]] * is_flushed, ["CONFIG", "RESETSTAT"]]]
    step = (KeyLoader, "run") if verb == "import" else (Comparison, "compare_definitions")
    after(monkeypatch, *step, lambda: left and target.owner("a").ask(left.pop()))
    options = ["--yes"] * (verb == "import")
    said = ctl(verb, source.address, "--addr", target.address, *options, status=int(is_flushed))
    assert "RESETSTAT" in said
    assert ("'a'" in said) == is_flushed


@pytest.mark.slow
def test_reset_statistics_hide_no_flush_from_a_cutover(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("SET", "a", 1)
    left = [[["MULTI"], ["FLUSHDB"], ["SET", "a", 2], ["CONFIG", "RESETSTAT"], ["EXEC"]]]
    after(monkeypatch, Comparison, "compare_definitions", lambda: left and target.owner("a").ask(left.pop()))
    ctl("import", source.address, "--addr", target.address, "--cutover", "--yes")
    assert target.call("GET", "a") == b"1"


@pytest.mark.slow
def test_a_cutover_verifies_a_key_that_keeps_changing_however_long_it_takes(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Decoding this hash twice on each side takes most of a second, or more."""
    run, damage = Comparison.run, [["HDEL", "hot", 1]]

    async def under_writes(comparison: Comparison, *arguments: Any) -> Any:
        caught_up = comparison.caught_up

        async def after_a_write() -> None:
            source.call("HINCRBY", "hot", "count", 1)
            await caught_up()

        if not damage:
            return await run(comparison, *arguments)
        target.call(*damage.pop())
        comparison.caught_up = after_a_write
        report = await run(comparison, *arguments)
        comparison.caught_up = caught_up
        assert report.undecided
        return report

    source.nodes[0].call("EVAL", "for i = 1, 200000 do redis.call('HSET', KEYS[1], i, i) end", 1, "hot")
    monkeypatch.setattr(Comparison, "run", under_writes)
    ctl("import", source.address, "--addr", target.address, "--cutover", "--pause", "120", "--yes")
    assert target.call("HGET", "hot", 1) == b"1"


def test_a_cutover_counts_the_keys_that_change_during_its_comparison(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("MSET", "a", 1, "gone", 1)
    later = [["MSET", "b", 1, "c", 1], ["DEL", "gone"]]
    after(monkeypatch, Comparison, "compare_definitions", lambda: source.nodes[0].ask(later))
    assert "verified: 3 keys" in ctl("import", source.address, "--addr", target.address, "--cutover", "--yes")


def test_a_flush_during_each_comparison_proves_nothing(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    after(monkeypatch, Comparison, "compare_definitions", lambda: target.nodes[0].call("FLUSHDB"))
    assert "FLUSHDB" in ctl("verify", source.address, "--addr", target.address, "--db", "0", status=1)


@pytest.mark.slow
@pytest.mark.parametrize("flushes", [1, 3])
def test_a_flush_after_the_comparison_of_a_key_is_no_cutover(
    flushes: int, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The number of keys hides the flush. One is made up for, and one in each comparison proves nothing."""
    source.call("SET", "a", 1)
    other = [["SELECT", 1], ["FLUSHDB"], ["SELECT", 0]]
    left = [[["MULTI"], ["FLUSHDB"], ["SET", "a", 2], ["EXEC"]], *[other] * (flushes - 1)]
    after(monkeypatch, Comparison, "compare_definitions", lambda: left and target.owner("a").ask(left.pop()))
    command = ("import", source.address, "--addr", target.address, "--cutover", "--db", "0", "--yes")
    said = ctl(*command, status=int(flushes == 3))
    assert ("still accepts writes" if flushes == 3 else "copied again") in said
    assert target.call("GET", "a") == (b"2" if flushes == 3 else b"1")


@pytest.mark.parametrize("replaces", [False, True])
def test_a_key_that_a_client_creates_during_the_load_is_its_own(
    replaces: bool, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("SET", "a", "theirs")
    after(monkeypatch, LiveTarget, "find_own_keys", lambda: target.call("SET", "a", "ours"))
    command = ("import", source.address, "--addr", target.address, "--cutover", "--yes")
    said = ctl(*command, *["--replace"] * replaces, status=int(not replaces))
    assert ("replaced 1 key" if replaces else "already there and kept") in said
    assert target.call("GET", "a") == (b"theirs" if replaces else b"ours")


@pytest.mark.slow
@pytest.mark.parametrize("way", ["server", "file"])
def test_keys_that_a_restart_loses_during_a_verification_are_not_equal(
    way: str, source: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash() -> None:
        node.kill()
        node.restart()

    source.nodes[0].ask([["SET", "a", 1], ["SAVE"]])
    origin = str(source.nodes[0].server.directory / "dump.rdb") if way == "file" else source.address
    after(monkeypatch, Comparison, "compare_definitions", crash)
    with testing.Cluster(shards=1, replicas=0) as cluster:
        [node] = cluster.nodes
        node.call("SET", "a", 1)
        assert "restarted" in ctl("verify", origin, "--addr", node.address, status=1)


def test_a_scan_fails_if_a_full_sync_empties_its_replica(
    target: Side, start: Any, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def follow_an_empty_primary() -> None:
        replica.replicaof("127.0.0.1", start("redis-server").port)
        wait_until(lambda: replica.info()["master_link_status"] == "up")

    primary = start("redis-server")
    primary.set("a", 1)
    replica = start("redis-server", "--replicaof", "127.0.0.1", str(primary.port))
    wait_until(lambda: replica.info()["master_link_status"] == "up")
    after(monkeypatch, KeyLoader, "run", follow_an_empty_primary)
    said = ctl("import", replica.address, "--addr", target.address, "--scan", "--yes", status=1)
    assert "keys may be missing" in said


def test_keys_that_a_failover_loses_during_a_verification_are_not_equal(
    source: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def take_over() -> None:
        if replica.call("ROLE")[0] == b"slave":
            replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
            wait_until(lambda: primary.call("ROLE")[0] == b"slave")

    after(monkeypatch, Comparison, "compare_definitions", take_over)
    config, redis = {"cluster-node-timeout": 60_000}, program("redis-server")
    with testing.Cluster(shards=1, replicas=1, config=config, server=redis) as cluster:
        primary, [replica] = cluster.primary_of("a"), cluster.replicas_of("a")
        replica.call("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
        primary.call("CLIENT", "KILL", "TYPE", "replica")
        for node in (source, primary):
            node.call("SET", "a", 1)
        assert "'a': missing" in ctl("verify", source.address, "--addr", primary.address, status=1)


def test_a_filter_that_splits_a_compaction_rule_is_reported(source: Side, target: Side, ctl: Any) -> None:
    lines = ("TS.CREATE raw{a}", "TS.CREATE sum{a}", "TS.CREATERULE raw{a} sum{a} AGGREGATION sum 10")
    source.nodes[0].ask([line.split() for line in lines])
    with Import(source.address, target, "--live", "--exclude", "raw*") as running:
        running.catch_up(source)
        running.process.send_signal(signal.SIGINT)
        assert "compaction rule" in str(running.result(1)["skipped"])
    command = ("import", source.address, "--addr", target.address, "--replace", "--exclude", "sum*")
    assert "compaction" in ctl(*command, "--cutover", "--dry-run", status=1)
    ctl(*command, "--live", "--dry-run")


@pytest.mark.slow
@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("end", ["expires", "is deleted"])
def test_a_key_that_a_client_no_longer_has_is_no_conflict(
    is_known: bool, end: str, source: Side, target: Side
) -> None:
    """Import mode holds back the removal of an expired key."""
    if is_known:
        target.call("SET", "a", "ours")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        target.call("SET", "a", "ours")
        target.call("PEXPIRE", "a", 1) if end == "expires" else target.call("DEL", "a")
        wait_until(lambda: not target.call("EXISTS", "a"))
        source.call("RPUSH", "a", "theirs")
        running.stop()
    assert (target.call("LRANGE", "a", 0, -1), target.call("TTL", "a")) == ([b"theirs"], -1)


@pytest.mark.parametrize("pattern", [b"~caf\xe9:*", "~a\N{NO-BREAK SPACE}allkeys".encode()])
def test_a_user_is_not_copied_with_other_rules(pattern: bytes, start: Any, target: Side, ctl: Any) -> None:
    server = start("redis-server")
    server.execute_command("ACL", "SETUSER", "odd", "on", "nopass", "+get", pattern)
    command = ("import", server.address, "--addr", target.address, "--users", "--yes")
    for options in (["--dry-run"], []):
        assert "ACL user odd" in ctl(*command, *options, status=1)
    assert target.nodes[0].call("ACL", "GETUSER", "odd") is None
