"""An import loses, doubles and revives nothing, whatever happens meanwhile."""

from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from ctl.importing.execute.live import SyncSession
from gossip.slots import key_slot
from live_imports import SYNC_AT_ONCE, Import, Side, compare_sides, started
from programs import program
from seeded import slow_after
from shoal import testing
from waiting import wait_until
from wire import packed

pytestmark = pytest.mark.costly

LIBRARY = "#!lua name=gone\nredis.register_function('f', function() end)"


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    cluster = testing.Cluster(
        shards=2, replicas=0, config={"cluster-databases": 4, "cluster-node-timeout": 15_000}
    )
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    return sides[0]


@pytest.fixture(autouse=True)
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    sides[1].clear()
    return sides[1]


def run(source: Side, *lines: str) -> None:
    source.nodes[0].ask([line.split() for line in lines])


def imported(source: str | Path, target: Side, *options: str, status: int = 0) -> Any:
    with Import(source, target, *options) as running:
        return running.result(status)


def file_of(folder: Path, *lines: str) -> Path:
    path = folder / "commands.aof"
    path.write_bytes(b"".join(packed([line.encode().split()]) if line else b"\r\n" for line in lines))
    return path


@pytest.mark.slow
@pytest.mark.parametrize("server", [None, "valkey-9/valkey-server", "redis-8/redis-server"])
def test_a_key_that_looks_expired_may_be_renewed(server: str | None) -> None:
    """The source's own import mode stands in for a renewal that is still on its way."""
    cluster = testing.Cluster(shards=1, replicas=0, server=server and program(server))
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        source.nodes[0].freeze()
        run(source, "SET early v PXAT 1000", "HSET h f v g v", "HPEXPIREAT h 1000 FIELDS 1 f")
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            run(source, "SET late v PXAT 1000", "APPEND late w")
            running.catch_up(source)
            run(source, "EXPIRE early 3600", "PERSIST late", "HPERSIST h FIELDS 1 f")
            running.stop()
        assert [target.call("GET", key) for key in ("early", "late")] == [b"v", b"vw"]
        compare_sides(source, target)
        assert b"yes" not in target.nodes[0].call("CONFIG", "GET", "import-mode")


@pytest.mark.slow
def test_a_file_gives_the_same_data_each_time(target: Side, tmp_path: Path) -> None:
    lines = (
        "",
        "SET k v PXAT 1000",
        "EXPIRE k 3600",
        "",
        "INCRBY balance 100",
        "MULTI",
        "DEL k",
        "DISCARD",
        "",
    )
    for options in ((), ("--replace",)):
        imported(file_of(tmp_path, *lines), target, "--format", "aof", *options)
        assert [target.call("GET", key) for key in ("k", "balance")] == [b"v", b"100"]


@pytest.mark.slow
@pytest.mark.parametrize("options", slow_after(1, [(), ("--replace",), ("--skip-existing",)]))
def test_a_file_deletes_nothing_in_the_cluster(options: tuple[str], target: Side, tmp_path: Path) -> None:
    target.call("SET", "moved", "new")
    imported(file_of(tmp_path, "FLUSHALL", "MSET moved old stayed 1", "DEL moved"), target, *options)
    assert [target.call("GET", key) for key in ("moved", "stayed")] == [b"new", b"1"]


@pytest.mark.slow
def test_commands_of_a_file_that_fail_are_named(target: Side, tmp_path: Path) -> None:
    done = imported(file_of(tmp_path, "SET k v", "LPUSH k v"), target, status=1)
    assert "WRONGTYPE" in done["skipped"]["LPUSH k"]
    refusal = imported(file_of(tmp_path, "SET k v NEW"), target, "--dry-run", status=1)
    assert "cannot be replayed: SET k: ERR syntax error" in refusal["error"]


@pytest.mark.slow
def test_a_file_is_replayed_with_the_defaults_of_the_cluster(target: Side, tmp_path: Path) -> None:
    run(target, "CONFIG SET bf-initial-size 777")
    imported(file_of(tmp_path, "BF.ADD filter a"), target)
    run(target, "CONFIG SET bf-initial-size 100")
    assert 777 in target.call("BF.INFO", "filter")


@pytest.mark.slow
def test_slots_that_a_node_gave_away_stay_deleted(target: Side, tmp_path: Path) -> None:
    slot = key_slot(b"a")
    imported(file_of(tmp_path, "SET a 1", "SET b 1", f"TRIMSLOTS RANGES 1 {slot} {slot}"), target)
    assert list(target.data()) == [(0, b"b")]


