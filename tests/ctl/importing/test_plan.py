"""ctl.importing.plan: commands of a server without slots, split for a cluster."""

from typing import Any

import pytest

from ctl.backup.plan.restore import DatabaseMap
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.backup.plan.stream import CommandInfo, check_commands, command_table, databases, pop_and_push, split
from ctl.core.plan.loss_signs import has_reset_statistics, has_skipped_writes
from ctl.core.plan.steps import PlanError
from ctl.importing.plan import History, lost_data, plan_import, possible_loss
from ctl.snapshot import Address
from ctl.sources.plan.origin import DataSource, is_keydb

THREE = KeySelection(databases=((3, 0),))


def test_the_table_says_which_commands_have_one_key() -> None:
    rows = [
        [b"GET", 2, [b"readonly"], 1, 1, 1, []],
        [b"sort", -2, [b"write", b"movablekeys"], 1, 1, 1],
        [b"xgroup", -2, [], 0, 0, 0],
        b"nonsense",
    ]
    found = {name: info.has_one_key for name, info in command_table(rows).items()}
    assert found == {b"get": True, b"sort": False, b"xgroup": False}


@pytest.mark.parametrize(
    ("command_line", "parts"),
    [
        (b"MSETNX a 1 b 2", [b"SET a 1", b"SET b 2"]),
        (b"DEL a b a", [b"DEL a", b"DEL b", b"DEL a"]),
        (b"SMOVE a b m", [b"SADD b m", b"SREM a m"]),
        (b"SMOVE a a m", []),
    ],
)
def test_multi_key_commands_are_split_by_key(command_line: bytes, parts: list[bytes]) -> None:
    assert list(map(b" ".join, split(command_line.split()))) == parts


def test_a_list_move_is_a_pop_and_a_push() -> None:
    assert pop_and_push(b"LMOVE a b left right".split()) == ((b"LPOP", b"a"), (b"RPUSH", b"b"))
    assert pop_and_push(b"RPOPLPUSH a b".split()) == ((b"RPOP", b"a"), (b"LPUSH", b"b"))


@pytest.mark.parametrize(
    ("command_line", "touched"),
    [
        (b"SET a 1", {3}),
        (b"MOVE a 0", {3, 0}),
        (b"COPY a b DB 1 REPLACE", {3, 1}),
        (b"COPY a db", {3}),
        (b"SWAPDB 1 2", {1, 2}),
    ],
)
def test_a_command_may_touch_other_databases(command_line: bytes, touched: set[int]) -> None:
    assert databases(command_line.split(), 3) == touched


def planned(
    clusters: Any, origin: DataSource, selection: KeySelection = EVERYTHING, mode: Any = "copy"
) -> Any:
    snapshot = clusters.build(*clusters.three_shards())
    return plan_import(snapshot, origin, "refuse", DatabaseMap(selection), mode, ())


def test_other_databases_have_to_be_chosen(clusters: Any) -> None:
    origin = DataSource("there", keys=5, databases=frozenset({0, 3}))
    with pytest.raises(PlanError, match="database 3"):
        planned(clusters, origin)
    assert [DatabaseMap(EVERYTHING, 4).goal(db) for db in (-1, 0, 3, 4)] == [None, 0, 3, None]
    assert [DatabaseMap(THREE, 4).goal(db) for db in (0, 3)] == [None, 0]
    plan = planned(clusters, origin, THREE)
    assert "5 keys" in plan.lines[0]
    assert plan.risks == ("Left out: 1 other database (0).",)


def test_only_one_shard_is_copied_as_of_one_moment(clusters: Any) -> None:
    for shards in (1, 2):
        origin = DataSource("there", nodes=tuple(Address("there", port) for port in range(shards)), keys=5)
        assert ("one moment" in planned(clusters, origin).lines[0]) == (shards == 1)


def test_commands_of_files_have_to_be_known_and_harmless() -> None:
    table = {b"set": CommandInfo(True), b"replicaof": CommandInfo(False, frozenset({b"admin"}))}
    check_commands("a.aof", {b"set": 2}, table)
    with pytest.raises(PlanError, match=r"has GET2 \(3 times\), which the cluster does not know"):
        check_commands("a.aof", {b"set": 2, b"get2": 3}, table)
    with pytest.raises(PlanError, match=r"has REPLICAOF \(1 time\), which cannot be imported"):
        check_commands("a.aof", {b"replicaof": 1}, table)


