"""No verb deletes, resets or restarts a node that may have the only copy of some keys."""

import os
import shutil
import signal
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisError

from ctl.local.execute import cluster as local
from ctl.local.execute.node_files import keep_copy
from gossip.slots import key_slot
from modes import OR_ALONE
from programs import program
from small_clusters import SETSLOT, Create, half_move, send
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.guarantee

BRIEFLY = ("--warm-up", "0", "--keys", "1", "--client-timeout-ms", "30000", "--yes")


def test_the_replica_of_a_dead_primary_is_not_removed(ctl: Any, create: Create, tmp_path: Path) -> None:
    options = ("--", "--cluster-require-full-coverage", "no", "--cluster-replica-no-failover", "yes")
    port, plan = create(3, 0, *options), str(tmp_path / "plan")
    primary, key = (port + 2, "a") if key_slot(b"shoal-ctl") < 8192 else (port, "b")  # not the lock's shard
    send(primary, f"SET {key} kept")
    ctl("add-node", "--replica-of", str(primary), "--yes")
    ctl("remove-node", str(port + 3), "--out", plan)
    ctl("stop", str(primary))
    for line in (f"apply {plan}", f"remove-node {port + 3}", f"remove-node {port + 3} --dry-run"):
        assert "may have the only copy" in ctl(*line.split(), "--yes", status=1)
    assert send(port + 3, "DBSIZE") == 1
    assert "nothing is unfinished" in ctl("resume")
    ctl("stop", str(port + 3))
    assert "may have the only copy" in ctl("remove-node", str(port + 3), "--yes", status=1)


@pytest.mark.parametrize("slot_is", ["open", pytest.param("closed", marks=pytest.mark.slow)])
def test_the_target_of_an_abandoned_move_is_not_removed(ctl: Any, create: Create, slot_is: str) -> None:
    source = create(1, 0)
    ctl("add-node", "--yes")
    half_move(source, target := source + 1)
    if slot_is == "closed":
        ctl("call", *SETSLOT.split(), "STABLE")
    assert "fix`" in ctl("remove-node", str(target), "--yes", status=1)
    if slot_is == "closed":
        ctl("reshard", "--from", str(source), "--to", str(target), "--slot", "0", "--yes")
        back = ("--from", str(target), "--to", str(source), "--slot", "0", "--yes")
        assert "may have the only copy" in ctl("reshard", *back, status=1)
    ctl("fix", "--yes")
    ctl("remove-node", str(target), "--yes")
    assert send(source, "GET a") == "kept"


def test_fix_forgets_a_node_only_if_it_is_still_dead(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 1)
    ctl("stop", str(port + 1))
    monkeypatch.setattr("ctl.repair.commands.confirm", lambda *_, **__: ctl("start"))
    assert "a live node cannot be forgotten" in ctl(
        "fix", "--forget", str(port + 1), "--patience=0", status=1
    )
    assert send(port + 1, "KEYS a") == ["a"]


