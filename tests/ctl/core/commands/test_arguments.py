"""ctl's own options among the arguments that a verb passes on to the nodes."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from redis import Redis

pytestmark = pytest.mark.costly

ONE_NODE = ("--nodes", "1", "--replicas", "0")


@pytest.fixture(scope="module")
def default(shared_ctl: Any, free_port: Callable[[], int]) -> Any:
    """The cluster that ctl acts on unless an option selects another."""
    shared_ctl("create", *ONE_NODE, "--base-port", str(free_port()))
    return shared_ctl


@pytest.fixture
def client(default: Any) -> Iterator[Redis]:
    with Redis("127.0.0.1", default.cluster.nodes[0].port, decode_responses=True) as client:
        yield client


def test_options_after_the_command_select_the_cluster(
    default: Any, client: Redis, ctl: Any, free_port: Callable[[], int]
) -> None:
    port = free_port()
    ctl("create", *ONE_NODE, "--base-port", str(port))
    client.execute_command("ACL", "SETUSER", "bob")
    for selection in (["--addr", str(port)], [f"--addr={port}"], ["--dir", str(ctl.directory)]):
        ctl("call", "ACL", "SETUSER", "bob")
        answers = json.loads(default("call", "ACL", "DELUSER", "bob", *selection, "--json"))
        assert answers == {f"127.0.0.1:{port}": 1}
        assert "bob" in client.acl_users()


@pytest.mark.parametrize("option", ["--adr", "--address=x", "--host", "--port", "-p", "-h", "-u"])
def test_a_mistyped_option_stops_the_command(default: Any, client: Redis, option: str) -> None:
    client.execute_command("ACL", "SETUSER", "bob")
    said = default("call", "ACL", "DELUSER", "bob", option, "staging", status=2)
    assert "--addr" in said
    assert "put -- before it" in said
    assert "bob" in client.acl_users()


def test_an_option_without_its_value_stops_the_command(default: Any, client: Redis) -> None:
    assert "requires an argument" in default("call", "SET", "unset", "1", "--password", status=2)
    assert not client.exists("unset")


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("RPUSH list -1 -inf -@all -sync --dashes -", "-1 -inf -@all -sync --dashes -"),
        ("RPUSH list a -- --addr b -- -y", "a --addr b -- -y"),
        ("-- RPUSH list --json --help", "--json --help"),
        ("--node all RPUSH list a --yes b", "a b"),
    ],
)
def test_other_arguments_are_sent_unchanged(default: Any, client: Redis, typed: str, sent: str) -> None:
    client.delete("list")
    default("call", *typed.split())
    assert client.lrange("list", 0, -1) == sent.split()


def test_a_value_that_begins_with_a_dash_keeps_all_its_letters(default: Any, client: Redis) -> None:
    """-y and -h are options of ctl."""
    default("set-config", "masteruser", "-python", "--yes")
    assert client.config_get("masteruser") == {"masteruser": "-python"}
    assert "Add --yes" in default("set-config", "masteruser", "-any", status=2)


def test_options_after_the_directives_of_create_are_not_ignored(ctl: Any, watched: Any) -> None:
    for group in (ctl, watched):
        assert "dir" in group("create", "--", "--maxmemory", "1gb", "--dir", str(group.directory), status=2)
        assert not group.directory.exists()


def test_an_option_of_another_verb_stops_the_command(default: Any, client: Redis) -> None:
    dry_runs = ["--dry-run", "--dry-run=client", "--dryrun", "-dry-run", "--dry-rnu", "\N{EM DASH}dry-run"]
    options = [*dry_runs, "--database=3", "--directory", "--context", "-n", "-n3", "-p7000"]
    client.rpush("kept", "first")
    for option in options:
        assert "put -- before it" in default("call", "UNLINK", "kept", option, status=2)
    assert "write --dry-run" in default("set-config", "masteruser", "--Dry_Run", "--yes", status=2)
    default("call", "RPUSH", "kept", "dry-run", "--", *options)
    assert client.lrange("kept", 0, -1) == ["first", "dry-run", *options]
