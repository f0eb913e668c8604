"""What the scenarios of search libraries share: documents, embeddings, and the setups that each runs on."""

import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial

from redis import Redis, RedisCluster

from shoal.testing import Cluster, Node

DIMENSIONS = 64
DURABLE = {"min-replicas-to-acknowledge": 1, "min-replicas-policy": "degrade"}  # a kill loses no document
COLORS = ("red", "green", "dark-blue")
THINGS = ("kettle", "bicycle", "lamp", "garden chair", "running shoes")
PRODUCTS = [
    {"sku": f"p-{number}", "color": COLORS[number % 3], "price": number, "text": f"{thing} model{number}"}
    for number, thing in enumerate(THINGS * 6)
]

Job = Callable[[], None]
"""Reads and writes, checks the results, and leaves the documents as they were."""
Application = Callable[[Redis | RedisCluster], AbstractContextManager[Job]]
"""Creates its indexes and documents on entry, and removes them on exit."""


def embed(text: str, **_options: object) -> list[float]:
    """Texts that share words are near each other."""
    vector = [0.0] * DIMENSIONS
    for word in text.lower().split():
        for salt in range(4):
            vector[zlib.crc32(f"{word}{salt}".encode()) // 7 % DIMENSIONS] += 1
    return vector


def _during(change: Callable[[], object], job: Job) -> None:
    with ThreadPoolExecutor(1) as threads:
        changing = threads.submit(change)
        while not changing.done():
            job()
        changing.result()
    job()


def exercise(application: Application, setup: str, **options: object) -> None:
    """`setup` is `node`, `cluster` (a client that knows clusters) or `proxy`. `options` are the client's."""
    if setup == "node":
        with Node() as node, Redis.from_url(node.url, **options) as client, application(client) as job:
            job()
            node.restart()
            client.connection_pool.disconnect()
            job()
        return
    config = {**DURABLE, "cluster-node-timeout": 15_000}
    with Cluster(replicas=1, proxy=True, config=config) as cluster:
        kind, url = (Redis, cluster.proxy_url) if setup == "proxy" else (RedisCluster, cluster.url)
        if setup == "cluster":
            options["protocol"] = 2  # RedisVL needs RESP2 of a cluster client
        with kind.from_url(url, **options) as client, application(client) as job:
            job()
            _during(partial(cluster.reshard, range(4000), to=cluster.primaries[-1]), job)
            _during(partial(cluster.failover, cluster.primaries[-1]), job)
            cluster.primaries[1].kill()
            cluster.settle()
            if setup == "cluster":  # RedisVL chooses nodes itself, and then redis-py tries no other
                client.nodes_manager.initialize()
            _during(cluster.heal, job)
