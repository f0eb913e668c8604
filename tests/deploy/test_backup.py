"""What the timer of systemd and the CronJob of Kubernetes run: it is run here, on a cluster of one node."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from click.testing import CliRunner

from ctl.cli import cli
from programs import program


def run(*words: str, **variables: str) -> str:
    result = CliRunner().invoke(cli, ["cluster", *words], env=variables)
    assert result.exit_code == 0, result.output
    return result.output


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, free_port: Callable[[], int]) -> Iterator[str]:
    """The address of its node."""
    directory, port = str(tmp_path_factory.mktemp("cluster") / "shoal"), str(free_port())
    run("create", "--dir", directory, "--nodes", "1", "--replicas", "0", "--base-port", port)
    yield f"127.0.0.1:{port}"
    run("destroy", "--dir", directory, "--yes", "--timeout", "0.5")


def unit(root: Path) -> str:
    return (root / "deploy" / "systemd" / "shoal-backup.service").read_text()


def test_the_timer_runs_a_backup(cluster: str, root: Path, tmp_path: Path) -> None:
    [line] = re.findall(r"^ExecStart=(.*)$", unit(root), re.MULTILINE)
    [options] = re.findall(r'^Environment="BACKUP_OPTIONS=(.*)"$', unit(root), re.MULTILINE)
    program, group, *words = line.replace("$BACKUP_OPTIONS", options).split()
    assert (program, group) == ("/opt/shoal/bin/ctl", "cluster")
    assert words[1] == "/var/lib/shoal-backup"
    assert "test restore" in run(words[0], str(tmp_path / "b"), *words[2:], SHOAL_ADDR=cluster)


def test_the_cron_job_runs_a_backup(cluster: str, root: Path, tmp_path: Path) -> None:
    text = (root / "deploy" / "kubernetes" / "backup.yaml").read_text()
    claim, job = yaml.safe_load_all(text)
    for manifest in (claim, job):
        kubernetes_validate.validate(manifest, "1.33", strict=True)
    pod: Any = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    program, group, *words = [*container["command"], *container["args"]]
    assert (program, group) == ("ctl", "cluster")
    mounted = {each["name"]: each["mountPath"] for each in container["volumeMounts"]}
    assert Path(words[1]).parent == Path(mounted["backups"])
    nodes = yaml.safe_load_all((root / "deploy" / "kubernetes" / "shoal.yaml").read_text())
    [service] = (each["spec"]["serviceName"] for each in nodes if each["kind"] == "StatefulSet")
    assert f"shoal-0.{service}:6379" in container["env"][0]["value"].split(",")
    assert "test restore" in run(words[0], str(tmp_path / "b"), *words[2:], SHOAL_ADDR=cluster)


@pytest.mark.extended
def test_the_container_continues_until_it_is_stopped(
    cluster: str, compose: Any, compose_with: Any, tmp_path: Path
) -> None:
    """Started again it counts from the backup that is there."""
    overlay = compose_with(path="deploy/backup.yml")
    service = overlay.services["backup"]
    assert set(service["networks"]) <= set(compose.networks)
    assert set(service["depends_on"]) <= set(compose.services)
    for address in service["environment"]["SHOAL_ADDR"].split(","):
        name, port = address.split(":")
        assert port in compose.nodes[name]["command"]
    program, *words = [*service["entrypoint"], *service["command"]]
    assert (program, words[2]) == ("ctl", "/data/backups")
    words[2] = str(tmp_path / "b")
    for _ in range(2):
        command = [sys.executable, "-m", "ctl.cli", *words, "--addr", cluster]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert any(line.startswith("next backup in 23 h") or "24 h" in line for line in process.stdout)
            process.terminate()
            assert process.wait(60) == 0
    assert len([path for path in (tmp_path / "b").iterdir() if path.is_dir()]) == 1


def test_systemd_finds_no_fault(root: Path, tmp_path: Path) -> None:
    program("systemd-analyze")
    (tmp_path / "shoal-backup.service").write_text(unit(root).replace("/opt/shoal/bin/ctl", "/bin/true"))
    timer = (root / "deploy" / "systemd" / "shoal-backup.timer").read_text()
    (tmp_path / "shoal-backup.timer").write_text(timer)
    command = ["systemd-analyze", "verify", "--man=no", str(tmp_path / "shoal-backup.timer")]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stderr) == (0, "")
