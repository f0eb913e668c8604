"""Verifies this folder's models with SPIN. A case is a model's name and its switches."""

from pathlib import Path

import pytest

from spin import violation


def check(case: str, directory: Path) -> str:
    model, *switches = case.split()
    return violation(Path(__file__).with_name(f"{model}.pml"), directory, *switches)


def slow(*cases: str) -> list[object]:
    return [pytest.param(case, marks=pytest.mark.slow) for case in cases]


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "case",
    [
        "register SEQUENCE",
        "register CHANGE",
        "data MEMBERS",
        "data RESTARTS",
        "data REJOIN",
        "data FLOOR",
        "lease",
        "lease REPLICAS",
        "handover",
        "key_move",
        "commit",
        *slow("reservation", "data POSITIONS", "data STREAMS"),
    ],
)
def test_the_invariant_holds(tmp_path: Path, case: str) -> None:
    assert not check(case, tmp_path)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "case",
    [
        "register CHANGE NO_CARRIED_VALUE",
        "data RESTARTS NO_CLOSING",
        "lease NO_WAIT_TO_SHRINK",
        *slow(
            # invariant 1
            "register SEQUENCE NO_PROMISE",
            "register SEQUENCE NO_SAVE",
            "register CHANGE NO_CARRIED_PROMISE",
            "register CHANGE NO_STAGE_IN_ANSWERS",
            # invariant 2
            "data MEMBERS NO_WAIT_FOR_ALL",
            "data MEMBERS NO_WAIT_FOR_PROPOSAL",
            "data MEMBERS NO_WAIT_FOR_LEARNER",
            "data MEMBERS NO_CATCH_UP",
            "data MEMBERS NO_LEADER_CHECK",
            "data REJOIN NO_ACKNOWLEDGED_JOIN",
            # invariant 3
            "data MEMBERS NO_STREAM_CHECK",
            "data STREAMS NO_NEW_STREAM",
            # invariant 4
            "data MEMBERS NO_MEMBERSHIP",
            "data REJOIN NO_NEW_COPY_ID",
            "data REJOIN NO_PROOF",
            "data REJOIN NO_BEST_FILES",
            "data REJOIN NO_INTACT_BEFORE_WHOLE",
            "data POSITIONS NO_EPOCH_BEFORE_ACK",
            # invariant 5
            "data FLOOR NO_HELD_READS",
            "data FLOOR NO_FLOOR",
            # invariant 6
            "lease NO_LEASE",
            "lease NO_REFUSED_LEASE",
            "lease NO_TIME_OF_REQUEST",
            "lease NO_LEASE_AFTER_START",
            "lease NO_LEASE_AFTER_CHANGE",
            "lease REPLICAS NO_WAIT_FOR_ALL",
            "lease REPLICAS NO_NEW_STREAM",
            "lease REPLICAS NO_END_AT_JOIN",
            "lease REPLICAS NO_WAIT_AFTER_STREAM",
            "lease REPLICAS NO_LEASE_AFTER_START",
            "lease NO_KEPT_MEMBERS",
            "lease NO_WAIT_FOR_FLOOR",
            # invariant 7
            "reservation NO_RESERVATION",
            "reservation NO_WAIT_FOR_VOTE",
            "reservation NO_CLAIM_CHECK",
            "reservation NO_REFUSED_VOTE",
            "reservation NO_CLOSING",
            # invariant 8
            "handover NO_CONFIRMED_KEYS",
            "handover NO_OPEN_GRANT",
            "handover NO_FINAL_READY",
            "handover NO_WAIT_FOR_GIVEN",
            "handover NO_FINAL_ANSWER",
            "handover NO_WAIT_FOR_TAKEN",
            "handover NO_LASTING_BAR",
            # invariant 9
            "key_move NO_CONFIRMED_ASK",
            "key_move NO_CONFIRMED_END",
            "key_move NO_HELD_WRITES",
            "key_move NO_HELD_ASK",
            "key_move NO_QUIET_END",
            "key_move NO_CONFIRMED_SENDER",
            "key_move NO_DOUBT_AFTER_ELECTION",
            "key_move NO_CLOSED_LINKS",
            "key_move NO_DELETED_COPIES",
            "key_move NO_CONFIRMED_TARGET",
            "key_move NO_DOUBT_AFTER_TIMEOUT",
            # transactions across shards
            "commit NO_WAIT_FOR_ALL_GRANTS",
            "commit NO_LASTING_VOTE",
            "commit NO_WAIT_FOR_REFUSAL",
            "commit NO_WAIT_FOR_ANSWER",
            "commit NO_LASTING_ANSWER",
            "commit NO_ENTRY_BEFORE_ANSWER",
            "commit NO_END_BY_QUESTION",
            "commit NO_END_BY_ELECTION",
            "commit NO_INHERITED_SLOTS",
            "commit NO_WAIT_TO_FORGET",
            "commit NO_EMPTY_TABLE",
            "commit NO_DROP_FOR_VANISHED",
            # assumptions
            "data REJOIN NO_KEPT_FILES",
            "data FLOOR NO_KEPT_FLOOR",
            "lease NO_RUNNING_CLOCK",
        ),
    ],
)
def test_the_invariant_fails_without_a_rule(tmp_path: Path, case: str) -> None:
    assert check(case, tmp_path)


@pytest.mark.parametrize(
    "case",
    slow(
        "register CHANGE", "reservation", "data RESTARTS", "lease", "lease REPLICAS", "handover", "key_move"
    ),
)
def test_the_model_makes_progress(tmp_path: Path, case: str) -> None:
    assert check(f"{case} FINISHES", tmp_path)


@pytest.mark.slow
def test_a_handover_can_be_abandoned(tmp_path: Path) -> None:
    assert check("handover RESUMES", tmp_path)


@pytest.mark.parametrize("outcome", slow("RESOLVES", "ABORTS"))
def test_shards_can_decide_a_transaction_by_themselves(tmp_path: Path, outcome: str) -> None:
    assert check(f"commit {outcome}", tmp_path)
