"""`create --one-shard`: ctl keeps the slots in one shard until the directive is off, and copies any data."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from redis import Redis

from ctl.cli import cli
from modes import WITH_A_REPLICA
from small_clusters import send

pytestmark = pytest.mark.costly

WAY_OUT = "ctl cluster set-config cluster-one-shard no"


def test_its_life_from_create_to_a_second_shard(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    base = free_run(6)
    port = base + 5
    created = ctl(
        "create", "--one-shard", *WITH_A_REPLICA, "--base-port", str(base), "--proxy-port", str(port)
    )
    assert f"Applications:   redis://127.0.0.1:{port}\n" in created
    status = ctl.json("status")
    assert (status["one_shard"], len(status["nodes"]), status["unsharded_databases"]) == (True, 3, [])
    with Redis(port=port) as client:
        assert client.pipeline().set("a", 1).rename("a", "b").execute() == [True, True]
    rule = ("TS.CREATE raw", "TS.CREATE sums", "TS.CREATERULE raw sums AGGREGATION sum 10", "TS.ADD raw 1 3")
    send(port, *rule)

    shell = CliRunner().invoke(cli, ["shell"], input="MULTI\nCOPY b c\nDBSIZE\nEXEC\n", env=ctl.environment)
    assert (shell.exit_code, shell.stdout.split()[-2:]) == (0, ["1", "4"]), shell.output
    ctl("verify")
    ctl("backup", str(tmp_path / "backup"))
    send(port, "FLUSHALL")
    assert "compaction rule" not in ctl("restore", str(tmp_path / "backup"), "--yes")
    assert send(port, "TS.ADD raw 11 1", "TS.RANGE sums - +") == [[0, "3"]]

    assert WAY_OUT in ctl("add-node", "--yes", status=1)
    send(base + 2, "CONFIG SET cluster-one-shard no")
    assert "one-shard-disagreement" in ctl("check", "--json", status=None)
    assert "requests needed cluster-one-shard" in ctl("set-config", "cluster-one-shard", "no", "--yes")
    ctl("add-node", "--yes")
    ctl("set-config", "cluster-one-shard", "yes", "min-replicas-to-acknowledge", "0", "--yes")
    reshard = ("reshard", "--slot", "1", "--to", str(base + 3), "--yes")
    assert WAY_OUT in ctl(*reshard, status=1)
    assert WAY_OUT in ctl("rebalance", "--use-empty", "--yes", status=1)
    assert "one-shard-disagreement" not in ctl("check", "--json", status=None)
    ctl("set-config", "cluster-one-shard", "no", "--yes")
    ctl(*reshard)
    assert send(port, "GET b") == "1"
    assert "2 primaries own slots" in ctl("set-config", "cluster-one-shard", "yes", "--yes", status=1)


def test_the_advice_for_removing_its_primary_works(ctl: Any, free_run: Callable[[int], int]) -> None:
    base = free_run(3)
    ctl("create", "--one-shard", "--nodes", "1", "--base-port", str(base), "--proxy-port", str(base + 2))
    primary = f"127.0.0.1:{base}"
    remove, failover = ("remove-node", primary, "--yes"), f"`ctl cluster failover {primary}`"
    assert f"`ctl cluster add-node --replica`, then {failover}" in ctl(*remove, status=1)
    ctl("add-node", "--replica", "--yes")
    assert f"Promote a replica first: {failover}" in ctl(*remove, status=1)
    ctl("failover", primary)
    ctl(*remove)
    assert send(base + 2, "MSET a 1 b 2", "LCS a b LEN") == 0


@pytest.mark.quick
def test_options_that_contradict_it_are_refused(ctl: Any) -> None:
    assert "Give only" in ctl("create", "--one-shard", "--nodes", "6", "--replicas", "1", status=2)
    assert "--one-shard needs Shoal" in ctl("create", "--one-shard", "--server", "valkey-server", status=2)
    assert "Give --one-shard" in ctl("create", "--", "--cluster-one-shard", "yes", status=2)
    assert "Give --replicas 1," in ctl("create", "127.0.0.1:1", "127.0.0.1:2", "--one-shard", status=2)
