"""Seeds reach everything that a scenario can have, and a failing scenario is shrunk."""

from dataclasses import fields
from itertools import chain

import pytest

from whole_cluster import scenario as scenarios
from whole_cluster.choosing import scenario_of
from whole_cluster.events import EVENTS
from whole_cluster.probes import PROBES
from whole_cluster.scenario import Client, Event, Scenario, Setup
from whole_cluster.shrinking import shrunk
from whole_cluster.workloads import WORKLOADS

pytestmark = pytest.mark.quick


def test_seeds_reach_every_setting_workload_event_and_probe() -> None:
    chosen = list(map(scenario_of, range(300)))
    for field in fields(Setup):
        assert len({getattr(each.setup, field.name) for each in chosen}) > 1, field.name
    assert {client.workload for each in chosen for client in each.clients} == WORKLOADS.keys()
    assert {event.kind for each in chosen for event in chain(*each.rounds)} == EVENTS.keys()
    assert {name for each in chosen for name in each.probes} == PROBES.keys()


def test_most_seeds_have_the_default_mode() -> None:
    setups = [scenario_of(seed).setup for seed in range(100)]
    caches, fixed = sum(each.cache for each in setups), sum(each.minimum_copies > 0 for each in setups)
    assert 0 < fixed < caches < len(setups) / 3


def test_a_scenario_prints_as_code() -> None:
    assert eval(repr(scenario_of(7)), vars(scenarios)) == scenario_of(7)


def test_shrinking_keeps_only_what_the_failure_needs() -> None:
    overlapping = [Event("reshard"), Event("kill-replica")]

    def fails(scenario: Scenario) -> bool:
        overlap = any(set(overlapping) <= set(events) for events in scenario.rounds)
        return overlap and scenario.setup.cache and Client("bank") in scenario.clients

    large = Scenario(
        Setup(shards=4, cache=True, tls=True),
        [Client("mirror"), Client("bank"), Client("queue")],
        [[Event("reshard")], [Event("backup"), *overlapping], [Event("failover")]],
        ("script-kill",),
    )
    assert shrunk(large, 2, fails) == Scenario(Setup(cache=True), [Client("bank")], [overlapping])
