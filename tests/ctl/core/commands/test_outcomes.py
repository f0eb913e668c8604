"""A verb exits with 0 only if it has done all that it was asked to, on the cluster that was meant."""

import json
import os
import pkgutil
import resource
import secrets
import shutil
import signal
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
import trio
from click.testing import CliRunner
from redis import Redis, RedisError

from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.change import ChangeRunner
from ctl.changes.execute.journal.journal import Journal, journals_of
from ctl.cli import cli
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from programs import program
from shoal.testing import Cluster, Node
from small_clusters import SETSLOT, Create, half_move, send
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_a_dry_run_has_the_nodes_check_the_values(ctl: Any, create: Create, server: str) -> None:
    port = create(1, 0, "--server", server if server == "shoal" else program(server))
    before = send(port, "CONFIG GET *")
    for line in ("maxmemory much", "timeout -1", "databases 3", "hz 20 maxmemory-policy lru"):
        assert "CONFIG SET failed" in ctl("set-config", *line.split(), "--dry-run", status=1)
    for line in ("maxmemory 1 maxmemory-policy allkeys-lru", "timeout 1", "requirepass x"):
        ctl("set-config", *line.split(), "--dry-run")
    assert sorted(send(port, "CONFIG GET *")) == sorted(before)
    assert send(port, "GET a") == "kept"


@pytest.mark.slow
def test_a_new_node_does_not_pass_for_the_cluster_of_silent_seeds(
    ctl: Any, free_port: Callable[[], int]
) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        new = cluster.start_node().address
        for line in ("call DBSIZE", "memory", "autopilot --pause"):
            assert "not joined" in ctl(*line.split(), f"--addr={new},127.0.0.1:{free_port()}", status=3)
        assert "PONG" in ctl("call", "PING", f"--addr={new}")


def test_a_password_that_an_acl_file_would_override_is_noted(ctl: Any, tmp_path: Path) -> None:
    (users := tmp_path / "users.acl").touch()
    with Cluster(shards=1, replicas=0, config={"aclfile": str(users)}) as cluster:
        change = ("requirepass", "secret", "--no-rewrite", "--yes")
        assert "ACL SAVE" in " ".join(ctl("set-config", "--addr", cluster.nodes[0].address, *change).split())


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("call --addr= FLUSHALL", "no address"),
        ("set-config --stdin requirepass", "standard input is empty"),
        ("call -h 127.0.0.1 DEL a", "--addr"),
        ("rebalance -h 127.0.0.1", "--addr"),
        ("-h 127.0.0.1 fix", "--addr"),
    ],
)
def test_a_slip_in_a_script_is_an_error(ctl: Any, create: Create, line: str, why: str) -> None:
    create(1, 0)
    assert why in ctl(*line.split(), "--yes", status=2)


@pytest.mark.parametrize(("line", "status"), [("hot-keys --seconds=1", 3), ("fix --patience=0", 1)])
def test_a_dead_primary_is_not_passed_over(ctl: Any, create: Create, line: str, status: int) -> None:
    port = create(2, 0)
    ctl("stop", str(port))
    assert f"127.0.0.1:{port}" in ctl(*line.split(), status=status)


