"""docs/point-in-time.md is run as typed."""

from collections.abc import Callable
from pathlib import Path

import pytest
import redis

from archiving import Archiver, as_argument
from shoal.testing import Cluster

pytestmark = pytest.mark.costly


@pytest.mark.slow
def test_deleted_keys_come_back_by_pattern(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path
) -> None:
    script = typed("docs/point-in-time.md")
    with (
        Cluster(shards=2, replicas=0, proxy=True) as cluster,
        redis.Redis.from_url(cluster.proxy_url, decode_responses=True) as client,
    ):
        (tmp_path / "data").mkdir()
        with Archiver(tmp_path / "data" / "backups", "--addr", cluster.nodes[0].address) as archiver:
            client.mset({"user:1": "old", "user:2": "old", "other": "old"})
            moment = archiver.moment()
            client.delete("user:1", "other")
            client.set("user:2", "new")
            archiver.moment()
        assert "DEL user:1" in run_typed(
            script, tmp_path, SHOAL_ADDR=cluster.nodes[0].address, TIME=as_argument(moment)
        )
        assert client.mget("user:1", "user:2", "other") == ["old", "new", None]
