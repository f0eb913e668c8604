"""One vote an epoch, and what follows from who has whose."""

from random import Random

import pytest

from gossip.sentinel.effects import Persist
from gossip.sentinel.messages import IsDownReply, IsDownRequest
from gossip.sentinel.model import Address, SentinelState

PRIMARY = Address("10.0.0.1", 6379)
ONE, TWO = "1" * 40, "2" * 40


def test_the_first_requester_gets_and_keeps_the_vote(watch):
    watch.advance(10_100)
    assert watch.core.asked(IsDownRequest(PRIMARY, 5, ONE), watch.now_ms) == IsDownReply(False, ONE, 5)
    assert isinstance(watch.core.drain()[0], Persist), "on disk before the answer leaves"
    assert watch.core.asked(IsDownRequest(PRIMARY, 5, TWO), watch.now_ms) == IsDownReply(False, ONE, 5)
    assert watch.core.drain() == []
    assert watch.core.asked(IsDownRequest(PRIMARY, 4, TWO), watch.now_ms) == IsDownReply(False, ONE, 5)
    assert watch.core.asked(IsDownRequest(PRIMARY, 6, TWO), watch.now_ms) == IsDownReply(False, TWO, 6)


def test_a_down_query_costs_no_vote_and_unknown_senders_get_neither(watch):
    assert watch.core.asked(IsDownRequest(PRIMARY, 5), watch.now_ms) == IsDownReply(False)
    assert watch.core.asked(IsDownRequest(Address("10.9.9.9", 1), 5, ONE), watch.now_ms) == IsDownReply(False)
    assert watch.core.state.current_epoch == 0


class TestOldFile:
    """A sentinel that voted in epoch 7 is started with a file of epoch 3."""

    @pytest.fixture
    def watch(self, new_watch):
        return new_watch(
            f"current-epoch 3\nleader-epoch main 3\nknown-sentinel main 10.0.1.0 26379 {ONE}\n"
            f"known-sentinel main 10.0.1.1 26379 {TWO}",
            others=0,
        )

    def test_it_does_not_vote_before_it_has_heard_of_the_others(self, watch):
        assert watch.core.asked(IsDownRequest(PRIMARY, 7, ONE), watch.now_ms) == IsDownReply(False, "", 3)
        watch.hear(TWO, 1, epoch=7)
        assert watch.core.asked(IsDownRequest(PRIMARY, 7, ONE), watch.now_ms) == IsDownReply(False, "", 3)
        assert watch.core.asked(IsDownRequest(PRIMARY, 8, ONE), watch.now_ms) == IsDownReply(False, ONE, 8)

    def test_it_does_when_any_election_it_may_have_voted_in_is_over(self, watch):
        watch.advance(10_000)
        watch.core.asked(IsDownRequest(PRIMARY, 7, ONE), watch.now_ms)
        assert watch.core.asked(IsDownRequest(PRIMARY, 8, ONE), watch.now_ms).leader == ONE


def test_without_a_majority_there_is_no_leader(watch):
    """Both others find the primary down and vote for somebody else."""
    watch.answer = lambda _peer, question: IsDownReply(
        True, TWO if question.candidate else "", question.epoch
    )
    watch.kill(PRIMARY)
    watch.advance(300)
    events = watch.events()
    assert "+try-failover" in events
    assert "-failover-abort-not-elected" in events
    assert "+elected-leader" not in events


def test_a_later_run_id_defers_to_earlier_ones(new_watch):
    ready = {}
    for me_first in (True, False):
        watch = new_watch("down-after-milliseconds main 1000", me_first=me_first)
        watch.agree()
        watch.events()
        watch.kill(PRIMARY)
        before_ms = watch.now_ms
        while "+try-failover" not in watch.events():
            watch.advance(1)
        ready[me_first] = watch.now_ms - before_ms
    assert ready[True] < 130
    assert ready[True] + 60 <= ready[False] <= ready[True] + 90


class TestWaitingForALeader:
    """We have voted for another sentinel."""

    @pytest.fixture
    def waiting(self, watch):
        watch.advance(10_000)
        watch.agree()
        watch.kill(PRIMARY)
        watch.core.asked(IsDownRequest(PRIMARY, 5, watch.others[0]), watch.now_ms)
        watch.carry_out()
        watch.events()
        return watch

    def test_it_gets_ten_seconds(self, waiting):
        waiting.advance(9_900)
        assert "+try-failover" not in waiting.events()
        waiting.advance(200)
        assert "+try-failover" in waiting.events()

    def test_no_longer_than_it_lives(self, waiting):
        waiting.kill(Address("10.0.1.0", 26379))
        waiting.advance(300)
        assert "+try-failover" in waiting.events()


def test_a_new_sentinel_has_an_id_of_its_own():
    ids = {SentinelState.fresh(Random(seed)).run_id for seed in range(10)}
    assert len(ids) == 10
    assert {len(run_id) for run_id in ids} == {40}
