"""ctl.health.plan.findings.streams: replicas that could not apply what their primaries sent."""

from typing import Any

import pytest

from ctl.health.plan.check import check


def findings_of(clusters: Any, **info: str) -> list[tuple[str, str, str, str]]:
    """Severity, code, text and action of what is found about one replica with these fields of INFO."""
    specs = clusters.three_shards()
    specs[3].info |= info
    found = check(clusters.build(*specs))
    return [
        (each.severity, each.code, each.text, each.action)
        for each in found
        if each.code in ("stream-error", "link-down")
    ]


@pytest.mark.parametrize(
    ("error", "action"),
    [
        ("HSETEX: ERR unknown command 'HSETEX'", "Replace it with a server that knows the command"),
        ("SELECT: ERR DB index is out of range", "Use database 0 only"),
        ("SELECT: ERR SELECT is not allowed in cluster mode", "Use database 0 only"),
    ],
)
def test_a_replica_that_has_stopped(clusters: Any, error: str, action: str) -> None:
    """That it has no link follows from it, and is not said again."""
    found = findings_of(
        clusters, server_name="shoal", master_link_status="down", master_stream_error=error,
        unexpected_error_replies="1",
    )  # fmt: skip
    assert [each[:3] for each in found] == [
        ("warning", "stream-error", f"10.0.0.4:7003 cannot apply a command of its primary: {error}")
    ]
    assert found[0][3].startswith(action)


def test_a_failed_primary_is_not_said_to_be_replaced_by_it(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].answers = False
    specs[3].info |= {"master_link_status": "down", "master_stream_error": "MSETEX: ERR unknown command"}
    edit = {(view, "a"): {"flags": {"fail"}} for view in "bcx"}
    failed = next(each for each in check(clusters.build(*specs, edit=edit)) if each.code == "failed")
    assert failed.explanation.startswith("Its replica lacks writes")
    assert failed.action == (
        "Restart it, or accept the loss of those writes: ctl cluster failover 10.0.0.4:7003 --force"
    )


def test_a_replica_that_has_fully_resynced_since(clusters: Any) -> None:
    [found] = findings_of(clusters, server_name="shoal", unexpected_error_replies="2")
    assert found == ("info", "stream-error", "10.0.0.4:7003 could not apply 2 commands since it started", "")


@pytest.mark.parametrize("name", [{}, {"server_name": "valkey"}])
def test_servers_that_skipped_a_replicated_command(clusters: Any, name: dict[str, str]) -> None:
    [(severity, _, text, action)] = findings_of(clusters, **name, unexpected_error_replies="1")
    assert (severity, text) == ("warning", "10.0.0.4:7003 has skipped 1 command that it could not apply")
    assert "dump.rdb" in action


def test_a_healthy_replica_has_no_findings(clusters: Any) -> None:
    assert findings_of(clusters, server_name="shoal", unexpected_error_replies="0") == []
