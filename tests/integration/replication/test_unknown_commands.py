"""A replica whose primary is newer, or otherwise configured: it stops where it cannot follow, and says so."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest
import redis

from programs import program
from shoal.testing import Cluster, Error
from waiting import wait_until

VALKEY, REDIS = "valkey-9/valkey-server", "redis-8/redis-server"
UNKNOWN = ("--rename-command", "MSET", "MSETNEWER")  # a command that we do not know


@pytest.fixture
def start_primary(start_peer: Callable[..., Any]) -> Callable[..., redis.Redis]:
    """Starts a server of others; the client has its address."""

    def start(name: str, *arguments: str) -> redis.Redis:
        server = start_peer(name, "--repl-diskless-sync-delay", "0", *arguments)
        return redis.Redis(port=server.port)

    return start


def port_of(client: redis.Redis) -> int:
    return int(client.connection_pool.connection_kwargs["port"])


def follow(replica: Any, primary: redis.Redis) -> None:
    replica.follow(port_of(primary))
    wait_until(replica.is_linked, "the replica follows")


def trouble(replica: Any) -> str:
    """Which command the replica could not apply, "" while it can all."""
    return str(replica.info("replication").get("master_stream_error", ""))


def test_writes_to_a_database_that_is_not_here_go_to_no_other(lab: Any, start_primary: Any) -> None:
    """As long as it has keys no copy can be made; the old data stay. When it is empty, all is well again."""
    primary = start_primary(VALKEY, "--databases", "32")
    replica = lab.server("shoal")
    follow(replica, primary)
    primary.set("k", "of database 0")
    other = redis.Redis(port=port_of(primary), db=20)
    other.set("k", "of database 20")
    primary.set("behind", "1")
    wait_until(lambda: trouble(replica), "it stops")
    assert trouble(replica) == "SELECT: ERR DB index is out of range"
    wait_until(
        lambda: "database 20 is out of range" in str(replica.info("replication").get("master_link_error")),
        "it says why it cannot copy the data",
    )
    assert replica.info("replication")["master_link_status"] == "down"
    assert replica.info("stats")["unexpected_error_replies"] == 1
    assert replica.client.mget("k", "behind") == [b"of database 0", None]
    other.flushdb()
    replica.follow(port_of(primary))  # an order does not wait for the next try
    wait_until(replica.is_linked, "it follows again")
    assert replica.client.mget("k", "behind") == [b"of database 0", b"1"]


@pytest.mark.parametrize("name", [VALKEY, REDIS])
def test_what_an_unknown_command_wrote_comes_with_a_copy(lab: Any, start_primary: Any, name: str) -> None:
    """In the midst of a transaction, too. A replica of the replica gets it as well."""
    primary = start_primary(name, *UNKNOWN)
    primary.hset("old", mapping={"a": 1, "b": 2})
    replica, second = lab.server("shoal"), lab.server("shoal")
    follow(replica, primary)
    second.follow(replica.port)
    wait_until(second.is_linked, "the second follows the first")
    with primary.pipeline() as unit:
        unit.set("a", "1").execute_command("MSETNEWER", "b", "2", "c", "3").set("d", "4").execute()
    primary.execute_command("HGETDEL", "old", "FIELDS", 1, "a")
    primary.set("last", "1")

    def seen(client: redis.Redis) -> list[Any]:
        return [*client.mget("a", "b", "c", "d", "last"), client.hgetall("old")]

    wanted = seen(primary)
    assert None not in wanted
    for server in (replica, second):
        wait_until(
            lambda server=server: server.is_linked() and seen(server.client) == wanted,
            "all of it is there",
            not_yet=redis.BusyLoadingError,
        )
    assert trouble(replica) == ""
    assert re.search(r"stream of MASTER \S+: MSETNEWER: ERR unknown command 'MSETNEWER'", replica.logged())
    assert replica.info("stats")["unexpected_error_replies"] > 0


@pytest.mark.parametrize("name", [VALKEY, REDIS])
def test_everyday_commands_end_no_stream(lab: Any, start_primary: Any, name: str) -> None:
    """The newest servers have new words for old commands, too: Redis 8 says HSETEX for HINCRBYFLOAT.

    A second server of theirs follows the replica, since digests are not the same from make to make.
    """
    primary, last = (start_primary(name, "--enable-debug-command", "yes") for _ in range(2))
    replica = lab.server("shoal")
    follow(replica, primary)
    last.replicaof("127.0.0.1", replica.port)
    wait_until(lambda: last.info("replication")["master_link_status"] == "up", "the last one follows")
    with lab.workload(port_of(primary), seed=3) as work:
        wait_until(lambda: work.count > 3000, "enough is written")
        primary.hset("deadlines", mapping={"a": 1, "b": 2})
        primary.execute_command("HEXPIRE", "deadlines", 1000, "FIELDS", 2, "a", "b")
        primary.hincrby("deadlines", "a", 1)
        primary.hincrbyfloat("deadlines", "b", 0.5)
        primary.execute_command("MSETEX", 2, "k", "v", "l", "w", "EX", 1000)
        primary.execute_command("SET", "k", "w", "IFEQ", "v")

    def is_equal() -> bool:
        offsets = {client.info("replication")["master_repl_offset"] for client in (primary, last)}
        return len(offsets) == 1 and primary.execute_command("DEBUG DIGEST") == last.execute_command(
            "DEBUG DIGEST"
        )

    wait_until(is_equal, "the same data")
    expiry_times = ("HPEXPIRETIME", "deadlines", "FIELDS", 2, "a", "b")
    assert primary.execute_command(*expiry_times) == replica.call(*expiry_times)
    assert replica.info("stats")["unexpected_error_replies"] == 0
    assert primary.info("stats")["sync_full"] == 1


def test_data_that_differ_are_copied_anew(lab: Any, start_primary: Any) -> None:
    primary = start_primary(VALKEY)
    replica = lab.server("shoal")
    follow(replica, primary)
    replica.call("CONFIG", "SET", "replica-read-only", "no")
    replica.call("SET", "k", "not the primary's")
    replica.call("CONFIG", "SET", "replica-read-only", "yes")
    primary.rpush("k", "x")
    wait_until(
        lambda: replica.call("TYPE", "k") == b"list",
        "the primary's data are there",
        not_yet=redis.BusyLoadingError,
    )
    assert re.search(r"Cannot apply the replication stream of MASTER \S+: RPUSH: WRONGTYPE", replica.logged())


def test_it_ends_where_propagation_errors_panic(lab: Any, start_primary: Any) -> None:
    primary = start_primary(VALKEY, *UNKNOWN)
    replica = lab.server("shoal", "--propagation-error-behavior", "panic-on-replicas")
    follow(replica, primary)
    primary.execute_command("MSETNEWER", "b", "2")
    assert replica.process.wait(lab.deadline_s) == 1
    assert "could not apply the command 'MSETNEWER' from its primary" in replica.logged()


def test_an_append_only_file_with_an_unknown_command_is_left_alone(
    lab: Any, start_peer: Callable[..., Any]
) -> None:
    server = start_peer(VALKEY, "--appendonly", "yes", *UNKNOWN)
    client = redis.Redis(port=server.port)
    client.set("a", "1")
    client.execute_command("MSETNEWER", "b", "2")
    server.process.terminate()
    server.process.wait()
    with pytest.raises(AssertionError, match="Unknown command 'MSETNEWER' reading the append only file"):
        lab.server("shoal", "--dir", str(server.directory))


def findings(port: int) -> dict[str, dict[str, Any]]:
    """Of `ctl cluster check`, by their codes."""
    command = [sys.executable, "-m", "ctl.cli", "cluster", "check", f"127.0.0.1:{port}", "--json"]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    return {each["code"]: each for each in json.loads(run.stdout)["findings"]}


@pytest.mark.cache_mode
def test_a_replica_that_lacks_writes_takes_over_by_order_only() -> None:
    """Valkey 9 with several databases in a cluster, where a node of Shoal has one."""
    config = {"cluster-node-timeout": 15_000, "cluster-ping-interval": 500, "cluster-databases": 4}
    with Cluster(replicas=0, server=[program(VALKEY)] * 3, config=config) as cluster:
        first = cluster.primary_of("k")
        replica = cluster.join(cluster.start_node(config={"cluster-databases": 1}), replica_of=first)
        wait_until(lambda: first.call("SET", "k", "of database 0"), "it serves", not_yet=Error)
        wait_until(lambda: replica.call("DBSIZE") == 1, "it has the key")
        redis.Redis(port=first.port, db=3).set("k", "of database 3")
        wait_until(lambda: trouble(redis.Redis(port=replica.port)), "it stops")
        found = findings(replica.port)["stream-error"]
        assert found["severity"] == "warning"
        assert f"{replica.address} cannot apply a command of its primary: SELECT" in found["text"]

        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-node-timeout", 1000)
        first.kill()
        reason = "Currently unable to failover: This replica could not apply some writes."
        wait_until(lambda: reason in replica.log, "it says why it does not take over")
        assert replica.call("ROLE")[0] == b"slave"
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: replica.call("ROLE")[0] == b"master", "it obeys")
        wait_until(lambda: replica.call("GET", "k") == b"of database 0", "it serves", not_yet=Error)
