"""Changes that a restore must mention: flushes while it runs, and writes that Redis does not replicate."""

from pathlib import Path
from typing import Any

import pytest

from archiving import Archiver, as_argument
from ctl.backup.execute.restore.load import KeyLoader
from live_imports import SYNC_AT_ONCE, started
from programs import program
from shoal.testing import Cluster

pytestmark = pytest.mark.costly


def test_only_a_flush_of_restored_keys_fails_a_restore(
    ctl: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    load, backup = KeyLoader.run, str(tmp_path / "backup")
    events: list[str] = []

    def run(lines: str) -> None:
        cluster.nodes[0].ask([line.split() for line in f"SELECT 1; {lines}".split(";")])

    async def followed(*arguments: Any) -> None:
        await load(*arguments)
        run(events.pop())

    monkeypatch.setattr(KeyLoader, "run", followed)
    with started(Cluster(shards=1, replicas=0, config={**SYNC_AT_ONCE, "cluster-databases": 3})) as cluster:
        run("SET a 1")
        ctl("backup", backup, "--addr", cluster.address)
        for option, event, status in [
            ("--replace", "DEL a", 0),
            ("--replace", "SELECT 2; FLUSHDB", 0),
            ("--replace", "CONFIG RESETSTAT", 0),
            ("--skip-existing", "FLUSHDB", 1),
            ("--replace", "FLUSHDB; SET b 1", 1),
        ]:
            events.append(event)
            said = ctl("restore", backup, "--addr", cluster.address, "--yes", option, status=status)
            assert ("FLUSHDB" in said) == ("FLUSHDB" in event)


@pytest.mark.slow
def test_a_restore_fails_for_vectors_that_redis_may_have_replaced(ctl: Any, tmp_path: Path) -> None:
    redis = Cluster(shards=1, replicas=0, server=program("redis-8/redis-server"), config=SYNC_AT_ONCE)
    with started(redis) as cluster, Archiver(tmp_path / "archive", "--addr", cluster.address) as archiver:
        options = (str(archiver.folder), "--addr", cluster.address, "--skip-existing", "--yes", "--at")
        cluster.call("SET", "a", 1)
        assert "VADD" not in ctl("restore", *options, as_argument(archiver.moment()))
        cluster.call("VADD", "v", "VALUES", 2, 1, 0, "member")
        options += (as_argument(archiver.moment()),)
        cluster.call("DEL", "v")
        assert "VADD" not in ctl("restore", *options, "--exclude", "v")
        for mode in (["--dry-run"], []):
            assert "VADD" in ctl("restore", *options, *mode, status=1)
        assert cluster.call("VCARD", "v") == 1
