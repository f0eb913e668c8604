"""The age of the last backup and the archive's lag, by the clocks of the nodes."""

from typing import Any

from ctl.core.render import json_output
from ctl.health.plan.check import condition
from ctl.health.plan.findings.backups import archive_behind, no_backup, old_backup
from ctl.inspection import Inspection
from ctl.snapshot import ClusterSnapshot

NOW_S = 1_782_874_800
DAY_S = 86_400


def cluster(clusters: Any, *ages_s: int | None, max_age_s: int = DAY_S) -> ClusterSnapshot:
    """Nodes that know of a backup that old; None: of none."""
    specs = clusters.three_shards()
    for spec, age_s in zip(specs, ages_s, strict=False):
        spec.info |= {"shoal_version": "1", "server_time_usec": str(NOW_S * 1_000_000)}
        if age_s is not None:
            spec.info |= {"last_backup_time": str(NOW_S - age_s), "last_backup_max_age": str(max_age_s)}
    snapshot = clusters.build(*specs)
    assert isinstance(snapshot, ClusterSnapshot)
    return snapshot


def test_the_latest_backup_that_a_node_knows_of_counts(clusters: Any) -> None:
    snapshot = cluster(clusters, 9 * DAY_S, 3600, None)
    assert snapshot.last_backup is not None
    assert snapshot.last_backup.age_s == 3600
    assert not [*old_backup(Inspection(snapshot)), *no_backup(Inspection(snapshot))]
    assert condition(snapshot) == "ok"


def test_one_that_is_too_old_is_a_warning(clusters: Any) -> None:
    snapshot = cluster(clusters, 3 * DAY_S, 4 * DAY_S)
    [found] = old_backup(Inspection(snapshot))
    assert found.code == "backup-too-old"
    assert found.text == "the last good backup is 3 days old, and should be at most 24 h"
    assert condition(snapshot) == "warning"
    reported = json_output.cluster(snapshot)["last_backup"]
    assert reported == {
        "at_s": NOW_S - 3 * DAY_S, "age_s": 3 * DAY_S, "max_age_s": DAY_S, "too_old": True,
    }  # fmt: skip


def test_without_a_schedule_none_is_too_old(clusters: Any) -> None:
    assert not list(old_backup(Inspection(cluster(clusters, 99 * DAY_S, max_age_s=0))))


def test_nodes_without_a_backup_record_give_a_hint(clusters: Any) -> None:
    assert [found.severity for found in no_backup(Inspection(cluster(clusters, None)))] == ["info"]
    assert not list(no_backup(Inspection(cluster(clusters))))  # of servers that have no such field


def archived(clusters: Any, *lags_s: float) -> Any:
    specs = clusters.three_shards()
    for spec, lag_s in zip(specs, lags_s, strict=False):
        spec.info["archive_lag_seconds"] = str(lag_s)
    return clusters.build(*specs)


def test_a_node_that_missed_reports_does_not_raise_the_lag(clusters: Any) -> None:
    snapshot = archived(clusters, 900, 0.25)
    assert json_output.cluster(snapshot)["archive_lag_s"] == 0.25
    assert condition(snapshot) == "ok"


def test_a_lagging_archive_is_a_warning(clusters: Any) -> None:
    snapshot = archived(clusters, 900, 300)
    [found] = archive_behind(Inspection(snapshot))
    assert (found.code, found.text) == ("archive-behind", "the archive of changes is 5 min behind")
    assert condition(snapshot) == "warning"
