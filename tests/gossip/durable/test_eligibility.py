import pytest

from gossip.durable.eligibility import Hindrance, hindrance, rank
from gossip.messages import NodeStatus
from gossip.records import DataPosition, ShardRecord

RECORD = ShardRecord("shard", 1, 5, "p", 9, 0, 2).with_copies({"p": 1, "me": 1, "other": 1})


def intact(offset: int, **flags: bool) -> NodeStatus:
    return NodeStatus(1, DataPosition(5, offset), is_willing=True)._replace(**flags)


def restarted(offset: int, **flags: bool) -> NodeStatus:
    return intact(offset, **flags)._replace(copy_id=3)


WHOLE = restarted(10, has_whole_files=True)
DROPPED = restarted(0, is_usable=False)


@pytest.mark.parametrize(
    ("statuses", "at_once", "after_waiting"),
    [
        ({"me": intact(10), "other": intact(20)}, None, None),
        ({"me": intact(10, is_usable=False)}, Hindrance.UNUSABLE_DATA, Hindrance.UNUSABLE_DATA),
        ({"me": restarted(10)}, Hindrance.UNPROVEN_FILES, Hindrance.UNPROVEN_FILES),
        ({"me": WHOLE}, Hindrance.UNPROVEN_FILES, None),
        ({"me": restarted(11), "other": WHOLE}, Hindrance.UNPROVEN_FILES, None),
        ({"me": restarted(11), "stranger": WHOLE}, Hindrance.UNPROVEN_FILES, Hindrance.UNPROVEN_FILES),
        ({"me": restarted(11), "other": restarted(10), "p": restarted(9)}, None, None),
        ({"me": restarted(10), "other": intact(10, is_willing=False)}, None, None),
        ({"me": restarted(11), "other": DROPPED}, Hindrance.UNPROVEN_FILES, Hindrance.UNPROVEN_FILES),
        (
            {"me": restarted(11), "other": DROPPED, "p": DROPPED},
            Hindrance.UNUSABLE_PEER,
            Hindrance.UNUSABLE_PEER,
        ),
        ({"me": restarted(11), "other": intact(10)}, Hindrance.BEHIND, Hindrance.BEHIND),
        ({"me": WHOLE, "other": restarted(11, is_willing=False)}, Hindrance.BEHIND, Hindrance.BEHIND),
    ],
)
def test_a_restarted_node_needs_proof(
    statuses: dict[str, NodeStatus], at_once: Hindrance | None, after_waiting: Hindrance | None
) -> None:
    assert hindrance(RECORD, "me", statuses, has_waited=False) is at_once
    assert hindrance(RECORD, "me", statuses, has_waited=True) is after_waiting


def test_no_amount_of_data_makes_a_learner_eligible() -> None:
    assert hindrance(RECORD, "learner", {"learner": intact(99)}, has_waited=True) is Hindrance.NOT_IN_SYNC


def test_the_floor_binds_while_a_node_may_have_reached_it() -> None:
    record, statuses = RECORD._replace(floor=DataPosition(5, 11)), {"me": intact(10), "other": intact(10)}
    assert hindrance(record, "me", statuses, has_waited=True) is Hindrance.BELOW_FLOOR
    assert hindrance(record, "me", statuses | {"p": restarted(10)}, has_waited=False) is None


def test_intact_nodes_go_first_and_then_those_with_more_data() -> None:
    statuses = {"me": intact(11), "other": intact(10), "p": restarted(12)}
    assert [rank(RECORD, node, statuses) for node in statuses] == [0, 1, 2]
