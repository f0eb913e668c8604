"""No change makes all copies of a shard exit because they cannot write nodes.conf."""

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from programs import program
from small_clusters import Create, half_move, send
from waiting import wait_until

pytestmark = pytest.mark.costly


def prevent_new_files(port: int, folder: Path) -> None:
    folder.mkdir()
    send(port, f"CONFIG SET dir {folder}")
    shutil.rmtree(folder)


@pytest.mark.parametrize(
    "server", ["redis-8/redis-server", pytest.param("valkey-9/valkey-server", marks=pytest.mark.slow)]
)
def test_changes_wait_for_a_copy_that_would_survive(
    ctl: Any, create: Create, tmp_path: Path, server: str
) -> None:
    port = create(2, 1, "--server", program(server), "--node-option=enable-protected-configs=yes")
    wait_until(lambda: send(port + 1, "DBSIZE") == 1)
    folders, plan = {each: send(each, "CONFIG GET dir")[1] for each in (port, port + 1)}, tmp_path / "plan"
    prevent_new_files(port, tmp_path / "gone")
    ctl("add-node", "--replica-of", str(port), "--out", str(plan))
    assert "cannot write nodes.conf" in ctl("remove-node", str(port + 1), "--yes", status=1)
    assert "cannot write nodes.conf" in ctl("stop", str(port + 1), status=1)
    prevent_new_files(port + 1, tmp_path / "gone")
    for line in (
        f"failover {port + 1}",
        f"add-node --replica-of {port} --dry-run",
        f"apply {plan}",
        "upgrade --server shoal",
        "set-config cluster-replica-no-failover yes",
    ):
        assert "cannot write nodes.conf" in ctl(*line.split(), "--yes", status=1)
    assert "cannot write nodes.conf" in replace(ctl, group="drill")("kill", "--yes", status=1)
    for each, folder in folders.items():
        assert send(each, f"CONFIG SET dir {folder}", "DBSIZE") == 1
    ctl("failover", str(port + 1))


def test_a_repair_waits_too(ctl: Any, create: Create, tmp_path: Path) -> None:
    server = program("redis-8/redis-server")
    port = create(2, 0, "--server", server, "--node-option=enable-protected-configs=yes")
    half_move(port + 1, port)
    folder = send(port, "CONFIG GET dir")[1]
    prevent_new_files(port, tmp_path / "gone")
    assert "cannot write nodes.conf" in ctl("fix", "--patience=0", "--yes", status=1)
    assert send(port, f"CONFIG SET dir {folder}", "DBSIZE") == 1


def test_no_stop_or_start_ends_the_other_nodes(ctl: Any, create: Create, tmp_path: Path) -> None:
    server = program("redis-8/redis-server")
    port = create(3, 0, "--server", server, "--node-option=enable-protected-configs=yes")
    [holder] = [each for each in range(port, port + 3) if send(each, "DBSIZE")]
    other, folder = port + (holder == port), send(holder, "CONFIG GET dir")[1]
    prevent_new_files(holder, tmp_path / "gone")
    assert "cannot write nodes.conf" in ctl("stop", str(other), status=1)
    assert len(ctl.cluster.running) == 3
    send(holder, f"CONFIG SET dir {folder}")
    ctl("stop", str(other))
    prevent_new_files(holder, tmp_path / "gone")
    assert "cannot write nodes.conf" in ctl("start", status=1)
    assert send(holder, f"CONFIG SET dir {folder}", "DBSIZE") == 1
    ctl("start")
