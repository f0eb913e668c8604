"""Restored and imported hashes share their field names as their originals did."""

from pathlib import Path
from typing import Any

from shared_names import LISTS, fill_rare_lists, sharing_count
from shoal.testing import Cluster


def test_templates_come_with_the_keys(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0) as old, Cluster(shards=2, replicas=0) as new:
        source, target = old.primary_of("b"), new.primary_of("b")
        fill_rare_lists(source)
        source.call("SAVE")
        ctl("backup", "--addr", source.address, str(tmp_path / "backup"))
        for verb, *arguments in [
            ("restore", str(tmp_path / "backup")),
            ("import", str(source.directory / "dump.rdb")),
            ("import", source.address),
            ("import", source.address, "--scan"),
        ]:
            target.call("FLUSHALL", "SYNC")
            target.call("MEMORY", "PURGE")
            ctl(verb, "--yes", "--addr", target.address, *arguments)
            assert sharing_count(target) == LISTS, arguments


def test_a_shard_gets_no_templates_of_the_others(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=2, replicas=0) as cluster:
        other = cluster.primary_of("a")
        other.call("SET", "a", 1)
        fill_rare_lists(cluster.primary_of("b"))
        ctl("backup", "--addr", other.address, str(tmp_path / "backup"))
        ctl("restore", "--yes", "--replace", "--addr", other.address, str(tmp_path / "backup"))
        hinted = [each for each in cluster.primaries if b"_hint" in each.call("INFO", "commandstats")]
        assert hinted == [cluster.primary_of("b")]
