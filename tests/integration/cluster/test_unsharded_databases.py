"""Unsharded databases over the nodes' ordinary ports: each keeps all its keys in the slot of its number."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import hiredis
import pytest

from connections import raw_client
from gossip.slots import database_slot, key_slot
from shoal.testing import Cluster, Server
from shoal.testing.options import Config
from waiting import wait_until

pytestmark = pytest.mark.costly

CLUSTERED = ("--cluster-enabled", "yes", "--cluster-databases", "4", "--cluster-node-timeout", "60000")
ON = ("--cluster-unsharded-databases", "yes")
SLOT = database_slot(1)
MOVED = f"MOVED {SLOT} "
MODULE = """
from node.modules.api import RW, WRITE, command, key, key_slot

@command(b"KEEP.OLD", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW)])
def keep_old(call, argv):
    "Copies a value to the key `old`, by the slots that they would have in database 0."
    call.db.put(b"old", key_slot(b"old"), call.db.read(argv[1], key_slot(argv[1]), call.now_ms))
    return b"+OK\\r\\n"
"""


def pipelined(client: Any, *requests: str) -> list[Any]:
    """The replies to requests that are sent together; errors as text."""
    client.send(b"".join(hiredis.pack_command(tuple(request.split())) for request in requests))
    replies = [client.reply() for _ in requests]
    return [str(reply) if isinstance(reply, hiredis.ReplyError) else reply for reply in replies]


def in_database(node: Any, index: int) -> Any:
    client = raw_client(node)
    assert client.call("SELECT", index) == b"OK"
    return client


@contextmanager
def two_primaries(config: Config | None = None, *, on_both: bool = True) -> Iterator[tuple[Server, ...]]:
    """The first has the lower 12,000 slots, with those of databases 1 to 3."""
    config = {"cluster-databases": 4, "cluster-node-timeout": 60_000, **(config or {})}
    on = {"cluster-unsharded-databases": "yes"}
    with Cluster(
        shards=2, replicas=0, config=config, node_config=[on, on if on_both else {}], joined=False
    ) as cluster:
        cluster.form(slots=[(0, 11_999), (12_000, 16_383)])
        yield cluster.nodes


@pytest.fixture
def own_pair() -> Iterator[tuple[Server, ...]]:
    with two_primaries() as nodes:
        yield nodes


def migrate(source: Any, target: Any) -> dict[bytes, Any]:
    """Moves the slot of database 1 atomically, and returns how that ended."""
    client, node_id = raw_client(source), raw_client(target).call("CLUSTER", "MYID")
    assert client.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", node_id) == b"OK"

    def ended() -> dict[bytes, Any]:
        pairs = client.call("CLUSTER", "GETSLOTMIGRATIONS")[0]
        job = dict(zip(pairs[::2], pairs[1::2], strict=True))
        return job if job[b"state"] in (b"success", b"failed") else {}

    return wait_until(ended, "the migration has ended")


@pytest.fixture(scope="module", params=[{}, {"worker-threads": 4}], ids=["main thread", "threads"])
def pair(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Server, ...]]:
    module = tmp_path_factory.mktemp("module") / "keep.py"
    module.write_text(MODULE)
    with two_primaries({"loadmodule": module, "cluster-slot-stats-enabled": "yes", **request.param}) as nodes:
        yield nodes


@pytest.fixture
def db(pair: tuple[Server, ...]) -> Iterator[Any]:
    """A client of the owner, in database 1. The keys `a` and `foo` would hash to the other node."""
    yield in_database(pair[0], 1)
    for node in pair:
        raw_client(node).call("FLUSHALL")


def test_all_keys_are_in_the_slot_of_the_databases_number(db: Any, pair: tuple[Server, ...]) -> None:
    assert db.call("CLUSTER", "KEYSLOT", "1") == SLOT
    assert pipelined(db, "MSET a 1 b 2 {c}d 3", "RENAME a foo", "PEXPIRE b 600000") == [b"OK", b"OK", 1]
    assert db.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 3
    assert sorted(db.call("CLUSTER", "GETKEYSINSLOT", SLOT, 9)) == [b"b", b"foo", b"{c}d"]
    assert db.call("CLUSTER", "SLOT-STATS", "ORDERBY", "key-count", "LIMIT", 1)[0][0] == SLOT
    assert pipelined(db, "KEYS foo", "KEYS {c}*", "SCAN 0 MATCH foo") == [
        [b"foo"],
        [b"{c}d"],
        [b"0", [b"foo"]],
    ]
    assert db.call("RANDOMKEY") in (b"b", b"foo", b"{c}d")
    cursor, _ = in_database(pair[1], 1).call("CLUSTERSCAN", "0")
    assert key_slot(cursor) == SLOT
    assert db.call("CLUSTERSCAN", cursor, "MATCH", "foo") == [b"0", [b"foo"]]


@pytest.mark.parametrize(
    "request_", ["GET a", "MGET a b", "DBSIZE", "SCAN 0", "KEYS *", "RANDOMKEY", "FLUSHDB", "EVAL return 0"]
)
def test_another_node_redirects(pair: tuple[Server, ...], request_: str) -> None:
    assert pipelined(in_database(pair[1], 1), request_) == [f"{MOVED}127.0.0.1:{pair[0].port}"]


def test_keys_and_fields_expire(db: Any) -> None:
    pipelined(db, "SET a 1 PX 1", "HSETEX foo PX 1 FIELDS 1 f v")
    wait_until(lambda: db.call("DBSIZE") == 0, "both have expired")


def test_sort_scripts_and_modules_reach_any_key(db: Any) -> None:
    pipelined(db, "RPUSH ids 1 2", "MSET w1 9 w2 3 n1 one n2 two")
    assert db.call("SORT", "ids", "BY", "w*", "GET", "n*") == [b"two", b"one"]
    body = "redis.call('set', 'a', 1) return redis.call('mget', 'a', 'n1')"
    for header in ("", "#!lua\n", "#!lua flags=no-cluster\n"):
        assert (
            db.call("EVAL", header + body, 0) == db.call("EVAL", header + body, 2, "x", "y") == [b"1", b"one"]
        )
    assert pipelined(db, "KEEP.OLD a", "GET old") == [b"OK", b"1"]


def test_a_select_in_a_pipeline_applies_to_the_requests_behind_it(db: Any) -> None:
    requests = [request for index in (0, 1, 2) for request in (f"SELECT {index}", f"SET b {index}", "GET b")]
    assert pipelined(db, *requests * 3)[2::3] == [b"0", b"1", b"2"] * 3
    for index, slot in enumerate((key_slot(b"b"), SLOT, database_slot(2))):
        assert pipelined(db, f"SELECT {index}", f"CLUSTER GETKEYSINSLOT {slot} 9") == [b"OK", [b"b"]]


def test_a_transaction_is_routed_by_its_queued_select(db: Any, pair: tuple[Server, ...]) -> None:
    client = raw_client(pair[0])
    replies = pipelined(client, "MULTI", "SELECT 1", "SET a 1", "SET foo 2", "DBSIZE", "EXEC", "MGET a foo")
    assert replies[-2:] == [[b"OK", b"OK", b"OK", 2], [b"1", b"2"]]
    assert "CROSSSLOT" in pipelined(db, "MULTI", "DEL a", "SELECT 2", "SET a 1", "EXEC")[-1]
    assert pipelined(raw_client(pair[1]), "MULTI", "SELECT 1", "SET a 1", "DISCARD")[2].startswith(MOVED)
    assert db.call("GET", "a") == b"1"


@pytest.mark.guarantee
def test_a_transaction_stops_at_a_select_that_is_no_longer_permitted(
    db: Any, pair: tuple[Server, ...]
) -> None:
    db.call("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all")
    client = raw_client(pair[0])
    pipelined(client, "AUTH app any", "MULTI", "SELECT 1", "SET a 1")
    db.call("ACL", "SETUSER", "app", "-select")
    refused, skipped = map(str, client.call("EXEC"))
    assert refused.startswith("NOPERM")
    assert "an earlier SELECT was refused" in skipped
    assert client.call("DBSIZE") == 0


def test_a_key_never_changes_its_slot(db: Any) -> None:
    pipelined(db, "MSET a 1 {1}b 2")
    for reply in pipelined(db, "MOVE a 0", "MOVE a 2", "COPY a b DB 0", "COPY {1}b {1}b DB 2"):
        assert reply.startswith("CROSSSLOT The key would change its slot")
    assert "cannot SELECT into or out of" in str(db.call("EVAL", "return redis.call('select', 0)", 0))
    assert "not allowed" in str(db.call("SWAPDB", 1, 2))
    assert pipelined(db, "COPY a {1}c DB 0", "MOVE {1}b 0", "SELECT 0", "MGET {1}b {1}c", "MOVE {1}c 1") == [
        *(1, 1, b"OK", [b"2", b"1"], 1)
    ]


def test_watches_blocked_clients_and_caches_see_changes(db: Any, pair: tuple[Server, ...]) -> None:
    watcher, waiter, cache = (in_database(pair[0], 1) for _ in range(3))
    db.call("SET", "a", 1, "PX", 600_000)
    watcher.call("WATCH", "a", "b")
    pipelined(cache, "HELLO 3", "CLIENT TRACKING on", "GET a")
    waiter.send(b"BLPOP foo b 0\r\n")
    wait_until(lambda: b"blocked_clients:1" in db.call("INFO", "clients"), "it waits")
    pipelined(db, "RPUSH foo job", "DEL a")
    assert waiter.reply() == [b"foo", b"job"]
    assert pipelined(watcher, "MULTI", "SET c 1", "EXEC")[-1] is None
    assert cache.reply() == [b"invalidate", [b"a"]]


def test_a_shard_channel_has_its_own_slot(db: Any, pair: tuple[Server, ...]) -> None:
    there = f"MOVED {key_slot(b'a')} 127.0.0.1:{pair[1].port}"
    assert pipelined(db, *["SPUBLISH a message", "SPUBLISH b message"] * 4) == [there, 0] * 4
    assert in_database(pair[1], 1).call("SSUBSCRIBE", "a") == [b"ssubscribe", b"a", 1]


def test_clients_follow_a_database_that_moves(own_pair: tuple[Server, ...]) -> None:
    source, target = own_pair
    waiter, cache = in_database(source, 1), in_database(source, 1)
    pipelined(cache, "MSET a 1 b 2", "HELLO 3", "CLIENT TRACKING on", "GET b")
    waiter.send(b"BLPOP b:jobs 0\r\n")
    assert migrate(source, target)[b"state"] == b"success"
    assert str(waiter.reply()).startswith(MOVED)
    assert cache.reply() == [b"invalidate", None]
    assert in_database(target, 1).call("MGET", "a", "b") == [b"1", b"2"]


def test_a_database_that_moves_key_by_key_is_not_seen_in_part(own_pair: tuple[Server, ...]) -> None:
    nodes = own_pair
    source, target = (in_database(node, 1) for node in nodes)
    source.call("MSET", "a", 1, "b", 2)
    target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.call("CLUSTER", "MYID"))
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.call("CLUSTER", "MYID"))
    assert source.call("MIGRATE", "127.0.0.1", nodes[1].port, "a", 1, 60_000) == b"OK"
    here, gone, *whole = pipelined(source, "GET b", "GET a", "DBSIZE", "FLUSHDB", "EVAL return 0")
    assert (here, gone) == (b"2", f"ASK {SLOT} 127.0.0.1:{nodes[1].port}")
    _, there, _, part = pipelined(target, "ASKING", "GET a", "ASKING", "KEYS *")
    assert there == b"1"
    assert all(reply.startswith("TRYAGAIN") for reply in (*whole, part))


def test_it_does_not_move_to_a_node_without_the_setting() -> None:
    with two_primaries(on_both=False) as (source, target):
        assert b"holds the unsharded database 1" in migrate(source, target)[b"message"]


@pytest.mark.guarantee
@pytest.mark.parametrize("file", ["AOF", pytest.param("snapshot", marks=pytest.mark.cache_mode)])
@pytest.mark.parametrize(("before", "after"), [((), ON), (ON, ())], ids=["switched on", "switched off"])
def test_the_setting_changes_only_while_the_databases_are_empty(
    starter: Any, file: str, before: tuple[str, ...], after: tuple[str, ...], tmp_path: Path
) -> None:
    common = (*CLUSTERED, "--dir", str(tmp_path))

    def run(setting: tuple[str, ...], *requests: str) -> list[Any]:
        node = starter.start_ready(*common, *setting)
        client = raw_client(node)
        client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16_383)
        wait_until(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO"), "it serves")
        replies = pipelined(client, *requests)
        client.send(b"SHUTDOWN SAVE\r\n")
        assert node.exit_status() == 0
        return replies

    run(before, "SET a 0", "SELECT 1", "SET a 1")
    refused = starter.start(*common, *after)
    assert refused.exit_status() == 1
    assert "Database 1 has keys that were written with cluster-unsharded-databases" in refused.logged()
    assert run(before, "SELECT 1", "GETDEL a")[-1] == b"1"
    assert run(after, "GET a", "SELECT 1", "SET a 2")[0] == b"0"
    assert run(after, "SELECT 1", "GET a")[-1] == b"2"


@pytest.mark.parametrize("others", [("--cluster-databases", "4"), ("--cluster-enabled", "yes")])
def test_it_needs_a_cluster_with_several_databases(start_node: Any, others: tuple[str, ...]) -> None:
    node = start_node(*ON, *others)
    assert node.exit_status() == 1
    assert "needs cluster-enabled yes, and cluster-databases above 1" in node.logged()
