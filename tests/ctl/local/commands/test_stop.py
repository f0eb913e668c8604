"""`ctl cluster stop` succeeds only if the data is on disk."""

import errno
import os
import resource
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from ctl.local.execute import processes
from small_clusters import Create, send
from waiting import wait_until

pytestmark = [pytest.mark.guarantee, pytest.mark.cache_mode]

ONLY_AOF = "--node-option=appendonly=yes", "--node-option=save="


@contextmanager
def failing_aof(port: int, primary: int) -> Iterator[None]:
    pid, limits = send(port, "INFO")["process_id"], resource.getrlimit(resource.RLIMIT_FSIZE)

    def appends() -> bool:
        """A rewrite that is still to come, as after a full sync, would compress the value."""
        info = send(port, "INFO")
        return info["aof_current_size"] and not (
            info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]
        )

    wait_until(appends)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (200_000, limits[1]))
    send(primary, f"SET large {'x' * 300_000}")
    wait_until(lambda: send(port, "INFO")["aof_last_write_status"] == "err", "the write has failed")
    yield
    with suppress(ProcessLookupError):
        resource.prlimit(pid, resource.RLIMIT_FSIZE, limits)


@pytest.mark.costly
def test_a_primary_that_cannot_append_must_hand_over_first(ctl: Any, create: Create) -> None:
    port = create(2, 1, *ONLY_AOF)
    with failing_aof(port, port):
        said = ctl("stop", str(port), "--timeout=0.1", status=1)
        assert "promote a replica" in said
        assert "writing its AOF" not in said
        ctl("failover", str(port + 1))
        ctl("stop", str(port))
    assert send(port + 1, "DBSIZE") == 2


@pytest.mark.costly
def test_check_names_a_disk_error_and_other_verbs_still_work(ctl: Any, create: Create) -> None:
    port = create(2, 1, *ONLY_AOF)
    with failing_aof(port, port):
        for verb in ("check", "doctor"):
            findings = ctl.json(verb, status=1)["findings"]
            [found] = [each for each in findings if each["code"] == "aof-write-failed"]
            assert found["severity"] == "error"
            assert found["text"].endswith(f"on 127.0.0.1:{port}: {os.strerror(errno.EFBIG)}")
        ctl("fix", "--yes")
        ctl("set-config", "maxmemory-samples", "7", "--yes")
        ctl("failover", str(port + 1))
    wait_until(lambda: "aof-write-failed" not in ctl("check", "--json", status=None), "the error is gone")


def test_a_replica_that_cannot_append_outlives_its_crashed_primary(ctl: Any, create: Create) -> None:
    port = create(2, 1, *ONLY_AOF, "--node-option=replica-ignore-disk-write-errors=yes")
    with failing_aof(port + 1, port):
        processes.send_signal(ctl.cluster.nodes[0].process, signal.SIGKILL)
        wait_until(lambda: not ctl.cluster.nodes[0].running)
        assert "cannot write its AOF" in ctl("stop", "--timeout=0.1", status=1)


def test_a_primary_that_cannot_append_is_not_stopped(ctl: Any, create: Create) -> None:
    port = create(1, 0, *ONLY_AOF)
    with failing_aof(port, port):
        assert "cannot write its AOF" in ctl("stop", "--timeout=0.1", status=1)
        upgrade = "upgrade", f"--addr=127.0.0.1:{port}", "--restart-command=false", "--allow-outage", "--yes"
        assert "cannot write its AOF" in ctl(*upgrade, status=1)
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
