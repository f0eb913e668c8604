"""The nodes that tests fork end as those of a command do."""

import shlex
import subprocess
import sys

import pytest

from shoal.testing import Node
from shoal.testing.forks import HASH_SEEDS, NODE_PYTHON
from waiting import wait_until

PROBE = """
import sys
from node.modules.api import *

NAME = "probe"

@command(b"PROBE.MARKED", arity=1, group="module", since="1.0.0", flags=READONLY)
def marked(call, argv):
    'Whether Python was started with -X marked.'
    return OK if "marked" in sys._xoptions else b"+NO\\r\\n"
"""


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


def test_nodes_run_in_the_python_that_the_sanitizers_name(tmp_path, monkeypatch):
    python, module = tmp_path / "python", tmp_path / "probe.py"
    python.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -X marked "$@"\n')
    python.chmod(0o755)
    module.write_text(PROBE)
    monkeypatch.setenv(NODE_PYTHON, str(python))
    monkeypatch.setenv(HASH_SEEDS, "1")
    with Node(config={"loadmodule": module}) as node:
        node.restart()
        assert node.call("PROBE.MARKED") == b"OK"
