"""Files of earlier versions open whole: each folder of tests/fixtures/formats is a promise."""

import json
import shutil
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio

from node.app.node import Node
from node.app.run import load_data
from node.app.wire_aof import load_aof
from node.cluster.nodes_file import NodesFile
from node.config import table as directives
from node.config.config import Config
from node.shared_settings.saved import SavedSettings

pytestmark = pytest.mark.cache_mode  # a durable node would prefer the AOF to the snapshot beside it

FORMATS = Path(__file__).parents[1] / "fixtures" / "formats"
FOLDERS = sorted(path.parent for path in FORMATS.glob("*/answers.json"))


@pytest.fixture(params=FOLDERS, ids=lambda path: path.name)
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A copy, which may be written to."""
    copy = tmp_path / "files"
    shutil.copytree(request.param, copy)
    return copy


@pytest.fixture(params=["dump.rdb", "appendonlydir"])
def written(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def node(folder: Path, written: str) -> Iterator[Node]:
    """A node that has loaded its data. (The fixture `client` is a client of it.)"""
    config = Config()
    config.store(directives.DIR, str(folder))
    config.store(directives.APPENDONLY, written == "appendonlydir")
    config.store(directives.ACLFILE, "users.acl")
    node = Node(config)
    trio.run(load_data, node)
    node.loading.end()
    yield node
    node.aof.close()


def _plain(value: Any) -> Any:
    if isinstance(value, bytes):
        return value.decode("latin-1")
    return [_plain(item) for item in value] if isinstance(value, list) else value


def test_data_are_as_the_writer_knew_them(client: Any, folder: Path, written: str) -> None:
    answers = json.loads((folder / "answers.json").read_text())[written]
    assert len(answers) > 25
    assert {question: _plain(client.call(*question.split())) for question in answers} == answers


def test_users_are_as_they_were_saved(client: Any, folder: Path) -> None:
    saved = (folder / "users.acl").read_text().splitlines()
    assert len(saved) == 3
    assert _plain(client.call("ACL", "LIST")) == saved
    assert client.call("ACL", "SAVE") == b"OK"
    assert (folder / "users.acl").read_text().splitlines() == saved


def test_nodes_know_their_cluster(folder: Path) -> None:
    path = folder / "nodes.conf"
    before = path.read_text().splitlines()
    file = NodesFile(str(path), before_sync=lambda: None)
    state = file.load(0, Random(1))
    assert state is not None
    if state.me.is_primary:  # only a replica loads this variable
        before = [line.replace(" shoal-whole always", "") for line in before]
    file.save(state, fsync=False)
    file.close(state)
    after = path.read_text().splitlines()
    assert sorted(map(_lasting, after)) == sorted(map(_lasting, before))


def _config_in(name: str, tmp_path: Path) -> Config:
    config = Config()
    config.store(directives.DIR, str(shutil.copytree(FORMATS / name, tmp_path / "files")))
    return config


def test_the_aof_of_a_killed_primary_has_its_replication_offset(tmp_path: Path) -> None:
    """The last mark says 154, and a command of 30 bytes follows it."""
    node = Node(_config_in("9d8a5afd/standalone", tmp_path))
    replay = trio.run(load_aof, node)
    node.aof.close()
    assert replay is not None
    assert replay.end_position == (b"745f88ab5b83ac386abe3d388ea666d9e8b2e8e8", 184)


def test_a_node_remembers_that_members_must_prove_the_key(tmp_path: Path) -> None:
    saved = SavedSettings(_config_in("9d8a5afd/keyed", tmp_path))
    assert (saved.requires_proofs, saved.ways_in) == (True, [sha256(b"secret").hexdigest()])


def _lasting(line: str) -> list[str]:
    """A line without the times of the last PING and PONG, and whether the link is up."""
    args = line.split()
    if args[0] == "vars":  # pairs, in any order
        return sorted(map(" ".join, zip(args[1::2], args[2::2], strict=True)))
    return args[:4] + args[6:7] + args[8:]
