"""`resume`, `rollback` and `apply` on a cluster that has changed since the plan was made."""

from pathlib import Path
from typing import Any

import pytest

from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.journal.journal import Journal, journals_of
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError
from gossip.slots import key_slot
from node.resp.client import ReplyError
from programs import program
from small_clusters import Create, half_move, send
from waiting import wait_until

pytestmark = pytest.mark.guarantee

SLOT = key_slot(b"a")
STAYS_UP = ("--", "--cluster-require-full-coverage", "no", "--cluster-replica-no-failover", "yes")


def killed(ctl: Any, line: str, *records: str, after: str = "") -> None:
    """Plans `line`, runs `after`, and leaves the journal of a ctl that has written these records."""
    plan = ctl.directory.parent / "plan"
    ctl(*line.split(), "--out", str(plan))
    if after:
        ctl(*after.split(), "--yes")
    journal = Journal.create(journals_of(ctl.cluster)[0], read_plan(plan))
    for kind, value in map(str.split, records):
        getattr(journal, kind)(int(value) if value.isdecimal() else value)
    journal.close()


def follows(replica: int, primary: int) -> bool:
    info = send(replica, "INFO")
    return (info.get("master_port"), info.get("master_link_status")) == (primary, "up")


def test_a_rollback_resets_no_source_that_has_failed_over(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("add-node", "--yes")
    line = f"reshard --from {port} --to {port + 2} --slot {SLOT}"
    killed(ctl, line, "begin 0", after=line)
    ctl("failover", str(port + 1))
    ctl("rollback", "--yes")
    assert send(port + 1, "GET a") == "kept"
    wait_until(lambda: follows(port, port + 1), "it is still a replica")


@pytest.mark.parametrize("verb", ["resume", "rollback"])
def test_a_slot_that_is_half_moved_back_keeps_its_keys(ctl: Any, create: Create, verb: str) -> None:
    port = create(2, 0)
    line = f"reshard --from {port + 1} --to {port} --slot {SLOT}"
    killed(ctl, line, "begin 0", "direction rollback", "begin 0", after=line)
    half_move(port, port + 1)
    ctl(verb, "--yes")
    assert send(port + (verb == "rollback"), "GET a") == "kept"


@pytest.mark.cache_mode
@pytest.mark.parametrize("verb", ["resume", "rollback"])
def test_a_write_on_the_target_outlives_a_source_that_has_the_key_again(
    ctl: Any, create: Create, verb: str
) -> None:
    port = create(2, 0, "--node-option=save=", "--node-option=enable-debug-command=yes")
    source = port + 1
    killed(ctl, f"reshard --from {source} --to {port} --slot {SLOT}", "begin 0")
    send(source, "SAVE")
    half_move(source, port)
    send(port, "ASKING", "SET a newer")
    send(source, "DEBUG RELOAD NOSAVE")
    assert "with different values" in ctl(verb, "--yes", status=1)
    assert (send(source, "GET a"), send(port, "ASKING", "GET a")) == ("kept", "newer")
    ctl("fix", "--keep", "target", "--yes", "--patience", "0")
    ctl(verb, "--yes")
    assert send(port + (verb == "rollback"), "GET a") == "newer"


@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_resume_compares_members_and_expiry_times(ctl: Any, create: Create, server: str) -> None:
    """The payloads of equal sets differ between nodes, and a payload has no TTL."""
    port = create(2, 0, "--server", server if server == "shoal" else program(server))
    send(port + 1, "DEL a", "SADD a " + " ".join(f"m{number}" for number in range(600)))
    half_move(port + 1, port, "COPY")
    send(port, "ASKING", "EXPIRE a 3600")
    assert "with different values" in ctl("resume", status=1)
    send(port, "ASKING", "PERSIST a")
    ctl("resume")
    assert send(port, "SCARD a") == 600


def stop_with_a_leftover(ctl: Any, port: int, *, sees_reply: bool) -> None:
    pipeline = Fleet.pipeline

    async def unanswered(fleet: Fleet, node: Any, commands: Any, **options: Any) -> Any:
        if not any(command[0] == "MIGRATE" for command in commands):
            return await pipeline(fleet, node, commands, **options)
        half_move(port + 1, port, "COPY")
        if not sees_reply:
            raise CtlError("stopped before the IOERR")
        return [ReplyError("IOERR error or timeout reading to target instance")]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Fleet, "pipeline", unanswered)
        patch.setattr("ctl.slots.execute.slot_move.FRUITLESS_MAX", 0)
        assert "IOERR" in ctl(*f"reshard --to {port} --slot {SLOT} --no-atomic --yes".split(), status=1)


