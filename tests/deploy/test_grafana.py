"""The overlay with metrics fits the compose file it is put on, and Prometheus asks where the nodes answer."""

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from node.config import table as directives
from programs import program


@pytest.fixture
def overlay(compose_with: Any) -> Any:
    return compose_with(path="deploy/grafana/compose.yml").services


def test_nodes_are_as_they_were_but_for_their_metrics(compose: Any, overlay: Any) -> None:
    assert set(overlay) - {"prometheus", "grafana"} == set(compose.nodes)
    for name, service in compose.nodes.items():
        assert set(overlay[name]) == {"command"}
        plain, measured = compose.config(service), compose.config(service | overlay[name])
        assert measured[directives.PORT] == plain[directives.PORT]
        assert measured[directives.METRICS_BIND] == ("0.0.0.0",)
        assert measured[directives.METRICS_PORT] == 9121
        assert not plain[directives.METRICS_PORT]


def test_prometheus_asks_all_nodes(compose: Any, overlay: Any, root: Path) -> None:
    settings = yaml.safe_load((root / "deploy" / "grafana" / "prometheus.yml").read_text())
    (job,) = settings["scrape_configs"]
    assert job["static_configs"] == [{"targets": [f"{name}:9121" for name in compose.nodes]}]


def test_files_that_are_mounted_are_there(overlay: Any, root: Path) -> None:
    mounted = [path for name in ("prometheus", "grafana") for path in overlay[name]["volumes"]]
    assert len(mounted) == 5
    assert all((root / path.split(":")[0]).is_file() for path in mounted)


def rules(root: Path) -> list[dict[str, Any]]:
    (group,) = yaml.safe_load((root / "deploy" / "grafana" / "alerts.yml").read_text())["groups"]
    return list(group["rules"])


def test_each_alert_has_its_entry_in_the_runbook(root: Path) -> None:
    entries = re.findall(r"^## (\w+)$", (root / "docs" / "runbook.md").read_text(), re.MULTILINE)
    assert entries == [rule["alert"] for rule in rules(root)]
    assert all(rule["annotations"]["runbook"].endswith(f"#{rule['alert'].lower()}") for rule in rules(root))


