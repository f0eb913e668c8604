"""Sentinels as processes: a primary dies, and clients of redis-py go on."""

import redis

NAME = "mymaster"


def _write(client: redis.Redis, value: str) -> bool:
    return bool(client.set("key", value))


class TestKilledPrimary:
    def test_clients_follow_to_the_replica_that_takes_over(self, site):
        for _ in range(3):
            site.server("shoal")
        for _ in range(3):
            site.sentinel("shoal")
        site.settle()
        with site.finder() as finder, finder.master_for(NAME) as primary:
            assert _write(primary, "before")
            assert primary.wait(2, 30_000) == 2

            old = site.servers[0]
            old.end()
            site.until(lambda: _write(primary, "after"), "a write")
            address = finder.discover_master(NAME)  # it first asks the sentinel that knew
        assert address[1] in {each.port for each in site.servers[1:]}
        switch = f"+switch-master {NAME} 127.0.0.1 {old.port} 127.0.0.1 {address[1]}"
        site.until(lambda: all(switch in each.logged() for each in site.sentinels), "all agree")


def test_the_primary_hands_over_to_a_replica_that_announces_a_name(site) -> None:
    site.quorum, site.down_after_ms = 1, 60_000
    primary = site.server("shoal")
    replica = site.server("shoal", "--replica-announce-ip", "localhost")
    site.until(lambda: primary.client.info().get("slave0", {}).get("state") == "online", "it has synced")
    sentinel = site.sentinel("shoal", "sentinel resolve-hostnames yes")
    site.settle()
    site.until(lambda: sentinel.client.sentinel_failover(NAME), "the failover begins")
    site.until(lambda: replica.client.role()[0] == "master", "the replica is promoted")
    sent = site.until(lambda: primary.client.info("commandstats"), "it answers")["cmdstat_failover"]
    assert sent["calls"] - sent["failed_calls"] == 1
