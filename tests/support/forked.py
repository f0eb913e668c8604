"""Nodes for tests, each a fork of a process that has imported what they run.

    node = fork_node(["--port", "10000"], output=log.fileno(), directory=tmp_path)
    node.terminate()
    assert node.wait(60) == 0

Imports are most of what a start costs, and a test run starts hundreds of nodes. A fork runs what
`python -m node` does, from the same arguments on. How that command itself starts and fails is for tests that
run it.

What ctl starts, where a test runs ctl in its own process, may be such forks too (`starts_of_ctl`).

Strings have other hashes in each Python, so what depends on the order of a set differs between two nodes. For
that there are two processes to fork from, who take turns. All processes of a test run (pytest-xdist) share
them.
"""

from __future__ import annotations

import functools
import gc
import itertools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from typing import Any

COUNT = 2
WARM_UP = 10
"""Python adapts code to what it works with when it has run some times, and forks need not do so again."""
LATE = (
    "encodings.ascii",
    "encodings.idna",
    "node.app.run_sentinel",
    "node.sentinel.service",
    "node.slot_migration.service",
)
"""What nodes import when they need it: each fork would do so for itself."""
ROOT = Path(__file__).parents[2]
NODE_PYTHON = "SHOAL_NODE_PYTHON"
"""This variable may name another Python for the nodes, such as one with a sanitizer."""


class ForkedNode:
    """What tests use of subprocess.Popen."""

    def __init__(self, pid: int, end: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._end = end

    def poll(self) -> int | None:
        return self._look(0)

    def wait(self, timeout: float | None = None) -> int:
        status = self._look(timeout)
        if status is None:
            raise subprocess.TimeoutExpired(f"node {self.pid}", timeout or 0)
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # its parent has reaped it, and not reported that yet
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _look(self, timeout_s: float | None) -> int | None:
        if self.returncode is None and select.select([self._end], [], [], timeout_s)[0]:
            self.returncode = int(os.read(self._end, 100))
            os.close(self._end)
        return self.returncode


class Parents:
    """The processes to fork from, started when a node is wanted first. They end when all of the test run have
    closed this.
    """

    def __init__(self) -> None:
        self._links: list[socket.socket] = []
        self._started: list[subprocess.Popen[bytes]] = []
        self._turns = itertools.cycle(range(COUNT))

    def fork(self, arguments: Sequence[str], *, output: int, directory: Path) -> ForkedNode:
        """Starts a node in `directory`; `output` is the file for what it prints."""
        if not self._links:
            self._links = [self._connect(number) for number in range(COUNT)]
        orders = self._links[next(self._turns)]
        ours, theirs = os.pipe()
        order = {"arguments": arguments, "directory": str(directory), "environment": dict(os.environ)}
        socket.send_fds(orders, [json.dumps(order).encode()], [output, theirs])
        os.close(theirs)
        return ForkedNode(int(orders.recv(100)), ours)

    def close(self) -> None:
        for orders in self._links:
            orders.close()
        for process in self._started:
            process.wait()

    def _connect(self, number: int) -> socket.socket:
        """To a parent, which is started here if nobody else of the test run has done so."""
        run = os.environ.get("PYTEST_XDIST_TESTRUNUID", os.getpid())
        name = f"\0forks-{run}-{number}"  # of no file: it is free again when the parent has ended
        while True:
            with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
                try:
                    listener.bind(name)
                except OSError:  # taken: it runs
                    pass
                else:
                    listener.listen()
                    self._started.append(_start_parent(listener))
            orders = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            with suppress(ConnectionError):  # it does not listen yet, or ends since all others have gone
                orders.connect(name)
                if orders.recv(1):
                    return orders
            orders.close()
            assert not any(process.poll() for process in self._started), "it has failed"
            time.sleep(0.01)


@functools.cache  # so that `running` is one list for a whole run
def starts_of_ctl(fork: Callable[..., ForkedNode]) -> dict[str, Callable[..., Any]]:
    """What to put into ctl.execute.local.cluster, by name, so that it starts nodes of ours by `fork`."""
    from ctl.execute.local import processes
    from ctl.execute.local.forerunner import OWN_SERVER
    from node.base.platform import birth_of

    running: list[ForkedNode] = []

    def spawn(command: Sequence[str], log: Path) -> processes.Process:
        if tuple(command[: len(OWN_SERVER)]) != OWN_SERVER:
            return processes.spawn(command, log)
        running[:] = [node for node in running if node.poll() is None]
        with log.open("ab") as output:
            node = fork(command[len(OWN_SERVER) :], output=output.fileno(), directory=Path.cwd())
        running.append(node)
        return processes.Process(node.pid, birth_of(node.pid) or "")

    @contextmanager
    def spawn_forks(_: None, nodes: Sequence[Sequence[str]], log: Path) -> Iterator[list[processes.Process]]:
        yield [spawn([*OWN_SERVER, *args], Path(args[0]).with_name(log.name)) for args in nodes]

    return {"spawn": spawn, "spawn_forks": spawn_forks, "begun": lambda: None}


def _start_parent(listener: socket.socket) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [os.environ.get(NODE_PYTHON, sys.executable), __file__, str(listener.fileno())],
        stdin=subprocess.DEVNULL,
        pass_fds=[listener.fileno()],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )


# --- the process that forks ---


def serve(listener: socket.socket) -> int:
    """Returns in each node, with its exit status."""
    import trio

    from node.app.node import Node
    from node.app.start import start
    from node.commands import load_for_sentinels
    from node.config.config import Config

    load_for_sentinels()
    for module in LATE:
        import_module(module)
    for _ in range(WARM_UP):
        Node(Config())
        trio.run(trio.sleep, 0)
    gc.collect()
    gc.freeze()
    ends: dict[int, int] = {}

    def report_ended(*_: object) -> None:
        while ends:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:  # this call interrupts another, which has the last one in hand
                return
            if pid == 0:
                return
            with open(ends.pop(pid), "wb") as end:
                end.write(b"%d" % os.waitstatus_to_exitcode(status))

    signal.signal(signal.SIGCHLD, report_ended)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    links: list[socket.socket] = []
    while True:
        ready = select.select([listener, *links], [], [])[0][0]
        if ready is listener:
            links.append(listener.accept()[0])
            links[-1].send(b"!")
            continue
        text, files, _, _ = socket.recv_fds(ready, 1 << 20, 2)
        if not text:
            links.remove(ready)
            ready.close()
            if not links:
                os._exit(0)
            continue
        order, (output, end) = json.loads(text), files
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        pid = os.fork()
        if pid == 0:
            for other in (listener.detach(), *(link.detach() for link in links), end, *ends.values()):
                os.close(other)
            _become(order["directory"], order["environment"], output)
            return start(order["arguments"])
        ends[pid] = end
        os.close(output)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        ready.send(b"%d" % pid)


def _become(directory: str, environment: Mapping[str, str], output: int) -> None:
    """Undoes what is the parent's alone."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    for standard in (1, 2):
        os.dup2(output, standard)
    os.close(output)


if __name__ == "__main__":
    from node.base.ending import run_to_the_end

    run_to_the_end(lambda: sys.exit(serve(socket.socket(fileno=int(sys.argv[1])))))
