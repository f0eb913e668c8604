"""Users, functions and settings that only the memory of nodes has: restarts and new nodes keep them."""

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from programs import program
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly

ALICE = ("ACL", "SETUSER", "alice", "on", ">secret", "~a*", "%R~b", "+@read", "(~c +get)")
SHARD = ("--nodes", "2", "--replicas", "1")


@pytest.fixture
def node() -> Iterator[Callable[..., Any]]:
    """A client for a port."""
    clients: list[Any] = []

    def connect(port: int) -> Any:
        clients.append(Redis(port=port))
        return clients[-1]

    yield connect
    for client in clients:
        client.close()


def knows_alice(client: Any) -> bool:
    found = client.acl_getuser("alice")
    return found is not None and len(found["passwords"]) == 1 and len(found["selectors"]) == 1


@pytest.mark.needs("valkey-9/valkey-server")
def test_an_upgrade_keeps_users_and_settings(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    """Also those that Valkey 9.1 writes in a syntax that others do not know."""
    port = free_run(2)
    ctl("create", *SHARD, "--base-port", str(port), "--server", program("valkey-9/valkey-server"))
    for each in (port, port + 1):
        node(each).execute_command(*ALICE)
        node(each).config_set("maxmemory", "100mb")
    ctl("upgrade", "--server", "shoal", "--yes")
    for each in (port, port + 1):
        assert knows_alice(node(each))
        assert node(each).config_get("maxmemory") == {"maxmemory": "104857600"}


def test_a_snapshot_replaces_the_aof_that_is_turned_off(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=appendonly=yes")
    ctl("set-config", "appendonly", "no", "--yes")
    assert b"kept" in (ctl.directory / str(port) / "dump.rdb").read_bytes()


def test_stop_saves_users_and_settings_and_keeps_manual_edits(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(2)
    ctl("create", *SHARD, "--base-port", str(port), "--server", program("redis-server"))
    node(port).execute_command(*ALICE)
    node(port).config_set("maxmemory", "100mb")
    node(port).config_set("timeout", "5")
    conf = ctl.directory / str(port) / "node.conf"
    conf.write_text(conf.read_text() + "timeout 77\n")
    os.utime(conf, times=(time.time() + 60,) * 2)  # a node reports its age in whole seconds
    assert "was edited after its node started; the file wins for: timeout." in ctl("stop")
    ctl("start")
    assert knows_alice(node(port))
    assert node(port).config_get("maxmemory")["maxmemory"] == "104857600"
    assert node(port).config_get("timeout")["timeout"] == "77"


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", "redis-server"])
@pytest.mark.parametrize("saved_by", ["set-config", "CONFIG REWRITE", "ACL SAVE"])
def test_what_a_node_has_saved_does_not_undo_later_changes(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], server: str, saved_by: str
) -> None:
    port, options = free_run(1), ["--server", server if server == "shoal" else program(server)]
    if saved_by == "ACL SAVE":
        (users := ctl.directory.with_name("users.acl")).touch()
        options += ["--node-option", f"aclfile={users}"]
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), *options)
    client = node(port)
    wait_until(lambda: client.info("server")["uptime_in_seconds"] > 1, "its start is clearly earlier")
    client.execute_command(*ALICE)
    client.execute_command("ACL", "SETUSER", "bob", "on", ">old")
    client.config_set("timeout", "500")
    if saved_by == "set-config":
        ctl("set-config", "maxmemory", "100mb", "--yes")
    else:
        client.execute_command(saved_by)
    client.acl_deluser("alice")
    client.execute_command("ACL", "SETUSER", "bob", "resetpass")
    client.config_set("timeout", "600")
    assert "the file wins" not in ctl("stop")
    ctl("start")
    assert node(port).acl_getuser("alice") is None
    assert node(port).acl_getuser("bob")["passwords"] == []
    saved = "500" if saved_by == "CONFIG REWRITE" else "0"
    assert node(port).config_get("timeout")["timeout"] == (saved if server == "shoal" else "600")


