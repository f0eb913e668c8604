"""A dry run refuses what the run would refuse."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.journal.journal import Journal, journals_of
from ctl.changes.execute.journal.lock import KEY
from programs import program
from small_clusters import Create, send

pytestmark = pytest.mark.costly


@pytest.mark.slow
def test_a_dry_run_needs_the_lock_and_no_unfinished_change(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    port, plan = free_run(3), tmp_path / "plan"
    ctl(
        "create", "--nodes", "2", "--replicas", "0", "--base-port", str(port), "--node-option=requirepass=old"
    )
    lines = ["add-node", f"remove-node {port}", "set-config timeout 5", "rotate-password"]
    lines.append(f"reshard --from {port} --to {port + 1} --slots 1")

    def refused(line: str, why: str) -> None:
        for how in ("--yes", "--dry-run"):
            assert why in ctl(*line.split(), how, status=1, SHOAL_NEW_PASSWORD="new")

    ctl("set-config", "timeout", "5", "--out", str(plan))
    journal = Journal.create(journals_of(ctl.cluster)[0], read_plan(plan))
    journal.begin(0)
    journal.close()
    for line in lines:
        refused(line, "was not finished")
    ctl("rollback", "--yes")

    ctl("call", "SET", KEY.decode(), "of a user", status=1)
    for line in lines:
        refused(line, "is not ctl's lock")
    other = ctl.cluster.node_id(ctl.cluster.nodes[1])
    ctl("call", "--node", str(port), "CLUSTER", "SETSLOT", "0", "MIGRATING", other)
    refused("fix", "is not ctl's lock")


@pytest.mark.slow
def test_the_autopilot_foresees_that_a_move_is_refused(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 0)
    (shape := tmp_path / "shape.toml").write_text("shards = 1\nreplicas = 1\n")
    dry_run = ("autopilot", str(shape), "--dry-run")
    send(port + 1, "SETRANGE a 20000000 x")
    send(port, "CONFIG SET maxmemory 16mb")
    assert "maxmemory" in ctl(*dry_run, status=1)
    send(port, "CONFIG SET maxmemory 0")
    assert "move" in ctl(*dry_run)
    code = "#!lua name=alone\nredis.register_function('f', function() return 1 end)"
    ctl("call", "--node", str(port + 1), "FUNCTION", "LOAD", code)
    assert "the function library alone" in ctl(*dry_run, status=1)


def test_the_dry_run_of_a_restore_has_the_notes_of_the_run(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, backup = create(1, 0), str(tmp_path / "backup")
    send(port, "FT.CREATE books SCHEMA title TEXT", "TS.CREATE {t}raw", "TS.CREATE {t}sum")
    send(port, "TS.CREATERULE {t}raw {t}sum AGGREGATION sum 10")
    ctl("backup", backup)
    send(port, "DEL {t}sum")
    foreseen = ctl.json("restore", backup, "--skip-existing", "--dry-run")["risks"]
    notes = ctl.json("restore", backup, "--skip-existing", "--yes")["notes"]
    for subject in ("search index", "compaction rule"):
        assert subject in " ".join(notes)
    assert {*notes} == {*foreseen}


def test_the_dry_run_of_a_backup_accepts_redis(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(1, 0, "--server", program("redis-server"))
    ctl("backup", str(tmp_path / "backup"), "--dry-run")
    assert send(port, "INFO")["sync_full"] == 0
