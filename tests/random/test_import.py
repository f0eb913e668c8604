"""Random commands run on a source while an import is started, killed and resumed. After the cut-over, the
cluster has the source's data.

The seed fixes the commands, however slow the machine is. SHOAL_RANDOM_COMMANDS=3400000 runs 17 seeds on each
of the six sources.
"""

import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from live_imports import SYNC_AT_ONCE, Import, Side, compare_sides, started
from programs import program
from random_commands.seeds import seeds
from random_writers import SERVERS, Writers
from shoal import testing
from waiting import PACE_S

STEPS_PER_SEED = 2000
STEPS_PER_TURN = 50
CUTOVER_TURNS = 80
SEEDS = seeds(3 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.01)
_CONFIG = {**SYNC_AT_ONCE, "cluster-node-timeout": 60_000}  # forming a Valkey cluster takes a twentieth of it
_ENDING_A_SYNC = {b"FLUSHALL", b"FLUSHDB", b"SWAPDB"}


@pytest.fixture(scope="module")
def target() -> Iterator[Side]:
    config = {**_CONFIG, "cluster-databases": 16, "stream-idmp-duration": 86_400}
    with started(testing.Cluster(shards=2, replicas=0, config=config)) as side:
        yield side


def _not_streamed(server: str, source: Side) -> set[bytes]:
    """Commands whose changes replicas do not always get. While they keep coming, a cut-over is refused."""
    if server == "shoal" and len(source.nodes) > 1:
        names = b"CREATE ALTER DROP DROPINDEX ALIASADD ALIASUPDATE ALIASDEL SYNUPDATE DICTADD DICTDEL"
        return {b"FT." + name for name in names.split()}
    return {b"VADD"} if server == "redis" else set()


def _flushes(source: Side) -> list[str | None]:
    """Changes with each flush or swap."""
    stats = [node.info("commandstats") for node in source.nodes]
    return [each.get(f"cmdstat_{name.decode().lower()}") for each in stats for name in _ENDING_A_SYNC]


def run_seed(seed: int, server: str, source: Side, target: Side) -> None:
    rng = random.Random(seed)
    source.clear()
    target.clear()
    with Writers(seed, source, server) as writers:
        writers.write(STEPS_PER_SEED // 8)
        flushes = _flushes(source)
        stops = rng.random() < 0.5  # shows the stream's own result, which a verification would repair
        # At Ctrl-C, an import rightly fails for the definitions that Shoal has not streamed.
        left_out = _ENDING_A_SYNC | (_not_streamed(server, source) if stops and server == "shoal" else set())
        with Import(source.address, target, "--live", "--replace") as first:
            first.catch_up(source)
            for _ in range(STEPS_PER_SEED // 2 // STEPS_PER_TURN):
                writers.write(STEPS_PER_TURN, left_out)
                if rng.random() < 0.06:
                    rng.choice(source.nodes).call("CLIENT", "KILL", "TYPE", "replica")
            if stops:
                first.catch_up(source, (b"{a}mark", b"{b}mark"))
                first.stop()
                compare_sides(source, target)
            else:
                writers.write(rng.randrange(200))
        writers.write(STEPS_PER_SEED // 8)
        on_purpose = ("--leftovers", "remove") if _flushes(source) != flushes else ()
        with Import(source.address, target, "--cutover", "--replace", *on_purpose) as last:
            for _ in range(CUTOVER_TURNS):
                writers.write(4, _ENDING_A_SYNC | _not_streamed(server, source))
                if last.is_running:
                    time.sleep(20 * PACE_S)
            assert last.result()["verified"]
    compare_sides(source, target, is_verified=True)


def run_seeds(numbers: range, server: str, shards: int, target: Side) -> None:
    path = program(name) if (name := SERVERS[server]) else None
    config = {**_CONFIG, **({} if server == "valkey" else {"stream-idmp-duration": 86_400})}
    setup = (
        testing.Cluster(shards=shards, replicas=0, config=config, server=path)
        if shards
        else testing.Node(config=config, server=path)
    )
    failures = []
    with started(setup) as source:
        for seed in numbers:
            try:
                run_seed(seed, server, source, target)
            except AssertionError as failed:
                failures.append(f"SHOAL_SEED={seed}: {failed}")
    assert not failures, "\n\n".join(failures)


@pytest.fixture(autouse=True)
def _state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.mark.costly
def test_one_seed(target: Side) -> None:
    run_seeds(range(1, 2), "shoal", 0, target)


@pytest.mark.slow
@pytest.mark.parametrize("shards", [0, 2], ids=["single", "cluster"])
@pytest.mark.parametrize("server", SERVERS)
def test_seeds(server: str, shards: int, target: Side) -> None:
    run_seeds(SEEDS, server, shards, target)
