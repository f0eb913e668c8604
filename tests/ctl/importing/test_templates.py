"""Restored and imported hashes share their field names as their originals did."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from shared_names import LISTS, fill_rare_lists, sharing_count
from shoal.testing import Cluster

pytestmark = pytest.mark.extended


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
