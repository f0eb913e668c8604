"""An address that comes to lead to another cluster while ctl runs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.commands.series import BackupLoop
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.extended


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
    monkeypatch.setattr("ctl.commands.destroy.confirm", recreate)
    assert "no longer holds" in ctl("destroy", status=1)
    ctl("status")


def test_an_exported_address_beside_a_local_cluster_is_pointed_out(ctl: Any, node: Server, free_run) -> None:
    line = f"create --nodes 1 --replicas 0 --base-port {free_run(1)}"
    assert "ctl shell --dir" in ctl(*line.split(), SHOAL_ADDR=node.address)
    assert "SHOAL_DIR is ignored" in ctl("status", SHOAL_ADDR=node.address)
    assert "--dir is ignored" in ctl("status", "--addr", node.address, "--dir", str(ctl.directory))
    assert "ignored" not in ctl("status", "--addr", node.address)
    assert "SHOAL_ADDR is ignored" in ctl("stop", SHOAL_ADDR=node.address)
