"""Clusters in which each node has a proxy port of its own, so that a test can choose the node."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import hiredis
import pytest

from gossip.slots import key_slot
from shoal import testing
from waiting import wait_until
from wire import Wire

CONFIG = {
    "cluster-databases": 4,
    "cluster-unsharded-databases": "yes",
    "cluster-node-timeout": 15_000,
    "cluster-manual-failover-timeout": 60_000,
    "cluster-proxy-timeout": 50_000,
    "min-replicas-acknowledge-timeout": 60_000,
}
APART = ("--rename-command", '_MULTI ""')
"""Nodes cannot reserve, so requests run as they do in a cluster with Redis or Valkey."""
PATIENCE = ("--loadmodule", str(Path(__file__).with_name("patience.py")))


class Connection(Wire):
    """`ask` decodes the reply, and gives an error as its text after a minus sign; `raw` gives the bytes."""

    def raw(self, *args: Any) -> bytes:
        self.post(args)
        return self.receive()

    def post(self, *requests: Any) -> None:
        self.socket.sendall(b"".join(hiredis.pack_command(tuple(request)) for request in requests))

    def next(self) -> Any:
        reader = hiredis.Reader(replyError=lambda text: "-" + text)
        reader.feed(self.receive())
        reply = reader.gets()
        return list(reply) if isinstance(reply, list) else reply

    def ask(self, *args: Any) -> Any:
        self.post(args)
        return self.next()

    def pipeline(self, *requests: Any) -> list[Any]:
        self.post(*requests)
        return [self.next() for _ in requests]

    def info(self, section: str) -> dict[str, str]:
        lines = self.ask("INFO", section).decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)


class Cluster:
    """Nodes 0, 1 and 2 begin as the primaries of the tags {b}, {c} and {a}. Node 3 is a replica of node 1."""

    def __init__(self, setup: testing.Cluster, proxy_ports: list[int]) -> None:
        self.nodes, self.settle, self.proxy_ports = setup.nodes, setup.settle, proxy_ports
        self.connections: list[Connection] = []
        self.admins = [self.direct(number) for number in range(4)]
        self.ids = [admin.ask("CLUSTER", "MYID") for admin in self.admins]

    def direct(self, number: int) -> Connection:
        return self._connect(self.nodes[number].port, number)

    def connect(self, number: int, *setup: Any) -> Connection:
        """To a node's proxy port."""
        connection = wait_until(
            lambda: self._connect(self.proxy_ports[number], number), not_yet=ConnectionRefusedError
        )
        assert not [reply for reply in connection.pipeline(*setup) if isinstance(reply, str)]
        return connection

    def _connect(self, port: int, number: int) -> Connection:
        self.connections.append(Connection(port, self.nodes[number].directory / "node.log"))
        return self.connections[-1]

    def move(self, key: bytes, source: int, target: int) -> None:
        """Moves a key's slot atomically."""
        slot = key_slot(key)
        request = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", self.ids[target])
        wait_until(lambda: self.admins[source].ask(*request) == b"OK", "the move begins")
        redirect = f"-MOVED {slot} 127.0.0.1:{self.nodes[target].port}"
        for admin in self.admins[:target] + self.admins[target + 1 :]:
            wait_until(lambda admin=admin: admin.ask("TYPE", key) == redirect, "the slot has moved")
        ends = self.admins[source], self.admins[target]
        wait_until(
            lambda: all(admin.info("stats")["slot_migrations_ongoing"] == "0" for admin in ends),
            "the slot may move again",
        )

    def has_leftovers(self) -> bool:
        """Whether any node has a client on its proxy port, or one that is blocked."""
        return any(
            admin.ask("CLIENT", "LIST", "LADDR", f"127.0.0.1:{port}")
            or admin.info("clients")["blocked_clients"] != "0"
            for admin, port in zip(self.admins, self.proxy_ports, strict=True)
        )

    def close_connections(self, first: int = 0) -> None:
        while len(self.connections) > first:
            self.connections.pop().socket.close()

    def assert_no_internal_error(self) -> None:
        for node in self.nodes:
            assert "Traceback" not in (node.directory / "node.log").read_text()


@contextmanager
def running(free_port: Callable[[], int], *options: str) -> Iterator[Cluster]:
    """`options` are pairs such as "--worker-threads", "3"."""
    config = CONFIG | dict(zip(options[::2], options[1::2], strict=True))
    ports = [free_port() for _ in range(4)]
    own = [{"cluster-proxy-port": port} for port in ports]
    with testing.Cluster(shards=3, replicas=0, config=config, node_config=own[:3]) as setup:
        setup.join(setup.start_node(config=own[3]), replica_of=setup.nodes[1])
        cluster = Cluster(setup, ports)
        yield cluster
        cluster.close_connections()
        cluster.assert_no_internal_error()


@pytest.fixture
def start_cluster(free_port: Callable[[], int]) -> Iterator[Callable[..., Cluster]]:
    """For tests that change their cluster."""
    with ExitStack() as stack:
        yield lambda *options: stack.enter_context(running(free_port, *options))


@pytest.fixture
def start_single(ready_node: Callable[..., Any]) -> Iterator[Callable[..., Callable[[], Connection]]]:
    """Starts a node on its own, with the given options, and gives a function that connects to it."""
    connections: list[Connection] = []

    def connect(node: Any) -> Connection:
        connections.append(Connection(node.port, node.log))
        return connections[-1]

    yield lambda *options: partial(connect, ready_node(*options))
    for each in connections:
        each.socket.close()


@pytest.fixture(scope="module")
def shared_cluster(free_port: Callable[[], int]) -> Iterator[Cluster]:
    with running(free_port) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Iterator[Cluster]:
    """An empty cluster, in which the test may move the slot of {c}, but nothing else."""
    yield shared_cluster
    shared_cluster.close_connections(len(shared_cluster.admins))
    wait_until(lambda: not shared_cluster.has_leftovers(), "the test's clients are gone")
    for admin in shared_cluster.admins[:3]:
        assert admin.ask("FLUSHALL") == b"OK"
    for number in (0, 2):
        if shared_cluster.admins[number].ask("TYPE", "c") == b"none":
            shared_cluster.move(b"c", number, 1)
    assert shared_cluster.admins[1].ask("WAIT", 1, 0) == 1
    shared_cluster.assert_no_internal_error()


@pytest.fixture(params=[0, 1, 3], ids=["another primary", "the owner", "its replica"])
def at(request: pytest.FixtureRequest) -> int:
    """The node that a client connects to, as seen from the tag {c}."""
    return request.param
