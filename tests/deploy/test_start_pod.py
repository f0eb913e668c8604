"""deploy/bin/start-pod: of a manifest's directive and a saved one, the later change wins."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from manifests import ROOT
from waiting import wait_until

pytestmark = pytest.mark.costly


@contextmanager
def pod(volume: Path, port: int, password: str, options: str = "") -> Iterator[redis.Redis]:
    """Saves its configuration at the end, as set-config does."""
    command = ["start-pod", "--bind", "127.0.0.1", "--port", str(port), *options.split()]
    command += ["--requirepass", password]
    path = f"{ROOT / 'deploy' / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    client = redis.Redis("127.0.0.1", port, password=password)
    with subprocess.Popen(command, cwd=volume, env=os.environ | {"PATH": path}) as node, client:
        try:
            wait_until(client.ping, not_yet=redis.ConnectionError)
            yield client
            client.config_rewrite()
        finally:
            node.kill()


@pytest.mark.slow
def test_the_later_change_wins(tmp_path: Path, free_port: Callable[[], int]) -> None:
    with pod(tmp_path, free_port(), "p", "--hz 20 --maxclients 100 --slave-priority 7") as client:
        client.config_set("hz", 10, "maxclients", 200, "timeout", 90)
    with pod(tmp_path, free_port(), "p", "--hz 20 --maxclients 300") as client:
        expected = {"hz": "10", "maxclients": "300", "timeout": "90", "replica-priority": "100"}
        assert client.config_get(*expected) == expected


@pytest.mark.slow
def test_protected_mode_returns_when_the_manifest_no_longer_turns_it_off(
    tmp_path: Path, free_port: Callable[[], int]
) -> None:
    for options, expected in (("--protected-mode no", "no"), ("", "yes")):
        with pod(tmp_path, free_port(), "p", options) as client:
            assert client.config_get("protected-mode") == {"protected-mode": expected}


def test_masterauth_goes_when_the_manifest_no_longer_has_it(
    tmp_path: Path, free_port: Callable[[], int]
) -> None:
    with pod(tmp_path, free_port(), "p", "--masterauth p") as client:
        client.config_set("masteruser", "replication")
    with pod(tmp_path, free_port(), "p") as client:
        assert client.config_get("masterauth", "masteruser") == {
            "masterauth": "",
            "masteruser": "replication",
        }


def test_the_password_of_the_manifest_always_works(tmp_path: Path, free_port: Callable[[], int]) -> None:
    with pod(tmp_path, free_port(), "old") as client:
        client.execute_command("ACL SETUSER default >new")
        client.execute_command("ACL SETUSER app on >its-own")
    with pod(tmp_path, free_port(), "new") as client:
        assert client.auth("old"), "a rotation is in progress"
    with pod(tmp_path, free_port(), 'a "third" #one\n') as client:
        assert len(client.acl_getuser("default")["passwords"]) == 1
        assert client.acl_users() == ["app", "default"]


@pytest.mark.slow
def test_the_output_limit_of_each_class_is_a_setting_of_its_own(
    tmp_path: Path, free_port: Callable[[], int]
) -> None:
    """The chart changes that of replicas with `memory`."""
    name = "client-output-buffer-limit"
    with pod(tmp_path, free_port(), "p", f"--{name} replica 1000 0 0") as client:
        client.config_set(name, "pubsub 3000 0 0")
    with pod(tmp_path, free_port(), "p", f"--{name} slave 2000 0 0 normal 4000 0 0") as client:
        assert client.config_get(name)[name] == "normal 4000 0 0 slave 2000 0 0 pubsub 3000 0 0"
