"""Imports, backups, archives and restores under faults.

Exit status 0 means equal data, and no run leaves less to recover than there was. Once its faults are lifted,
a verb must succeed.
"""

from pathlib import Path

import pytest

from no_harm.run import run
from no_harm.scenario import AMOUNTS, choose
from random_commands.seeds import seeds

FIXED_SEEDS = (10941, 11299)
COMMANDS_PER_SEED = 100_000
"""A scenario counts as this many of SHOAL_RANDOM_COMMANDS."""
SEEDS = [*FIXED_SEEDS, *seeds(6 * COMMANDS_PER_SEED, COMMANDS_PER_SEED)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_verb_does_harm(seed: int, tmp_path: Path) -> None:
    run(choose(seed), tmp_path)


def test_the_fixed_seeds_have_every_fault_and_the_main_verbs() -> None:
    steps = [step for seed in FIXED_SEEDS for step in choose(seed).steps]
    assert {fault for step in steps for fault in step.faults} == set(AMOUNTS)
    words = {word for step in steps for word in step.verb.split()}
    assert words >= {"import", "--live", "--cutover", "backup", "archive", "restore", "--at"}
