"""A cluster to import into, and servers of every kind to import from."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisError

from shoal.testing.forks import Fork
from waiting import wait_until


class Source(Redis):
    """A client of a server that belongs to the test."""

    def __init__(self, port: int, directory: Path) -> None:
        super().__init__(port=port)
        self.port = port
        self.directory = directory

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"


@pytest.fixture(scope="module")
def shared_target(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    shared_ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    return shared_ctl


@pytest.fixture
def target(shared_target: Any) -> Any:
    """A cluster of three primaries without keys and functions."""
    shared_target("call", "--node", "primaries", "FLUSHALL")
    shared_target("call", "--node", "primaries", "FUNCTION", "FLUSH")
    return shared_target


@pytest.fixture
def start(
    start_peer: Callable[..., Any],
    fork_node: Callable[..., Fork],
    free_port: Callable[[], int],
    tmp_path: Path,
) -> Iterator[Callable[..., Source]]:
    """Starts a server, one of ours as "shoal", with further arguments."""
    nodes: list[Fork] = []
    sources: list[Source] = []

    def run(name: str, *arguments: str) -> Source:
        arguments = ("--repl-diskless-sync-delay", "0", *arguments)
        if name == "shoal":
            port = free_port()
            directory = tmp_path / str(port)
            directory.mkdir()
            with (directory / "log").open("wb") as log:
                argv = ["--port", str(port), "--dir", str(directory), *arguments]
                nodes.append(fork_node(argv, output=log.fileno(), directory=directory))
        else:
            server = start_peer(name, *arguments)
            port, directory = server.port, server.directory
        source = Source(port, directory)
        sources.append(source)
        wait_until(source.ping, f"{name} answers", not_yet=RedisError)
        return source

    yield run
    for source in sources:
        source.close()
    for node in nodes:
        node.kill()
        node.wait(60)
