"""A target of slots restarts during the moves."""

import json
import os
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from redis import Redis

from ctl.changes.execute.change import ChangeRunner
from ctl.errors import CtlError
from ctl.slots.execute import move_step
from ctl.slots.execute.atomic_move import AtomicMover
from ctl.slots.execute.slot_move import KeyMover
from gossip.slots import key_slot
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.guarantee

KEYS = [key for number in range(4000) if key_slot((key := f"k{number}").encode()) < 256]


def filled(create: Create, *options: str) -> int:
    """Two shards. The first has saved the keys."""
    port = create(2, 0, "--", *options)
    send(port, *(f"SET {key} kept" for key in KEYS), "SAVE")
    return port


def reshard(port: int) -> list[str]:
    return f"reshard --from {port} --to {port + 1} --slot 0-255 --yes".split()


def crash(ctl: Any, port: int) -> None:
    os.kill(send(port, "INFO")["process_id"], signal.SIGKILL)
    wait_until(lambda: all(node.port != port for node in ctl.cluster.running), "it has exited")


def restart(ctl: Any, port: int) -> None:
    crash(ctl, port)
    start = [Path(sys.executable).with_name("ctl"), "cluster", "start"]  # another verb may be running here
    subprocess.run(start, env=os.environ | ctl.environment, check=True, capture_output=True)
    wait_until(lambda: "fail" not in str(send(port - 1, "CLUSTER NODES")), "the source sees it again")


def interrupt() -> None:
    raise CtlError("stopped by the test")


@contextmanager
def after(kind: type, method: str, action: Callable[[], None]) -> Iterator[None]:
    """Acts once. Until then, groups have 128 slots."""
    original, actions = getattr(kind, method), [action]

    async def wrapped(*arguments: Any, **options: Any) -> Any:
        result = await original(*arguments, **options)
        if actions:
            patch.undo()
            await trio.to_thread.run_sync(actions.pop())
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(move_step, "ATOMIC_GROUP_SLOTS", 128)
        patch.setattr(kind, method, wrapped)
        yield


def copy_snapshot(ctl: Any, port: int) -> str:
    return str(shutil.copy(ctl.directory / str(port) / "dump.rdb", ctl.directory / "copy.rdb"))


def assert_recoverable(ctl: Any, port: int, copy: str) -> None:
    ctl("import", copy, "--skip-existing", "--yes")
    assert sorted(send(port, "KEYS k*")) == sorted(KEYS)


@pytest.mark.cache_mode
@pytest.mark.parametrize(
    ("verb", "slots"),
    [
        ("resume", "closed"),
        pytest.param("rollback", "closed", marks=pytest.mark.slow),
        pytest.param("resume", "open", marks=pytest.mark.slow),
    ],
)
def test_a_loss_fails_once(ctl: Any, create: Create, verb: str, slots: str) -> None:
    port = filled(create)
    with after(KeyMover, "_carry" if slots == "open" else "move", interrupt):
        assert "if it crashes during the move" in ctl(*reshard(port), "--no-atomic", status=1)
    restart(ctl, port + 1)
    output = ctl(verb, "--yes", "--dir", str(ctl.directory), status=1)
    assert "lost moved keys" in output
    assert f"`ctl cluster import FILE --skip-existing --dir {ctl.directory}`" in output
    copy = copy_snapshot(ctl, port)
    ctl(verb, "--yes")
    assert_recoverable(ctl, port + (verb == "resume"), copy)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_removal_notices_a_restart_while_it_runs(ctl: Any, create: Create) -> None:
    port = filled(create)
    with after(AtomicMover, "move", lambda: restart(ctl, port + 1)):
        assert "lost moved keys" in ctl("remove-node", str(port), "--yes", status=1)
    copy = copy_snapshot(ctl, port)
    ctl("resume")
    assert_recoverable(ctl, port + 1, copy)


