"""Cluster files of earlier versions give the same answers: see tests/fixtures/formats."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.cli import cli
from shoal.testing import Cluster
from waiting import wait_until

FOLDERS = sorted(path.parent for path in (Path(__file__).parents[1] / "fixtures/formats").glob("*/shard"))
UNSHARDED = {"cluster-databases": "16", "cluster-unsharded-databases": "yes"}

pytestmark = pytest.mark.parametrize("folder", FOLDERS, ids=lambda path: path.name)


def assert_answers(url, folder, source):
    answers = json.loads((folder / "answers.json").read_text())[source]
    with redis.from_url(url, protocol=2, decode_responses=True) as client:
        client.response_callbacks.clear()
        assert {question: client.execute_command(*question.split()) for question in answers} == answers


def test_a_shard_starts_from_its_files(folder, ready_node, free_port, tmp_path):
    config = {**UNSHARDED, "cluster-enabled": "yes", "cluster-port": free_port(), "appendonly": "yes"}
    config["dir"] = shutil.copytree(folder / "shard", tmp_path / "shard")
    node = ready_node(*(arg for name, value in config.items() for arg in (f"--{name}", str(value))))
    client = node.connect()
    wait_until(lambda: client.call("EXISTS", "after") == 1, "the node serves keys")
    assert_answers(f"redis://127.0.0.1:{node.port}", folder, "shard")


def test_a_backup_is_restored(folder):
    with Cluster(
        shards=3, replicas=0, proxy=True, config=UNSHARDED | {"cluster-node-timeout": 15_000}
    ) as cluster:
        target = ["--addr", cluster.nodes[0].address]
        result = CliRunner().invoke(cli, ["cluster", "restore", str(folder / "backup"), *target, "--yes"])
        assert result.exit_code == 0, result.output
        assert_answers(cluster.proxy_url, folder, "backup")
