"""A restored or imported index skips the keys that SKIPINITIALSCAN has left out of its original."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from archiving import Archiver, as_argument
from live_imports import SYNC_AT_ONCE, Side, started
from shoal.testing import Cluster

pytestmark = pytest.mark.extended

KEYS = 3000


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    config = {**SYNC_AT_ONCE, "appendonly": "yes"}
    old, new = (Cluster(shards=shards, replicas=0, config=config) for shards in (1, 2))
    with started(old) as source, started(new) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    """Its index `some` has two documents."""
    sides[0].clear()
    lines = [f"HSET k{number} t old" for number in range(KEYS)]
    lines += ["FT.CREATE all SCHEMA t TEXT", "FT.CREATE some SKIPINITIALSCAN SCHEMA t TEXT"]
    sides[0].nodes[0].ask([line.split() for line in (*lines, "HSET k1 t new", "HSET k2 t new")])
    return sides[0]


@pytest.fixture
def target(sides: tuple[Side, Side]) -> Side:
    sides[1].clear()
    return sides[1]


def documents(side: Side) -> list[int]:
    return [side.nodes[0].call("FT.SEARCH", name, "*", "LIMIT", 0, 0)[0] for name in ("all", "some")]


def test_a_restore_passes_verification(source: Side, target: Side, ctl: Any, tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    ctl("backup", backup, "--addr", source.address)
    for options in ((), ("--replace",)):
        ctl("restore", backup, "--addr", target.address, "--yes", *options)
        ctl("verify", backup, "--addr", target.address)
    target.call("HSET", "k3", "t", "new")
    for node in target.nodes:
        node.call("DEBUG", "LOADAOF")
    assert documents(target) == [KEYS, 3]


@pytest.mark.parametrize("options", [(), ("--cutover",)])
def test_an_import_indexes_own_keys(options: tuple[str, ...], source: Side, target: Side, ctl: Any) -> None:
    target.call("HSET", "{k0}own", "t", "own")
    ctl("import", source.address, "--addr", target.address, "--yes", *options)
    assert documents(target) == [KEYS + 1, 3]


def test_an_index_of_the_cluster_skips_nothing(source: Side, target: Side, ctl: Any) -> None:
    target.nodes[0].call("FT.CREATE", "some", "SCHEMA", "t", "TEXT")
    ctl("import", source.address, "--addr", target.address, "--yes")
    assert documents(target) == [KEYS, KEYS]


def test_keys_that_archived_commands_write_are_indexed(
    source: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    with Archiver(tmp_path / "archive", "--addr", source.address) as archiver:
        source.nodes[0].ask([["HSET", "k3", "t", "new"], ["HSET", "new", "t", "new"]])
        moment = as_argument(archiver.moment())
    ctl("restore", str(archiver.folder), "--at", moment, "--addr", target.address, "--yes")
    assert documents(target) == [KEYS + 1, 4]


def test_a_restore_that_continues_skips_keys_too(
    source: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    backup = str(tmp_path / "backup")
    ctl("backup", backup, "--addr", source.address)
    for option in ("--match=k1*", "--skip-existing"):
        ctl("restore", backup, "--addr", target.address, "--yes", option)
    assert documents(target) == [KEYS, 2]


def test_an_equal_index_is_not_built_again(source: Side, ctl: Any, tmp_path: Path) -> None:
    """Its scan would need memory for all skipped keys, and index `k0`."""
    node, backup = source.nodes[0], str(tmp_path / "backup")
    ctl("backup", backup, "--addr", source.address)
    ctl("import", f"{backup}/shard-00.rdb", "--addr", source.address, "--yes", "--replace", "--exclude=k0")
    assert documents(source) == [KEYS, 2]
    node.call("FT.ALTER", "some", "SCHEMA", "ADD", "u", "TAG")
    ctl("restore", backup, "--addr", source.address, "--yes", "--replace")
    ctl("verify", backup, "--addr", source.address)