@pytest.mark.parametrize(
    "case",
    [
        "durable",
        pytest.param("saved", marks=pytest.mark.cache_mode),
        pytest.param("aof", marks=[pytest.mark.cache_mode, pytest.mark.slow]),
    ],
)
def test_a_restart_without_a_loss_is_resumed(ctl: Any, create: Create, case: str) -> None:
    port = filled(create, *(["--appendonly", "yes"] if case == "aof" else []))
    with after(*((ChangeRunner, "_moves") if case == "saved" else (AtomicMover, "move")), interrupt):
        ctl(*reshard(port), status=1)
    restart(ctl, port + 1)
    ctl("resume")
    assert sorted(send(port + 1, "KEYS k*")) == sorted(KEYS)


def test_the_target_of_a_rollback_may_leave_after_all(ctl: Any, create: Create) -> None:
    port = filled(create)
    for verb in (("remove-node", str(port)), ("rollback",)):
        with after(AtomicMover, "move", interrupt):
            ctl(*verb, "--yes", status=1)
    ctl("resume", "--yes")
    assert sorted(send(port + 1, "KEYS k*")) == sorted(KEYS)


@pytest.mark.costly
def test_the_records_of_earlier_releases_are_ignored(ctl: Any, create: Create) -> None:
    port = filled(create)
    with after(AtomicMover, "move", interrupt):
        ctl(*reshard(port), status=1)
    [old] = (Path(__file__).parents[3] / "fixtures/formats/60e8489d/cluster/ctl-journal").iterdir()
    sent = [line for line in old.read_text().splitlines() if json.loads(line)["kind"] == "sent"]
    [journal] = ctl.directory.rglob("*.journal")
    kept = [line for line in journal.read_text().splitlines() if json.loads(line)["kind"] != "target"]
    journal.write_text("\n".join([*kept, *sent, '{"kind":"lost","takers":[]}', ""]))
    ctl("resume")
    assert sorted(send(port + 1, "KEYS k*")) == sorted(KEYS)


@pytest.mark.costly
@pytest.mark.cache_mode
@pytest.mark.parametrize("verb", ["remove-node", pytest.param("reshard", marks=pytest.mark.slow)])
def test_a_receiver_that_cannot_append_stops_the_change(ctl: Any, create: Create, verb: str) -> None:
    port = filled(create, "--appendonly", "yes", "--appendfsync", "no")
    wait_until(lambda: not send(port + 1, "INFO")["aof_rewrite_in_progress"])
    pid, limits = send(port + 1, "INFO")["process_id"], resource.getrlimit(resource.RLIMIT_FSIZE)
    send(port, f"SET {{{KEYS[0]}}}large {'x' * 300_000}")
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (200_000, limits[1]))
    try:
        change = reshard(port) if verb == "reshard" else [verb, str(port), "--yes"]
        assert "cannot write its AOF" in ctl(*change, status=1)
        assert "cannot write its AOF" in ctl("resume", status=1)
        if verb == "reshard":
            assert "cannot write its AOF" in ctl(*change[:-2], "5000", "--dry-run", status=1)
    finally:
        resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
    wait_until(lambda: send(port + 1, "INFO")["aof_last_write_status"] == "ok")
    ctl("resume")