def test_what_another_node_has_saved_in_a_shared_acl_file_is_no_edit(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(2)
    (users := ctl.directory.with_name("users.acl")).touch()
    ctl(
        "create",
        *SHARD,
        "--base-port",
        str(port),
        "--node-option",
        f"aclfile={users}",
        "--server",
        program("redis-server"),
    )
    ctl("call", *ALICE, "--yes")
    ctl("stop", str(port + 1))
    node(port).acl_deluser("alice")
    ctl("stop")
    assert "alice" not in users.read_text()


def test_only_the_edited_lines_of_a_file_win(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(1)
    options = [f"--node-option=user={name} on nopass" for name in ("alice", "bob", "carl")]
    options += ["--node-option=timeout=500", "--node-option=maxclients=500"]
    ctl(
        "create",
        "--nodes",
        "1",
        "--replicas",
        "0",
        "--base-port",
        str(port),
        *options,
        "--server",
        program("redis-server"),
    )
    conf = ctl.directory / str(port) / "node.conf"
    text = conf.read_text().replace("user bob on nopass\n", "").replace("carl on", "carl off")
    conf.write_text(text.replace("maxclients 500", "maxclients 700") + "maxmemory 1gb\n")
    node(port).acl_deluser("alice")
    node(port).config_set("timeout", "600")
    ctl("set-config", "maxmemory", "100mb", "--yes")
    node(port).config_set("timeout", "700")
    assert "the file wins for: user carl, maxclients, user bob." in ctl("stop")
    ctl("start")
    assert node(port).acl_users() == ["carl", "default"]
    assert not node(port).acl_getuser("carl")["enabled"]
    wanted = {"timeout": "700", "maxclients": "700", "maxmemory": "104857600"}
    assert node(port).config_get(*wanted) == wanted
    node(port).config_rewrite()
    conf.write_text(conf.read_text().replace("timeout 700", "timeout 800"))
    os.utime(conf, times=(time.time() + 60,) * 2)  # a file's time is coarser than the log's
    assert "the file wins for: timeout." in ctl("stop")


def test_an_acl_file_is_saved_and_copied(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(3)
    ctl("create", *SHARD, "--base-port", str(port), "--server", program("redis-server"))
    ctl("stop")
    for each in (port, port + 1):
        home = ctl.directory / str(each)
        (home / "users.acl").write_text("user default on nopass ~* &* +@all\n")
        (home / "node.conf").write_text((home / "node.conf").read_text() + "aclfile users.acl\n")
    ctl("start")
    for each in (port, port + 1):
        node(each).execute_command(*ALICE)
    ctl("add-node", "--yes")
    users = ctl.directory / str(port) / "users.acl"
    users.write_text(users.read_text() + "user carl on nopass +ping\n")
    os.utime(users, times=(time.time() + 60,) * 2)  # a node reports its age in whole seconds
    assert "users.acl was edited after its node started; the file wins for: user carl." in ctl("stop")
    ctl("start")
    for each in (port, port + 1, port + 2):
        assert knows_alice(node(each))
        assert "user alice " in (ctl.directory / str(each) / "users.acl").read_text()
    assert node(port).acl_getuser("carl") is not None


@pytest.mark.parametrize("started", ["by ctl", "by somebody"])
def test_a_new_node_gets_shared_state_and_differences_are_reported(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], start_peer: Any, started: str
) -> None:
    port = free_run(3)
    ctl(
        "create",
        "--nodes",
        "2",
        "--replicas",
        "0",
        "--base-port",
        str(port),
        "--server",
        program("redis-server"),
    )
    for each in (port, port + 1):
        node(each).execute_command(*ALICE)
        node(each).function_load("#!lua name=both\nredis.register_function('f', function() return 1 end)")
        node(each).config_set("maxmemory", "100mb")
    node(port).execute_command("ACL", "SETUSER", "bob", "on", "nopass", "+@all")
    node(port).function_load("#!lua name=one\nredis.register_function('g', function() return 1 end)")
    where = []
    if started == "by somebody":
        where = [start_peer("redis-server", "--cluster-enabled", "yes").address]
    said = ctl("add-node", *where, "--yes")
    assert "ACL users that differ between nodes are not copied: bob;" in said
    assert "Function libraries that differ between primaries are not copied: one;" in said
    new = node(int(where[0].rpartition(":")[2]) if where else port + 2)
    assert knows_alice(new)
    assert new.acl_getuser("bob") is None
    assert [library[1] for library in new.function_list()] == [b"both"]
    if where:
        assert "maxmemory is 0 there, and 104857600 on the others." in said
    else:
        assert new.config_get("maxmemory")["maxmemory"] == "104857600"


@pytest.mark.slow
def test_patterns_in_any_encoding_reach_a_new_node_and_outlast_a_restart(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(3)
    patterns = [b"~caf\xe9:*", "~a\N{NO-BREAK SPACE}allkeys".encode()]
    ctl("create", *SHARD, "--base-port", str(port))
    for each in (port, port + 1):
        with Redis(port=each) as client:
            client.execute_command("ACL", "SETUSER", "odd", "on", "nopass", "+get", *patterns)
    for verbs in (["add-node --yes"], ["stop", "start"]):
        for verb in verbs:
            ctl(*verb.split())
        with Redis(port=port + 2) as client:
            listed = client.execute_command("ACL", "LIST")
        assert {rule for rule in listed[-1].split(b" ") if rule.startswith(b"~")} == set(patterns)


def test_a_new_node_gets_the_settings_or_a_warning_while_a_member_is_dead(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], start_peer: Any
) -> None:
    port = free_run(3)
    ctl("create", *SHARD, "--base-port", str(port))
    ctl("set-config", "maxmemory", "100mb", "repl-diskless-sync-delay", "1", "--yes")
    ctl("stop", str(port + 1))
    other = start_peer("redis-server", "--cluster-enabled", "yes").address
    assert "maxmemory is 0 there, and 104857600 on the others." in ctl("add-node", other, "--dry-run")
    ctl("add-node", "--yes")
    wanted = {"maxmemory": "104857600", "repl-diskless-sync-delay": "1"}
    assert node(port + 2).config_get(*wanted) == wanted


@pytest.mark.slow
def test_a_server_that_joins_sentinels_is_compared_with_the_others(
    watched: Any, free_run: Callable[[int], int], node: Callable[..., Any], start_peer: Any
) -> None:
    port = free_run(8)
    ports = ("--base-port", str(port), "--sentinel-port", str(port + 4))
    watched("create", "--replicas", "1", "--sentinels", "1", *ports, "--node-option", "maxmemory=100mb")
    users = watched.directory.with_name("users.acl")
    users.touch()
    node(port).execute_command(*ALICE)
    node(port + 1).execute_command(*ALICE)
    said = watched("add", start_peer("redis-server", "--aclfile", str(users)).address, "--yes")
    assert "user alice " in users.read_text()
    assert "maxmemory is 0 there, and 104857600 on the others." in said


@pytest.mark.slow
def test_a_server_that_joins_sentinels_loses_no_library(
    watched: Any, free_run: Callable[[int], int], node: Callable[..., Any], start_peer: Any
) -> None:
    port, other = free_run(2), start_peer("redis-server")
    watched("create", "--replicas=0", "--sentinels=1", f"--base-port={port}", f"--sentinel-port={port + 1}")
    node(other.port).function_load(code := "#!lua name=own\nredis.register_function('f', function() end)")
    assert "function library own" in watched("add", other.address, "--yes", status=1)
    node(port).function_load(f"{code} -- another version")
    assert "function library own" in watched("add", other.address, "--yes", status=1)
    node(port).function_load(code, replace=True)
    watched("add", other.address, "--yes")


@pytest.mark.parametrize(
    ("save", "options"),
    [("", "--appendonly no"), ("3600 1", "--appendonly no"), ("", "--appendonly yes --appenddirname other")],
)
def test_an_upgrade_stops_when_a_command_restarts_the_only_copy_without_its_aof(
    ctl: Any,
    free_run: Callable[[int], int],
    node: Callable[..., Any],
    redis_server_path: str,
    save: str,
    options: str,
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), "--server", redis_server_path)
    node(port).config_set("save", save, "appendonly", "yes")
    command = (
        f"{program('redis-cli')} -p {port} SHUTDOWN NOSAVE FORCE; "
        f"{redis_server_path} {ctl.directory}/{port}/node.conf {options} --daemonize yes"
    )
    where = ("--addr", f"127.0.0.1:{port}", "--allow-outage", "--yes")
    try:
        assert "instead of its AOF" in ctl("upgrade", *where, "--restart-command", command, status=1)
    finally:
        subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)


