"""The nodes that tests fork end as those of a command do."""

from __future__ import annotations

import subprocess

import pytest

from waiting import wait_until


def test_a_node_ends_with_a_status_or_by_a_signal(fork_node, free_port, tmp_path):
    arguments = ["--port", str(free_port()), "--bind", "127.0.0.1", "--save", ""]
    path = tmp_path / "log"
    with path.open("ab") as log:
        refused = fork_node(["--port", "none"], output=log.fileno(), directory=tmp_path)
        assert refused.wait(60) == 1
        killed = fork_node(arguments, output=log.fileno(), directory=tmp_path)
        assert killed.poll() is None
        with pytest.raises(subprocess.TimeoutExpired):
            killed.wait(0.01)
        killed.kill()
        assert killed.wait(60) == -9
        log.truncate(0)  # the one that was killed may have been ready, too
        ended = fork_node(arguments, output=log.fileno(), directory=tmp_path)
    wait_until(lambda: "Ready to accept connections" in path.read_text(), "the node is ready")
    ended.terminate()
    assert ended.wait(60) == 0
