"""Shoal and its peers (lineup.py), running at the same time, and the CPU that each takes for the same work.

The speed of a shared machine changes from one tenth of a second to the next. So work is cut into short steps,
and each server takes a step before any takes the next: what slows one down slows all.
"""

import contextlib
import os
import socket
import statistics
import tempfile
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import hiredis
from bench import Measured, Server, encode
from lineup import lineup, peers


class RefusedError(Exception):
    """A request was answered with an error."""


class Client:
    def __init__(self, server: Measured, connected: socket.socket | None = None) -> None:
        self.server = server
        self._socket = connected or socket.create_connection(("127.0.0.1", server.port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def close(self) -> None:
        self._socket.close()

    def send(self, requests: bytes) -> None:
        self._socket.sendall(requests)

    def reply(self) -> Any:
        """The next one that is not a push."""
        while (reply := self._reader.gets()) is False or isinstance(reply, hiredis.PushNotification):
            if reply is False:
                self._reader.feed(self._socket.recv(1 << 20))
        return reply

    def ask(self, *words: str | bytes) -> Any:
        self.send(encode([word.encode() if isinstance(word, str) else word for word in words]))
        return self.reply()

    def run(self, requests: Sequence[bytes], depth: int, replies: int = 1) -> None:
        """Sends them in pipelines, and waits for the `replies` to each. Raises RefusedError."""
        for at in range(0, len(requests), depth):
            part = requests[at : at + depth]
            self.send(b"".join(part))
            for reply in [self.reply() for _ in range(len(part) * replies)]:
                if isinstance(reply, hiredis.ReplyError):
                    raise RefusedError(f"{self.server.name}: {reply}")


@contextlib.contextmanager
def pinned(cpu: str | None) -> Iterator[None]:
    """Keeps this process off the servers' core, if they have one."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores if cpu is None else cores - {int(cpu)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


@contextlib.contextmanager
def running(cpu: str | None, *options: str) -> Iterator[list[Server]]:
    """Shoal, then the peers. With `cpu` they are pinned to that core, and this process to the others."""
    with pinned(cpu), contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-"))
        servers = []
        for name, command in lineup().items():
            servers.append(Server(name, command, directory, cpu, *options))
            stack.callback(servers[-1].stop)
        yield servers


def in_turns[Step](
    servers: Sequence[Measured], steps: Sequence[Step], take: Callable[[int, Step], object]
) -> list[float]:
    """Seconds of CPU that each server needs for all steps; `take` has the one with a number take a step."""
    before_s = [server.cpu_s() for server in servers]
    for done, step in enumerate(steps):
        for place in range(len(servers)):
            take((done + place) % len(servers), step)  # each is as often the first
    return [server.cpu_s() - was_s for server, was_s in zip(servers, before_s, strict=True)]


def against_quicker(rounds: Sequence[Sequence[float]]) -> tuple[float, float, float]:
    """Of rounds with Shoal's figure and the peers': the medians of Shoal's, of the quicker peer's, and of
    their ratios.
    """
    ours, *others = zip(*rounds, strict=True)
    theirs = min(others, key=statistics.median)
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    return statistics.median(ours), statistics.median(theirs), statistics.median(ratios)


def peers_named() -> str:
    names = list(peers())
    return f"the quicker of {' and '.join(names)}" if len(names) > 1 else names[0]
