"""Setups with TLS, other servers, zones and unjoined nodes, and clusters that ctl changes."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
import redis

from programs import program
from shoal.testing import Cluster, Error, Node, Tls
from shoal.testing.forks import HASH_SEEDS
from waiting import wait_until

pytestmark = pytest.mark.costly

PATIENT = {"cluster-node-timeout": 15_000}


def ctl(cluster: Cluster, *arguments: str, **variables: str) -> None:
    command = [sys.executable, "-m", "shoal", "cluster", *arguments, "--yes", "--dir", cluster.directory]
    subprocess.run(command, env=os.environ | variables, check=True)


def test_a_pause_ends_the_handshakes_on_the_proxy_port(certificates: Path) -> None:
    tls = Tls(certificates / "ca.crt", certificates / "node.crt", certificates / "node.key")
    with (
        Cluster(shards=1, proxy=True, tls=tls, config=PATIENT) as cluster,
        socket.create_connection(("127.0.0.1", cluster.proxy_port), timeout=60) as silent,
    ):
        for node in cluster.nodes:
            node.pause()
        assert silent.recv(1) == b""


def test_tls_covers_every_port(certificates: Path) -> None:
    tls = Tls(certificates / "ca.crt", certificates / "node.crt", certificates / "node.key")
    files = {"ssl_ca_certs": tls.ca_cert, "ssl_certfile": tls.cert, "ssl_keyfile": tls.key}
    with Cluster(shards=1, proxy=True, tls=tls, config=PATIENT) as cluster, Node(tls=tls) as node:
        assert cluster.proxy_url == f"rediss://127.0.0.1:{cluster.proxy_port}"
        for url in (cluster.proxy_url, cluster.url, node.url):
            with redis.Redis.from_url(url, **files) as client:
                assert client.set("key", 1)
        for server in (*cluster.nodes, node):
            assert server.call("CONFIG", "GET", "port") == [b"port", b"0"]


def test_a_mixed_cluster_is_reset_and_restarted() -> None:
    with Cluster(shards=1, server=[None, program("redis-server")], config=PATIENT) as cluster:
        ours, theirs = cluster.nodes
        pid = theirs.pid
        ours.call("SET", "key", 1)
        cluster.reset()
        assert (theirs.pid, theirs.call("DBSIZE")) == (pid, 0)
        with pytest.raises(Error, match="needs Shoal's DEBUG FAULT"):
            cluster.partition(ours)
        theirs.restart()
        assert [b"shoal_version" in node.call("INFO") for node in cluster.nodes] == [True, False]


def test_unjoined_nodes_form_and_join_on_request() -> None:
    with Cluster(shards=2, zones=["a", "b"], joined=False, config=PATIENT) as cluster:
        first, second, replica, spare = cluster.nodes
        zones = [node.call("CONFIG", "GET", "availability-zone")[1] for node in cluster.nodes]
        assert zones == [b"a", b"b", b"b", b"a"]
        with pytest.raises(Error, match="no cluster"):
            cluster.join(first)
        cluster.form(first, second, slots=[(0, 0), (1, 16383)])
        cluster.join(replica, replica_of=second)
        assert cluster.replicas_of("b") == (replica,)
        with pytest.raises(Error, match="maxmemory"):
            cluster.start_node(config={"maxmemory": "plenty"})
        added = cluster.join(cluster.start_node(config={"maxclients": 99}))
        assert added.call("CONFIG", "GET", "maxclients")[1] == b"99"
        cluster.heal()
        known = first.call("CLUSTER", "NODES").decode()
        assert [node for node in cluster.nodes if node.node_id not in known] == [spare]


def test_a_list_repeats_a_directive() -> None:
    with Node(config={"user": ["ada on", "bob on"], "rename-command": ['KEYS ""', "GET FETCH"]}) as node:
        assert node.call("ACL", "USERS") == [b"ada", b"bob", b"default"]
        assert node.call("FETCH", "key") is None
        with pytest.raises(Error, match=r"^ERR unknown command"):
            node.call("KEYS", "*")
        node.call("SAVE")
        assert (node.directory / "dump.rdb").exists()


def test_it_follows_what_ctl_does() -> None:
    with Cluster(shards=1, replicas=0, proxy=True, config={**PATIENT, "requirepass": "old"}) as cluster:
        cluster.advance_clock(86_400)
        ctl(cluster, "add-node")
        first, added = cluster.nodes
        assert added.port == cluster.proxy_port + 1
        ahead_s = int(first.call("TIME")[0])
        wait_until(lambda: int(added.call("TIME")[0]) >= ahead_s, "the new node has the clock")
        ctl(cluster, "rotate-password", "--quiet-for", "1", SHOAL_NEW_PASSWORD="new")
        assert added.url == f"redis://:new@{added.address}"
        cluster.partition(first)
        assert first.node_id in str(added.call("DEBUG", "FAULT", "STATUS"))
        cluster.reconnect()
        assert first.node_id not in str(added.call("DEBUG", "FAULT", "STATUS"))
        cluster.reset()
        assert cluster.nodes == (first,)


def test_nodes_are_forks_with_the_current_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(HASH_SEEDS, "1")
    parents = set()
    for threads in ("2", "3"):
        monkeypatch.setenv("SHOAL_WORKER_THREADS", threads)
        with Node() as node:
            node.restart()
            assert f"worker_threads:{threads}" in node.call("INFO", "everything").decode()
            parents.add(psutil.Process(node.pid).ppid())
    assert len(parents) == 1


def test_one_shard_takes_any_keys_through_a_failover() -> None:
    with Cluster(one_shard=True) as cluster, redis.from_url(cluster.proxy_url) as client:
        assert len(cluster.nodes) == len(cluster.voters) == 3
        cluster.primaries[0].kill()
        cluster.settle()
        assert client.pipeline().set("a", 1).rename("a", "b").execute() == [True, True]
    with pytest.raises(ValueError, match="exactly 1 shard"):
        Cluster(one_shard=True, shards=2)