def test_a_command_does_not_silently_set_the_only_copy_back(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], redis_server_path: str
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), "--server", redis_server_path)
    node(port).config_set("save", "3600 1", "appendonly", "no")
    node(port).set("key", "unsaved")
    command = (
        f"{program('redis-cli')} -p {port} SHUTDOWN NOSAVE; "
        f"{redis_server_path} {ctl.directory}/{port}/node.conf --daemonize yes --save 3600 1 --appendonly"
    )
    upgrade = ("upgrade", "--addr", f"127.0.0.1:{port}", "--allow-outage", "--yes", "--restart-command")
    try:
        ctl(*upgrade, f"{command} no")
        assert node(port).get("key") == b"unsaved"
        assert "instead of its snapshot" in ctl(*upgrade, f"{command} yes", status=1)
    finally:
        subprocess.run([program("redis-cli"), "-p", str(port), "SHUTDOWN", "NOSAVE"], check=False)


def test_the_only_copy_is_checked_again_before_its_restart(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], redis_server_path: str
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), "--server", redis_server_path)
    plan, conf = str(ctl.directory / "plan.json"), ctl.directory / str(port) / "node.conf"
    ctl("upgrade", "--allow-outage", "--out", plan)
    node(port).set("key", "value")
    node(port).config_set("save", "")
    assert "a restart would lose its data" in ctl("apply", plan, "--yes", status=1)
    ctl("set-config", "save", "3600 1", "--yes")
    conf.write_text(conf.read_text() + "appendonly yes\n")
    assert "instead of its snapshot" in ctl("apply", plan, "--yes", status=1)
    ctl("call", "CONFIG", "SET", "appendonly", "yes")
    ctl("apply", plan, "--yes")
    assert node(port).get("key") == b"value"


