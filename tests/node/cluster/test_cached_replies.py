"""Replies about the topology are built once, and again when it changes."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from node.app.node import Node
from node.cluster import views
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, DIR, SAVE
from node.resp.encode import command


@pytest.fixture
def node(tmp_path: Path) -> Node:
    config = Config()
    for directive, value in ((SAVE, ()), (CLUSTER_ENABLED, True), (DIR, str(tmp_path))):
        config.store(directive, value)
    return Node(config)


def cluster(client: Any, subcommand: bytes) -> bytes:
    return bytes(client.feed(command([b"CLUSTER", subcommand])))


@pytest.mark.parametrize(
    ("subcommand", "view"), [(b"SLOTS", "slot_ranges"), (b"SHARDS", "shards"), (b"NODES", "node_lines")]
)
def test_a_reply_is_built_once_per_change(
    client: Any, monkeypatch: pytest.MonkeyPatch, subcommand: bytes, view: str
) -> None:
    built = Mock(wraps=getattr(views, view))
    monkeypatch.setattr(views, view, built)
    client.call("CLUSTER", "ADDSLOTSRANGE", 0, 12345)
    assert b"12345" in cluster(client, subcommand)
    assert cluster(client, subcommand) == cluster(client, subcommand)
    assert built.call_count == 1
    client.call("CLUSTER", "DELSLOTS", 12345)
    assert b"12344" in cluster(client, subcommand)


@pytest.mark.parametrize("subcommand", [b"SLOTS", b"SHARDS"])
def test_each_protocol_has_its_own_reply(client: Any, subcommand: bytes) -> None:
    client.call("CLUSTER", "ADDSLOTS", 0)
    assert b"%" not in cluster(client, subcommand)
    client.call("HELLO", 3)
    assert b"%" in cluster(client, subcommand)
