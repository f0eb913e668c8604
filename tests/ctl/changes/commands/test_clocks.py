"""No verb gives keys to a node on which they would expire early."""

import struct
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from preloaded import SHIFTED_CLOCK, preloaded
from small_clusters import Create, half_move, send

pytestmark = pytest.mark.costly

HOUR_S = 3600
AHEAD = "min ahead of"


@dataclass(frozen=True)
class Clocks:
    """Each node that `option` starts has a clock of its own."""

    directory: Path

    @property
    def option(self) -> str:
        return f"--server={self.directory}/server"

    def set(self, port: int, ahead_s: int) -> None:
        with (self.directory / str(port)).open("r+b") as file:
            file.write(struct.pack("q", ahead_s))


@pytest.fixture
def clocks(tmp_path: Path) -> Clocks:
    (server := tmp_path / "server").write_text(
        "#!/bin/sh\n"
        f'export CLOCK_SHIFT={tmp_path}/$(basename "$(dirname -- "$1")" | tr . 0)\n'
        'head -c 8 /dev/zero > "$CLOCK_SHIFT"\n'
        f'LD_PRELOAD={preloaded(SHIFTED_CLOCK, tmp_path)} exec {sys.executable} -m node "$@"\n'
    )
    server.chmod(0o755)
    return Clocks(tmp_path)


@pytest.mark.slow
def test_keys_are_neither_moved_nor_restored_to_a_primary_that_is_ahead(
    ctl: Any, create: Create, clocks: Clocks, tmp_path: Path
) -> None:
    ahead = create(2, 0, clocks.option)
    send(ahead + 1, "EXPIRE a 1800")
    backup, plan = str(tmp_path / "backup"), str(tmp_path / "plan")
    ctl("backup", backup)
    ctl("remove-node", str(ahead + 1), "--out", plan)
    clocks.set(ahead, HOUR_S)
    assert "clock-skew" in {each["code"] for each in ctl.json("check", status=1)["findings"]}
    for verb in (("remove-node", str(ahead + 1)), ("restore", backup, "--replace")):
        for mode in ("--dry-run", "--yes"):
            assert AHEAD in ctl(*verb, mode, status=1)
    assert AHEAD in ctl("apply", plan, "--yes", status=1)
    (shape := tmp_path / "shape.toml").write_text("shards = 1\nreplicas = 1\n")
    assert AHEAD in ctl("autopilot", str(shape), "--dry-run", status=1)
    assert send(ahead + 1, "GET a") == "kept"
    ctl("remove-node", str(ahead), "--yes")


@pytest.mark.slow
def test_a_replica_that_is_ahead_is_promoted_only_by_force(ctl: Any, create: Create, clocks: Clocks) -> None:
    port = create(2, 1, clocks.option)
    clocks.set(port + 1, HOUR_S)
    assert AHEAD in ctl("failover", str(port + 1), "--yes", status=1)
    assert AHEAD in ctl("upgrade", "--dry-run", status=1)
    assert AHEAD in type(ctl)(ctl.directory, "drill")("kill", "--yes", status=1)
    assert "would expire keys early" in ctl("failover", str(port + 1), "--force", status=2)
    ctl("failover", str(port + 1), "--force", "--yes")


@pytest.mark.slow
def test_a_restore_warns_if_the_whole_cluster_is_ahead(
    ctl: Any, create: Create, clocks: Clocks, tmp_path: Path
) -> None:
    port = create(1, 0, clocks.option)
    ctl("backup", backup := str(tmp_path / "backup"))
    assert "ahead of" not in ctl("restore", backup, "--replace", "--dry-run")
    clocks.set(port, HOUR_S)
    assert f"{AHEAD} ctl's" in ctl("restore", backup, "--replace", "--dry-run")
    assert f"{AHEAD} ctl's" in " ".join(ctl.json("restore", backup, "--replace", "--yes")["notes"])


@pytest.mark.slow
def test_sentinels_are_asked_for_a_replica_that_is_ahead_only_after_a_confirmation(
    watched: Any, free_run: Callable[[int], int], clocks: Clocks
) -> None:
    port = free_run(3)
    ports = (f"--base-port={port}", f"--sentinel-port={port + 2}")
    watched("create", *ports, "--replicas=1", "--sentinels=1", clocks.option)
    clocks.set(port + 1, HOUR_S)
    assert AHEAD in watched("check", status=1)
    assert AHEAD in watched("failover", status=2)


@pytest.mark.slow
def test_a_backup_names_a_wrong_clock_and_tests_only_unexpired_keys(
    ctl: Any, create: Create, clocks: Clocks, tmp_path: Path
) -> None:
    port = create(1, 0, clocks.option)
    clocks.set(port, -HOUR_S)
    send(port, "SET session 1 EX 1800")
    taken = ctl.json("backup", str(tmp_path / "backup"), "--test-restore")
    assert "min behind ctl's" in " ".join(taken["notes"])
    assert taken["tested_keys"] == 1


@pytest.mark.slow
def test_a_repair_moves_no_keys_to_a_primary_that_is_ahead(ctl: Any, create: Create, clocks: Clocks) -> None:
    ahead = create(2, 0, clocks.option)
    send(ahead + 1, "HSETEX {a}hash EX 1800 FIELDS 1 field kept")
    half_move(ahead + 1, ahead)
    clocks.set(ahead, HOUR_S)
    assert AHEAD in ctl("fix", "--yes", status=1)
    clocks.set(ahead, 0)
    ctl("fix", "--yes")
    assert send(ahead, "HGET {a}hash field") == "kept"