def test_an_upgrade_causes_no_outage_that_its_plan_did_not_have(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], redis_server_path: str
) -> None:
    port = free_run(4)
    ctl("create", "--nodes", "4", "--replicas", "1", "--base-port", str(port), "--server", redis_server_path)
    ctl("set-config", "cluster-allow-replica-migration", "no", "save", "3600 1", "--yes")
    replica, cli = port + 2, program("redis-cli")
    assert node(replica).info("replication")["master_port"] == port
    command = (
        f"[ $NODE_PORT = {replica} ] || exit 3; "
        f"{cli} -p {replica} CLUSTER REPLICATE $({cli} -p {port + 1} CLUSTER MYID); "
        f"{cli} -p {replica} SHUTDOWN NOSAVE; "
        f"{redis_server_path} {ctl.directory}/{replica}/node.conf --daemonize yes"
    )
    where = ("--addr", f"127.0.0.1:{port}", "--yes")
    try:
        for verb in (("upgrade", str(replica), str(port), "--restart-command", command), ("resume",)):
            assert "has no replica: its slots are unavailable" in ctl(*verb, *where, status=1)
    finally:
        subprocess.run([cli, "-p", str(replica), "SHUTDOWN", "NOSAVE"], check=False)


def test_a_rollback_runs_the_command_although_the_version_is_the_same(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], redis_server_path: str
) -> None:
    port = free_run(2)
    ctl("create", *SHARD, "--base-port", str(port), "--server", redis_server_path)
    where, stop = ("--addr", f"127.0.0.1:{port}", "--yes"), ctl.directory / "stop"
    command = (
        f"[ $NODE_PORT = {port + 1} ] || [ ! -e {stop} ] || exit 3; "
        f"{program('redis-cli')} -p $NODE_PORT SHUTDOWN NOSAVE; "
        f"{redis_server_path} {ctl.directory}/$NODE_PORT/node.conf --daemonize yes"
    )
    stop.touch()
    try:
        assert "1 of 2 nodes are upgraded" in ctl("upgrade", *where, "--restart-command", command, status=1)
        stop.unlink()
        upgraded = node(port + 1).info("server")["run_id"]
        ctl("rollback", *where)
        assert node(port + 1).info("server")["run_id"] != upgraded
    finally:
        for each in (port, port + 1):
            subprocess.run([program("redis-cli"), "-p", str(each), "SHUTDOWN", "NOSAVE"], check=False)


