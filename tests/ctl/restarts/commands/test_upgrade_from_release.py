"""A real cluster of the last release is upgraded under load, as docs/upgrading.md says."""

import itertools
import json
import os
import shutil
import subprocess
import sysconfig
import threading
import venv
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisCluster
from redis.exceptions import RedisClusterException, RedisError, ResponseError

from node.base.version import SHOAL_VERSION
from release_builds import ROOT, built_release
from shoal.commands import PACKAGES
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee

PACE_S = 0.1  # between the writes of one client

COMMIT = "483a011b9"
LOGIN: dict[str, Any] = {"password": "secret", "socket_timeout": TIMEOUT_S}


class Installation:
    """A Python environment with a release in it, and the dependencies of this one."""

    def __init__(self, folder: Path, tree: Path) -> None:
        venv.create(folder, symlinks=True)
        self._python = folder / "bin/python"
        [self._packages] = folder.glob("lib/*/site-packages")
        (self._packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
        self.install(tree)

    def install(self, tree: Path) -> None:
        """Replaces the files, as pip or a pull does."""
        for package in (*PACKAGES, "shoal"):
            shutil.rmtree(self._packages / package, ignore_errors=True)
            shutil.copytree(tree / package, self._packages / package, copy_function=os.symlink)

    def ctl(self, directory: Path, *args: str) -> Any:
        command = [self._python, "-P", "-m", "ctl.cli", "cluster", *args, "--dir", directory, "--json"]
        done = subprocess.run(command, env=os.environ | {"PYTHONPATH": ""}, capture_output=True, check=False)
        assert done.returncode == 0, (done.stdout + done.stderr).decode()
        return json.loads(done.stdout)


def keys_of(name: str, number: int) -> list[str]:
    """A transaction has a key on each shard."""
    return [f"{{{tag}}}{name}:{number}" for tag in "abc"] if name == "transactions" else [f"{name}:{number}"]


def write(client: Any, keys: list[str], number: int) -> None:
    """Raises RedisError if the outcome is unknown. A transaction must never be refused."""
    if len(keys) == 1:
        client.hset(keys[0], "n", number)
        return
    transaction = client.pipeline()
    for key in keys:
        transaction.hset(key, "n", number)
    try:
        transaction.execute()
    except ResponseError as error:
        if "UNCONFIRMED" not in str(error):
            raise AssertionError(f"a transaction was refused: {error}") from error
        raise


@contextmanager
def writing(clients: dict[str, Any]) -> Iterator[dict[str, list[int]]]:
    """Each client writes the hashes of the numbers 0, 1 and so on. Gives those that were acknowledged."""
    acknowledged: dict[str, list[int]] = {name: [] for name in clients}
    stopped = threading.Event()

    def keep_writing(name: str) -> None:
        with clients[name] as client:
            for number in itertools.takewhile(lambda _: not stopped.wait(PACE_S), itertools.count()):
                with suppress(RedisError, RedisClusterException):  # its connection ends with its node
                    write(client, keys_of(name, number), number)
                    acknowledged[name].append(number)
                    latest = [key for each in acknowledged[name][-3:] for key in keys_of(name, each)]
                    assert client.exists(*latest) == len(latest), "across shards of both versions"

    def wait_for_more() -> None:
        wanted = {name: len(numbers) + 5 for name, numbers in acknowledged.items()}
        wait_until(lambda: all(len(acknowledged[name]) > wanted[name] for name in wanted), "all write")

    with ThreadPoolExecutor(len(clients)) as pool:
        writers = pool.map(keep_writing, clients)
        try:
            wait_for_more()
            yield acknowledged
            wait_for_more()
        finally:
            stopped.set()
            list(writers)


def assert_kept(proxy_port: int, acknowledged: dict[str, list[int]]) -> None:
    for name, numbers in acknowledged.items():
        with Redis(port=proxy_port, db=int(name == "unsharded"), **LOGIN) as client:
            reads, tried = client.pipeline(transaction=False), range(numbers[-1] + 1)
            for number in tried:
                for key in keys_of(name, number):
                    reads.hget(key, "n")
            values = itertools.batched(reads.execute(), len(keys_of(name, 0)), strict=True)
            for number, found in zip(tried, values, strict=True):
                whole = {b"%d" % number}
                assert set(found) in ([whole] if number in numbers else [whole, {None}]), (name, number)
    with Redis(port=proxy_port, protocol=2, **LOGIN) as client:
        assert client.ft("numbers").search("*").total == client.dbsize()


def buses(ctl: Any) -> list[str]:
    return [reply[reply.index("bus") + 1] for reply in ctl.json("call", "CLUSTER", "SHARED").values()]


@pytest.mark.parametrize(
    ("mode", "environment"),
    [
        ("durable", "second"),
        pytest.param("durable", "same", marks=pytest.mark.slow),
        pytest.param("cache", "same", marks=pytest.mark.slow),
    ],
)
def test_every_acknowledged_write_is_kept(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, mode: str, environment: str
) -> None:
    """In the same environment, the release's files are replaced while its nodes run."""
    installation, home = Installation(tmp_path / "old", built_release(COMMIT)), ctl.directory
    proxy_port = free_run(7)
    options = f"--yes --base-port {proxy_port + 1} --proxy-port {proxy_port} --timeout 120".split()
    installation.ctl(home, "create", "--password=secret", *options, *(["--cache"] if mode == "cache" else []))
    clients = {
        "direct": RedisCluster("127.0.0.1", proxy_port + 1, **LOGIN),
        "proxied": Redis(port=proxy_port, **LOGIN),
        "transactions": Redis(port=proxy_port, **LOGIN),
        "unsharded": Redis(port=proxy_port, db=1, **LOGIN),
    }
    clients["proxied"].execute_command("FT.CREATE", "numbers", "SCHEMA", "n", "NUMERIC")
    with writing(clients) as acknowledged:
        if environment == "second":
            installation = Installation(tmp_path / "new", ROOT)
        else:
            installation.install(ROOT)
        assert "6 nodes run another version" in " ".join(ctl("start").split()), "as in make up"
        assert "changelog" in ctl("upgrade", "--dry-run").lower()
        upgraded = installation.ctl(home, "upgrade", "--yes")["upgraded"]
        assert "no-record" not in ctl("check", "--json", status=None)
    with Redis(port=proxy_port + 1, **LOGIN) as client:
        assert client.info("persistence")["durability_mode"] == mode
    assert [node["after"] for node in upgraded] == [f"shoal {SHOAL_VERSION}"] * 6
    assert_kept(proxy_port, acknowledged)
    wait_until(lambda: buses(ctl) == ["protected"] * 6, "the bus is protected")
    ctl("verify")
    ctl("stop")
    ctl("start")
    assert buses(ctl) == ["protected"] * 6
    assert_kept(proxy_port, acknowledged)
