"""Runs `ctl` in this process, and a redis-server cluster for the verbs to work on."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.execute.local import cluster as local
from ctl.execute.local.cluster import LocalCluster

VARIABLES = {
    "cluster": "SHOAL_DIR",
    "drill": "SHOAL_DIR",
    "simulate": "SHOAL_DIR",
    "sentinel": "SHOAL_SENTINEL_DIR",
}


@dataclass(frozen=True)
class Ctl:
    """`ctl cluster …`, or another group of verbs, for one directory."""

    directory: Path
    group: str = "cluster"

    def __call__(self, *arguments: str, status: int | None = 0, typed: str = "", **env: str) -> str:
        """What it printed, stderr after stdout; fails unless it exits with `status` (None: any).

        `typed` is its standard input.
        """
        result = CliRunner().invoke(
            cli, [self.group, *arguments], input=typed, env={**self.environment, **env}
        )
        assert not isinstance(result.exception, Exception), result.exc_info
        assert status is None or result.exit_code == status, result.output
        return result.stdout + result.stderr

    @property
    def environment(self) -> dict[str, str]:
        """What says which directory is meant."""
        return {VARIABLES[self.group]: str(self.directory), "XDG_STATE_HOME": str(self.directory.parent)}

    def json(self, *arguments: str, status: int | None = 0) -> Any:
        """The document that it printed with --json."""
        return json.loads(self(arguments[0], "--json", *arguments[1:], status=status))

    @property
    def cluster(self) -> LocalCluster:
        cluster = local.load(self.directory)
        assert cluster is not None
        return cluster


@contextmanager
def cleaned(ctl: Ctl) -> Iterator[Ctl]:
    """What is made in its directory is destroyed at the end."""
    try:
        yield ctl
    finally:
        if local.load(ctl.directory) is not None:
            ctl("destroy", "--yes", "--timeout", "0.5")


@pytest.fixture
def ctl(tmp_path: Path) -> Iterator[Ctl]:
    """For a directory without a cluster; one that the test makes is destroyed after it."""
    with cleaned(Ctl(tmp_path / "shoal")) as ctl:
        yield ctl


@pytest.fixture(scope="module")
def shared_ctl(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ctl]:
    """The same for all tests of a module."""
    with cleaned(Ctl(tmp_path_factory.mktemp("shared") / "shoal")) as ctl:
        yield ctl


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[Ctl]:
    """`ctl sentinel …` for a directory without servers; what the test makes is destroyed after it."""
    with cleaned(Ctl(tmp_path / "sentinel", "sentinel")) as ctl:
        yield ctl


@pytest.fixture(scope="module", params=["shoal", "redis"])
def made(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Ctl]:
    """Six nodes, three primaries with a replica each, shared by the tests of a module: ours, then
    redis-servers.
    """
    server = ["--server", request.getfixturevalue("redis_server_path")] if request.param == "redis" else []
    with cleaned(Ctl(tmp_path_factory.mktemp("made") / "shoal")) as ctl:
        # Replicas are promoted by the tests alone: a node that fails is not to be replaced before they look.
        ctl(
            "create",
            *server,
            "--base-port",
            str(free_run(6)),
            "--node-option",
            "cluster-replica-no-failover=yes",
        )
        yield ctl
