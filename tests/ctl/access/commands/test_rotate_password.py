"""`ctl cluster rotate-password`: clients go on, whatever happens to the nodes meanwhile."""

import os
import signal
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from redis import AuthenticationError, Redis

from applications import Application, takes
from ctl.access.plan.passwords import hash_of
from ctl.changes.execute.journal.autopilot_status import REPORTS
from programs import program
from verbs import RunningVerb
from verbs import begun as begun_verb
from waiting import PACE_S, wait_until

pytestmark = pytest.mark.guarantee

OLD, NEW = "old secret", "new'secret"
QUIET = ("--quiet-for", "1", "--yes")


def create(ctl: Any, port: int, *options: str, nodes: int = 6) -> list[int]:
    secret = ("--node-option", f"requirepass={OLD}", "--node-option", f"masterauth={OLD}")
    ctl("create", "--nodes", str(nodes), "--base-port", str(port), *secret, *options)
    return [port + number for number in range(nodes)]


def begun(ctl: Any, *args: str) -> AbstractContextManager[RunningVerb]:
    """This verb or another, in a process of its own."""
    return begun_verb(ctl, *(args or ("rotate-password", *QUIET)), SHOAL_NEW_PASSWORD=NEW)


SERVERS = [
    "shoal",
    pytest.param("redis-8/redis-server", marks=[pytest.mark.needs("redis-8/redis-server"), pytest.mark.slow]),
    pytest.param(
        "valkey-9/valkey-server", marks=[pytest.mark.needs("valkey-9/valkey-server"), pytest.mark.slow]
    ),
]


@pytest.mark.parametrize("server", SERVERS)
def test_clients_see_no_error_and_a_restart_keeps_the_new_password(
    ctl: Any, free_run: Callable[[int], int], server: str
) -> None:
    command = server if server == "shoal" else program(server)
    ports = create(ctl, free_run(6), "--server", command)
    application = Application(ports, {"password": OLD})
    with application.at_work(), begun(ctl) as changing:
        changing.wait_for("use the old password: ")
        wait_until(lambda: all(takes(port, NEW) for port in ports), "all nodes take the new password")
        application.login = {"password": NEW}
        said = changing.finish()
    assert not any(takes(port, OLD) for port in ports)
    with Redis(port=ports[0], password=NEW) as client:
        settings = client.config_get("*auth") | client.config_get("requirepass")
        assert {settings["masterauth"], settings["requirepass"]} == {NEW}
    ctl("stop")
    ctl("start")
    assert all(takes(port, NEW) for port in ports)
    assert not any(takes(port, OLD) for port in ports)
    assert "cluster ok" in ctl("status")
    assert OLD not in said
    assert NEW not in said


def test_rotation_survives_a_stopped_node_and_a_failover(ctl: Any, free_run: Callable[[int], int]) -> None:
    ports = create(ctl, free_run(6))
    ctl("stop", str(ports[3]))
    # Clients of a primary that dies see that, so there are none here.
    with Redis(port=ports[0], password=OLD, client_name="billing") as client, begun(ctl) as changing:
        client.ping()
        wait_until(lambda: takes(ports[1], NEW), "the others take the new password")
        os.kill(ctl.cluster.nodes[1].process.pid, signal.SIGKILL)
        wait_until(
            lambda: role(ports[4]) == "master", "its replica has taken over", not_yet=AuthenticationError
        )
        ctl("start")
        wait_until(lambda: takes(ports[3], NEW), "the one that was down has it, too")
        assert changing.poll() is None, "billing uses the old one"
        client.close()
        said = changing.finish()
    assert f"127.0.0.1:{ports[3]} does not answer" in said
    assert not any(takes(port, OLD) for port in ports)
    wait_until(lambda: "cluster ok" in ctl("status"), "all replicas follow")


@pytest.mark.slow
def test_rotation_follows_all_nodes_to_new_addresses(ctl: Any, free_run: Callable[[int], int]) -> None:
    first = free_run(4)
    ports = create(ctl, first, "--replicas", "0", nodes=2)
    with ExitStack() as stack:
        clients = [stack.enter_context(Redis(port=port, password=OLD)) for port in ports]
        assert all(client.ping() for client in clients)
        changing = stack.enter_context(begun(ctl))
        changing.wait_for("use the old password: ")
        for client, port in zip(clients, ports, strict=True):
            client.config_set("port", port + 2)
            client.client_kill_filter(_type="normal", skipme=True)
            wait_until(partial(is_asked_at, client, port + 2), "ctl has found the node")
        for client in clients:
            client.close()
        changing.finish()
    assert not any(takes(port + 2, OLD) for port in ports)


