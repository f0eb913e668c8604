"""A command that is denied or disabled says nothing about the data, so it never passes in silence."""

import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from ctl.importing.execute import live
from live_imports import SYNC_AT_ONCE, Import, Side, started
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() end)"
AT_SOURCE = ("--source-user", "limited", "--source-password", "secret")
AT_TARGET = ("--user", "limited", "--password", "secret")


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    node, cluster = testing.Node(config=SYNC_AT_ONCE), testing.Cluster(shards=1, replicas=0)
    with started(node) as source, started(cluster) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    return sides[0]


@pytest.fixture
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    sides[1].clear()
    for name in sides[1].nodes[0].call("FT._LIST"):
        sides[1].nodes[0].call("FT.DROPINDEX", name)
    return sides[1]


def run(side: Side, *lines: str) -> None:
    side.nodes[0].ask([line.split() for line in lines])


def deny(side: Side, command: str) -> None:
    run(side, f"ACL SETUSER limited reset on >secret ~* &* +@all -{command}")


@pytest.mark.slow
def test_a_denied_query_hides_no_phonetic_field(source: Side, target: Side, ctl: Any) -> None:
    run(source, "FT.CREATE i SCHEMA t TEXT PHONETIC dm:en")
    run(target, "FT.CREATE i SCHEMA t TEXT")
    deny(source, "ft.search")
    both = (source.address, "--addr", target.address, *AT_SOURCE)
    assert f"not compared: PHONETIC of text fields, because {source.address}" in ctl("verify", *both)
    ctl("import", *both, "--scan", "--yes")
    run(target, "FT.ALTER i SCHEMA ADD more TEXT")
    assert "the definition differs" in ctl("verify", *both, status=1)


@pytest.mark.parametrize("command", ["FT._LIST", "FT.INFO", "FT.SYNDUMP"])
def test_a_disabled_command_hides_no_index(command: str, start: Any, target: Side, ctl: Any) -> None:
    server = start("shoal", "--rename-command", command, "other")
    server.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    assert f"refused {command}" in ctl("verify", server.address, "--addr", target.address, status=1)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["shoal", "redis-8/redis-server"])
@pytest.mark.parametrize("verb", [("verify",), ("import", "--scan", "--yes")], ids=["verify", "scan"])
def test_a_disabled_command_hides_no_library(
    name: str, verb: tuple[str], start: Any, target: Side, ctl: Any
) -> None:
    server = start(name, "--rename-command", "FUNCTION", "other")
    ctl(*verb, server.address, "--addr", target.address)
    server.execute_command("other", "LOAD", LIBRARY)
    assert "refused FUNCTION" in ctl(*verb, server.address, "--addr", target.address, status=1)


def test_a_scan_that_may_not_list_indexes_says_so(source: Side, target: Side, ctl: Any) -> None:
    run(source, "FT.CREATE i SCHEMA t TEXT")
    deny(source, "ft._list")
    for option in ("--dry-run", "--yes"):
        said = ctl("import", source.address, "--addr", target.address, "--scan", option, *AT_SOURCE, status=1)
        assert "ft._list" in said.lower()


def test_a_series_is_not_recopied_without_a_look_at_its_rules(source: Side, target: Side) -> None:
    run(source, "TS.CREATE a")
    deny(source, "ts.info")
    with Import(source.address, target, "--live", *AT_SOURCE) as running:
        running.catch_up(source)
        run(source, "RENAME a b")
        wait_until(lambda: not running.is_running or target.call("EXISTS", "b"))
        assert not target.call("EXISTS", "b")
        assert "refused TS.INFO" in running.result(1)["error"]


def test_aliases_that_ctl_cannot_see_are_not_dropped_silently(source: Side, target: Side, ctl: Any) -> None:
    run(source, "FT.CREATE i SCHEMA t TEXT")
    run(target, "FT.CREATE i SCHEMA t TAG", "FT.ALIASADD own i")
    deny(target, "ft._names")
    for option in ("--dry-run", "--yes"):
        assert target.nodes[0].call("FT._NAMES")[0] == [[b"own", b"i"]]
        said = ctl("import", source.address, "--addr", target.address, "--replace", option, *AT_TARGET)
        assert "FT.ALIASADD" in said
    ctl("verify", source.address, "--addr", target.address)


