"""No supervisor kills a node while it saves a large data set, or gives up on one that loads it."""

import re
from pathlib import Path

import pytest
import yaml

LARGE_DATA_SET_S = 600


@pytest.mark.parametrize("unit", ["shoal-node@.service", "shoal-server@.service"])
def test_systemd_waits_for_loading_and_saving(root: Path, unit: str) -> None:
    lines = (root / "deploy/systemd" / unit).read_text().splitlines()
    assert {"TimeoutStartSec=infinity", "TimeoutStopSec=infinity"} <= set(lines)


@pytest.mark.parametrize("file", ["docker-compose.yml", "deploy/sentinel/compose.yml"])
def test_compose_waits_for_loading_and_saving(root: Path, file: str) -> None:
    services = yaml.safe_load((root / file).read_text())["services"]
    nodes = [service for name, service in services.items() if name.startswith(("node-", "server-"))]
    assert nodes
    for node in nodes:
        for limit in (node["stop_grace_period"], node["healthcheck"]["start_period"]):
            assert int(limit.removesuffix("s")) >= LARGE_DATA_SET_S


def test_the_image_is_not_unhealthy_while_it_loads(root: Path) -> None:
    [limit] = re.findall(r"--start-period=(\d+)s", (root / "deploy/Dockerfile").read_text())
    assert int(limit) >= LARGE_DATA_SET_S


def test_kubernetes_waits_for_loading_and_saving(root: Path) -> None:
    documents = yaml.safe_load_all((root / "deploy/kubernetes/shoal.yaml").read_text())
    [pod] = (each["spec"]["template"]["spec"] for each in documents if each["kind"] == "StatefulSet")
    [wait_s] = re.findall(r"hand-over (\d+)", str(pod["containers"][0]["lifecycle"]))
    assert pod["terminationGracePeriodSeconds"] - int(wait_s) >= LARGE_DATA_SET_S
    probe = pod["containers"][0]["startupProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] >= LARGE_DATA_SET_S
    assert probe["timeoutSeconds"] > 2, "node-health itself waits that long"
