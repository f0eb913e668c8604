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
from redis.exceptions import RedisClusterException, RedisError

from node.base.version import SHOAL_VERSION
from release_builds import ROOT, built_release
from shoal.commands import PACKAGES
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow

PACE_S = 0.02  # between the writes of one client

COMMIT = "7ad9cb01"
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


def transact(client: Redis) -> None:
    try:
        client.pipeline().set("a", 1).set("b", 1).execute()
    except RedisError as error:
        assert "different slots" not in str(error), "what 0.14 has allowed stays allowed"  # noqa: PT017


@contextmanager
def writing(clients: dict[str, Any], *, has_transactions: bool = False) -> Iterator[dict[str, list[int]]]:
    """Each client writes the hashes NAME:0, NAME:1 and so on. Gives the numbers that were acknowledged."""
    acknowledged: dict[str, list[int]] = {name: [] for name in clients}
    stopped = threading.Event()

    def write(name: str) -> None:
        with clients[name] as client:
            for number in itertools.takewhile(lambda _: not stopped.wait(PACE_S), itertools.count()):
                with suppress(RedisError, RedisClusterException):  # its connection ends with its node
                    client.hset(f"{name}:{number}", "n", number)
                    acknowledged[name].append(number)
                    latest = [f"{name}:{each}" for each in acknowledged[name][-5:]]
                    assert client.exists(*latest) == len(latest), "across shards of both versions"
                    if has_transactions and name == "proxied":
                        transact(client)

    def wait_for_more() -> None:
        before = {name: len(numbers) for name, numbers in acknowledged.items()}
        wait_until(lambda: all(len(acknowledged[name]) > before[name] + 20 for name in before), "all write")

    with ThreadPoolExecutor(len(clients)) as pool:
        writers = pool.map(write, clients)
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
            reads = client.pipeline(transaction=False)
            for number in numbers:
                reads.hget(f"{name}:{number}", "n")
            assert reads.execute() == [b"%d" % number for number in numbers], name
    with Redis(port=proxy_port, protocol=2, **LOGIN) as client:
        assert client.ft("numbers").search("*").total == client.dbsize()


def buses(ctl: Any) -> list[str]:
    return [reply[reply.index("bus") + 1] for reply in ctl.json("call", "CLUSTER", "SHARED").values()]


@pytest.mark.parametrize("mode", ["ordinary", "durable"])
def test_every_acknowledged_write_is_kept(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, mode: str
) -> None:
    """The ordinary cluster's files are replaced while it runs; the durable one gets a second environment."""
    installation, home = Installation(tmp_path / "old", built_release(COMMIT)), ctl.directory
    proxy_port = free_run(8)
    options = f"--yes --base-port {proxy_port + 1} --proxy-port {proxy_port} --timeout 120".split()
    installation.ctl(
        home, "create", "--password=secret", *options, *(["--durable"] if mode != "ordinary" else [])
    )
    clients = {
        "direct": RedisCluster("127.0.0.1", proxy_port + 1, **LOGIN),
        "proxied": Redis(port=proxy_port, **LOGIN),
        "unsharded": Redis(port=proxy_port, db=1, **LOGIN),
    }
    clients["proxied"].execute_command("FT.CREATE", "numbers", "SCHEMA", "n", "NUMERIC")
    with writing(clients, has_transactions=mode == "ordinary") as acknowledged:
        if mode != "ordinary":
            installation = Installation(tmp_path / "new", ROOT)
        else:
            installation.install(ROOT)
        assert "6 nodes run another version" in " ".join(ctl("start").split()), "as in make up"
        assert "Upgrade the other nodes first" in ctl("add-node", "--yes", status=1)
        plan = ctl("upgrade", "--dry-run")
        assert f"Changelog {SHOAL_VERSION}: " in plan
        upgraded = installation.ctl(home, "upgrade", "--yes")["upgraded"]
        assert "no-record" not in ctl("check", "--json", status=None)
    with Redis(port=proxy_port + 1, **LOGIN) as client:
        assert client.config_get("cache") == {"cache": "no" if mode == "durable" else "yes"}
    assert [node["after"] for node in upgraded] == [f"shoal {SHOAL_VERSION}"] * 6
    with Redis(port=proxy_port, **LOGIN) as client:
        wait_until(lambda: client.pipeline().delete("a").delete("b").execute(), not_yet=RedisError)
    assert_kept(proxy_port, acknowledged)
    wait_until(lambda: buses(ctl) == ["protected"] * 6, "the bus is protected")
    ctl("verify")
    ctl("stop")
    ctl("start")
    assert buses(ctl) == ["protected"] * 6
    assert_kept(proxy_port, acknowledged)
