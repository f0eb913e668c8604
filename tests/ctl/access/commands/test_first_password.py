"""Replicas can log in after requirepass is set, changed or removed; `check` finds those that cannot."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from ctl.settings import execute as configuration
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly

SERVERS = ["shoal", "redis-8/redis-server", "valkey-9/valkey-server"]


def pair(ctl: Any, free_run: Callable[[int], int], server: str = "shoal") -> int:
    """Creates a primary and its replica, and returns the primary's port."""
    port = free_run(2)
    other = [] if server == "shoal" else ["--server", program(server)]
    ctl("create", "--nodes", "2", "--base-port", str(port), *other)
    return port


def refused_logins(ctl: Any, *options: str, verb: str = "check") -> list[dict[str, Any]]:
    findings = ctl.json(verb, *options, status=None)["findings"]
    return [finding for finding in findings if finding["code"] == "replication-auth"]


def assert_replica_reconnects(port: int, password: str | None) -> None:
    with Redis("127.0.0.1", port, password=password) as primary:
        wait_until(lambda: primary.client_kill_filter(_type="replica"), "the replica is connected")
        wait_until(lambda: primary.info("replication")["connected_slaves"], "the replica reconnects")


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_replicas_reconnect_after_a_password_is_set_changed_and_removed(
    ctl: Any, free_run: Callable[[int], int], server: str
) -> None:
    port = pair(ctl, free_run, server)
    for password in ("first-secret", "second-secret", ""):
        said = ctl("set-config", "--stdin", "requirepass", "--yes", typed=f"{password}\n")
        assert "secret" not in said
        assert set(map(tuple, ctl.json("call", "CONFIG", "GET", "masterauth").values())) == {
            ("masterauth", "" if server == "shoal" else password)
        }
        assert_replica_reconnects(port, password or None)
        assert not refused_logins(ctl)


