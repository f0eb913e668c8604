"""Verifies `voters.pml` with SPIN: each property holds in every state, and fails without a rule it needs."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from programs import program

pytestmark = pytest.mark.extended

MODEL = Path(__file__).with_name("voters.pml")


def verify(directory: Path, *switches: str) -> str:
    """The report of an exhaustive search, which stops at the first violation."""
    for command in (
        [program("spin"), *(f"-D{switch}" for switch in switches), "-a", MODEL],
        [program("gcc"), "-w", "-DSAFETY", "-DNOREDUCE", "-DNOBOUNDCHECK", "-DNOCOMP", "-o", "pan", "pan.c"],
        [directory / "pan", "-E", "-n", "-w20", "-m100000"],
    ):
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("claim", ["AGREEMENT", "ELECTIONS", "ENROLMENT", "LEASE"])
def test_the_property_holds(tmp_path: Path, claim: str) -> None:
    report = verify(tmp_path, claim)
    assert "errors: 0" in report
    assert "Search not completed" not in report
    assert "depth too small" not in report


@pytest.mark.parametrize(
    ("claim", "switch"),
    [
        ("AGREEMENT", "NO_PROMISE"),
        ("ELECTIONS", "NO_JOINT_STAGE"),
        ("ENROLMENT", "NO_INSTALL"),
        pytest.param("AGREEMENT", "NO_ADOPTED_VALUE", marks=pytest.mark.slow),
        pytest.param("ELECTIONS", "NO_COLLECT", marks=pytest.mark.slow),
        pytest.param("ELECTIONS", "NO_STAGE_IN_VOTES", marks=pytest.mark.slow),
        pytest.param("ENROLMENT", "NO_STAGE_BEFORE_PONG", marks=pytest.mark.slow),
        pytest.param("LEASE", "NO_RELEASE", marks=pytest.mark.slow),
        pytest.param("LEASE", "NO_WAIT_FOR_WINNER", marks=pytest.mark.slow),
    ],
)
def test_the_property_fails_without_a_rule(tmp_path: Path, claim: str, switch: str) -> None:
    assert "assertion violated" in verify(tmp_path, claim, switch)


def test_the_new_voters_can_elect(tmp_path: Path) -> None:
    assert "assertion violated" in verify(tmp_path, "LEASE", "FINISHES")
