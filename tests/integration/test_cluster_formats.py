"""Cluster files of earlier versions give the same answers: see tests/fixtures/formats."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.cli import cli
from shoal.testing import Cluster
from waiting import wait_until

FORMATS = Path(__file__).parents[1] / "fixtures/formats"
UNSHARDED = {"cluster-databases": "16", "cluster-unsharded-databases": "yes"}
DURABLE = {
    "cluster-enabled": "yes", "appendonly": "yes", "appendfsync": "always",
    "min-replicas-to-acknowledge": 1, "repl-diskless-sync-delay": 0,
}  # fmt: skip


def folders_with(name):
    folders = sorted(path.parent for path in FORMATS.glob(f"*/{name}"))
    return pytest.mark.parametrize("folder", folders, ids=lambda path: path.name)


def arguments(config):
    return [arg for name, value in config.items() for arg in (f"--{name}", str(value))]


def assert_answers(url, folder, source):
    answers = json.loads((folder / "answers.json").read_text())[source]
    with redis.from_url(url, protocol=2, decode_responses=True) as client:
        client.response_callbacks.clear()
        assert {question: client.execute_command(*question.split()) for question in answers} == answers


@folders_with("shard")
def test_a_shard_starts_from_its_files(folder, ready_node, free_port, tmp_path):
    config = {**UNSHARDED, "cluster-enabled": "yes", "cluster-port": free_port(), "appendonly": "yes"}
    config["dir"] = shutil.copytree(folder / "shard", tmp_path / "shard")
    node = ready_node(*arguments(config))
    client = node.connect()
    wait_until(lambda: client.call("EXISTS", "after") == 1, "the node serves keys")
    assert_answers(f"redis://127.0.0.1:{node.port}", folder, "shard")


@folders_with("settings")
def test_shared_users_and_directives_override_the_nodes_file(folder, ready_node, free_port, tmp_path):
    home = shutil.copytree(folder / "settings", tmp_path / "settings")
    node = ready_node(str(home / "node.conf"), *arguments({"dir": home, "cluster-port": free_port()}))
    client = node.connect()
    wait_until(lambda: client.call("EXISTS", "app:1") == 1, "the node serves keys")
    assert_answers(f"redis://127.0.0.1:{node.port}", folder, "settings")
    assert "WRONGPASS" in str(client.call("AUTH", "former", "old")), "the file still has this deleted user"
    assert client.call("AUTH", "app", "secret") == b"OK"


@folders_with("durable")
def test_a_durable_shard_elects_a_primary_from_its_files(folder, ready_node, free_port, tmp_path):
    homes = sorted(shutil.copytree(folder / "durable", tmp_path / "durable").iterdir())
    ports = {home: (free_port(), free_port()) for home in homes}
    nodes = []
    for home, (port, bus_port) in ports.items():
        text = (home / "nodes.conf").read_text()
        for other, new in ports.items():
            text = re.sub(rf":{other.name}@\d+", ":{}@{}".format(*new), text)
        (home / "nodes.conf").write_text(text)
        config = {**DURABLE, "dir": home, "cluster-port": bus_port}
        file = [str(home / "node.conf")] if (home / "nodes.conf.settings").exists() else []
        nodes.append(ready_node(*file, *arguments(config), port=port))
    clients = {node.port: node.connect() for node in nodes}

    def writable():
        return [port for port, client in clients.items() if client.call("SET", "new", "write") == b"OK"]

    [primary] = wait_until(writable, "a primary's write is confirmed")
    assert_answers(f"redis://127.0.0.1:{primary}", folder, "durable")
    assert all("vars shoal-register " in (home / "nodes.conf").read_text() for home in homes)


@folders_with("shard")
def test_a_backup_is_restored(folder):
    with Cluster(
        shards=3, replicas=0, proxy=True, config=UNSHARDED | {"cluster-node-timeout": 15_000}
    ) as cluster:
        target = ["--addr", cluster.nodes[0].address]
        result = CliRunner().invoke(cli, ["cluster", "restore", str(folder / "backup"), *target, "--yes"])
        assert result.exit_code == 0, result.output
        assert_answers(cluster.proxy_url, folder, "backup")
