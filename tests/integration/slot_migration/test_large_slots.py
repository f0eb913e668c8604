"""Work on all key names of a slot neither ends a node nor evicts keys."""

from contextlib import suppress

import pytest
import redis

from address_space import room_of
from connections import redis_client
from seeded import slow_after
from waiting import wait_until

pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]

MB = 1 << 20
SLOT = 15495  # of {a}
COUNT = 50_000
FILL = "for i = ARGV[1], ARGV[1] + 9999 do redis.call('SET', KEYS[1] .. i, 1) end"


class Shards:
    """`node` owns the slot."""

    def __init__(self, new_cluster, proxy_port: int) -> None:
        config = {"maxmemory-policy": "allkeys-lru"}
        self.peer, self.node = new_cluster(
            2, config, node_config=[{}, {"cluster-proxy-port": proxy_port}]
        ).nodes
        self.client, self.other = redis_client(self.node, protocol=2), redis_client(self.peer, protocol=2)
        self.proxy = redis.Redis("127.0.0.1", proxy_port, max_connections=300, socket_timeout=60)
        self.call = self.client.execute_command

    def fill(self, count: int = COUNT, name_bytes: int = 1000) -> None:
        for first in range(0, count, 10_000):
            self.client.eval(FILL, 1, "{a}".ljust(name_bytes), first)

    def open_slot(self) -> None:
        self.other.execute_command("CLUSTER", "SETSLOT", SLOT, "IMPORTING", self.node.node_id)
        self.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", self.peer.node_id)

    def short_of_memory(self, room_mb: int = 40):
        self.client.memory_purge()
        return room_of(self.client.info()["process_id"], room_mb * MB)


@pytest.fixture
def shards(new_cluster, free_port):
    shards = Shards(new_cluster, free_port())
    with shards.client, shards.other, shards.proxy:
        yield shards


def test_what_needs_no_list_succeeds(shards):
    shards.fill()
    shards.client.hset("{a}", "f", 1)
    shards.call("TS.CREATE", "{a}series", "LABELS", "a", "b")
    shards.open_slot()
    with shards.short_of_memory():
        assert shards.proxy.dbsize() == COUNT + 2
        assert len(shards.proxy.execute_command("TS.MGET", "FILTER", "a=b")) == 1
        shards.call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
        assert shards.call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, "{a}"]
        assert len(set(shards.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1000))) == 1000
        shards.call("CLUSTER", "DELSLOTS", SLOT)
        shards.call("TRIMSLOTS", "RANGES", 1, SLOT, SLOT)
        assert shards.client.dbsize() == 0


@pytest.mark.slow
def test_what_needs_a_list_is_refused(shards):
    count = 400_000
    shards.fill(count, 20)
    shards.open_slot()
    with shards.short_of_memory():
        for request in (("FLUSHSLOT", SLOT), ("GETKEYSINSLOT", SLOT, count)):
            with pytest.raises(redis.OutOfMemoryError):
                shards.call("CLUSTER", *request)
        with pytest.raises(redis.OutOfMemoryError):
            shards.proxy.dbsize()
    assert shards.proxy.dbsize() == count


def test_comparing_old_keys_evicts_none(shards):
    shards.fill(name_bytes=200)
    limit_bytes = shards.client.info()["used_memory"] + 5 * MB
    shards.client.save()
    shards.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", shards.peer.node_id)
    wait_until(lambda: shards.client.dbsize() == 0)
    shards.call("CLUSTER", "SAVECONFIG")
    for node in (shards.node, shards.peer):
        node.kill()
    for node in (shards.peer, shards.node):
        node.restart()
    with redis_client(shards.node) as client:

        def are_compared() -> bool:
            client.config_set("maxmemory", limit_bytes)  # evicts, also while the cluster is down
            return "loaded from old files" in (shards.node.directory / "node.log").read_text()

        wait_until(are_compared)
        assert client.dbsize() == COUNT


@pytest.mark.slow
@pytest.mark.parametrize("request_", slow_after(1, ["KEYS *", "DBSIZE", "SCAN 0 COUNT 1000000", "RANDOMKEY"]))
@pytest.mark.parametrize(
    ("count", "clients", "room_mb"),
    [pytest.param(300_000, 30, 110, marks=pytest.mark.slow), (30_000, 200, 40)],
)
def test_many_requests_for_all_keys_at_once(shards, request_, count, clients, room_mb):
    """All may be refused. The node must survive, and serve the request once it has memory again."""
    line = request_.replace("SCAN 0", f"SCAN {SLOT}")

    def check(reply) -> None:
        if request_ == "RANDOMKEY":
            assert reply.startswith(b"{a}")
        elif request_ == "DBSIZE":
            assert reply == count
        else:
            assert len(reply[1] if "SCAN" in request_ else reply) == count

    shards.fill(count, 10)
    if "SCAN" not in request_:  # it would wait for the slot
        shards.open_slot()
    connections = [shards.proxy.connection_pool.get_connection() for _ in range(clients)]
    with shards.short_of_memory(room_mb):
        for connection in connections:
            connection.send_command(line)
        for connection in connections:
            with suppress(redis.OutOfMemoryError, redis.ConnectionError):  # see docs/memory.md
                check(connection.read_response())
        assert shards.client.dbsize() == count
    connection = shards.proxy.connection_pool.get_connection()
    connection.send_command(line)
    check(connection.read_response())
