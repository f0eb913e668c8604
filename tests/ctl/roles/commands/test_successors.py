"""No planned promotion loses keys that the old primary has."""

import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import trio
from redis import Redis

from ctl.backup.execute.take import BackupRequest, plan_backup
from ctl.core.execute.connect.fleet import Credentials
from ctl.roles.execute.successors import ReplicaVerdict
from programs import program
from small_clusters import Create, half_move, send
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.costly

BRIEFLY = ("--warm-up", "0", "--keys", "1", "--client-timeout-ms", "30000", "--yes")
VALKEY = "valkey-9/valkey-server"
MANY_KEYS = "MSET " + " ".join(f"{{b}}{number} v" for number in range(1000))


def wait_for_sync(primary: int, replica: int) -> None:
    wait_until(lambda: send(replica, "INFO")["master_link_status"] == "up", "the link is up")
    offset = send(primary, "INFO")["master_repl_offset"]
    wait_until(lambda: send(replica, "INFO")["master_repl_offset"] >= offset, "the replica has caught up")


def skip_unnoticed(ctl: Any, port: int, line: str) -> None:
    """The replica skips this command, and then restarts from its snapshot, able to run it."""
    conf, rule = ctl.directory / str(port + 1) / "node.conf", f'rename-command {line.split()[0]} ""\n'
    ctl("stop", str(port + 1))
    conf.write_text(conf.read_text() + rule)
    ctl("start")
    wait_for_sync(port, port + 1)
    send(port, line)
    wait_for_sync(port, port + 1)
    send(port + 1, "SAVE")
    ctl("stop", str(port + 1))
    conf.write_text(conf.read_text().replace(rule, ""))
    ctl("start")
    wait_for_sync(port, port + 1)
    assert send(port + 1, "INFO")["unexpected_error_replies"] == 0


def make_suspect(replica: int) -> None:
    send(replica, "CONFIG SET replica-read-only no")


@pytest.mark.slow
@pytest.mark.parametrize("server", ["redis-server", pytest.param(VALKEY, marks=pytest.mark.needs(VALKEY))])
def test_no_key_is_read_on_an_ordinary_day(ctl: Any, create: Create, tmp_path: Path, server: str) -> None:
    port = create(2, 1, "--server", program(server))
    send(port, MANY_KEYS)
    wait_for_sync(port, port + 1)
    ctl("backup", f"{tmp_path}/b", "--from-replicas", "--dry-run")
    ctl("upgrade", "--dry-run")
    ctl("failover", str(port))
    for each in (port, port + 1):
        assert not {"cmdstat_scan", "cmdstat_dump"} & send(each, "INFO commandstats").keys()


