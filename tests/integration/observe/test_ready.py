"""GET /ready tells a load balancer whether the proxy port can serve clients."""

from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection

import pytest

from shoal.testing import Cluster
from waiting import wait_until


def status(port: int) -> int:
    with closing(HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        connection.request("GET", "/ready")
        return connection.getresponse().status


def test_a_node_is_not_ready_while_it_is_cut_off(free_port: Callable[[], int]) -> None:
    ports = [free_port() for _ in range(3)]
    own = [{"cluster-proxy-ready-port": port, "cluster-proxy-port": free_port()} for port in ports]
    with Cluster(shards=1, replicas=2, voters=True, node_config=own) as cluster:
        wait_until(lambda: list(map(status, ports)) == [200, 200, 200])
        cluster.partition(cluster.nodes[0])
        wait_until(lambda: list(map(status, ports)) == [503, 200, 200])
        cluster.heal()
        wait_until(lambda: list(map(status, ports)) == [200, 200, 200])


@pytest.mark.parametrize(("joined", "proxy"), [(False, True), (True, False)])
def test_it_needs_a_cluster_and_a_proxy_port(free_port: Callable[[], int], joined: bool, proxy: bool) -> None:
    port = free_port()
    with Cluster(shards=1, replicas=0, joined=joined, proxy=proxy, config={"cluster-proxy-ready-port": port}):
        assert status(port) == 503


@pytest.mark.slow
def test_nodes_that_share_the_proxy_port_answer_for_each_other(free_port: Callable[[], int]) -> None:
    port = free_port()
    shared = {"cluster-proxy-port": free_port(), "cluster-proxy-reuse-port": "yes"}
    with Cluster(shards=1, replicas=2, config=shared | {"cluster-proxy-ready-port": port}) as cluster:
        wait_until(lambda: status(port) == 200)
        cut_off = cluster.nodes[2]
        cluster.partition(cut_off)
        wait_until(lambda: b"cluster_state:fail" in cut_off.call("CLUSTER", "INFO"))
        assert {status(port) for _ in range(30)} == {200}
        for node in cluster.nodes[:2]:
            node.kill()
        wait_until(lambda: status(port) == 503)
