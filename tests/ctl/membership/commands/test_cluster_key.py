"""Who joins a cluster that has a password, and what ctl says to those that cannot."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisError

from ctl.core.plan.engines import ALLOW_MIXING, BUS_PROTECTION
from modes import WITH_A_REPLICA
from programs import program
from shoal.testing.forks import Fork
from small_clusters import Create
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee

PASSWORD = "secret"
REDIS = "redis-8/redis-server"
Start = Callable[..., int]
# A node starts without the members' answers after a second, which is too short on a busy machine.
PATIENT_NODE = f"""
from node.__main__ import main
from node.shared_settings import exchange, peers
peers.START_TIMEOUT_S = exchange.REPLY_TIMEOUT_S = {TIMEOUT_S}
main()
"""


def send(port: int, line: str) -> Any:
    with Redis(port=port, password=PASSWORD, decode_responses=True, protocol=2) as client:
        return client.execute_command(*line.split())


def bus_of(port: int) -> str:
    reply = send(port, "CLUSTER SHARED")
    return str(reply[reply.index("bus") + 1])


def bus_findings(ctl: Any) -> list[dict[str, Any]]:
    return [each for each in ctl.json("doctor", status=None)["findings"] if each["code"] == "unprotected-bus"]


@pytest.fixture
def run_node(fork_node: Callable[..., Fork], tmp_path: Path) -> Iterator[Callable[..., Fork]]:
    """Runs a Shoal node with these arguments until the test ends."""

    def run(*arguments: str) -> Fork:
        node = fork_node(arguments, output=output.fileno(), directory=tmp_path)
        stack.callback(node.kill)
        return node

    with open(os.devnull, "wb") as output, ExitStack() as stack:
        yield run


@pytest.fixture
def start(tmp_path: Path, free_run: Callable[[int], int], run_node: Callable[..., Fork]) -> Iterator[Start]:
    """Starts a node with the password and without a configuration file, and returns its port."""

    def one(*options: str, server: tuple[str, ...] = ()) -> int:
        port = free_run(1)
        (home := tmp_path / str(port)).mkdir()
        own = f"--port {port} --cluster-enabled yes --dir {home} --requirepass {PASSWORD}".split()
        if server:
            process = subprocess.Popen([*server, *own, *options], stdout=subprocess.DEVNULL)
            stack.callback(stack.enter_context(process).kill)
        else:
            run_node(*own, *options)
        wait_until(lambda: send(port, "PING"), "the node answers", not_yet=RedisError)
        return port

    with ExitStack() as stack:
        yield one


@pytest.mark.costly
def test_a_node_gets_the_key_and_keeps_users_and_settings_without_a_file(
    ctl: Any, create: Create, start: Start
) -> None:
    port = create(3, 2, "--password", PASSWORD, *WITH_A_REPLICA, "--node-option=user=app on >own ~* +get")
    ctl("set-config", "timeout", "500", "--yes")
    wait_until(lambda: send(port, "CLUSTER KEY"), "the cluster has a key")
    new, key = start(), send(port, "CLUSTER KEY")
    said = " ".join(ctl("add-node", f"127.0.0.1:{new}", "--replica", "--yes").split())
    assert not [each for each in (key, "restarts", "timeout is 0", "ACL users") if each in said]
    assert send(new, "INFO commandstats")["cmdstat_cluster|key"]["calls"] == 1
    assert send(new, "ACL USERS") == ["app", "default"]
    shared = {entry[3] for entry in send(new, "CLUSTER SHARED")[5]}
    assert shared >= {"app", "timeout", "min-replicas-to-acknowledge"}


@pytest.mark.costly
def test_a_new_node_with_another_password_is_named(ctl: Any, create: Create, start: Start) -> None:
    create(1, 0, "--password", "other")
    said = ctl("add-node", f"127.0.0.1:{start()}", "--replica", "--yes", status=1)
    assert "Start it with the same user and password as the members" in " ".join(said.split())


@pytest.mark.parametrize("has_former_key", [pytest.param(False, marks=pytest.mark.slow), True])
def test_a_node_that_has_lost_the_key_does_not_serve_with_a_former_password(
    ctl: Any, create: Create, run_node: Callable[..., Fork], has_former_key: bool
) -> None:
    port = create(3, 2, "--password", PASSWORD)
    home, key = ctl.directory / str(port + 1), send(port, "CLUSTER KEY")
    conf, settings = (home / "node.conf").read_text(), (home / "nodes.conf.settings").read_text()
    ctl("rotate-password", "--new-password-file", "-", "--quiet-for", "0", "--yes", typed="present")
    theirs = [*ctl.directory.glob("*/nodes.conf.settings")]
    wait_until(lambda: not any(key in each.read_text() for each in theirs), "the key is retired")
    ctl("stop", str(port + 1))
    (home / "nodes.conf.settings").write_text(settings)
    if not has_former_key:
        (home / "nodes.conf.settings").unlink()
    (home / "node.conf").write_text(conf)
    command = [sys.executable, "-c", PATIENT_NODE, home / "node.conf", "--logfile", ""]
    ended = subprocess.run(command, capture_output=True, timeout=2 * TIMEOUT_S)
    assert ended.returncode == 1
    assert b"Put such a password into its configuration" in ended.stdout
    assert b"Server initialized" not in ended.stdout

    if has_former_key:  # alone it cannot tell, but it must not keep the others from starting
        ctl("stop")
        stale = run_node(str(home / "node.conf"))
        wait_until(lambda: send(port + 1, "PING"), "it runs", not_yet=RedisError)
        ctl("start", str(port), "--timeout", "0.1", status=None)
        with Redis(port=port, password="present") as healthy:
            wait_until(healthy.ping, "a healthy node starts beside it", not_yet=RedisError)
        stale.kill()
        stale.wait()

    (home / "node.conf").write_text(conf.replace(PASSWORD, "present"))
    ctl("start")
    ctl("check", "--fail-on", "error")


@pytest.mark.slow
def test_a_new_cluster_has_the_users_of_all_its_nodes(ctl: Any, start: Start) -> None:
    ports = [start("--user", f"of-{number}", "on") for number in range(3)]
    ctl("create", *(f"127.0.0.1:{port}" for port in ports), "--replicas=0", "--password", PASSWORD, "--yes")
    send(ports[0], "ACL SETUSER later")
    assert [send(port, "ACL USERS") for port in ports] == [["default", "later", "of-0", "of-1", "of-2"]] * 3
    assert {entry[3] for entry in send(ports[0], "CLUSTER SHARED")[5]} >= {"of-0", "of-1", "of-2"}


@pytest.mark.slow
def test_deleted_users_make_no_later_change_larger(create: Create) -> None:
    port = create(2, 1, "--password", PASSWORD)

    def traffic() -> int:
        return sum(send(port + each, "INFO stats")["total_net_output_bytes"] for each in range(2))

    send(port, "ACL DELUSER " + " ".join(f"gone-{number}" for number in range(5000)))
    send(port, "ACL SETUSER former on >former +@all")
    wait_until(lambda: "former" in send(port + 1, "ACL USERS"), "the replica has all entries")
    key, before = send(port, "CLUSTER KEY"), traffic()
    send(port, "ACL DELUSER former")
    wait_until(lambda: send(port, "CLUSTER KEY") == send(port + 1, "CLUSTER KEY") != key, "the key is new")
    assert len(send(port, "CLUSTER SHARED")[5]) == 100
    assert traffic() - before < 200_000  # all entries take 700,000


def test_shoal_nodes_need_no_masterauth(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--password", PASSWORD)
    ctl("add-node", "--replica", "--yes")
    assert not [conf for conf in ctl.directory.glob("*/node.conf") if "masterauth" in conf.read_text()]
    wait_until(lambda: {bus_of(port + each) for each in range(3)} == {"protected"}, "the bus is protected")
    assert not bus_findings(ctl)


@pytest.mark.slow
@pytest.mark.needs(REDIS)
def test_redis_joins_only_after_the_command_that_ctl_names(ctl: Any, create: Create, start: Start) -> None:
    port = create(1, 0, "--password", PASSWORD)
    new = start("--masterauth", PASSWORD, "--repl-diskless-sync-delay", "0", server=(program(REDIS),))
    add = ("add-node", f"127.0.0.1:{new}", "--replica", "--yes")
    assert ALLOW_MIXING in " ".join(ctl(*add, status=1).split())
    ctl("set-config", BUS_PROTECTION, "no", "--yes")
    assert "has no masterauth" in ctl(*add, status=1)
    [finding] = bus_findings(ctl)
    assert (finding["severity"], finding["action"]) == (
        "warning",
        f"ctl cluster set-config {BUS_PROTECTION} yes",
    )
    ctl(*ALLOW_MIXING.split()[2:], "--yes", typed=PASSWORD)
    without_login = f"127.0.0.1:{start(server=(program(REDIS),))}"
    assert "same masterauth" in ctl("add-node", without_login, "--replica", "--yes", status=1)
    ctl(*add)
    assert send(new, "DBSIZE") == send(port, "DBSIZE") == 1
    assert [each["severity"] for each in bus_findings(ctl)] == ["info"]


@pytest.mark.slow
@pytest.mark.needs(REDIS)
def test_a_node_for_a_cluster_of_redis_needs_the_directive(ctl: Any, create: Create, start: Start) -> None:
    create(1, 0, "--password", PASSWORD, "--server", program(REDIS))
    strict, redis = f"127.0.0.1:{start()}", f"127.0.0.1:{start(server=(program(REDIS),))}"
    for line in (("add-node", strict), ("create", strict, redis, "--replicas=0", "--password", PASSWORD)):
        assert f"`{BUS_PROTECTION} no`" in " ".join(ctl(*line, "--yes", status=1).split())
    new = start(f"--{BUS_PROTECTION}", "no", "--masterauth", PASSWORD)
    ctl("add-node", f"127.0.0.1:{new}", "--replica", "--yes")
    assert send(new, "DBSIZE") == 1


@pytest.mark.slow
@pytest.mark.needs(REDIS)
def test_a_cluster_moves_to_redis_by_choice_and_returns_protected(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--password", PASSWORD)
    ctl("call", "ACL", "SETUSER", "app")
    leave = ("upgrade", "--server", program(REDIS), "--yes")
    assert ALLOW_MIXING in " ".join(ctl(*leave, status=1).split())
    ctl(*ALLOW_MIXING.split()[2:], "--yes", typed=PASSWORD)
    ctl(*leave)
    assert send(port, "ACL USERS") == ["app", "default"]
    ctl("upgrade", str(port), "--server", "shoal", "--yes")
    [finding] = bus_findings(ctl)
    assert finding["action"] == f"Upgrade or remove 127.0.0.1:{port + 1}"
    ctl("upgrade", str(port + 1), "--server", "shoal", "--yes")
    wait_until(lambda: bus_of(port) == bus_of(port + 1) == "protected", "the bus is protected")
    assert send(port, "DBSIZE") == 1
