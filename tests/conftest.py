"""Fixtures shared by all tests. `tests` is not a package: helpers reach a test as fixtures, but for the one
that waits for a condition (tests/support/waiting.py).
"""

import gc
import itertools
import os
import random
import signal
import socket
import subprocess
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from internal_errors import InternalErrorCheck
from node.base.modes import CACHE_VARIABLE
from programs import PRIVATE_NETWORK, lacked, program, skipped_for
from shoal.testing.forks import HASH_SEEDS, Fork, node_servers
from waiting import TIMEOUT_S, wait_until

pytest_plugins = ["suite.scheduling", "suite.suites"]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The longest tests begin, and the shortest fill the end."""
    items.sort(
        key=lambda item: item.nodeid.startswith("tests/node/") - item.nodeid.startswith("tests/whole/")
    )


# --- programs of others, and free ports ---


def pytest_configure() -> None:
    """Background jobs ignore SIGINT, nohup ignores SIGHUP, and the tests of both would inherit that."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)


def pytest_sessionstart(session: pytest.Session) -> None:
    session.config.pluginmanager.register(InternalErrorCheck())
    os.environ.pop(CACHE_VARIABLE, None)
    os.environ.setdefault(HASH_SEEDS, "2")  # so that tests notice what depends on the order of a Python set


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """New nodes have the default mode, as a user's do, unless the test is marked `cache_mode`.

    A fixture that several tests share gets the mode of the first, so they all need the same mark.
    """
    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("cache_mode"):
            patch.setenv(CACHE_VARIABLE, "yes")
        return (yield)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Tests marked with `needs` are skipped where a program is not installed."""
    for mark in item.iter_markers("needs"):
        for name in mark.args:
            program(name)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if os.environ.get("SHOAL_REQUIRE_PROGRAMS") and (reason := lacked(report)):
        report.outcome, report.longrepr = "failed", reason
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for line in skipped_for(terminalreporter.stats.get("skipped", [])):
        terminalreporter.write_line(line)


# `make test` runs several processes side by side (pytest-xdist); each has ports of its own. Those of the bus,
# 10,000 above, belong to nobody else either.
_WORKERS = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
_WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_ALL = range(12_004, 20_000, 4)  # shoal.testing and `backup --test-restore` take ports from 20,000 to 22,000
_OWN = _ALL[_WORKER * len(_ALL) // _WORKERS : (_WORKER + 1) * len(_ALL) // _WORKERS]
_PORTS = itertools.cycle(_OWN[: len(_OWN) - min(10, len(_OWN) // 4)])  # a cluster at the last one needs room


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes(specs: Sequence[Any]) -> None:
    """Seeds the hash of strings, which orders sets and the engine's tables, so that a seeded test repeats.
    The processes that tests start keep their random hashes.
    """
    if "PYTHONHASHSEED" not in os.environ:
        os.environ["PYTHONHASHSEED"] = os.environ.get("SHOAL_SEED", "1")
        for spec in specs:
            spec.env["PYTHONHASHSEED"] = "random"  # set once the worker runs


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable(report: Any) -> Generator[None, dict[str, Any], dict[str, Any]]:
    """What a process sends of a test that passed leaves out the names and marks of all that the test belongs
    to. That is half of the message, and nobody asks for it.
    """
    data = yield
    if isinstance(report, pytest.TestReport) and report.passed:
        data["keywords"] = {}
    return data


gc.set_threshold(100_000, 50, 100)  # while tests are collected nearly nothing becomes garbage


def pytest_collection_finish() -> None:
    """What was collected stays to the end, so the garbage collector need not look at it again and again. Nor
    need it look several times while a test makes a node, which is some ten thousand objects.
    """
    gc.freeze()
    gc.set_threshold(20_000, 10, 10)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@pytest.fixture(scope="session")
def free_port() -> Callable[[], int]:
    """Ports of 127.0.0.1 that are free now, as are the next three and their bus ports (+ 10000)."""
    for _ in range(random.Random(os.getpid()).randrange(len(_ALL))):  # two test runs at once start apart
        next(_PORTS)

    def find() -> int:
        offsets = [bus + nth for bus in (0, 10_000) for nth in range(_ALL.step)]
        return next(port for port in _PORTS if all(_is_free(port + offset) for offset in offsets))

    return find


@pytest.fixture(scope="session")
def free_run(free_port: Callable[[], int]) -> Callable[[int], int]:
    """The first of so many free ports in a row."""

    def find(count: int) -> int:
        from ctl.local.execute.ports import taken  # most tests need nothing of ctl

        return next(port for port in iter(free_port, None) if not taken("127.0.0.1", port, count))

    return find


@dataclass(frozen=True)
class RunningServer:
    """A server of the test's own, redis-server or valkey-server: kill it, read its directory."""

    host: str
    port: int
    directory: Path
    process: subprocess.Popen[bytes]

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def log(self) -> str:
        return (self.directory / "server.log").read_text()


@pytest.fixture(scope="session")
def redis_server_path() -> str:
    """Path of redis-server; the test is skipped where there is none."""
    return program("redis-server")


