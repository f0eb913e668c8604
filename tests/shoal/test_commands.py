"""The installed commands: two names for the control plane, and foreign packages told from ours."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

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
