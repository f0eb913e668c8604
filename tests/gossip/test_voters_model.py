"""Verifies `voters.pml` with SPIN: each property holds in every state, and fails without a rule it needs."""

from pathlib import Path

import pytest

from spin import violation

MODEL = Path(__file__).with_name("voters.pml")


@pytest.mark.guarantee
@pytest.mark.parametrize("claim", ["AGREEMENT", "ELECTIONS", "ENROLMENT", "LEASE"])
def test_the_property_holds(tmp_path: Path, claim: str) -> None:
    assert not violation(MODEL, tmp_path, claim)


@pytest.mark.guarantee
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
    assert violation(MODEL, tmp_path, claim, switch)


def test_the_new_voters_can_elect(tmp_path: Path) -> None:
    assert violation(MODEL, tmp_path, "LEASE", "FINISHES")
