"""The commands of Redis 8.10 and 8.12, through the methods that redis-py and node-redis have for them.

test_installation.py runs this file like scenarios.py.
"""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis import Redis, RedisCluster

from shoal.testing import Cluster

pytestmark = [
    pytest.mark.parametrize("protocol", [2, 3]),
    pytest.mark.parametrize("port", ["ordinary", "proxy"]),
]

TAGS = ("{a}", "{b}", "{c}")  # one of each shard


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(replicas=0, proxy=True, config={"cluster-node-timeout": 15_000}) as started:
        yield started


@pytest.fixture
def url(cluster: Cluster, port: str) -> str:
    for node in cluster.nodes:
        node.call("FLUSHALL")
    return cluster.proxy_url if port == "proxy" else f"redis://127.0.0.1:{cluster.nodes[0].port}"


def test_redis_py(url: str, port: str, protocol: int) -> None:
    kind = Redis if port == "proxy" else RedisCluster
    with kind.from_url(url, protocol=protocol, decode_responses=True, legacy_responses=False) as client:
        client.himport_prepare("user", ["name", "age"])
        for tag in TAGS:
            assert client.himport_set(f"{tag}ada", "user", ["Ada", 36])
            assert client.hgetall(f"{tag}ada") == {"name": "Ada", "age": "36"}
            with client.pipeline(transaction=True) as transaction:
                transaction.himport_set(f"{tag}ada", "user", ["Ada", 37]).hget(f"{tag}ada", "age")
                assert transaction.execute()[1] == "37"

            lists = f"{tag}list", f"{tag}other list"
            client.rpush(lists[0], *"xyz")
            assert client.blmovem(*lists, 0, count=2, mode="EXACTLY", ordering="BULK") == ["x", "y"]
            assert client.blmovem(*lists, 0.01, count=2, mode="EXACTLY", ordering="BULK") is None

            zsets = f"{tag}zset", f"{tag}other zset"
            client.zadd(zsets[0], {"w": 1, "x": 2, "y": 3, "z": 4.5})
            assert client.zmove(*zsets, byscore=("(1", 2)) == [["x", 2]]
            assert client.zmovemember(*zsets, ["y", "none"], nx=True) == [["y", 3]]
            assert client.bzmove(*zsets, 0, max=True, count=5) == [["z", 4.5], ["w", 1]]
            assert client.bzmove(*zsets, 0.01, min=True) is None

            client.set(f"{tag}bits", "A")
            assert client.bitrangeintarray(f"{tag}bits", 0, -1) == [1, 7]
            assert client.bitrangeintarray(f"{tag}bits", 0, -1, "BIT", limit=2, zeros=True) == [0, 2]

            stream = f"{tag}stream"
            client.xgroup_create(stream, "g", mkstream=True)
            for _ in range(3):
                client.xadd(stream, {"f": "v"})
            assert len(client.xread({stream: 0}, max_size=1)[stream]) == 1
            assert len(client.xreadgroup("g", "c", {stream: ">"}, max_count=2, max_size=999)[stream]) == 2
        assert client.himport_discard("user") == 1


def test_node_redis(url: str, port: str, protocol: int) -> None:
    command = ["node", "commands.mjs", url, port, str(protocol), *TAGS]
    assert subprocess.check_output(command, cwd=Path(__file__).parent, timeout=60) == b"done\n"
