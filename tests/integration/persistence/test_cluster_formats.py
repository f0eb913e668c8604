"""Cluster files of earlier versions give the same answers: see tests/fixtures/formats."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.cli import cli
from shoal.testing import Cluster
from waiting import wait_until

FORMATS = Path(__file__).parents[2] / "fixtures/formats"
UNSHARDED = {"cluster-databases": "16", "cluster-unsharded-databases": "yes"}
DURABLE = {
    "cluster-enabled": "yes",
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


def with_new_ports(source, copy, free_port):
    """Copies the nodes' directories, which are named by their ports. Returns each one's port and bus port."""
    ports = {home: (free_port(), free_port()) for home in sorted(shutil.copytree(source, copy).iterdir())}
    by_name = {home.name: new for home, new in ports.items()}
    for home in ports:
        text = (home / "nodes.conf").read_text()
        text = re.sub(r":(\d+)@\d+", lambda old: ":{}@{}".format(*by_name[old[1]]), text)
        (home / "nodes.conf").write_text(text)
    return ports


@folders_with("durable")
def test_a_durable_shard_elects_a_primary_from_its_files(folder, ready_node, free_port, tmp_path):
    homes = with_new_ports(folder / "durable", tmp_path / "durable", free_port)
    nodes = []
    for home, (port, bus_port) in homes.items():
        config = {**DURABLE, "dir": home, "cluster-port": bus_port}
        file = [str(home / "node.conf")] if (home / "nodes.conf.settings").exists() else []
        nodes.append(ready_node(*file, *arguments(config), port=port))
    clients = {node.port: node.connect() for node in nodes}

    def writable():
        return [port for port, client in clients.items() if client.call("SET", "new", "write") == b"OK"]

    [primary] = wait_until(writable, "a primary's write is confirmed")
    assert_answers(f"redis://127.0.0.1:{primary}", folder, "durable")
    assert all("vars shoal-register " in (home / "nodes.conf").read_text() for home in homes)


@pytest.fixture
def start_half_committed(ready_node, free_port, tmp_path):
    """Starts the nodes that had these ports, or all, and returns their clients."""
    homes = with_new_ports(FORMATS / "9d8a5afd/commit", tmp_path / "commit", free_port)

    def start(*names):
        return [
            ready_node(
                *arguments({"cluster-enabled": "yes", "dir": home, "cluster-port": bus_port}), port=port
            ).connect()
            for home, (port, bus_port) in homes.items()
            if home.name in names or not names
        ]

    return start


@pytest.mark.parametrize(
    ("name", "kind"),
    [("21252", b"prepared"), ("21255", b"prepared"), ("21254", b"remembered"), ("21257", b"remembered")],
    ids=["part in an increment", "part in a snapshot", "mark in an increment", "mark in a base of commands"],
)
def test_a_node_finds_the_transaction_in_its_aof(start_half_committed, name, kind):
    [client] = start_half_committed(name)
    assert b"%b_transactions:1\r" % kind in client.call("INFO")


def test_a_transaction_that_one_shard_has_run_is_finished(start_half_committed):
    clients = start_half_committed()
    for key in "ab":
        wait_until(lambda key=key: b"1" in [each.call("GET", key) for each in clients], f"{key} is written")


def test_a_node_keeps_its_mode_the_clusters_key_and_appended_settings(ready_node, free_port, tmp_path):
    home = shutil.copytree(FORMATS / "9d8a5afd/keyed", tmp_path / "keyed")
    config = {"cluster-enabled": "yes", "requirepass": "secret", "dir": home, "cluster-port": free_port()}
    client = ready_node(*arguments(config)).connect()
    assert client.call("AUTH", "secret") == b"OK"
    assert client.call("CLUSTER", "KEY").startswith(b"7e5e9b32458f2181")
    values = [client.call("CONFIG", "GET", name)[1] for name in ("cache", "timeout", "maxmemory-samples")]
    assert values == [b"no", b"88", b"6"]
    assert client.call("ACL", "USERS") == [b"app", b"default", b"ops", b"web"]
    assert client.call("AUTH", "app", "second") == b"OK"
    wait_until(lambda: client.call("GET", "a") == b"01", "the node serves keys")


def test_a_later_snapshot_that_names_the_aof_does_not_stop_the_start(ready_node, tmp_path):
    home = shutil.copytree(FORMATS / "9d8a5afd/standalone", tmp_path / "standalone")
    for path in (home / "appendonlydir").iterdir():
        os.utime(path, (1, 1))
    assert ready_node("--dir", str(home)).connect().call("GET", "a") == b"012"


@folders_with("shard")
def test_a_backup_is_restored(folder):
    with Cluster(
        shards=3, replicas=0, proxy=True, config=UNSHARDED | {"cluster-node-timeout": 15_000}
    ) as cluster:
        target = ["--addr", cluster.nodes[0].address]
        result = CliRunner().invoke(cli, ["cluster", "restore", str(folder / "backup"), *target, "--yes"])
        assert result.exit_code == 0, result.output
        assert_answers(cluster.proxy_url, folder, "backup")
