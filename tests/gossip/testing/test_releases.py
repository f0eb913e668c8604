"""What other projects wrote for the simulator of earlier releases still runs."""

from __future__ import annotations

import runpy
from enum import EnumType
from importlib import import_module
from pathlib import Path

import pytest

from gossip.testing import scenarios
from releases import RELEASES, members, offered, parameters

pytestmark = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)

# Only the simulator constructs a SimHost, and the two machines of `reachable` are passed by position.
RENAMED_PARAMETERS = {"55fc2d9": {"host.SimHost", "host.SimHost.now_ms", "network.Network.reachable"}}


def test_its_scenario_runs(release: Path) -> None:
    assert scenarios.run((release / "scenario.txt").read_text()).cores()


def test_its_program_runs(release: Path) -> None:
    assert runpy.run_path(str(release / "simulation.py"))["replica"].me.is_primary


def test_its_names_and_parameters_are_accepted(release: Path) -> None:
    for path, before in offered(release)["gossip.testing"].items():
        if path in RENAMED_PARAMETERS.get(release.name, ()):
            continue
        module, name, *member = path.split(".")
        thing = getattr(import_module(f"gossip.testing.{module}"), name)
        if isinstance(thing, EnumType) and not member:
            continue  # its parameters are Python's, and change with Python's version
        now = parameters(members(thing)[member[0]] if member else thing)
        assert {parameter.rstrip("=") for parameter in before.split()} <= {
            parameter.rstrip("=") for parameter in now
        }, path
        assert {parameter for parameter in now if not parameter.endswith("=")} <= set(before.split()), path
