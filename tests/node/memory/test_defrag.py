"""When defragmentation asks the system for the resident size. tests/integration has what it recovers."""

from dataclasses import dataclass

import pytest

from node.app.node import Node
from node.config import table as directives
from node.memory import defrag


@dataclass
class System:
    """Stands for the node's measurements and for the clock, and counts the readings of the resident size."""

    used: int = 10 << 20
    wasted: int = 0
    slack: int = 0
    now_s: float = 1000.0
    readings: int = 0

    def monotonic(self) -> float:
        return self.now_s

    def wasted_bytes(self) -> int:
        self.readings += 1
        return self.wasted


@pytest.fixture
def system(node: Node, monkeypatch: pytest.MonkeyPatch) -> System:
    """After one round of the cron, which has found no waste."""
    system = System()
    monkeypatch.setattr(defrag, "time", system)
    monkeypatch.setattr(defrag, "slack_bytes", lambda: system.slack)
    monkeypatch.setattr(node.memory, "used_bytes", lambda: system.used)
    monkeypatch.setattr(node.memory, "wasted_bytes", system.wasted_bytes)
    node.config.store(directives.ACTIVEDEFRAG, True)
    node.defrag.tick()
    assert (system.readings, node.defrag.cpu_percent) == (1, 0)
    return system


def test_an_idle_node_measures_every_five_seconds(node: Node, system: System) -> None:
    for _ in range(20):
        system.now_s += 1
        node.defrag.tick()
    assert system.readings == 1 + 4


def test_waste_that_grows_while_the_use_is_steady_is_found_later(node: Node, system: System) -> None:
    system.wasted = 1 << 30
    system.now_s += 5
    node.defrag.tick()
    assert node.defrag.cpu_percent


@pytest.mark.parametrize("change_bytes", [-(1 << 20), 1 << 20])
def test_a_change_of_the_use_is_measured_at_once(node: Node, system: System, change_bytes: int) -> None:
    system.used += change_bytes
    system.wasted = 1 << 30
    node.defrag.tick()
    assert node.defrag.cpu_percent


def test_sparse_pages_start_a_cycle_between_two_measurements(node: Node, system: System) -> None:
    system.slack = 1 << 30
    node.defrag.tick()
    assert node.defrag.cpu_percent