def test_a_user_who_may_not_search_imports_beside_an_index(source: Side, target: Side, ctl: Any) -> None:
    for side in (source, target):
        run(side, "FT.CREATE i SCHEMA t TEXT")
    deny(target, "ft.search")
    for option in ("--dry-run", "--yes"):
        said = ctl("import", source.address, "--addr", target.address, option, *AT_TARGET)
        assert "PHONETIC" in said


def test_a_user_that_ctl_cannot_see_is_not_replaced(start: Any, target: Side, ctl: Any) -> None:
    server = start("shoal", "--user", "app", "on", ">theirs")
    run(target, "ACL SETUSER app on >ours")
    deny(target, "acl|list")
    before = target.nodes[0].call("ACL", "LIST")
    for option in ("--yes", "--dry-run"):
        ctl("import", server.address, "--addr", target.address, "--users", option, *AT_TARGET, status=1)
    assert target.nodes[0].call("ACL", "LIST") == before


def test_sentinels_that_ctl_cannot_see_may_have_promoted_a_replica(source: Side, target: Side) -> None:
    with started(testing.Node(config=SYNC_AT_ONCE)) as replica, closing(Side(source.setup)) as sentinel:
        replica.nodes[0].call("REPLICAOF", *source.nodes[0].address)
        wait_until(lambda: replica.nodes[0].info("replication")["master_link_status"] == "up")
        run(sentinel, "SUBSCRIBE __sentinel__:hello")
        for side in (source, replica):
            deny(side, "pubsub")
        with Import(source.address, target, "--live", *AT_SOURCE) as running:
            running.catch_up(source)
            run(replica, "REPLICAOF NO ONE", "SET only-here 1")
            running.process.send_signal(signal.SIGINT)
            assert "has become a primary" in running.result(1)["error"]


def test_keys_are_compared_if_defaults_cannot_be(target: Side) -> None:
    """Only Redis leaves the defaults out of its stream, so TS.ALTER stands in for another one."""
    with started(testing.Node(config=SYNC_AT_ONCE)) as source:
        deny(source, "config")
        with Import(source.address, target, "--live", *AT_SOURCE) as running:
            running.catch_up(source)
            run(source, "TS.ADD series 1 1")
            running.catch_up(source)
            run(target, "TS.ALTER series RETENTION 5000")
            running.process.send_signal(signal.SIGINT)
            assert "differs from the source" in running.result(1)["error"]


@pytest.fixture
def replica(source: Side) -> Iterator[Side]:
    """Of a source that a sentinel watches. It lacks the source's user."""
    with started(testing.Node(config=SYNC_AT_ONCE)) as replica, closing(Side(source.setup)) as sentinel:
        replica.nodes[0].call("REPLICAOF", *source.nodes[0].address)
        wait_until(lambda: replica.nodes[0].info("replication")["master_link_status"] == "up")
        run(sentinel, "SUBSCRIBE __sentinel__:hello")
        deny(source, "debug")
        yield replica


def promote(replica: Side, source: Side) -> None:
    run(replica, "REPLICAOF NO ONE", "SET only-here 1")
    wait_until(lambda: f"port={replica.nodes[0].address[1]}," not in str(source.nodes[0].info("replication")))


@pytest.mark.slow
@pytest.mark.parametrize("is_promoted", [False, True])
def test_a_replica_that_cannot_be_asked_must_be_attached(
    is_promoted: bool, source: Side, replica: Side, target: Side
) -> None:
    with Import(source.address, target, "--live", *AT_SOURCE) as running:
        running.catch_up(source)
        if is_promoted:
            promote(replica, source)
        running.process.send_signal(signal.SIGINT)
        assert ("may have become a primary" in str(running.result(int(is_promoted)))) == is_promoted


