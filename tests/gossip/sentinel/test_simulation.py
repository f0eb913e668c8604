"""Sentinels and servers in virtual time, with random faults by seed.

A failing seed prints how to play it again. `SHOAL_SENTINEL_SEEDS=100:200` chooses others than the usual ones.
"""

import os

import pytest

from gossip.sentinel.election import Election
from gossip.testing.checkers import InvariantError
from gossip.testing.sentinel_chaos import play, replace_primary
from seeded import slow_after

FIRST_SEED, END_SEED = map(int, os.environ.get("SHOAL_SENTINEL_SEEDS", "0:200").split(":"))
_PORTION = 25


def _play_all(seeds: range) -> None:
    for seed in seeds:
        play(seed)


@pytest.mark.guarantee
@pytest.mark.parametrize("first", slow_after(1, range(FIRST_SEED, END_SEED, _PORTION)))
def test_one_leader_an_epoch_and_one_primary_at_the_end(first):
    _play_all(range(first, min(first + _PORTION, END_SEED)))


@pytest.mark.guarantee
@pytest.mark.parametrize(("pause", "limit_ms"), [(False, 400), (True, 5_500)])
def test_a_primary_is_replaced_once_and_quickly(pause, limit_ms):
    """down-after-milliseconds is 5000."""
    assert max(replace_primary(seed, pause=pause) for seed in range(25)) <= limit_ms


def test_two_votes_in_an_epoch_are_noticed(monkeypatch):
    """The checker checks: sentinels that forget whom they voted for are found out."""
    vote = Election.vote

    def forgetful(self, master, epoch, candidate):
        master.leader_epoch = 0
        vote(self, master, epoch, candidate)

    monkeypatch.setattr(Election, "vote", forgetful)
    with pytest.raises(InvariantError, match="has two leaders") as caught:
        _play_all(range(140, 240))  # the first of them shows it, and none before
    assert "again with" in caught.value.__notes__[-1]
