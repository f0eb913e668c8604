"""Setting the wall clock moves expiry times and timestamps, but no timeout, pause, age or period."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest

from connections import raw_client
from preloaded import SHIFTED_CLOCK, SharedNumber, preloaded
from waiting import wait_until

HOUR_S = 3600
HOUR_MS = 1000 * HOUR_S
DAY_S = 24 * HOUR_S


@pytest.fixture
def set_clock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Sets the wall clock of the nodes that the test starts: so many seconds ahead of ours."""
    shift = SharedNumber(tmp_path / "shift")
    monkeypatch.setenv("LD_PRELOAD", preloaded(SHIFTED_CLOCK, tmp_path))
    monkeypatch.setenv("CLOCK_SHIFT", str(shift.path))
    return shift.set


def info(client: Any) -> dict[str, str]:
    return dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)


def send(node: Any, *arguments: str | int) -> Any:
    """A new client that has sent a request and has not read the reply."""
    client = node.connect()
    client.send(hiredis.pack_command(arguments))
    return client


def let_timers_and_cron_run(client: Any) -> None:
    """The node checks its clients and replicas once a second."""
    assert client.call("WAIT", 99, 1100) < 99


@pytest.mark.slow
def test_waits_outlast_a_step_forwards(set_clock, command_starter):
    node = command_starter.start_ready()
    client = node.connect()
    assert client.call("HOTKEYS", "START", "METRICS", 1, "CPU", "DURATION", HOUR_S) == b"OK"
    send(node, "BLPOP", "list", HOUR_S)
    send(node, "XREAD", "BLOCK", HOUR_MS, "STREAMS", "stream", "$")
    send(node, "WAIT", 1, HOUR_MS)
    send(node, "WAITAOF", 0, 1, HOUR_MS)
    node.connect().send(b"BZPOPMIN inline %d\r\n" % HOUR_S)  # takes the path through Python
    wait_until(lambda: info(client)["blocked_clients"] == "5", "all are blocked")
    client.call("CLIENT", "PAUSE", HOUR_MS, "WRITE")

    set_clock(DAY_S)
    let_timers_and_cron_run(client)
    fields = info(client)
    assert (fields["blocked_clients"], fields["paused_actions"]) == ("5", "write")
    assert 0 < int(fields["paused_timeout_milliseconds"]) <= HOUR_MS
    assert fields["hotkeys-tracking-active"] == "1"


@pytest.mark.cache_mode  # it has save points
def test_a_step_forwards_expires_keys_but_ages_nothing(set_clock, command_starter):
    node = command_starter.start_ready(
        *("--timeout", str(HOUR_S), "--save", f"{HOUR_S} 1", "--maxmemory-policy", "allkeys-lru")
    )
    client, idle = node.connect(), node.connect()
    idle.call("SET", "kept", "v")
    idle.call("SET", "expiring", "v", "EX", HOUR_S)

    set_clock(DAY_S)
    let_timers_and_cron_run(client)
    assert int(client.call("TIME")[0]) > time.time() + DAY_S - HOUR_S
    assert client.call("KEYS", "*") == [b"kept"]
    assert client.call("OBJECT", "IDLETIME", "kept") < HOUR_S
    assert client.call("CLIENT", "KILL", "MAXAGE", HOUR_S) == 0
    node.connect().call("PING")
    lines = [*client.call("CLIENT", "LIST").splitlines(), client.call("CLIENT", "INFO")]
    ages = [field for line in lines for field in line.split() if field.startswith((b"age=", b"idle="))]
    assert len(ages) == 2 * 4
    assert all(0 <= int(age.partition(b"=")[2]) < HOUR_S for age in ages)
    fields = info(client)
    assert (fields["rdb_saves"], fields["uptime_in_days"]) == ("0", "0")
    client.call("SAVE")
    assert client.call("LASTSAVE") > time.time() + DAY_S - HOUR_S


