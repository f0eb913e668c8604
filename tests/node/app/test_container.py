"""A node in a container with a memory limit: maxmemory as a percentage, and the warning without one."""

from pathlib import Path
from typing import Any

import pytest

from node.app import banner
from node.app.node import Node
from node.base.free_memory import total_bytes
from node.config import kinds
from node.config.file import load, parse_arguments
from node.config.table import MAXMEMORY
from node.observe.log import open_log

MB = 1 << 20


def limit_container(monkeypatch: pytest.MonkeyPatch, limit_bytes: int | None) -> None:
    for module in (kinds, banner):
        monkeypatch.setattr(module, "container_bytes", lambda: limit_bytes)


@pytest.fixture(autouse=True)
def _in_container(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_container(monkeypatch, 400 * MB)


def maxmemory(client: Any) -> int:
    size_bytes = int(client.call("CONFIG", "GET", "maxmemory")[1])
    assert b"\r\nmaxmemory:%d\r\n" % size_bytes in client.call("INFO", "memory")
    return size_bytes


def test_a_percentage_is_shown_in_bytes(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    for limit_bytes, expected in ((400 * MB, 300 * MB), (800 * MB, 600 * MB), (None, total_bytes() * 3 // 4)):
        limit_container(monkeypatch, limit_bytes)
        client.call("CONFIG", "SET", "maxmemory", "75%")
        assert maxmemory(client) == expected


@pytest.mark.parametrize("wrong", ["101%", "-1%", "%", "7.5%", "75 %", "1mb%"])
def test_a_wrong_percentage_changes_nothing(client: Any, wrong: str) -> None:
    client.error("CONFIG", "SET", "maxmemory", wrong)
    assert maxmemory(client) == 0


def test_config_rewrite_keeps_what_was_given(client: Any, node: Node, tmp_path: Path) -> None:
    path = tmp_path / "node.conf"
    node.config.path = str(path)
    for given in ("75%", "300mb", "75%"):  # the same number of bytes
        client.call("CONFIG", "SET", "maxmemory", given)
        client.call("CONFIG", "REWRITE")
        assert f"\nmaxmemory {given}\n" in path.read_text()
        assert load(parse_arguments([str(path)])).config[MAXMEMORY] == 300 * MB


@pytest.mark.parametrize(
    ("limit_bytes", "given", "warns"),
    [(400 * MB, "0", True), (400 * MB, "1gb", True), (400 * MB, "75%", False), (None, "0", False)],
)
def test_the_log_says_when_maxmemory_does_not_protect_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit_bytes: int | None, given: str, warns: bool
) -> None:
    limit_container(monkeypatch, limit_bytes)
    path = tmp_path / "log"
    config = load(parse_arguments(["--maxmemory", given, "--logfile", str(path)])).config
    banner.say_warnings(open_log(config, lambda: "M"), config)
    assert ("limited to 400.00M of memory" in path.read_text()) == warns
