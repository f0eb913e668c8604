"""What the source no longer has was deleted or lost. Unless ctl knows which, the operator decides."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from ctl.changes.execute.journal.lock import KEY as LOCK_KEY
from ctl.importing.execute.live import SyncSession
from gossip.slots import key_slot
from live_imports import SYNC_AT_ONCE, Import, Side, compare_sides, started
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

CUTOVER = ("--cutover", "--replace")


@pytest.fixture(scope="module")
def shared() -> Iterator[Side]:
    with started(testing.Cluster(shards=1, replicas=0)) as side:
        yield side


@pytest.fixture
def target(shared: Side, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    shared.clear()
    shared.nodes[0].call("ACL", "DELUSER", "app")
    shared.nodes[0].call("FT.DICTDEL", "words", "gone", "kept")
    for name in shared.nodes[0].call("FT._LIST"):
        shared.nodes[0].call("FT.DROPINDEX", name)
    return shared


@pytest.fixture
def source() -> Iterator[Side]:
    with started(testing.Node(config={**SYNC_AT_ONCE, "save": "3600 1"})) as side:
        run(side, "MSET a 1 count 1000")
        yield side


def run(side: Side, *lines: str) -> None:
    for line in lines:
        side.nodes[0].server.call(*line.split())


def imported(source: Side, target: Side, *options: str, status: int = 0) -> Any:
    with Import(source.address, target, *options) as running:
        return running.result(status)


def rehearse(source: Side, target: Side, *options: str) -> None:
    with Import(source.address, target, "--live", *options) as running:
        running.catch_up(source)
        running.stop()


def values(target: Side) -> list[bytes | None]:
    return [target.call("GET", key) for key in ("a", "count")]


@pytest.mark.slow
def test_a_name_that_the_import_has_deleted_is_free(source: Side, target: Side) -> None:
    run(source, "RPUSH popped x", "MSET {r}old 1 back 1")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "DEL a back", "LPOP popped", "RENAME {r}old {r}new")
        running.catch_up(source)
        run(source, "SET back 2")
        running.stop()
    run(source, "DEL back")
    for key in (own := ("a", "popped", "{r}old")):
        target.call("SET", key, "own")
    assert imported(source, target, *CUTOVER)["verified"]
    assert [target.call("GET", key) for key in (*own, "back")] == [b"own", b"own", b"own", None]


@pytest.mark.slow
def test_a_deletion_that_the_cluster_loses_is_repeated(source: Side, target: Side, tmp_path: Path) -> None:
    setup = testing.Cluster(shards=1, replicas=0, config={"appendonly": "no"})
    run(source, "SET own theirs")
    with started(setup) as crashing:
        with Import(source.address, crashing, "--live") as running:
            running.catch_up(source)
            run(source, "DEL own")
            running.catch_up(source)
            run(crashing, "SET own 1", "SAVE")
            run(source, "DEL a")
            running.stop()
        rehearse(source, crashing, "--replace")
        setup.nodes[0].kill()
        setup.nodes[0].restart()
        setup.settle()
        with closing(Side(setup)) as restarted:
            restarted.call("DEL", LOCK_KEY)  # it was saved too
            notes = imported(source, restarted, *CUTOVER)["notes"]
            assert [*values(restarted), restarted.call("GET", "own")] == [None, b"1000", b"1"]
    [saved] = tmp_path.glob("shoal/*.resp")
    assert str(saved) in str(notes)
    with Import(saved, target) as running:
        running.result()
    assert values(target) == [b"1", None]


@pytest.mark.slow
@pytest.mark.parametrize("deleted_by", ["cutover", "flush"])
def test_a_restart_revives_no_key_of_a_rehearsal(deleted_by: str, source: Side, target: Side) -> None:
    setup = testing.Cluster(shards=1, replicas=0, config={"appendonly": "no", "save": ""})
    with started(setup) as crashing:
        rehearse(source, crashing)
        run(crashing, "SAVE")
        run(source, "DEL a")
        if deleted_by == "cutover":
            imported(source, crashing, *CUTOVER)
            source.nodes[0].call("CONFIG", "SET", "min-replicas-to-write", 0)
        else:
            run(crashing, "FLUSHALL")
            rehearse(source, crashing)
        setup.nodes[0].kill()
        setup.nodes[0].restart()
        setup.settle()
        with closing(Side(setup)) as restarted:
            imported(source, restarted, *CUTOVER, "--leftovers", "remove")
            assert values(restarted) == [None, b"1000"]


def test_the_journal_does_not_grow_with_deleted_keys(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut_over = SyncSession.cut_over

    async def later(session: SyncSession) -> None:
        run(source, *(f"{name} brief:{n}" for n in range(9) for name in ("INCR", "DEL")))
        await cut_over(session)

    monkeypatch.setattr(SyncSession, "cut_over", later)
    monkeypatch.setattr("ctl.importing.execute.journal.RECORD_KEYS", 1)
    monkeypatch.setattr("ctl.importing.execute.journal.DELETED_KEYS", 0)
    ctl("import", source.address, "--addr", target.address, "--cutover", "--yes")
    [journal] = ctl.directory.parent.glob("shoal/*.imported")
    assert journal.read_bytes().count(b"brief:") <= 6
    assert b"count" in journal.read_bytes()


@pytest.mark.slow
def test_a_resume_ends_the_import_mode_of_an_earlier_version(
    source: Side, target: Side, tmp_path: Path
) -> None:
    rehearse(source, target)
    [histories] = tmp_path.glob("shoal/*.sources")
    histories.unlink()
    run(target, "CONFIG SET import-mode yes")
    assert imported(source, target, *CUTOVER)["verified"]
    assert target.nodes[0].call("CONFIG", "GET", "import-mode")[1] == b"no"


@pytest.mark.slow
@pytest.mark.parametrize("hidden_by", ["restart", "resetstat", "empty primary"])
def test_a_loss_that_no_counter_shows_changes_nothing(hidden_by: str, source: Side, target: Side) -> None:
    rehearse(source, target)
    if hidden_by == "empty primary":
        with testing.Node(config=SYNC_AT_ONCE) as empty:
            run(source, f"REPLICAOF 127.0.0.1 {empty.port}")
            wait_until(lambda: source.nodes[0].info("replication")["master_link_status"] == "up")
            run(source, "REPLICAOF NO ONE")
    else:
        run(source, "FLUSHALL", "SET x 1")
        source.setup.restart() if hidden_by == "restart" else run(source, "CONFIG RESETSTAT")
    run(source, "MSET count 1 x 1 y 1 z 1")
    for options in ((), ("--dry-run",)):
        assert "--leftovers" in imported(source, target, *CUTOVER, *options, status=1)["hint"]
    assert values(target) == [b"1", b"1000"]
    imported(source, target, *CUTOVER, "--leftovers", "keep")
    assert values(target) == [b"1", b"1"]


def test_a_scan_notices_a_hidden_flush(source: Side, target: Side) -> None:
    run(source, "CONFIG SET notify-keyspace-events EA")
    with Import(source.address, target, "--live", "--scan") as running:
        running.catch_up(source)
        lines = ("MULTI", "FLUSHALL", "CONFIG RESETSTAT", "MSET count 1 x 1 y 1", "EXEC")
        source.nodes[0].ask([line.split() for line in lines])
        wait_until(lambda: not running.is_running or values(target) != [b"1", b"1000"])
        assert values(target) == [b"1", b"1000"]
        running.result(1)


@pytest.mark.slow
def test_a_restart_that_leaves_nothing_over_needs_no_decision(source: Side, target: Side) -> None:
    rehearse(source, target)
    source.setup.restart()
    assert imported(source, target, *CUTOVER)["verified"]


def test_the_plan_warns_of_a_source_that_may_have_older_values(source: Side, target: Side) -> None:
    rehearse(source, target)
    assert "older values" not in str(imported(source, target, *CUTOVER, "--dry-run"))
    source.setup.kill()
    source.setup.restart()
    assert "older values" in str(imported(source, target, *CUTOVER, "--leftovers", "keep", "--dry-run"))


@pytest.mark.slow
def test_a_promoted_replica_that_lagged_is_not_followed(source: Side, target: Side) -> None:
    with started(testing.Node(config=SYNC_AT_ONCE)) as replica:
        replica.nodes[0].call("REPLICAOF", *source.nodes[0].address)
        wait_until(lambda: replica.nodes[0].info("replication")["master_link_status"] == "up")
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            run(replica, "REPLICAOF NO ONE")
            run(source, "INCR count")
            running.catch_up(source)
            source.setup.kill()
            wait_until(lambda: not running.is_running or target.call("GET", "count") != b"1001")
            assert target.call("GET", "count") == b"1001"
            assert "only copy" in running.result(1)["error"]
        imported(replica, target, *CUTOVER, "--leftovers", "remove")
        compare_sides(replica, target)


def test_a_flushed_slot_is_not_followed(target: Side) -> None:
    with started(testing.Cluster(shards=1, replicas=0)) as source:
        run(source, "SET a 1")
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            run(source, f"CLUSTER FLUSHSLOT {key_slot(b'a')}")
            wait_until(lambda: not running.is_running or not target.call("EXISTS", "a"))
        assert target.call("EXISTS", "a")
        assert "--leftovers" in imported(source, target, *CUTOVER, status=1)["hint"]


@pytest.mark.slow
def test_a_second_cutover_revives_no_key(source: Side, target: Side) -> None:
    assert "no journal" in imported(source, target, *CUTOVER, "--leftovers", "remove", status=1)["error"]
    imported(source, target, "--cutover")
    target.call("SET", "own", 1)
    imported(source, target, "--reopen")
    run(source, "DEL a")
    assert "--replace" in imported(source, target, "--cutover", status=1)["hint"]
    assert "'a'" in imported(source, target, *CUTOVER, status=1)["error"]
    imported(source, target, *CUTOVER, "--leftovers", "remove")
    assert {key for _, key in target.data()} == {b"count", b"own"}
    imported(source, target, "--reopen")
    target.call("DEL", "count")
    assert imported(source, target, "--cutover")["verified"]


@pytest.mark.slow
def test_a_user_that_was_deleted_since_a_rehearsal_is_deleted(source: Side, target: Side) -> None:
    run(source, "ACL SETUSER app on nopass")
    rehearse(source, target, "--users")
    run(source, "ACL DELUSER app")
    imported(source, target, *CUTOVER, "--users")
    assert not target.nodes[0].call("ACL", "GETUSER", "app")


def test_a_user_that_a_restart_has_lost_stays(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def restarted(*arguments: Any) -> None:
        monkeypatch.setattr(SyncSession, "_open_source", open_source)
        source.setup.restart()
        await open_source(*arguments)

    open_source = SyncSession._open_source
    monkeypatch.setattr(SyncSession, "_open_source", restarted)
    run(source, "ACL SETUSER app on nopass")
    said = ctl("import", source.address, "--addr", target.address, "--cutover", "--users", "--yes", status=1)
    assert "ACL user app" in said
    assert target.nodes[0].call("ACL", "GETUSER", "app")


# --- libraries and search definitions

DELETIONS = ("FUNCTION DELETE lib", "FT.DROPINDEX gone", "FT.ALIASDEL alias", "FT.DICTDEL words gone")


def define(side: Side) -> None:
    side.nodes[0].call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
    run(side, "FT.CREATE gone SCHEMA t TEXT", "FT.CREATE kept SCHEMA t TEXT", "FT.ALIASADD alias kept")
    run(side, "FT.DICTADD words gone kept")


@pytest.mark.slow
def test_definitions_can_be_leftovers(source: Side, target: Side, ctl: Any) -> None:
    define(source)
    rehearse(source, target)
    run(source, *DELETIONS, "CONFIG RESETSTAT")
    for options in ((), ("--dry-run",)):
        assert "4 imported definitions" in imported(source, target, *CUTOVER, *options, status=1)["error"]
    assert "4 extra" in ctl("verify", source.address, "--addr", target.address, status=1)
    imported(source, target, *CUTOVER, "--leftovers", "remove")
    ctl("verify", source.address, "--addr", target.address)


def test_a_new_copy_keeps_the_clusters_own_alias(source: Side, target: Side) -> None:
    define(source)
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(target, "FT.ALIASADD own kept")
        run(source, "SWAPDB 0 0")
        running.catch_up(source)
        assert running.stop()["resyncs"]
    assert [b"own", b"kept"] in target.nodes[0].call("FT._NAMES")[0]


@pytest.mark.slow
def test_a_refused_removal_is_reported_and_remembered(source: Side, target: Side, ctl: Any) -> None:
    define(source)
    rehearse(source, target)
    run(source, *DELETIONS)
    run(target, "ACL SETUSER app on >secret ~* &* +@all -function|delete")
    refusal = imported(source, target, *CUTOVER, "--user", "app", "--password", "secret", status=1)
    assert "function|delete" in refusal["error"]
    imported(source, target, *CUTOVER)
    ctl("verify", source.address, "--addr", target.address)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["scan", "cluster"])
def test_deletions_that_are_not_streamed_are_followed(way: str, source: Side, target: Side, ctl: Any) -> None:
    with ExitStack() as stack:
        if way == "cluster":
            source = stack.enter_context(started(testing.Cluster(shards=1, replicas=0)))
        define(source)
        run(source, "CONFIG SET notify-keyspace-events EA")
        rehearse(source, target)
        with Import(source.address, target, "--live", "--replace", *["--scan"] * (way == "scan")) as running:
            running.catch_up(source)
            run(source, *DELETIONS)
            running.stop()
        ctl("verify", source.address, "--addr", target.address)


@pytest.mark.slow
def test_an_index_that_was_not_streamed_is_reported(target: Side) -> None:
    with (
        started(testing.Cluster(shards=1, replicas=0)) as source,
        Import(source.address, target, "--live") as running,
    ):
        running.catch_up(source)
        run(source, "FT.CREATE late SCHEMA t TEXT")
        running.process.send_signal(signal.SIGINT)
        assert "index 'late': missing" in running.result(1)["error"]


def load(side: Side, header: str, function: str) -> None:
    code = f"#!lua {header}\nredis.register_function('{function}', function() end)"
    side.nodes[0].call("FUNCTION", "LOAD", "REPLACE", code)


@pytest.mark.slow
def test_a_new_copy_moves_functions_between_libraries(source: Side, target: Side, ctl: Any) -> None:
    load(source, "name=a", "f")
    load(source, "name=b", "g")
    rehearse(source, target)
    for name, function in ("ah", "bf", "ag"):
        load(source, f"name={name}", function)
    imported(source, target, *CUTOVER)
    ctl("verify", source.address, "--addr", target.address)


@pytest.mark.slow
def test_a_library_that_differs_between_shards_is_reported(target: Side, ctl: Any) -> None:
    with started(testing.Cluster(shards=2, replicas=0)) as source:
        for node, function in zip(source.nodes, "fg", strict=True):
            node.call(
                "FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('{function}', function() end)"
            )
        assert "differs between" in str(imported(source, target, status=1)["skipped"])
        for function in "fg":
            load(target, "name=lib", function)
            assert "definition differs" in ctl("verify", source.address, "--addr", target.address, status=1)


@pytest.mark.slow
@pytest.mark.parametrize("header", ["NAME=lib", 'name="lib"'])
def test_a_library_is_deleted_however_its_name_is_written(header: str, source: Side, target: Side) -> None:
    load(source, header, "f")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "FUNCTION DELETE lib")
        running.stop()
    assert not target.nodes[0].call("FUNCTION", "LIST")


@pytest.mark.slow
@pytest.mark.parametrize("lines", [["FT.ALIASUPDATE own kept"], ["FT.ALIASADD own kept", "FT.ALIASDEL own"]])
def test_the_stream_leaves_the_clusters_own_alias_alone(lines: list[str], source: Side, target: Side) -> None:
    define(source)
    run(target, "FT.CREATE mine SCHEMA t TEXT", "FT.ALIASADD own mine")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, *lines)
        running.process.send_signal(signal.SIGINT)
        assert "uses it for another index" in str(running.result(1))
    assert [b"own", b"mine"] in target.nodes[0].call("FT._NAMES")[0]


@pytest.mark.slow
@pytest.mark.parametrize(("options", "name"), [("", "alias"), ("TEMPORARY 9999", "i")])
def test_a_dropped_index_can_return(options: str, name: str, source: Side, target: Side, ctl: Any) -> None:
    run(source, f"FT.CREATE i {options} SCHEMA t TEXT", "FT.ALIASADD alias i")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, f"FT.DROPINDEX {name}", "FT.CREATE i SCHEMA t TAG")
        running.stop()
    ctl("verify", source.address, "--addr", target.address)


def test_an_alias_leaves_an_index_that_only_the_cluster_keeps(source: Side, target: Side) -> None:
    define(source)
    run(target, "FT.CREATE kept SCHEMA t TEXT")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "FT.CREATE new SCHEMA t TAG", "FT.DROPINDEX kept", "FT.ALIASADD alias new")
        running.stop()
    assert target.nodes[0].call("FT._NAMES")[0] == [[b"alias", b"new"]]
    assert b"kept" in target.nodes[0].call("FT._LIST")


def test_a_drop_by_alias_spares_the_clusters_own_index(source: Side, target: Side) -> None:
    define(source)
    run(target, "FT.CREATE mine SCHEMA t TEXT", "FT.ALIASADD alias mine")
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        run(source, "FT.DROPINDEX alias")
        running.process.send_signal(signal.SIGINT)
        running.result(1)
    assert target.nodes[0].call("FT._LIST") == [b"gone", b"mine"]


@pytest.mark.slow
def test_a_library_that_only_one_shard_deletes_is_reported(target: Side) -> None:
    cluster = testing.Cluster(shards=2, replicas=0, config=SYNC_AT_ONCE, server=program("redis-server"))
    with started(cluster) as source:
        for node in source.nodes:
            node.call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            run(source, "FUNCTION DELETE lib")
            running.process.send_signal(signal.SIGINT)
            assert "library 'lib': missing" in running.result(1)["error"]


@pytest.mark.slow
def test_a_slot_move_at_the_source_deletes_no_imported_key(target: Side) -> None:
    config, slot = {**SYNC_AT_ONCE, "cluster-node-timeout": 60_000}, key_slot(b"a")
    cluster = testing.Cluster(shards=2, replicas=0, config=config, server=program("redis-server"))

    def set_slot(node: Any, state: str, peer: Any) -> None:
        node.call("CLUSTER", "SETSLOT", slot, state, peer.call("CLUSTER", "MYID"))

    def hand_over_early(old: Any, new: Any) -> None:
        set_slot(new, "NODE", new)
        wait_until(lambda: not old.call("CLUSTER", "COUNTKEYSINSLOT", slot), "it has dropped the other keys")
        old.call("CLUSTER", "SETSLOT", slot, "STABLE")

    with started(cluster) as source:
        owner, other = source.owner("a"), source.owner("b")
        owner.call("MSET", "{a}moved", 1, "{a}dropped", 1)
        with Import(source.address, target, "--live") as running:
            running.catch_up(source)
            set_slot(other, "IMPORTING", owner)
            set_slot(owner, "MIGRATING", other)
            owner.call("MIGRATE", "127.0.0.1", other.server.port, "{a}moved", 0, 60_000)
            wait_until(lambda: "starts over" in running.output)
            assert target.call("EXISTS", "{a}moved")
            hand_over_early(owner, other)
            wait_until(lambda: not running.is_running or not target.call("EXISTS", "{a}dropped"))
            assert target.call("EXISTS", "{a}dropped")
            assert "lacks 1 imported key" in running.result(1)["error"]
        set_slot(owner, "IMPORTING", other)
        hand_over_early(other, owner)
        assert "lacks 2 imported keys" in imported(source, target, *CUTOVER, status=1)["error"]
        imported(source, target, *CUTOVER, "--leftovers", "keep")
    assert target.call("EXISTS", "{a}moved", "{a}dropped") == 2
