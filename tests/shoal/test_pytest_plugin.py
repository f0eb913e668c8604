"""The fixtures, in a pytest run of their own: ours has another `shoal_node`."""

import inspect
import os
import subprocess
import sys
from pathlib import Path

import pytest

from shoal import pytest_plugin

pytestmark = pytest.mark.costly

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


@pytest.mark.quick
@pytest.mark.parametrize("name", ["shoal_node", "shoal_cluster", "shoal_sentinel"])
def test_any_pytest_can_read_a_fixtures_signature(name: str) -> None:
    """Before 8.4.2, an annotation that cannot be evaluated ends every run beside an installed Shoal."""
    assert list(inspect.signature(getattr(pytest_plugin, name)).parameters) == ["_shoal_setups"]


@pytest.mark.slow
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


OWN_MODULES = """
import ctl, gossip, node, redis
from shoal.testing import Node

def test_fixtures(shoal_node, shoal_cluster, shoal_sentinel):
    shoal_node.restart()
    assert redis.Redis.from_url(shoal_node.url).ping()
    assert redis.Redis.from_url(shoal_cluster.proxy_url).set("key", 1)
    assert shoal_cluster.primary_of("key").call("GET", "key") == b"1"
    assert redis.Sentinel(shoal_sentinel.addresses).master_for(shoal_sentinel.name).ping()
    assert ctl.OWNER == gossip.OWNER == node.OWNER == "project"

def test_a_server_module_imports_from_the_project(pytestconfig):
    with Node(config={"loadmodule": pytestconfig.rootpath / "module.py"}) as server:
        assert server.call("PROJECT.PING") == b"OK"
"""
SERVER_MODULE = """
from node.modules.api import *
from settings import OWNER as NAME

@command(b"PROJECT.PING", arity=1, group="module", since="1.0.0", flags=READONLY)
def ping(call, argv):
    'Replies OK.'
    return OK
"""


def test_the_fixtures_work_in_a_project_with_its_own_node_gossip_and_ctl(tmp_path: Path) -> None:
    (tmp_path / "ctl").mkdir()
    for name in ("node.py", "gossip.py", "ctl/__init__.py", "settings.py"):
        (tmp_path / name).write_text("OWNER = 'project'\n")
    (tmp_path / "test_user.py").write_text(OWN_MODULES)
    (tmp_path / "module.py").write_text(SERVER_MODULE)
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "shoal.pytest_plugin", "--basetemp", "base"],
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(tmp_path)},
        cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False,
    )  # fmt: skip
    assert "2 passed" in ended.stdout, ended.stdout + ended.stderr