def test_a_resume_removes_only_what_the_source_deleted(source: Side, target: Side, ctl: Any) -> None:
    target.call("SET", "own", 1)
    run(source, "SET token 1", "FT.CREATE gone SCHEMA t TEXT")
    with Import(source.address, target, "--live") as killed:
        killed.catch_up(source)
        run(source, "SET later 1", "INCR count", "SET x 1", "DEL own x")
        source.nodes[0].call("FUNCTION", "LOAD", LIBRARY)
        killed.catch_up(source)
    run(target, "CONFIG SET import-mode no", "CONFIG SET import-mode yes")  # as it stays on Valkey
    assert "in import mode" in ctl("check", "--addr", target.address, status=1)
    run(source, "DEL token later mark", "INCR count", "FUNCTION FLUSH", "FT.DROPINDEX gone")
    assert "--replace" in imported(source.address, target, "--cutover", status=1)["hint"]
    assert imported(source.address, target, "--cutover", "--replace")["verified"]
    assert {key: each.content for (_, key), each in target.data().items()} == {
        b"own": [b"1"],
        b"count": [b"2"],
    }
    assert target.nodes[0].ask([["FUNCTION", "LIST"], ["FT._LIST"]]) == [[], []]
    assert "in import mode" not in ctl("check", "--addr", target.address, status=None)


def test_a_new_key_does_not_change_one_of_the_cluster(source: Side, target: Side) -> None:
    target.call("SET", "own", 5)
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "INCR own")
        assert running.result(1)["conflicts"] == ["own"]
    assert target.call("GET", "own") == b"5"


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--replace",), ("--scan",)])
def test_keys_that_clients_create_meanwhile_are_their_own(
    options: tuple[str], source: Side, target: Side
) -> None:
    run(source, "CONFIG SET notify-keyspace-events EA", "SET again 1")
    with Import(source.address, target, "--live", *options) as running:
        running.catch_up(source)
        run(source, "DEL again")
        running.catch_up(source)
        for key in ("again", "deleted", "count"):
            target.call("SET", key, 5)
        target.call("SADD", "{s}read", "ours")
        run(source, "SET x 1", "DEL x again deleted", "SADD {s}in a", "SUNIONSTORE {s}out {s}in {s}read")
        running.catch_up(source)
        run(source, "INCR count")
        if options == ("--replace",):
            assert "replaced 1 key of the cluster's own, such as 'count'" in str(running.stop()["notes"])
        else:
            assert running.result(1)["conflicts"] == ["count"]
    assert target.call("GET", "count") == (b"1" if options == ("--replace",) else b"5")
    assert [target.call("GET", key) for key in ("again", "deleted")] == [b"5", b"5"]
    assert target.call("SMEMBERS", "{s}out") == [b"a"]


def test_a_key_of_a_client_holds_up_only_the_writes_that_depend_on_it(source: Side, target: Side) -> None:
    run(source, "TS.CREATE {t}a", "TS.CREATE {t}b", "TS.CREATERULE {t}a {t}b AGGREGATION sum 10")
    with Import(source.address, target, "--live", "--replace") as running:
        running.catch_up(source)
        target.call("RPUSH", "own", "ours")
        writes = ("TS.ADD {t}a 1 1", "TS.ADD {t}a 20 1", "DEL {t}a", "RPUSH own x y", "RPOPLPUSH own moved")
        source.nodes[0].ask([line.split() for line in ("MULTI", *writes, "LPOP own", "RPUSH own z", "EXEC")])
        assert running.stop()["resyncs"] == 0
    compare_sides(source, target)


def test_queues_cost_only_their_changes(source: Side, target: Side) -> None:
    def traffic() -> int:
        return sum(int(node.info("stats")["total_net_input_bytes"]) for node in target.nodes)

    source.call("RPUSH", "queue", *(f"job-{number**3}" for number in range(20_000)))
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        before = traffic()
        run(source, *["LMOVE queue working LEFT RIGHT"] * 100, "LPOP working", "RPOPLPUSH working queue")
        run(source, "XADD s * f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
        run(source, "CLIENT KILL TYPE replica", "INCR count")
        assert running.stop()["resyncs"] == 0
        assert traffic() - before < 50_000
    compare_sides(source, target)


def test_a_compaction_rule_across_slots_is_reported(source: Side, target: Side) -> None:
    run(source, "TS.CREATE a", "TS.CREATE b", "TS.CREATERULE a b AGGREGATION sum 10")
    assert list(imported(source.address, target, status=1)["skipped"]) == ["compaction rule from 'a' to 'b'"]


@pytest.mark.slow
@pytest.mark.parametrize("way", [(), ("--cutover",), ("--scan",)])
def test_a_dry_run_names_what_the_run_leaves_out(way: tuple[str], source: Side, target: Side) -> None:
    run(source, "TS.CREATE a", "TS.CREATE b", "TS.CREATERULE a b AGGREGATION sum 10", "MSET own 1 new 1")
    source.nodes[0].call("FUNCTION", "LOAD", LIBRARY)
    target.nodes[0].call("FUNCTION", "LOAD", f"{LIBRARY} -- another")
    target.call("SET", "own", 2)
    lines = imported(source.address, target, "--dry-run", *way, status=1)["left_out"]
    assert [line.split(":")[0] for line in lines] == [
        "own",
        "library gone",
        "compaction rule from 'a' to 'b'",
    ]
    assert not imported(source.address, target, "--dry-run", "--replace", "--exclude", "[ab]", *way)[
        "left_out"
    ]
    assert list(target.data()) == [(0, b"own")]
    assert not target.nodes[1].call("FUNCTION", "LIST")


def test_a_swap_affects_only_the_imported_keys(source: Side, target: Side) -> None:
    target.call("SET", "own", 1)
    run(source, "SET zero 0", "SELECT 1", "SET one 1", "SELECT 0")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "SET later 1", "SWAPDB 0 1")
        wait_until(lambda: not target.call("EXISTS", "zero"), "the import has followed")
        running.catch_up(source)
        running.stop()
    assert target.call("DEL", "own") == 1
    compare_sides(source, target)


