"""Atomic slot migration between Shoal and Redis 8.8, in both directions, and what fails on the way."""

import json
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import pytest
import redis

from held_snapshots import HELD_US
from slot_moves import REDIS, SLOT, Node, attach, fill, form
from waiting import standing_still, wait_until

pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]

GONE = (redis.ConnectionError, redis.TimeoutError)


class Pair(NamedTuple):
    """Two primaries; `source` has SLOT."""

    source: Node
    target: Node


@pytest.fixture
def nodes(cluster_node: Callable[..., Node]) -> list[Node]:
    """One of Redis and one of Shoal."""
    return [cluster_node(server=REDIS), cluster_node()]


@pytest.fixture(params=["from Redis", "from Shoal"])
def pair(request: pytest.FixtureRequest, nodes: list[Node]) -> Pair:
    source, target = nodes if request.param == "from Redis" else nodes[::-1]
    form(source, target)
    return Pair(source, target)


def fetch(pair: Pair) -> str:
    return str(pair.target.order("CLUSTER MIGRATION", "IMPORT", SLOT, SLOT))


def call(client: redis.Redis, *args: str) -> Any:
    """The reply, an error as its text."""
    try:
        return client.execute_command(*args)
    except redis.ResponseError as refused:
        return str(refused)


def test_a_slot_moves_with_all_that_is_written_meanwhile(pair: Pair) -> None:
    """And back, with every type."""
    source, target = pair
    fill(source, 20_000)
    client = source.client
    client.rpush("{b}l", *range(1000))
    client.hset("{b}h", mapping={"a": 1, "b": 2})
    client.execute_command("HEXPIRE", "{b}h", 1000, "FIELDS", 1, "a")
    client.sadd("{b}s", "x", 1, 2)
    client.zadd("{b}z", {"m": 1.5})
    client.xadd("{b}x", {"f": "v"})
    client.set("{b}e", "v", ex=1000)
    client.function_load("#!lua name=lib\nredis.register_function('f', function() return 1 end)")
    written = client.incr("{b}n")
    name = fetch(pair)
    while isinstance(last := call(client, "INCR", "{b}n"), int):
        written = last
    wait_until(lambda: target.task()["state"] == "completed", "it is told")
    assert target.client.get("{b}n") == str(written)
    wait_until(lambda: source.task()["state"] == "completed", "the source has heard")
    assert (source.task()["id"], source.task()["operation"], target.task()["operation"]) == (
        name, "migrate", "import",
    )  # fmt: skip
    wait_until(lambda: source.keys() == 0, "the source has deleted its keys")

    for node in (target, source):
        assert node.keys() == 20_007
        assert node.client.lrange("{b}l", 0, -1) == [str(number) for number in range(1000)]
        assert node.client.hgetall("{b}h") == {"a": "1", "b": "2"}
        assert 900 < node.client.execute_command("HTTL", "{b}h", "FIELDS", 1, "a")[0] <= 1000
        assert node.client.smembers("{b}s") == {"x", "1", "2"}
        assert (node.client.zscore("{b}z", "m"), node.client.xlen("{b}x")) == (1.5, 1)
        assert 900 < node.client.ttl("{b}e") <= 1000
        assert node.client.fcall("f", 0) == 1
        if node is target:
            back = Pair(target, source)
            wait_until(partial(fetch, back), "it may go back", not_yet=(redis.ResponseError,))
            wait_until(lambda: source.task()["state"] == "completed", "it is back")
            wait_until(lambda: source.keys() == 20_007, "it is served")


