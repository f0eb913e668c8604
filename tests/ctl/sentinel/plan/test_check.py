"""Each thing that can be wrong with servers and sentinels is found, by its code, and nothing else."""

from typing import Any

import pytest

from ctl.health.plan.findings.finding import Finding
from ctl.sentinel.plan.check import check, for_standalone
from ctl.sentinel.plan.convergence import unmet_condition
from ctl.snapshot import Address


def codes(watched: Any, **what: Any) -> set[str]:
    return {finding.code for finding in check(watched(**what).build())}


def test_a_healthy_deployment_has_no_findings(watched: Any) -> None:
    snapshot = watched().build()
    assert check(snapshot) == []
    assert unmet_condition(snapshot, servers=3, sentinels=3) is None


@pytest.mark.parametrize(
    ("what", "code", "missing"),
    [
        ({"infos": {0: None}}, "no-primary", "10.0.0.1:6379 does not answer: connection refused"),
        ({"infos": {1: None}}, "unreachable", "10.0.0.2:6379 does not answer: connection refused"),
        ({"infos": {1: {"role": "master"}}}, "second-primary", "10.0.0.2:6379 has not been given its role"),
        ({"infos": {1: {"master_link_status": "down"}}}, "link-down", "10.0.0.2:6379 is still synchronising"),
        ({"sentinels": {1: {"quorum_problem": "NOQUORUM too few"}}}, "no-quorum",
         "sentinel 10.0.0.2:26379 sees no quorum"),
        ({"sentinels": {2: None}}, "sentinel-down",
         "sentinel 10.0.0.3:26379 does not answer: connection refused"),
        ({"sentinels": {2: {"unknown": (0,)}}}, "stranger", "sentinel 10.0.0.3:26379 knows 1 of 2 others"),
        ({"sentinels": {2: {"replicas": ()}}}, "unknown-replica",
         "sentinel 10.0.0.3:26379 knows 0 of 2 replicas"),
        ({"sentinels": {2: {"watches": False}}}, "does-not-watch",
         "sentinel 10.0.0.3:26379 does not watch the primary"),
        ({"sentinels": {2: {"primary": {"ip": "10.0.0.2", "config-epoch": "2"}}}}, "primary-disagreement",
         "sentinel 10.0.0.3:26379 does not know the current primary yet"),
        ({"sentinels": {2: {"primary": {"flags": "master,failover_in_progress"}}}}, "failover-under-way",
         "sentinel 10.0.0.3:26379 has not finished the failover"),
        ({"sentinels": {2: {"primary": {"quorum": "3"}}}}, "settings-drift", None),
        ({"sentinels": {2: {"info": {"sentinel_tilt": "1"}}}}, "tilt", None),
        ({"infos": {0: {"rdb_last_bgsave_status": "err"}}}, "bgsave-failed", None),
        ({"infos": {1: {"aof_enabled": "1", "aof_last_write_status": "err"}}}, "aof-write-failed", None),
        ({"infos": {1: {"slave_priority": "0"}, 2: {"slave_priority": "0"}}}, "no-candidate", None),
    ],
)  # fmt: skip
def test_a_fault_is_found_and_waited_for(watched: Any, what: Any, code: str, missing: str | None) -> None:
    assert codes(watched, **what) == {code}
    assert unmet_condition(watched(**what).build(), servers=3, sentinels=3) == missing


@pytest.mark.parametrize(
    ("sentinels", "action"),
    [
        ({2: None}, "ctl sentinel check, in a few seconds"),
        ({1: None, 2: None}, "ctl sentinel failover"),
        ({number: {"quorum_problem": "NOQUORUM"} for number in range(3)}, "ctl sentinel failover"),
    ],
)
def test_failover_advice_depends_on_the_remaining_sentinels(
    watched: Any, sentinels: Any, action: str
) -> None:
    """Those that are left may not have noticed yet that others are gone."""
    findings = {each.code: each for each in check(watched(infos={0: None}, sentinels=sentinels).build())}
    assert findings["no-primary"].action == action


def test_too_few_replicas_or_sentinels(watched: Any) -> None:
    one = [Address("10.0.0.1", 26379)]
    assert codes(watched, addresses=one) == {"few-sentinels"}
    assert codes(watched, servers=[Address("10.0.0.1", 6379)]) == {"no-replica"}
    crowded = [Address("10.0.0.1", port) for port in (26379, 26380, 26381)]
    assert codes(watched, addresses=crowded) == {"sentinels-share-hosts"}


def test_a_primary_that_a_quorum_misses_is_failed(watched: Any) -> None:
    down = {number: {"primary": {"flags": "master,s_down,o_down"}} for number in range(3)}
    snapshot = watched(infos={0: None}, sentinels=down).build()
    assert snapshot.primary.failed_by
    assert not any(replica.failed_by or replica.suspected_by for replica in snapshot.replicas)


@pytest.mark.parametrize(
    ("action", "said"),
    [
        ("ctl cluster set-config appendonly yes", "CONFIG SET appendonly yes, on each server"),
        (
            "ctl cluster set-config --stdin requirepass",
            "CONFIG SET masterauth PASSWORD requirepass PASSWORD, on each server; then "
            "SENTINEL SET NAME auth-pass PASSWORD, on each sentinel",
        ),
        ("ctl cluster call --node 10.0.0.1:6379 SLOWLOG GET 10", "redis-cli SLOWLOG GET 10"),
        ("Look for a full disk: ctl cluster logs", "Look for a full disk: ctl sentinel logs"),
    ],
)
def test_advice_is_for_servers_that_are_in_no_cluster(action: str, said: str) -> None:
    assert for_standalone(Finding("info", "any", "", "", action=action)).action == said