def test_filters_and_databases(source: Side, target: Side) -> None:
    run(source, "MSET app:1 1 app:tmp 2 other 3", "SELECT 9", "MSET app:2 4 app:3 5", "SELECT 0")
    options = ("--match", "app:*", "--match", "mark", "--exclude", "*tmp", "--db", "0", "--db", "9:2")
    with Import(source.address, target, "--live", *options) as running:
        running.catch_up(source)
        run(source, "RENAME other app:4", "INCR app:4", "RENAME app:1 left", "DEL mark")
        run(source, "SELECT 9", "MOVE app:3 0", "SELECT 0")
        assert running.stop()["filtered"] == 2
    found = {at: key.content[0] for at, key in target.data().items()}
    assert found == {(0, b"app:4"): b"4", (0, b"app:3"): b"5", (2, b"app:2"): b"4"}
    assert "needs database 7" in imported(source.address, target, "--db", "9:7", status=1)["error"]


def test_users_come_along_on_request(source: Side, target: Side) -> None:
    run(source, "ACL SETUSER app on >secret ~app:* +@all -psync")
    assert "ACL users (app)" in imported(source.address, target)["notes"][0]
    assert imported(source.address, target, "--users")["users"] == ["app"]
    for node in target.nodes:
        assert node.call("ACL", "GETUSER", "app") == source.nodes[0].call("ACL", "GETUSER", "app")
    login = ("--source-user", "app", "--source-password", "secret")
    assert "needs PSYNC" in imported(source.address, target, "--dry-run", *login, status=1)["error"]


@pytest.mark.guarantee
@pytest.mark.parametrize("key", ["a", "stray"])
def test_a_cutover_verifies_first(
    key: str, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A wrong key is copied again. One that another client has created is not ours to delete."""
    cut_over = SyncSession.cut_over

    async def after_damage(*args: Any) -> None:
        target.call("SET", key, "wrong")
        await cut_over(*args)

    monkeypatch.setattr(SyncSession, "cut_over", after_damage)
    run(source, "SET a 1")
    said = ctl(
        "import", source.address, "--addr", target.address, "--cutover", "--yes", status=int(key != "a")
    )
    assert ("Send clients" in said) == (key == "a")
    assert f"'{key}'" in said
    assert target.call("GET", "a") == b"1"


def fail_over(side: Side) -> None:
    replica = next(node for node in side.nodes if node not in side.primaries())
    replica.call("CLUSTER", "FAILOVER")
    wait_until(lambda: replica in side.primaries(), "the replica has taken over")


def move_slot(side: Side) -> None:
    slot, owner = key_slot(b"count"), side.owner("count")
    other = next(node for node in side.primaries() if node is not owner)
    owner.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", other.server.node_id)
    wait_until(lambda: side.owner("count") is other, "the slot has moved")


@pytest.mark.slow
def test_an_import_outlasts_failovers_and_slot_moves_on_both_sides() -> None:
    one, two = (
        testing.Cluster(shards=2, replicas=1, config={**SYNC_AT_ONCE, "cluster-node-timeout": 15_000})
        for _ in range(2)
    )
    with started(one) as source, started(two) as target, Import(source.address, target, "--live") as running:
        for side, event in product((source, target), (move_slot, fail_over)):
            source.call("SET", "token", 1)
            running.catch_up(source)
            notice = "has taken over" if (side, event) == (source, fail_over) else "starts over"
            before = running.output.count(notice)
            event(side)
            side.setup.settle()
            source.call("INCR", "count")
            source.call("DEL", "token")
            wait_until(lambda before=before, notice=notice: running.output.count(notice) > before)
        running.catch_up(source)
        running.stop()
        compare_sides(source, target)
