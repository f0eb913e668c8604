"""Where make deploy-test runs. `docker` is a script, and `id` reports a user who cannot build a guest."""

import os
import subprocess
from pathlib import Path

import pytest


@pytest.mark.parametrize(
    ("engine", "docker", "status", "output"),
    [
        ("", "echo unix://engine", 0, "-m pytest"),
        ("", "echo ssh://engine", 1, "needs root"),
        ("", 'echo unix://engine; [ "$1" != info ]', 1, "needs root"),
        ("guest", "echo unix://engine", 1, "needs root"),
        ("local", "false", 1, "No Docker engine"),
        ("other", "false", 2, "local or guest"),
    ],
)
def test_only_a_running_local_engine_is_used(
    root: Path, tmp_path: Path, engine: str, docker: str, status: int, output: str
) -> None:
    for name, script in {"docker": docker, "id": "echo 1000"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    ended = subprocess.run(
        [root / "tests/deploy/real/run", "/bin/echo"],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "ENGINE": engine},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert ended.returncode == status
    assert output in ended.stdout + ended.stderr
