"""When accept fails, a server neither exits nor spins, and it accepts the connection once it can."""

import errno
import os
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from preloaded import preloaded
from seeded import slow_after
from waiting import wait_until

ROOT = Path(__file__).parents[3]
ERRORS = ["ENOBUFS", "ENOMEM", "EPROTO", "EPERM", "EHOSTUNREACH", "EACCES", "ENFILE"]
FAILURES_PER_S_MAX = 50
DEADLINE_S = 60

# Fails while the file $ACCEPT_FAULT exists, with the errno in it, and appends a byte to $ACCEPT_FAILURES each
# time. The connection stays in the queue, as it does when the kernel is short of memory. Failures come in
# pairs: after ENFILE a node tries again with its reserve descriptor, and turns the client away if that works.
FAILING_ACCEPT = """
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fault(void) {
    char number[16] = {0};
    int file = open(getenv("ACCEPT_FAULT"), O_RDONLY);
    if (file < 0) return 0;
    if (read(file, number, sizeof number - 1) < 0) abort();
    close(file);
    return atoi(number);
}

int accept4(int listener, void *address, void *size, int flags) {
    static int repeated;
    int error = repeated ? repeated : fault();
    if (!error) return (int)syscall(SYS_accept4, listener, address, size, flags);
    repeated = repeated ? 0 : error;
    int file = open(getenv("ACCEPT_FAILURES"), O_WRONLY | O_APPEND);
    if (write(file, ".", 1) < 0) abort();
    close(file);
    errno = error;
    return -1;
}

int accept(int listener, void *address, void *size) {
    return accept4(listener, address, size, 0);
}
"""

Address = tuple[str, int] | str


class Faulty:
    """Starts processes whose accept calls can be made to fail."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory = directory
        self._stack = stack
        self._fault, self._failures = directory / "fault", directory / "failures"
        self._library = preloaded(FAILING_ACCEPT, directory)

    def start(self, *arguments: str, ready: str) -> subprocess.Popen[bytes]:
        environment = {
            **os.environ,
            "PYTHONPATH": str(ROOT),
            "LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {self._library}",
            "ACCEPT_FAULT": str(self._fault),
            "ACCEPT_FAILURES": str(self._failures),
        }
        log = self.directory / f"{time.monotonic_ns()}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [sys.executable, *arguments],
                stdout=output,
                stderr=output,
                env=environment,
                cwd=self.directory,
            )
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        wait_until(lambda: ready in log.read_text() or process.poll() is not None, f"{log} says {ready!r}")
        assert process.poll() is None, log.read_text()
        return process

    @contextmanager
    def connected(self, process: subprocess.Popen[bytes], address: Address, error: str) -> Iterator[Any]:
        """A connection that `process` has failed to accept several times; by now it can accept again."""
        self._failures.write_bytes(b"")
        prepared = self._fault.with_suffix(".new")
        prepared.write_text(str(getattr(errno, error)))
        prepared.rename(self._fault)
        start_s = time.monotonic()
        with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as client:
            client.settimeout(DEADLINE_S)
            try:
                client.connect(address)
                wait_until(lambda: self._failure_count() >= 3 or process.poll() is not None, "accept fails")
            finally:
                self._fault.unlink()
            assert process.poll() is None
            assert self._failure_count() <= 4 + (time.monotonic() - start_s) * FAILURES_PER_S_MAX
            yield client

    def _failure_count(self) -> int:
        return self._failures.stat().st_size


@pytest.fixture(scope="module")
def faulty(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Faulty]:
    with ExitStack() as stack:
        yield Faulty(tmp_path_factory.mktemp("accept"), stack)


@pytest.fixture(scope="module")
def node(
    faulty: Faulty, free_port: Callable[[], int], tls_arguments: list[str]
) -> tuple[subprocess.Popen[bytes], dict[str, Address]]:
    """A node with every kind of listener, and their addresses."""
    ports = {name: free_port() for name in ("port", "tls-port", "metrics-port", "cluster-port")}
    path = str(faulty.directory / "s")
    process = faulty.start(
        *("-m", "node", "--bind", "127.0.0.1", "--unixsocket", path, "--cluster-enabled", "yes"),
        *(*tls_arguments, "--tls-auth-clients", "no"),
        *(argument for name, port in ports.items() for argument in (f"--{name}", str(port))),
        ready="Ready to accept connections",
    )
    return process, {"unixsocket": path, **{name: ("127.0.0.1", port) for name, port in ports.items()}}


def _answer(client: socket.socket, request: bytes) -> bytes:
    client.sendall(request)
    return client.recv(100)


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("listener", slow_after(1, ["port", "unixsocket"]))
def test_a_client_port(faulty: Faulty, node: Any, listener: str, error: str) -> None:
    process, addresses = node
    with faulty.connected(process, addresses[listener], error) as client:
        assert _answer(client, b"PING\r\n") == b"+PONG\r\n"


def test_the_tls_port(faulty: Faulty, node: Any, certificates: Path) -> None:
    process, addresses = node
    context = ssl.create_default_context(cafile=certificates / "ca.crt")
    with (
        faulty.connected(process, addresses["tls-port"], "ENOBUFS") as client,
        context.wrap_socket(client, server_hostname="127.0.0.1") as secured,
    ):
        assert _answer(secured, b"PING\r\n") == b"+PONG\r\n"


@pytest.mark.parametrize("error", ["ENOBUFS", "EPERM"])
def test_the_cluster_bus(faulty: Faulty, node: Any, error: str) -> None:
    process, addresses = node
    with faulty.connected(process, addresses["cluster-port"], error) as peer:
        assert _answer(peer, b"not a frame of the bus") == b""


@pytest.mark.parametrize("error", ["ENOBUFS", "EPERM", "EACCES"])
def test_the_metrics_port(faulty: Faulty, node: Any, error: str) -> None:
    process, addresses = node
    with faulty.connected(process, addresses["metrics-port"], error) as client:
        assert _answer(client, b"HEAD /metrics HTTP/1.1\r\n\r\n").startswith(b"HTTP/1.1 200 ")


@pytest.mark.slow
def test_a_sentinel(faulty: Faulty, free_port: Callable[[], int]) -> None:
    port = free_port()
    file = faulty.directory / "sentinel.conf"
    file.write_text(f"port {port}\nbind 127.0.0.1\n")
    process = faulty.start("-m", "node", str(file), "--sentinel", ready="Sentinel ID is")
    with faulty.connected(process, ("127.0.0.1", port), "ENOBUFS") as client:
        assert _answer(client, b"PING\r\n") == b"+PONG\r\n"


@pytest.mark.slow
def test_the_dashboard(faulty: Faulty, node: Any, free_port: Callable[[], int]) -> None:
    port, seed = free_port(), "{}:{}".format(*node[1]["port"])
    process = faulty.start(
        *(
            "-u",
            "-c",
            "from ctl.cli import cli; cli()",
            "cluster",
            "dashboard",
            "--addr",
            seed,
            "--port",
            str(port),
            "--no-browser",
        ),
        *("--interval", "3600"),
        ready=f"http://127.0.0.1:{port}/",
    )
    for error in ("EPERM", "EACCES"):
        with faulty.connected(process, ("127.0.0.1", port), error) as client:
            assert _answer(client, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").startswith(b"HTTP/1.1 ")