def test_resume_replaces_the_leftover_of_an_unanswered_migrate(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    stop_with_a_leftover(ctl, port, sees_reply=True)
    send(port + 1, "SET a newer EX 5000")
    ctl("resume")
    assert send(port, "GET a") == "newer"


def test_a_copy_that_ctl_knows_nothing_of_is_left_to_the_operator(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    stop_with_a_leftover(ctl, port, sees_reply=False)
    send(port + 1, "SET a newer EX 5000")
    assert "with different values" in ctl("resume", status=1)
    ctl("fix", "--keep", "source", "--yes")
    ctl("resume")
    assert send(port, "GET a") == "newer"


@pytest.mark.costly
def test_a_deleted_key_that_is_back_is_reported_once(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    stop_with_a_leftover(ctl, port, sees_reply=True)
    send(port + 1, "DEL a")
    assert "brought back deleted keys: 'a'" in ctl("resume", status=1)
    ctl("resume")
    assert send(port, "GET a") == "kept"


@pytest.mark.slow
def test_a_copy_is_no_leftover_once_the_slot_was_closed_by_hand(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    stop_with_a_leftover(ctl, port, sees_reply=True)
    half_move(port + 1, port, "REPLACE")
    send(port + 1, f"CLUSTER SETSLOT {SLOT} STABLE", "SET a second")
    assert "with different values" in ctl("resume", status=1)


def test_resume_repeats_what_a_rollback_has_undone(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    killed(ctl, "set-config timeout 500", "begin 0", "direction rollback", "begin 0", "done 0")
    ctl("resume")
    assert send(port, "CONFIG GET timeout") == ["timeout", "500"]


def test_a_refused_rollback_stays_unfinished(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    killed(ctl, "set-config timeout 500", "begin 0", after="set-config timeout 500")
    send(port, "ACL SETUSER default -config|set")
    ctl("rollback", "--yes", status=1)
    send(port, "ACL SETUSER default +@all")
    ctl("rollback", "--yes")
    assert send(port, "CONFIG GET timeout") == ["timeout", "0"]


def test_a_plan_with_outdated_settings_is_refused(ctl: Any, create: Create, tmp_path: Path) -> None:
    """A refusal or a rollback would bring those back."""
    port, plan = create(1, 0), str(tmp_path / "plan")
    ctl("set-config", "timeout", "500", "--out", plan)
    send(port, "CONFIG SET timeout 600")
    assert "has changed since the plan was made" in ctl("apply", plan, "--yes", status=1)


def test_a_rollback_deletes_no_new_node_that_serves_by_now(ctl: Any, create: Create) -> None:
    """With --addr, ctl does not see the journals of a local cluster."""
    port = create(1, 0)
    killed(ctl, "add-node", "begin 0", after="add-node")
    ctl(*f"reshard --addr {port} --from {port} --to {port + 1} --slot {SLOT} --yes".split())
    assert "is a member" in ctl("rollback", "--yes", status=1)
    assert send(port + 1, "GET a") == "kept"


@pytest.mark.slow
def test_a_rollback_returns_the_replica_of_a_drained_primary(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("add-node", "--yes")
    ctl(*f"reshard --from {port} --to {port + 1} --slot {SLOT} --yes".split())
    ctl("add-node", "--replica-of", str(port + 1), "--yes")
    ctl("voters", "--primaries", "--yes")
    drain = f"reshard --from {port + 1} --to {port} --slot {SLOT}"
    killed(ctl, f"remove-node {port + 1}", "begin 0", "done 0", "begin 1", after=drain)
    wait_until(lambda: follows(port + 1, port) and follows(port + 2, port), "both follow the target")
    ctl("rollback", "--yes")
    assert send(port + 1, "GET a") == "kept"
    assert follows(port + 2, port + 1)


def test_a_rollback_resets_no_replica_of_a_dead_target(ctl: Any, create: Create) -> None:
    port = create(2, 0, *STAYS_UP)
    source, target = port + 2, port + 3
    for _ in range(2):
        ctl("add-node", "--yes")
    ctl(*f"reshard --from {port + 1} --to {source} --slot {SLOT} --yes".split())
    line = f"reshard --from {source} --to {target} --slot {SLOT}"
    killed(ctl, line, "begin 0", after=line)
    wait_until(lambda: follows(source, target), "the source follows the target")
    ctl("stop", str(target))
    assert "may have the only copy" in ctl("rollback", "--yes", status=1)
    assert send(source, "DBSIZE") == 1


def test_resume_takes_no_replica_from_a_dead_primary(ctl: Any, create: Create) -> None:
    port = create(2, 0, *STAYS_UP)
    ctl("add-node", "--yes")
    ctl(*f"reshard --from {port + 1} --to {port + 2} --slot {SLOT} --yes".split())
    joined = ("begin 0", "done 0", "begin 1", "done 1")
    killed(ctl, f"add-node --replica-of {port}", *joined, after=f"add-node --replica-of {port + 2}")
    ctl("stop", str(port + 2))
    assert "may have the only copy" in ctl("resume", status=1)
    assert send(port + 3, "DBSIZE") == 1


@pytest.mark.costly
def test_a_node_that_has_joined_since_the_plan_gets_its_settings_too(ctl: Any, create: Create) -> None:
    """A rotation of certificates pauses between such steps, and would lock the node out."""
    port = create(1, 0)
    killed(ctl, "set-config maxmemory-samples 7", "begin 0", after="add-node --replica")
    ctl("resume")
    assert send(port + 1, "CONFIG GET maxmemory-samples") == ["maxmemory-samples", "7"]


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_a_rollback_leaves_an_empty_primary_as_it_was(ctl: Any, create: Create, server: str) -> None:
    port = create(1, 0, "--server", server if server == "shoal" else program(server))
    ctl("add-node", "--yes")
    ctl("add-node", "--replica-of", str(port + 1), "--yes")
    line = f"reshard --from {port} --to {port + 1} --slot {SLOT}"
    killed(ctl, line, "begin 0", after=line)
    library = "#!lua name=one\nredis.register_function('f', function() return 1 end)"
    ctl("call", f"--node={port + 1}", "FUNCTION", "LOAD", library)
    assert "function library one" in ctl("rollback", "--yes", status=1)
    ctl("call", f"--node={port}", "FUNCTION", "LOAD", library)
    ctl("rollback", "--yes")
    assert send(port, "GET a") == "kept"
    assert (send(port + 1, "INFO")["role"], send(port + 1, "DBSIZE")) == ("master", 0)
    wait_until(lambda: follows(port + 2, port + 1), "it has its replica again")
