"""As in Redis, a node's data files stay together when its directory is renamed."""

from __future__ import annotations

import signal

import pytest
from redis import Redis

from node.base.platform import IS_LINUX
from waiting import wait_until

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="only Linux tells where an open directory is")


@pytest.mark.parametrize("persistence", [("--save", "3600 1"), ("--appendonly", "yes", "--save", "")])
def test_a_node_follows_its_directory(ready_node, tmp_path, persistence):
    home, moved = tmp_path / "home", tmp_path / "moved"
    home.mkdir()
    options = (*persistence, "--cluster-enabled", "yes")
    node = ready_node(*options, "--dir", str(home))
    with Redis(port=node.port, decode_responses=True) as client:
        assert client.config_get("dir") == {"dir": str(home)}
        home.rename(moved)
        home.mkdir()  # a successor's
        client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        client.execute_command("CLUSTER", "SAVECONFIG")
        wait_until(lambda: client.cluster("info")["cluster_state"] == "ok")
        client.bgrewriteaof()
        node.wait_for_log("Background AOF rewrite finished successfully")
        client.set("key", "kept")
        wait_until(lambda: client.config_get("dir") == {"dir": str(moved)})
    node.process.send_signal(signal.SIGTERM)
    assert node.exit_status() == 0
    assert not list(home.iterdir())
    with Redis(port=ready_node(*options, "--dir", str(moved)).port) as client:
        wait_until(lambda: client.cluster("info")["cluster_state"] == "ok")
        assert client.get("key") == b"kept"
