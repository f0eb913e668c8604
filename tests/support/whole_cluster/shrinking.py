"""Cuts a failing scenario down to the rounds, events, clients and settings that the failure needs."""

from collections.abc import Callable
from dataclasses import asdict, replace
from itertools import groupby
from operator import itemgetter

from random_commands import shrink
from whole_cluster.scenario import Event, Scenario, Setup


def shrunk(scenario: Scenario, rounds: int, fails: Callable[[Scenario], bool]) -> Scenario:
    """It has failed within `rounds`. A failure that depends on timing may keep needless parts."""
    scenario = replace(scenario, rounds=scenario.rounds[:rounds])
    events = [(number, event) for number, events in enumerate(scenario.rounds) for event in events]
    settings = [each for each in asdict(scenario.setup).items() if each not in asdict(Setup()).items()]
    for name, parts, build in (
        ("probes", scenario.probes, tuple),
        ("rounds", events, _rounds),
        ("clients", scenario.clients, list),
        ("setup", settings, lambda kept: Setup(**dict(kept))),
    ):
        scenario = _with_fewer(scenario, name, parts, build, fails)
    return scenario


def _with_fewer(scenario: Scenario, name: str, parts, build, fails: Callable[[Scenario], bool]) -> Scenario:
    def keeping(kept: list) -> Scenario:
        return replace(scenario, **{name: build(kept)})

    return keeping(shrink(parts, lambda kept: fails(keeping(kept))))


def _rounds(events: list[tuple[int, Event]]) -> list[list[Event]]:
    return [[event for _, event in of_round] for _, of_round in groupby(events, itemgetter(0))]