def test_a_pause_long_enough_for_a_sentinel_failover_gives_a_warning(clusters: Any) -> None:
    def risks(mode: Any, *, watched: bool) -> str:
        origin = DataSource("there", keys=5, databases=frozenset({0}), watched=watched)
        return " ".join(planned(clusters, origin, mode=mode).risks)

    assert "Give a shorter --pause" in risks("cutover", watched=True)
    assert "down-after" not in risks("copy", watched=True) + risks("cutover", watched=False)


OLD = History("a", "run", "id", 100, flushes=1, counters={"cmdstat_info": "calls=5"})
OTHER = History("c", "other run", "other id", 5, counters=OLD.counters)


@pytest.mark.parametrize(
    ("now", "why"),
    [
        pytest.param(OLD._replace(offset=200), None, id="later"),
        pytest.param(OLD._replace(replication_id="new"), None, id="backlog-freed"),
        pytest.param(History("a", "new", "new", 100, "id", 101), None, id="clean-restart"),
        pytest.param(History("b", "new", "new", 90, "id", 91), "replaced", id="lagging-replica-promoted"),
        pytest.param(History("a", "new", "new", 90, "id", 91), "restarted", id="old-snapshot"),
        pytest.param(History("z", "new", "new", 90, "id", 91), "restarted", id="old-snapshot-elsewhere"),
        pytest.param(History("a", "new", "new", 500), "restarted", id="empty-restart"),
        pytest.param(History("b", "new", "new", 500), "restarted", id="empty-replica-promoted"),
        pytest.param(OLD._replace(replication_id="new", is_replica=True), "restarted", id="full-sync"),
        pytest.param(OLD._replace(flushes=2), "flushed", id="flush"),
    ],
)
def test_a_source_has_lost_data_unless_its_history_continues(now: History, why: str | None) -> None:
    for others in ([], [OTHER]):
        found = lost_data([OLD, *others], [now, *others], {"run"})
        assert found is None if why is None else why in (found or "")


def test_shards_may_come_and_go_but_not_vanish() -> None:
    assert lost_data([OLD], [OLD, OTHER]) is None
    assert lost_data([OLD, OTHER], [OLD], {"run", "other run"}) is None
    assert lost_data([OLD, OTHER], [OLD], {"run"})


def test_only_the_same_counters_rule_out_a_loss() -> None:
    later = OLD._replace(offset=200, counters={"cmdstat_info": "calls=9"})
    assert possible_loss([OLD, OTHER], [OTHER, later]) is None
    assert possible_loss([], [OLD])
    assert possible_loss([OLD], [OLD, OTHER])
    assert possible_loss([OLD, OTHER], [OLD])
    assert possible_loss([later], [OLD._replace(offset=200)])
    assert possible_loss([replica := OLD._replace(is_replica=True)], [replica])


def test_a_reset_shows_on_a_busy_redis_without_subcommands() -> None:
    """Redis 6.2 has one line for all of CONFIG, and the calls in total may have caught up."""
    before = {"cmdstat_config": "calls=1", "cmdstat_get": "calls=50", "cmdstat_pubsub": "calls=1"}
    reset = {"cmdstat_config": "calls=1", "cmdstat_get": "calls=900"}
    for now, is_reset in ((reset, True), (before | reset, False)):
        assert has_reset_statistics(before, now) == is_reset
        assert bool(possible_loss([OLD._replace(counters=before)], [OLD._replace(counters=now)])) == is_reset


def test_a_large_command_on_its_way_is_no_full_sync() -> None:
    def info(applied_mb: int, read_mb: int, received_mb: int) -> dict[str, str]:
        return {
            **dict.fromkeys(("repl_backlog_size", "repl_backlog_histlen"), str(1 << 20)),
            "master_repl_offset": str(applied_mb << 20),
            "slave_read_repl_offset": str(read_mb << 20),
            "total_net_repl_input_bytes": str(received_mb << 20),
        }

    assert not has_skipped_writes(info(2, 2, 5), info(10, 14, 17))
    assert has_skipped_writes(info(2, 2, 5), info(10, 14, 9))


def test_a_scan_of_keydb_warns_of_its_ttls_of_members(clusters: Any) -> None:
    origin = DataSource("there", keys=5, is_keydb=is_keydb({"mvcc_depth": "0"}))
    assert "KeyDB's TTLs of members" in planned(clusters, origin, mode="scan").risks[0]
    assert not planned(clusters, origin, mode="copy").risks
