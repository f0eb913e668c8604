"""Random commands run on an archived cluster, and its slots move. A restore then has the cluster's data."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from archiving import Archiver
from ctl.cli import cli
from live_imports import SYNC_AT_ONCE, compare_sides, started
from programs import server_program
from random_commands.seeds import seeds
from random_writers import SERVERS, Writers
from shoal.testing import Cluster

STEPS_PER_SEED = 2000
SEEDS = seeds(2 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.01)
UNDEFINED = {b"ZREMRANGEBYLEX"}
"""Servers differ if the scores are not all equal."""


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_restore_equals_the_source(server: str, seed: int, tmp_path: Path) -> None:
    config = {**SYNC_AT_ONCE, "cluster-node-timeout": 15_000}
    config |= {} if server == "redis" else {"cluster-databases": 16}
    config |= {} if server == "valkey" else {"stream-idmp-duration": 86_400}
    cluster = Cluster(shards=2, replicas=0, config=config, server=server_program(SERVERS[server] or "shoal"))
    with started(cluster) as source, started(Cluster(shards=1, replicas=0, config=config)) as target:
        with Writers(seed, source, server) as writers:
            writers.write(STEPS_PER_SEED // 4)
            with Archiver(tmp_path / "backups", "--addr", source.address) as archiver:
                writers.write(STEPS_PER_SEED * 3 // 4, () if server == "shoal" else UNDEFINED)
                if seed % 2:
                    cluster.reshard([cluster.slot_of("a")], to=cluster.primary_of("b"))
                archiver.moment()
        options = ["--addr", target.address, "--at", "latest", "--replace", "--yes"]
        result = CliRunner().invoke(cli, ["cluster", "restore", str(archiver.folder), *options])
        may_differ = server == "redis" and any(key.kind == b"vectorset" for key in source.data().values())
        assert result.exit_code == (1 if may_differ else 0), result.output
        compare_sides(source, target)
