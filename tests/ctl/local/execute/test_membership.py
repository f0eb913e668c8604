"""ctl.local.execute.membership"""

from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ctl.core.execute.connect.fleet import Credentials
from ctl.local.execute import cluster as local
from ctl.local.execute import membership as local_growth
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.processes import Process


@pytest.fixture
def cluster(tmp_path: Path, free_run: Any, monkeypatch: pytest.MonkeyPatch) -> LocalCluster:
    """One node that was never started; what would be started is only recorded."""
    port = free_run(2)
    monkeypatch.setattr(local, "spawn", lambda *_: nullcontext(Process(1, "birth")))
    directives = (("maxmemory", "9mb"), ("requirepass", "pw"), ("save", "60 1"), ("save", "9 9"))
    return local.prepare(tmp_path / "c", "127.0.0.1", [port], ("server",), directives, Credentials())


async def test_a_new_node_copies_directives_but_has_its_own_port_and_paths(cluster: LocalCluster) -> None:
    first = cluster.nodes[0].port
    port = local_growth.next_port(cluster)
    assert port > first
    grown = local_growth.start_node(cluster, port)
    assert [node.port for node in grown.nodes] == [first, port]
    assert local.load(cluster.directory) == grown
    text = (cluster.directory / str(port) / "node.conf").read_text()
    for line in (f"port {port}", "maxmemory 9mb", "requirepass pw", "save 60 1", "save 9 9"):
        assert line in text.splitlines()
    assert str(first) not in text
    smaller = await local_growth.end_node(grown, port, remove=True)
    assert [node.port for node in smaller.nodes] == [first]
    assert not (cluster.directory / str(port)).exists()
    assert local.load(cluster.directory) == smaller


async def test_ending_an_unknown_node_does_nothing(cluster: LocalCluster) -> None:
    assert await local_growth.end_node(cluster, 1, remove=True) == cluster


def test_adding_a_node_keeps_a_password_rotated_meanwhile(cluster: LocalCluster) -> None:
    local_growth.with_password(cluster, "new")
    grown = local_growth.start_node(cluster, local_growth.next_port(cluster))
    assert local.load(cluster.directory) == replace(grown, credentials=Credentials(password="new"))


async def test_removing_a_node_keeps_a_password_rotated_meanwhile(cluster: LocalCluster) -> None:
    local_growth.with_password(cluster, "new")
    smaller = await local_growth.end_node(cluster, cluster.nodes[0].port, remove=True)
    assert local.load(cluster.directory) == replace(smaller, credentials=Credentials(password="new"))


def test_a_changed_password_is_remembered(cluster: LocalCluster) -> None:
    local_growth.with_password(cluster, "new")
    found = local.load(cluster.directory)
    assert found is not None
    assert found.credentials.password == "new"
