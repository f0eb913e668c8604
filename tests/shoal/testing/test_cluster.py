"""`shoal.testing.Cluster`"""

from collections.abc import Callable, Iterator

import pytest
import redis

from shoal.testing import Cluster, Error, Node, Server
from waiting import wait_until

pytestmark = pytest.mark.costly

KEY = "user:1"


def ask(server: Server, *command: str | int) -> object:
    with redis.Redis.from_url(server.url, socket_timeout=60) as client:
        return client.execute_command(*command)


def write(cluster: Cluster) -> Server:
    """Returns the primary, once its replica has the key too."""
    primary = cluster.primary_of(KEY)
    with redis.Redis.from_url(primary.url, single_connection_client=True) as client:
        client.set(KEY, "Ada", ex=3600)
        assert client.wait(1, 60_000) == 1
    return primary


def read(cluster: Cluster) -> object:
    with redis.RedisCluster.from_url(cluster.url) as client:
        return client.get(KEY)


@pytest.fixture(scope="module")
def shared(free_run: Callable[[int], int]) -> Iterator[Cluster]:
    """A busy machine causes no failover in it."""
    with Cluster(port=free_run(7), proxy=True, config={"cluster-node-timeout": 15_000}) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared: Cluster) -> Cluster:
    shared.reset()
    return shared


def test_it_knows_who_has_a_key(cluster: Cluster) -> None:
    assert cluster.primaries == cluster.nodes[:3]
    assert cluster.slot_of(KEY) == cluster.slot_of(KEY.encode()) == 10778
    assert write(cluster) is cluster.nodes[1]
    assert [ask(replica, "DBSIZE") for replica in cluster.replicas_of(KEY)] == [1]


def test_the_proxy_port_follows_those_of_the_nodes(cluster: Cluster) -> None:
    port = cluster.nodes[-1].port + 1
    assert cluster.proxy_url == f"redis://127.0.0.1:{port}"
    for node in cluster.nodes:
        with redis.Redis.from_url(node.url) as client:
            assert client.config_get("cluster-proxy-port") == {"cluster-proxy-port": str(port)}
    with pytest.raises(Error, match="proxy=True"):
        _ = Cluster().proxy_url


def test_reset_empties_primaries_and_replicas_without_a_restart(cluster: Cluster) -> None:
    ids = [ask(node, "CLUSTER", "MYID") for node in cluster.nodes]
    write(cluster)
    cluster.reset()
    assert [ask(node, "DBSIZE") for node in cluster.nodes] == [0] * 6
    assert [ask(node, "CLUSTER", "MYID") for node in cluster.nodes] == ids


def test_it_refuses_what_makes_no_sense(cluster: Cluster) -> None:
    with pytest.raises(ValueError, match="at least 1 shard"):
        Cluster(shards=0)
    with pytest.raises(ValueError, match="both sides"):
        cluster.partition(*cluster.nodes)
    with pytest.raises(ValueError, match="is not part of this Cluster"):
        cluster.failover(Node())
    with pytest.raises(Error, match="from 0 to 16383"):
        cluster.reshard([16384], to=cluster.nodes[0])


@pytest.mark.slow
def test_reset_notices_a_fail_over_that_the_test_ordered_itself(cluster: Cluster) -> None:
    [replica] = cluster.replicas_of(KEY)
    ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    wait_until(lambda: cluster.primary_of(KEY) is replica)
    cluster.reset()
    assert cluster.primaries == cluster.nodes[:3]


def test_a_key_survives_faults_and_changes_until_it_expires(cluster: Cluster) -> None:
    first, [second] = write(cluster), cluster.replicas_of(KEY)
    first.kill()
    cluster.settle()
    assert (cluster.primary_of(KEY), read(cluster)) == (second, b"Ada")

    cluster.heal()
    assert cluster.replicas_of(KEY) == (first,)
    assert cluster.failover(second) is first
    assert (cluster.primary_of(KEY), read(cluster)) == (first, b"Ada")

    other = cluster.primaries[0]
    cluster.reshard([cluster.slot_of(KEY)], to=other)
    assert (cluster.primary_of(KEY), read(cluster)) == (other, b"Ada")

    cluster.advance_clock(3601)
    assert read(cluster) is None


@pytest.mark.slow
def test_settle_says_what_is_missing(cluster: Cluster) -> None:
    for node in (cluster.nodes[0], cluster.nodes[3]):
        node.kill()
    assert cluster.url == cluster.nodes[1].url
    with pytest.raises(Error, match="timed out"):
        cluster.settle(0.2)


@pytest.mark.parametrize("fault", [Server.pause, Cluster.partition], ids=["pause", "partition"])
def test_a_replica_replaces_a_silent_primary(
    fault: Callable[..., None], free_run: Callable[[int], int]
) -> None:
    def set_timeout(timeout_ms: int) -> None:
        for node in set(cluster.nodes) - {primary}:
            node.call("CONFIG", "SET", "cluster-node-timeout", timeout_ms)

    with Cluster(port=free_run(6), config={"cluster-node-timeout": 15_000}) as cluster:
        primary = write(cluster)
        fault(*([primary] if fault is Server.pause else [cluster, primary]))
        set_timeout(1000)
        cluster.settle()
        assert cluster.primary_of(KEY) is not primary
        set_timeout(15_000)
        cluster.heal()
        assert {cluster.primary_of(KEY), *cluster.replicas_of(KEY)} == {cluster.nodes[1], cluster.nodes[4]}
        assert read(cluster) == b"Ada"


def test_a_refused_reshard_leaves_the_cluster_running() -> None:
    with Cluster(shards=2, replicas=0) as cluster:
        source, target = cluster.primary_of("b"), cluster.primary_of("a")
        source.call("SETRANGE", "b", 20 << 20, "x")
        target.call("CONFIG", "SET", "maxmemory", "10mb")
        with pytest.raises(Error, match="has no room"):
            cluster.reshard([cluster.slot_of("b")], to=target)
        assert source.call("EXISTS", "b")
