"""ctl.health.plan.findings.replication: lag, as the primary counts it."""

from typing import Any

import pytest

from ctl.health.plan.findings import replication
from ctl.inspection import Inspection


def lag(clusters: Any, offset: int, silent_s: int, state: str = "online") -> list[str]:
    specs = clusters.three_shards()
    line = f"ip=10.0.0.4,port=7003,state={state},offset={offset},lag={silent_s}"
    specs[0].info = {"master_repl_offset": "10000000", "repl_backlog_size": "1048576", "slave0": line}
    return [found.text for found in replication.replica_lag(Inspection(clusters.build(*specs)))]


def test_a_replica_far_behind_is_a_warning(clusters: Any) -> None:
    assert lag(clusters, 9_400_000, 0) == [
        "10.0.0.4:7003 is 600,000 bytes behind its primary 10.0.0.1:7000 and last acknowledged 0 s ago"
    ]


def test_a_replica_that_acknowledges_no_more_is_a_warning(clusters: Any) -> None:
    assert len(lag(clusters, 10_000_000, 10)) == 1


@pytest.mark.parametrize(("offset", "silent_s", "state"), [(9_600_000, 9, "online"), (0, 0, "wait_bgsave")])
def test_a_little_lag_and_a_first_copy_are_normal(
    clusters: Any, offset: int, silent_s: int, state: str
) -> None:
    assert lag(clusters, offset, silent_s, state) == []


def test_a_link_that_was_never_up_is_reported(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[3].info |= {"master_link_status": "down", "master_link_down_since_seconds": "-1"}
    specs[4].info |= {"master_link_status": "down", "master_link_down_since_seconds": "12"}
    texts = [found.text for found in replication.replication_links(Inspection(clusters.build(*specs)))]
    assert texts == [
        "10.0.0.4:7003 has no link to its primary and never had one",
        "10.0.0.5:7004 has no link to its primary for 12 s",
    ]


@pytest.mark.parametrize(
    ("state", "code"), [("ok", None), ("refusing", "writes-refused"), ("degraded", "writes-unconfirmed")]
)
def test_a_primary_whose_writes_nobody_confirms(clusters: Any, state: str, code: str | None) -> None:
    specs = clusters.three_shards()
    specs[0].info = {"confirmation_state": state}
    found = list(replication.unconfirmed_writes(Inspection(clusters.build(*specs))))
    assert [finding.code for finding in found] == ([code] if code else [])


def test_a_full_replica_calls_for_space_and_not_for_more_replicas(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info = {"confirmation_state": "refusing"}
    specs[3].info |= {"aof_enabled": "1", "aof_last_write_status": "err"}
    [found] = replication.unconfirmed_writes(Inspection(clusters.build(*specs)))
    assert found.action.startswith("Free disk space on 10.0.0.4:7003,")