def test_nodes_that_a_command_restarts_get_their_users_back(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], redis_server_path: str
) -> None:
    port = free_run(2)
    ctl("create", *SHARD, "--base-port", str(port), "--server", redis_server_path)
    for each in (port, port + 1):
        send(each, "ACL SETUSER deleted", "ACL SETUSER limited +@all", "CONFIG REWRITE")
        send(each, "ACL DELUSER deleted", "ACL SETUSER limited -flushall")
        node(each).execute_command(*ALICE)
    command = (
        f"{program('redis-cli')} -p $NODE_PORT SHUTDOWN NOSAVE; "
        f"{redis_server_path} {ctl.directory}/$NODE_PORT/node.conf --daemonize yes"
    )
    try:
        said = ctl("upgrade", "--addr", f"127.0.0.1:{port}", "--restart-command", command, "--yes")
        assert "restarted without alice, which had never been saved; ctl restored and saved it." in said
        assert "users that it did not have before: deleted." in " ".join(said.split())
        assert "Settings made with CONFIG SET are lost" in said
        for each in (port, port + 1):
            assert knows_alice(node(each))
            assert "user alice " in (ctl.directory / str(each) / "node.conf").read_text()
            assert node(each).acl_getuser("deleted") is None
            assert node(each).acl_getuser("limited")["commands"] == ["-flushall"]
            assert "user deleted " in (ctl.directory / str(each) / "node.conf").read_text()
    finally:
        for each in (port, port + 1):
            subprocess.run([program("redis-cli"), "-p", str(each), "SHUTDOWN", "NOSAVE"], check=False)


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["resume", "rollback"])
def test_a_node_gets_its_users_back_after_an_interrupted_restart(
    ctl: Any, create: Create, redis_server_path: str, tmp_path: Path, verb: str
) -> None:
    port = create(2, 1, "--server", redis_server_path)
    for each in (port, port + 1):
        send(each, "ACL SETUSER deleted", "CONFIG REWRITE", "ACL DELUSER deleted")
        send(each, "ACL SETUSER unsaved", "ACL SETUSER deleted-meanwhile")
    send(port + 1, "ACL SETUSER only-here")
    cli, state = program("redis-cli"), f"{tmp_path}/failed"
    command = (
        f"{cli} -p $NODE_PORT SHUTDOWN NOSAVE; "
        f"{redis_server_path} {ctl.directory}/$NODE_PORT/node.conf --daemonize yes; "
        f"until {cli} -p $NODE_PORT PING; do :; done; ! mkdir {state}"
    )
    where = ("--addr", f"127.0.0.1:{port}", "--yes")
    try:
        wait_until(lambda: send(port + 1, "INFO")["master_link_status"] == "up", "the replica is in sync")
        ctl("upgrade", str(port + 1), "--restart-command", command, *where, status=1)
        ctl("call", "ACL", "DELUSER", "deleted-meanwhile", *where[:2])
        ctl("call", "ACL", "SETUSER", "added-meanwhile", *where[:2])
        ctl(verb, *where)
        assert send(port + 1, "ACL USERS") == ["added-meanwhile", "default", "only-here", "unsaved"]
    finally:
        subprocess.run([cli, "-p", str(port + 1), "SHUTDOWN", "NOSAVE"], check=False)


