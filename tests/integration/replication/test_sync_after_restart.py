"""A replica need not hold two copies to see that its restarted primary still has the data."""

import redis

from held_snapshots import HELD_US
from shoal.testing import Node
from waiting import wait_until


def test_the_old_data_goes_before_the_first_key_has_arrived():
    config = {"replica-refuse-empty-primary": "yes", "repl-diskless-load": "flushdb"}
    with Node(config={"repl-diskless-sync-delay": 0}) as primary, Node(config=config) as replica:
        primary.call("DEBUG", "POPULATE", 1000)
        replica.call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))
        library = "#!lua name=long\nredis.register_function('f', function() end) --" + "x" * 4_000_000
        primary.call("FUNCTION", "LOAD", library)  # precedes the keys, and takes several reads
        primary.call("CONFIG", "SET", "rdb-key-save-delay", HELD_US)
        with redis.Redis.from_url(primary.url) as client, client.pipeline() as transaction:
            for _ in range(2):  # an unrelated history, as after a crash
                transaction.replicaof("127.0.0.1", replica.port).replicaof("NO", "ONE")
            transaction.execute()

        wait_until(lambda: b"\nloading:1" in replica.call("INFO", "persistence"))

        primary.call("CONFIG", "SET", "rdb-key-save-delay", 0)
        wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))
        assert replica.call("DBSIZE") == 1000
