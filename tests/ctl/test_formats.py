"""What earlier versions of ctl wrote is understood: each folder of tests/fixtures/formats is a promise."""

import json
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from redis import Redis

from ctl.autopilot.plan.spec_file import parse_spec
from ctl.backup.execute.files import read_manifest, verify
from ctl.backup.plan.selection import EVERYTHING
from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.journal import journal
from ctl.changes.plan.change import Change
from ctl.core.execute.keys.rdb import Cutter, Item, Library
from ctl.drill.execute.history_file import read_history
from ctl.importing.execute.journal import ImportJournal
from ctl.local.execute import cluster as local
from ctl.local.execute.baseline import read_baseline
from ctl.machines.execute import record
from ctl.machines.plan import Machine, Setup
from ctl.snapshot import Address
from ctl.sources.plan.origin import DataSource
from node.formats.batches.keys import KeyBatch
from shoal.testing import Cluster

FORMATS = Path(__file__).parents[1] / "fixtures" / "formats"
FOLDERS = sorted(path.parent for path in FORMATS.glob("*/answers.json"))


@pytest.fixture(params=FOLDERS, ids=lambda path: path.name)
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A copy, which may be written to."""
    copy = tmp_path / "files"
    shutil.copytree(request.param, copy)
    return copy


def test_a_local_cluster_is_found(folder: Path) -> None:
    cluster = local.load(folder / "cluster")
    assert cluster is not None
    assert cluster.phase == "ready"
    assert len(cluster.nodes) == 3
    assert all(node.process is not None for node in cluster.nodes)
    before = json.loads((folder / "cluster" / "cluster.json").read_text())
    local.save(cluster)
    after = json.loads((folder / "cluster" / "cluster.json").read_text())
    assert after == {**before, "directory": str(folder / "cluster")}


def test_an_unfinished_change_can_be_resumed(folder: Path) -> None:
    (path,) = (folder / "cluster" / "ctl-journal").glob("*.journal")
    found = journal.read(path)
    assert found is not None
    assert (found.begun, found.done, found.rolling_back) == ({0}, frozenset(), False)
    assert _moved(found.change) == 1500
    reopened = journal.Journal.reopen(found)
    reopened.done(0)
    reopened.close()


def test_a_journal_keeps_what_a_key_by_key_move_has_sent() -> None:
    (path,) = (FORMATS / "60e8489d/cluster/ctl-journal").iterdir()
    found = journal.read(path)
    assert found is not None
    assert not found.atomic
    assert set(found.leftovers.clean) == {9631, 9669}


def test_a_journal_keeps_the_users_and_settings_of_a_restarted_node() -> None:
    found = journal.read(FORMATS / "60e8489d/upgrade.journal")
    assert found is not None
    assert (found.change.verb, len(found.change.steps), found.begun) == ("upgrade", 3, {0})
    assert list(found.users[0].own) == ["default"]
    assert found.settings[0].values["min-replicas-to-acknowledge"] == "1"


def test_a_live_import_finds_its_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(FORMATS / "60e8489d/import", tmp_path / "shoal")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    source = Address("127.0.0.1", 11290)
    seats = read_plan(FORMATS / "60e8489d/plan.json").roster.seats
    target: Any = SimpleNamespace(members=[SimpleNamespace(node_id=s.node) for s in seats], primaries=[])
    found = ImportJournal(DataSource("", source, (source,)), target, EVERYTHING)
    assert {db: set(names) for db, names in found.keys.items()} == {0: {b"kept", b"followed"}}
    assert found.deleted_among(0, {b"kept", b"deleted"}) == {b"deleted"}
    assert found.definitions == {(b"FT.DICTDEL", b"imported", b"word")}
    assert list(found.users()) == ["app"]
    assert [history.node for history in found.histories()] == [str(source)]


def test_a_baseline_shows_the_edits_of_a_nodes_file() -> None:
    conf = FORMATS / "60e8489d/durable/11300/node.conf"
    baseline = read_baseline(conf.parent, conf)
    assert baseline is not None
    assert baseline.edits(conf.read_text()) == {"dir", "logfile"}, "its paths were replaced"


def test_a_plan_can_be_applied(folder: Path) -> None:
    change = read_plan(folder / "plan.json")
    assert change.verb == "reshard"
    assert _moved(change) == 50


def _moved(change: Change) -> int:
    return sum(len(slots) for step in change.steps if (slots := getattr(step, "slots", None)) is not None)


def test_a_backup_is_intact(folder: Path) -> None:
    manifest = read_manifest(folder / "backup")
    verify(folder / "backup", manifest)
    items: list[Item] = []
    for shard in manifest.shards:
        cutter = Cutter()
        items += [*cutter.feed((folder / "backup" / shard.file).read_bytes()), *cutter.close()]
    assert sum(len(item) for item in items if isinstance(item, KeyBatch)) == manifest.keys >= 17
    assert sum(isinstance(item, Library) for item in items) == 3


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("commit", "values"), [("71b9b744", [b"012", b"0123"]), ("e2f0ad68", [b"012"]), ("7ad9cb01", [b"012"])]
)
def test_an_archive_can_be_restored(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, commit: str, values: list[bytes]
) -> None:
    archive, port = str(shutil.copytree(FORMATS / commit / "archive", tmp_path / "archive")), free_run(1)
    changes = ctl.json("backup", "--verify", archive)["changes"]
    assert changes["verified"]
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port))
    for period, value in zip(changes["periods"], values, strict=True):
        ctl("restore", archive, "--at", period["to"], "--replace", "--yes")
        with Redis(port=port) as client:
            assert (client.dbsize(), client.get("a"), client.get("b")) == (2, value, value)
            assert client.execute_command("FT._LIST") == ([] if commit == "71b9b744" else [b"books"])


def test_users_and_settings_are_restored_from_a_backup_and_from_the_changes(ctl: Any, tmp_path: Path) -> None:
    archive = str(shutil.copytree(FORMATS / "9d8a5afd/archive", tmp_path / "archive"))
    assert ctl.json("backup", "--verify", archive)["changes"]["verified"]
    with Cluster(shards=1, replicas=0) as cluster:
        [node] = cluster.nodes
        restore = ("restore", archive, "--addr", node.address, "--users-and-settings", "--replace", "--yes")
        for moment, password, value, timeout in (
            ((), "first", b"0", b"77"),
            (("--at", "latest"), "second", b"01", b"88"),
        ):
            ctl(*restore, *moment)
            with Redis(port=node.port, username="app", password=password) as client:
                assert client.get("a") == value
            assert node.call("CONFIG", "GET", "timeout")[1] == timeout


def test_an_archive_can_be_restored_from_its_store(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    archive, port = str(shutil.copytree(FORMATS / "60e8489d/archive", tmp_path / "archive")), free_run(1)
    store = ("--fetch-with", f'cp {shlex.quote(str(FORMATS))}/60e8489d/store/"$BACKUP_NAME" "$BACKUP_FILE"')
    assert ctl.json("backup", "--verify", archive, *store)["changes"]["verified"]
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port))
    (tmp_path / "empty").mkdir()
    ctl("restore", str(tmp_path / "empty"), "--at", "latest", *store, "--yes")
    with Redis(port=port) as client:
        assert (client.dbsize(), client.get("a"), client.get("b")) == (2, b"012", b"012")
        assert client.execute_command("FT._LIST") == [b"books"]


@pytest.mark.parametrize(("commit", "grace_s"), [("e2f0ad68", 90), ("60e8489d", 120)])
def test_the_autopilots_file_declares_the_same_shape(commit: str, grace_s: int) -> None:
    spec = parse_spec((FORMATS / commit / "autopilot.toml").read_bytes(), "autopilot.toml")
    assert (spec.shards, spec.replicas, spec.grace_period_s, spec.rebalance) == (1, 1, grace_s, "memory")
    assert [[each.port for each in some] for some in (spec.nodes, spec.witnesses)] == [
        [11300, 11301],
        [11302],
    ]


def test_a_deployed_cluster_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    shutil.copytree(FORMATS / "9d8a5afd/deployed", tmp_path / "shoal/clusters/main")
    setup = Setup(address="192.0.2.10", metrics=True, backups=True, directives=("maxmemory 1gb",))
    machines = tuple(Machine(f"admin@db{n}", f"192.0.2.{n}", (7000, 7001)) for n in (1, 2, 3))
    assert record.load("main") == record.DeployedCluster("main", "secret", setup, machines, is_formed=True)


def test_a_plan_keeps_its_voters() -> None:
    change = read_plan(FORMATS / "e2f0ad68/voters-plan.json")
    assert (change.verb, len(change.steps), len(change.roster.voters)) == ("voters", 1, 3)


def test_the_history_of_a_drill_is_read() -> None:
    assert read_history(FORMATS / "e2f0ad68/drill.history").setup.servers == ("shoal 0.10.0",)
