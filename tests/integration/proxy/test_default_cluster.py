"""redis-py on six nodes with the default settings, while a primary is cut off or dies."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from threading import Event

import pytest
from redis import Redis, RedisError

from shoal.testing import Cluster
from waiting import PACE_S, wait_until

WRITERS = 4


@pytest.fixture
def cluster():
    with Cluster(proxy=True) as started:
        yield started


@contextmanager
def writing(url, write):
    """Yields the numbers whose writes have been acknowledged, and a function that waits for more."""
    acknowledged, numbers, stopped = [], count(), Event()

    def work():
        with Redis.from_url(url) as client:
            while not stopped.wait(PACE_S):
                with suppress(RedisError):
                    write(client, number := b"%d" % next(numbers))
                    acknowledged.append(number)

    def go_on():
        goal = len(acknowledged) + 30
        wait_until(lambda: len(acknowledged) > goal, "writes are acknowledged")

    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(work) for _ in range(WRITERS)]
        try:
            go_on()
            yield acknowledged, go_on
        finally:
            stopped.set()
    for each in writers:
        each.result()


def test_a_primary_that_is_cut_off_acknowledges_nothing_that_is_lost(cluster):
    primary, (replica,) = cluster.primary_of("a"), cluster.replicas_of("a")

    def add(client, number):
        client.sadd("a", number)

    with writing(primary.url, add) as (at_primary, _):
        cluster.partition(primary)
        with writing(replica.url, lambda client, number: add(client, b"-" + number)) as (at_successor, _):
            cluster.heal()
    assert cluster.primary_of("a") == replica
    assert {*at_primary, *(b"-" + number for number in at_successor)} <= set(replica.call("SMEMBERS", "a"))


def test_a_pipeline_on_two_shards_stays_whole_when_a_primary_dies(cluster):
    def add(client, number):
        client.pipeline().sadd("a", number).sadd("b", number).execute()

    with writing(cluster.proxy_url, add) as (acknowledged, go_on):
        for key in "ab":
            cluster.primary_of(key).kill()
            go_on()
            cluster.heal()
    with Redis.from_url(cluster.proxy_url) as client:
        one, other = client.pipeline().smembers("a").smembers("b").execute()
    assert one == other
    assert one >= set(acknowledged)
