"""Nodes without sockets whose append-only file is a real one, in a directory of the test's."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import hiredis
import pytest
import trio

from node.app.node import Node
from node.app.run import load_data
from node.config import table as directives
from node.config.config import Config
from node.config.file import ConfigLine
from node.formats.aof_scan import AofScanner, CommandBatch


@pytest.fixture
def make_node(tmp_path: Path) -> Callable[..., Node]:
    """Nodes with `dir` in the test's directory; further settings by the names of node.config.table, `lines`
    as they stand in a file.
    """
    made: list[Node] = []

    def make(
        directory: Path = tmp_path, lines: dict[str, list[ConfigLine]] | None = None, **settings: Any
    ) -> Node:
        config = Config()
        config.store(directives.DIR, str(directory))
        for name, value in settings.items():
            config.store(getattr(directives, name.upper()), value)
        node = Node(config, lines or {})
        made.append(node)
        return node

    return make


@pytest.fixture
def pack() -> Callable[..., bytes]:
    """Arguments → a command as it stands in a file."""

    def encode(*args: bytes | str) -> bytes:
        return bytes(hiredis.pack_command(args))

    return encode


@pytest.fixture
def node(make_node: Callable[..., Node]) -> Iterator[Node]:
    """A node with an empty append-only file. (The fixture `client` is a client of it.)"""
    node = make_node(appendonly=True)
    trio.run(load_data, node)
    node.loading.end()
    yield node
    node.aof.close()


@pytest.fixture
def written(node: Node, tmp_path: Path) -> Callable[[], list[list[bytes]]]:
    """The commands in the increment, after a turn's end."""

    def read() -> list[list[bytes]]:
        node.loop.end_turn()
        data = (tmp_path / "appendonlydir" / "appendonly.aof.1.incr.aof").read_bytes()
        items = list(AofScanner().feed(data))
        return [argv for item in items if isinstance(item, CommandBatch) for argv in item.commands]

    return read
