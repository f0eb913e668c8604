"""rename-command is for clients: a replica carries out what its primary sends, whatever the names here."""

from typing import Any

import pytest
import redis

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("kind", ["shoal", "redis"])
def test_a_replica_applies_commands_that_are_disabled_for_its_clients(lab: Any, kind: str) -> None:
    primary = lab.server(kind)
    replica = lab.server("shoal", "--rename-command", "FLUSHALL", "", "--rename-command", "SET", "put")
    replica.follow(primary.port)
    lab.wait_until(replica.is_linked, "the replica follows")
    primary.call("SET", "before", "1")
    primary.call("FLUSHALL")
    with primary.client.pipeline() as unit:
        unit.set("a", "2").set("b", "3").execute()
    lab.in_step(primary, replica)
    assert replica.digest() == primary.digest()
    assert "CRITICAL" not in replica.logged()
    replica.follow(None)
    with pytest.raises(redis.ResponseError, match="unknown command"):
        replica.call("FLUSHALL")
    assert replica.call("PUT", "a", "4") == b"OK"