def test_prometheus_takes_them(root: Path) -> None:
    checked = subprocess.run(
        [program("promtool"), "check", "rules", root / "deploy" / "grafana" / "alerts.yml"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert checked.returncode == 0, checked.stderr


LATE = """
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: redis_last_backup_timestamp_seconds{{instance="a"}}
        values: "0x200"
      - series: redis_last_backup_timestamp_seconds{{instance="b"}}
        values: "3600x200"
      - series: redis_last_backup_max_age_seconds{{instance="b"}}
        values: "3600x200"
    alert_rule_test:
      - {{eval_time: 120m, alertname: ShoalBackupTooOld}}
      - eval_time: 130m
        alertname: ShoalBackupTooOld
        exp_alerts:
          - exp_labels: {{severity: warning}}
            exp_annotations:
              summary: the last good backup is 1h 10m 0s old
              runbook: docs/runbook.md#shoalbackuptooold
  - interval: 1m
    input_series:
      - series: redis_archive_lag_seconds{{instance="a"}}
        values: "900+60x15 stale"
      - series: redis_archive_lag_seconds{{instance="b"}}
        values: "0.3x9 60+60x5 stale"
    alert_rule_test:
      - {{eval_time: 12m, alertname: ShoalArchiveBehind}}
      - eval_time: 14m
        alertname: ShoalArchiveBehind
        exp_alerts:
          - exp_labels: {{severity: warning}}
            exp_annotations:
              summary: the archive of changes is 5m 0s behind
              runbook: docs/runbook.md#shoalarchivebehind
      - {{eval_time: 17m, alertname: ShoalArchiveBehind}}
"""
ONLY_AN_ARCHIVER = """
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: 'redis_instance_info{{instance="a",role="master"}}', values: 1x20}}
      - {{series: 'redis_connected_slaves{{instance="a"}}', values: 2x4 1x15}}
      - {{series: 'redis_connected_slave_offset_bytes{{instance="a",slave_port="0"}}', values: 9x20}}
      - {{series: 'redis_connected_slave_offset_bytes{{instance="a",slave_port="7001"}}', values: 9x4 stale}}
    alert_rule_test:
      - {{eval_time: 14m, alertname: ShoalNoReplica}}
      - eval_time: 16m
        alertname: ShoalNoReplica
        exp_alerts:
          - exp_labels: {{severity: warning, instance: a}}
            exp_annotations: {{summary: a has no replica, runbook: "docs/runbook.md#shoalnoreplica"}}
"""
A_SPARE = """
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: 'redis_cluster_state{{instance="spare"}}', values: 0x20}}
      - {{series: 'redis_cluster_slots_assigned{{instance="spare"}}', values: 0x20}}
      - {{series: 'redis_cluster_my_slots{{instance="spare"}}', values: 0x20}}
      - {{series: 'redis_instance_info{{instance="spare",role="master"}}', values: 1x20}}
      - {{series: 'redis_connected_slaves{{instance="spare"}}', values: 0x20}}
      - {{series: 'redis_cluster_slots_assigned{{instance="witness"}}', values: 16384x20}}
      - {{series: 'redis_cluster_my_slots{{instance="witness"}}', values: 0x20}}
      - {{series: 'redis_instance_info{{instance="witness",role="master"}}', values: 1x20}}
      - {{series: 'redis_connected_slaves{{instance="witness"}}', values: 0x20}}
      - {{series: 'redis_cluster_state{{instance="a"}}', values: 1x15 0x4}}
      - {{series: 'redis_cluster_slots_assigned{{instance="a"}}', values: 16384x20}}
    alert_rule_test:
      - {{eval_time: 15m, alertname: ShoalNoReplica}}
      - {{eval_time: 15m, alertname: ShoalClusterDown}}
      - eval_time: 18m
        alertname: ShoalClusterDown
        exp_alerts:
          - exp_labels: {{severity: critical, instance: a}}
            exp_annotations:
              summary: "a refuses commands: the cluster is down"
              runbook: docs/runbook.md#shoalclusterdown
"""
A_GROWING_QUEUE = """
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: 'redis_protected_keys{{instance="a"}}', values: 1x30}}
      - {{series: 'redis_unprotected_keys{{instance="a"}}', values: 1000-100x10 0x20}}
      - {{series: 'redis_memory_used_bytes{{instance="a"}}', values: 99x20 10x10}}
      - {{series: 'redis_memory_max_bytes{{instance="a"}}', values: 100x30}}
      - {{series: 'redis_protected_keys{{instance="cache"}}', values: 0x30}}
      - {{series: 'redis_unprotected_keys{{instance="cache"}}', values: 1000 100x30}}
      - {{series: 'redis_memory_used_bytes{{instance="cache"}}', values: 99x30}}
      - {{series: 'redis_memory_max_bytes{{instance="cache"}}', values: 100x30}}
    alert_rule_test:
      - {{eval_time: 9m, alertname: ShoalCachePushedOut}}
      - eval_time: 19m
        alertname: ShoalCachePushedOut
        exp_alerts:
          - exp_labels: {{severity: warning, instance: a}}
            exp_annotations:
              summary: protected databases are pushing the cache out of a
              runbook: docs/runbook.md#shoalcachepushedout
      - {{eval_time: 22m, alertname: ShoalCachePushedOut}}
"""
A_CERTIFICATE = """
rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: 'redis_tls_cert_expires_in_seconds{{instance="a",cert="server"}}', values: 86400x9 9e6x9}}
      - {{series: 'redis_tls_cert_expires_in_seconds{{instance="a",cert="ca"}}', values: 9e6x19}}
    alert_rule_test:
      - eval_time: 8m
        alertname: ShoalCertificateExpires
        exp_alerts:
          - exp_labels: {{severity: warning, instance: a, cert: server}}
            exp_annotations:
              summary: the server certificate of a has 1d 0h 0m 0s left
              runbook: docs/runbook.md#shoalcertificateexpires
      - {{eval_time: 12m, alertname: ShoalCertificateExpires}}
"""


def run_rule_tests(tests: str, root: Path, tmp_path: Path) -> None:
    (tmp_path / "tests.yml").write_text(tests.format(rules=root / "deploy" / "grafana" / "alerts.yml"))
    tested = subprocess.run(
        [program("promtool"), "test", "rules", tmp_path / "tests.yml"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert tested.returncode == 0, tested.stderr + tested.stdout


def test_an_old_backup_and_a_lagging_archive_are_reported(root: Path, tmp_path: Path) -> None:
    """By the node that has the latest report."""
    run_rule_tests(LATE, root, tmp_path)


def test_an_archiver_does_not_count_as_a_replica(root: Path, tmp_path: Path) -> None:
    run_rule_tests(ONLY_AN_ARCHIVER, root, tmp_path)


def test_a_queue_that_pushes_the_cache_out_is_reported(root: Path, tmp_path: Path) -> None:
    run_rule_tests(A_GROWING_QUEUE, root, tmp_path)


def test_spares_and_witnesses_fire_no_alert_but_a_member_does(root: Path, tmp_path: Path) -> None:
    run_rule_tests(A_SPARE, root, tmp_path)


def test_a_certificate_that_expires_soon_is_reported_until_it_is_renewed(root: Path, tmp_path: Path) -> None:
    run_rule_tests(A_CERTIFICATE, root, tmp_path)
