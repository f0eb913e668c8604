"""Cluster clients of other languages on a proxy port. test_installation.py runs this file like scenarios.py.

Each program gets a host and a port, increments a key of every shard, and prints the address that it uses.
"""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis import Redis

from shoal.testing import Cluster

PHPREDIS = """$client = new RedisCluster(null, ["$argv[1]:$argv[2]"]);
foreach (["a", "b", "c"] as $key) $client->incr($key);
echo implode(":", $client->_masters()[0]);"""
REDIS_RB = """client = Redis.new(cluster: ["redis://#{ARGV.join(":")}"], id: "billing")
%w[a b c].each { |key| client.incr(key) }
puts client.connection[0][:location]"""
IOVALKEY = """const [, host, port] = process.argv;
const client = new (require("iovalkey").Cluster)([{ host, port }], { clusterRetryStrategy: null });
Promise.all(["a", "b", "c"].map((key) => client.incr(key))).then(() => {
  const { options } = client.nodes()[0];
  console.log(`${options.host}:${options.port}`);
  client.disconnect();
});"""
PROGRAMS = {
    "phpredis": ("php", "-r", PHPREDIS),
    "redis-rb": ("ruby", "-rredis", "-e", REDIS_RB),
    "iovalkey": ("node", "-e", IOVALKEY),
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(replicas=0, proxy=True, config={"cluster-node-timeout": 15_000}) as started:
        yield started


@pytest.mark.parametrize("announced", ["", "localhost"])
@pytest.mark.parametrize("library", PROGRAMS)
def test_a_cluster_client_uses_the_proxy_port(cluster: Cluster, library: str, announced: str) -> None:
    for node in cluster.nodes:
        node.call("FLUSHALL")
        node.call("CONFIG", "SET", "cluster-announce-proxy-endpoint", announced)
    with Redis.from_url(cluster.proxy_url) as plain:
        port = str(plain.get_connection_kwargs()["port"])
        command = [*PROGRAMS[library], "127.0.0.1", port]
        used = subprocess.check_output(command, cwd=Path(__file__).parent, text=True, timeout=60)
        assert used.strip() == f"{announced or '127.0.0.1'}:{port}"
        assert plain.mget("a", "b", "c") == [b"1"] * 3
