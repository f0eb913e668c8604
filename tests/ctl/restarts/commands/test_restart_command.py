"""`upgrade --restart-command` starts a shard's only node with other settings or files."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import RedisError

from programs import program
from small_clusters import Create, kill_command, send
from waiting import wait_until

SERVER = "redis-8/redis-server"
pytestmark = [pytest.mark.costly, pytest.mark.needs(SERVER)]

Upgrade = Callable[..., str]
ON_SHOAL = pytest.mark.parametrize("server", [f"{sys.executable} -m node"], ids=["shoal"])
SMALL = "--maxmemory 8mb --maxmemory-policy allkeys-lru"


@pytest.fixture
def server() -> str:
    return program(SERVER)


@pytest.fixture
def port(create: Create, server: str) -> Iterator[int]:
    yield (port := create(1, 0, "--server", server if server == program(SERVER) else "shoal"))
    subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)


@pytest.fixture
def upgrade(ctl: Any, port: int, server: str) -> Upgrade:
    def upgrade(options: str, then: str = "true", status: int = 1, stop: str = "") -> str:
        cli = f"{program('redis-cli')} -p {port}"
        stop = stop or f"{cli} SHUTDOWN"
        command = (
            f"{stop}; {server} {ctl.directory}/{port}/node.conf --daemonize yes {options};"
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
    assert "another maxmemory or policy, and has evicted keys" in upgrade(SMALL)
    assert send(port, "INFO")["maxmemory"] == 8 << 20


def test_resume_reports_another_data_file(ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path) -> None:
    upgrade("--dbfilename other.rdb", f"! mkdir {tmp_path}/failed")
    resume = ("resume", f"--addr=127.0.0.1:{port}", "--yes")
    assert "instead of its snapshot" in ctl(*resume, status=1)
    ctl(*resume, "--accept-data")


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["import", "restart"])
def test_a_node_that_has_evicted_is_not_restarted_again(
    ctl: Any, upgrade: Upgrade, port: int, tmp_path: Path, remedy: str
) -> None:
    send(port, "SETRANGE large 10000000 x")
    home, where = ctl.directory / str(port), (f"--addr=127.0.0.1:{port}", "--yes")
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


@pytest.mark.slow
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


@pytest.mark.slow
def test_keys_that_expire_after_the_restart_are_not_missed(upgrade: Upgrade, port: int) -> None:
    send(port, *(f"SET {number} x EX 86400" for number in range(12)))
    cli = f"{program('redis-cli')} -p {port}"
    expire = f"while {cli} GET $key | grep .; do {cli} PEXPIRE $key 20 LT; done"
    upgrade("", f"for key in $(seq 0 9); do {expire}; done", status=0)


@pytest.mark.slow
@ON_SHOAL
@pytest.mark.parametrize(
    ("appendonly", "files"),
    [pytest.param("no", "dump.rdb", marks=pytest.mark.slow), ("yes", "appendonlydir")],
)
def test_an_older_file_with_the_same_keys_stops_the_upgrade(
    ctl: Any, upgrade: Upgrade, port: int, server: str, appendonly: str, files: str
) -> None:
    home, where = ctl.directory / str(port), (f"--addr=127.0.0.1:{port}", "--yes")
    ctl("set-config", "appendonly", appendonly, "--yes")
    send(port, "SAVE")
    subprocess.run(["cp", "-r", files, "old"], cwd=home, check=True)
    send(port, "SET a newer")
    swap = f"{kill_command(port)}; (cd {home}; test -e old && mv {files} new && mv old {files})"
    assert "has not loaded the last data file that it wrote" in upgrade("", stop=swap)
    assert "--accept-data" in ctl("resume", *where, status=1)
    repair = f"{kill_command(port)}; rm -r {files}; mv new {files}; {server} {home}/node.conf --daemonize yes"
    subprocess.run(repair, shell=True, cwd=home, check=True)
    wait_until(lambda: send(port, "EXISTS a"), not_yet=(RedisError,))
    ctl("resume", *where)
    assert send(port, "GET a") == "newer"


@ON_SHOAL
@pytest.mark.parametrize("appendonly", [pytest.param("no", marks=pytest.mark.slow), "yes"])
def test_a_killed_node_has_its_latest_file(ctl: Any, upgrade: Upgrade, port: int, appendonly: str) -> None:
    ctl("set-config", "appendonly", appendonly, "--yes")
    send(port, "SET a newer")
    upgrade("", status=0, stop=kill_command(port))
    assert send(port, "GET a") == "newer"
