"""`ctl cluster targets`."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from programs import program
from shoal.testing import Cluster


def test_prometheus_takes_the_file_and_each_target_serves_metrics(
    ctl: Any, free_port: Callable[[], int], tmp_path: Path
) -> None:
    ports = sorted([free_port(), free_port()])
    with Cluster(shards=1, replicas=1, node_config=[{"metrics-port": port} for port in ports]) as cluster:
        primary, replica = cluster.nodes
        text = ctl("targets", primary.address)
        [group] = json.loads(text)
        assert group == {"targets": [f"127.0.0.1:{port}" for port in ports], "labels": {"job": "shoal"}}
        for address in group["targets"]:
            with urlopen(f"http://{address}/metrics", timeout=10) as page:
                assert b"\nredis_up 1\n" in page.read()
        replica.kill()
        assert f"{replica.address} does not answer" in ctl("targets", primary.address, status=3)
    (tmp_path / "shoal.json").write_text(text)
    settings = tmp_path / "prometheus.yml"
    settings.write_text("scrape_configs: [{job_name: shoal, file_sd_configs: [{files: [shoal.json]}]}]")
    subprocess.run([program("promtool"), "check", "config", settings], check=True, capture_output=True)


def test_metrics_that_are_off_are_an_error_with_a_hint(ctl: Any) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        text = ctl("targets", cluster.nodes[0].address, status=1)
    assert "metrics are off on 127.0.0.1:" in text
    assert "Set metrics-port" in text
