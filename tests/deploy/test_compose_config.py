"""The Compose files in each documented combination, as the real Compose reads them. This needs no engine."""

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from node.cluster.settings import bus_port
from node.config.table import CLUSTER_ONE_SHARD, PORT
from programs import program

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]
COMBINATIONS = {
    "cluster": ["docker-compose.yml"],
    "backup": ["docker-compose.yml", "deploy/backup.yml"],
    "archive": ["docker-compose.yml", "deploy/backup.yml", "deploy/archive.yml"],
    "grafana": ["docker-compose.yml", "deploy/grafana/compose.yml"],
    "one shard": ["deploy/one-shard.yml"],
    "sentinel": ["deploy/sentinel/compose.yml"],
}


def services_of(combination: str, home: Path, **variables: str) -> dict[str, Any]:
    files = [f"--file={name}" for name in COMBINATIONS[combination]]
    ended = subprocess.run(
        [program("compose/docker-compose"), f"--env-file={os.devnull}", *files, "config", "--format=json"],
        env={"HOME": str(home), "DOCKER_HOST": "unix:///dev/null", "SHOAL_BACKUP_ENV": f"{home}/backup.env"}
        | variables,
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


@pytest.mark.parametrize("combination", ["cluster", "one shard", "sentinel"])
def test_no_node_starts_for_other_machines_without_a_password(combination: str, tmp_path: Path) -> None:
    services = services_of(combination, tmp_path, SHOAL_BIND="0.0.0.0").values()
    nodes = [
        service
        for service in services
        if "ports" in service or "SHOAL_PORT" in service.get("environment", {})
    ]
    assert len(nodes) >= 3
    for node in nodes:
        name, *arguments = *node["entrypoint"], *node["command"]
        ended = subprocess.run(
            [ROOT / "deploy/bin" / name, *arguments],
            cwd=tmp_path, env={"PATH": os.defpath, **node["environment"]},
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert ended.returncode == 1
        assert "Set SHOAL_PASSWORD, or SHOAL_ALLOW_EMPTY_PASSWORD=yes" in ended.stderr
    assert not list(tmp_path.glob("*.conf")), "the next start would keep that file"


def numbered(kind: str, first: int, count: int) -> dict[str, int]:
    return {f"SHOAL_{kind}_{index + 1}_PORT": first + index for index in range(count)}


@pytest.mark.slow
@pytest.mark.parametrize("combination", COMBINATIONS)
def test_a_variable_changes_its_port_everywhere(combination: str, tmp_path: Path) -> None:
    defaults = numbered("NODE", 7000, 6) | numbered("SERVER", 6379, 3) | numbered("SENTINEL", 26379, 3)
    expected = json.dumps(services_of(combination, tmp_path))
    for port in defaults.values():
        expected = re.sub(rf'(?<=[": ]){port}\b', str(port + 100), expected)
    variables = {name: str(port + 100) for name, port in defaults.items()}
    assert services_of(combination, tmp_path, **variables) == json.loads(expected)


def test_every_published_port_can_be_changed_and_the_bus_stays(compose: Any, tmp_path: Path) -> None:
    ports = numbered("NODE", 8000, 6) | {"SHOAL_PROXY_PORT": 8379, "SHOAL_GRAFANA_PORT": 8300}
    services = services_of("grafana", tmp_path, **{name: str(port) for name, port in ports.items()})
    published = {int(each["published"]) for service in services.values() for each in service.get("ports", [])}
    assert published == set(ports.values())
    for index, name in enumerate(compose.nodes):
        config = compose.config(services[name])
        assert (config[PORT], bus_port(config)) == (8000 + index, 17000 + index)


def test_one_shard_is_made_of_three_nodes_with_the_directive(compose: Any, tmp_path: Path) -> None:
    services = services_of("one shard", tmp_path)
    nodes = list(services["create"]["depends_on"])
    assert [compose.config(services[name])[CLUSTER_ONE_SHARD] for name in nodes] == [True] * 3
    assert services["create"]["command"][3:5] == ["--replicas", "2"]


def test_the_backup_service_gets_the_stores_commands_unexpanded(tmp_path: Path) -> None:
    (tmp_path / "backup.env").write_text("""SHOAL_STORE_WITH='upload "$BACKUP_FILE"'""")
    command = services_of("backup", tmp_path)["backup"]["environment"]["SHOAL_STORE_WITH"]
    assert command.replace("$$", "$") == 'upload "$BACKUP_FILE"'


@pytest.mark.parametrize("combination", ["cluster", "one shard"])
def test_the_other_tests_read_the_file_as_compose_does(
    combination: str, compose_with: Any, tmp_path: Path
) -> None:
    compose = compose_with(path=COMBINATIONS[combination][0])
    for name, service in services_of(combination, tmp_path).items():
        for key in ("entrypoint", "command", "environment"):
            assert service.get(key) == compose.services[name].get(key)
