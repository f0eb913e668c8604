"""One quorum of sentinels of both kinds: they find each other, vote for each other, and either leads."""

from typing import Any

import pytest

from seeded import slow_after

NAME = "mymaster"
NEVER = 9


@pytest.mark.parametrize("servers", slow_after(1, ["shoal", "redis"]))
@pytest.mark.parametrize("leader", ["shoal", "redis"])
def test_either_leads_and_all_follow(site, leader, servers):
    """Only the one that is to lead may call the primary objectively down; the others just vote."""
    other = "redis" if leader == "shoal" else "shoal"
    site.down_after_ms = 1_000
    for _ in range(3):
        site.server(servers)
    # Redis waits twice this time after an attempt for which a replica reported too late.
    site.sentinel(leader, f"sentinel failover-timeout {NAME} 5000")
    site.quorum = NEVER
    for _ in range(2):
        site.sentinel(other)
    site.settle()
    old = site.servers[0]
    old.end()

    def new_port() -> int | None:
        ports = {each.client.sentinel_get_master_addr_by_name(NAME)[1] for each in site.sentinels}
        return ports.pop() if len(ports) == 1 and old.port not in ports else None

    def follows(server: Any) -> bool:
        """Of a new primary that is held up, the next one may take the place."""
        return server.client.info("replication").get("master_port", "none") == new_port()

    site.until(new_port, "all sentinels agree on a new primary")
    assert f"+elected-leader master {NAME} 127.0.0.1 {old.port}" in site.sentinels[0].logged()
    for voter in site.sentinels[1:]:
        assert "+config-update-from" in voter.logged()
        assert "+elected-leader" not in voter.logged()
    site.until(lambda: any(follows(each) for each in site.servers[1:]), "the other follows")

    again = site.server(servers, port=old.port)
    site.until(lambda: follows(again), "the old primary is its replica")
