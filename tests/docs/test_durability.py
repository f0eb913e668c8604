"""The client settings of docs/durability.md, as they stand there."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Event

import pytest
from redis.exceptions import RedisClusterException, RedisError

from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

PAGE = Path(__file__).parents[2] / "docs/durability.md"
DURABLE = {"min-replicas-to-acknowledge": 1, "appendonly": "yes", "appendfsync": "always"}


@pytest.mark.slow
def test_through_a_kill_one_client_repeats_no_write_and_the_other_raises_no_error() -> None:
    [example] = re.findall(r"(?s)```python\n(.*?)```", PAGE.read_text())
    names, pushed, added, done = {}, [], [], Event()

    def push() -> None:
        for number in count():
            if done.is_set():
                return
            with suppress(RedisError, RedisClusterException):
                names["once"].rpush("{a}list", number)
                pushed.append(number)

    def add() -> None:
        while not done.is_set():
            names["retrying"].sadd("{a}set", len(added))
            added.append(len(added))

    with (
        testing.Cluster(shards=1, replicas=2, voters=True, config=DURABLE) as cluster,
        ThreadPoolExecutor() as pool,
    ):
        exec(example.replace("7000", str(cluster.nodes[0].port)), names)
        with names["once"], names["retrying"] as client:
            writers = [pool.submit(push), pool.submit(add)]

            def wait_for_writes() -> None:
                least = max(len(pushed), len(added)) + 10
                wait_until(lambda: min(len(pushed), len(added)) > least or any(w.done() for w in writers))

            try:
                wait_for_writes()
                cluster.primary_of("a").kill()
                wait_for_writes()
            finally:
                done.set()
            assert [writer.result() for writer in writers] == [None, None]
            stored = list(map(int, client.lrange("{a}list", 0, -1)))
            assert len(stored) == len(set(stored))
            assert set(pushed) <= set(stored)
            assert set(map(int, client.smembers("{a}set"))) == set(added)
