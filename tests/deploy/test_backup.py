"""The backup jobs and archivers for systemd, Compose and Kubernetes, run on a cluster of one node."""

import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from archiving import Archiver
from ctl.cli import cli
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly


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


def unit(root: Path, name: str = "shoal-backup.service") -> str:
    return (root / "deploy" / "systemd" / name).read_text()


def test_the_timer_runs_a_backup(cluster: str, root: Path, tmp_path: Path) -> None:
    [line] = re.findall(r"^ExecStart=(.*)$", unit(root), re.MULTILINE)
    [options] = re.findall(r'^Environment="BACKUP_OPTIONS=(.*)"$', unit(root), re.MULTILINE)
    program, group, *words = line.replace("$BACKUP_OPTIONS", options).split()
    assert (program, group) == ("/opt/shoal/bin/ctl", "cluster")
    assert words[1] == "/var/lib/shoal-backup"
    assert "test restore" in run(words[0], str(tmp_path / "b"), *words[2:], SHOAL_ADDR=cluster)


@pytest.mark.slow
def test_the_cron_job_runs_a_backup(cluster: str, root: Path, tmp_path: Path) -> None:
    text = (root / "deploy" / "kubernetes" / "backup.yaml").read_text()
    _, job = yaml.safe_load_all(text)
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


@pytest.mark.slow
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


def archiver_options(root: Path) -> list[str]:
    """What systemd passes after the folder."""
    text = unit(root, "shoal-archive.service")
    [line] = re.findall(r"^ExecStart=(.*)$", text, re.MULTILINE)
    for name, value in re.findall(r'^Environment="?(\w+)=(.*?)"?$', text, re.MULTILINE):
        line = line.replace(f"${name}", value)
    assert line.startswith("/opt/shoal/bin/ctl cluster archive /var/lib/shoal-backup ")
    return line.split()[4:]


@pytest.mark.slow
def test_the_archiver_continues_the_series_until_it_is_stopped(
    cluster: str, root: Path, tmp_path: Path
) -> None:
    folder = tmp_path / "b"
    run("backup", str(folder), "--keep-last", "3", SHOAL_ADDR=cluster)
    with Archiver(folder, *archiver_options(root), "--addr", cluster) as archiver:
        wait_until(lambda: "passed its restore test" in archiver.output, "the first backup is tested")
        wait_until(lambda: "archive lag" in run("status", SHOAL_ADDR=cluster), "the node has the lag")
        archiver.process.send_signal(signal.SIGTERM)
        assert archiver.process.wait(60) == 0
    assert len(list(folder.glob("*/manifest.json"))) == 2


def test_kubernetes_runs_the_archiver_in_the_pod_of_the_cron_job(root: Path) -> None:
    claim, deployment = yaml.safe_load_all((root / "deploy" / "kubernetes" / "archive.yaml").read_text())
    job_claim, job = yaml.safe_load_all((root / "deploy" / "kubernetes" / "backup.yaml").read_text())
    assert claim == job_claim
    expected = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    del expected["restartPolicy"]
    [container] = expected["containers"]
    container["command"][-1] = "archive"
    container |= {"name": "archive", "args": [container["args"][0], *archiver_options(root)]}
    assert deployment["spec"]["template"]["spec"] == expected


def test_compose_runs_the_same_archiver(root: Path) -> None:
    backup, archive = (
        yaml.safe_load((root / "deploy" / name).read_text())["services"]["backup"]
        for name in ("backup.yml", "archive.yml")
    )
    line = " ".join([*archive["entrypoint"], *backup["command"]]).replace("/data/backups --every 1d", "")
    assert line.split() == ["ctl", "cluster", "archive", *archiver_options(root)]


def test_an_init_process_reaps_the_nodes_of_restore_tests(root: Path) -> None:
    """They are orphans, and ctl as process 1 would leave them as zombies."""
    assert yaml.safe_load((root / "deploy" / "backup.yml").read_text())["services"]["backup"]["init"]
    _, archiver = yaml.safe_load_all((root / "deploy" / "kubernetes" / "archive.yaml").read_text())
    assert archiver["spec"]["template"]["spec"]["shareProcessNamespace"]


def test_systemd_finds_no_fault(root: Path, tmp_path: Path) -> None:
    for name in ("shoal-backup.service", "shoal-backup.timer", "shoal-archive.service"):
        (tmp_path / name).write_text(unit(root, name).replace("/opt/shoal/bin/ctl", "/bin/true"))
    command = [program("systemd-analyze"), "verify", "--man=no", *map(str, tmp_path.iterdir())]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stderr) == (0, "")
