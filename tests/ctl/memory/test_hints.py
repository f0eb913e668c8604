"""What ctl says about a node that lacks memory can be followed word for word."""

import os
import shlex
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from gossip.slots import key_slot
from small_clusters import Create

pytestmark = pytest.mark.costly

KEYS = 550
MOVE = ("reshard", "--slot", str(key_slot(b"a")), "--yes", "--to")


def filled(create: Create, *options: str) -> int:
    """Two shards. The second has 5.5 MB in one slot."""
    port = create(2, 0, "--", *options)
    Redis(port=port + 1).mset({f"{{a}}{number}": os.urandom(10_000) for number in range(KEYS)})
    return port


def follow(ctl: Any, output: str) -> None:
    ctl(*shlex.split(output.partition("Raise ")[2].split("`")[1])[2:], "--yes")


@pytest.mark.slow
@pytest.mark.parametrize("way", [(), ("--no-atomic",)], ids=["atomic", "by MIGRATE"])
def test_a_move_that_runs_out_of_memory_names_a_limit(ctl: Any, create: Create, way: tuple[str, ...]) -> None:
    port = filled(create, "--maxmemory", "9mb")
    Redis(port=port).mset({f"{{b}}{number}": os.urandom(10_000) for number in range(400)})
    output = ctl(*MOVE, str(port), "--ignore-maxmemory", *way, status=1)
    assert "add --ignore-maxmemory" not in output
    follow(ctl, output)
    ctl("resume")


@pytest.mark.parametrize("way", ["--yes", "--dry-run"])
def test_a_restore_that_does_not_fit_names_a_limit(
    ctl: Any, create: Create, tmp_path: Path, way: str
) -> None:
    port = filled(create)
    ctl("backup", backup := str(tmp_path / "backup"))
    Redis(port=port + 1).flushall()
    ctl("set-config", "maxmemory", "5mb", "--yes")
    output = ctl("restore", backup, way, status=1)
    assert "--ignore-maxmemory" not in output
    follow(ctl, output)
    ctl("restore", backup, "--skip-existing", "--yes")
    assert Redis(port=port + 1).dbsize() == KEYS + 1


@pytest.mark.slow
@pytest.mark.parametrize("other_limit", ["0", "100mb"])
def test_a_suggested_limit_lowers_no_other(ctl: Any, create: Create, other_limit: str) -> None:
    port = filled(create, "--maxmemory", other_limit)
    small, other = Redis(port=port), Redis(port=port + 1)
    small.config_set("maxmemory", "3mb")
    before = other.config_get("maxmemory")
    follow(ctl, ctl(*MOVE, str(port), "--dir", str(ctl.directory), status=1))
    ctl(*MOVE, str(port))
    assert other.config_get("maxmemory") == before


@pytest.mark.slow
def test_a_dry_run_warns_once_of_a_caches_evictions(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1, "--", "--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0")
    client = Redis(port=port)
    client.mset({f"{{a}}{number}": os.urandom(10_000) for number in range(KEYS)})
    ctl("backup", backup := str(tmp_path / "backup"))
    ctl("set-config", "maxmemory", "4mb", "--yes")
    for _ in ("full", "empty"):
        risks = ctl.json("restore", backup, "--replace", "--dry-run")["risks"]
        assert len([risk for risk in risks if "allkeys-lru" in risk]) == 1
        client.flushall()
