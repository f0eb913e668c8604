"""No verb deletes, resets or restarts a node that may have the only copy of some keys."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from ctl.execute.local import cluster as local
from gossip.slots import key_slot
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.extended

BRIEFLY = ("--warm-up", "0", "--keys", "1", "--client-timeout-ms", "30000", "--yes")
Create = Callable[..., int]


@pytest.fixture
def create(ctl: Any, free_run: Callable[[int], int]) -> Create:
    """Returns the first port of a new cluster that suspects no node, and has the key `a`."""

    def make(nodes: int, replicas: int, *options: str) -> int:
        port = free_run(nodes + 1)
        shape = f"--nodes {nodes} --replicas {replicas} --base-port {port}".split()
        ctl("create", *shape, "--node-option=cluster-node-timeout=120000", *options)
        assert "OK" in ctl("call", "--node", "primaries", "SET", "a", "kept", status=None)
        return port

    return make


def send(port: int, *lines: str) -> Any:
    """The reply to the last line."""
    with Redis(port=port, decode_responses=True) as client:
        return [client.execute_command(*line.split()) for line in lines][-1]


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


@pytest.mark.parametrize("slot_is", ["open", "closed"])
def test_the_target_of_an_abandoned_move_is_not_removed(ctl: Any, create: Create, slot_is: str) -> None:
    source, setslot = create(1, 0), f"CLUSTER SETSLOT {key_slot(b'a')}"
    ctl("add-node", "--yes")
    send(target := source + 1, f"{setslot} IMPORTING {send(source, 'CLUSTER MYID')}")
    send(source, f"{setslot} MIGRATING {send(target, 'CLUSTER MYID')}")
    send(source, f"MIGRATE 127.0.0.1 {target} a 0 60000")
    if slot_is == "closed":
        ctl("call", *setslot.split(), "STABLE")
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
    monkeypatch.setattr("ctl.commands.fix.confirm", lambda *_, **__: ctl("start"))
    assert "a live node cannot be forgotten" in ctl(
        "fix", "--forget", str(port + 1), "--patience=0", status=1
    )
    assert send(port + 1, "KEYS a") == ["a"]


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


@pytest.mark.parametrize("kind", ["kill --duration 0.1", "restart-rolling"])
def test_a_drill_restarts_no_lone_node_without_files(ctl: Any, create: Create, kind: str) -> None:
    port = create(1, 0, "--node-option=save=")
    said = replace(ctl, group="drill")(*kind.split(), *BRIEFLY, status=None)
    assert send(port, "GET a") == "kept"
    assert "a restart would lose its data" in said


@pytest.mark.parametrize(("server", "replicas"), [("shoal", 0), ("redis-server", 1)])
def test_a_drill_kills_no_keys_that_were_there_before(
    ctl: Any, create: Create, server: str, replicas: int
) -> None:
    """Nobody is elected, so a replica of Redis copies what its primary has loaded."""
    port = create(1 + replicas, replicas, "--server", server if server == "shoal" else program(server))
    replace(ctl, group="drill")("kill", "--duration", "0.1", *BRIEFLY, status=None)
    assert send(port, "GET a") == "kept"


def test_create_keeps_a_cluster_that_served_after_its_ctl_was_killed(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    local.save(replace(ctl.cluster, phase="creating"))
    ctl("stop")
    assert "already holds" in ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", status=1)
    ctl("start")
    assert send(port, "GET a") == "kept"


def test_a_replica_that_has_skipped_writes_is_not_promoted(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    ctl("stop", str(port + 1))
    conf = ctl.directory / str(port + 1) / "node.conf"
    conf.write_text(conf.read_text() + 'rename-command LPUSH ""\n')
    ctl("start")
    send(port, "LPUSH list 1")
    wait_until(lambda: send(port + 1, "INFO")["unexpected_error_replies"], "the replica has skipped it")
    assert "could not apply everything" in ctl("failover", str(port + 1), status=1)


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