@pytest.mark.slow
@pytest.mark.cache_mode
def test_the_autopilot_foresees_a_receiver_that_cannot_append(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    port = create(2, 0, "--", "--appendonly", "yes", "--appendfsync", "no")
    (shape := tmp_path / "shape.toml").write_text("shards = 1\nreplicas = 1\n")
    assert "move" in ctl("autopilot", str(shape), "--dry-run")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    for node, key in ((port, "b"), (port + 1, "a")):
        wait_until(lambda node=node: not send(node, "INFO")["aof_rewrite_in_progress"])
        resource.prlimit(send(node, "INFO")["process_id"], resource.RLIMIT_FSIZE, (200_000, limits[1]))
        send(node, f"SET {key} {'x' * 300_000}")
        wait_until(lambda node=node: send(node, "INFO")["aof_last_write_status"] == "err")
    assert "cannot write its AOF" in ctl("autopilot", str(shape), "--dry-run", status=None)


def test_a_replica_that_takes_over_has_the_keys(ctl: Any, create: Create) -> None:
    port = create(4, 1, "--", "--repl-diskless-sync-delay", "0")
    send(port, *(f"SET {key} kept" for key in KEYS), "SAVE")
    replica = send(port + 1, "INFO")["slave0"]["port"]

    def owner_seen_by(node: int) -> int:
        return min(send(node, "CLUSTER SLOTS"))[2][1]

    with after(AtomicMover, "move", interrupt):
        ctl(*reshard(port), status=1)
    wait_until(lambda: send(replica, "KEYS k*") and owner_seen_by(replica) == port + 1, "it has the slots")
    crash(ctl, port + 1)
    send(replica, "CLUSTER FAILOVER TAKEOVER")
    wait_until(lambda: owner_seen_by(port) == replica, "the source sees the new owner")
    ctl("resume")
    assert sorted(send(replica, "KEYS k*")) == sorted(KEYS)


@pytest.mark.parametrize(
    ("verb", "end"), [("resume", 1), pytest.param("rollback", 0, marks=pytest.mark.slow)]
)
def test_a_replica_that_joined_meanwhile_may_take_over(ctl: Any, create: Create, verb: str, end: int) -> None:
    port = filled(create, "--repl-diskless-sync-delay", "0")
    with after(AtomicMover, "move", interrupt):
        ctl(*reshard(port), status=1)
    ctl("add-node", "--replica-of", str(port + end), "--yes")
    new = ctl.cluster.nodes[-1].port
    ctl("failover", str(new))
    ctl(verb, "--yes")
    assert sorted(send(new, "KEYS k*")) == sorted(KEYS)


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("verb", ["resume", pytest.param("rollback", marks=pytest.mark.slow)])
@pytest.mark.parametrize("lost", ["source", "receiver"])
def test_a_change_ends_although_one_end_is_forgotten(ctl: Any, create: Create, verb: str, lost: str) -> None:
    port = filled(create)
    with after(AtomicMover, "move", interrupt):
        ctl(*reshard(port), status=1)
    gone, left = (port, port + 1) if lost == "source" else (port + 1, port)
    node_id = send(gone, "CLUSTER MYID")
    crash(ctl, gone)
    slots = "128 8191" if lost == "source" else "0 127 8192 16383"
    send(left, f"CLUSTER FORGET {node_id}", f"CLUSTER ADDSLOTSRANGE {slots}")
    wait_until(lambda: "cluster_state:ok" in send(left, "CLUSTER INFO"))
    if lost == "receiver":
        assert "lost moved keys" in ctl(verb, "--yes", status=1)
        assert_recoverable(ctl, port, copy_snapshot(ctl, port))
    assert "has left the cluster" in ctl(verb, "--yes")
    assert "nothing is unfinished" in ctl("resume")


@pytest.mark.slow
@pytest.mark.cache_mode
def test_the_autopilot_reports_a_loss(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = filled(create)
    send(port + 1, *(f"SET {n} kept" for n in range(2000) if key_slot(b"%d" % n) >= 8192), "SAVE")
    (spec := tmp_path / "spec.toml").write_text("shards = 1\nreplicas = 0\n")
    with after(AtomicMover, "move", lambda: crash(ctl, port)):
        output = ctl("autopilot", str(spec), "--once", "--yes", status=1)
    assert "lost moved keys" in output


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["resume", pytest.param("rollback", marks=pytest.mark.slow)])
def test_no_atomic_lasts_for_the_whole_change(ctl: Any, create: Create, verb: str) -> None:
    port = filled(create)
    with after(KeyMover, "move", interrupt):
        ctl(*reshard(port), "--no-atomic", status=1)
    ctl(verb, "--yes")
    for node in (port, port + 1):
        with Redis(port=node) as client:
            assert not client.execute_command("CLUSTER GETSLOTMIGRATIONS")
