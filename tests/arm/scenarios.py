"""Nodes on ARM beside nodes on x86. `.ci/arm` runs this file, with the ARM Python in SHOAL_NODE_PYTHON."""

import os
import random
import subprocess
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path

import pytest

from random_commands.clients import has_exact_copies
from random_commands.copies import compare, is_synced
from random_commands.data_set import read_data_set
from random_commands.generator import Generator, Step
from random_commands.nodes import Node, Servers
from random_commands.seeds import seeds
from random_commands.table import FAMILIES
from shoal.testing.forks import NODE_PYTHON
from wire import SETTLED, SETTLED_REPLY, Wire

ARM_PYTHON = os.environ[NODE_PYTHON]
STEPS_PER_SEED = 2000

Pair = tuple[Node, Node]
Workload = Callable[[random.Random], Iterator[str]]


@pytest.fixture(scope="module")
def nodes() -> Iterator[Pair]:
    with Servers() as servers:
        replica = servers.node("the ARM replica", {})
        with pytest.MonkeyPatch.context() as patch:
            patch.delenv(NODE_PYTHON)
            primary = servers.node("the x86 primary", {})
        assert [node.info("server")["os"].split()[-1] for node in (primary, replica)] == ["x86_64", "aarch64"]
        replica.call("REPLICAOF", *primary.address)
        replica.wait_until(lambda: is_synced(replica), "it has synced")
        yield primary, replica


def check_and_flush(primary: Node, replica: Node) -> None:
    primary.freeze()
    replica.wait_until(lambda: primary.call("WAIT", 1, 1000), "it has caught up")
    replica.freeze()
    try:
        original = read_data_set(primary)
        assert original
        compare(original, read_data_set(replica))
        assert primary.call("DEBUG", "DIGEST") == replica.call("DEBUG", "DIGEST")
        assert primary.info("stats")["sync_full"] == "1", "the replica must compute the values itself"
        replica.check_health()
    finally:
        primary.thaw()
        replica.thaw()
        primary.call("FLUSHALL")


def numbers(rng: random.Random, count: int) -> str:
    return " ".join(str(rng.uniform(-80, 80)) for _ in range(count))


def vector_sets(rng: random.Random) -> Iterator[str]:
    for member in range(100):
        vector = f"VALUES 21 {numbers(rng, 21)} {member}"
        yield from (f"VADD {form} {vector} {form}" for form in ("NOQUANT", "Q8", "BIN"))
        yield f"VADD reduced REDUCE 8 {vector}"


def rules() -> Iterator[str]:
    yield "TS.CREATE source"
    for aggregator in ("avg", "twa", "std.p", "std.s", "var.p", "var.s"):
        yield f"TS.CREATE {aggregator}"
        yield f"TS.CREATERULE source {aggregator} AGGREGATION {aggregator} 50"


def compactions(rng: random.Random) -> Iterator[str]:
    yield from rules()
    yield from (f"TS.ADD source {time_ms} {numbers(rng, 1)}" for time_ms in range(1, 3000, 7))


def stored_distances(rng: random.Random) -> Iterator[str]:
    yield from (f"GEOADD places {numbers(rng, 2)} {member}" for member in range(300))
    yield "GEOSEARCHSTORE distances places FROMLONLAT 13.4 52.5 BYRADIUS 20000 km STOREDIST"


def weighted_unions(rng: random.Random) -> Iterator[str]:
    yield from (f"ZADD {key} {numbers(rng, 1)} {member}" for key in "ab" for member in range(200))
    yield f"ZUNIONSTORE union 2 a b WEIGHTS {numbers(rng, 2)}"


def sketches(rng: random.Random) -> Iterator[str]:
    yield from ("TDIGEST.CREATE digest", "BF.RESERVE bloom 0.003 10", "TOPK.RESERVE top 5 8 3 0.9")
    for item in range(100):
        yield f"TDIGEST.ADD digest {numbers(rng, 30)}"
        yield f"BF.ADD bloom {item}"
        yield f"TOPK.INCRBY top {item} {rng.randrange(1, 50)}"


def increments(rng: random.Random) -> Iterator[str]:
    """The replica's `long double` is wider, so it must be sent the results."""
    for key in range(50):
        yield from (f"INCRBYFLOAT {key} {numbers(rng, 1)}", f"HINCRBYFLOAT hash {key} {numbers(rng, 1)}")
        yield f"INCREX {key} BYFLOAT {numbers(rng, 1)}"


def overflows(_rng: random.Random) -> Iterator[str]:
    """The processors differ in the sign of a NaN, and in the integer that they make of an infinity."""
    yield from ("VADD tiny VALUES 3 1e-38 -1e-39 0 a", "VADD infinite VALUES 3 inf 1 0 a NOQUANT")
    yield from rules()
    for time_ms in range(1, 80, 7):
        yield f"TS.ADD source {time_ms} {1e308 if time_ms % 28 < 14 else -1e308}"


@pytest.mark.parametrize(
    "workload", [vector_sets, compactions, stored_distances, weighted_unions, sketches, increments, overflows]
)
def test_a_replica_computes_what_its_primary_did(nodes: Pair, workload: Workload) -> None:
    nodes[0].ask(line.split() for line in workload(random.Random(1)))
    check_and_flush(*nodes)


def is_wanted(step: Step) -> bool:
    """Thresholds are not replicated, and a digest shows that only one encoding keeps the sign of a zero."""
    return has_exact_copies(step) and step[0][0] != b"CONFIG"


@pytest.mark.parametrize("seed", seeds(len(FAMILIES) * STEPS_PER_SEED, STEPS_PER_SEED))
def test_a_replica_has_the_data_of_random_commands(nodes: Pair, seed: int) -> None:
    """Each seed concentrates on another type."""
    wire = Wire(nodes[0].port, nodes[0].log)
    with wire.socket:
        for step in islice(filter(is_wanted, Generator(seed).steps()), STEPS_PER_SEED):
            wire.send([*step, [b"PING", SETTLED]])
            wire.receive_until(SETTLED_REPLY)
    check_and_flush(*nodes)


def test_ctl_creates_and_verifies_a_cluster(tmp_path: Path, free_run: Callable[[int], int]) -> None:
    def ctl(*arguments: str) -> None:
        command = [ARM_PYTHON, "-P", "-m", "ctl.cli", "cluster", *arguments]
        subprocess.run(command, env={**os.environ, "SHOAL_DIR": str(tmp_path / "shoal")}, check=True)

    ctl("create", "--nodes", "2", "--base-port", str(free_run(2)), "--", "--cluster-node-timeout", "120000")
    try:
        ctl("call", "--node", "primaries", "SET", "key", "value")
        ctl("verify")
    finally:
        ctl("destroy", "--yes")
