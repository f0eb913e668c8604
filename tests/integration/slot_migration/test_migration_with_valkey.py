"""Atomic slot migration between a node of Shoal and Valkey 9.1, in both directions."""

from collections.abc import Callable
from typing import Any

import pytest
import redis

from connections import redis_client
from gossip.slots import key_slot
from held_snapshots import HELD_US
from programs import program
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]

Pair = tuple[redis.Redis, redis.Redis]

SLOT = key_slot(b"{b}")


def order(client: redis.Redis, verb: str, *args: object) -> Any:
    return client.execute_command(f"CLUSTER {verb}", *args)


def node_id(client: redis.Redis) -> str:
    return str(order(client, "MYID"))


@pytest.fixture
def pair(new_cluster: Callable[..., Cluster]) -> Pair:
    """Two primaries of one cluster: Valkey has the slots up to 8191, Shoal the others.

    Valkey has a command that is not known here, as a newer version would.
    """
    servers, newer = [program("valkey-9/valkey-server"), None], {"rename-command": "MSET MSETNEWER"}
    cluster = new_cluster(2, {"cluster-node-timeout": 5000}, server=servers, node_config=[newer, {}])
    valkey, shoal = (redis_client(node, protocol=2) for node in cluster.nodes)
    return valkey, shoal


def state(source: redis.Redis) -> str:
    """That of the last migration."""
    job = order(source, "GETSLOTMIGRATIONS")[0]
    return str(dict(zip(job[::2], job[1::2], strict=True))["state"])


def migrate(source: redis.Redis, target: redis.Redis) -> None:
    """Moves SLOT, and waits until it is there."""
    order(source, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id(target))
    wait_until(lambda: state(source) == "success", "the slot has moved")


def test_a_slot_goes_there_and_back(pair: Pair) -> None:
    """Also a hash whose fields have expiry times, which Valkey sends as HSETEX."""
    valkey, shoal = pair
    valkey.set("{b}s", "v")
    valkey.rpush("{b}l", *range(300))
    valkey.execute_command("HSETEX", "{b}h", "EX", 1000, "FIELDS", 1, "f", "v")
    migrate(valkey, shoal)
    assert shoal.lrange("{b}l", 0, -1) == [str(n) for n in range(300)]
    shoal.incr("{b}n")
    wait_until(lambda: order(valkey, "COUNTKEYSINSLOT", SLOT) == 0, "the source has deleted its keys")
    migrate(shoal, valkey)
    assert valkey.mget("{b}s", "{b}n") == ["v", "1"]
    assert 900 < valkey.execute_command("HTTL", "{b}h", "FIELDS", 1, "f")[0] <= 1000


def test_a_command_that_is_not_understood_here_leaves_the_slot_where_it_is(pair: Pair) -> None:
    """It comes while the slot is on its way."""
    valkey, shoal = pair
    valkey.execute_command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    with valkey.pipeline(transaction=False) as pipe:
        for number in range(40_000):
            pipe.set(f"{{b}}{number}", "v" * 100)
        pipe.execute()
    order(valkey, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id(shoal))

    def has_failed() -> bool:
        valkey.set("{b}s", "v")
        valkey.execute_command("MSETNEWER", "{b}s", "v")
        return state(valkey) == "failed"

    wait_until(has_failed, "the migration has failed")
    assert "command from the source: unknown command or wrong number of arguments: MSETNEWER" in str(
        order(shoal, "GETSLOTMIGRATIONS")
    )
    assert (valkey.dbsize(), shoal.dbsize()) == (40_001, 0)


def test_info_reports_what_migrations_take(pair: Pair) -> None:
    valkey, shoal = pair
    with valkey.pipeline(transaction=False) as pipe:
        for number in range(3000):
            pipe.set(f"{{b}}{number}", "v" * 10_000)
        pipe.execute()
    migrate(valkey, shoal)
    assert 30e6 < shoal.info()["total_net_cluster_slot_import_bytes"] < 31e6
    assert shoal.info("cluster_info")["cluster_known_nodes"] == 2
    wait_until(lambda: order(valkey, "COUNTKEYSINSLOT", SLOT) == 0, "the source has deleted its keys")
    shoal.config_set("rdb-key-save-delay", HELD_US)
    order(shoal, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id(valkey))
    wait_until(lambda: state(shoal) == "snapshotting", "the snapshot has begun")
    shoal.incr("{b}n")
    wait_until(lambda: shoal.info()["mem_cluster_slot_export"], "the change waits behind the snapshot")
    assert shoal.info()["slot_migration_fork_in_progress"] == 1
    shoal.config_set("rdb-key-save-delay", 0)
    wait_until(lambda: state(shoal) == "success", "the slot has moved")
    reported = shoal.info()
    assert 30e6 < reported["total_net_cluster_slot_export_bytes"] < 31e6
    assert (reported["slot_migration_fork_in_progress"], reported["mem_cluster_slot_export"]) == (0, 0)
    shoal.config_resetstat()
    assert shoal.info()["total_net_cluster_slot_export_bytes"] == 0


def new_stream(client: redis.Redis, key: str) -> None:
    """Four entries of a producer, of which the first was given back."""
    for number in range(3):
        client.execute_command("XADD", key, "IDMP", "p", number, "*", "n", number)
    client.execute_command("XCFGSET", key, "IDMP-MAXSIZE", 50)
    client.execute_command("XADD", key, "IDMPAUTO", "p", "*", "n", 3)
    client.xgroup_create(key, "g", 0)
    [(_, entries)] = client.xreadgroup("g", "c", {key: ">"})
    client.execute_command("XNACK", key, "g", "FAIL", "IDS", 1, entries[0][0])


def description_of(client: redis.Redis, key: str) -> object:
    pending = client.xpending_range(key, "g", "-", "+", 9)
    return client.xrange(key), [(p["message_id"], p["consumer"], p["times_delivered"]) for p in pending]


def test_valkey_gets_what_it_knows_of_newer_streams(pair: Pair) -> None:
    """In the snapshot, as commands and as a payload, and among the changes behind it."""
    valkey, shoal = pair
    migrate(valkey, shoal)
    new_stream(shoal, "{b}whole")
    new_stream(shoal, "{b}holed")
    shoal.xdel("{b}holed", shoal.xrange("{b}holed")[1][0])
    shoal.execute_command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    order(shoal, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id(valkey))
    wait_until(lambda: state(shoal) == "waiting-to-pause", "the snapshot has arrived")
    new_stream(shoal, "{b}later")
    shoal.restore("{b}restored", 0, shoal.dump("{b}later"))
    keys = ["{b}whole", "{b}holed", "{b}later", "{b}restored"]
    expected = [description_of(shoal, key) for key in keys]
    shoal.execute_command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
    wait_until(lambda: state(shoal) == "success", "the slot has moved")
    assert [description_of(valkey, key) for key in keys] == expected


@pytest.mark.parametrize("making", ["ARSET {b}k 5 v", "VADD {b}k VALUES 2 1 2 m"])
def test_a_type_that_valkey_lacks_keeps_its_slot_here(pair: Pair, making: str) -> None:
    valkey, shoal = pair
    migrate(valkey, shoal)
    shoal.execute_command(*making.split())
    order(shoal, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id(valkey))
    wait_until(lambda: state(shoal) in ("failed", "success"), "it has ended")
    assert state(shoal) == "failed"
    assert shoal.exists("{b}k")