def test_a_replica_that_only_lags_is_not_compared(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    wait_for_sync(port, port + 1)
    send(port + 1, "CLIENT PAUSE 600000 WRITE")
    send(port, MANY_KEYS)
    ctl("upgrade", "--dry-run")
    assert send(port + 1, "DBSIZE") == 1
    send(port + 1, "CLIENT UNPAUSE")


@pytest.mark.slow
def test_a_restart_does_not_hide_a_skipped_write(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    skip_unnoticed(ctl, port, MANY_KEYS)
    ctl("upgrade", "--out", plan := str(tmp_path / "plan"))
    for line in (
        f"failover {port}",
        "upgrade --dry-run",
        f"upgrade {port + 1} --server shoal",
        f"apply {plan}",
    ):
        assert "differs from its primary: key '{b}" in ctl(*line.split(), "--yes", status=1)
    for kind in ("kill", "restart-rolling"):
        assert "differs from its primary" in type(ctl)(ctl.directory, "drill")(kind, *BRIEFLY, status=1)
    for mode in ("--dry-run", "--yes"):
        assert "differs from its primary" in ctl("backup", f"{tmp_path}/b", "--from-replicas", mode, status=1)
    of_archiver = BackupRequest(tuple(ctl.cluster.addresses), Credentials(), tmp_path / "b", True, TIMEOUT_S)
    assert [each.address.port for each in trio.run(plan_backup, of_archiver)] == [port]
    assert "nothing is unfinished" in ctl("resume")
    ctl("upgrade", "--dry-run", SHOAL_TRUST_REPLICAS="1")
    ctl("stop", str(port + 1))
    (ctl.directory / str(port + 1) / "dump.rdb").unlink()
    ctl("start")
    wait_for_sync(port, port + 1)
    assert ctl.json("failover", str(port + 1))["notes"] == []
    assert send(port + 1, "GET {b}999") == "v"


def test_a_key_that_keeps_changing_is_compared_too(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.verify.execute.successor.PAUSE_S", 600)
    port, done = create(2, 1, "--server", program("redis-server")), Event()
    skip_unnoticed(ctl, port, "HSET hot skipped 1")
    make_suspect(port + 1)

    def write() -> None:
        with Redis(port=port, socket_timeout=None) as client:
            while not done.is_set():
                client.hincrby("hot", "counter")

    with ThreadPoolExecutor() as pool:
        pool.submit(write)
        try:
            assert "differs from its primary: key 'hot'" in ctl("failover", str(port), status=1)
        finally:
            done.set()


def test_what_cannot_be_compared_is_named(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    wait_for_sync(port, port + 1)
    make_suspect(port + 1)
    send(port, "ACL SETUSER default -dump")
    [note] = ctl.json("failover", str(port))["notes"]
    assert "was not fully compared" in note
    assert "DUMP" in note


@pytest.mark.slow
def test_keys_that_cannot_be_read_are_counted(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    skip_unnoticed(ctl, port, MANY_KEYS)
    send(port, "ACL SETUSER default -dump")
    assert "it has 1 of 1,001 keys" in ctl("failover", str(port), status=1)


def test_sentinels_are_asked_for_no_incomplete_replica(watched: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(5)
    ports = ("--base-port", str(port), "--sentinel-port", str(port + 2))
    watched("create", "--replicas", "1", "--down-after=120000", *ports, "--server", program("redis-server"))
    wait_for_sync(port, port + 1)
    send(port, "SET a kept")
    wait_for_sync(port, port + 1)
    send(port + 1, "CONFIG SET replica-read-only no", "DEL a")
    assert "differs from its primary: key 'a': missing" in watched("failover", status=2)
    drill = type(watched)(watched.directory, "drill")
    line = ("kill", "--sentinel", "--dir", str(watched.directory), "--duration", "0.1", *BRIEFLY)
    assert "differs from its primary" in drill(*line, status=1)


@pytest.mark.cache_mode
def test_a_replica_that_would_evict_is_not_promoted(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    send(port, "SETRANGE large 20000000 x")
    wait_for_sync(port, port + 1)
    send(port + 1, "CONFIG SET maxmemory 16mb maxmemory-policy allkeys-lru")
    for line in (f"failover {port}", "upgrade --dry-run"):
        assert "would evict keys" in ctl(*line.split(), status=1)
    assert "would evict keys" in type(ctl)(ctl.directory, "drill")("kill", *BRIEFLY, status=1)
    assert "would evict keys" in ctl("failover", str(port), "--force", status=2)
    ctl("set-config", "maxmemory", "0", "--yes")
    ctl("failover", str(port))
    assert send(port + 1, "EXISTS large") == 1


@pytest.mark.guarantee
def test_a_drill_kills_no_target_that_nothing_can_replace(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("add-node", "--yes")
    half_move(port, port + 1)
    drill = type(ctl)(ctl.directory, "drill")
    assert "half-moved slot" in drill("kill", str(port + 1), "--duration", "0.1", *BRIEFLY, status=1)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_replica_that_has_evicted_by_itself_is_compared(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    send(port, "SETRANGE large 20000000 x")
    wait_for_sync(port, port + 1)
    send(port + 1, "CONFIG SET replica-ignore-maxmemory no maxmemory 16mb maxmemory-policy allkeys-lru")
    wait_until(lambda: send(port + 1, "INFO")["evicted_keys"], "the replica has evicted")
    ctl("set-config", "maxmemory", "0", "--yes")
    assert "differs from its primary" in ctl("failover", str(port), status=1)


def test_redis_does_not_fail_over_while_a_slot_is_half_moved(ctl: Any, create: Create) -> None:
    port = create(4, 1, "--server", program("redis-server"))
    half_move(port + 1, port)
    said = ctl("failover", str(port + 1), status=None)
    assert "ASK" in ctl("call", "GET", "a", status=1), "its owner would deny that the key exists"
    assert "half-moved slot" in said


@pytest.mark.slow
def test_the_operator_learns_how_to_skip_the_comparison(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.verify.execute.successor.QUIET_S", -1)
    port = create(2, 1, "--server", program("redis-server"))
    skip_unnoticed(ctl, port, MANY_KEYS)
    waiting, refusal = ctl("failover", str(port), status=1).split("differs from")
    assert "SHOAL_TRUST_REPLICAS=1" in waiting
    assert "SHOAL_TRUST_REPLICAS=1" in refusal


@pytest.mark.slow
def test_a_limit_on_replies_prevents_no_failover(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    send(port, f"SET large {secrets.token_hex(1 << 20)}")
    wait_for_sync(port, port + 1)
    make_suspect(port + 1)
    ctl("call", "CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0")
    [note] = ctl.json("failover", str(port))["notes"]
    assert "was not fully compared" in note


@pytest.mark.slow
@pytest.mark.needs("redis-8/redis-server")
def test_a_pending_id_without_an_entry_prevents_no_failover(ctl: Any, create: Create) -> None:
    """Redis does not propagate this XDELEX."""
    port = create(2, 1, "--server", program("redis-8/redis-server"))
    wait_for_sync(port, port + 1)
    send(port, "XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XDEL s 1")
    send(port, "XDELEX s DELREF IDS 1 1")
    make_suspect(port + 1)
    ctl("failover", str(port))


def test_a_failover_looks_again_after_the_comparison(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def compare(*_: object) -> ReplicaVerdict:
        half_move(port + 1, port)
        return ReplicaVerdict("", "")

    monkeypatch.setattr("ctl.verify.execute.successor.compare_replica", compare)
    port = create(4, 1, "--server", program("redis-server"))
    ctl("call", "CONFIG", "SET", "replica-read-only", "no")
    said = ctl("failover", str(port + 1), status=None)
    assert "ASK" in ctl("call", "GET", "a", status=1), "its owner would deny that the key exists"
    assert "half-moved slot" in said


def test_resume_compares_again(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    wait_for_sync(port, port + 1)
    ctl("upgrade", "--restart-command", "false", "--yes", status=1)
    skip_unnoticed(ctl, port, MANY_KEYS)
    assert "differs from its primary" in ctl("resume", "--yes", status=1)


@pytest.mark.slow
def test_the_autopilot_promotes_no_replica_that_differs(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    skip_unnoticed(ctl, port, MANY_KEYS)
    (shape := tmp_path / "shape.toml").write_text(
        f'shards = 1\nreplicas = 0\nnodes = ["127.0.0.1:{port + 1}"]'
    )
    for mode in ("--dry-run", "--once"):
        said = ctl("autopilot", str(shape), f"--addr=127.0.0.1:{port}", mode, "--yes", status=1)
        assert "differs from its primary" in " ".join(said.split())
    assert send(port, "GET {b}999") == "v"