def test_nodes_that_log_in_as_another_user_keep_their_password(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    port = pair(ctl, free_run)
    ctl("call", "ACL", "SETUSER", "replication", "on", ">own", "+psync", "+replconf", "+ping")
    ctl("set-config", "masteruser", "replication", "masterauth", "own", "--yes")
    ctl("set-config", "--stdin", "requirepass", "--yes", "--addr", str(port), typed="first\n")
    assert_replica_reconnects(port, "first")
    assert not refused_logins(ctl, "--password", "first")


def test_shoal_nodes_replicate_whatever_their_masterauth(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = pair(ctl, free_run)
    ctl("set-config", "requirepass", "first", "masterauth", "wrong", "--yes")
    assert_replica_reconnects(port, "first")
    assert not refused_logins(ctl)


@pytest.mark.parametrize("server", SERVERS[1:])
def test_check_finds_a_login_that_would_be_refused(
    ctl: Any, free_run: Callable[[int], int], server: str
) -> None:
    port = pair(ctl, free_run, server)
    login = ("--password", "secret")
    ctl("call", "ACL", "SETUSER", "default", ">secret")
    [finding] = refused_logins(ctl, *login)
    assert "masterauth is empty" in finding["text"]
    assert len(finding["nodes"]) == 2, "the primary is a replica after a failover"
    assert refused_logins(ctl, *login, verb="doctor") == [finding]
    assert finding["action"] == "ctl cluster set-config --stdin masterauth"
    ctl("set-config", "--stdin", "masterauth", "--yes", *login, typed="secret\n")
    assert not refused_logins(ctl, *login)
    ctl("call", "--node", str(port), "CONFIG", "SET", "masterauth", "stale", *login)
    [finding] = refused_logins(ctl, *login)
    assert finding["text"].startswith(f"127.0.0.1:{port} cannot log in to 127.0.0.1:{port + 1}")
    assert "stale" not in str(finding)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        (("masterauth", "left-over"), "masterauth is set, but no password is required"),
        pytest.param(
            ("masterauth", "any", "masteruser", "gone"),
            "the user gone is missing or disabled",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_check_finds_a_login_that_the_nodes_do_not_expect(
    ctl: Any, free_run: Callable[[int], int], settings: tuple[str, ...], reason: str
) -> None:
    port = pair(ctl, free_run, SERVERS[1])
    ctl("call", "CONFIG", "SET", *settings)
    [finding] = refused_logins(ctl)
    assert finding["text"].endswith(reason)
    ctl("call", "--node", str(port), "CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: "Unable to AUTH" in ctl("logs", str(port + 1)), "the replica is refused")


def test_a_password_is_refused_while_masteruser_differs(ctl: Any, free_run: Callable[[int], int]) -> None:
    ctl("call", "--node", str(pair(ctl, free_run, SERVERS[1])), "CONFIG", "SET", "masteruser", "replication")
    assert "masteruser differs" in ctl("set-config", "requirepass", "first", "--yes", status=1)


def test_check_finds_a_refused_login_among_servers_with_sentinels(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(2)
    size = ("--replicas", "1", "--sentinels", "1", "--sentinel-port", str(free_run(1)))
    watched("create", *size, "--base-port", str(port), "--password", "secret")
    assert not refused_logins(watched)
    with Redis("127.0.0.1", port, password="secret") as primary:
        primary.config_set("masterauth", "")
    [finding] = refused_logins(watched)
    assert finding["action"] == "CONFIG SET masterauth PASSWORD, on each server"
    assert refused_logins(watched, verb="doctor") == [finding]


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("old", "new", "changed", "line"),
    [
        ("old", "new", 1, "resume"),
        ("old", "new", 2, "rollback"),
        ("", "new", 1, "rollback"),
        pytest.param("old", "", 1, "resume", marks=pytest.mark.slow),
        pytest.param("old", "new", 1, "rollback --password=new --addr={port}", marks=pytest.mark.slow),
    ],
)
def test_a_change_that_dies_between_two_passwords_can_be_ended(
    ctl: Any, free_run: Callable[[int], int], old: str, new: str, changed: int, line: str
) -> None:
    port, set_password, done = pair(ctl, free_run), configuration.set_password, []
    ctl("set-config", "requirepass", old, "masterauth", old, "--yes")

    async def set_and_die(*arguments: Any) -> None:
        await set_password(*arguments)
        done.append(arguments[1].port)
        if len(done) == changed:
            raise SystemExit(9)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(configuration, "set_password", set_and_die)
        remote = [f"--addr={port}", f"--password={old}"] if "--addr" in line else []
        ctl("set-config", "requirepass", new, "--yes", *remote, status=9)
    ctl(*line.format(port=done[0]).split(), "--yes")
    wanted = new if line == "resume" else old
    for each in (port, port + 1):
        with Redis(port=each, password=wanted, decode_responses=True) as client:
            assert [*client.config_get("requirepass", "masterauth").values()] == [wanted, old and wanted]
    assert "nothing is unfinished" in ctl("resume")


@pytest.mark.guarantee
@pytest.mark.parametrize("server", SERVERS[:2])
def test_create_sets_the_password(ctl: Any, free_run: Callable[[int], int], server: str) -> None:
    port, password = free_run(4), 'a "sesame"\\ é\nport 1'
    shape = ("--nodes", "2", "--base-port", str(port + 1))
    if server == "shoal":
        said, first = ctl("create", *shape, "--proxy-port", str(port), "--password", password), port
    else:
        login = {"SHOAL_USER": "default", "SHOAL_PASSWORD": password}
        said, first = ctl("create", *shape, "--server", program(server), **login), port + 1
    assert f"redis://default:PASSWORD@127.0.0.1:{first}" in said
    assert_replica_reconnects(port + 1, password)
    said += ctl("add-node", "--replica", "--yes") + ctl("stop") + ctl("start")
    assert not refused_logins(ctl)
    for each in {first, *(node.port for node in ctl.cluster.nodes)}:
        assert "NOAUTH" in ctl("status", "--addr", f"127.0.0.1:{each}", status=3)
        with Redis("127.0.0.1", each, password=password) as client:
            assert client.ping()
    assert "sesame" not in said
    files = [ctl.directory / "cluster.json", *ctl.directory.glob("*/node.conf")]
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--password=", "--password is empty"),
        pytest.param("--password \udcff", "not valid UTF-8", id="undecodable"),
        pytest.param("--node-option masterauth=\udcff", "masterauth is not valid UTF-8", id="directive"),
        ("--password one --node-option requirepass=two", "requirepass differs from --password"),
        ("--password one --node-option requirepass=", "requirepass differs from --password"),
        ("--password one --user admin", "user"),
    ],
)
def test_create_refuses_a_login_that_cannot_work(ctl: Any, watched: Any, options: str, error: str) -> None:
    for each in (ctl, watched):
        assert error in each("create", *options.split(), status=2)
        assert not list(each.directory.glob("*"))


def test_create_refuses_an_undecodable_directory(ctl: Any, watched: Any, tmp_path: Path) -> None:
    for each in (ctl, watched):
        assert "name is not valid UTF-8" in each("create", "--dir", str(tmp_path / "new-\udcff"), status=2)
        assert not list(tmp_path.glob("new-*"))


def test_create_says_that_an_existing_cluster_gets_no_password(ctl: Any, create: Callable[..., int]) -> None:
    create(1, 0)
    said = ctl("create", "--if-missing", "--nodes", "1", "--replicas", "0", "--password", "late")
    assert "password was not set" in said
    assert "PASSWORD@" not in said


@pytest.mark.guarantee
def test_create_notices_that_an_acl_file_leaves_the_nodes_open(
    ctl: Any, watched: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    (acl := tmp_path / "users.acl").write_text("user app on >pw ~* &* +@all\n")
    port = free_run(5)
    create = ("create", "--password=pw", f"--node-option=aclfile={acl}", f"--base-port={port}")
    assert "has no effect" in watched(*create, "--replicas=1", f"--sentinel-port={port + 2}", status=1)
    single = (*create, "--nodes=1", "--replicas=0")
    assert "has no effect" in ctl(*single, "--user=default", status=1)
    assert not ctl.cluster.running
    for _ in ("new", "existing"):
        said = ctl(*single, "--user=app", "--if-missing")
        assert "can connect without a password" in said
        assert "PASSWORD@" not in said