@pytest.mark.costly
def test_a_saved_repair_gives_up_a_dead_primary(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(1, 0), str(tmp_path / "plan")
    ctl("add-node", "--yes")
    ctl("reshard", "--from", str(port), "--to", str(port + 1), "--slot", "0", "--yes")
    ctl("stop", str(port + 1))
    send(port, "CONFIG SET cluster-node-timeout 1000")
    wait_until(lambda: "cluster_state:fail" in send(port, "CLUSTER INFO"), "no lock can be taken")
    ctl("fix", "--forget", str(port + 1), "--cover-uncovered", "--patience=0", "--out", plan)
    ctl("apply", plan, "--yes")
    assert send(port, "CLUSTER NODES").endswith(" 0-16383\n")


@pytest.mark.costly
@pytest.mark.cache_mode
@pytest.mark.parametrize(
    "kind", ["kill --duration 0.1", pytest.param("restart-rolling", marks=pytest.mark.slow)]
)
def test_a_drill_restarts_no_lone_node_without_files(ctl: Any, create: Create, kind: str) -> None:
    port = create(1, 0, "--node-option=save=")
    said = replace(ctl, group="drill")(*kind.split(), *BRIEFLY, status=None)
    assert send(port, "GET a") == "kept"
    assert "a restart would lose its data" in said


@pytest.mark.costly
@pytest.mark.cache_mode
@pytest.mark.parametrize(
    ("server", "replicas"),
    [("shoal", 0), ("shoal", 1), pytest.param("redis-server", 1, marks=pytest.mark.slow)],
)
def test_a_drill_kills_no_keys_that_were_there_before(
    ctl: Any, create: Create, server: str, replicas: int
) -> None:
    """Nobody is elected meanwhile, so a Redis replica copies what its primary has loaded."""
    port = create(1 + replicas, replicas, "--server", server if server == "shoal" else program(server))
    if (server, replicas) == ("shoal", 1):  # it would not copy an empty primary
        send(port, "SET a old", "SAVE", "SET a kept", "WAIT 1 0")
    replace(ctl, group="drill")("kill", "--duration", "0.1", *BRIEFLY, status=None)
    [primary] = [each for each in range(port, port + 1 + replicas) if send(each, "INFO")["role"] == "master"]
    assert send(primary, "GET a") == "kept"


def test_create_keeps_a_cluster_that_served_after_its_ctl_was_killed(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    local.save(replace(ctl.cluster, phase="creating"))
    ctl("stop")
    assert "already holds" in ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", status=1)
    ctl("start")
    assert send(port, "GET a") == "kept"


def test_a_replica_that_has_skipped_writes_is_not_promoted(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    ctl("stop", str(port + 1))
    conf = ctl.directory / str(port + 1) / "node.conf"
    conf.write_text(conf.read_text() + 'rename-command LPUSH ""\n')
    ctl("start")
    wait_until(lambda: send(port + 1, "INFO")["master_link_status"] == "up", "the replica is in sync")
    ctl("upgrade", "--out", plan := str(tmp_path / "plan"))
    send(port, "LPUSH list 1")
    wait_until(lambda: send(port + 1, "INFO")["unexpected_error_replies"], "the replica has skipped it")
    assert "could not apply everything" in ctl("failover", str(port + 1), status=1)
    assert "could not apply everything" in ctl("failover", str(port + 1), "--force", status=2)
    assert "remove its dump.rdb" in ctl("upgrade", "--dry-run", status=1)
    assert "could not apply everything" in ctl("apply", plan, "--yes", status=1)
    assert "could not apply everything" in type(ctl)(ctl.directory, "drill")("kill", *BRIEFLY, status=1)
    ctl("stop", str(port + 1))
    conf.with_name("dump.rdb").unlink()
    ctl("start")
    wait_until(lambda: send(port + 1, "INFO")["master_link_status"] == "up", "the replica is in sync again")
    ctl("failover", str(port + 1))
    assert send(port + 1, "LLEN list") == 1


@pytest.mark.costly
def test_hashes_with_different_ttls_of_fields_are_two_values(ctl: Any, create: Create) -> None:
    target = create(2, 0)
    send(source := target + 1, "DEL a", "HSET a f v g w", "HEXPIRE a 5000 FIELDS 1 f")
    half_move(source, target, "COPY")
    assert "the same" in ctl("fix", "--dry-run", status=None)
    send(source, "HEXPIRE a 60 FIELDS 1 f")
    assert "two values" in ctl("fix", "--yes", status=1)


def test_sentinels_remove_nothing_while_the_primary_is_dead(
    watched: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """They would also forget all replicas, which they learn of only from the primary."""
    port = free_run(4)
    shape = f"--replicas 1 --sentinels 2 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000", "--node-option=replica-priority=0")
    assert send(port, "SET a kept", "WAIT 1 0") == 1
    monkeypatch.setattr("ctl.sentinel.commands.remove.confirm", lambda *_, **__: watched("stop", str(port)))
    for node in (port + 1, port + 3):
        said = watched("remove", str(node), "--timeout=5", status=None)
        assert send(port + 1, "GET a") == "kept"
        assert f"the primary 127.0.0.1:{port} does not answer" in said


@pytest.mark.parametrize(
    "server", ["redis-8/redis-server", pytest.param("valkey-9/valkey-server", marks=pytest.mark.slow)]
)
def test_a_move_deletes_no_keys_that_were_left_on_its_target(
    ctl: Any, create: Create, server: str, tmp_path: Path
) -> None:
    port, plan = create(2, 0, "--server", program(server)), str(tmp_path / "plan")
    reshard = f"reshard --from {port + 1} --to {port} --slot {key_slot(b'a')}"
    ctl(*reshard.split(), "--out", plan)
    half_move(port + 1, port)
    ctl("call", *SETSLOT.split(), "STABLE")
    for line in (f"{reshard} --dry-run", f"apply {plan}"):
        assert "may have the only copy" in ctl(*line.split(), "--yes", status=1)
    ctl("resume", "--no-atomic")
    assert send(port, "GET a") == "kept"


@pytest.mark.costly
def test_idle_times_that_are_not_recorded_do_not_decide(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 0)
    half_move(port + 1, port, "COPY")
    ctl("call", *SETSLOT.split(), "STABLE")
    send(port + 1, "SET a newer")

    def hesitate(*_: object, **__: object) -> None:
        with Redis(port=port + 1) as owner:
            owner.object("IDLETIME", "a")
            owner.restore("a", 0, owner.dump("a"), replace=True, idletime=1000)

    monkeypatch.setattr("ctl.repair.commands.confirm", hesitate)
    said = ctl("fix", "--keep=newer", "--patience=0", status=None)
    assert (send(port + 1, "GET a"), send(port, f"CLUSTER COUNTKEYSINSLOT {key_slot(b'a')}")) == ("newer", 1)
    assert "which value is newer" in said


def test_fix_forgets_no_node_that_only_ctl_cannot_reach(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "CONFIG SET requirepass other")
    said = ctl(*f"fix --forget {port + 1} --cover-uncovered --patience=0 --yes".split(), status=1)
    assert "a live node cannot be forgotten" in said


@pytest.mark.parametrize("option", [pytest.param("--force", marks=pytest.mark.slow), "--takeover"])
def test_an_empty_replica_does_not_replace_a_node_with_data(
    ctl: Any, create: Create, option: str, redis_server_path: str
) -> None:
    port = create(1, 0, "--server", redis_server_path)
    ctl("add-node", "--yes")
    send(
        port + 1,
        "CONFIG SET masteruser nobody masterauth x",
        f"CLUSTER REPLICATE {send(port, 'CLUSTER MYID')}",
    )
    assert "may have the only copy" in ctl("failover", str(port + 1), option, "--yes", status=1)
    assert send(port, "GET a") == "kept"


def test_the_replica_of_an_emptied_primary_is_not_removed(
    ctl: Any, create: Create, redis_server_path: str
) -> None:
    port = create(2, 1, "--node-option=save=", "--server", redis_server_path)
    send(port, "SET a kept", "WAIT 1 0")
    send(port + 1, "CONFIG SET masteruser nobody masterauth x cluster-replica-no-failover yes")
    ctl("stop", str(port))
    (ctl.directory / str(port) / "dump.rdb").unlink(missing_ok=True)
    local.launch(ctl.cluster, ctl.cluster.nodes[:1])
    wait_until(lambda: "PONG" in ctl("call", "--node", str(port), "PING", status=None), "it has started")
    assert "may have the only copy" in ctl("remove-node", str(port + 1), "--yes", status=1)


@pytest.mark.cache_mode
def test_sentinels_keep_the_replica_of_an_emptied_primary(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(3)
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000", "--node-option=replica-priority=0")
    send(port, "SET a kept", "WAIT 1 0")
    send(port + 1, "CONFIG SET masteruser nobody masterauth x")
    watched("stop", str(port))
    (watched.directory / str(port) / "dump.rdb").unlink()
    local.launch(watched.cluster, watched.cluster.servers[:1])
    removal = ("remove", str(port + 1), "--yes")
    wait_until(lambda: "does not answer" not in watched(*removal, status=None), "the primary is back")
    wait_until(lambda: "sentinel-" in str(send(port, "CLIENT LIST")), "the sentinel has reconnected")
    assert "has lost" in watched(*removal, status=1)


def test_the_replica_of_a_dead_target_is_not_removed(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("add-node", "--yes")
    ctl("add-node", "--replica-of", str(port + 1), "--yes")
    half_move(port, port + 1)
    wait_until(lambda: send(port + 2, "DBSIZE"), "it has the key")
    ctl("stop", str(port + 1), str(port + 2))
    assert "may have the only copy" in ctl("remove-node", str(port + 2), "--yes", status=1)


@pytest.mark.slow
def test_keys_that_redis_hides_are_not_removed_with_their_node(ctl: Any, create: Create) -> None:
    port = create(2, 0, "--server", program("redis-8/redis-server"))
    half_move(port + 1, port)
    ctl("call", *SETSLOT.split(), "STABLE")
    assert "foreign-keys" in ctl("check", "--json", status=1)
    assert "fix`" in ctl("remove-node", str(port), "--yes", status=1)
    ctl("fix", "--yes")
    assert send(port + 1, "GET a") == "kept"
    ctl("remove-node", str(port), "--dry-run")


@pytest.mark.cache_mode
@pytest.mark.parametrize("group", ["cluster", "sentinel"])
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_the_start_of_a_crashed_primary_destroys_no_writes_of_its_replica(
    ctl: Any, create: Create, watched: Any, free_run: Callable[[int], int], group: str, server: str
) -> None:
    server = f"--server={server if server == 'shoal' else program(server)}"
    if group == "cluster":
        port = create(2, 1, server)
    else:
        ctl, port = watched, free_run(3)
        shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
        ctl("create", server, *shape.split(), "--down-after=120000", "--node-option=replica-priority=0")
    send(port, "SET a saved", "WAIT 1 0")
    ctl("stop", *([] if server == "--server=shoal" else [str(port)]))  # alone, Shoal would hand over
    ctl("start")
    assert not [*ctl.directory.rglob("kept-*")]
    for value in ("earlier", "unsaved"):
        [primary] = [node for node in ctl.cluster.servers if send(node.port, "INFO")["role"] == "master"]
        send(primary.port, f"SET b {value}", "WAIT 1 0")
        os.kill(primary.process.pid, signal.SIGKILL)
        wait_until(lambda primary=primary: not primary.running, "it has ended")
        said = ctl("start")
    if (group, server) == ("cluster", "--server=shoal"):
        assert send(port, "GET b") == "unsaved"
        assert not [*ctl.directory.rglob("kept-*")]
    else:
        second, first = sorted(ctl.directory.rglob("kept-*"))
        assert second.name in "".join(said.split())
        assert b"earlier" in first.read_bytes()
        assert b"unsaved" in second.read_bytes()


def test_a_crashed_durable_primary_starts_with_all_its_writes(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    send(port, "SET b acknowledged")
    os.kill(ctl.cluster.nodes[0].process.pid, signal.SIGKILL)
    wait_until(lambda: not ctl.cluster.nodes[0].running, "it has ended")
    ctl("start")
    assert send(port, "GET b") == send(port + 1, "READONLY", "GET b") == "acknowledged"


@pytest.mark.slow
def test_a_drill_that_ends_before_the_election_keeps_earlier_keys(ctl: Any, create: Create) -> None:
    port = create(6, 1, "--server", program("redis-server"))
    send(port, "SET b kept")
    with begun(replace(ctl, group="drill"), "kill", str(port), *BRIEFLY) as drill:
        wait_until(lambda: not ctl.cluster.nodes[0].running, "it is killed")
        drill.terminate()
        drill.finish(status=None)
    assert send(port, "GET b") == "kept"


@pytest.mark.costly
@pytest.mark.cache_mode
def test_a_drill_spares_a_primary_whose_replica_was_lost_during_the_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 1, "--node-option=save=")
    monkeypatch.setattr("ctl.drill.commands.common.confirm", lambda *_, **__: ctl("stop", str(port + 1)))
    said = replace(ctl, group="drill")("kill", "--duration=0.1", "--timeout=1", *BRIEFLY, status=1)
    assert send(port, "KEYS a") == ["a"]
    assert "No fault was injected" in said


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_primary_starts_again_after_a_handover_that_did_not_happen(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--node-option=shutdown-on-sigterm=failover", "--node-option=loglevel=warning")
    send(port, "SET a kept", "WAIT 1 0")
    ctl("stop", str(port))  # its request follows its last save in the stream
    ctl("stop")
    ctl("start")
    assert send(port, "KEYS a") == ["a"]


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_a_replica_that_was_stopped_long_ago_is_not_ahead(ctl: Any, create: Create, server: str) -> None:
    port = create(2, 1, "--server", server if server == "shoal" else program(server))
    send(port, "CONFIG SET repl-backlog-ttl 1", "SET b deleted", "WAIT 1 0")
    ctl("stop", str(port + 1))
    send(port, "DEL b")
    wait_until(lambda: not send(port, "INFO")["repl_backlog_active"], "its files get no offset")
    ctl("stop")
    ctl("start", str(port))
    ctl("start")
    assert send(port + 1, "KEYS *") == ["a"]


def await_aof(port: int) -> None:
    states = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    wait_until(lambda: not any(map(send(port, "INFO").get, states)), "it has an AOF")


@pytest.mark.cache_mode
@pytest.mark.parametrize(
    ("server", "replica"),
    [("shoal", "stopped"), pytest.param("redis-server", "running", marks=pytest.mark.slow)],
)
def test_a_replica_keeps_what_the_aof_of_its_primary_may_lack(
    ctl: Any, create: Create, server: str, replica: str
) -> None:
    options = ("--node-option=appendonly=yes", "--node-option=save=")
    port = create(2, 1, "--server", server if server == "shoal" else program(server), *options)
    await_aof(port + 1)
    ctl("stop")
    ctl("start")
    assert not [*ctl.directory.glob("*/kept-*")]
    send(port, "SET b later", "WAIT 1 0")
    await_aof(port + 1)
    ctl("stop", *([str(port)] if replica == "running" else []))
    for file in (ctl.directory / str(port)).glob("*/*.incr.aof"):
        file.write_bytes(b"")
    notes = ctl.json("start")["notes"]
    [kept] = (ctl.directory / str(port + 1)).glob("kept-*")
    assert str(kept) in " ".join(notes)
    assert server != "shoal" or str(kept) in ctl("check", "--json", status=1)
    ctl("import", str(kept), "--skip-existing", "--yes")
    assert send(port, "GET b") == "later"


@pytest.mark.cache_mode
def test_a_replica_with_the_later_snapshot_takes_over_after_a_power_failure(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    send(port, "SAVE", "SET b later", "WAIT 1 0")
    send(port + 1, "SAVE")
    for node in reversed(ctl.cluster.nodes):
        os.kill(node.process.pid, signal.SIGKILL)
    wait_until(lambda: not ctl.cluster.running, "they have ended")
    ctl("start", str(port + 1), "--timeout=0.1", status=None)  # so that it cannot be late
    wait_until(lambda: send(port + 1, "PING"), "it answers", not_yet=RedisError)
    ctl("start")
    assert send(port + 1, "GET b") == "later"


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_drill_saves_a_primary_whose_replica_would_copy_it(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "CONFIG", "SET", "replica-refuse-empty-primary", "no")
    send(port, "SET b kept", "WAIT 1 0")
    replace(ctl, group="drill")("kill", "--duration", "0.1", *BRIEFLY, status=None)
    assert send(port, "GET b") == "kept"


@pytest.mark.slow
def test_fix_evicts_nothing_for_keys_that_redis_hides(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(2, 0, "--server", program("redis-8/redis-server")), str(tmp_path / "plan")
    send(port + 1, "SETRANGE a 20000000 x", "SET {a}other kept")
    half_move(port + 1, port)
    ctl("call", *SETSLOT.split(), "STABLE")
    ctl("fix", "--out", plan)
    send(port + 1, "CONFIG SET maxmemory 16mb maxmemory-policy allkeys-lru")
    for verb in (("fix",), ("apply", plan)):
        assert "has no room" in ctl(*verb, "--yes", status=1)
    send(port + 1, "CONFIG SET maxmemory 200mb")
    ctl("fix", "--yes")
    assert send(port + 1, "EXISTS a {a}other") == 2


@pytest.mark.slow
def test_fix_finds_hidden_keys_of_a_slot_without_an_owner(ctl: Any, create: Create) -> None:
    stays_up = "--node-option=cluster-require-full-coverage=no"
    port = create(2, 0, "--server", program("redis-8/redis-server"), stays_up)
    half_move(port + 1, port)
    ctl("call", *SETSLOT.split(), "STABLE")
    send(port + 1, f"CLUSTER DELSLOTS {key_slot(b'a')}")
    send(port, f"CLUSTER DELSLOTS {key_slot(b'a')}")
    ctl("fix", "--cover-uncovered", "--patience=0", "--yes")
    assert send(port + 1, "GET a") == "kept"


def test_a_rollback_closes_the_slot_that_resume_has_refused(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "SETRANGE {a}large 3000000 x")
    half_move(port + 1, port)
    send(port, "CONFIG SET maxmemory 2mb")
    assert "no room" in ctl("resume", status=1)
    send(port, "CONFIG SET maxmemory 0")
    ctl("rollback", "--yes")
    assert (send(port, "DBSIZE"), send(port + 1, "DBSIZE")) == (0, 2)
    assert "no slot is open" in ctl("resume")


@pytest.mark.costly
def test_nothing_is_claimed_about_a_silent_primary(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    ctl("stop", str(port + 1))
    assert f"{port + 1} does not answer, and may have open slots" in ctl("resume")


@pytest.mark.costly
def test_a_kept_copy_outlasts_its_node_but_not_the_cluster(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    send(port + 1, "SAVE")
    snapshot = ctl.directory / str(port + 1) / "dump.rdb"
    keep_copy(snapshot)
    shutil.copy(snapshot, snapshot.with_name("kept-dump.rdb"))
    ctl("remove-node", str(port + 1), "--yes")
    assert [path.name[-9:] for path in ctl.directory.glob("kept-*")] == ["-dump.rdb"] * 2  # it was in sync
    ctl("destroy", "--yes")
    assert not [*ctl.directory.glob("kept-*")]


@pytest.mark.cache_mode
def test_the_aof_of_a_crashed_primary_outlasts_its_removal(ctl: Any, create: Create) -> None:
    options = ("appendonly=yes", "appendfsync=always", "enable-debug-command=yes")
    port = create(2, 1, *(f"--node-option={each}" for each in options))
    send(port + 1, f"DEBUG FAULT CUT-OFF 600000 127.0.0.1:{port}")
    send(port, "CLIENT KILL TYPE replica", "SET a unreplicated")
    os.kill(ctl.cluster.nodes[0].process.pid, signal.SIGKILL)
    send(port + 1, "CLUSTER FAILOVER TAKEOVER")
    ctl("remove-node", str(port), "--yes")
    assert any(b"unreplicated" in file.read_bytes() for file in ctl.directory.glob("kept-*/*/*.aof"))


@pytest.mark.parametrize("then", ["remove", pytest.param("stop and remove", marks=pytest.mark.slow)])
def test_the_aof_of_a_durable_primary_outlasts_its_removal(ctl: Any, create: Create, then: str) -> None:
    port = create(2, 1, *OR_ALONE, "--witness")
    send(port, "SET b confirmed")
    os.kill(ctl.cluster.nodes[0].process.pid, signal.SIGKILL)
    wait_until(lambda: not ctl.cluster.nodes[0].running)
    send(port + 1, "CLUSTER FAILOVER TAKEOVER")
    wait_until(lambda: f"{port + 1}" in str(send(port + 2, "CLUSTER SLOTS")[0][2]), "the witness knows")
    if then == "stop and remove":
        ctl("stop", str(port))
    notes = ctl.json("remove-node", str(port), "--yes")["notes"]
    assert f"Node {port} may have writes" in " ".join(notes)
    assert any(b"confirmed" in file.read_bytes() for file in ctl.directory.glob("kept-*/*/*.aof"))
