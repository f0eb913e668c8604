"""The Compose files in each documented combination, as the real Compose reads them. This needs no engine."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from programs import program

ROOT = Path(__file__).parents[2]
COMBINATIONS = {
    "cluster": ["docker-compose.yml"],
    "backup": ["docker-compose.yml", "deploy/backup.yml"],
    "archive": ["docker-compose.yml", "deploy/backup.yml", "deploy/archive.yml"],
    "grafana": ["docker-compose.yml", "deploy/grafana/compose.yml"],
    "sentinel": ["deploy/sentinel/compose.yml"],
}


def services_of(combination: str, home: Path) -> dict[str, Any]:
    files = [f"--file={name}" for name in COMBINATIONS[combination]]
    ended = subprocess.run(
        [program("compose/docker-compose"), f"--env-file={os.devnull}", *files, "config", "--format=json"],
        env={"HOME": str(home), "DOCKER_HOST": "unix:///dev/null", "SHOAL_BACKUP_ENV": f"{home}/backup.env"},
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (ended.returncode, ended.stderr) == (0, "")
    return dict(json.loads(ended.stdout)["services"])


@pytest.fixture(scope="module", params=COMBINATIONS)
def services(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    return services_of(request.param, tmp_path_factory.mktemp("home"))


def test_the_image_is_built_once_and_never_pulled(services: dict[str, Any]) -> None:
    """The containerd image store refuses concurrent builds of one tag."""
    ours = [service for service in services.values() if service["image"] == "shoal:latest"]
    [build] = (service["build"] for service in ours if "build" in service)
    assert Path(build["context"]).samefile(ROOT)
    assert (ROOT / build["dockerfile"]).is_file()
    assert {service["pull_policy"] for service in ours} == {"never"}


def test_up_can_wait_for_every_service(services: dict[str, Any]) -> None:
    """It fails on an exit or a disabled health check, unless a service depends on the completion."""
    awaited = {
        name
        for service in services.values()
        for name, dependency in service.get("depends_on", {}).items()
        if dependency["condition"] == "service_completed_successfully"
    }
    for name, service in services.items():
        if name not in awaited and service.get("deploy", {}).get("replicas") != 0:
            assert service["restart"] == "unless-stopped", name
            assert not service.get("healthcheck", {}).get("disable"), name


def test_the_backup_service_gets_the_stores_commands_unexpanded(tmp_path: Path) -> None:
    (tmp_path / "backup.env").write_text("""SHOAL_STORE_WITH='upload "$BACKUP_FILE"'""")
    command = services_of("backup", tmp_path)["backup"]["environment"]["SHOAL_STORE_WITH"]
    assert command.replace("$$", "$") == 'upload "$BACKUP_FILE"'


def test_the_other_tests_read_the_file_as_compose_does(compose: Any, tmp_path: Path) -> None:
    for name, service in services_of("cluster", tmp_path).items():
        for key in ("entrypoint", "command", "environment"):
            assert service.get(key) == compose.services[name].get(key)