@pytest.fixture
def start_peer(free_port: Callable[[], int], tmp_path: Path) -> Iterator[Callable[..., RunningServer]]:
    """Starts a server of others, such as "redis-server" or "valkey-9/valkey-server", with the given arguments
    on a free port, or in the place of one that has ended, and waits until it accepts connections.
    """
    started: list[RunningServer] = []

    def start(name: str, *arguments: str, instead_of: RunningServer | None = None) -> RunningServer:
        port = instead_of.port if instead_of else free_port()
        directory = instead_of.directory if instead_of else tmp_path / f"{Path(name).name}-{port}"
        directory.mkdir(exist_ok=instead_of is not None)
        command = [program(name), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory)]
        with (directory / "server.log").open("ab") as log:
            process = subprocess.Popen([*command, "--save", "", *arguments], stdout=log, stderr=log)
        server = RunningServer("127.0.0.1", port, directory, process)
        started.append(server)
        _wait_accepting(server)
        return server

    yield start
    for server in started:
        server.process.kill()
        server.process.wait()


@pytest.fixture
def start_redis(
    redis_server_path: str, start_peer: Callable[..., RunningServer]
) -> Callable[..., RunningServer]:
    """The same with the redis-server that the machine has."""
    return partial(start_peer, "redis-server")


def _fork_servers() -> Iterator[socket.socket]:
    """They take turns. This is no generator, since threads may share it."""

    def server(turn: int) -> socket.socket:
        servers = node_servers()
        return servers[turn % len(servers)]

    return map(server, itertools.count())


@pytest.fixture(scope="session")
def fork_node() -> Callable[..., Fork]:
    """Runs what `python -m node` does with these arguments, in a fork that needs no imports."""
    servers = _fork_servers()

    def fork(arguments: Sequence[str], *, output: int, directory: Path) -> Fork:
        return Fork(next(servers), arguments, [output, output], str(directory))

    return fork


@pytest.fixture(scope="module")
def ctl_forks() -> Iterator[None]:
    """Nodes of ours that ctl starts in this process are forks, too."""
    from ctl.local.execute import cluster as local
    from shoal.testing.supervisor.launching import launch

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local, "fork_own", partial(launch, _fork_servers()))
        yield


def _wait_accepting(server: RunningServer) -> None:
    def connected() -> socket.socket:
        assert server.process.poll() is None, server.log
        return socket.create_connection((server.host, server.port), timeout=1)

    wait_until(connected, f"{server.directory.name} answers", not_yet=OSError).close()


# --- a clock that jumps ---


@pytest.fixture
def autojump_clock(monkeypatch: pytest.MonkeyPatch) -> trio.testing.MockClock:
    """Like pytest-trio's, but it stands still while a thread works. Trio takes a task that waits for a thread
    for idle, so the time of the test would depend on how soon the system runs that thread.
    """
    clock = trio.testing.MockClock(autojump_threshold=0)
    run_sync, working = trio.to_thread.run_sync, 0

    async def run_in_no_time(*arguments: Any, **options: Any) -> Any:
        nonlocal working
        working += 1
        clock.autojump_threshold = TIMEOUT_S
        try:
            return await run_sync(*arguments, **options)
        finally:
            working -= 1
            clock.autojump_threshold = TIMEOUT_S if working else 0

    monkeypatch.setattr(trio.to_thread, "run_sync", run_in_no_time)
    return clock


# --- a network of its own ---


@pytest.fixture
def private_network() -> list[str]:
    """What to put before a command that is to run in a network, with nothing in it yet but `lo`, and end with
    all that it has started. The test is skipped where none can be made.
    """
    for name in ("unshare", "ip", "redis-cli"):
        program(name)
    if subprocess.run([*PRIVATE_NETWORK, "true"], capture_output=True, check=False).returncode:
        pytest.skip("no network namespace may be made here")
    return list(PRIVATE_NETWORK)


# --- certificates ---


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with ca.crt, and NAME.crt and NAME.key of: node (for 127.0.0.1 and node.example),
    client, other (for other.example), expired, and foreign, whose authority is another one.
    """
    import trustme  # takes a tenth of a second, which other tests need not pay

    directory = tmp_path_factory.mktemp("certificates")
    authority = trustme.CA()
    authority.cert_pem.write_to_path(directory / "ca.crt")
    long_ago = datetime(2020, 1, 1, tzinfo=UTC)
    for name, issued in (
        ("node", authority.issue_cert("127.0.0.1", "node.example")),
        ("client", authority.issue_cert("client.example", common_name="client")),
        ("other", authority.issue_cert("other.example")),
        ("expired", authority.issue_cert("127.0.0.1", not_after=long_ago)),
        ("foreign", trustme.CA().issue_cert("127.0.0.1", "foreign.example")),
    ):
        issued.private_key_pem.write_to_path(directory / f"{name}.key")
        issued.cert_chain_pems[0].write_to_path(directory / f"{name}.crt")
    return directory


@pytest.fixture(scope="session")
def tls_arguments(certificates: Path) -> list[str]:
    """For a node, ours or a redis-server, that has TLS; the ports come beside them."""
    return [
        *("--tls-cert-file", str(certificates / "node.crt")),
        *("--tls-key-file", str(certificates / "node.key")),
        *("--tls-ca-cert-file", str(certificates / "ca.crt")),
    ]
