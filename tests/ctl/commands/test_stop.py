"""`ctl cluster stop` succeeds only if the data is on disk."""

from __future__ import annotations

import resource
import signal
from typing import Any

import pytest

from ctl.execute.local import processes
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.extended


def test_a_primary_that_cannot_append_is_not_stopped(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=appendonly=yes", "--node-option=save=")
    pid, limits = ctl.cluster.nodes[0].process.pid, resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (200_000, limits[1]))
    send(port, f"SET large {'x' * 300_000}")
    wait_until(lambda: send(port, "INFO")["aof_last_write_status"] == "err", "the write has failed")
    assert "cannot write its AOF" in ctl("stop", "--timeout=0.1", status=1)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)
    ctl("stop")
    ctl("start")
    assert send(port, "STRLEN large") == 300_000


@pytest.mark.parametrize(
    ("command", "status"), [("PING", 1), ("SAVE", 0), ("CONFIG SET shutdown-on-sigterm nosave", 0)]
)
def test_a_missing_final_snapshot_is_reported(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch, command: str, status: int
) -> None:
    send(create(1, 0), command)
    send_signal = processes.send_signal
    monkeypatch.setattr(processes, "send_signal", lambda process, _: send_signal(process, signal.SIGKILL))
    assert ("without a final snapshot" in ctl("stop", status=status)) == bool(status)
