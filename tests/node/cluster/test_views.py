"""What CLUSTER SLOTS and CLUSTER SHARDS say of nodes that are not well, or not ready."""

from types import SimpleNamespace
from typing import Any

import pytest

from gossip.member import Member
from gossip.slots import SlotSet
from gossip.state import ClusterState
from node.cluster import views


@pytest.mark.parametrize(
    ("facts", "health"),
    [
        ({"offset": 7}, "online"),
        ({"offset": 0}, "loading"),
        ({"offset": 7, "pfail": True}, "online"),
        ({"offset": 7, "failed": True}, "fail"),
    ],
)
def test_health_is_reported_in_the_wording_of_redis(facts: dict[str, Any], health: str) -> None:
    """FAIL alone is `fail`: one node's suspicion says nothing to clients."""
    assert views.health(Member("b" * 40, is_replica=True, **facts), loading=False) == health


def test_a_replica_is_named_once_it_has_data() -> None:
    state = ClusterState(Member("a" * 40, is_primary=True))
    state.assign(SlotSet.from_ranges([(0, 9)]), state.me)
    ready, empty, failed = (
        Member("b" * 40, offset=7),
        Member("c" * 40),
        Member("d" * 40, offset=7, failed=True),
    )
    for replica in (ready, empty, failed):
        state.add(replica)
        state.make_replica(replica, state.me)
    cluster: Any = SimpleNamespace(core=SimpleNamespace(state=state))
    assert list(views.slot_ranges(cluster, own_offset=7)) == [(0, 9, [state.me, ready])]