@pytest.mark.slow
def test_servers_with_sentinels_keep_users_and_settings(
    watched: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(8)
    ports = ("--base-port", str(port), "--sentinel-port", str(port + 4))
    watched("create", "--replicas", "1", "--sentinels", "1", *ports)
    for each in (port, port + 1):
        node(each).execute_command(*ALICE)
    watched("add", "--yes")
    watched("stop")
    watched("start")
    assert all(knows_alice(node(each)) for each in (port, port + 1, port + 2))


def test_differences_between_nodes_are_reported_before_they_join(
    ctl: Any, node: Callable[..., Any], start_peer: Any
) -> None:
    servers = [start_peer("redis-server", "--cluster-enabled", "yes") for _ in range(3)]
    servers.sort(key=lambda server: server.port)  # free ports wrap around
    node(servers[0].port).execute_command(*ALICE)
    addresses = [server.address for server in servers]
    said = ctl("create", *addresses, "--replicas", "0", "--yes")
    assert f"ACL user alice is missing on {', '.join(addresses[1:])}." in said


def test_a_restore_names_users_whom_the_cluster_lacks(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], tmp_path: Path
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port))
    node(port).execute_command(*ALICE)
    backup = str(tmp_path / "backup")
    ctl("backup", backup)
    assert "ACL users" not in ctl("restore", backup, "--dry-run")
    node(port).acl_deluser("alice")
    assert "These are missing or different here: alice." in ctl("restore", backup, "--dry-run")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["RESETSTAT", "LOAD", "another node", "in the file"])
def test_a_user_deleted_beside_an_acl_file_stays_deleted(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any], how: str
) -> None:
    port, users = free_run(2), ctl.directory.with_name("users.acl")
    users.write_text("user alice on >secret\n" if how == "in the file" else "")
    ctl("create", *SHARD, "--base-port", str(port), "--node-option", f"aclfile={users}")
    if how == "LOAD":
        users.write_text("user alice on >secret\n")
        ctl("call", "ACL", "LOAD")
    else:
        ctl("call", *ALICE)
        node(port if how == "another node" else port + 1).acl_save()
    if how == "RESETSTAT":
        ctl("call", "CONFIG", "RESETSTAT")
    if how == "in the file":
        users.write_text("".join(line for line in users.read_text().splitlines(True) if "alice" not in line))
    else:
        ctl("call", "ACL", "DELUSER", "alice")
    ctl("stop", str(port + 1))
    ctl("start")
    assert node(port + 1).acl_users() == ["default"]


