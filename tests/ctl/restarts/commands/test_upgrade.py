"""`ctl cluster upgrade` while a client counts: from each server to each, stopped, undone and gone on with."""

import os
import re
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest
from redis import Redis
from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException, RedisError

from connections import fill_reserve
from ctl.changes.execute.journal.lock import KEY
from ctl.errors import CtlError
from ctl.local.execute import versions
from ctl.local.execute.cluster import launch
from ctl.local.execute.membership import start_node
from node.base.version import SHOAL_VERSION
from programs import program
from waiting import PACE_S, wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _versions_are_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    """ctl plans without a version that is slow to come, as it may be on a busy machine."""
    monkeypatch.setattr(versions, "ANSWER_TIMEOUT_S", 300.0)


class Counting(threading.Thread):
    """Increments a counter of each shard until told to stop, and knows what was acknowledged."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self.client: Any = RedisCluster(host="127.0.0.1", port=port)
        self.acknowledged = dict.fromkeys(("{a}n", "{b}n", "{c}n", "{d}n"), 0)
        self.lost: list[str] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(5 * PACE_S):
            for key, before in self.acknowledged.items():
                with suppress(RedisError, RedisClusterException):
                    self.acknowledged[key] = count = self.client.incr(key)
                    if count <= before:
                        self.lost.append(f"{key}: {count} after {before}")

    def wait_for_writes(self) -> None:
        """Two of each counter, since the first may have been under way."""
        before = dict(self.acknowledged)
        wait_until(
            lambda: self.lost or all(self.acknowledged[key] > count + 1 for key, count in before.items()),
            "all shards take writes",
        )


@contextmanager
def counting(port: int) -> Iterator[None]:
    """Nothing that is acknowledged meanwhile may be lost."""
    client = Counting(port)
    client.start()
    try:
        client.wait_for_writes()
        yield
        client.wait_for_writes()
    finally:
        client.stopped.set()
        client.join()
        client.client.close()
    assert client.lost == []


def servers(ctl: Any) -> Counter[str]:
    """How many nodes run each server."""
    return Counter((node["server"] or "none").split()[0] for node in ctl.json("status")["nodes"])


@pytest.mark.slow
def test_from_redis_to_shoal_and_back(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str
) -> None:
    port = free_run(6)
    ctl("create", "--server", redis_server_path, "--base-port", str(port))
    with counting(port):
        there = ctl.json("upgrade", "--server", "shoal", "--yes")
        assert len(there["upgraded"]) == 6
        assert all(
            node["before"].startswith("redis ") and node["after"].startswith("shoal ")
            for node in there["upgraded"]
        )
        failed = ctl.json("upgrade", "--server", "/bin/false", "--yes", str(port), status=1)
        assert "0 of 1 node is upgraded" in failed["error"]
        back = ctl("upgrade", "--server", redis_server_path, "--yes", str(port), str(port + 3))
        assert back.count("→ redis ") == 2
        assert "writes waited for at most" in back
    assert servers(ctl) == {"redis": 2, "shoal": 4}
    ctl("stop")
    ctl("start")
    assert servers(ctl) == {"redis": 2, "shoal": 4}


@pytest.fixture
def tripping(tmp_path: Path, redis_server_path: str) -> Callable[..., str]:
    """A redis-server that does something else in the place of some nodes."""

    def write(instead: str, *ports: int) -> str:
        nodes = "|".join(f"*/{port}/node.conf" for port in ports)
        script = tmp_path / "redis-server"
        script.write_text(
            f'#!/bin/sh\ncase "$1" in {nodes}) {instead};; esac\nexec {redis_server_path} "$@"\n'
        )
        script.chmod(0o755)
        return str(script)

    return write


@pytest.mark.slow
@pytest.mark.cache_mode  # a durable cluster has been converted by then, which leaves something to roll back
def test_a_node_unheard_on_the_bus_is_reverted_and_the_upgrade_cancelled(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str, tripping: Callable[..., str]
) -> None:
    """It follows its primary, and calls itself connected."""
    port = free_run(6)
    ctl("create", "--base-port", str(port))
    deaf = tripping(f'exec {redis_server_path} "$@" --cluster-announce-bus-port 1', port + 3)
    with counting(port):
        said = ctl("upgrade", "--server", deaf, "--yes", "--timeout", "5", status=1)
    unheard = re.search(r"(\S+) has not heard from (\S+) on the bus; 0 of 6 nodes", said)
    assert unheard, said
    assert f"127.0.0.1:{port + 3}" in unheard.groups()
    assert f"It runs {ctl.json('status')['nodes'][0]['server']} again." in said
    assert "nothing is unfinished" in ctl("resume")
    assert servers(ctl) == {"shoal": 6}


def test_an_upgrade_that_fails_halfway_can_be_resumed_or_rolled_back(
    ctl: Any, free_run: Callable[[int], int], tripping: Callable[..., str]
) -> None:
    port = free_run(6)
    ctl("create", "--base-port", str(port))
    with counting(port):
        said = ctl("upgrade", "--server", tripping("echo no disk; exit 1", port + 1), "--yes", status=1)
        assert "exited at start-up: no disk; 4 of 6 nodes are upgraded" in said
        assert "`ctl cluster resume` continues, `ctl cluster rollback` undoes" in said
        assert servers(ctl) == {"redis": 4, "shoal": 2}
        assert "an upgrade was interrupted" in ctl("status")
        undone = ctl.json("rollback", "--yes")
    assert len(undone["upgraded"]) == 4
    assert servers(ctl) == {"shoal": 6}


@pytest.mark.slow
def test_a_replica_that_is_slow_to_start_is_not_started_twice(
    ctl: Any, free_run: Callable[[int], int], tripping: Callable[..., str], tmp_path: Path
) -> None:
    port, starts = free_run(2), tmp_path / "starts"
    ctl("create", "--nodes", "2", "--base-port", str(port))
    ctl("call", "--node", f"127.0.0.1:{port + 1}", "SAVE")
    slow = tripping(f"echo $$ >> {starts}; exec sleep 60", port + 1)
    said = ctl("upgrade", str(port + 1), "--server", slow, "--yes", "--timeout", "5", status=1)
    assert "does not answer 5 s after its start" in said
    [pid] = starts.read_text().split()
    assert not psutil.pid_exists(int(pid))
    assert servers(ctl) == {"shoal": 2}


@pytest.mark.slow
def test_another_node_that_dies_is_named_and_the_new_version_is_not_blamed(
    ctl: Any, free_run: Callable[[int], int], tripping: Callable[..., str]
) -> None:
    port = free_run(4)
    ctl("create", "--nodes", "4", "--base-port", str(port))
    nodes = ctl.json("status")["nodes"]
    first, other = [int(node["address"].rpartition(":")[2]) for node in nodes if node["role"] == "replica"]
    [pid] = [node.process.pid for node in ctl.cluster.nodes if node.port == other]
    said = ctl("upgrade", str(first), "--server", tripping(f"kill -9 {pid}", first), "--yes", status=1)
    assert f"ctl: 127.0.0.1:{other} is not running" in said
    assert "`ctl cluster start`" in said
    ctl("start")
    ctl("resume", "--yes")
    assert servers(ctl) == {"redis": 1, "shoal": 3}
    assert "already, and will be restarted anyway" in ctl("upgrade", "--server", "shoal", "--dry-run")


@pytest.mark.slow
def test_data_that_the_new_server_cannot_read_is_reported_up_front(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str
) -> None:
    port = free_run(6)
    ctl("create", "--base-port", str(port))
    with RedisCluster(host="127.0.0.1", port=port) as client:
        client.hset("session", mapping={"a": 1, "b": 2})
        client.hexpire("session", 1000, "a")
    said = ctl("upgrade", "--server", redis_server_path, "--yes", status=1)
    assert "(key 'session')" in said
    assert "No node was touched." in said
    assert "nothing is unfinished" in ctl("resume")


@pytest.mark.cache_mode  # it has a snapshot, and no AOF
@pytest.mark.needs("valkey-9/valkey-server")
def test_a_lone_node_loads_its_files_and_a_replica_resyncs(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Shoal sends hashes whose fields expire as the replica reads them, and writes them as Redis does."""
    port, valkey = free_run(2), program("valkey-9/valkey-server")
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port))
    with RedisCluster(host="127.0.0.1", port=port) as client:
        client.hset("session", mapping={"a": 1, "b": 2})
        client.hexpire("session", 1000, "a")
        said = ctl("upgrade", "--server", valkey, "--yes", "--allow-outage", status=1)
        assert "(key 'session')" in said
        assert f"`ctl cluster add-node --replica-of {port}`" in said
        ctl("add-node", "--replica-of", str(port), "--yes")
        ctl("upgrade", "--server", valkey, "--yes")
        assert 900 < client.httl("session", "a")[0] <= 1000
    assert servers(ctl) == {"valkey": 2}


