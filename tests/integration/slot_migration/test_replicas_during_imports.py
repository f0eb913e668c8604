"""A primary imports slots, and its replicas and append-only file have to keep up."""

import resource
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest
import redis

from gossip.slots import database_slot
from node.slot_migration.job import MigrationState
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import standing_still, wait_until

CONFIG = {"cluster-node-timeout": 60_000}
SLOT = database_slot(1)


def connect(server: Server, db: int = 0) -> redis.Redis:
    return redis.Redis(server.host, server.port, db, protocol=2, decode_responses=True, socket_timeout=60)


def call(server: Server, *args: object, db: int = 0) -> Any:
    with connect(server, db) as client:
        return client.execute_command(*args)


def latest_job(server: Server) -> dict[str, Any]:
    fields = call(server, "CLUSTER GETSLOTMIGRATIONS")[0]
    return dict(zip(fields[::2], fields[1::2], strict=True))


class Move:
    """Database 1 is about to move from `source` to `target`. The target owns `key` in database 0."""

    def __init__(self, cluster: Cluster) -> None:
        cluster.settle()
        self.source = cluster.primary_of("{1}")
        self.key = next(key for key in "ab" if cluster.primary_of(key) is not self.source)
        self.target = cluster.primary_of(self.key)
        [self.replica] = cluster.replicas_of(self.key)
        call(self.source, "SET", "moved", 0, db=1)

    def start(self, *, pulled: bool = False, slot: int = SLOT) -> None:
        if pulled:
            call(self.target, "CLUSTER MIGRATION", "IMPORT", slot, slot)
        else:
            target_id = call(self.target, "CLUSTER MYID")
            call(self.source, "CLUSTER MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)

    @contextmanager
    def under_way(self, *, pulled: bool = False) -> Iterator[None]:
        """The block runs between the snapshot and the hand-over."""
        call(self.source, "DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        self.start(pulled=pulled)
        self.wait_for("waiting-to-pause")
        yield
        call(self.source, "DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)

    def wait_for(self, state: str) -> None:
        wait_until(lambda: latest_job(self.source)["state"] == state, state, not_yet=IndexError)

    def write_at_source(self) -> None:
        """Returns when the target has applied the write."""
        before = call(self.target, "INFO")["master_repl_offset"]
        call(self.source, "APPEND", "moved", "x" * 100, db=1)
        wait_until(lambda: call(self.target, "INFO")["master_repl_offset"] > before + 100)

    def assert_copies_are_equal(self) -> None:
        """Compares the replica, and the files of both nodes, with the target."""
        wait_until(lambda: not call(self.target, "INFO")["slot_migrations_ongoing"], "its imports have ended")
        offset = call(self.target, "INFO")["master_repl_offset"]
        wait_until(lambda: call(self.replica, "INFO")["slave_repl_offset"] >= offset)
        digest = call(self.target, "DEBUG", "DIGEST")
        assert call(self.replica, "DEBUG", "DIGEST") == digest
        for node in (self.target, self.replica):
            wait_until(lambda node=node: call(node, "DEBUG", "LOADAOF"), not_yet=redis.ResponseError)
            assert call(node, "DEBUG", "DIGEST") == digest


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(shards=2, proxy=True, config=CONFIG) as started:
        yield started


@pytest.fixture
def move(cluster: Cluster) -> Move:
    cluster.reset()
    return Move(cluster)


@pytest.mark.parametrize(
    ("pulled", "end"),
    [
        (False, "success"),
        pytest.param(True, "success", marks=pytest.mark.slow),
        pytest.param(False, "cancelled", marks=pytest.mark.slow),
    ],
)
def test_transactions_and_scripts_stay_in_their_database(move: Move, pulled: bool, end: str) -> None:
    full_syncs = call(move.target, "INFO")["sync_full"]
    with move.under_way(pulled=pulled), connect(move.target) as client, connect(move.source, 1) as other:
        client.pipeline().incr(move.key).incr(move.key).execute()
        move.write_at_source()
        client.client_kill_filter(_type="replica")
        client.eval("redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[1])", 1, move.key)
        other.pipeline().incr("x").incr("y").execute()
        move.write_at_source()
        client.bgrewriteaof()
        if end == "cancelled":
            call(move.source, "CLUSTER CANCELSLOTMIGRATIONS")
    move.wait_for(end)
    move.assert_copies_are_equal()
    assert call(move.target, "INFO")["sync_full"] == full_syncs


def outrun_replicas(move: Move) -> None:
    """Writes more to the target than sockets hold, and less than the output limit for replicas."""
    for _ in range(50):
        call(move.target, "SET", move.key, bytes(1_000_000))


def start_postponed(move: Move, *, pulled: bool) -> None:
    line = "waiting for a replica to catch up"
    before = move.target.log.count(line)
    move.start(pulled=pulled)
    wait_until(lambda: move.target.log.count(line) > before, "the import waits")


@pytest.mark.parametrize(
    ("pulled", "state"),
    [
        (False, MigrationState.ESTABLISHING.value),
        pytest.param(True, MigrationState.CONNECTING.value, marks=pytest.mark.slow),
    ],
)
def test_an_import_waits_for_a_replica_that_is_far_behind(move: Move, pulled: bool, state: str) -> None:
    with standing_still(move.replica.pid):
        outrun_replicas(move)
        start_postponed(move, pulled=pulled)
        call(move.source, "SET", "moved", 1, db=1)
        assert latest_job(move.target if pulled else move.source)["state"] == state
    move.wait_for("success")
    assert call(move.target, "GET", "moved", db=1) == "1"


@pytest.mark.parametrize("pulled", slow_after(1, [False, True]))
def test_a_replica_that_falls_behind_later_does_not_hold_the_handover(move: Move, pulled: bool) -> None:
    call(move.target, "CONFIG SET", "repl-timeout", 600)
    with standing_still(move.replica.pid):
        with move.under_way(pulled=pulled):
            outrun_replicas(move)
        move.wait_for("success")


@pytest.mark.slow
@pytest.mark.parametrize(("pulled", "capability"), [(False, b"psync2"), (True, b"observer")])
def test_the_wait_for_a_link_that_never_reads_is_bounded(move: Move, pulled: bool, capability: bytes) -> None:
    """A backup's link is an observer. After SYNC, repl-timeout does not close the link."""
    with socket.create_connection((move.target.host, move.target.port)) as link:
        link.sendall(b"REPLCONF capa %b\r\n" % capability)
        assert link.recv(5) == b"+OK\r\n"
        link.sendall(b"SYNC\r\n")
        wait_until(lambda: call(move.target, "INFO")["slave1"]["state"] == "online", not_yet=KeyError)
        outrun_replicas(move)
        call(move.target, "CONFIG SET", "repl-timeout", 6)
        start_postponed(move, pulled=pulled)
        call(move.target, "CONFIG SET", "repl-timeout", 60)
        move.wait_for("success")
        assert max(int(each["omem"]) for each in call(move.target, "CLIENT LIST")) > 8 << 20


def test_imported_writes_are_not_part_of_a_slow_script(move: Move) -> None:
    script = """redis.set_repl(redis.REPL_NONE)
        while tonumber(redis.call('INFO', 'stats'):match('slot_import_bytes:(%d+)')) < 50000 do end"""
    call(move.target, "CONFIG SET", "busy-reply-threshold", 1)
    with move.under_way(), connect(move.target) as client:
        connection = client.connection_pool.get_connection()
        connection.send_command("EVAL", script, 0)
        wait_until(lambda: "Slow script detected" in move.target.log)
        call(move.source, "SET", "long", "v" * 50_000, db=1)
        connection.read_response()
    move.wait_for("success")
    move.assert_copies_are_equal()


def restart_for_full_sync(move: Move) -> None:
    full_syncs = call(move.target, "INFO")["sync_full"]
    move.replica.kill()
    move.replica.restart()
    wait_until(lambda: call(move.target, "INFO")["sync_full"] > full_syncs, "it asks for a snapshot")


@pytest.mark.parametrize(
    ("pulled", "directive"),
    [
        (False, "min-replicas-to-acknowledge"),
        pytest.param(True, "min-replicas-to-acknowledge", marks=pytest.mark.slow),
        pytest.param(False, "min-replicas-to-write", marks=pytest.mark.slow),
    ],
)
def test_an_import_yields_to_a_replica_that_writes_need(move: Move, pulled: bool, directive: str) -> None:
    call(move.target, "CONFIG SET", directive, 1)
    with move.under_way(pulled=pulled):
        restart_for_full_sync(move)
        wait_until(lambda: call(move.target, "SET", move.key, 1), not_yet=redis.ResponseError)
    if not pulled:  # a pulled import is retried by its target
        move.wait_for("failed")
        assert "full sync" in latest_job(move.target)["message"]
        move.start()
    move.wait_for("success")
    move.assert_copies_are_equal()


@pytest.mark.slow
def test_a_reshard_survives_the_full_sync(move: Move, ctl: Callable[..., str]) -> None:
    call(move.target, "CONFIG SET", "min-replicas-to-acknowledge", 1)
    call(move.source, "DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)

    def interrupt() -> None:
        try:
            move.wait_for("waiting-to-pause")
            restart_for_full_sync(move)
        finally:
            call(move.source, "DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)

    with ThreadPoolExecutor() as pool:
        interruption, target = pool.submit(interrupt), move.target.address
        ctl("reshard", "--addr", target, "--slot", str(SLOT), "--to", target, "--yes")
        interruption.result()
    assert call(move.target, "GET", "moved", db=1) == "0"
    move.assert_copies_are_equal()


@pytest.mark.parametrize("pulled", slow_after(1, [False, True]))
@pytest.mark.parametrize("waiter", slow_after(1, ["replica", "rewrite"]))
def test_overlapping_imports_do_not_starve_a_snapshot(move: Move, pulled: bool, waiter: str) -> None:
    with move.under_way(pulled=True):
        first = latest_job(move.target)["name"]
        if waiter == "replica":
            restart_for_full_sync(move)
        else:
            call(move.target, "BGREWRITEAOF")
        move.start(pulled=pulled, slot=SLOT + 1)
        wait_until(
            lambda: latest_job(move.target)["name"] != first or "import is waiting" in move.target.log,
            "the target has the second request",
        )
        call(move.target, "CLUSTER MIGRATION", "CANCEL", "ID", first)
        wait_until(lambda: call(move.replica, "INFO")["master_link_status"] == "up")
        wait_until(lambda: not call(move.target, "INFO")["aof_rewrite_scheduled"])
    move.wait_for("success")
    move.assert_copies_are_equal()


def test_the_sources_replica_syncs_during_the_migration(cluster: Cluster, move: Move) -> None:
    [replica] = cluster.replicas_of("{1}")
    call(move.source, "CONFIG SET", "min-replicas-to-acknowledge", 1)
    with move.under_way():
        replica.kill()
        replica.restart()
        wait_until(lambda: call(move.source, "SET", "moved", 1, db=1), not_yet=redis.ResponseError)
    move.wait_for("success")
    assert call(move.target, "GET", "moved", db=1) == "1"


def test_a_durable_handover_needs_only_the_required_replicas(move: Move) -> None:
    call(move.target, "CONFIG SET", "min-replicas-to-acknowledge", 1, "repl-timeout", 600)
    with socket.create_connection((move.target.host, move.target.port)) as silent_replica:
        silent_replica.sendall(b"PSYNC ? -1\r\n")
        wait_until(lambda: call(move.target, "INFO")["slave1"]["state"] == "online", not_yet=KeyError)
        move.start()
        move.wait_for("success")


def test_a_target_that_cannot_write_its_aof_is_replaced_and_the_slot_stays(
    new_cluster: Callable[..., Cluster],
) -> None:
    move = Move(new_cluster(2, CONFIG, replicas=1, proxy=True))
    call(move.source, "SET", "moved", "x" * 300_000, db=1)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.prlimit(move.target.pid, resource.RLIMIT_FSIZE, (200_000, hard_limit))
    move.start()
    move.wait_for("failed")
    wait_until(lambda: call(move.replica, "ROLE")[0] == "master", "the replica takes over")
    assert call(move.source, "STRLEN", "moved", db=1) == 300_000


@pytest.mark.cache_mode
@pytest.mark.parametrize("pulled", [False, True])
def test_a_cache_that_cannot_write_its_aof_takes_no_slots(
    new_cluster: Callable[..., Cluster], pulled: bool
) -> None:
    move = Move(new_cluster(2, CONFIG | {"appendonly": "yes"}, replicas=1, proxy=True))
    wait_until(lambda: not call(move.target, "INFO")["aof_rewrite_in_progress"])
    call(move.source, "SET", "moved", "x" * 300_000, db=1)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.prlimit(move.target.pid, resource.RLIMIT_FSIZE, (200_000, limits[1]))
    move.start(pulled=pulled)
    wait_until(lambda: "cannot write its AOF" in latest_job(move.target)["message"], not_yet=IndexError)
    move.wait_for("failed")
    assert call(move.source, "STRLEN", "moved", db=1) == 300_000
    resource.prlimit(move.target.pid, resource.RLIMIT_FSIZE, limits)
    wait_until(lambda: call(move.target, "INFO")["aof_last_write_status"] == "ok")
    move.assert_copies_are_equal()