def is_asked_at(client: Redis, port: int) -> bool:
    """The other node connects too, to share the cluster's key."""
    asking = (
        each for each in client.client_list("normal") if each["cmd"] not in ("NULL", "_member", "_entries")
    )
    return any(each["laddr"].endswith(f":{port}") for each in asking)


def role(port: int) -> str:
    with Redis(port=port, password=NEW) as client:
        return str(client.info("replication")["role"])


@pytest.mark.costly
def test_the_autopilot_is_named_without_its_status(ctl: Any, free_run: Callable[[int], int]) -> None:
    [port] = create(ctl, free_run(1), "--replicas", "0", nodes=1)
    with Redis(port=port, password=OLD, client_name=f"{REPORTS}:%7B%22who%22%7D") as client:
        client.ping()
        with begun(ctl) as changing:
            changing.wait_for("the old password: shoal-ctl:autopilot at 127.0.0.1:")


def test_rotation_is_stopped_resumed_and_rolled_back(ctl: Any, free_run: Callable[[int], int]) -> None:
    ports = create(ctl, free_run(6))
    journals = ctl.directory / "ctl-journal"
    with Redis(port=ports[0], password=OLD, client_name="billing") as client:
        client.ping()
        with begun(ctl) as changing:
            changing.wait_for("1 connection uses the old password: billing at 127.0.0.1:")
            changing.send_signal(signal.SIGINT)
            said = changing.finish(status=130)
        assert "stopped, and both passwords work" in said
        [journal] = journals.iterdir()
        assert NEW not in journal.read_text()
        assert OLD not in journal.read_text()
        assert "a change waits for clients" in ctl("status")
        moved = ctl("reshard", "--from", str(ports[0]), "--to", str(ports[1]), "--slots", "2", "--yes")
        assert "2 slots moved" in moved, "other changes need not wait"
        again = ctl("rotate-password", *QUIET, status=1, SHOAL_NEW_PASSWORD="third")
        assert "was not finished" in again
    with Redis(port=ports[0], password=NEW, client_name="mailing") as client:
        client.ping()
        with begun(ctl, "rollback", "--yes") as undoing:
            undoing.wait_for("1 connection uses the new password: mailing at 127.0.0.1:")
            assert takes(ports[0], NEW), "mailing is not locked out"
            client.close()
            undoing.finish()
    assert not any(takes(port, NEW) for port in ports)
    assert all(takes(port, OLD) for port in ports)
    assert list(journals.iterdir()) == []
    with Redis(port=ports[0], password=OLD) as client:
        settings = client.config_get("*auth") | client.config_get("requirepass")
        assert {settings["masterauth"], settings["requirepass"]} == {OLD}
    assert "cluster ok" in ctl("status")


