"""What a verb reports holds when it ends, whatever has changed since it first looked."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from ctl.access.plan.passwords import hash_of
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.lock import KEY
from ctl.errors import CtlError
from programs import program
from small_clusters import Create, half_move, send
from waiting import wait_until

pytestmark = pytest.mark.costly

LIBRARY = b"#!lua name=one\nredis.register_function('f', function() return 'caf\xe9' end)"


def load_library(port: int) -> None:
    with Redis(port=port) as client:
        client.execute_command("FUNCTION", "LOAD", LIBRARY)


@pytest.fixture
def primary(watched: Any, free_run: Callable[[int], int]) -> int:
    """The port of a primary. Those of its replica and its sentinel follow, with gaps for one more server."""
    port = free_run(4)
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 3}"
    watched("create", *shape.split(), "--down-after=120000")
    return port


@pytest.mark.slow
def test_a_joining_node_is_compared_when_it_joins(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(2, 0), str(tmp_path / "plan")
    ctl("add-node", "--out", plan)
    load_library(port)
    assert "not copied: one" in " ".join(ctl.json("apply", plan, "--yes")["notes"])


@pytest.mark.slow
def test_a_spare_lacks_no_later_user_without_a_note(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(1, 0), str(tmp_path / "plan")
    ctl("add-node", "--yes")
    assert "as a primary" in ctl("add-node", f"127.0.0.1:{port + 1}", "--replica", status=1)
    ctl("remove-node", str(port + 1), f"--addr=127.0.0.1:{port}", "--yes")
    send(port + 1, "CLUSTER RESET HARD")
    ctl("add-node", f"127.0.0.1:{port + 1}", f"--addr=127.0.0.1:{port}", "--out", plan)
    send(port, "ACL SETUSER bob on", "CONFIG SET maxmemory 1gb")
    notes = " ".join(ctl.json("apply", plan, f"--addr=127.0.0.1:{port}", "--yes")["notes"])
    assert send(port + 1, "ACL USERS") == ["bob", "default"]
    assert "maxmemory" in notes


@pytest.mark.slow
def test_a_joining_node_gets_the_exact_libraries_of_the_slot_owners(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("add-node", "--yes")
    load_library(port)
    ctl("add-node", "--yes")
    with Redis(port=port + 2) as client:
        assert client.fcall("f", 0) == b"caf\xe9"


def test_a_joining_node_names_what_could_not_be_read(ctl: Any, create: Create) -> None:
    send(create(1, 0), "ACL SETUSER default -function|list -acl|list")
    assert "FUNCTION LIST" in ctl("add-node", "--yes")


@pytest.mark.guarantee
def test_a_replica_that_was_emptied_during_the_question_is_not_promoted(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 1, "--server", program("redis-server"))

    def empty(*_: object, **__: object) -> None:
        send(port + 1, "CONFIG SET masteruser nobody masterauth x replica-read-only no")
        send(port + 1, "CLIENT KILL TYPE master", "FLUSHALL")

    monkeypatch.setattr("ctl.roles.commands.failover.confirm", empty)
    assert "may have the only copy" in ctl("failover", str(port + 1), "--takeover", status=1)


@pytest.mark.guarantee
def test_a_resumed_rotation_saves_what_the_interrupted_one_has_set(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, save = create(1, 0), ChangeContext.save
    send(port, "ACL SETUSER app on >old")

    async def end_before_saving(*arguments: Any) -> None:
        if hash_of("old") not in str(send(port, "ACL LIST")):
            raise SystemExit(9)
        await save(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(ChangeContext, "save", end_before_saving)
        ctl("rotate-password", "app", "--quiet-for=0", "--yes", status=9, SHOAL_NEW_PASSWORD="new")
    ctl("resume")
    assert hash_of("old") not in (ctl.directory / str(port) / "node.conf").read_text()


@pytest.mark.slow
def test_a_drill_names_the_settings_that_it_cannot_save(
    ctl: Any, create: Create, redis_server_path: str
) -> None:
    send(create(1, 0, "--server", redis_server_path), "ACL SETUSER default -config|rewrite")
    briefly = "--warm-up 0 --keys 1 --client-timeout-ms 30000 --yes"
    assert "Unsaved users" in replace(ctl, group="drill")("restart-rolling", *briefly.split(), status=None)


def test_a_watched_replica_names_the_settings_that_it_lacks(
    watched: Any, primary: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def skip_discovery(*_: object, **__: object) -> None:
        raise CtlError("interrupted")

    send(primary, "ACL SETUSER default -config|rewrite")
    send(primary + 1, "ACL SETUSER bob on")
    monkeypatch.setattr("ctl.sentinel.commands.add.until_joined", skip_discovery)
    said = watched("add", status=1)
    assert "Unsaved users" in said
    assert "bob" in said


def test_sentinels_promote_no_incomplete_replica_unasked(watched: Any, primary: int) -> None:
    send(primary + 1, "CONFIG SET replica-read-only no", "SET list text")
    send(primary, "LPUSH list 1")
    wait_until(lambda: send(primary + 1, "INFO")["unexpected_error_replies"], "the replica has skipped it")
    assert "could not apply everything" in watched("failover", status=2)


def test_sentinels_do_not_repeat_a_failover_that_ended_during_the_question(
    watched: Any, primary: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ask(*_: object, yes: bool, **__: object) -> None:
        if not yes:
            watched("failover", "--yes")

    monkeypatch.setattr("ctl.sentinel.commands.failover.hands_over", lambda _: False)
    monkeypatch.setattr("ctl.sentinel.commands.failover.confirm", ask)
    assert f"{primary + 1} has taken over meanwhile" in watched("failover", status=1)


@pytest.mark.slow
def test_create_takes_no_node_that_has_joined_a_cluster_during_the_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(3, 0, "--server", program("redis-server"))
    for spare in (port + 2, port + 1):
        send(
            spare, "FLUSHALL", "CLUSTER RESET HARD", f"CLUSTER SET-CONFIG-EPOCH {spare}"
        )  # as after a removal
    send(port, "CLUSTER RESET HARD", "CLUSTER ADDSLOTSRANGE 0 16383")
    wait_until(lambda: "OK" in ctl("call", f"--addr={port}", "SET", "a", "kept", status=None), "it serves")
    add = f"add-node {port + 2} --addr={port} --replica --yes".split()
    monkeypatch.setattr(
        "ctl.membership.plan.add_remove.needs_new_id", lambda _: False
    )  # as other tools add it
    monkeypatch.setattr("ctl.membership.commands.create_running.confirm", lambda *_, **__: ctl(*add))
    said = ctl("create", str(port + 1), str(port + 2), status=None)
    assert "already in a cluster" in said
    assert send(port, "GET a") == "kept"


def test_a_resume_that_gets_no_lock_leaves_no_journal(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    half_move(port + 1, port)
    ctl("call", "SET", KEY.decode(), "taken", status=None)
    assert "lock" in ctl("resume", status=1)
    assert "unfinished-change" not in ctl("check", "--json", status=None)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("rules", "left"),
    [("<leaked >third", "old third"), ("<leaked <old >third", "third"), ("<leaked <old", "old leaked")],
)
def test_a_rollback_keeps_later_changes_of_passwords(ctl: Any, create: Create, rules: str, left: str) -> None:
    port = create(1, 0)
    send(port, "ACL SETUSER app on >old >leaked +@all")
    with Redis(port=port, username="app", password="old") as client:
        client.ping()
        ctl("rotate-password", "app", "--wait=0.1", "--yes", status=1, SHOAL_NEW_PASSWORD="new")
    send(port, f"ACL SETUSER app {rules}")
    assert ("gets removed passwords back" in ctl("rollback", "--yes")) == ("leaked" in left)
    with Redis(port=port) as client:
        assert {*client.acl_getuser("app")["passwords"]} == {*map(hash_of, left.split())}


@pytest.mark.slow
def test_a_failover_by_sentinels_keeps_edits(watched: Any, primary: int) -> None:
    for node in watched.cluster.servers:
        conf = watched.cluster.conf_path(node)
        conf.write_text(conf.read_text() + "timeout 777\n")
    watched("failover", "--yes")
    watched("stop")
    watched("start")
    assert send(primary + 1, "INFO")["role"] == "master"
    for port in (primary, primary + 1):
        assert "777" in send(port, "CONFIG GET timeout")


@pytest.mark.guarantee
def test_a_rollback_spreads_no_password_that_one_node_has_kept(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "ACL", "SETUSER", "app", "on", ">old", ">leaked", "+@all")
    with Redis(port=port, username="app", password="old") as client:
        client.ping()
        ctl("rotate-password", "app", "--wait=0.1", "--yes", status=1, SHOAL_NEW_PASSWORD="new")
    send(port, "ACL SETUSER app <leaked")
    ctl("rollback", "--yes")
    with Redis(port=port) as client:
        assert client.acl_getuser("app")["passwords"] == [hash_of("old")]