def test_a_rotation_keeps_manual_edits(
    ctl: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(1)
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", "--node-option=user=app on >old")
    node(port).config_resetstat()
    conf = ctl.directory / str(port) / "node.conf"
    conf.write_text(conf.read_text() + "timeout 77\nuser carl on >secret\n")
    ctl("rotate-password", "app", "--quiet-for=0", "--yes", SHOAL_NEW_PASSWORD="new")
    ctl("stop")
    ctl("start")
    assert node(port).config_get("timeout") == {"timeout": "77"}
    assert node(port).auth("new", "app")
    assert node(port).auth("secret", "carl")


def test_a_password_is_saved_in_the_acl_file(ctl: Any, free_run: Callable[[int], int]) -> None:
    """At a start, that file overrides requirepass."""
    (users := ctl.directory.with_name("users.acl")).write_text("user default on nopass ~* &* +@all\n")
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", f"--node-option=aclfile={users}")
    ctl("set-config", "requirepass", "secret", "--yes")
    assert "nopass" not in users.read_text()


def test_an_adopted_copy_has_its_own_acl_file(ctl: Any, free_run: Callable[[int], int]) -> None:
    (users := ctl.directory.with_name("users.acl")).write_text("user bob on >secret\n")
    port, original = free_run(1), ("--dir", str(ctl.directory.with_name("original")))
    ctl(
        "create", "--nodes=1", "--replicas=0", f"--base-port={port}", *original, "--", "--aclfile", str(users)
    )
    ctl("stop", *original)
    shutil.copytree(original[1], ctl.directory)
    ctl("adopt-copy", "--yes")
    ctl("start")
    assert "1" in ctl("call", "ACL", "DELUSER", "bob")
    ctl("stop")
    assert "user bob " in users.read_text()


def test_a_user_deleted_at_a_sentinel_stays_deleted(
    watched: Any, free_run: Callable[[int], int], node: Callable[..., Any]
) -> None:
    port = free_run(3)
    watched("create", "--replicas=1", "--sentinels=1", f"--base-port={port}", f"--sentinel-port={port + 2}")
    for line in ("ACL SETUSER alice on >secret", "SENTINEL FLUSHCONFIG", "ACL DELUSER alice"):
        node(port + 2).execute_command(*line.split())
    watched("stop", str(port + 2))
    watched("start")
    assert node(port + 2).acl_users() == ["default"]


@pytest.mark.parametrize(("server", "saved"), [("shoal", False), ("redis-server", True)])
def test_an_edited_password_wins(ctl: Any, create: Create, server: str, saved: bool) -> None:
    """A node also saves it as the user `default`, which overrides requirepass."""
    server = server if server == "shoal" else program(server)
    conf = (
        ctl.directory
        / str(create(1, 0, "--server", server, "--node-option=requirepass=leaked"))
        / "node.conf"
    )
    if saved:
        ctl("call", "CONFIG", "REWRITE")
        ctl("stop")
    conf.write_text(conf.read_text().replace("leaked", "new"))
    ctl("stop")
    ctl("start")
    assert "WRONGPASS" in ctl("call", "--password=leaked", "PING", status=None)
    ctl("call", "--password=new", "PING")


def test_a_password_that_a_node_has_saved_does_not_come_back(ctl: Any, create: Create) -> None:
    conf = ctl.directory / str(create(1, 0, "--node-option=requirepass=new")) / "node.conf"
    ctl("call", "CONFIG", "SET", "requirepass", "old")
    ctl("call", "--password=old", "CONFIG", "REWRITE")
    ctl("call", "--password=old", "CONFIG", "SET", "requirepass", "new")
    conf.write_text(conf.read_text() + "timeout 700\n")
    os.utime(conf, times=(time.time() + 60,) * 2)
    assert "has no effect" in ctl("stop")
    ctl("start")
    ctl("call", "--password=new", "PING")


def test_the_default_user_stays_without_keys(ctl: Any, create: Create) -> None:
    send(create(1, 0), "ACL SETUSER default resetkeys")
    ctl("stop")
    ctl("start")
    assert "NOPERM" in ctl("call", "GET", "a", status=None)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_edits_of_an_included_file_take_effect(ctl: Any, create: Create, tmp_path: Path, server: str) -> None:
    def settings() -> list[str]:
        return [
            ctl("call", "CONFIG", "GET", name).split()[-1].strip('"')
            for name in ("timeout", "tcp-keepalive", "hz", "maxclients")
        ]

    shared = tmp_path / "shared.conf"
    shared.write_text("timeout 500\ntcp-keepalive 50\nhz 20\nmaxclients 100\nuser old on nopass\n")
    create(
        1,
        0,
        f"--node-option=include={tmp_path}/*.conf",
        "--node-option=maxclients=200",
        "--server",
        server if server == "shoal" else program(server),
    )
    ctl("call", "CONFIG", "SET", "hz", "30")
    shared.write_text("timeout 600\nhz 20\nmaxclients 101\n")
    assert ("that file wins for: timeout" in " ".join(ctl("stop").split())) == (server != "shoal")
    ctl("start")
    assert settings() == ["600", "300", "30", "200"]
    assert "old" not in ctl("call", "ACL", "USERS")
    shared.write_text("# für alle\ntimeout 700\nhz 20\n", "latin-1")
    ctl("set-config", "timeout", "800", "--yes")
    ctl("stop")
    shared.write_text("timeout 700\r\nhz 40\r\n", "utf-8-sig" if server == "shoal" else "utf-8")
    ctl("start")
    assert settings() == ["800", "300", "40", "200"]


def test_stop_names_a_deleted_user_that_an_included_file_has(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    (shared := tmp_path / "shared.conf").write_text("user kept on nopass\nuser old on nopass\n")
    send(
        create(1, 0, f"--node-option=include={shared}", "--server", program("redis-server")),
        "ACL DELUSER old",
    )
    assert "Remove: user old." in " ".join(ctl("stop").split())


def test_servers_with_sentinels_follow_an_included_file(
    watched: Any, free_run: Callable[[int], int], node: Callable[..., Any], tmp_path: Path
) -> None:
    (shared := tmp_path / "shared.conf").write_text("timeout 500\n")
    port = free_run(1)
    ports = (f"--base-port={port}", f"--sentinel-port={free_run(1)}")
    watched("create", *ports, "--replicas=0", "--sentinels=1", f"--node-option=include={shared}")
    watched("stop")
    shared.write_text("timeout 600\n")
    watched("start")
    assert node(port).config_get("timeout") == {"timeout": "600"}


def test_a_drill_by_commands_warns_of_unsaved_users(ctl: Any, create: Create) -> None:
    commands = ("--addr", f"127.0.0.1:{create(2, 1)}", "--fault-command", "true", "--heal-command", "true")
    for kind in ("kill", "restart-rolling"):
        said = type(ctl)(ctl.directory, "drill")(kind, *commands, status=2)
        assert "deleted users may return" in " ".join(said.split())


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["kill --duration 0.1", "restart-rolling"])
def test_a_drill_by_commands_keeps_users_and_settings(
    ctl: Any, create: Create, redis_server_path: str, kind: str
) -> None:
    port, cli = create(2, 1, "--server", redis_server_path), program("redis-cli")
    replica, drill = port + 1, type(ctl)(ctl.directory, "drill")
    send(replica, "ACL SETUSER deleted", "CONFIG REWRITE", "ACL DELUSER deleted", "ACL SETUSER unsaved")
    send(replica, "CONFIG SET timeout 777")
    line = (
        *f"{kind} {replica} --addr 127.0.0.1:{port} --warm-up 0 --client-timeout-ms 30000 -y".split(),
        f"--fault-command={cli} -p $NODE_PORT SHUTDOWN NOSAVE",
        f"--heal-command={redis_server_path} {ctl.directory}/$NODE_PORT/node.conf --daemonize yes",
    )
    try:
        wait_until(lambda: send(replica, "INFO")["master_link_status"] == "up", "the replica is in sync")
        drill(*line)
        assert send(replica, "ACL USERS") == ["default", "unsaved"]
        assert send(replica, "CONFIG GET timeout") == ["timeout", "777"]
        send(replica, "CONFIG SET appendonly yes")
        wait_until(lambda: not send(replica, "INFO")["aof_rewrite_in_progress"], "the AOF is written")
        assert "instead of its AOF" in " ".join(drill(*line, status=1).split())
    finally:
        subprocess.run([cli, "-p", str(replica), "SHUTDOWN", "NOSAVE"], check=False)
