"""The test of stalls excuses no more than README.md says."""

import pytest

from whole_cluster.stalls.excuses import Cause, Excuses, Fault, Kind, Roles, Round, Symptom
from whole_cluster.stalls.scenario import Setup

pytestmark = pytest.mark.quick

BEFORE = [Roles(1, [4], 1), Roles(2, [5], 2), Roles(3, [6], 3)]
FAILED_OVER = [Roles(4, [1], 7), *BEFORE[1:]]
ROUND_END_S = 30
CACHE = Setup(cache=True, appendonly=False)


def fault(cause: Cause, machine: int, begin_s: float, end_s: float) -> Fault:
    return Fault(cause, machine, (machine - 1) % 3, begin_s, begin_s, end_s)


def excused(played: Round, at_s: float, shard: int = 0, allowance_s: float = 0) -> set[Kind]:
    """For a request of two seconds that a client of node 6 begins then."""
    excuses = Excuses()
    excuses.add(played, allowance_s, ROUND_END_S)
    symptoms = [Symptom(kind, "", frozenset({6}), frozenset({shard}), at_s, at_s + 2) for kind in Kind]
    return {each.kind for each in symptoms if excuses.cover(each)}


def test_a_stall_excuses_only_delays_even_while_the_replica_is_down() -> None:
    played = Round(CACHE, BEFORE, BEFORE, [fault(Cause.KILL, 4, 9, 20), fault(Cause.STALL, 1, 10, 19)])
    assert excused(played, 12) == excused(played, 12, allowance_s=60) == {Kind.DELAY}
    assert not excused(played, 12, shard=1)


def test_the_allowance_excuses_no_error_in_the_next_round() -> None:
    played = Round(CACHE, BEFORE, FAILED_OVER, [fault(Cause.KILL, 1, 10, 12)])
    assert Kind.INTERRUPTED not in excused(played, 20)
    assert Kind.INTERRUPTED in excused(played, 20, allowance_s=60)
    assert Kind.INTERRUPTED not in excused(played, ROUND_END_S + 1, allowance_s=60)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_client_may_notice_a_restart_only_when_its_tcp_gets_through(is_restarted: bool) -> None:
    faults = [fault(Cause.PAUSE, 6, 10, 17), *[fault(Cause.STOP, 6, 11, 17)] * is_restarted]
    played = Round(CACHE, BEFORE, BEFORE, faults)
    assert (Kind.CLOSED in excused(played, 23)) == is_restarted
    assert not excused(played, 26) - {Kind.DELAY}


@pytest.mark.parametrize(
    ("appendonly", "cause", "may_lose"),
    [(True, Cause.KILL, False), (False, Cause.STOP, False), (False, Cause.KILL, True)],
)
def test_lag_excuses_a_loss_only_if_no_copy_is_left(appendonly: bool, cause: Cause, may_lose: bool) -> None:
    faults = [fault(Cause.UNLINK, 4, 10, 19), fault(cause, 1, 18, 20)]
    played = Round(CACHE._replace(appendonly=appendonly), BEFORE, FAILED_OVER, faults)
    assert (Kind.LOSS in excused(played, 12, allowance_s=10)) == may_lose


@pytest.mark.parametrize("appendonly", [False, True])
def test_a_killed_successor_loses_its_writes_only_without_an_aof(appendonly: bool) -> None:
    faults = [fault(Cause.PAUSE, 1, 10, 19), fault(Cause.KILL, 4, 18, 20)]
    played = Round(CACHE._replace(appendonly=appendonly), BEFORE, FAILED_OVER, faults)
    assert (Kind.LOSS in excused(played, 15)) != appendonly
    assert Kind.LOSS not in excused(played, 7)


@pytest.mark.parametrize("cause", Cause)
def test_nothing_excuses_a_loss_or_half_a_transaction_by_default(cause: Cause) -> None:
    played = Round(Setup(), BEFORE, FAILED_OVER, [fault(cause, 1, 10, 19), fault(Cause.KILL, 4, 11, 20)])
    assert not excused(played, 10, allowance_s=60) & {Kind.LOSS, Kind.TORN}


@pytest.mark.parametrize(("minimum_copies", "may_refuse"), [(0, False), (2, True)])
def test_a_survivor_may_refuse_writes_only_under_a_fixed_minimum(
    minimum_copies: int, may_refuse: bool
) -> None:
    played = Round(Setup(minimum_copies=minimum_copies), BEFORE, BEFORE, [fault(Cause.KILL, 4, 10, 20)])
    assert (Kind.TOO_FEW_REPLICAS in excused(played, 12)) == may_refuse