def test_a_replica_that_has_vanished_prevents_a_cutover(
    source: Side, replica: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut_over = live.SyncSession.cut_over

    async def after_promotion(session: live.SyncSession) -> None:
        promote(replica, source)
        await cut_over(session)

    monkeypatch.setattr(live.SyncSession, "cut_over", after_promotion)
    said = ctl("import", source.address, "--addr", target.address, "--cutover", "--yes", *AT_SOURCE, status=1)
    assert "may have become a primary" in said
    run(source, "SET still-open 1")


def test_a_new_copy_forgets_no_promoted_replica(source: Side, replica: Side, target: Side) -> None:
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        promote(replica, source)
        run(source, "SWAPDB 0 0")
        running.catch_up(source)
        running.process.send_signal(signal.SIGINT)
        assert "has become a primary" in running.result(1)["error"]


def test_a_library_stays_if_its_new_copy_is_refused(source: Side, target: Side) -> None:
    source.nodes[0].call("FUNCTION", "LOAD", LIBRARY)
    deny(target, "debug")
    with Import(source.address, target, "--live", *AT_TARGET) as running:
        running.catch_up(source)
        run(target, "ACL SETUSER limited -function|restore")
        run(source, "SWAPDB 0 0")
        assert "refused a function library" in running.result(1)["error"]
    assert target.nodes[0].call("FUNCTION", "LIST")


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--dry-run", "--yes"])
@pytest.mark.parametrize("command", ["ft.create", "ft.dropindex", "ft.aliasadd"])
def test_a_denied_definition_fails_and_leaves_no_trial_index(
    command: str, option: str, start: Any, target: Side, ctl: Any
) -> None:
    server = start("shoal")
    for line in ("FT.CREATE i SCHEMA t TEXT", "FT.ALIASADD alias i"):
        server.execute_command(*line.split())
    run(target, "FT.CREATE i SCHEMA t TEXT")
    deny(target, command)
    said = ctl("import", server.address, "--addr", target.address, option, *AT_TARGET, status=1)
    assert command in said.lower()
    assert target.nodes[0].call("FT._LIST") == [b"i"]


def test_an_index_is_not_dropped_through_an_unseen_alias(source: Side, target: Side, ctl: Any) -> None:
    run(source, "FT.CREATE i SCHEMA t TEXT")
    run(target, "FT.CREATE own SCHEMA t TAG", "FT.ALIASADD i own")
    deny(target, "ft._names -ft.info")
    for option in ("--dry-run", "--yes", "--yes"):
        ctl("import", source.address, "--addr", target.address, "--replace", option, *AT_TARGET)
    assert target.nodes[0].call("FT._LIST") == [b"i", b"own"]


@pytest.mark.parametrize("commands", ["ft.info", "ft.info -ft._names"])
def test_an_unseen_alias_is_not_taken_for_the_sources(
    commands: str, source: Side, target: Side, ctl: Any
) -> None:
    run(source, "FT.CREATE i SCHEMA t TEXT", "FT.ALIASADD alias i")
    run(target, "FT.CREATE own SCHEMA t TAG", "FT.ALIASADD alias own")
    deny(target, commands)
    said = ctl("import", source.address, "--addr", target.address, "--yes", *AT_TARGET, status=1)
    assert "search alias 'alias'" in said


def test_a_user_that_may_be_the_replicas_is_not_replaced(start: Any, target: Side, ctl: Any) -> None:
    server = start("shoal", "--user", "app", "on", ">theirs")
    run(target, "ACL SETUSER app on >ours")
    deny(target, "config")
    options = ("--users", "--replace", "--yes", *AT_TARGET)
    assert "masteruser" in ctl("import", server.address, "--addr", target.address, *options, status=1)


def test_a_dry_run_needs_the_pause_and_import_mode(source: Side, target: Side, ctl: Any) -> None:
    dry_run = ("import", source.address, "--addr", target.address, "--dry-run")
    deny(source, "acl -multi -client|pause")
    assert "client|pause" in ctl(*dry_run, "--cutover", *AT_SOURCE, status=1)
    assert "refuses MULTI" in ctl(*dry_run, "--live", *AT_SOURCE)
    deny(target, "client|import-source")
    assert "import-source" in ctl(*dry_run, "--live", *AT_TARGET, status=1)
    deny(target, "client|import-source -config|set")
    assert "cannot use import-mode" in ctl(*dry_run, "--live", *AT_TARGET)
