"""A confirmed write is in the append-only files of the primary and the replica, however slow their disks are.

Each test kills both nodes while an fsync is in progress, starts them again apart, and counts.
"""

import resource
from collections.abc import Callable
from typing import Any

import pytest
import redis

from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # appendfsync everysec; persistence/test_synced_writes.py has the default

EVERYSEC = ("--appendonly", "yes", "--appendfsync", "everysec")
DURABLE = ("min-replicas-to-acknowledge", 1, "min-replicas-acknowledge-timeout", 60_000)
COUNT = 20
FILE_BYTES_MAX = 50_000


def start_pair(lab: Any, *arguments: str, durable: int = 2) -> tuple[Any, Any]:
    """A primary and its replica, with complete files; the first `durable` of them are in the durable mode."""
    primary, replica, _ = lab.pair("shoal→shoal", *EVERYSEC, *arguments)
    wait_until(lambda: "AOF rewrite finished successfully" in replica.logged(), "the replica has its files")
    wait_until(lambda: primary.call("WAIT", 1, 100) == 1, "the replica acknowledges")
    for server in (primary, replica)[:durable]:
        server.call("CONFIG", "SET", *DURABLE)
    if durable:
        wait_until(lambda: primary.info("replication")["confirmation_state"] == "ok", "the replica confirms")
    return primary, replica


def stall_syncs(primary: Any, replica: Any) -> None:
    """Returns when both nodes are in an fsync that outlasts the test."""
    for server in (primary, replica):
        wait_until(lambda server=server: not is_syncing(server), "the last fsync is over")
        server.call("DEBUG", "FAULT", "SLOW-SYNC", 60_000, 600_000)
    wait_until(lambda: primary.call("INCR", "n") and is_syncing(primary) and is_syncing(replica), "both sync")


def is_syncing(server: Any) -> bool:
    return bool(server.info("persistence")["aof_pending_bio_fsync"])


def lengths_after_kill(*servers: Any) -> list[int]:
    for server in servers:
        server.process.kill()
    for server in servers:
        server.end()
        server.begin()
    return [server.call("LLEN", "log") for server in servers]


def plainly(primary: Any) -> None:
    primary.call("RPUSH", "log", "x")


def in_a_transaction(primary: Any) -> None:
    primary.client.pipeline().incr("n").rpush("log", "x").execute()


def in_a_script(primary: Any) -> None:
    primary.call("EVAL", "return redis.call('RPUSH', KEYS[1], 'x')", 1, "log")


def by_a_blocked_client(primary: Any) -> None:
    with redis.Redis(port=primary.port, single_connection_client=True) as worker:
        worker.connection.send_command("BLMOVE", "jobs", "log", "LEFT", "LEFT", 0)
        wait_until(lambda: primary.info("clients")["blocked_clients"], "the worker is blocked")
        primary.call("RPUSH", "jobs", "x")
        assert worker.connection.read_response() == b"x"


@pytest.mark.parametrize("write", [plainly, in_a_transaction, in_a_script, by_a_blocked_client])
def test_confirmed_writes_survive(lab: Any, write: Callable[[Any], None]) -> None:
    primary, replica = start_pair(lab)
    stall_syncs(primary, replica)
    for _ in range(COUNT):
        write(primary)
    assert lengths_after_kill(primary, replica) == [COUNT, COUNT]


def test_with_io_threads(lab: Any, threaded: list[str]) -> None:
    primary, replica = start_pair(lab, *threaded)
    stall_syncs(primary, replica)
    for _ in range(COUNT):
        plainly(primary)
    assert lengths_after_kill(primary, replica) == [COUNT, COUNT]


@pytest.mark.parametrize("spares_the_disk", ["no", "yes"])
def test_during_and_after_a_rewrite(lab: Any, spares_the_disk: str) -> None:
    primary, replica = start_pair(lab, "--no-appendfsync-on-rewrite", spares_the_disk)
    stall_syncs(primary, replica)
    for server in (primary, replica):
        server.call("BGREWRITEAOF")
    for _ in range(COUNT):
        plainly(primary)
    assert lengths_after_kill(primary, replica) == [COUNT, COUNT]


def test_a_replica_that_is_not_in_the_durable_mode_itself(lab: Any) -> None:
    primary, replica = start_pair(lab, durable=1)
    stall_syncs(primary, replica)
    for _ in range(COUNT):
        plainly(primary)
    assert lengths_after_kill(primary, replica) == [COUNT, COUNT]


def test_a_replica_has_written_what_wait_counts_and_waitaof_counts_no_unsynced_write(lab: Any) -> None:
    primary, replica = start_pair(lab, durable=0)
    stall_syncs(primary, replica)
    plainly(primary)
    assert primary.call("WAIT", 1, 0) == 1
    assert primary.call("WAITAOF", 1, 1, 1) == [0, 0]
    assert lengths_after_kill(replica) == [1]


def fill_disk(server: Any) -> None:
    """The node's append-only file cannot grow any more; its log, which is shorter, can."""
    assert server.info("persistence")["aof_current_size"] > FILE_BYTES_MAX
    resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (FILE_BYTES_MAX, resource.RLIM_INFINITY))


def test_a_write_that_the_primary_cannot_append_is_not_confirmed(lab: Any) -> None:
    primary, _ = start_pair(lab)
    primary.call("SET", "long", "x" * 100_000)
    fill_disk(primary)
    with pytest.raises(redis.ResponseError, match=r"^UNCONFIRMED .* append-only file: File too large"):
        plainly(primary)
    with pytest.raises(redis.ResponseError, match="MISCONF"):
        plainly(primary)


@pytest.mark.parametrize("ignores", ["no", "yes"])
def test_a_write_that_the_replica_cannot_append_is_not_confirmed(lab: Any, ignores: str) -> None:
    primary, replica = start_pair(lab, "--replica-ignore-disk-write-errors", ignores)
    primary.call("SET", "long", "x" * 100_000)
    fill_disk(replica)
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 300)
    with pytest.raises(redis.ResponseError, match=r"^UNCONFIRMED "):
        plainly(primary)


def test_outside_the_durable_mode_a_replica_may_ignore_its_disk(lab: Any) -> None:
    primary, replica = start_pair(lab, "--replica-ignore-disk-write-errors", "yes", durable=0)
    primary.call("SET", "long", "x" * 100_000)
    assert primary.call("WAIT", 1, 0) == 1
    fill_disk(replica)
    plainly(primary)
    assert primary.call("WAIT", 1, 0) == 1
