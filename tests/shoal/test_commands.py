"""The installed commands: two names for the control plane, and foreign packages told from ours."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from ctl.local.execute.versions import version_of
from node.base.version import REDIS_VERSION, SHOAL_VERSION

pytestmark = pytest.mark.costly

BIN = Path(sys.executable).parent


def run(command: str, *args: str, python_path: Path | None = None) -> subprocess.CompletedProcess[str]:
    environment = dict(os.environ)
    if python_path is not None:
        environment["PYTHONPATH"] = str(python_path)
    return subprocess.run(
        [BIN / command, *args], env=environment, capture_output=True, text=True, check=False
    )


def test_both_names_do_the_same() -> None:
    ours, short = run("shoal", "cluster", "--help"), run("ctl", "cluster", "--help")
    assert ours.returncode == short.returncode == 0
    assert ours.stdout.startswith("Usage: shoal cluster ")
    assert ours.stdout.replace("shoal cluster", "ctl cluster") == short.stdout


@pytest.mark.parametrize("command", ["shoal", "ctl"])
def test_hints_name_the_command_that_was_typed(command: str, tmp_path: Path) -> None:
    failed = run(command, "cluster", "status", "--dir", str(tmp_path)).stderr
    assert failed.startswith(f"{command}: no cluster in {tmp_path}\n     `{command} cluster create` makes")
    mistaken = run(command, "cluster", "failover").stderr
    assert mistaken.startswith(f"{command}: ")
    assert f"For example: `{command} cluster failover 7003`" in mistaken
    assert (
        f"Example:\n    {command} cluster failover 7003" in run(command, "cluster", "failover", "-h").stdout
    )


def test_tools_read_the_version_of_redis_and_ctl_reads_that_of_shoal() -> None:
    line = run("shoal-node", "--version").stdout
    assert re.findall(r"\d+(?:\.\d+)+", line)[0] == REDIS_VERSION  # pytest-redis
    assert line.split()[2] == f"v={REDIS_VERSION}"
    assert f"Redis server v={REDIS_VERSION} " in line
    assert trio.run(version_of, [str(BIN / "shoal-node")]) == f"shoal {SHOAL_VERSION}"


@pytest.mark.parametrize("command", ["shoal", "ctl", "shoal-node"])
@pytest.mark.parametrize("package", ["ctl", "node", "gossip"])
def test_a_foreign_package_is_named(tmp_path: Path, command: str, package: str) -> None:
    foreign = tmp_path / package / "__init__.py"
    foreign.parent.mkdir()
    foreign.touch()
    ended = run(command, "--help", python_path=tmp_path)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert f"'{package}' in {foreign} belongs to another project" in ended.stderr
    assert "environment of its own" in ended.stderr
