"""`upgrade --restart-command` starts a shard's only node with other settings."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from redis import RedisError

from programs import program
from shoal.testing import Node
from small_clusters import Create, send
from waiting import wait_until

SERVER = "redis-8/redis-server"
pytestmark = pytest.mark.needs(SERVER)

Upgrade = Callable[..., str]
NO_MARKER = "ACL SETUSER default resetkeys ~{shoal-ctl}:lock ~?"
SMALL = "--maxmemory 8mb --maxmemory-policy allkeys-lru"


@pytest.fixture
def port(create: Create) -> Iterator[int]:
    yield (port := create(1, 0, "--server", program(SERVER)))
    subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)


@pytest.fixture
def upgrade(ctl: Any, port: int) -> Upgrade:
    def upgrade(options: str, then: str = "true", status: int = 1) -> str:
        cli = f"{program('redis-cli')} -p {port}"
        command = (
            f"{cli} SHUTDOWN; {program(SERVER)} {ctl.directory}/{port}/node.conf --daemonize yes {options};"
            f"until {cli} PING; do :; done; {then}"
        )
        where = (f"--addr=127.0.0.1:{port}", "--allow-outage", "--yes")
        return " ".join(ctl("upgrade", *where, "--restart-command", command, status=status).split())

    return upgrade


def test_a_command_that_restarts_another_primary_stops_the_upgrade(ctl: Any, create: Create) -> None:
    first = create(2, 0, "--server", program(SERVER))
    command = "; ".join(
        f"{program('redis-cli')} -p {port} SHUTDOWN SAVE;"
        f"{program(SERVER)} {ctl.directory}/{port}/node.conf --daemonize yes;"
        f"until {program('redis-cli')} -p {port} PING; do :; done"
        for port in (first, first + 1)
    )
    where = (f"--addr=127.0.0.1:{first}", "--allow-outage", "--yes")
    try:
        said = " ".join(ctl("upgrade", *where, "--restart-command", command, status=1).split())
        assert "without a failover, and may have lost keys" in said
    finally:
        for port in (first, first + 1):
            subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)


def test_an_edit_stays_and_the_former_values_are_shown(upgrade: Upgrade, port: int) -> None:
    send(port, "CONFIG SET timeout 77 slowlog-max-len 7 masterauth hidden")
    said = upgrade(SMALL, status=0)
    assert "slowlog-max-len 7, timeout 77" in said
    assert "masterauth" in said
    assert "hidden" not in said
    assert send(port, "INFO")["maxmemory"] == 8 << 20


def test_less_memory_stops_the_upgrade(upgrade: Upgrade, port: int) -> None:
    send(port, "SETRANGE large 10000000 x")
    said = upgrade(SMALL)
    assert ("has evicted keys" in said) == bool(send(port, "INFO")["evicted_keys"])
    assert "another maxmemory" in said


def test_the_limit_is_restored_while_the_node_loads(upgrade: Upgrade, port: int) -> None:
    send(port, *(f"SETRANGE {number} 10000 x" for number in range(1000)))
    cli, slowly = f"{program('redis-cli')} -p {port}", "--loading-process-events-interval-bytes 1024"
    hurry = (
        f"until {cli} INFO | grep -E '^(maxmemory|loading):0'; do :; done; {cli} CONFIG SET key-load-delay 0"
    )
    assert "has evicted nothing" in upgrade(f"{SMALL} {slowly} --key-load-delay 30000", hurry)
    assert len(send(port, "KEYS [0-9]*")) == 1000


def test_resume_reports_another_data_file(ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path) -> None:
    upgrade("--dbfilename other.rdb", f"! mkdir {tmp_path}/failed")
    resume = ("resume", f"--addr=127.0.0.1:{port}", "--yes")
    assert "instead of its snapshot" in ctl(*resume, status=1)
    ctl(*resume, "--accept-data")


@pytest.mark.parametrize("remedy", ["import", "restart"])
def test_a_node_that_has_evicted_is_not_restarted_again(
    ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, remedy: str
) -> None:
    send(port, "SETRANGE large 10000000 x")
    home, where = ctl.directory / str(port), (f"--addr=127.0.0.1:{port}", "--yes")
    monkeypatch.setattr("ctl.execute.upgrade.prevent_evictions", AsyncMock(return_value=False))  # too late
    assert "has evicted keys" in upgrade(f"$(mkdir {tmp_path}/once && echo {SMALL})")
    assert send(port, "CONFIG SET maxmemory 0 maxmemory-policy noeviction", "CONFIG GET save")[1]
    for verb in ("resume", "rollback"):
        assert "--accept-data" in ctl(verb, *where, status=1)
    if remedy == "import":
        ctl("import", str(home / "dump.rdb"), "--skip-existing", *where)
        ctl("rollback", "--accept-data", *where)
    else:
        subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=True)
        subprocess.run([program(SERVER), home / "node.conf", "--daemonize", "yes"], check=True)
        wait_until(lambda: send(port, "EXISTS large"), not_yet=(RedisError,))
        ctl("resume", *where)
    assert send(port, "EXISTS large")


@pytest.mark.parametrize("ttl", ["PERSIST a", "EXPIRE a 86400"])
@pytest.mark.parametrize("has_data", [False, True])
def test_another_directory_must_have_the_data(
    ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path, has_data: bool, ttl: str
) -> None:
    send(port, ttl, *(f"SETEX {number} 86400 x" for number in range(5)))
    for name in ("nodes.conf", "dump.rdb")[: 1 + has_data]:
        (tmp_path / name).symlink_to(ctl.directory / str(port) / name)
    said = upgrade(f"--dir {tmp_path}", status=int(not has_data))
    assert ("may lack data" in said) != has_data


def test_the_plan_warns_of_a_lower_limit_in_the_file(ctl: Any, upgrade: Upgrade, port: int) -> None:
    send(port, "CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru", "CONFIG REWRITE")
    assert "may evict keys" not in ctl("upgrade", "--allow-outage", "--dry-run")
    assert "may evict keys" in upgrade("", status=0)


def test_a_command_that_loses_the_data_file_stops_the_upgrade(ctl: Any, upgrade: Upgrade, port: int) -> None:
    send(port, "SET b kept", "SET c kept")
    assert "0 of its 3 keys" in upgrade(f"$(rm {ctl.directory}/{port}/dump.rdb)")


def test_lost_keys_with_a_long_ttl_stop_the_upgrade(ctl: Any, upgrade: Upgrade, port: int) -> None:
    send(port, *(f"SET {key} kept EX 86400" for key in "abcdefgh"))
    assert "may lack data" in upgrade(f"$(rm {ctl.directory}/{port}/dump.rdb)")


def test_keys_that_expire_after_the_restart_are_not_missed(upgrade: Upgrade, port: int) -> None:
    send(port, *(f"SET {number} x EX 86400" for number in range(12)))
    cli = f"{program('redis-cli')} -p {port}"
    expire = f"while {cli} GET $key | grep .; do {cli} PEXPIRE $key 20 LT; done"
    upgrade("", f"for key in $(seq 0 9); do {expire}; done", status=0)


@pytest.mark.parametrize("first", ["PING", NO_MARKER])
def test_the_expired_keys_of_an_old_file_excuse_no_loss(
    ctl: Any, upgrade: Upgrade, port: int, first: str
) -> None:
    send(port, first)
    home = ctl.directory / str(port)
    send(port, *(f"SET {number} x EX 2" for number in range(10)), "SAVE")
    (home / "dump.rdb").rename(home / "old.rdb")
    wait_until(lambda: not send(port, "EXISTS 9"), "they have expired")
    send(port, *(f"SET {number} x EX 86400" for number in range(10)))
    wait_until(lambda: send(port, "INFO")["db0"]["avg_ttl"] > 3_600_000, "the TTLs are sampled")
    assert "may lack data" in upgrade(f"$(mv {home}/old.rdb {home}/dump.rdb)")


def test_an_older_file_with_the_same_keys_stops_the_upgrade(ctl: Any, upgrade: Upgrade, port: int) -> None:
    home = ctl.directory / str(port)
    send(port, "SAVE", "SET a newer")
    (home / "dump.rdb").rename(home / "old.rdb")
    swap = f"$(cd {home}; test -e old.rdb && mv dump.rdb new.rdb && mv old.rdb dump.rdb)"
    assert "has not loaded its latest data file" in upgrade(swap)
    subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=True)
    (home / "new.rdb").rename(home / "dump.rdb")
    subprocess.run([program(SERVER), home / "node.conf", "--daemonize", "yes"], check=True)
    wait_until(lambda: send(port, "EXISTS a"), not_yet=(RedisError,))
    ctl("resume", f"--addr=127.0.0.1:{port}", "--yes")
    assert (send(port, "GET a"), send(port, "DBSIZE")) == ("newer", 1)


def test_a_recent_snapshot_needs_no_marker(upgrade: Upgrade, port: int) -> None:
    send(port, NO_MARKER)
    assert "only its key counts" not in upgrade("", status=0)


@pytest.mark.parametrize("verb", ["resume", "rollback"])
def test_data_that_cannot_be_checked_must_be_accepted(
    ctl: Any, upgrade: Upgrade, port: int, verb: str
) -> None:
    ctl("set-config", "appendonly", "yes", "--yes")
    send(port, "SET a newer", NO_MARKER, "CONFIG REWRITE")
    assert "only its key counts" in upgrade(f"$(truncate -s 0 {ctl.directory}/{port}/*/*.incr.aof)")
    again = (verb, f"--addr=127.0.0.1:{port}", "--yes")
    assert "--accept-data" in ctl(*again, status=1)
    ctl(*again, "--accept-data")


@pytest.mark.parametrize("is_old", [False, True])
def test_the_offset_tells_without_a_marker(
    ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path, is_old: bool
) -> None:
    home = ctl.directory / str(port)
    send(port, "CONFIG SET repl-diskless-sync-delay 0")
    ctl("backup", str(tmp_path / "backup"))  # starts the backlog
    wait_until(lambda: send(port, "SAVE"), not_yet=(RedisError,))
    send(port, "SET a newer", NO_MARKER)
    (home / "dump.rdb").rename(home / "old.rdb")
    said = upgrade(f"$(mv {home}/old.rdb {home}/dump.rdb)" * is_old, status=int(is_old))
    assert ("an earlier replication offset" in said) == is_old
    assert "only its key counts" not in said


def test_the_date_tells_without_a_marker_or_an_offset(ctl: Any, upgrade: Upgrade, port: int) -> None:
    home = ctl.directory / str(port)
    saved_s = send(port, "SAVE", "SET a newer", NO_MARKER, "TIME")[0]
    (home / "dump.rdb").rename(home / "old.rdb")
    wait_until(lambda: send(port, "TIME")[0] > saved_s + 1, "the file is old")
    assert "an earlier date" in upgrade(f"$(mv {home}/old.rdb {home}/dump.rdb)")


def test_resume_deletes_the_marker_of_a_failed_save(ctl: Any, upgrade: Upgrade, port: int) -> None:
    snapshot = ctl.directory / str(port) / "dump.rdb"
    snapshot.unlink(missing_ok=True)
    snapshot.mkdir()
    upgrade("")
    assert send(port, "KEYS shoal-ctl:restart:*")
    snapshot.rmdir()
    send(port, "SAVE")
    ctl("resume", f"--addr=127.0.0.1:{port}", "--yes")
    assert not send(port, "KEYS shoal-ctl:restart:*")


def test_a_leftover_marker_is_no_data(ctl: Any, port: int, tmp_path: Path) -> None:
    send(port, "SET shoal-ctl:restart:1 x", "CONFIG SET repl-diskless-sync-delay 0")
    ctl("backup", backup := str(tmp_path / "backup"), "--test-restore")
    send(port, "FLUSHALL")
    ctl("restore", backup, "--yes")
    with Node(config={"repl-diskless-sync-delay": 0}) as source:
        source.call("SET", "shoal-ctl:restart:2", "")
        ctl("import", source.address, "--yes")
        ctl("verify", source.address, "--ignore-extra")
    assert send(port, "KEYS *") == ["a"]


def test_a_cache_may_evict_the_marker(upgrade: Upgrade, port: int) -> None:
    send(port, "CONFIG SET maxmemory 8mb maxmemory-policy volatile-lru", "CONFIG REWRITE")
    cli = f"{program('redis-cli')} -p {port}"
    overfill = f"until {cli} SETRANGE large 9000000 x | grep OOM; do :; done; {cli} DEL large"
    assert "only its key counts" not in upgrade("", overfill, status=0)


def test_a_nearly_full_node_that_evicts_nothing_needs_the_marker(
    ctl: Any, upgrade: Upgrade, port: int
) -> None:
    home = ctl.directory / str(port)
    send(port, "SETRANGE large 40000000 x", "SAVE")
    limit_bytes = send(port, "INFO")["used_memory"] + (3 << 20)
    send(port, f"CONFIG SET maxmemory {limit_bytes} maxmemory-policy volatile-lru", "CONFIG REWRITE")
    (home / "dump.rdb").rename(home / "old.rdb")
    assert "its latest data file" in upgrade(f"$(mv {home}/old.rdb {home}/dump.rdb)")
