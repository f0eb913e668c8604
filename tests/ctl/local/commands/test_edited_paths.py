"""Local nodes with included files, or with their data elsewhere than node.conf says."""

import os
import signal
from pathlib import Path
from typing import Any

import pytest

from ctl.local.execute import cluster as local
from programs import program
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


def append(ctl: Any, port: int, text: str) -> None:
    with (ctl.directory / str(port) / "node.conf").open("a") as conf:
        conf.write(text)


def test_an_added_node_follows_edits_of_an_included_file(ctl: Any, create: Create, tmp_path: Path) -> None:
    (common := tmp_path / "common.conf").write_text("dir ./\ntimeout 100\nuser gone on >secret +@all\n")
    port = create(1, 0, f"--node-option=include={common}")
    ctl("add-node", "--replica-of", str(port), "--yes")
    ctl("stop")
    common.write_text("dir ./\ntimeout 200\n")
    ctl("start")
    for each in (port, port + 1):
        assert send(each, "CONFIG GET timeout") == ["timeout", "200"]
        assert send(each, "ACL USERS") == ["default"]


@pytest.mark.guarantee
@pytest.mark.cache_mode
@pytest.mark.parametrize(
    "change",
    [
        "an AOF at run time",
        pytest.param("no AOF at run time", marks=pytest.mark.slow),
        "an edited dir",
        pytest.param("an edited dbfilename", marks=pytest.mark.slow),
    ],
)
def test_a_removal_keeps_files_that_the_node_would_not_load(
    ctl: Any, create: Create, tmp_path: Path, change: str
) -> None:
    port = create(2, 1, *["--node-option=appendonly=yes"] * change.startswith("no AOF"))
    send(port, "SET a kept", "WAIT 1 0", "SAVE")
    ctl("stop", str(port + 1))
    send(port, "CONFIG SET appendonly no", "SET b later")
    if "edited" in change:
        send(port, "SAVE")
        append(ctl, port, f"dir {tmp_path}\n" if change.endswith("dir") else "dbfilename other.rdb\n")
    elif change.startswith("no AOF"):
        send(port, "SAVE")
    else:
        send(port, "CONFIG SET appendonly yes")
        wait_until(lambda: [*ctl.directory.glob(f"{port}/appendonlydir/*.base.rdb")])
    os.kill(send(port, "INFO")["process_id"], signal.SIGKILL)
    wait_until(lambda: not ctl.cluster.nodes[0].running)
    local.launch(ctl.cluster, ctl.cluster.nodes[1:])
    wait_until(lambda: "PONG" in ctl("call", "--node", str(port + 1), "PING", status=None))
    ctl("failover", str(port + 1), "--takeover", "--yes")
    ctl("remove-node", str(port), "--yes")
    assert not (ctl.directory / str(port)).exists()
    assert any(b"later" in file.read_bytes() for file in ctl.directory.rglob("*.rdb"))


@pytest.mark.slow
def test_an_upgrade_leaves_a_shared_folder_of_aofs(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1, "--server", program("redis-8/redis-server"), "--node-option=appendonly=yes")
    ctl("stop")
    for each in (port, port + 1):
        names = f"dbfilename {each}.rdb\nappendfilename {each}.aof\n"
        append(ctl, each, f"dir {tmp_path}\n{names}cluster-config-file {ctl.directory}/{each}/nodes.conf\n")
    ctl("start")
    ctl("upgrade", "--server", "shoal", "--yes", status=1)
    assert len([*tmp_path.glob("appendonlydir/[0-9]*.manifest")]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_a_default_value_overrides_an_included_one(
    ctl: Any, create: Create, tmp_path: Path, server: str
) -> None:
    (common := tmp_path / "common.conf").write_text("maxmemory 20mb\nnotify-keyspace-events Ex\n")
    server = server if server == "shoal" else program(server)
    port = create(1, 0, f"--server={server}", f"--node-option=include={common}")
    ctl("set-config", "maxmemory", "0", "notify-keyspace-events", "", "--yes")
    ctl("stop")
    ctl("start")
    assert [send(port, f"CONFIG GET {name}")[1] for name in ("maxmemory", "notify-keyspace-events")] == [
        "0",
        "",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    "server",
    [
        "shoal",
        pytest.param("redis-server", marks=pytest.mark.slow),
        pytest.param("valkey-9/valkey-server", marks=pytest.mark.slow),
    ],
)
def test_a_restart_changes_no_included_setting(ctl: Any, create: Create, tmp_path: Path, server: str) -> None:
    def after_restart(*names: str) -> list[str]:
        ctl("stop")
        ctl("start")
        return [send(port, f"CONFIG GET {name}")[1] for name in names]

    others = "maxmemory 20mb\ntimeout 500\nslave-priority 7\n"
    (common := tmp_path / "common.conf").write_text(f"save 900 1\nsave 800 2\n{others}")
    server = server if server == "shoal" else program(server)
    port = create(1, 0, f"--server={server}", f"--node-option=include={common}")
    for values in ("maxmemory 0 replica-priority 100", "timeout 0"):
        ctl("set-config", *values.split(), "--yes")
    for _ in range(2):
        assert after_restart("maxmemory", "timeout", "replica-priority") == ["0", "0", "100"]
        assert send(port, "CONFIG GET save")[1] == "900 1 800 2"
    common.write_text(f"save 700 3\n{others}timeout 600\n")
    append(ctl, port, "replica-priority 9\n")
    assert after_restart("save", "timeout", "replica-priority") == ["700 3", "600", "9"]
    ctl("set-config", "save", "600 4", "--yes")
    assert after_restart("save") == ["600 4"]


def test_a_file_that_is_included_after_the_start_takes_effect(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    (common := tmp_path / "common.conf").write_text("timeout 500\n")
    append(ctl, port := create(1, 0), f"include {common}\n")
    ctl("set-config", "hz", "20", "--yes")
    ctl("stop")
    ctl("start")
    assert send(port, "CONFIG GET timeout")[1] == "500"


def test_no_setting_gives_two_nodes_one_snapshot(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 0, "--node-option=enable-protected-configs=yes")
    for shared in (str(tmp_path), ".."):
        assert "overwrite each other's" in ctl("set-config", "dir", shared, "--yes", status=1)
    assert send(port, "CONFIG GET dir")[1].endswith(str(port))
    ctl("set-config", "dbfilename", "other.rdb", "--yes")


@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_a_setting_wins_over_a_later_include(ctl: Any, create: Create, tmp_path: Path, server: str) -> None:
    port = create(
        1, 0, "--server", server if server == "shoal" else program(server), "--node-option=timeout=100"
    )
    ctl("stop")
    (included := tmp_path / "common.conf").write_text("timeout 200\n")
    append(ctl, port, f"include {included}")
    ctl("start")
    ctl("set-config", "timeout", "300", "--yes")
    for expected in ("300", "400"):
        ctl("stop")
        ctl("start")
        assert send(port, "CONFIG GET timeout")[1] == expected
        included.write_text("timeout 400\n")