@pytest.mark.slow
@pytest.mark.parametrize("way", ["resume", pytest.param("rollback", marks=pytest.mark.slow)])
def test_a_ctl_that_is_killed_with_a_node_down(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str, way: str
) -> None:
    port = free_run(6)
    ctl("create", "--base-port", str(port))
    with counting(port):
        killed = signalled_upgrade(ctl, signal.SIGKILL, "--server", redis_server_path, upgraded=2)
        assert killed.returncode == -signal.SIGKILL, killed.stderr
        assert len(ctl.cluster.running) == 5
        done = ctl.json(way, "--yes")
    assert servers(ctl) == ({"redis": 6} if way == "resume" else {"shoal": 6})
    assert len(done["upgraded"]) >= 2


@pytest.mark.slow
def test_resume_waits_until_a_shards_only_node_is_trusted_again(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    """The others consider it failed for twice the node timeout, which outlasts the lease of ctl's lock."""
    port = free_run(3)
    shape = ("--nodes", "3", "--replicas", "0", "--base-port", str(port))
    ctl("create", *shape, "--", "--cluster-node-timeout", "6000")
    options = ("--server", "shoal", f"127.0.0.1:{port + 2}", "--allow-outage")
    killed = signalled_upgrade(ctl, signal.SIGKILL, *options, upgraded=0)
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    with Redis(port=port) as client:
        wait_until(lambda: client.cluster("INFO")["cluster_state"] == "fail", "the node has failed")
    assert ctl.json("resume", "--yes")["upgraded"]


@pytest.mark.slow
def test_ctrl_c_waits_for_the_node_being_restarted(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str
) -> None:
    port = free_run(6)
    ctl("create", "--base-port", str(port))
    stopped = signalled_upgrade(ctl, signal.SIGINT, "--server", redis_server_path, upgraded=1)
    assert stopped.returncode == 130, stopped.stderr
    assert "stopped; 2 of 6 nodes are upgraded" in stopped.stderr
    assert servers(ctl) == {"redis": 2, "shoal": 4}
    assert len(ctl.cluster.running) == 6
    assert len(ctl.json("rollback", "--yes")["upgraded"]) == 2


SIGNALLED_UPGRADE = """
import itertools, os, pathlib, signal, sys
from ctl.cli import cli

number, upgraded = map(int, sys.argv[1:3])
starts, directory = itertools.count(), pathlib.Path(os.environ["SHOAL_DIR"])

def signal_before_start(event, details):
    if event == "subprocess.Popen" and pathlib.Path(details[1][-1]).parent.parent == directory:
        if next(starts) == upgraded:
            signal.raise_signal(number)

sys.addaudithook(signal_before_start)
cli(["cluster", "upgrade", "--yes", *sys.argv[3:]])
"""


def signalled_upgrade(
    ctl: Any, number: int, *options: str, upgraded: int
) -> subprocess.CompletedProcess[str]:
    """Runs a ctl that gets a signal after `upgraded` nodes, between the stop and the start of the next.

    It signals itself, since a node is down too briefly for another process to see that. It has no fork
    server, so an upgrade to redis-server costs much less than one to Shoal.
    """
    command = [sys.executable, "-c", SIGNALLED_UPGRADE, str(number), str(upgraded), *options]
    return subprocess.run(
        command, env=os.environ | ctl.environment, capture_output=True, text=True, check=False
    )


@pytest.mark.slow
@pytest.mark.needs("redis-8/redis-server", "valkey-9/valkey-server")
def test_from_valkey_9_by_way_of_shoal_to_redis_8_and_back(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(6)
    ctl("create", "--base-port", str(port), "--server", program("valkey-9/valkey-server"))
    with RedisCluster(host="127.0.0.1", port=port) as client, counting(port):
        client.hset("session", mapping={"a": 1, "b": 2})
        client.hexpire("session", 1000, "a")
        ctl("upgrade", "--server", "shoal", "--yes")
        ctl("upgrade", "--server", program("redis-8/redis-server"), "--yes")
        assert servers(ctl) == {"redis": 6}
        client.execute_command("ARSET", "numbers", 0, "x")
        ctl("upgrade", "--server", "shoal", "--yes")
        assert servers(ctl) == {"shoal": 6}
        assert client.execute_command("ARGET", "numbers", 0) == b"x"
        said = ctl("upgrade", "--server", program("valkey-9/valkey-server"), "--yes", status=1)
        assert "No node was touched." in said
        assert client.hgetall("session") == {b"a": b"1", b"b": b"2"}
        assert 0 < client.httl("session", "a")[0] <= 1000


@pytest.mark.needs("redis-8/redis-server", "valkey-9/valkey-server")
def test_redis_8_and_valkey_are_never_mixed(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Valkey takes a secret of Redis 8 for an address, and sends clients there."""
    port = free_run(3)
    ctl("create", "--base-port", str(port), "--nodes", "3", "--server", program("valkey-9/valkey-server"))
    said = ctl("upgrade", "--server", program("redis-8/redis-server"), "--yes", status=1)
    assert "cannot be in one cluster" in said
    assert "`ctl cluster upgrade --server shoal`" in said


def test_a_half_moved_slot_must_be_settled_first(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    """Its target may own no slot, and yet hold the only copy of some keys."""
    port, plan = free_run(2), str(tmp_path / "plan.json")
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), "--", "--save", '""')
    ctl("add-node", "--yes")
    [added] = [node.port for node in ctl.cluster.nodes if node.port != port]
    ctl("upgrade", str(added), "--out", plan)
    with Redis(port=port) as source, Redis(port=added) as target:
        source.set("key", "value")
        slot = source.cluster("KEYSLOT", "key")
        target.cluster("SETSLOT", slot, "IMPORTING", source.cluster("MYID"))
        source.cluster("SETSLOT", slot, "MIGRATING", target.cluster("MYID"))
        source.migrate("127.0.0.1", added, "key", 0, 60_000)
        for words in (("apply", plan, "--yes"), ("upgrade", str(added), "--dry-run")):
            assert "`ctl cluster fix`" in ctl(*words, status=1)
        assert target.dbsize() == 1


def test_the_plan_warns_that_redis_gets_no_indexes(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port))
    plan = ("upgrade", "--allow-outage", "--dry-run", "--server", redis_server_path)
    assert "FT.CREATE" not in ctl(*plan)
    ctl("call", "FT.CREATE", "docs", "SCHEMA", "title", "TEXT")
    assert "FT.CREATE" in ctl(*plan)


def test_unmanaged_nodes_need_a_restart_command(ctl: Any) -> None:
    said = ctl("upgrade", "--addr", "127.0.0.1:1", "--yes", status=2)
    assert "--restart-command" in said


@pytest.mark.slow
@pytest.mark.parametrize("command", ["true", "exit 3"])
def test_a_command_that_does_not_restart_the_node_stops_the_upgrade(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr("ctl.restarts.execute.restart.READY_TIMEOUT_S", 0.3)
    port = free_run(3)
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(port))
    where = ("upgrade", "--addr", f"127.0.0.1:{port}", "--yes", "--allow-outage")
    said = ctl(*where, "--restart-command", command, status=1)
    assert ("no new process answers" if command == "true" else "failed with status 3") in said
    assert "0 of 3 nodes are upgraded" in said
    assert f"`ctl cluster rollback --addr 127.0.0.1:{port}`" in said


def test_a_primary_that_does_not_answer_ctl_is_not_taken_for_stopped(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    """Its restart would skip the failover, or the save of a shard's only node."""
    port, ran = free_run(2), tmp_path / "ran"
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(port))
    with RedisCluster(host="127.0.0.1", port=port) as cluster:
        [busy] = {port, port + 1} - {cluster.get_node_from_key(KEY).port}
    ctl(
        "upgrade", str(busy), "--restart-command", f"touch {ran}; exit 3", "--allow-outage", "--yes", status=1
    )
    ran.unlink()
    with Redis(port=busy, single_connection_client=True) as client:
        client.config_set("maxclients", 1)
        reserve = fill_reserve(busy)
        said = ctl("resume", "--timeout", "1", "--yes", status=1)
        reserve.clear()
        client.config_set("maxclients", 100)
    assert not ran.exists()
    assert f"127.0.0.1:{busy} does not answer" in said


def test_timeout_extends_the_time_of_a_restart_command(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """`systemctl restart` returns only after the node has saved and loaded its data."""
    monkeypatch.setattr("ctl.restarts.execute.restart.COMMAND_TIMEOUT_S", 0.0)
    ctl("create", "--nodes", "2", "--base-port", str(free_run(2)))
    said = ctl("upgrade", "--restart-command", "exit 3", "--timeout", "600", "--yes", status=1)
    assert "failed with status 3" in said


@pytest.mark.slow
def test_a_program_that_is_slow_to_print_its_version_is_not_missing(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = free_run(2)
    ctl("create", "--nodes", "2", "--base-port", str(port))
    server, mode, plan = tmp_path / "server", tmp_path / "mode", str(tmp_path / "plan.json")
    server.write_text(f'#!/bin/sh\n[ "$1" != --version ] || . {mode}\nexec {sys.executable} -m node "$@"\n')
    server.chmod(0o755)
    mode.write_text("")
    ctl("upgrade", str(port + 1), "--server", str(server), "--out", plan)
    mode.write_text("exit 1")
    assert "it reports no version" in ctl("apply", plan, "--yes", status=1)
    mode.write_text(f"exec tail -n 0 -f {mode}")
    monkeypatch.setattr(versions, "ANSWER_TIMEOUT_S", 0.01)
    assert f"127.0.0.1:{port + 1}  shoal" in ctl("resume")


def test_the_plan_names_the_changelog_entries_that_apply(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    port = free_run(2)
    ctl("create", "--nodes", "2", "--base-port", str(port))

    def risks() -> str:
        return " ".join(ctl.json("upgrade", "--restart-command", "true", "--dry-run")["risks"])

    assert "changelog" not in risks().lower()
    monkeypatch.setattr("ctl.core.plan.engines.LAST_RELEASE", "0.14")  # 0.15 has entries with conditions
    monkeypatch.setattr("ctl.snapshot.Member.server", "shoal 0.14.0")
    before = risks()
    assert "Changelog 0.15.0: " in before
    assert "Changelog 0.14.0: " not in before
    ctl("set-config", "cache", "yes", "appendonly", "no", "save", "", "--yes")
    assert ("`kept-…` copies" in before, "`kept-…` copies" in risks()) == (True, False)
    assert "node.modules.api" not in before


def test_nodes_before_the_last_release_are_refused(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    ctl("create", "--nodes", "2", "--base-port", str(free_run(2)))
    record = (ctl.directory / "cluster.json").read_text()
    older = "sh -c 'echo Shoal server v=0.14.0'"
    assert "shoal 0.14.0 is too old" in ctl("upgrade", "--server", older, "--yes", status=1)
    monkeypatch.setattr("ctl.snapshot.Member.server", "shoal 0.14.0")
    for options in ("--yes", "--dry-run", "--restart-command false --yes"):
        refusal = " ".join(ctl("upgrade", *options.split(), status=1).split())
        assert "Stop all nodes, install the new version, and start them" in refusal
        assert "lose their data, unless you back it up" in refusal
    assert "shoal 0.14.0 and shoal" in ctl("add-node", "--yes", status=1)
    assert (ctl.directory / "cluster.json").read_text() == record, "the same processes run"


def test_no_node_starts_beside_outdated_ones(ctl: Any, free_run: Callable[[int], int]) -> None:
    ctl("create", "--nodes", "2", "--base-port", str(port := free_run(2)))
    ctl("stop", str(port + 1))
    record = ctl.directory / "cluster.json"
    record.write_text(record.read_text().replace(f"shoal {SHOAL_VERSION}", "shoal 0.14.0"))
    assert "cannot be in one cluster" in ctl("start", status=1)
    with pytest.raises(CtlError, match="cannot be in one cluster"):
        start_node(ctl.cluster, port + 2)
    assert (len(ctl.cluster.running), len(ctl.cluster.nodes)) == (1, 2)
    ctl("stop")
    launch(ctl.cluster, ctl.cluster.nodes[:1])  # as the autopilot does
    assert "1 node now runs" in ctl("start")
