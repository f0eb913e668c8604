"""Three shards in the default mode, with a proxy port for each node."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from shoal import testing
from shoal.testing import Server
from waiting import wait_until

from .conftest import Connection


def stat(node: Server, name: str) -> int:
    return int(field(node, name))


def field(node: Server, name: str) -> str:
    lines = (node.call("INFO") + node.call("CLUSTER", "INFO")).decode().splitlines()
    return next((line.partition(":")[2] for line in lines if line.startswith(f"{name}:")), "")


class DurableCluster:
    """The keys b, c and a begin at the nodes 0, 1 and 2."""

    def __init__(self, setup: testing.Cluster, proxy_ports: list[int]) -> None:
        self.setup, self.nodes = setup, setup.nodes
        self.proxy_ports = dict(zip(self.nodes, proxy_ports, strict=True))
        self.connections: list[Connection] = []

    def connect(self, node: Server) -> Connection:
        """To its proxy port."""
        port, log = self.proxy_ports[node], node.directory / "node.log"
        self.connections.append(wait_until(lambda: Connection(port, log), not_yet=ConnectionRefusedError))
        return self.connections[-1]

    def direct(self, node: Server) -> Connection:
        self.connections.append(Connection(node.port, node.directory / "node.log"))
        return self.connections[-1]

    def wait_until_in_sync(self, *nodes: Server) -> None:
        for node in nodes or self.nodes:
            wait_until(lambda node=node: field(node, "shard_is_in_sync") == "1", f"{node} is in sync")

    def wait_until_forgotten(self) -> None:
        """No node has a prepared part or a mark."""
        for node in self.setup.nodes:
            for name in ("prepared_transactions", "remembered_transactions"):
                wait_until(lambda node=node, name=name: not stat(node, name), f"{node} has no {name}")


@contextmanager
def durable(free_port: Callable[[], int], **directives: object) -> Iterator[DurableCluster]:
    config = {name.replace("_", "-"): value for name, value in directives.items()}
    ports = [free_port() for _ in range(6)]
    own = [{"cluster-proxy-port": port} for port in ports]
    with testing.Cluster(shards=3, replicas=1, voters=True, config=config, node_config=own) as setup:
        cluster = DurableCluster(setup, ports)
        cluster.wait_until_in_sync()
        try:
            yield cluster
        finally:
            for each in cluster.connections:
                each.socket.close()
        assert not [node for node in setup.nodes if "Traceback" in node.log]
