"""Search indexes come along with `import`, `backup` and `restore`."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import hiredis
import pytest

from ctl.importing.execute import live
from search_data import check, define, fill
from shoal.testing import Cluster
from transcripts import RECORDINGS, parsed
from wire import Wire

pytestmark = pytest.mark.costly


class Caller(Wire):
    def __call__(self, *args: Any) -> Any:
        return parsed(self.call(*[arg if type(arg) is bytes else str(arg).encode() for arg in args]))


@pytest.fixture
def call(target: Any, tmp_path: Path) -> Iterator[Caller]:
    """Asks the target, which has no definitions."""
    caller = Caller(target.cluster.nodes[0].port, tmp_path / "no-log")
    with closing(caller.socket):
        yield caller
        for name in caller("FT._LIST"):
            caller("FT.DROPINDEX", name)
        caller("FT.DICTDEL", "words", "one", "two", "kettle")


@pytest.fixture
def source(start: Any) -> Any:
    source = start("shoal")
    define(source.execute_command)
    fill(source.execute_command)
    return source


@pytest.mark.slow
def test_a_file_of_redis_brings_its_indexes(target: Any, call: Caller) -> None:
    assert "2 search indexes created" in target("import", str(RECORDINGS / "search.rdb"), "--yes")
    assert call("FT.SEARCH", "shop", "boiler", "NOCONTENT") == [1, b"p:1"]
    assert call("FT.SEARCH", "people", "ismissing(@skills)", "NOCONTENT", "DIALECT", 2) == [1, b"u:2"]
    assert call("FT.DICTDUMP", "words") == [b"kettle"]
    assert "not compared" not in target("verify", str(RECORDINGS / "search.rdb"))
    call("FT.ALIASDEL", "shop")
    call("FT.DICTDEL", "words", "kettle")
    report = target.json("verify", str(RECORDINGS / "search.rdb"), status=1)
    assert [each["name"] for each in report["differences"]] == ["shop", "words"]


@pytest.mark.slow
def test_a_cutover_accepts_the_clusters_own_words(target: Any, call: Caller, source: Any) -> None:
    call("FT.DICTADD", "words", "kettle")
    assert target.json("import", source.address, "--cutover", "--yes")["verified"]


@pytest.mark.slow
def test_an_alias_that_is_taken_is_reported(target: Any, call: Caller, source: Any) -> None:
    call("FT.CREATE", "own", "SCHEMA", "t", "TEXT")
    call("FT.ALIASADD", "alias", "own")
    for option in ("--dry-run", "--yes"):
        assert "search alias 'alias'" in target("import", source.address, option, status=1)
    said = target("import", source.address, "--cutover", "--yes", "--exclude", "*", status=1)
    assert "alias 'alias': the cluster uses it for another index" in said
    target("import", source.address, "--cutover", "--yes", "--replace")
    check(call)


@pytest.mark.slow
def test_a_definition_that_stays_different_is_copied_only_twice(
    target: Any, call: Caller, start: Any
) -> None:
    source = start("shoal")
    for send in (source.execute_command, call):
        send("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    source.execute_command("FT.ALIASADD", "alias", "notes")
    source.config_set("notify-keyspace-events", "EA")
    said = target("import", source.address, "--scan", "--cutover", "--yes", status=1)
    assert "alias 'alias': missing" in said
    assert said.count("starts over") == 1


@pytest.mark.slow
def test_a_server_and_its_aof_bring_their_indexes(target: Any, call: Caller, source: Any) -> None:
    for origin in (source.address, str(source.directory / "appendonlydir")):
        call("FT.DROPINDEX", "notes")
        call("FT.CREATE", "notes", "SCHEMA", "other", "TAG")
        assert target.json("import", origin, "--yes", "--replace")["indexes"] == 1
        check(call)
    assert "'notes' was skipped" in target("import", source.address, "--yes", "--skip-existing")
    assert "does not copy search indexes" in target("import", source.address, "--yes", "--replace", "--scan")


def test_a_live_import_follows_definitions(
    target: Any, call: Caller, start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, cut_over = start("shoal"), live.SyncSession.cut_over
    source.execute_command("FT.CREATE", "gone", "SCHEMA", "t", "TEXT")

    async def after_writes(*args: Any) -> None:
        source.execute_command("FT.DROPINDEX", "gone")
        define(source.execute_command)
        fill(source.execute_command)
        await cut_over(*args)

    monkeypatch.setattr(live.SyncSession, "cut_over", after_writes)
    target("import", source.address, "--cutover", "--yes")
    assert call("FT._LIST") == [b"notes"]
    check(call)


def test_the_forms_in_which_definitions_are_propagated(target: Any, call: Caller, tmp_path: Path) -> None:
    lines = ["FT._CREATEIFNX a SCHEMA t TEXT", "FT.CREATE b SCHEMA t TEXT", "HSET k t word"] * 2
    lines += ["FT._DROPINDEXIFX b _FORCEKEEPDOCS"]
    (tmp_path / "a.aof").write_bytes(b"".join(hiredis.pack_command(tuple(each.split())) for each in lines))
    target("import", str(tmp_path / "a.aof"), "--yes")
    assert call("FT._LIST") == [b"a"]
    assert call("FT.SEARCH", "a", "word", "NOCONTENT") == [1, b"k"]


@pytest.mark.slow
def test_the_aof_of_a_cluster_node_brings_its_indexes(target: Any, call: Caller) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        [source] = cluster.nodes
        define(source.call)
        for line in ("FT.CREATE gone SCHEMA t TEXT", "FT.DROPINDEX gone"):
            source.call(*line.split())
        fill(source.call)
        target("import", str(source.directory / "appendonlydir"), "--yes")
    assert call("FT._LIST") == [b"notes"]
    check(call)


@pytest.mark.slow
def test_a_restore_brings_back_an_index_that_was_dropped(
    target: Any, call: Caller, source: Any, tmp_path: Path
) -> None:
    target("import", source.address, "--yes")
    target("backup", str(tmp_path / "b"))
    assert "all files are intact" in target("backup", "--verify", str(tmp_path / "b"))
    assert call("FT.DROPINDEX", "notes", "DD") == b"OK"
    call("FT.DICTDEL", "words", "one")
    assert target.json("restore", str(tmp_path / "b"), "--yes")["indexes"] == 1
    check(call)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("TEMPORARY", 9999)], ids=["replaced", "refused"])
def test_replacing_an_index_leaves_its_aliases_working(
    target: Any, call: Caller, start: Any, options: tuple[object, ...]
) -> None:
    source = start("shoal")
    source.execute_command("FT.CREATE", "notes", *options, "SCHEMA", "t", "TEXT")
    call("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    call("FT.ALIASADD", "own", "notes")
    for option in ("--dry-run", "--yes"):
        target("import", source.address, "--replace", option)
    assert call("FT._NAMES")[0] == [[b"own", b"notes"]]


@pytest.mark.slow
def test_a_dry_run_knows_that_a_temporary_index_stops_a_cutover(target: Any, start: Any) -> None:
    source = start("shoal")
    source.execute_command("FT.CREATE", "notes", "TEMPORARY", 9999, "SCHEMA", "t", "TEXT")
    assert "TEMPORARY" in target("import", source.address, "--dry-run")
    assert "TEMPORARY" in target("import", source.address, "--cutover", "--dry-run", status=1)


@pytest.mark.slow
def test_an_existing_index_must_be_the_sources(target: Any, call: Caller, start: Any) -> None:
    source = start("shoal")
    for line in ("FT.CREATE notes SCHEMA t TEXT", "FT.ALIASADD alias notes", "FT.SYNUPDATE notes 1 a1 b1"):
        source.execute_command(*line.split())
    call("FT.CREATE", "notes", "SCHEMA", "t", "TAG")
    for option in ("--yes", "--dry-run"):
        assert "another definition" in target("import", source.address, option, status=1)
    call("FT.DROPINDEX", "notes")
    call("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    for option in ("--dry-run", "--yes"):
        target("import", source.address, option)
    target("verify", source.address)


@pytest.mark.slow
@pytest.mark.parametrize("options", ["--yes", "--dry-run", "--scan --yes"])
@pytest.mark.parametrize("field", ["TEXT NOSTEM", "TEXT"])
def test_an_existing_index_has_no_other_options_or_synonyms(
    field: str, options: str, target: Any, call: Caller, start: Any
) -> None:
    source = start("shoal")
    source.execute_command("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    call("FT.CREATE", "notes", "SCHEMA", "t", *field.split())
    if field == "TEXT":
        call("FT.SYNUPDATE", "notes", 1, "Own", "mine")
    assert "another definition" in target("import", source.address, *options.split(), status=1)
    if field == "TEXT":
        source.execute_command("FT.SYNUPDATE", "notes", 1, "Own", "mine")
        target("import", source.address, *options.split())


@pytest.mark.slow
def test_an_alias_is_not_taken_for_the_index_of_its_name(target: Any, call: Caller, tmp_path: Path) -> None:
    call("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    target("backup", backup := str(tmp_path / "b"))
    for line in ("FT.CREATE new SCHEMA t TEXT", "FT.DROPINDEX notes", "FT.ALIASADD notes new"):
        call(*line.split())
    for option in ("--dry-run", "--yes"):
        target("restore", backup, option, "--replace")
    assert call("FT._LIST") == [b"new", b"notes"]
    call("FT.DROPINDEX", "notes")
    call("FT.ALIASADD", "notes", "new")
    for option in ("--dry-run", "--yes"):
        assert "an alias of that name" in target("restore", backup, option, status=1)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["FT.ALIASADD alias notes", "FT.DICTADD words one"])
def test_a_scan_reports_aliases_and_dictionaries(line: str, target: Any, call: Caller, start: Any) -> None:
    source = start("shoal", "--notify-keyspace-events", "EA")
    for send in (source.execute_command, call):
        send("FT.CREATE", "notes", "SCHEMA", "t", "TEXT")
    source.execute_command(*line.split())
    for options in (["--yes"], ["--cutover", "--dry-run"]):
        assert f"'{line.split()[1]}'" in target("import", source.address, "--scan", *options, status=1)
    call(*line.split())
    target("import", source.address, "--scan", "--yes")
