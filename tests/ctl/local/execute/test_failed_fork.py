"""A fork server that fails half-way."""

from pathlib import Path

import pytest

from ctl.local.execute.prefork import begin
from ctl.local.execute.processes import spawn_forks


@pytest.mark.parametrize(("reported", "started"), [(1, 0), (2, 2)])
def test_nodes_start_only_if_all_ids_were_reported(tmp_path: Path, reported: int, started: int) -> None:
    forking = begin(["sh", "-c", "echo $$; " * reported + "exec cat >&2"])
    with spawn_forks(forking, [["a"], ["b"]], tmp_path / "log"):
        pass
    assert (tmp_path / "log").read_bytes() == b"a\0b\0\0" + bytes(started)