def test_a_saved_repair_reports_what_is_left(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(2, 0), str(tmp_path / "plan")
    half_move(port + 1, port, "COPY")
    ctl("fix", "--out", plan)
    send(port + 1, "SET a changed")
    assert "with different values" in ctl("apply", plan, "--yes", status=1)


@pytest.mark.slow
def test_a_node_that_was_started_by_hand_does_not_pass_for_stopped(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("stop")
    conf = ctl.directory / str(port) / "node.conf"
    with begun(replace(ctl, group="node"), "start", str(conf)):
        wait_until(lambda: "kept" in ctl("call", "GET", "a", status=None), "it serves")
        for verb in ("stop", "destroy"):
            assert "ctl did not start it" in ctl(verb, "--yes", status=1)
        assert conf.exists()


@pytest.mark.slow
def test_an_autopilot_leaves_another_cluster_on_its_ports_alone(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    port, other, shape = create(2, 1), replace(ctl, directory=tmp_path / "other"), tmp_path / "shape.toml"
    ctl("stop")
    local.mark_stopped(ctl.cluster, stopped=False)  # as after a reboot
    shape.write_text("shards = 1\nreplicas = 0\n")
    other("create", "--nodes=2", f"--base-port={port}")
    try:
        said = ctl("autopilot", str(shape), "--once", "--yes", status=None)
        assert len(send(port, "CLUSTER NODES").splitlines()) == 2
        assert (ctl.directory / str(port + 1)).exists()
        assert "another node answers" in said
    finally:
        other("destroy", "--yes")


@pytest.mark.cache_mode  # whose voters are its primaries, so no shard serves until most have a successor
@pytest.mark.slow
def test_a_takeover_names_the_shard_that_is_still_down(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.roles.execute.failover.OTHER_SHARDS_S", 0.1)
    port = create(6, 1, "--node-option=cluster-replica-no-failover=yes")
    findings = ctl.json("check", status=1)["findings"]
    assert ("no-failover", "warning") in [(each["code"], each["severity"]) for each in findings]
    ctl("stop", *map(str, range(port, port + 3)))
    ctl("call", "CONFIG", "SET", "cluster-node-timeout", "1000")
    for replica in range(port + 3, port + 6):
        wait_until(lambda at=replica: send(at, "CLUSTER NODES").count("master,fail") == 3, "all are lost")
    for primary in (port, port + 1):
        assert "the cluster is still down" in ctl("failover", str(primary), "--takeover", "--yes", status=1)
    ctl("failover", str(port + 2), "--takeover", "--yes")


def test_check_suggests_no_start_of_a_node_without_files(ctl: Any, create: Create) -> None:
    replica = str(create(2, 1) + 1)
    ctl("stop", replica)
    assert f"start {replica}" in ctl("check", "--json", status=1)
    (ctl.directory / replica).rename(ctl.directory.parent / "lost")
    assert f"start {replica}" not in ctl("check", "--json", status=1)


def test_an_empty_plan_replaces_an_older_one(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, plan = create(2, 1), str(tmp_path / "plan")
    ctl("remove-node", str(port + 1), "--out", plan)
    assert "nothing to do" in ctl("rebalance", "--out", plan)
    ctl("apply", plan, "--yes")
    assert len(ctl.cluster.running) == 2


def test_adopting_a_copy_follows_no_link_to_the_original(ctl: Any, create: Create, tmp_path: Path) -> None:
    port, disk = create(1, 0), tmp_path / "disk"
    ctl("stop")
    (home := ctl.directory / str(port)).rename(disk)
    home.symlink_to(disk)
    before = (disk / "nodes.conf").read_text()
    copy = replace(ctl, directory=shutil.copytree(ctl.directory, tmp_path / "copy", symlinks=True))
    said = copy("adopt-copy", f"--base-port={port + 1}", "--yes", status=None)
    assert (disk / "nodes.conf").read_text() == before
    assert "the original's own directory" in said


def test_a_copy_that_shares_the_originals_aof_is_not_adopted(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    port, disk = create(1, 0), tmp_path / "disk"
    ctl("stop")
    (aof := ctl.directory / str(port) / "appendonlydir").rename(disk)
    aof.symlink_to(disk)
    for options, status in (("-r", 1), ("-RLl", 1), ("-RL", 0)):
        copy = replace(ctl, directory=tmp_path / f"copy{options}")
        subprocess.run(["cp", options, ctl.directory, copy.directory], check=True)
        assert ("cp -RL" in copy("adopt-copy", "--yes", status=status)) == bool(status)


@pytest.mark.guarantee
def test_a_takeover_overrides_no_voters_that_are_back(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(3, 2, "--node-option=cluster-replica-no-failover=yes")
    ctl("stop", str(port), str(port + 2))
    wait_until(lambda: send(port + 1, "CLUSTER NODES").count("disconnected") == 2, "it has lost both")

    def hesitate(*_: object, **__: object) -> None:
        local.launch(ctl.cluster, ctl.cluster.nodes[2:])
        wait_until(lambda: "PONG" in ctl("call", "--node", str(port + 2), "PING", status=None), "it is back")

    monkeypatch.setattr("ctl.roles.commands.failover.confirm", hesitate)
    assert "is back" in ctl("failover", str(port + 1), "--takeover", status=1)


def test_a_dry_run_leaves_the_passwords_of_redis_8_alone(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--server", program("redis-8/redis-server"))
    with Redis(port=port) as client:
        client.execute_command("ACL SETUSER default >secret")
        before = client.acl_list()
        ctl("set-config", "requirepass", "other", "--password=secret", "--dry-run")
        ctl("set-config", "requirepass", "other", "maxmemory", "much", "--password=secret", "--yes", status=1)
        assert client.acl_list() == before


def test_linked_directories_do_not_pass_for_removed(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 1)
    for name in map(str, (port, port + 1)):
        (ctl.directory / name).symlink_to((ctl.directory / name).rename(tmp_path / name))
    assert "symbolic link" in " ".join(ctl("remove-node", str(port + 1), "--yes").split())
    [note] = ctl.json("destroy", "--yes")["notes"]
    assert str(tmp_path / str(port)) in note


@pytest.mark.parametrize(
    "kind",
    [
        "kill --duration=0.1",
        pytest.param("pause --duration=0.6", marks=pytest.mark.slow),
        pytest.param("restart-rolling", marks=pytest.mark.slow),
    ],
)
def test_a_drill_fails_if_its_command_has_stopped_nothing(ctl: Any, create: Create, kind: str) -> None:
    send(create(1, 0), "CONFIG SET cluster-node-timeout 500")
    line = f"{kind} --fault-command=true --heal-command=true --warm-up=0 --keys=1 --client-timeout-ms=30000"
    assert "did not stop" in replace(ctl, group="drill")(*line.split(), "--yes", status=1)


def test_help_may_be_asked_for_before_a_verb() -> None:
    assert CliRunner().invoke(cli, ["-h", "cluster", "fix"]).exit_code == 0


@pytest.mark.slow
def test_a_new_sentinel_gets_the_users_of_the_others(watched: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(4)
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000")
    send(port + 2, "ACL SETUSER app on >secret +@all")
    for server in (port, port + 1):
        send(server, "ACL SETUSER watcher on >other &* +@all")
    send(port + 2, f"SENTINEL SET {watched.cluster.watched} auth-user watcher auth-pass other")
    watched("add", "--sentinel")
    added = watched.cluster.sentinels[-1]
    assert "auth-user" in watched.cluster.conf_path(added).read_text()
    assert "app" in send(added.port, "ACL USERS")
    assert "user app" in watched.cluster.conf_path(added).read_text()
    assert "PONG" in CliRunner().invoke(cli, ["shell", "--sentinel", "PING"], env=watched.environment).output


@pytest.mark.slow
def test_a_new_replica_of_sentinels_logs_in_as_the_others_do(
    watched: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    port, login = free_run(4), {"masteruser": "copier", "masterauth": "other"}
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000", "--password=secret")
    for server in (port, port + 1):
        with Redis(port=server, password="secret") as client:
            client.execute_command("ACL SETUSER copier on >other +@all")
            client.execute_command("CONFIG SET masteruser copier masterauth other")
    options = f"--port {port + 3} --bind 127.0.0.1 --dir {tmp_path} --requirepass secret --masteruser copier"
    with (
        begun(replace(watched, group="node"), "start", *options.split()),
        Redis(port=port + 3, password="secret", decode_responses=True) as spare,
    ):
        wait_until(spare.ping, "it has started", not_yet=(RedisError,))
        watched("add", f"127.0.0.1:{port + 3}", "--yes", "--timeout=0.1", status=None)
        assert spare.config_get(*login) == login


@pytest.mark.guarantee
def test_a_resumed_rotation_reaches_a_node_that_has_missed_the_new_password(
    ctl: Any, create: Create, redis_server_path: str
) -> None:
    port = create(2, 1, "--node-option=requirepass=old", "--server", redis_server_path)
    ctl("stop", str(port + 1))
    ctl("rotate-password", "--quiet-for=0", "--wait=0", "--yes", status=1, SHOAL_NEW_PASSWORD="new")
    local.launch(ctl.cluster, ctl.cluster.nodes[1:])

    def has_new_password() -> bool:
        ctl("resume", status=None)
        with Redis(port=port + 1, password="new", retry=None) as client:
            return bool(client.ping())

    wait_until(has_new_password, not_yet=(RedisError,))


@pytest.mark.slow
def test_a_running_sentinel_joins_with_the_user_of_ctl(
    watched: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    port, conf = free_run(4), tmp_path / "sentinel.conf"
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000", "--node-option=user=admin on >x ~* &* +@all")
    conf.write_text(f"port {port + 3}\nbind 127.0.0.1\ndir {tmp_path}\n")
    with begun(replace(watched, group="node"), "start", str(conf), "--sentinel"):
        wait_until(lambda: send(port + 3, "PING"), "it has started", not_yet=(RedisError,))
        login = ("--user=admin", "--password=x", "--sentinel-password=")
        watched("add", f"127.0.0.1:{port + 3}", "--sentinel", *login, "--yes")
        assert "auth-user" in conf.read_text()


@pytest.mark.guarantee
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-8/redis-server", marks=pytest.mark.slow)])
def test_an_undone_requirepass_leaves_the_passwords_as_they_were(
    ctl: Any, create: Create, server: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_arguments: object, **_options: object) -> None:
        raise CtlError("stopped by the test")

    port = create(1, 0, "--server", server if server == "shoal" else program(server))
    with Redis(port=port) as client:
        client.execute_command("ACL SETUSER default >one >two")
        before = client.acl_list()
        seen = users_between_requests(client, monkeypatch)
        change = ("set-config", "--password=one", "--yes", "requirepass", "other")
        ctl(*change, "port", str(port + 10_000), status=1)  # its bus has that port
        assert client.acl_list() == before
        with monkeypatch.context() as patch:
            patch.setattr(ChangeRunner, "_verify", fail)
            ctl(*change, status=1)
        ctl("rollback", "--yes")
        assert client.acl_list() == before
        assert before[0] in (ctl.directory / str(port) / "node.conf").read_text()
        monkeypatch.undo()
        assert "nopass" not in " ".join(seen)


def users_between_requests(client: Redis, monkeypatch: pytest.MonkeyPatch) -> set[str]:
    seen: set[str] = set()
    connection = Fleet._client

    def look(*arguments: Any) -> Any:
        seen.update(client.acl_list())
        return connection(*arguments)

    monkeypatch.setattr(Fleet, "_client", look)
    return seen


@pytest.mark.guarantee
@pytest.mark.parametrize("options", [(), pytest.param(("--no-rewrite",), marks=pytest.mark.slow)])
def test_an_unchanged_requirepass_replaces_other_passwords(
    ctl: Any, create: Create, options: tuple[str, ...]
) -> None:
    with Redis(port=create(1, 0)) as client:
        client.config_set("requirepass", "same")
        before = client.acl_list()
        client.execute_command("ACL SETUSER default resetpass >leaked")
        said = ctl("set-config", "requirepass", "same", *options, "--password=leaked", "--yes")
        assert client.acl_list() == before
        assert "old password are refused" in said


@pytest.mark.guarantee
def test_ctl_keeps_its_login_if_a_new_password_cannot_be_saved(ctl: Any, create: Create) -> None:
    send(create(1, 0), "ACL SETUSER default -config|rewrite -cluster|share")
    assert "resume" in ctl("set-config", "requirepass", "new", "--yes", status=1)
    ctl("call", "ACL", "SETUSER", "default", "+@all")
    ctl("resume")


def test_requirepass_leaves_the_login_of_another_user_alone(ctl: Any, create: Create) -> None:
    create(1, 0, "--user=admin", "--password=x", "--node-option=user=admin on >x ~* &* +@all")
    ctl("set-config", "requirepass", "other", "--yes")
    assert "kept" in ctl("call", "GET", "a")


def journal_of(ctl: Any, line: str) -> Journal:
    plan = ctl.directory.parent / "plan"
    ctl(*line.split(), "--out", str(plan))
    return Journal.create(journals_of(ctl.cluster)[0], read_plan(plan))


def test_a_rollback_notices_steps_that_ran_during_its_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    create(1, 0)
    journal = journal_of(ctl, "set-config timeout 500")
    monkeypatch.setattr(
        "ctl.changes.commands.rollback.confirm", lambda *_, **__: (journal.begin(0), journal.close())
    )
    assert "meanwhile" in ctl("rollback", status=1)


@pytest.mark.slow
def test_a_rollback_leaves_overridden_voters_alone(ctl: Any, create: Create) -> None:
    port = create(4, 3)
    ctl("voters", *map(str, (port, port + 2, port + 3)), "--yes")
    journal = journal_of(ctl, f"voters {port + 1} {port + 2} {port + 3}")
    journal.begin(0)
    journal.close()
    ctl("stop", str(port + 2), str(port + 3))
    for survivor in (port, port + 1):
        wait_until(lambda at=survivor: send(at, "CLUSTER NODES").count("disconnected") == 2, "both are lost")
    ctl("voters", "--force", "--yes")
    assert "stay as they are" in ctl("rollback", "--yes")
    assert not journal.path.exists()


@pytest.mark.slow
def test_a_voter_that_blocks_its_own_removal_can_be_replaced(ctl: Any, create: Create) -> None:
    port = create(3, 2)
    journal = journal_of(ctl, f"remove-node {port + 2}")
    journal.begin(0)
    journal.done(0)  # as if an override had given it its vote back
    journal.close()
    assert "still a voter" in ctl("resume", status=1)
    ctl("voters", "--primaries", "--yes")
    ctl("resume")


def post(url: str, **body: object) -> Any:
    headers = {"Content-Type": "application/json", "Origin": "/".join(url.split("/")[:3])}
    with urlopen(Request(url, json.dumps(body).encode(), headers)) as reply:
        return json.load(reply)


@pytest.mark.slow
def test_the_dashboard_finishes_the_change_that_was_chosen(ctl: Any, create: Create) -> None:
    create(1, 0)
    journals = [journal_of(ctl, f"set-config timeout {seconds}") for seconds in (500, 600)]
    for journal in journals:
        journal.close()
    other, chosen = sorted(journal.path for journal in journals)
    with begun(ctl, "dashboard", "--allow-changes", "--no-browser", TMPDIR=str(ctl.directory)) as page:
        url = page.wait_for("http://").strip()
        plan = post(url + "changes/plan", verb="resume", values={"journal": chosen.name})
        post(url + "changes/run", number=plan["number"])
        wait_until(lambda: not (other.exists() and chosen.exists()), "one is finished")
        assert other.exists()
        with urlopen(url + "events") as events:
            looks = (json.loads(line[5:]) for line in events if line.startswith(b"data:"))
            next(look for look in looks if "doing" in look and look["doing"]["outcome"])
        post(url + "changes/run", number=post(url + "changes/plan", verb="rollback", values={})["number"])
        wait_until(lambda: not other.exists(), "a request needs no journal")
        page.terminate()
        page.finish(status=None)


@pytest.mark.slow
def test_the_dashboard_changes_the_cluster_that_it_shows(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    options = (f"--addr={port + 1}", "--allow-changes", "--no-browser", "--interval=0.5")
    with begun(ctl, "dashboard", *options, TMPDIR=str(ctl.directory)) as page:
        url = page.wait_for("http://").strip()
        ctl("remove-node", str(port + 1), "--yes")
        other = replace(ctl, directory=ctl.directory.parent / "other")
        other("create", "--nodes=1", "--replicas=0", f"--base-port={port + 1}")
        try:
            with urlopen(url + "events") as events:
                looks = (json.loads(line[5:]) for line in events if line.startswith(b"data:"))
                shown = next(look["nodes"] for look in looks if "doing" in look and len(look["nodes"]) == 1)
            plan = post(url + "changes/plan", verb="set-config", values={"name": "timeout", "value": "500"})
            assert plan["roster"][0]["node"] == shown[0]["id"] == send(port, "CLUSTER MYID")
        finally:
            other("destroy", "--yes")


def test_a_session_for_some_slots_does_not_pass_for_all_hot_keys(ctl: Any, create: Create) -> None:
    send(create(1, 0), "HOTKEYS START METRICS 1 CPU SLOTS 1 5", "GET a")
    assert "limited to some slots" in ctl("hot-keys", status=1)


def test_a_script_stops_after_a_transaction_whose_select_has_failed(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    result = CliRunner().invoke(
        cli, ["shell"], input="MULTI\nSELECT 99\nEXEC\nFLUSHDB\n", env=ctl.environment
    )
    assert send(port, "GET a") == "kept"
    assert "SELECT failed" in result.output


@pytest.mark.cache_mode
@pytest.mark.parametrize("is_open", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_repair_evicts_no_keys(ctl: Any, create: Create, tmp_path: Path, is_open: bool) -> None:
    port, plan = create(2, 0, "--node-option=maxmemory-policy=volatile-lru"), str(tmp_path / "plan")
    half_move(port + 1, port)
    holder, owner = (port + 1, port) if is_open else (port, port + 1)
    send(port + 1, f"{SETSLOT} STABLE")
    for number in range(30):
        send(holder, "ASKING", f"SETRANGE {{a}}{number} 100000 x", "ASKING", f"EXPIRE {{a}}{number} 3600")
    if not is_open:
        send(port, f"{SETSLOT} STABLE")
    ctl("fix", "--out", plan)
    send(owner, "CONFIG SET maxmemory 2mb")
    for verb in (("fix", "--yes"), ("fix", "--dry-run"), ("apply", plan, "--yes")):
        assert "has no room" in ctl(*verb, status=1)
    assert send(owner, "INFO")["evicted_keys"] == 0
    ctl("fix", "--ignore-maxmemory", "--yes")
    assert send(owner, "INFO")["evicted_keys"]


@pytest.mark.guarantee
@pytest.mark.cache_mode
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_the_aof_is_on_only_once_it_is_written(ctl: Any, create: Create, server: str) -> None:
    port = create(1, 0, "--server", server if server == "shoal" else program(server))
    send(port, f"SET large {secrets.token_hex(500_000)}")
    [node] = ctl.cluster.nodes
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (200_000, limits[1]))
    assert "cannot write its AOF" in ctl("set-config", "appendonly", "yes", "--yes", status=1)
    assert not send(port, "INFO")["aof_enabled"]
    assert "appendonly yes" not in ctl.cluster.conf_path(node).read_text()
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, limits)
    send(port, "CONFIG SET rdb-key-save-delay 200000")
    ctl("set-config", "appendonly", "yes", "--yes")
    assert send(port, "INFO")["aof_base_size"] > 200_000


def test_a_plan_warns_of_a_limit_below_the_data(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    send(port, "SETRANGE large 3000000 x")
    assert "refuse writes" in ctl("set-config", "maxmemory", "2", "--dry-run")
    assert "!" not in ctl("set-config", "maxmemory-policy", "allkeys-lru", "--yes")
    assert "evict keys" in ctl("set-config", "maxmemory", "2MB", "--dry-run")
    for limit in ("2gb", "0"):
        assert "!" not in ctl("set-config", "maxmemory", limit, "--dry-run")


@pytest.mark.parametrize("is_written", [pytest.param(False, marks=pytest.mark.slow), True])
def test_no_setting_saves_appendonly_while_the_aof_is_missing(
    ctl: Any, create: Create, is_written: bool
) -> None:
    port = create(1, 0, "--server", program("redis-server"))
    [node] = ctl.cluster.nodes
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (200_000, 200_000))
    send(port, f"SET large {secrets.token_hex(500_000)}")
    with Redis("127.0.0.1", port) as client:  # a write during the rewrite gives the missing AOF a size
        both = client.pipeline(transaction=False).config_set("appendonly", "yes")
        (both.set("during", "rewrite") if is_written else both).execute()
    for setting in (("appendonly", "yes"), ("timeout", "77")):
        assert "cannot write its AOF" in ctl("set-config", *setting, "--yes", status=1)
    assert "appendonly yes" not in ctl.cluster.conf_path(node).read_text()
    ctl("set-config", "appendonly", "no", "--yes")
    send(port, "DEL large")


@pytest.mark.guarantee
@pytest.mark.cache_mode
def test_the_keys_of_a_removed_primary_stay_on_disk(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "SAVE")
    former_id = send(port + 1, "CLUSTER MYID")
    said = ctl("remove-node", str(port + 1), f"--addr=127.0.0.1:{port}", "--yes")
    assert f"\nremoved 127.0.0.1:{port + 1}\n" in said
    assert b"kept" in (ctl.directory / str(port) / "dump.rdb").read_bytes()
    assert send(port + 1, "CLUSTER MYID") != former_id


def test_a_change_ends_with_its_result(ctl: Any, create: Create) -> None:
    create(1, 0)
    assert ctl("add-node", "--yes").startswith("added 127.0.0.1:")
    assert ctl("set-config", "timeout", "77", "--yes").startswith("applied timeout 77 on 2 nodes\n")


def test_a_joining_node_changes_no_search_index(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    send(port, "FT.CREATE i SCHEMA ours TEXT", "FT.CREATE j SCHEMA ours TEXT")
    with Cluster(shards=1, replicas=0) as other:
        (new := other.nodes[0]).call("CLUSTER", "RESET", "HARD")
        send(new.port, "FT.CREATE i SCHEMA other TEXT", "FT.CREATE j SCHEMA other TEXT", "FT.DROPINDEX j")
        assert "in place of its own: i" in ctl("add-node", new.address, "--yes")
        wait_until(lambda: len(new.call("FT._LIST")) == 2, "it has the cluster's indexes")
        assert all("ours" in str(send(port, f"FT.INFO {name}")) for name in "ij")


@pytest.mark.slow
@pytest.mark.parametrize("has_user", [pytest.param(False, marks=pytest.mark.slow), True])
def test_a_spare_that_another_cluster_has_taken_is_left_alone(
    ctl: Any, create: Create, tmp_path: Path, has_user: bool
) -> None:
    port, plan = create(1, 0), str(tmp_path / "plan")
    if has_user:
        send(port, "ACL SETUSER app on >ours")
    with Cluster(shards=1, replicas=1) as other:
        primary, [spare] = other.primary_of("a"), other.replicas_of("a")
        ctl("remove-node", spare.address, "--addr", primary.address, "--yes")
        ctl("add-node", spare.address, "--replica", "--out", plan)
        primary.call("ACL", "SETUSER", "app", "on", ">theirs")
        ctl("add-node", spare.address, "--replica", "--addr", primary.address, "--yes")
        ctl("apply", plan, "--yes", status=1)
        ctl("rollback", "--yes")
        assert spare.call("ROLE")[0] == b"slave"
        assert spare.call("ACL", "LIST") == primary.call("ACL", "LIST")


@pytest.mark.slow
def test_imported_users_undo_no_edit(ctl: Any, create: Create, redis_server_path: str) -> None:
    conf = ctl.directory / str(create(1, 0, "--server", redis_server_path)) / "node.conf"
    conf.write_text(f"{conf.read_text()}timeout 77\n")
    with Node() as source:
        source.call("ACL", "SETUSER", "app", "on")
        ctl("import", source.address, "--scan", "--users", "--yes")
    assert "user app" in conf.read_text()
    assert "timeout 77" in conf.read_text()


@pytest.mark.slow
def test_a_softly_reset_redis_node_joins_under_a_new_id(ctl: Any, create: Create) -> None:
    create(1, 0, "--server", server := program("redis-server"))
    with Cluster(shards=1, replicas=0, server=server) as other:
        former_id = (new := other.nodes[0]).call("CLUSTER", "MYID")
        new.call("CLUSTER", "RESET", "SOFT")
        ctl("add-node", new.address, "--replica", "--yes")
        assert new.call("CLUSTER", "MYID") != former_id
        assert new.call("ROLE")[0] == b"slave"


@pytest.mark.slow
@pytest.mark.cache_mode
def test_keys_stay_on_disk_when_the_autopilot_removes_a_shard(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    send(create(2, 0), "SET b also")
    ctl("call", "SAVE")
    (shape := tmp_path / "shape.toml").write_text("shards = 1\nreplicas = 0")
    ctl("autopilot", str(shape), "--once", "--yes")
    [dump] = ctl.directory.glob("*/dump.rdb")
    assert all(value in dump.read_bytes() for value in (b"kept", b"also"))


@pytest.mark.slow
@pytest.mark.cache_mode
def test_removing_a_replica_saves_no_other_shard(ctl: Any, create: Create) -> None:
    create(4, 1)
    first, second = (node.port for node in ctl.cluster.nodes if send(node.port, "INFO")["role"] == "slave")
    dump = ctl.directory / str(send(first, "INFO")["master_port"]) / "dump.rdb"
    send(second, "SAVE")
    ctl("remove-node", str(first), "--yes")
    dump.unlink(missing_ok=True)
    ctl("remove-node", str(second), "--yes")
    assert not dump.exists()


def test_a_failed_routine_rewrite_blocks_no_setting(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--server", program("redis-server"), "--node-option=appendonly=yes")
    pid = send(port, "INFO")["process_id"]
    send(port, "CONFIG SET rdb-key-save-delay 100000000", "BGREWRITEAOF", "CONFIG SET rdb-key-save-delay 0")
    os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), signal.SIGKILL)
    wait_until(lambda: send(port, "INFO")["aof_last_bgrewrite_status"] == "err", "the rewrite has failed")
    ctl("set-config", "timeout", "77", "--yes")


@pytest.mark.cache_mode
def test_a_takeover_does_not_guess_which_aof_is_newer(ctl: Any, create: Create) -> None:
    port = create(3, 2, "--node-option=appendonly=yes")
    wait_until(lambda: send(port + 1, "DBSIZE"), "the replica has the key")
    ctl("stop", str(port + 1))
    send(port, "SET later kept", "SET last kept", "WAIT 1 0")
    ctl("stop")
    for snapshot in ctl.directory.glob("*/dump.rdb"):  # these have the positions, and a crash leaves none
        snapshot.unlink()
    ctl("start", str(port + 1), str(port + 2), "--timeout=1", status=None)
    wait_until(lambda: send(port + 1, "DBSIZE") and send(port + 2, "DBSIZE"), not_yet=(RedisError,))
    assert "may have newer data" in " ".join(ctl("failover", str(port + 1), "--takeover", status=2).split())
    assert f"failover 127.0.0.1:{port + 1}" not in ctl("check", status=None)
    assert f"{port + 2} has 3 keys" in " ".join(
        ctl("failover", str(port), "--takeover", "--yes", status=1).split()
    )
    ctl("failover", str(port + 2), "--takeover", "--yes")
    assert send(port + 2, "INFO")["role"] == "master"


@pytest.mark.parametrize(
    "verb",
    ["create", pytest.param("form", marks=pytest.mark.slow), pytest.param("grow", marks=pytest.mark.slow)],
)
def test_a_softly_reset_node_enters_no_cluster_under_its_former_id(
    ctl: Any, verb: str, tmp_path: Path
) -> None:
    with Cluster(shards=1, replicas=0) as one, Cluster(shards=1, replicas=0) as other:
        first, second = one.nodes[0], other.nodes[0]
        reset = [second] if verb == "grow" else [first, second]
        former_ids = {node.call("CLUSTER", "MYID") for node in reset}
        for node in reset:
            node.call("CLUSTER", "RESET", "SOFT")
        pool = [first.address, second.address]
        (shape := tmp_path / "shape.toml").write_text(f"shards = 1\nreplicas = 1\nnodes = {pool}")
        line = ["create", *pool, "--replicas=1"] if verb == "create" else ["autopilot", str(shape), "--once"]
        result = CliRunner().invoke(cli, ["cluster", *line, "--yes"])
        assert result.exit_code == 0, result.output
        assert former_ids.isdisjoint(node.call("CLUSTER", "MYID") for node in reset)
        assert second.call("ROLE")[0] == b"slave"


@pytest.mark.guarantee
@pytest.mark.cache_mode
def test_a_reshard_keeps_saved_keys_on_disk(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "SAVE")
    ctl("reshard", f"--from={port + 1}", f"--to={port}", "--slots=8000", "--yes")
    assert b"kept" in (ctl.directory / str(port) / "dump.rdb").read_bytes()


@pytest.mark.guarantee
@pytest.mark.cache_mode
@pytest.mark.parametrize(
    "kind",
    [
        "open",
        "foreign",
        pytest.param("unsaved", marks=pytest.mark.slow),
        pytest.param("failing", marks=pytest.mark.slow),
    ],
)
def test_a_repair_keeps_saved_keys_on_disk(ctl: Any, create: Create, kind: str) -> None:
    port = create(2, 0)
    receiver = port + (kind == "foreign")
    dump = ctl.directory / str(receiver) / "dump.rdb"
    send(port, f"{SETSLOT} IMPORTING {send(port + 1, 'CLUSTER MYID')}")
    if kind == "foreign":
        send(port, "ASKING", "SET {a}b stray", f"{SETSLOT} STABLE", "SAVE")
    else:
        send(port + 1, "SET {a}b stray", f"{SETSLOT} MIGRATING {send(port, 'CLUSTER MYID')}")
        if kind != "unsaved":
            send(port + 1, "SAVE")
    if kind == "failing":
        dump.mkdir()
        assert "in no file" in ctl("fix", "--yes", "--patience=0")
        dump.rmdir()
    else:
        ctl("fix", "--yes", "--patience=0")
        assert not dump.exists() if kind == "unsaved" else b"stray" in dump.read_bytes()
    assert send(receiver, "GET {a}b") == "stray"


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_reshard_names_a_receiver_whose_save_points_are_hidden(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "SAVE")
    send(port, "ACL SETUSER default -config|get")
    assert "was not saved" in ctl("reshard", f"--from={port + 1}", f"--to={port}", "--slots=1", "--yes")


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_primary_keeps_its_file_until_the_other_receivers_have_saved(ctl: Any, create: Create) -> None:
    port = create(3, 0)
    send(port + 2, "SAVE")
    dumps = [ctl.directory / str(each) / "dump.rdb" for each in (port, port + 1)]
    for at, dump in enumerate(dumps):
        send(port + at, "CONFIG SET stop-writes-on-bgsave-error no")
        dump.mkdir()
    assert "cannot save its data" in ctl("remove-node", str(port + 2), "--yes", status=1)
    assert "cannot save its data" in ctl("resume", "--yes", status=1)
    assert send(port + 2, "ROLE")[0] == "master"
    for dump in dumps:
        dump.rmdir()
    ctl("resume", "--yes")
    assert b"kept" in b"".join(dump.read_bytes() for dump in dumps)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "late"),
    [
        ("shoal", "ctl.slots.execute.atomic_move.exports"),
        pytest.param(
            "valkey-9/valkey-server", "ctl.slots.execute.atomic_move.exports", marks=pytest.mark.slow
        ),
        pytest.param("redis-server", "ctl.slots.execute.slot_move.ask", marks=pytest.mark.slow),
        pytest.param("redis-server", "ctl.changes.execute.steps.do", marks=pytest.mark.slow),
    ],
)
def test_a_primary_is_removed_while_it_loads_its_receivers_data(
    ctl: Any, create: Create, server: str, late: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 0, "--server", server if server == "shoal" else program(server))
    ctl("reshard", f"--from={port + 1}", f"--to={port}", "--slots=8191", "--yes")
    send(port, *(f"SET {{b}}{number} {secrets.token_hex(1000)}" for number in range(200)))
    send(port, "CONFIG SET repl-diskless-sync-delay 1")
    send(port + 1, "CONFIG SET key-load-delay 5000 loading-process-events-interval-bytes 1024")
    original = pkgutil.resolve_name(late)

    def has_begun_loading() -> bool:
        info = send(port + 1, "INFO")
        return info["loading"] or info.get("master_link_status") == "up"

    async def delayed(*args: Any) -> Any:
        if len(send(port, "CLUSTER SLOTS")) == 1:
            await trio.to_thread.run_sync(wait_until, has_begun_loading)
        return await original(*args)

    monkeypatch.setattr(late, delayed)
    ctl("remove-node", str(port + 1), f"--addr=127.0.0.1:{port}", "--yes")
    assert (send(port + 1, "ROLE")[0], send(port + 1, "DBSIZE")) == ("master", 0)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_the_autopilot_empties_no_primary_while_a_receiver_cannot_save(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    port = create(3, 0)
    send(port + 2, "SAVE")
    send(port, "CONFIG SET stop-writes-on-bgsave-error no")
    (ctl.directory / str(port) / "dump.rdb").mkdir()
    assert "in no file" in ctl("reshard", f"--from={port + 2}", f"--to={port}", "--slots=2731", "--yes")
    (shape := tmp_path / "shape.toml").write_text("shards = 2\nreplicas = 0")
    assert "cannot save its data" in ctl("autopilot", str(shape), "--once", "--yes", status=1)
    assert send(port + 2, "ROLE")[0] == "master"
    (ctl.directory / str(port) / "dump.rdb").rmdir()


@pytest.mark.cache_mode
def test_a_resumed_local_upgrade_makes_the_check_that_it_has_missed(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(port := create(1, 0), "SET b kept", "SET c kept", "SET d kept")

    def interrupt(*_: object) -> None:
        send(port, *(f"DEL {key}" for key in "abcd"))
        raise CtlError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr("ctl.restarts.execute.upgrade._NodeUpgrade._give_back", interrupt)
        ctl("upgrade", "--allow-outage", "--yes", status=1)
    assert "0 of its 4 keys" in ctl("resume", "--yes", status=1)
    assert b"kept" in (ctl.directory / str(port) / "dump.rdb").read_bytes()
    ctl("resume", "--accept-data", "--yes")
