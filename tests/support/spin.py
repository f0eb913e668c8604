"""Runs the model checker SPIN."""

import subprocess
from pathlib import Path

from programs import program


def violation(model: Path, directory: Path, *switches: str) -> str:
    """The first assertion that fails with these macros defined; "" if an exhaustive search finds none."""
    for command in (
        [program("spin"), *(f"-D{switch}" for switch in switches), "-a", model],
        [program("gcc"), "-w", "-DSAFETY", "-DNOREDUCE", "-DNOBOUNDCHECK", "-DNOCOMP", "-o", "pan", "pan.c"],
        [directory / "pan", "-E", "-n", "-w20", "-m100000"],
    ):
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    report = done.stdout
    for line in report.splitlines():
        if "assertion violated" in line:
            return line
    assert "errors: 0" in report, report
    assert "Search not completed" not in report, report
    assert "depth too small" not in report, report
    return ""
