"""deploy/sentinel/compose.yml and the units for sentinels: what they start outlives a failover."""

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, ResponseError
from redis.exceptions import ConnectionError as NotThere

from node.config import table as directives
from node.config.file import load, parse_arguments
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly

FILE = "deploy/sentinel/compose.yml"
DEADLINE_S = 90.0


@pytest.fixture
def services(compose_with: Callable[..., Any]) -> Mapping[str, Any]:
    found: Mapping[str, Any] = compose_with({"SHOAL_PASSWORD": 'a "b" \\c'}, FILE).services
    return found


def test_services_have_a_volume_and_no_more_privileges_than_they_need(services: Mapping[str, Any]) -> None:
    assert list(services) == [f"{kind}-{number}" for kind in ("server", "sentinel") for number in (1, 2, 3)]
    for name, service in services.items():
        assert service["volumes"] == [f"{name}:/data"]
        assert service["network_mode"] == "host"
        assert (service["cap_drop"], service["read_only"]) == (["ALL"], True)
        assert service["environment"]["SHOAL_PORT"] == service["command"][1]
        delay_s = int(service["environment"]["SHOAL_RESTART_DELAY"])
        assert delay_s * 1000 >= 2 * int(service["environment"]["SHOAL_DOWN_AFTER"])


class Containers:
    """Each service as a process in a directory of its own, on ports that are free."""

    def __init__(
        self, services: Mapping[str, Any], root: Path, directory: Path, ports: dict[str, str]
    ) -> None:
        self.services, self.root, self.directory, self.ports = services, root, directory, ports
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *, asks_replicas: bool = False, delay_s: int = 0) -> None:
        service, home = self.services[name], self.directory / name
        home.mkdir(exist_ok=True)
        words = [self.ports.get(word, word) for word in service["command"]]
        path = f"{self.root / 'deploy/bin'}:{self.directory}:{os.environ['PATH']}"
        replicas = service["environment"].get("SHOAL_REPLICAS", "") if asks_replicas else ""
        replicas = re.sub(r"(?<=:)\d+", lambda port: self.ports[port[0]], replicas)
        own = {"PATH": path, "SHOAL_RESTART_DELAY": str(delay_s), "SHOAL_REPLICAS": replicas}
        self.processes[name] = subprocess.Popen(
            [*service["entrypoint"], *words],
            cwd=home,
            env={**os.environ, **service["environment"], **own},
            stdout=subprocess.DEVNULL,
        )

    def stop(self, name: str) -> None:
        self.processes[name].terminate()
        self.processes[name].wait()

    def client(self, name: str) -> Redis:
        service = self.services[name]
        port = int(self.ports[service["command"][1]])
        return Redis(port=port, password=service["environment"]["SHOAL_PASSWORD"], retry=None)

    def role(self, name: str) -> str | None:
        """`master` or `slave` and its link; None when it does not answer."""
        with self.client(name) as server:
            try:
                reported = server.info("replication")
            except NotThere:
                return None
        return f"{reported['role']} {reported.get('master_link_status', '')}".strip()

    def wait(self, roles: dict[str, str]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while (found := {name: self.role(name) for name in roles}) != roles:
            assert time.monotonic() < deadline, found
            time.sleep(0.05)


@pytest.fixture
def containers(
    services: Mapping[str, Any], root: Path, tmp_path: Path, free_port: Callable[[], int]
) -> Iterator[Containers]:
    ports = {service["command"][1]: str(free_port()) for service in services.values()}
    for name, mode in (("shoal-node", ""), ("shoal-sentinel", " --sentinel")):
        (tmp_path / name).write_text(f'#!/bin/sh\nexec {sys.executable} -P -m node "$@"{mode}\n')
        (tmp_path / name).chmod(0o755)
    made = Containers(services, root, tmp_path, ports)
    yield made
    for process in made.processes.values():
        process.kill()
        process.wait()


@pytest.mark.slow
def test_a_primary_that_was_replaced_comes_back_as_a_replica(containers: Containers) -> None:
    """With a password that has everything in it which a file could misread."""
    for name in ("server-1", "server-2", "server-3"):
        containers.start(name)
    containers.wait({"server-1": "master", "server-2": "slave up", "server-3": "slave up"})
    for name in ("sentinel-1", "sentinel-2", "sentinel-3"):
        containers.start(name)
    secret = containers.services["sentinel-1"]["environment"]["SHOAL_PASSWORD"]
    for port in ("26379", "26380", "26381"):  # any of them may be elected
        with Redis(port=int(containers.ports[port]), password=secret, retry=None) as sentinel:
            wait_until(lambda: _is_whole(sentinel), "it knows all others", timeout_s=DEADLINE_S)

    containers.processes["server-1"].send_signal(signal.SIGKILL)
    containers.processes["server-1"].wait()
    deadline = time.monotonic() + DEADLINE_S
    while "master" not in {containers.role("server-2"), containers.role("server-3")}:
        assert time.monotonic() < deadline
        time.sleep(0.05)
    containers.start("server-1")
    containers.wait({"server-1": "slave up"})
    file = containers.directory / "server-1" / "server.conf"
    deadline = time.monotonic() + DEADLINE_S
    while "replicaof " not in file.read_text():
        assert time.monotonic() < deadline
        time.sleep(0.05)
    assert file.stat().st_mode & 0o077 == 0  # it holds the password


@pytest.mark.slow
def test_a_replica_that_restarts_before_its_primary_is_not_promoted(containers: Containers) -> None:
    """It lacks the writes between its own stop and that of the primary, as after a reboot of all machines."""
    for name in ("server-1", "server-2"):
        containers.start(name)
    containers.wait({"server-2": "slave up"})
    containers.start("sentinel-1")
    with containers.client("sentinel-1") as sentinel, containers.client("server-1") as primary:
        wait_until(lambda: sentinel.sentinel_slaves("mymaster"), "it knows the replica", not_yet=NotThere)
        containers.stop("server-2")
        primary.set("key", "value")
        containers.stop("server-1")
        containers.start("server-2")
        containers.wait({"server-2": "slave down"})
        with containers.client("server-2") as replica, sentinel.pubsub() as events:
            wait_until(lambda: _sees_replica(containers, sentinel), "the sentinel has seen the restart")
            events.subscribe("+selected-slave", "-failover-abort-no-good-slave")
            assert events.get_message(timeout=DEADLINE_S)
            sentinel.sentinel_set("mymaster", "quorum", 1)
            wait_until(lambda: events.get_message(ignore_subscribe_messages=True), "the sentinel has decided")
            containers.start("server-1")
            wait_until(lambda: replica.get("key"), "the write is replicated", not_yet=NotThere)


@pytest.mark.slow
def test_a_replica_outlasts_the_volume_of_its_primary(containers: Containers) -> None:
    for name in ("server-1", "server-2"):
        containers.start(name)
    containers.wait({"server-2": "slave up"})
    with containers.client("server-1") as primary, containers.client("server-2") as replica:
        primary.set("key", "value")
        wait_until(lambda: replica.get("key"))
        containers.stop("server-2")
        containers.stop("server-1")
        shutil.rmtree(containers.directory / "server-1")
        for name in ("server-1", "server-2"):
            containers.start(name)
        wait_until(lambda: primary.info()["sync_full"] > 1 or not replica.dbsize(), not_yet=NotThere)
        assert wait_until(lambda: [replica.get("key")], not_yet=NotThere) == [b"value"]


@pytest.mark.slow
def test_a_primary_without_its_volume_starts_as_a_replica(containers: Containers) -> None:
    """Replicas would copy an empty primary once it has a few keys, or has restarted again."""
    servers = ("server-1", "server-2", "server-3")
    for name in servers:
        containers.start(name, asks_replicas=True)
    containers.wait({"server-1": "master", "server-2": "slave up", "server-3": "slave up"})
    containers.stop("server-2")
    with containers.client("server-1") as primary, containers.client("server-3") as replica:
        primary.set("key", "value")
        wait_until(lambda: replica.get("key"))
        containers.stop("server-3")
        containers.stop("server-1")
        shutil.rmtree(containers.directory / "server-1")
        for name in servers:
            containers.start(name, asks_replicas=True)
        assert wait_until(lambda: containers.role("server-1")) == "slave down"
        wait_until(lambda: replica.replicaof("NO", "ONE"), not_yet=NotThere)
        wait_until(lambda: primary.get("key"), not_yet=NotThere)


@pytest.mark.slow
def test_a_promoted_server_without_its_volume_does_not_copy_the_old_primary(containers: Containers) -> None:
    """It would pass that old data on to its own replica."""
    containers.start("server-3")
    with containers.client("server-2") as emptied, containers.client("server-3") as replica:
        wait_until(lambda: replica.replicaof("NO", "ONE"), not_yet=NotThere)
        replica.set("key", "value")
        for followed, expected in (("6380", "6381"), ("6379", "6379")):
            replica.replicaof("127.0.0.1", containers.ports[followed])
            containers.start("server-2", asks_replicas=True, delay_s=600)
            containers.wait({"server-2": "slave down"})
            assert emptied.info()["master_port"] == int(containers.ports[expected])
            containers.stop("server-2")
            shutil.rmtree(containers.directory / "server-2")


@pytest.mark.slow
def test_a_planned_failover_does_not_promote_a_replica_without_a_link(containers: Containers) -> None:
    """As when servers are restarted in turn, and the replica is not in sync yet."""
    for name in ("server-1", "server-2"):
        containers.start(name)
    containers.wait({"server-2": "slave up"})
    containers.start("sentinel-1")
    with containers.client("sentinel-1") as sentinel, sentinel.pubsub() as events:
        wait_until(lambda: sentinel.sentinel_slaves("mymaster"), "it knows the replica", not_yet=NotThere)
        sentinel.sentinel_set("mymaster", "down-after-milliseconds", 600_000)
        sentinel.sentinel_set("mymaster", "quorum", 1)
        containers.stop("server-2")
        with (containers.directory / "server-2/server.conf").open("a") as file:
            file.write("masterauth wrong\n")
        containers.start("server-2")
        containers.wait({"server-2": "slave down"})
        wait_until(lambda: _sees_replica(containers, sentinel), "the sentinel has seen the restart")
        events.psubscribe("+promoted-slave", "-failover-abort-*")
        assert events.get_message(timeout=DEADLINE_S)
        wait_until(lambda: sentinel.sentinel_failover("mymaster"), "it begins", not_yet=ResponseError)
        wait_until(lambda: events.get_message(ignore_subscribe_messages=True), "the failover has ended")
    assert containers.role("server-2") == "slave down"


def _sees_replica(containers: Containers, sentinel: Redis) -> bool:
    [seen] = sentinel.sentinel_slaves("mymaster")
    with containers.client("server-2") as replica:
        return (seen["runid"], seen["flags"]) == (replica.info("server")["run_id"], "slave")


def _is_whole(sentinel: Redis) -> bool:
    """It knows two replicas and two others."""
    try:
        reported = sentinel.sentinel_master("mymaster")
    except NotThere:
        return False
    return bool(reported["num-slaves"] == 2 and reported["num-other-sentinels"] == 2)


@pytest.mark.parametrize("name", ["server-1", "sentinel-1"])
@pytest.mark.parametrize(
    ("variables", "is_protected"),
    [
        ({}, True),
        ({"SHOAL_BIND": "0.0.0.0", "SHOAL_PASSWORD": "secret"}, True),
        ({"SHOAL_BIND": "0.0.0.0", "SHOAL_ALLOW_EMPTY_PASSWORD": "yes"}, False),
    ],
)
def test_protected_mode_is_off_only_by_choice(
    compose_with: Callable[..., Any],
    root: Path,
    tmp_path: Path,
    name: str,
    variables: dict[str, str],
    is_protected: bool,
) -> None:
    service = compose_with(variables, FILE).services[name]
    for stub in ("start-node", "shoal-sentinel"):
        (tmp_path / stub).symlink_to(program("true"))
    environment = service["environment"] | {"PATH": f"{tmp_path}:{os.defpath}", "SHOAL_REPLICAS": ""}
    subprocess.check_call(
        [root / "deploy/bin/start-watched", *service["command"]], cwd=tmp_path, env=environment
    )
    [file] = tmp_path.glob("*.conf")
    config = load(parse_arguments([str(file), "--sentinel"])).config
    assert config[directives.PROTECTED_MODE] is is_protected


@pytest.mark.parametrize("words", [[], ["server"], ["sentinel", "1"], ["nonsense", "1", "h", "2"]])
def test_a_wrong_call_says_what_is_right(root: Path, tmp_path: Path, words: list[str]) -> None:
    ended = subprocess.run(
        [root / "deploy/bin/start-watched", *words], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (ended.returncode, "usage: start-watched server PORT" in ended.stderr) == (2, True)
    assert not list(tmp_path.iterdir())


# --- systemd ---


def lines(root: Path, name: str) -> list[str]:
    text = (root / f"deploy/systemd/{name}@.service").read_text()
    return text.replace("%i", "7000").replace("\\\n", " ").splitlines()


def value(unit: list[str], key: str) -> str:
    [found] = [line.partition("=")[2] for line in unit if line.startswith(f"{key}=")]
    return found


@pytest.mark.parametrize("kind", ["server", "sentinel"])
def test_a_unit_keeps_the_file_that_is_written_to(root: Path, tmp_path: Path, kind: str) -> None:
    """The one in /etc is copied once, and the copy counts.

    Before systemd 252, only ExecStart can read credentials.
    """
    unit = lines(root, f"shoal-{kind}")
    given, home = tmp_path / "given", tmp_path / "home"
    given.mkdir()
    home.mkdir()
    (given / f"{kind}.conf").write_text("port 1\n")
    start = value(unit, "ExecStart").replace("${CREDENTIALS_DIRECTORY}", str(given))
    start = start.replace("exec /opt", "echo /opt")
    for text in ("port 1\n", "changed\n"):
        command = subprocess.check_output(["sh", "-c", start], cwd=home, text=True)
        assert (home / f"{kind}.conf").read_text() == text
        (home / f"{kind}.conf").write_text("changed\n")
    assert value(unit, "WorkingDirectory") == f"/var/lib/{value(unit, 'StateDirectory')}"

    program, *arguments = command.replace(value(unit, "WorkingDirectory"), str(home)).split()
    assert program == f"/opt/shoal/bin/shoal-{'node' if kind == 'server' else 'sentinel'}"
    (home / f"{kind}.conf").write_text("port 1\n")
    config = load(parse_arguments([*arguments, *(["--sentinel"] if kind == "sentinel" else [])])).config
    assert (config[directives.PORT], config[directives.SUPERVISED]) == (7000, "systemd")


@pytest.mark.slow
def test_a_unit_without_its_state_starts_as_a_replica(
    containers: Containers, root: Path, tmp_path: Path
) -> None:
    containers.start("server-1")
    with containers.client("server-1") as other:
        wait_until(lambda: other.set("key", "value"), not_yet=NotThere)
    port = containers.ports["6379"]
    (tmp_path / "server.conf").write_text("hz 20")
    (home := tmp_path / "home").mkdir()
    start = value(lines(root, "shoal-server"), "ExecStart").replace("exec /opt", "echo /opt")
    start = start.replace("/opt/shoal/bin/python", sys.executable).replace("/opt/shoal", f"{root}/deploy")
    variables = os.environ | containers.services["server-1"]["environment"]
    variables |= {"CREDENTIALS_DIRECTORY": str(tmp_path), "SHOAL_REPLICAS": "no-port"}
    assert subprocess.call(["sh", "-c", start], cwd=home, env=variables) != 0
    variables["SHOAL_REPLICAS"] = f"127.0.0.1:{port}"
    subprocess.check_call(["sh", "-c", start], cwd=home, env=variables)
    assert (home / "server.conf").read_text() == f"hz 20\nreplicaof 127.0.0.1 {port}\n"


@pytest.mark.parametrize("name", ["shoal-server", "shoal-sentinel"])
def test_units_are_fenced_in_as_that_of_a_node(root: Path, tmp_path: Path, name: str) -> None:
    def fence(unit: list[str]) -> list[str]:
        return unit[unit.index("NoNewPrivileges=yes") :]

    assert fence(lines(root, name)) == fence(lines(root, "shoal-node"))
    program("systemd-analyze")
    path = tmp_path / f"{name}@7000.service"
    path.write_text((root / f"deploy/systemd/{name}@.service").read_text())
    ended = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(path)], capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")


def test_a_server_leaves_time_for_a_failover(root: Path) -> None:
    """30 s is the time after which sentinels give up on a silent server, unless they are told another."""
    assert int(value(lines(root, "shoal-server"), "RestartSec")) > 30
