"""An address that comes to lead to another cluster while ctl runs."""

from collections.abc import Callable, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
import trio

from ctl.backup.commands.series import BackupLoop
from ctl.core.commands.common import ClusterTarget, look
from ctl.core.execute.connect.fleet import Credentials
from ctl.dashboard.commands.dashboard import Dashboard
from ctl.dashboard.commands.key_routes import KeyRoutes
from ctl.errors import CtlError
from ctl.watch.execute import Sampler
from shoal.testing import Cluster, Node, Server
from small_clusters import send
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture
def node() -> Iterator[Server]:
    with Cluster(shards=1, replicas=0) as cluster:
        yield cluster.nodes[0]


def rebuild(node: Server) -> None:
    node.call("CLUSTER", "RESET", "HARD")
    node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_until(lambda: b"cluster_state:ok" in node.call("CLUSTER", "INFO"))


def test_an_import_writes_only_to_the_cluster_of_its_plan(
    ctl: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.backup.commands.restore.confirm", lambda *_, **__: rebuild(node))
    with Cluster(shards=1, replicas=0) as source:
        source.nodes[0].call("SET", "key", "value")
        said = ctl("import", source.nodes[0].address, "--addr", node.address, "--replace", status=3)
    assert "another cluster" in said
    assert node.call("DBSIZE") == 0


def test_an_autopilot_keeps_to_the_cluster_of_its_preview(
    ctl: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.autopilot.commands._ask", lambda *_, **__: rebuild(node))
    assert "another cluster" in ctl("autopilot", "--once", "--addr", node.address, status=1)


def test_periodic_backups_go_on_with_a_warning(
    ctl: Any, node: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    goes_on = iter([True, False])

    def wait(*_: object) -> bool:
        rebuild(node)
        return next(goes_on)

    monkeypatch.setattr(BackupLoop, "_wait", wait)
    folder = tmp_path / "backups"
    assert "now leads to another cluster" in ctl(
        "backup", str(folder), "--every", "1h", "--addr", node.address
    )
    assert len(list(folder.glob("*/manifest.json"))) == 2


def test_destroy_spares_a_cluster_created_during_its_question(
    ctl: Any, create: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def recreate(*_: object, yes: bool, **__: object) -> None:
        if not yes:
            ctl("destroy", "--yes")
            create(1, 0)

    create(1, 0)
    monkeypatch.setattr("ctl.local.commands.destroy.confirm", recreate)
    assert "no longer holds" in ctl("destroy", status=1)
    ctl("status")


@pytest.mark.parametrize("verb", [pytest.param("import", marks=pytest.mark.slow), "restore"])
def test_nothing_is_written_to_a_local_cluster_created_during_the_question(
    verb: str, ctl: Any, create: Any, node: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def recreate(*_: object, **__: object) -> None:
        ctl("destroy", "--yes")
        ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}")

    port = create(1, 0)
    node.call("SET", "key", "value")
    ctl("backup", backup := str(tmp_path / "backup"), "--addr", node.address)
    monkeypatch.setattr("ctl.backup.commands.restore.confirm", recreate)
    assert "another cluster" in ctl(verb, node.address if verb == "import" else backup, "--replace", status=3)
    assert send(port, "DBSIZE") == 0


@pytest.mark.parametrize("option", ["--scan", pytest.param("--reopen", marks=pytest.mark.slow)])
def test_an_import_keeps_to_the_server_of_its_plan(
    option: str, ctl: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace(*_: object, **__: object) -> None:
        source.kill()
        source.restart()
        source.call("SET", "key", "value")

    monkeypatch.setattr("ctl.backup.commands.restore.confirm", replace)
    with Node() as source:
        assert "another server" in ctl("import", source.address, "--addr", node.address, option, status=3)
    assert node.call("DBSIZE") == 0


def test_an_import_reads_only_the_cluster_of_its_plan(
    ctl: Any, create: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace(*_: object, **__: object) -> None:
        rebuild(node)
        node.call("SET", "a", "other")

    port = create(1, 0)
    monkeypatch.setattr("ctl.backup.commands.restore.confirm", replace)
    ctl("import", node.address, "--replace", status=3)
    assert send(port, "GET a") == "kept"


@pytest.fixture
def sentinel(watched: Any, free_run: Callable[[int], int]) -> tuple[str, Callable[..., None]]:
    """The address of a primary's only sentinel, and a question during which both are created anew."""
    port = free_run(2)
    line = f"create --replicas=0 --sentinels=1 --quorum=1 --base-port={port} --sentinel-port={port + 1}"

    def recreate(*_: object, yes: bool, **__: object) -> None:
        if not yes:
            watched("destroy", "--yes")
            watched(*line.split())

    watched(*line.split())
    return f"127.0.0.1:{port + 1}", recreate


def test_destroy_spares_sentinels_created_during_its_question(
    watched: Any, sentinel: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.local.commands.destroy.confirm", sentinel[1])
    assert "no longer holds" in watched("destroy", status=1)
    watched("status")


@pytest.mark.parametrize("is_local", [pytest.param(False, marks=pytest.mark.slow), True])
def test_no_replica_is_added_once_other_sentinels_answer(
    is_local: bool, watched: Any, sentinel: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    address, recreate = sentinel
    monkeypatch.setattr("ctl.sentinel.commands.add.confirm", recreate)
    with Node() as new:
        where = () if is_local else ("--addr", address)
        assert "another deployment" in watched("add", new.address, *where, status=3)
        assert new.call("ROLE")[0] == b"master"


def test_a_dashboard_edits_no_key_of_another_cluster(
    ctl: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(dashboard: Dashboard) -> None:
        where, key = dashboard.where, {"key": "k", "type": "string", "action": "delete"}
        async with aclosing(Sampler(where.credentials, where.seeds, interval_s=1)) as sampler:
            sample = await sampler.sample()
            routes = KeyRoutes(where.fleet, lambda: sample.snapshot)
            planned: Any = await routes.answer("plan", key)
            node.call("FLUSHALL")
            rebuild(node)
            node.call("SET", "k", "value")
            sample = await sampler.sample()
            assert sample.silent
            await routes.answer("run", {"number": planned["number"]})

    node.call("SET", "k", "value")
    monkeypatch.setattr(Dashboard, "run", run)
    ctl("dashboard", "--addr", f"localhost:{node.port}", status=3)
    assert node.call("EXISTS", "k")


def test_an_exported_address_beside_a_local_cluster_is_pointed_out(ctl: Any, node: Server, free_run) -> None:
    line = f"create --nodes 1 --replicas 0 --base-port {free_run(1)}"
    assert "ctl shell --dir" in ctl(*line.split(), SHOAL_ADDR=node.address)
    assert "SHOAL_DIR is ignored" in ctl("status", SHOAL_ADDR=node.address)
    assert "--dir is ignored" in ctl("status", "--addr", node.address, "--dir", str(ctl.directory))
    assert "ignored" not in ctl("status", "--addr", node.address)
    assert "SHOAL_ADDR is ignored" in ctl("stop", SHOAL_ADDR=node.address)


@pytest.mark.slow
def test_a_node_that_joins_another_cluster_takes_no_verb_along(
    ctl: Any, create: Any, node: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def move(*_: object, yes: bool, **__: object) -> None:
        ctl("stop", str(port))
        send(port + 1, "CLUSTER RESET SOFT")
        ctl("add-node", moved, "--replica", "--addr", node.address, "--yes")

    port, folder = create(2, 1), tmp_path / "backups"
    moved = f"127.0.0.1:{port + 1}"
    backup = ("backup", str(folder), "--keep-last", "1", "--addr", moved)
    ctl(*backup)
    node.call("SET", "a", "theirs")
    monkeypatch.setattr("ctl.backup.commands.restore.confirm", move)
    assert "another cluster" in ctl("restore", str(folder), "--addr", moved, "--replace", status=3)
    ctl(*backup)
    assert len(list(folder.glob("*/manifest.json"))) == 2


@pytest.mark.parametrize("keeps_id", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_the_key_browser_follows_no_node_into_another_cluster(
    keeps_id: bool, ctl: Any, create: Any, node: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2 + keeps_id, 1 + keeps_id)
    where = ClusterTarget(tuple(ctl.cluster.addresses), Credentials(), None)
    snapshot = trio.run(look, where)
    if keeps_id:
        monkeypatch.setattr(
            "ctl.membership.plan.add_remove.needs_new_id", lambda _: False
        )  # as other tools add it
        ctl("voters", "--primaries", "--yes")
        ctl("stop", str(port + 2))
    ctl("stop", str(port))
    send(port + 1, "CLUSTER RESET SOFT")
    ctl("add-node", str(port + 1), "--replica", "--addr", node.address, "--yes")
    node.call("SET", "a", "theirs")
    with pytest.raises(CtlError, match="another cluster" if keeps_id else "none of 2 nodes answers"):
        trio.run(KeyRoutes(where.fleet, lambda: snapshot).answer, "read", {"key": "a"})


@pytest.mark.slow
def test_a_series_of_backups_outlasts_its_primary(ctl: Any, create: Any, tmp_path: Path) -> None:
    port, folder = create(3, 2), tmp_path / "backups"
    seed, spare = f"--addr=127.0.0.1:{port + 1}", f"127.0.0.1:{port + 2}"
    ctl("remove-node", spare, seed, "--yes")
    ctl("backup", str(folder), "--keep-last=1", seed)
    for line in (f"add-node {spare} --replica", f"failover {spare}", f"remove-node {port}"):
        ctl(*line.split(), seed, "--yes")
    ctl("backup", str(folder), "--keep-last=1", seed)
    assert len(list(folder.glob("*/manifest.json"))) == 1
