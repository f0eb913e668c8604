"""A drill does not pass, or go on, at the cost of the cluster's own data."""

import resource
import secrets
import subprocess
import sys
from itertools import count
from typing import Any

import pytest
import trio
from redis import Redis, RedisError

from ctl.changes.execute.journal.lock import KEY, Lease, LockKey, LockOwner
from ctl.drill.execute.run import DrillRunner
from ctl.local.execute.node_files import FormerFiles
from programs import program
from small_clusters import Create, kill_command, send
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.costly

BRIEFLY = ("--warm-up", "0", "--keys", "1", "--client-timeout-ms", "30000", "--yes")
KILL = ("kill", "--duration", "0.1", *BRIEFLY)
ROLLING = ("restart-rolling", *BRIEFLY)
UPGRADE = ("upgrade", "--allow-outage", "--yes")


@pytest.fixture
def drill(ctl: Any) -> Any:
    return type(ctl)(ctl.directory, "drill")


@pytest.mark.slow
@pytest.mark.cache_mode  # the file is a snapshot, without an AOF
@pytest.mark.parametrize(
    ("verb", "replicas"),
    [(KILL, 0), *(pytest.param(*each, marks=pytest.mark.slow) for each in ((KILL, 1), (ROLLING, 0)))],
)
@pytest.mark.parametrize(
    ("server", "damage", "message"),
    [("redis-server", "rm", "0 of its 3 keys"), ("shoal", "mv old.rdb", "not loaded the last data file")],
)
def test_a_lost_data_file_fails_the_drill(
    verb: tuple[str, ...],
    replicas: int,
    server: str,
    damage: str,
    message: str,
    drill: Any,
    create: Create,
) -> None:
    no_takeover = "--node-option=replica-refuse-empty-primary=no"
    port = create(1 + replicas, replicas, no_takeover if server == "shoal" else f"--server={program(server)}")
    command = f"{sys.executable} -m node" if server == "shoal" else program(server)
    send(port, "SET b kept", "SET c old", "SAVE", "SET c kept")
    home, stop = drill.directory / str(port), kill_command(port)
    (home / "dump.rdb").rename(home / "old.rdb")
    start = f"cd {home}; {damage} dump.rdb; {command} {home}/node.conf --daemonize yes"
    try:
        said = drill(
            *verb, f"--addr=127.0.0.1:{port}", "--fault-command", stop, "--heal-command", start, status=1
        )
    finally:
        subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)
    assert message in " ".join(said.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "appendonly"), [(ROLLING, "no"), (ROLLING, "yes"), (UPGRADE, "no"), (UPGRADE, "yes")]
)
def test_an_edit_that_evicts_keys_stops_the_restarts(
    verb: tuple[str, ...],
    appendonly: str,
    ctl: Any,
    drill: Any,
    create: Create,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    port = create(1, 0, "--server", program("redis-server"), f"--node-option=appendonly={appendonly}")
    original = FormerFiles.__init__

    def write_before_the_stop(*args: Any) -> None:
        original(*args)
        send(port, "SETRANGE large 10000000 x")

    monkeypatch.setattr(FormerFiles, "__init__", write_before_the_stop)
    with (ctl.directory / str(port) / "node.conf").open("a") as conf:
        conf.write("maxmemory 8mb\nmaxmemory-policy allkeys-lru\n")
    assert "has evicted keys" in (drill if verb is ROLLING else ctl)(*verb, status=1)
    send(port, "CONFIG SET maxmemory 0", "SAVE")
    wait_until(lambda: send(port, "SET b served"), not_yet=(RedisError,))
    [kept] = ctl.directory.glob("*/kept-*")
    ctl("import", str(kept), "--skip-existing", "--yes")
    assert send(port, "EXISTS large")


def test_a_victim_that_was_promoted_during_the_question_is_spared(
    ctl: Any, drill: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica = str(create(2, 1) + 1)
    monkeypatch.setattr("ctl.drill.commands.common.confirm", lambda *_, **__: ctl("failover", replica))
    assert "has changed since the plan" in drill(*KILL, replica, status=1)


def test_a_library_that_arrives_during_the_question_is_saved(
    drill: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load(*_: object, **__: object) -> None:
        with Redis(port=port) as client:
            client.function_load("#!lua name=l\nredis.register_function('f', function() return 7 end)")

    send(port := create(1, 0), "DEL a")
    monkeypatch.setattr("ctl.drill.commands.common.confirm", load)
    drill(*KILL)
    assert send(port, "FCALL f 0") == 7


@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_no_node_is_restarted_from_an_outdated_aof(ctl: Any, drill: Any, create: Create, server: str) -> None:
    port = create(1, 0, "--server", server if server == "shoal" else program(server))
    for value in ("yes", "no"):
        ctl("set-config", "appendonly", value, "--yes")
    [node] = ctl.cluster.nodes
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (200_000, 200_000))
    send(port, f"SET large {secrets.token_hex(500_000)}", "CONFIG SET appendonly yes")
    assert "cannot write its AOF" in ctl("set-config", "timeout", "77", "--yes", status=1)
    drill(*KILL, status=1)
    assert "cannot write its AOF" in ctl("upgrade", "--allow-outage", "--yes", status=1)
    assert "appendonly yes" not in ctl.cluster.conf_path(node).read_text()
    assert send(port, "EXISTS large") == 1


@pytest.mark.cache_mode  # an AOF would have the new keys
def test_a_victim_that_receives_slots_after_its_save_is_spared(
    drill: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 0)

    async def move(_: DrillRunner) -> None:
        for each in (port + 1, port):
            send(each, f"CLUSTER SETSLOT 0 NODE {send(port + 1, 'CLUSTER MYID')}")

    monkeypatch.setattr(DrillRunner, "_warm_up", move)
    assert "is receiving slots" in drill(*KILL, str(port + 1), status=1)


@pytest.mark.slow
def test_a_rollback_leaves_the_snapshot_with_the_evicted_keys(
    ctl: Any, create: Create, redis_server_path: str
) -> None:
    port = create(1, 0, "--server", redis_server_path)
    send(port, "SETRANGE large 10000000 x")
    with (ctl.directory / str(port) / "node.conf").open("a") as conf:
        conf.write("maxmemory 8mb\nmaxmemory-policy allkeys-lru\n")
    ctl("upgrade", "--allow-outage", "--yes", status=1)
    ctl("rollback", "--yes")
    [kept] = ctl.directory.glob("*/kept-*")
    assert b"large" in kept.read_bytes()


@pytest.mark.parametrize(("verb", "status"), [("reshard", 1), ("import", 0)])
def test_a_drill_does_not_start_during_a_change(
    drill: Any, create: Create, monkeypatch: pytest.MonkeyPatch, verb: str, status: int
) -> None:
    with Redis(port=create(1, 0)) as client:
        client.set(KEY, LockOwner.me(verb).value(), ex=3600)
    lease, seconds = LockKey.lease, count(4000, 1000)

    async def renewed(key: LockKey) -> Lease | None:
        await key.call("EXPIRE", next(seconds))
        return await lease(key)

    monkeypatch.setattr(LockKey, "lease", renewed)
    assert (f"running here: {verb}" in drill(*KILL, status=status)) == bool(status)


@pytest.mark.slow
def test_only_repairs_start_during_a_drill(
    ctl: Any, drill: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, said = create(2, 0), []

    async def others(_: DrillRunner) -> None:
        for group, verb in (
            (ctl, f"reshard --from {port} --to {port + 1} --slots 1"),
            (ctl, "upgrade --allow-outage --dry-run"),
            (drill, "kill --duration 0.1"),
            (ctl, "set-config timeout 77"),
        ):
            with begun(group, *verb.split(), "--yes") as other:
                said.append(await trio.to_thread.run_sync(other.finish, None))

    monkeypatch.setattr(DrillRunner, "_warm_up", others)
    drill(*KILL)
    assert ["running here: drill" in each for each in said] == [True, True, True, False], said
    ctl(*UPGRADE, "--dry-run")


@pytest.mark.slow
@pytest.mark.parametrize("had_snapshot", [False, True])
def test_a_node_without_save_points_gains_no_snapshot(
    ctl: Any, drill: Any, create: Create, had_snapshot: bool
) -> None:
    port = create(2, 1, "--node-option=save=", "--node-option=replica-refuse-empty-primary=no")
    send(port, "SET b kept", "SAVE" if had_snapshot else "PING")
    drill(*KILL, status=None)
    assert send(port, "GET b") == "kept"
    assert (ctl.directory / str(port) / "dump.rdb").exists() == had_snapshot


@pytest.mark.slow
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_a_node_that_ctl_restarts_has_its_latest_file(
    ctl: Any, drill: Any, create: Create, appendonly: str
) -> None:
    create(1, 0, f"--node-option=appendonly={appendonly}")
    ctl(*UPGRADE)
    drill(*ROLLING)


@pytest.mark.slow
@pytest.mark.parametrize("verb", [ROLLING, UPGRADE])
def test_an_edited_limit_takes_effect_and_is_reported(
    ctl: Any, drill: Any, create: Create, verb: tuple[str, ...]
) -> None:
    port = create(1, 0)
    with (ctl.directory / str(port) / "node.conf").open("a") as conf:
        conf.write("maxmemory 64mb\n")
    assert "what it had: maxmemory 0" in " ".join((drill if verb is ROLLING else ctl)(*verb).split())
    assert send(port, "INFO")["maxmemory"] == 64 << 20
