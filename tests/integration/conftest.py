"""Single nodes that are started with command line arguments. Clusters come from `shoal.testing`."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner

from connections import RawClient
from ctl.cli import cli
from programs import server_program
from sanitized import Sanitized
from shoal.testing import Cluster
from shoal.testing.forks import Fork
from shoal.testing.options import Config
from slot_moves import Node
from waiting import wait_until

DEADLINE_S = 60.0  # a machine may be shared by many
ROOT = Path(__file__).parents[2]


@dataclass
class NodeProcess:
    """A node that was started; `log` is the file of its standard output and error."""

    port: int
    directory: Path
    log: Path
    process: subprocess.Popen[bytes] | Fork
    clients: list[RawClient]
    host = "127.0.0.1"

    def connect(self, address: str | None = None) -> RawClient:
        client = RawClient(address or ("127.0.0.1", self.port))
        self.clients.append(client)
        return client

    def connect_when_up(self) -> RawClient:
        """For nodes whose log does not tell that they are ready."""

        def connected() -> RawClient:
            assert self.process.poll() is None, f"the node has ended:\n{self.logged()}"
            return self.connect()

        return wait_until(connected, "the node answers", not_yet=ConnectionRefusedError)

    def logged(self) -> str:
        return self.log.read_text()

    def wait_for_log(self, text: str) -> str:
        """The log, once `text` is in it."""
        wait_until(lambda: text in self.logged(), f"{text!r} is logged in {self.log}")
        return self.logged()

    def exit_status(self) -> int:
        return self.process.wait(DEADLINE_S)


class Starter:
    """Starts nodes, each in a directory of its own below `directory`.

    With `fork` a start takes a tenth of the time; without it the command is run.
    """

    def __init__(
        self, free_port: Callable[[], int], directory: Path, fork: Callable[..., Fork] | None
    ) -> None:
        self._free_port = free_port
        self._directory = directory
        self._fork = fork
        self._started: list[NodeProcess] = []

    def start(self, *arguments: str, port: int | None = None, limit: int | None = None) -> NodeProcess:
        """Starts a node with these arguments before the usual options, and does not wait for it.

        `limit` is a soft and hard limit on open files, for the command.
        """
        port = self._free_port() if port is None else port
        directory = self._directory / f"node-{port}-{len(self._started)}"
        directory.mkdir()
        args = [*arguments]
        for option, value in (("--port", str(port)), ("--dir", str(directory)), ("--bind", "127.0.0.1")):
            if option not in arguments:
                args += [option, value]
        log = directory / "output.log"
        with log.open("wb") as output:
            if self._fork is not None:
                process = self._fork(args, output=output.fileno(), directory=directory)
            else:
                process = self._run(args, output.fileno(), directory, limit)
        node = NodeProcess(port, directory, log, process, [])
        self._started.append(node)
        return node

    @staticmethod
    def _run(args: Sequence[str], output: int, directory: Path, limit: int | None) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "node", *args]
        if limit is not None:
            command = ["sh", "-c", f'ulimit -n {limit}; exec "$@"', "sh", *command]
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        return subprocess.Popen(command, stdout=output, stderr=output, env=environment, cwd=directory)

    def start_ready(self, *arguments: str, **options: int) -> NodeProcess:
        """The same, and waits until the node is ready to accept connections."""
        node = self.start(*arguments, **options)

        def is_ready() -> bool:
            assert node.process.poll() is None, f"the node did not start:\n{node.logged()}"
            return "Ready to accept connections" in node.logged()

        wait_until(is_ready, "the node is ready")
        return node

    def stop(self) -> None:
        for node in self._started:
            for client in node.clients:
                client.close()
            node.process.kill()
            node.process.wait()


@pytest.fixture
def starter(
    free_port: Callable[[], int], tmp_path: Path, fork_node: Callable[..., Fork]
) -> Iterator[Starter]:
    starter = Starter(free_port, tmp_path, fork_node)
    yield starter
    starter.stop()


@pytest.fixture
def command_starter(free_port: Callable[[], int], tmp_path: Path) -> Iterator[Starter]:
    """Runs `python -m node` itself, which takes its environment from the test."""
    starter = Starter(free_port, tmp_path, None)
    yield starter
    starter.stop()


@pytest.fixture
def copy_starter(free_port: Callable[[], int], tmp_path: Path) -> Iterator[Starter]:
    """Runs nodes from links to the server's files in `tmp_path / "installed"`, which a test may replace."""
    shutil.copytree(ROOT / "node", tmp_path / "installed/node", copy_function=os.symlink)
    environment = {**os.environ, "PYTHONPATH": f"{tmp_path / 'installed'}:{ROOT}"}

    def run(args: Sequence[str], *, output: int, directory: Path) -> Any:
        command = [sys.executable, "-m", "node", *args]
        return subprocess.Popen(command, stdout=output, stderr=output, env=environment, cwd=directory)

    starter = Starter(free_port, tmp_path, run)
    yield starter
    starter.stop()


