"""Who may leave, and who may become a replica."""

from typing import Any

import pytest

from ctl.core.plan.steps import PlanError
from ctl.errors import EXIT_FAILED, EXIT_USAGE
from ctl.sentinel.plan.membership import also_forgotten, plan_removal, require_unused
from ctl.snapshot import Address


def test_a_replica_and_a_sentinel_may_leave(watched: Any) -> None:
    snapshot = watched(infos={2: None}).build()
    replica = plan_removal(snapshot, "10.0.0.3:6379")
    assert (replica.is_sentinel, replica.answers) == (False, False)
    sentinel = plan_removal(snapshot, "10.0.0.3:26379")
    assert (sentinel.is_sentinel, sentinel.answers) == (True, True)


@pytest.mark.parametrize(
    ("name", "said", "status"),
    [
        ("10.0.0.1:6379", "is the primary", EXIT_FAILED),
        ("6379", "6379 is ambiguous: it matches 10.0.0.1:6379, 10.0.0.2:6379, 10.0.0.3:6379", EXIT_USAGE),
        ("7000", "no server or sentinel 7000", EXIT_USAGE),
        ("10.0.0.1:26379", "is needed: 2 sentinels have to agree", EXIT_FAILED),
    ],
)
def test_a_required_member_cannot_be_removed(watched: Any, name: str, said: str, status: int) -> None:
    snapshot = watched(sentinels={2: None}).build()
    with pytest.raises(PlanError, match=said) as caught:
        plan_removal(snapshot, name)
    assert caught.value.status == status


@pytest.mark.parametrize(
    ("info", "said"),
    [
        ("redis_mode:sentinel", "is a sentinel"),
        ("cluster_enabled:1", "is a node of a cluster"),
        ("role:slave\nmaster_host:10.9.9.9\nmaster_port:1", "is a replica of 10.9.9.9:1"),
        ("role:master\ndb3:keys=7,expires=0", "holds 7 keys"),
        (f"run_id:{'1' * 40}", "is already one of the servers"),
    ],
)
def test_a_server_with_data_cannot_become_a_replica(watched: Any, info: str, said: str) -> None:
    with pytest.raises(PlanError, match=said):
        require_unused(watched().build(), Address("10.0.0.9", 6379), info)


def test_an_empty_server_may_become_a_replica(watched: Any) -> None:
    require_unused(watched().build(), Address("10.0.0.9", 6379), "role:master\nrun_id:abc\n")


def test_one_dead_sentinel_does_not_keep_another_from_leaving(watched: Any) -> None:
    snapshot = watched(sentinels={0: {"primary": {"quorum": "1"}}, 1: None, 2: None}).build()
    assert not plan_removal(snapshot, "10.0.0.3:26379").answers


def test_a_second_primary_is_forgotten_only_with_a_dead_sentinel(watched: Any) -> None:
    infos = {1: {"role": "master", "master_link_status": "down"}}
    with pytest.raises(PlanError, match="does not follow the primary"):
        plan_removal(watched(infos=infos).build(), "10.0.0.3:26379")
    snapshot = watched(infos=infos, sentinels={2: None}).build()
    [risk] = also_forgotten(snapshot, plan_removal(snapshot, "10.0.0.3:26379"))
    assert "REPLICAOF 10.0.0.1 6379" in risk