@pytest.mark.cache_mode  # it has save points
def test_timeouts_end_after_a_step_backwards(set_clock, command_starter):
    node = command_starter.start_ready("--client-output-buffer-limit", "pubsub 0 1kb 1")
    client, subscriber = node.connect(), node.connect()
    subscriber.call("SUBSCRIBE", "channel")
    client.call("SET", "key", "v")
    wait_until(
        lambda: client.call("PUBLISH", "channel", b"m" * 500_000) and b" omem=0 " not in _subscribers(client),
        "the subscriber's socket is full",
    )
    popping, waiting = send(node, "BLPOP", "list", 1), send(node, "WAIT", 1, 1000)
    client.call("CLIENT", "PAUSE", 1000, "WRITE")

    set_clock(-DAY_S)
    assert client.call("SET", "key", "w") == b"OK"
    assert (popping.reply(), waiting.reply()) == (None, 0)
    wait_until(lambda: client.call("PUBLISH", "channel", b"m" * 50_000) == 0, "the soft limit is enforced")
    client.call("CONFIG", "SET", "save", "1 1")
    wait_until(lambda: info(client)["rdb_saves"] != "0", "the save point is reached")
    assert int(info(client)["uptime_in_seconds"]) >= 0


def _subscribers(client: Any) -> bytes:
    listed: bytes = client.call("CLIENT", "LIST", "TYPE", "pubsub")
    return listed


@pytest.mark.slow
def test_an_idle_client_is_closed_after_a_step_backwards(set_clock, command_starter):
    node = command_starter.start_ready()
    idle = node.connect()
    idle.call("PING")
    set_clock(-DAY_S)
    node.connect().call("CONFIG", "SET", "timeout", 1)
    assert idle.is_closed()


@pytest.mark.slow
def test_replication_does_not_notice_steps(set_clock, command_starter):
    patient = ("--repl-timeout", str(HOUR_S), "--repl-diskless-sync-delay", "0")
    primary = command_starter.start_ready(*patient, "--repl-ping-replica-period", str(HOUR_S))
    replica = command_starter.start_ready(*patient, "--replicaof", f"127.0.0.1 {primary.port}")
    client, to_replica = primary.connect(), replica.connect()
    wait_until(lambda: info(to_replica)["master_link_status"] == "up", "the replica has loaded the snapshot")
    client.call("SET", "key", "v")
    assert client.call("WAIT", 1, 0) == 1
    client.call("CONFIG", "SET", "min-replicas-to-write", 1, "min-replicas-max-lag", HOUR_S)

    set_clock(DAY_S)
    assert 0 <= int(info(to_replica)["master_last_io_seconds_ago"]) < HOUR_S
    assert client.call("SET", "key", "w") == b"OK"
    let_timers_and_cron_run(client)
    fields = info(client)
    assert (fields["connected_slaves"], fields["sync_full"], fields["sync_partial_ok"]) == ("1", "1", "0")

    set_clock(-DAY_S)
    offset = info(client)["master_repl_offset"]
    client.call("CONFIG", "SET", "repl-ping-replica-period", 1)
    wait_until(lambda: info(client)["master_repl_offset"] != offset, "the primary pings its replica")


@pytest.mark.slow
def test_a_cluster_shows_wall_time_after_a_step(set_clock, new_cluster):
    client = raw_client(new_cluster(2).nodes[0])

    def pong_s() -> int:
        lines = [line.split() for line in client.call("CLUSTER", "NODES").splitlines()]
        return max(int(line[5]) // 1000 for line in lines if b"myself" not in line[2])

    wait_until(pong_s, "the other node answers")
    wait_until(lambda: client.call("CLUSTER", "LINKS"), "there is a link")
    set_clock(DAY_S)
    now_s = int(client.call("TIME")[0])
    assert now_s > time.time() + DAY_S / 2
    assert abs(now_s - pong_s()) < HOUR_S
    link = wait_until(lambda: client.call("CLUSTER", "LINKS"), "there is a link")[0]
    assert abs(now_s - link[link.index(b"create-time") + 1] // 1000) < HOUR_S


def test_a_script_that_waits_for_the_time_ends_once_it_counts_as_slow(ready_node):
    """Until then TIME stands still, as in Redis."""
    node = ready_node("--busy-reply-threshold", "20")
    script = "local begun = redis.call('TIME')[2] repeat until redis.call('TIME')[2] ~= begun return 1"
    assert node.connect().call("EVAL", script, 0) == 1
    node.wait_for_log("Slow script detected")
