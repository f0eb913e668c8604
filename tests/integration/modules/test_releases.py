"""Modules and scripts of the last release give the same replies, and their changes are not lost."""

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from releases import RELEASES, offered, recorded
from waiting import wait_until

pytestmark = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)

BIG = [
    *("--hash-max-listpack-entries", "0", "--set-max-listpack-entries", "0", "--set-max-intset-entries", "0"),
    *("--zset-max-listpack-entries", "0", "--list-max-listpack-size", "1", "--stream-node-max-entries", "2"),
]


def _text(reply: Any) -> Any:
    if isinstance(reply, bytes):
        return reply.decode("latin-1")
    return [_text(item) for item in reply] if isinstance(reply, list) else reply


@pytest.mark.parametrize("limits", [[], BIG], ids=["small", "big"])
def test_its_session_reaches_the_replica_and_the_append_only_file(
    release: Path, limits: list[str], ready_node: Callable[..., Any]
) -> None:
    options = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0", *limits]
    options += [arg for path in release.glob("modules/*.py") for arg in ("--loadmodule", str(path))]
    primary = ready_node(*options)
    client = primary.connect()
    replica = ready_node(*options, "--replicaof", "127.0.0.1", str(primary.port)).connect()
    wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"), "the replica is up")

    for line, reply in recorded(release / "session.txt"):
        assert str(_text(client.call(*shlex.split(line)))) == reply, line

    digest = client.call("DEBUG", "DIGEST")
    assert client.call("WAIT", 1, 0) == 1
    assert replica.call("DEBUG", "DIGEST") == digest
    client.lines(b"SHUTDOWN NOSAVE\r\n")
    assert primary.exit_status() == 0
    restarted = ready_node(*options, "--dir", str(primary.directory)).connect()
    wait_until(lambda: restarted.call("PING") == b"PONG", "the data is loaded")
    assert restarted.call("DEBUG", "DIGEST") == digest


def test_its_commands_and_directives_exist(release: Path, shared_node: Any) -> None:
    before, client = offered(release), shared_node.connect()
    public = {name for name in before["commands"].split() if not name.startswith("_")}
    assert public - set(_text(client.call("COMMAND", "LIST"))) == set()
    assert [name for name in before["directives"].split() if not client.call("CONFIG", "GET", name)] == []