def fill_and_hold(source: Node) -> None:
    """Writes 6,000 keys to SLOT, whose migration then lasts a minute or more."""
    fill(source, 6000)
    if "shoal_version" in source.client.info("server"):
        source.order("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    else:
        source.client.config_set("rdb-key-save-delay", 10_000)


@pytest.mark.slow
def test_a_migration_is_cancelled(pair: Pair) -> None:
    source, target = pair
    fill_and_hold(source)
    name = fetch(pair)
    assert target.order("CLUSTER MIGRATION", "CANCEL", "ID", name) == 1
    assert target.task()["state"] == "canceled"
    assert "Cancelled due to user request" in target.task()["last_error"]
    assert target.order("CLUSTER MIGRATION", "CANCEL", "ALL") == 0
    assert source.keys() == 6000
    wait_until(lambda: target.keys() == 0, "what had come is gone")
    source.client.set("{b}1", "w")


def test_an_import_is_cancelled_at_once_and_the_next_is_told_of_its_clean_up(nodes: list[Node]) -> None:
    source, target = pair = Pair(*nodes)
    form(source, target)
    with standing_still(source.server.pid):
        fetch(pair)
        # An import that has not begun has nothing to clean up.
        wait_until(lambda: target.task()["state"] == "auth-reply", "the import waits for the source")
        transaction = target.client.pipeline()
        for args in (("CANCEL", "ALL"), ("STATUS", "ALL"), ("IMPORT", SLOT, SLOT)):
            transaction.execute_command("CLUSTER MIGRATION", *args)
        count, tasks, refusal = transaction.execute(raise_on_error=False)
    assert count == 1
    assert "canceled" in str(tasks)
    assert "clean-up of an earlier import of these slots is already in progress" in str(refusal)
    wait_until(partial(fetch, pair), "the clean-up is over", not_yet=(redis.ResponseError,))


def test_the_source_is_killed(pair: Pair) -> None:
    """The target keeps nothing, says why, and tries again."""
    source, target = pair
    fill(source, 500)
    source.server.pause()  # so that the slot cannot move first
    fetch(pair)
    source.server.kill()
    wait_until(lambda: target.task()["last_error"], "the target tells of it")
    wait_until(lambda: target.keys() == 0, "the target has deleted what had come")
    assert target.order("CLUSTER MIGRATION", "CANCEL", "ALL") == 1
    assert target.task()["state"] == "canceled"


@pytest.mark.slow
def test_the_target_is_killed(pair: Pair) -> None:
    """The source keeps the slot."""
    source, target = pair
    fill_and_hold(source)
    fetch(pair)
    wait_until(lambda: source.task().get("state"), "the source has been asked")
    target.server.kill()
    wait_until(lambda: source.task()["state"] == "failed", "the source tells of it")
    assert source.keys() == 6000


def slow_snapshot(source: Node) -> None:
    """Redis takes a minute for the snapshot of SLOT, and sends some of it all the time."""
    fill(source, 6000, 20_000)
    source.client.config_set("rdb-key-save-delay", 10_000)


@pytest.mark.parametrize("pair", ["from Redis"], indirect=True)
def test_a_source_that_stands_still_is_abandoned(pair: Pair) -> None:
    source, target = pair
    target.client.config_set("repl-timeout", 1)
    with standing_still(source.server.pid):
        fetch(pair)
        wait_until(lambda: "in time" in target.task()["last_error"], "the target tells of it")
    wait_until(lambda: target.task()["state"] == "completed", "it has tried again")


@pytest.mark.slow
@pytest.mark.parametrize("pair", ["from Redis"], indirect=True)
def test_changes_that_wait_for_the_snapshot_have_a_limit(pair: Pair) -> None:
    """The rest stays with the source."""
    source, target = pair
    slow_snapshot(source)
    target.client.config_set("replica-full-sync-buffer-limit", 1_000_000)
    fetch(pair)
    wait_until(lambda: target.client.info()["total_net_cluster_slot_import_bytes"] > 50_000, "it has begun")
    fill(source, 3000, 10_000)
    wait_until(lambda: target.client.info()["mem_cluster_slot_import"] > 1_000_000, "changes wait")
    assert source.client.info()["mem_cluster_slot_migration_output_buffer"] > 10_000_000
    assert target.client.info()["mem_cluster_slot_migration_input_buffer_peak"] < 2_000_000


def test_a_target_that_stands_still_during_the_snapshot_is_abandoned(
    cluster_node: Callable[..., Node],
) -> None:
    """Its snapshot would keep the source from saving."""
    source = cluster_node({"rdb-key-save-delay": HELD_US})
    target = cluster_node(server=REDIS)
    form(source, target)
    fill(source, 3000, 20_000)
    fetch(Pair(source, target))
    wait_until(lambda: source.client.info()["slot_migration_fork_in_progress"], "the snapshot has begun")
    with standing_still(target.server.pid):
        source.client.config_set("repl-timeout", 1, "rdb-key-save-delay", 0)
        wait_until(lambda: "Timed out writing" in source.task()["last_error"], "the source tells of it")
        assert not source.client.info()["slot_migration_fork_in_progress"]
    assert source.keys() == 3000


def test_a_replica_follows_its_primary_of_redis(nodes: list[Node], cluster_node: Callable[..., Node]) -> None:
    """Keys that come are those of Redis's replicas only when the slot is; what has left is deleted there."""
    primary, source = nodes
    replica = cluster_node()
    form(source, primary)
    attach(replica, primary)
    fill(source, 500)
    fetch(Pair(source, primary))
    wait_until(lambda: replica.keys() == 500, "the replica has the slot")
    wait_until(lambda: source.task()["state"] == "completed", "the source has heard")
    wait_until(lambda: fetch(Pair(primary, source)), "it may go back", not_yet=(redis.ResponseError,))
    wait_until(lambda: source.task()["state"] == "completed", "it is back")
    wait_until(lambda: replica.keys() == 0, "the replica has deleted the slot")
    assert replica.client.info("replication")["master_link_status"] == "up"


ERRORS = """
STATUS
STATUS ID
STATUS ID x
STATUS ALL x
STATUS x
CANCEL x
CANCEL ID
CANCEL ID x
CANCEL ALL
IMPORT 0
IMPORT 0 x
IMPORT 5 3
IMPORT 5 6 6 7
IMPORT 0 16384
IMPORT 0 1
x y
""".strip().splitlines()


def test_orders_are_answered_as_redis_does(nodes: list[Node]) -> None:
    for node in nodes:
        form(node)
    for args in ERRORS:
        replies = [call(node.client, "CLUSTER MIGRATION", *args.split()) for node in nodes]
        assert replies[0] == replies[1], args


@pytest.mark.slow
def test_clients_that_listen_for_moves_follow_by_redirections(pair: Pair) -> None:
    """Redis 8.8 knows no CLIENT MAINT_NOTIFICATIONS, which redis-py asks for by default; nor do we."""
    replies = [call(node.client, "CLIENT MAINT_NOTIFICATIONS", "ON") for node in pair]
    assert replies[0] == replies[1]
    assert "unknown subcommand" in replies[0]
    with redis.RedisCluster(
        "127.0.0.1", pair.source.server.port, protocol=3, decode_responses=True
    ) as cluster:
        cluster.set("{b}n", 0)
        fetch(pair)
        written = 0
        while pair.target.task()["state"] != "completed":
            written = cluster.incr("{b}n")
        assert cluster.incr("{b}n") == written + 1


def test_ctl_takes_the_way_that_both_know(pair: Pair, ctl: Callable[..., str]) -> None:
    """Without being asked to, and back."""
    fill(pair.source, 500)
    for source, target in (pair, pair[::-1]):
        address, to = f"127.0.0.1:{source.server.port}", str(target.server.port)
        reported = json.loads(
            ctl("reshard", "--addr", address, "--to", to, "--slot", str(SLOT), "--yes", "--json")
        )
        assert reported["atomic_slots"] == 1, reported
        assert target.keys() == 500
        wait_until(lambda source=source: source.keys() == 0, "the source has deleted its keys")
