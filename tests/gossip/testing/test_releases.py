"""What other projects wrote for the simulator of earlier releases still runs."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from gossip.testing import scenarios
from releases import RELEASES

pytestmark = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)


def test_its_scenario_runs(release: Path) -> None:
    assert scenarios.run((release / "scenario.txt").read_text()).cores()


def test_its_program_runs(release: Path) -> None:
    assert runpy.run_path(str(release / "simulation.py"))["replica"].me.is_primary
