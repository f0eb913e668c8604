"""Unmodified applications do their jobs through one address, while slots move and primaries are replaced.

This folder is a user's project: test_installation.py copies it, installs the wheel and the applications, and
runs this file with pytest.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path

import pytest
from redis import Redis

from shoal.testing import Cluster

HERE = Path(__file__).parent
TIMEOUT_S = 60
QUIET_S = 0.3

Double = Callable[[list[int]], list[int]]
"""The job of every application here."""


@contextmanager
def default_cluster() -> Iterator[Cluster]:
    """Six nodes. The node timeout allows for a busy machine."""
    with Cluster(proxy=True, config={"cluster-node-timeout": 15_000}) as cluster:
        assert all(b"durability_mode:durable" in node.call("INFO") for node in cluster.nodes)
        yield cluster


@contextmanager
def running(*command: str, url: str) -> Iterator[subprocess.Popen[bytes]]:
    """A worker, which must survive."""
    environment = {**os.environ, "QUEUE_URL": url}
    with subprocess.Popen(command, cwd=HERE, env=environment, process_group=0) as process:
        try:
            yield process
            assert process.poll() is None
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def celery(url: str) -> Iterator[Double]:
    from jobs import app

    app.conf.update(broker_url=url, result_backend=url)

    def double(numbers: list[int]) -> list[int]:
        results = [app.send_task("double", [number]) for number in numbers]
        return [result.get(TIMEOUT_S) for result in results]

    with (
        running(sys.executable, "-m", "celery", "--app", "jobs", "worker", "--pool", "threads", url=url),
        app,
    ):
        yield double


@contextmanager
def rq(url: str) -> Iterator[Double]:
    from rq import Queue

    queue = Queue(connection=Redis.from_url(url, socket_timeout=TIMEOUT_S))

    def double(numbers: list[int]) -> list[int]:
        jobs = [queue.enqueue("operator.mul", number, 2) for number in numbers]
        return [job.latest_result(TIMEOUT_S).return_value for job in jobs]

    with running(sys.executable, "-m", "rq.cli", "worker", "--quiet", "--url", url, url=url):
        yield double


@contextmanager
def bullmq(url: str) -> Iterator[Double]:
    def double(numbers: list[int]) -> list[int]:
        command = ["node", "queue.mjs", "add", url, *map(str, numbers)]
        return list(map(int, subprocess.check_output(command, cwd=HERE, timeout=TIMEOUT_S).split()))

    with running("node", "queue.mjs", "work", url, url=url):
        yield double


@contextmanager
def django(url: str) -> Iterator[Double]:
    from django.core.cache.backends.redis import RedisCache

    cache = RedisCache(url, {"socket_timeout": TIMEOUT_S})

    def double(numbers: list[int]) -> list[int]:
        names = {f"number:{number}": number for number in numbers}
        cache.set_many(names)
        for name, number in names.items():
            cache.incr(name, number)
        found = cache.get_many(names)
        cache.delete_many(names)
        return list(found.values())

    yield double


@contextmanager
def redis_cli(url: str) -> Iterator[Double]:
    def double(numbers: list[int]) -> list[int]:
        lines = [f"INCRBY n{number} {number}" for number in numbers * 2]
        lines.append("MGET " + " ".join(f"n{number}" for number in numbers))
        printed = subprocess.check_output(["redis-cli", "-u", url], input="\n".join(lines), text=True)
        return list(map(int, printed.split()[-len(numbers) :]))

    yield double


class Work:
    def __init__(self, double: Double) -> None:
        self._double, self._numbers = double, count(1)

    def once(self) -> None:
        numbers = [next(self._numbers) for _ in range(10)]
        assert self._double(numbers) == [2 * number for number in numbers]

    def during(self, change: Callable[[], object]) -> None:
        with ThreadPoolExecutor(1) as threads:
            changing = threads.submit(change)
            while not changing.done():
                self.once()
            changing.result()
        self.once()


def move_slots(cluster: Cluster) -> None:
    """A thousand of them, and with them database 1."""
    slot = cluster.slot_of("1")
    target = next(each for each in cluster.primaries if each is not cluster.primary_of("1"))
    cluster.reshard(range(slot - 500, slot + 500), to=target)


def kill_between_jobs(cluster: Cluster, *, has_worker: bool) -> None:
    """A worker may exit if a write of its own is under way (docs/proxy.md), also after a job's result."""
    primary, end_s, before = cluster.primary_of("1"), time.monotonic() + TIMEOUT_S, None
    with Redis.from_url(primary.url, socket_timeout=TIMEOUT_S) as client:
        while has_worker:
            info = client.info()
            if info["blocked_clients"] and info["rdb_changes_since_last_save"] == before:
                break
            assert time.monotonic() < end_s, "the worker does not come to rest"
            before = info["rdb_changes_since_last_save"]
            time.sleep(QUIET_S)
    primary.kill()
    for node in cluster.nodes:  # by its reply, a node has seen its links close, and sends no write on them
        assert node is primary or node.call("PING")


@pytest.mark.parametrize(
    ("application", "database"), [(celery, 1), (rq, 1), (bullmq, 1), (django, 1), (django, 0), (redis_cli, 0)]
)
def test_jobs_are_done(application: Callable[..., Iterator[Double]], database: int) -> None:
    with (
        default_cluster() as cluster,
        application(f"{cluster.proxy_url}/{database}") as double,
    ):
        work = Work(double)
        work.once()
        work.during(partial(move_slots, cluster))
        work.during(lambda: cluster.failover(cluster.primary_of("1")))
        kill_between_jobs(cluster, has_worker=application in (celery, rq, bullmq))
        work.during(cluster.heal)
        work.during(partial(move_slots, cluster))
