"""The image and the Compose files on a Docker engine, under a project name and a tag of their own."""

import os
import re
import secrets
import socket
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from machine import PASSWORD, ROOT, client, run
from redis import RedisCluster, RedisError, Sentinel

from waiting import wait_until

NAME = f"shoal-test-{secrets.token_hex(4)}"
IMAGE = f"shoal:{NAME}"
UP = "up --detach --wait"
VARIABLES = {
    "SHOAL_TAG": NAME,
    "SHOAL_PASSWORD": PASSWORD,
    "SHOAL_NET": "172.30.78",
    "SHOAL_BACKUP_ENV": os.devnull,
}


def compose(command: str, *arguments: str, **variables: str) -> str:
    return run(
        f"docker compose -p {NAME} --env-file {os.devnull} {command}", *arguments, **VARIABLES | variables
    )


@contextmanager
def project(files: str, ports: Iterable[int]) -> Iterator[None]:
    """Checks that no server of the user's has these ports, and removes what the block has started."""
    for port in ports:
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            pytest.fail(f"This test needs port {port}: {error.strerror}", pytrace=False)
    try:
        yield
    finally:
        try:
            print(compose(f"{files} logs --tail 30"))
        finally:
            compose(f"{files} down --volumes --timeout 0")


@pytest.fixture(scope="module", autouse=True)
def remove_image() -> Iterator[None]:
    yield
    run(f"docker image rm --force {IMAGE}")


class TestCluster:
    FILE = "-f docker-compose.yml"
    WITH_ARCHIVE = f"{FILE} -f deploy/backup.yml -f deploy/archive.yml"

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def cluster(cls) -> Iterator[None]:
        with project(cls.WITH_ARCHIVE, [*range(7000, 7006), 7379]):
            compose(f"{cls.FILE} {UP}")
            yield

    def test_the_first_up_builds_the_image_and_returns_when_the_cluster_serves(self) -> None:
        with client(7379) as proxy:
            assert proxy.mset({"a": 1, "b": 2, "c": 3})
            assert proxy.mget("a", "b", "c") == ["1", "2", "3"]
        with client(7000) as node:
            assert int(node.config_get("maxmemory")["maxmemory"]) == pytest.approx(0.8 * 2**30)

    def test_writes_continue_through_a_kill_and_survive_down_and_up(self) -> None:
        keys = [f"key:{number}" for number in range(100)]
        with RedisCluster("127.0.0.1", 7000, password=PASSWORD, socket_timeout=5) as cluster:
            for key in keys[:50]:
                assert cluster.set(key, key)
            victim = cluster.get_node_from_key(keys[50])
            assert victim.redis_connection.wait(1, 4000) == 1
            port = victim.port
            run(f"docker kill {NAME}-node-{port - 6999}-1")
            for key in keys[50:]:
                wait_until(lambda key=key: cluster.set(key, key), "the write succeeds", not_yet=RedisError)
            assert cluster.get_node_from_key(keys[50]).port != port
        compose(f"{self.FILE} down")
        compose(f"{self.FILE} {UP}")
        with client(7379) as proxy:
            assert proxy.mget(keys) == keys

    def test_the_archiver_uploads_with_the_manuals_commands(self, tmp_path: Path) -> None:
        """The store is a folder. The restore test fetches what was uploaded."""
        commands = re.findall(r"^export (SHOAL_\w+_WITH=.*)", (ROOT / "docs/backups.md").read_text(), re.M)
        settings = tmp_path / "backup.env"
        settings.write_text("\n".join([*commands, "RCLONE_CONFIG_STORE_TYPE=local"]))
        compose(f"{self.WITH_ARCHIVE} {UP}", SHOAL_BACKUP_ENV=str(settings))
        container = f"{NAME}-backup-1"
        wait_for_line(f"docker logs --follow {container}", "passed its restore test")
        stored = run(f"docker exec {container} find /data/BUCKET -name shard-*.rdb -o -name manifest.json")
        assert len(stored.split()) == 4


def wait_for_line(command: str, text: str) -> None:
    """Follows a command's output. Running it again and again would take all of the guest's CPU."""
    with TemporaryDirectory() as folder:
        output = Path(folder, "output")
        with output.open("w") as file, subprocess.Popen(command.split(), stdout=file, stderr=file) as process:
            try:
                wait_until(lambda: text in output.read_text(), f"{command} prints {text!r}", timeout_s=180)
            finally:
                process.kill()


class TestImage:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def image(cls) -> None:
        compose("-f docker-compose.yml build")

    @pytest.mark.parametrize(
        ("arguments", "port", "password"),
        [
            ("--protected-mode no", 6379, None),
            (f"--port 7000 --cluster-enabled yes --requirepass {PASSWORD}", 7000, PASSWORD),
        ],
    )
    def test_a_node_is_healthy_and_serves(self, arguments: str, port: int, password: str | None) -> None:
        container = run(f"docker run --detach --publish 127.0.0.1::{port} {IMAGE} {arguments}")
        try:
            wait_for_line(f"docker events --since 1 --filter container={container}", "health_status: healthy")
            published = run(f"docker port {container} {port}").rpartition(":")[2]
            with client(int(published), password) as node:
                assert node.ping()
        finally:
            run(f"docker rm --force --volumes {container}")

    def test_a_node_without_a_password_refuses_its_published_port(self) -> None:
        container = run(f"docker run --detach --publish 127.0.0.1::6379 {IMAGE}")
        try:
            wait_for_line(f"docker events --since 1 --filter container={container}", "health_status: healthy")
            published = run(f"docker port {container} 6379").rpartition(":")[2]
            with socket.create_connection(("127.0.0.1", int(published))) as node:
                assert node.recv(1024).startswith(b"-DENIED")
        finally:
            run(f"docker rm --force --volumes {container}")

    def test_nothing_is_compiled_at_run_time(self) -> None:
        imports = "python -v -c 'import socket, ssl, node.app.node, ctl.cli' 2>&1"
        output = run(f"docker run --rm --entrypoint sh {IMAGE} -c", imports)
        loaded = re.findall(r"^# code object from '?([^'\n]+)", output, re.M)
        assert len(loaded) > 100
        assert [path for path in loaded if not path.endswith(".pyc")] == []


def test_sentinels_lead_a_client_to_the_primary() -> None:
    file = "-f deploy/sentinel/compose.yml"
    with project(file, [*range(6379, 6382), *range(26379, 26382)]):
        compose(f"{file} {UP} --build")
        login = {"password": PASSWORD, "socket_timeout": 60}
        with Sentinel([("127.0.0.1", 26379)], sentinel_kwargs=login, **login).master_for(
            "mymaster"
        ) as primary:
            assert primary.set("key", "value")
            assert primary.wait(2, 50_000) == 2
