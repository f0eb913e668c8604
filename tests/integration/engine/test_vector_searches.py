"""The recipe for vector searches, by redis-py, while a cluster of six nodes changes."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from connections import cluster_client
from gossip.slots import key_slot
from recipes import recipe
from shoal.testing import Cluster
from waiting import PACE_S, wait_until

NODE_TIMEOUT_MS = 5000
COUNT = 300
PARTS = 6
eventually = partial(wait_until, not_yet=redis.RedisError)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(config={"cluster-node-timeout": NODE_TIMEOUT_MS}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def manage(cluster: Cluster, ctl: Callable[..., str]) -> Callable[..., str]:
    """ctl cluster on the cluster of this file."""
    return lambda *arguments: ctl(*arguments, "--dir", str(cluster.directory), "--yes")


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[RedisCluster]:
    patient = Retry(ConstantBackoff(0.1), 600)  # the default gives up after a few seconds, at random
    with cluster_client(cluster, decode_responses=False, retry=patient) as client:
        yield client


@pytest.fixture(scope="module")
def items(client: RedisCluster) -> Any:
    """Words in several vector sets, on every primary."""
    module = recipe("similar_items")
    items = module.SimilarItems(client, "words", parts=PARTS)
    for number in range(COUNT):
        items.add(f"word {number}", module.embed(f"word {number} {number * 7919 % 1009}"), {"n": number})
    return items


class Searching:
    """Somebody who searches all the time, and must always find the same."""

    def __init__(self, items: Any) -> None:
        self._ask = partial(items.like_item, "word 7", 5, ".n < 200")
        self._expected = self._ask()
        self._end = threading.Event()
        self.rounds = 0
        self.wrong: list[Any] = []

    def _run(self) -> None:
        while not self._end.wait(PACE_S):
            try:
                found = self._ask()
            except redis.RedisError as failed:
                found = repr(failed)
            if found != self._expected:
                self.wrong.append(found)
            self.rounds += 1

    @contextmanager
    def running(self) -> Iterator[None]:
        """Also for a while after what is done meanwhile."""
        thread = threading.Thread(target=self._run)
        thread.start()
        try:
            yield
            rounds = self.rounds
            wait_until(lambda: self.rounds > rounds + 2, "searches go on")
        finally:
            self._end.set()
            thread.join()


def owner_of(client: RedisCluster, slot: int) -> int:
    client.nodes_manager.initialize()
    return int(client.get_node_from_key(_key_in(slot)).port)


def _key_in(slot: int) -> str:
    return next(key for number in range(1 << 20) if key_slot((key := str(number)).encode()) == slot)


@pytest.mark.slow
@pytest.mark.parametrize(
    "how", [(), pytest.param(("--no-atomic",), marks=pytest.mark.slow)], ids=["atomic", "by MIGRATE"]
)
def test_slots_move_while_somebody_searches(
    client: RedisCluster, items: Any, manage: Callable[..., str], how: tuple[str, ...]
) -> None:
    """Two of the sets go to another node, and come back."""
    slots = [key_slot(f"similar:words:{part}".encode()) for part in range(2)]
    ports = sorted(node.port for node in client.get_primaries())
    searching = Searching(items)
    with searching.running():
        for slot in slots:
            home = owner_of(client, slot)
            for port in (next(port for port in ports if port != home), home):
                manage("reshard", "--slot", str(slot), "--to", str(port), *how)
                wait_until(lambda slot=slot, port=port: owner_of(client, slot) == port, "the client follows")
    assert searching.wrong == []


def test_a_primary_dies_while_somebody_searches(
    client: RedisCluster, items: Any, manage: Callable[..., str]
) -> None:
    slot = key_slot(b"similar:words:0")
    victim = owner_of(client, slot)
    with redis.Redis(port=victim) as node:
        wait_until(lambda: node.wait(1, 1000) == 1, "a replica has everything")
        process = int(node.info("server")["process_id"])
    searching = Searching(items)
    with searching.running():
        os.kill(process, signal.SIGKILL)
        eventually(lambda: owner_of(client, slot) != victim, "the replica has taken over")
    assert searching.wrong == []
    manage("start")
