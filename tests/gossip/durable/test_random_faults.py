"""A few seeds of the durable mode's soak, and the checks that it relies on."""

import pytest

from gossip.testing import voter_chaos
from gossip.testing.checkers import InvariantError
from gossip.testing.durable.__main__ import main
from gossip.testing.durable.chaos import Theme, play
from gossip.testing.durable.ledger import Ledger


@pytest.mark.guarantee
@pytest.mark.parametrize("seed", range(2 * len(Theme)))
def test_nothing_is_lost_and_no_shard_is_stuck(seed: int) -> None:
    assert play(seed).ledger.written_ms


def test_a_voter_saves_the_promises_that_it_collects_from_others() -> None:
    assert play(305523).ledger.written_ms


def test_a_node_that_hangs_and_then_loses_power_is_not_suspected_for_good() -> None:
    assert play(505734).ledger.written_ms


def test_a_seed_has_a_replica_stand_in_and_hand_back() -> None:
    decisions = play(400033).decisions()
    assert decisions["stand-in elected"]
    assert decisions["shard taken back"]


def test_a_lost_disk_during_a_change_of_voters_needs_no_force() -> None:
    counts = voter_chaos.play(312).counts
    assert (counts["lost disks"], counts["forced failovers after a lost disk"]) == (1, 0)


def test_a_soak_fails_if_a_rule_never_decides(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["0", "0"])
    assert "never decided anything: behind" in capsys.readouterr().out


@pytest.mark.parametrize(("is_confirmed", "text"), [(True, "1 confirmed writes"), (False, "that were read")])
def test_the_ledger_accepts_an_old_value_only_from_a_concurrent_read(is_confirmed: bool, text: str) -> None:
    ledger = Ledger()
    write = ledger.run(1, 0, 0, 10, is_write=True)
    concurrent = ledger.run(2, 0, 0, 11, is_write=False)
    ledger.reply(write._replace(is_write=is_confirmed), is_recorded=True)
    ledger.reply(concurrent, is_recorded=True)
    with pytest.raises(InvariantError, match=text):
        ledger.reply(ledger.run(2, 0, 0, 12, is_write=False), is_recorded=True)
