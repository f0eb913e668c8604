"""At default timeouts, stalls, pauses and lag cause no wrong reply and no loss; see README.md."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from failures.measuring import run_privately
from whole_cluster.stalls.scenario import Event, Restart, Scenario, Setup, scenario_of

pytestmark = [pytest.mark.linux, pytest.mark.needs("nsenter"), pytest.mark.usefixtures("private_network")]

FIRST_SEED = int(os.environ.get("SHOAL_SEED", "1"))
SEEDS = int(os.environ.get("SHOAL_SEEDS", "6"))
SIDE_BY_SIDE = int(os.environ.get("SHOAL_SIDE_BY_SIDE", 4 * (os.cpu_count() or 1)))
SHOWN_FAILURES = 10

SCENARIOS = {
    "primaries stall and are cut off during requests across shards": Scenario(
        Setup(),
        [
            Event("SLEEP", "primary", 2, 3),
            Event("SIGSTOP", "primary", 0, 8, Restart("partner", "SIGKILL", -0.5, 9), is_loaded=True),
            Event("partition", "primary", 1, 4),
        ],
    ),
    "a cache's primaries restart beside lagging replicas": Scenario(
        Setup(cache=True),
        [
            Event("unlink", "replica", 0, 4, Restart("partner", "SIGTERM", 3.7, 2)),
            Event("partition", "primary", 1, 4),
        ],
    ),
}


def failure_of(scenario: Scenario, title: str, directory: Path) -> str:
    """Empty if it passes."""
    try:
        rounds, failures = run_privately("whole_cluster.stalls.run", directory, scenario)
    except AssertionError as crash:
        return f"{title}: {crash}"
    lines = [f"{title} fails in round {rounds}; the logs are in {directory}", f"  {scenario.setup}"]
    lines += [f"  round {at + 1}: {event}" for at, event in enumerate(scenario.events[:rounds])]
    lines += [f"  {check}: {text}" for check, text in failures[:SHOWN_FAILURES]]
    return "\n".join(lines) if failures else ""


@pytest.mark.parametrize("title", SCENARIOS)
def test_scenario(title: str, tmp_path: Path) -> None:
    if failure := failure_of(SCENARIOS[title], title, tmp_path):
        pytest.fail(failure, pytrace=False)


@pytest.mark.slow
def test_seeds(tmp_path: Path) -> None:
    def play(seed: int) -> str:
        (directory := tmp_path / str(seed)).mkdir()
        failure = failure_of(scenario_of(seed), f"SHOAL_SEED={seed}", directory)
        print(failure or f"SHOAL_SEED={seed} passes", flush=True)
        return failure

    with ThreadPoolExecutor(SIDE_BY_SIDE) as pool:
        failures = list(filter(None, pool.map(play, range(FIRST_SEED, FIRST_SEED + SEEDS))))
    if failures:
        pytest.fail("\n".join([f"{len(failures)} of {SEEDS} seeds fail", *failures]), pytrace=False)
