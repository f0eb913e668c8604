"""Which replica has every confirmed write, and that nobody else is elected."""

from __future__ import annotations

import pytest

from gossip.completeness import OwnPosition, is_complete
from gossip.member import Member
from gossip.messages import Position
from gossip.settings import StreamState
from gossip.testing.chaos import play
from gossip.testing.checkers import InvariantError
from gossip.testing.instant import FakeHost
from gossip.unrecorded import fitness

MINE = Position(epoch=5, history=77, offset=100)


@pytest.mark.parametrize(
    ("other", "covered"),
    [
        (Position(5, 77, 100), True),
        (Position(5, 77, 101), False),
        (Position(0, 77, 99), True),  # it has restarted, and its data are the same history's
        (Position(4, 66, 900), True),  # of an earlier reign: what it has more was never confirmed
        (Position(6, 88, 10), False),
        (Position(5, 88, 10), False),  # the primary has restarted, and only one of us has followed it since
        (Position(0, 66, 10), False),  # nobody knows what it has
        (Position(), False),  # no node of ours
    ],
)
def test_what_is_covered(other: Position, covered: bool) -> None:
    assert MINE.covers(other) is covered


@pytest.mark.parametrize(
    ("replicas", "wanted", "asked"), [(1, 1, 0), (2, 2, 0), (2, 1, 1), (3, 1, 2), (3, 2, 1), (5, 3, 2)]
)
def test_how_many_replicas_must_not_be_ahead(replicas: int, wanted: int, asked: int) -> None:
    assert is_complete(MINE, [MINE] * asked, replicas, wanted)
    assert not asked or not is_complete(MINE, [MINE] * (asked - 1) + [Position(6, 8, 1)], replicas, wanted)


def test_a_history_belongs_to_the_primary_term_in_which_it_was_received() -> None:
    old, new = Member("a" * 40, config_epoch=3), Member("b" * 40, config_epoch=8)
    me, host, own = Member("c" * 40, is_replica=True, primary=old), FakeHost(history_name=1), OwnPosition()
    host.link = StreamState.AWAITED
    assert own.update(me, host).epoch == 0
    host.link = StreamState.UP
    assert own.update(me, host) == Position(3, 1, host.processed)
    me.primary, host.link = new, StreamState.AWAITED
    assert own.update(me, host).epoch == 3
    host.history_name, host.link = 2, StreamState.UP
    assert own.update(me, host).epoch == 8
    me.primary, me.is_primary, me.config_epoch = None, True, 9
    assert own.update(me, host).epoch == 8, "nothing of its own reign is written yet"
    host.history_name = 3
    assert own.update(me, host).epoch == 9


@pytest.mark.parametrize("seed", [0, 9, 12])
@pytest.mark.parametrize(("node_count", "replicas"), [(6, 1), (9, 2)])
def test_random_faults_lose_no_confirmed_write(node_count: int, replicas: int, seed: int) -> None:
    play(seed, node_count, replicas, chaos_ms=20_000, confirmed_by=1)


def test_without_the_completeness_rule_confirmed_writes_are_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fitness, "is_complete", lambda *_: True)
    with pytest.raises(InvariantError, match="was confirmed"):
        play(0, 9, 2, chaos_ms=20_000, confirmed_by=1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20_000, 20_200), ids="seed-{}".format)
def test_many_random_faults_lose_no_confirmed_write(seed: int) -> None:
    node_count, replicas, confirmed_by = ((6, 1, 1), (9, 2, 1), (9, 2, 2), (12, 3, 2))[seed % 4]
    play(seed, node_count, replicas, chaos_ms=60_000, confirmed_by=confirmed_by, moves=seed % 3 == 0)