@pytest.fixture
def start_node(starter: Starter) -> Callable[..., NodeProcess]:
    return starter.start


@pytest.fixture
def ready_node(starter: Starter) -> Callable[..., NodeProcess]:
    return starter.start_ready


@pytest.fixture
def new_cluster() -> Iterator[Callable[..., Cluster]]:
    """Starts a `Cluster` for this test. By default it has no replicas, and the server's own node timeout."""
    with ExitStack() as running:

        def start(shards: int, config: Config | None = None, *, replicas: int = 0, **options: Any) -> Cluster:
            config = {"cluster-node-timeout": [], **(config or {})}
            return running.enter_context(Cluster(shards=shards, replicas=replicas, config=config, **options))

        yield start


@pytest.fixture
def cluster_node(new_cluster: Callable[..., Cluster]) -> Callable[..., Node]:
    """Starts an unjoined node for the functions of `slot_moves`: Shoal, or the peer that `server` names."""
    cluster = new_cluster(0, {"cluster-node-timeout": 5000}, joined=False)

    def start(config: Config | None = None, *, server: str = "shoal") -> Node:
        node = cluster.start_node(config=config, server=server_program(server))
        return Node(
            cluster, node, redis.Redis(port=node.port, protocol=2, decode_responses=True, socket_timeout=60)
        )

    return start


@pytest.fixture(scope="module")
def module_starter(
    free_port: Callable[[], int],
    tmp_path_factory: pytest.TempPathFactory,
    fork_node: Callable[..., Fork],
) -> Iterator[Starter]:
    """For nodes that a module's tests share."""
    starter = Starter(free_port, tmp_path_factory.mktemp("shared"), fork_node)
    yield starter
    starter.stop()


@pytest.fixture(scope="module")
def sanitized_starter(
    free_port: Callable[[], int], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Starter]:
    """For nodes under ThreadSanitizer; a module fails in the end when that has something to say."""
    directory = tmp_path_factory.mktemp("sanitized")
    sanitized = Sanitized(directory, "thread", allocator="pages")
    starter = Starter(free_port, directory, sanitized.start_node)
    yield starter
    starter.stop()
    assert sanitized.reports() == ""


@pytest.fixture(scope="module")
def shared_node(module_starter: Starter) -> NodeProcess:
    """One node with default settings for a module's tests; they clean up behind themselves."""
    return module_starter.start_ready()


@pytest.fixture(scope="module")
def ctl(ctl_forks: None) -> Callable[..., str]:
    """Runs `ctl cluster …` in this process, and gives what it printed."""

    def run(*args: str, status: int = 0) -> str:
        result = CliRunner().invoke(cli, ["cluster", *args])
        assert result.exit_code == status, result.output
        return result.stdout

    return run


@pytest.fixture(scope="session")
def threaded() -> list[str]:
    return ["--worker-threads", "4"]


@pytest.fixture(
    scope="module",
    params=["main thread", "threads", pytest.param("sanitized threads", marks=pytest.mark.slow)],
)
def shared_tls_node(
    free_port: Callable[[], int], tls_arguments: list[str], request: pytest.FixtureRequest
) -> tuple[NodeProcess, int]:
    """One with a TLS port too, which comes with it."""
    sanitized = request.param.startswith("sanitized")
    starter = request.getfixturevalue("sanitized_starter" if sanitized else "module_starter")
    options = [] if request.param == "main thread" else request.getfixturevalue("threaded")
    tls_port = free_port()
    return starter.start_ready(*tls_arguments, "--tls-port", str(tls_port), *options), tls_port