def test_rotating_an_acl_file_user_leaves_other_users_unchanged(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    ports = create(ctl, free_run(2), "--replicas", "0", nodes=2)
    ctl("stop")
    for port in ports:
        home = ctl.directory / str(port)
        (home / "users.acl").write_text(f"user default on #{hash_of(OLD)} ~* &* +@all\n")
        lines = (home / "node.conf").read_text().splitlines()
        kept = [line for line in lines if not line.startswith(("requirepass", "user "))]
        (home / "node.conf").write_text("\n".join([*kept, "aclfile users.acl", ""]))
    ctl("start")
    ctl("call", "ACL", "SETUSER", "app", "on", f">{OLD}", "~*", "+@all")
    secret = tmp_path / "secret"
    secret.write_text(f"{NEW}\n")
    application = Application(ports, {"username": "app", "password": OLD})
    with application.at_work(), begun(ctl, "rotate-password", "app", *QUIET) as changing:
        wait_until(lambda: all(takes(port, NEW, "app") for port in ports), "all nodes take the new password")
        application.login = {"username": "app", "password": NEW}
        changing.finish()
    ctl("stop")
    ctl("start")
    for port in ports:
        assert takes(port, NEW, "app")
        assert not takes(port, OLD, "app")
        assert takes(port, OLD)
    secret.write_text(f"{NEW}\r\n", "utf-8-sig")  # as Windows saves it
    already = ctl("rotate-password", "app", "--new-password-file", str(secret))
    assert "nothing to do: app already has this password on all nodes" in already


@pytest.mark.slow
@pytest.mark.needs("redis-8/redis-server")
def test_a_refused_client_restores_the_old_password_on_servers_without_login_tracking(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    server = program("redis-8/redis-server")
    ports = create(ctl, free_run(2), "--replicas", "0", "--server", server, nodes=2)
    ended, has_new = threading.Event(), threading.Event()
    login = {"password": OLD}

    def come_and_go() -> None:
        while not ended.wait(PACE_S):
            password = login["password"]
            if takes(ports[0], password) and password == NEW:
                has_new.set()

    thread = threading.Thread(target=come_and_go)
    thread.start()
    try:
        with begun(ctl, "rotate-password", "--quiet-for", "3", "--yes") as changing:
            said = changing.finish(status=1)
        assert "the old password was restored, because these clients were refused without it: " in said
        assert "Give the client the new password, then `ctl cluster resume`." in said
        assert all(takes(port, password) for port in ports for password in (OLD, NEW))
        login["password"] = NEW
        wait_until(has_new.is_set, "the client has it")
        assert "change the password" in ctl("resume")
    finally:
        ended.set()
        thread.join()
    assert not any(takes(port, OLD) for port in ports)


@pytest.mark.costly
def test_usage_errors_are_immediate_and_print_no_password(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    given = {"SHOAL_NEW_PASSWORD": NEW}
    ports = create(ctl, free_run(2), "--replicas", "0", nodes=2)
    mistaken = ctl("rotate-password", "s3cret-typed-here", "--yes", status=2, **given)
    assert "no user of that name" in mistaken
    assert "s3cret" not in mistaken
    assert "no terminal to ask on" in ctl("rotate-password", status=2)
    empty = tmp_path / "empty"
    empty.touch()
    assert "is empty" in ctl("rotate-password", "--new-password-file", str(empty), status=2)
    assert "ends with a space" in ctl("rotate-password", "--new-password-file", "-", typed="new \n", status=2)
    assert "cannot read nowhere" in ctl("rotate-password", "--new-password-file", "nowhere", status=2)
    ctl("call", "ACL", "SETUSER", "open", "on", "nopass")
    assert "open needs no password" in ctl("rotate-password", "open", status=1, **given)
    shown = ctl("rotate-password", "--dry-run", **given) + ctl(
        "rotate-password", "--dry-run", "--json", **given
    )
    assert NEW not in shown
    assert OLD not in shown
    assert "changes it without disrupting clients" in ctl("set-config", "requirepass", "x", "--dry-run")
    assert all(takes(port, OLD) for port in ports)
    assert "nothing is unfinished" in ctl("resume")


@pytest.mark.slow
@pytest.mark.parametrize("has_sentinels", [pytest.param(False, marks=pytest.mark.slow), True])
def test_start_names_the_rotation_that_a_node_has_missed(
    ctl: Any, watched: Any, free_run: Callable[[int], int], has_sentinels: bool
) -> None:
    port, verb = free_run(3), watched if has_sentinels else ctl
    shape = (
        ("--sentinels=1", f"--sentinel-port={port + 2}")
        if has_sentinels
        else ("--nodes=2", f"--server={program('redis-8/redis-server')}")
    )
    secret = (f"--node-option={name}=old" for name in ("requirepass", "masterauth"))
    verb("create", f"--base-port={port}", "--replicas=1", *shape, *secret)
    verb("stop", str(port + 1))
    with begun(verb) as changing:
        changing.wait_for(f"waiting: 127.0.0.1:{port + 1} does not answer")
        changing.send_signal(signal.SIGINT)
        changing.finish(status=130)
    assert "has missed an unfinished password rotation" in verb("start", status=1)
    verb("resume")
    verb("start")
    assert takes(port + 1, NEW)
