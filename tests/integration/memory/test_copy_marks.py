"""A connection's mark keeps a full `volatile-*` node from evicting for migrated keys."""

import pytest
import redis

from node.base.copy_marks import SPARES_KEYS
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode


@pytest.mark.parametrize("end", ["closed", "renamed"])
def test_a_mark_lasts_as_long_as_its_connection_has_it(end: str) -> None:
    with Node(config={"maxmemory": "4mb", "maxmemory-policy": "volatile-lru"}) as node:
        client, marked = (redis.Redis(port=node.port, single_connection_client=True) for _ in range(2))
        for number in range(500):
            client.set(f"k{number}", bytes(10_000), ex=3600)
        restore = ("RESTORE-ASKING", "copy", 0, client.dump("k499"))
        marked.execute_command("CLIENT SETINFO LIB-NAME", SPARES_KEYS)
        with pytest.raises(redis.OutOfMemoryError):
            client.execute_command(*restore)
        if end == "closed":
            marked.close()
        else:
            marked.execute_command("CLIENT SETINFO LIB-NAME", "other")
        wait_until(lambda: client.execute_command(*restore), not_yet=redis.OutOfMemoryError)
