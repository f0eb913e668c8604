"""The fixtures, in a pytest run of their own: ours has another `shoal_node`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import pytest, redis

@pytest.mark.parametrize("round", range(2))
def test_each_test_gets_empty_and_healthy_servers(shoal_node, shoal_cluster, shoal_sentinel, round):
    for client in (
        redis.Redis.from_url(shoal_node.url),
        redis.RedisCluster.from_url(shoal_cluster.url),
        redis.Sentinel(shoal_sentinel.addresses).master_for(shoal_sentinel.name),
    ):
        assert client.incr("counter") == 1
    shoal_cluster.primary_of("counter").kill()

@pytest.mark.parametrize("round", range(4))
def test_a_stopped_node_is_started_again(shoal_node, round):
    assert redis.Redis.from_url(shoal_node.url).incr("counter") == 1
    if round == 0:
        shoal_node.stop()
"""


@pytest.mark.extended
def test_the_fixtures_work_under_xdist_and_leave_nothing(tmp_path: Path) -> None:
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    (tmp_path / "test_user.py").write_text(TESTS)
    (tmp_path / "node.py").write_text("raise SystemExit('the wrong module')\n")
    plugins = ("-p", "xdist.plugin", "-p", "shoal.pytest_plugin")
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "--numprocesses", "2", "--basetemp", "base"],
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "TMPDIR": str(temporary)},
        cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False,
    )  # fmt: skip
    assert "6 passed" in ended.stdout, ended.stdout + ended.stderr
    assert list(temporary.iterdir()) == []
