"""A partial resync continues in the database that the stream had selected."""

import redis

from shoal.testing import Node
from waiting import wait_until


def test_a_lagging_replica_that_changes_its_primary_stays_in_the_database() -> None:
    with (
        Node() as first,
        Node() as second,
        Node() as third,
        redis.Redis(first.host, first.port, 1) as primary,
        redis.Redis(second.host, second.port, 1) as promoted,
        redis.Redis(third.host, third.port, 1) as lagging,
    ):
        for replica in (promoted, lagging):
            replica.replicaof(first.host, first.port)
        wait_until(lambda: all(each.info()["master_link_status"] == "up" for each in (promoted, lagging)))
        primary.set("early", 1)
        wait_until(lambda: lagging.get("early"))
        lagging.config_set("masterauth", "wrong")
        lagging.client_kill_filter(_type="master")
        primary.set("late", 1)
        wait_until(lambda: promoted.get("late"))

        promoted.replicaof("NO", "ONE")
        lagging.replicaof(second.host, second.port)
        lagging.config_set("masterauth", "")
        promoted.set("last", 1)
        wait_until(lambda: lagging.get("last"))
        assert promoted.info()["sync_full"] == 0
        assert lagging.get("late") == b"1"
