"""A durable primary that waits for its election may have outdated data."""

import os
import signal
from typing import Any

import pytest
from redis import RedisError

from ctl.local.execute import cluster as local
from modes import WITH_A_REPLICA
from shoal.testing import Cluster
from small_clusters import Create, send
from waiting import wait_until


@pytest.mark.costly
def test_the_source_is_checked_again_after_the_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(3, 2, *WITH_A_REPLICA)

    def restart_alone(*_: object, **__: object) -> None:
        cluster = ctl.cluster
        for node in reversed(cluster.nodes):
            os.kill(node.process.pid, signal.SIGKILL)
        wait_until(lambda: not any(node.running for node in cluster.nodes))
        local.launch(cluster, cluster.nodes[:1])
        wait_until(lambda: not send(port, "INFO")["loading"], not_yet=(RedisError,))

    monkeypatch.setattr("ctl.importing.commands.wanted", restart_alone)
    with Cluster(shards=1, replicas=0) as target:
        [node] = target.nodes
        assert "is not elected" in ctl("import", f"127.0.0.1:{port}", "--addr", node.address, status=1)
        assert node.call("DBSIZE") == 0
