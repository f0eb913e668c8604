"""With default settings, each ordinary failure stays within the bounds of tests/support/failures/cells.py."""

import os
from pathlib import Path

import pytest

from failures.cells import CELLS, Cell, Event, Setup, Target, misses
from failures.measuring import measure, run_privately

pytestmark = [pytest.mark.linux, pytest.mark.needs("nsenter"), pytest.mark.usefixtures("private_network")]

ALLOWANCE_S = 8.0
"""For a busy machine. Whatever waits for the node timeout still fails; the benchmark has no allowance."""
REPRESENTATIVE = (
    Cell(Setup.BARE, Target.PRIMARY, Event.RESTART),
    Cell(Setup.SIX, Target.PRIMARY, Event.KILL),
    Cell(Setup.SIX, Target.PRIMARY, Event.DARK),
    Cell(Setup.SIX, Target.PRIMARY, Event.PARTITION),
)


def check(cell: Cell, directory: Path, certificates: Path | None = None) -> None:
    outcome = measure(cell, directory, certificates=certificates)
    start_s = outcome.start_s if cell.takes_whole_shard else 0  # imports have no bound on a busy machine
    assert not list(misses(cell, outcome, ALLOWANCE_S + start_s)), f"{outcome}; see {directory}"


@pytest.mark.parametrize(
    "cell",
    [pytest.param(each, marks=() if each in REPRESENTATIVE else pytest.mark.slow) for each in CELLS],
    ids=str,
)
def test_a_failure_stays_within_its_bounds(cell: Cell, tmp_path: Path) -> None:
    check(cell, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("event", [Event.DARK, Event.PARTITION])
def test_tls_does_not_hide_a_silent_machine(event: Event, tmp_path: Path, certificates: Path) -> None:
    check(Cell(Setup.SIX, Target.PRIMARY, event), tmp_path, certificates)


@pytest.mark.slow
@pytest.mark.parametrize("setup", [Setup.ONE, Setup.BARE])
def test_nothing_waits_for_tcp_after_a_long_partition(setup: Setup, tmp_path: Path) -> None:
    """It ends soon after a retransmission, and about six seconds before the next one."""
    outcome = measure(Cell(setup, Target.ALL, Event.PARTITION), tmp_path, fault_s=8)
    assert outcome.after_return_s < 5
    assert outcome.proxy.after_return_s < 5
    assert outcome.proxy.unconfirmed_s < 8
    assert not outcome.lost_s


@pytest.mark.slow
@pytest.mark.parametrize("setup", [Setup.SIX, Setup.CACHE, Setup.ONE])
def test_loss_jitter_slow_scripts_and_sleep_cause_no_failover(setup: Setup, tmp_path: Path) -> None:
    outcome = run_privately(
        "failures.bad_network", tmp_path, setup, float(os.environ.get("SHOAL_SOAK_S", "30"))
    )
    print(outcome)
    assert outcome["writes"]
    assert not outcome["failovers"], f"see {tmp_path}"
