"""Verbs of ctl in processes of their own, for tests that do something meanwhile."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from internal_errors import reporting

ROOT = Path(__file__).parents[2]
DEADLINE_S = 120.0  # a machine may be shared by many


@contextmanager
def begun(ctl: Any, *args: str, **env: str) -> Iterator[subprocess.Popen[str]]:
    """`ctl` is a fixture of tests/ctl, `args` are the verb and its arguments."""
    with subprocess.Popen(
        [sys.executable, "-m", "ctl.cli", ctl.group, *args],
        cwd=ROOT,
        env={"PATH": "/usr/bin:/bin", **reporting(), **ctl.environment, **env},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process: subprocess.Popen[str], text: str) -> None:
    """Reads what it prints, up to a line with `text`."""
    assert process.stdout is not None
    assert any(text in line for line in process.stdout), f"it ended without {text!r}"
