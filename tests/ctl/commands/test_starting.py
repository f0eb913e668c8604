"""`ctl cluster start` after `stop`: in whichever environment ctl runs by then."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from typing import Any


def test_the_environment_that_made_the_cluster_may_be_gone(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Its record names an interpreter, and those of older versions do not say what the nodes ran."""
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    ctl("stop")
    path = ctl.directory / "cluster.json"
    record = json.loads(path.read_text())
    assert record["server"] == [sys.executable, "-P", "-m", "node"]
    record["server"][0] = "/gone/.venv/bin/python"
    for node in record["nodes"]:
        del node["ran"]
    path.write_text(json.dumps(record))
    started = ctl.json("start")
    assert len(started["started"]) == 3
    assert started["notes"] == []


def test_a_version_change_is_reported(ctl: Any, free_run: Callable[[int], int]) -> None:
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    version = ctl.json("status")["nodes"][0]["server"]
    ctl("stop")
    path = ctl.directory / "cluster.json"
    path.write_text(path.read_text().replace(version, "shoal 0.0.1"))
    assert f"3 nodes now run {version} instead of shoal 0.0.1." in ctl("start")
    assert "before" not in ctl("start")
