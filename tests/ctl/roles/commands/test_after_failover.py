"""What ctl says and does once a replica has replaced its dead primary."""

import signal
from collections.abc import Callable
from typing import Any

import pytest
from redis import Redis

from ctl.local.execute.processes import send_signal
from ctl.roles.commands import failover
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly


def kill_primary(ctl: Any) -> tuple[int, list[int]]:
    """Kills the primary of a cluster with one shard. Returns its port and those of its replicas."""
    victim, *replicas = ctl.cluster.nodes
    send_signal(victim.process, signal.SIGKILL)
    wait_until(lambda: not ctl.cluster.nodes[0].running, "the primary has exited")
    return victim.port, [replica.port for replica in replicas]


def role(port: int) -> bytes:
    with Redis("127.0.0.1", port) as client:
        return bytes(client.role()[0])


@pytest.mark.parametrize(
    ("server", "replicas"),
    [
        ("shoal", 1),
        pytest.param("shoal", 2, marks=pytest.mark.slow),
        pytest.param("redis-8/redis-server", 1, marks=pytest.mark.slow),
    ],
)
def test_a_takeover_by_a_replica_that_is_primary_already_succeeds(
    ctl: Any, free_run: Callable[[int], int], server: str, replicas: int
) -> None:
    """With a second replica, it must not be taken for a request to promote that one."""
    size = ("--nodes", str(replicas + 1), "--replicas", str(replicas), "--base-port", str(free_run(3)))
    ctl("create", *size, *([] if server == "shoal" else ["--server", program(server)]))
    if replicas > 1:
        ctl("voters", "--primaries", "--yes")
    _, (successor, *_) = kill_primary(ctl)
    ctl("failover", str(successor), "--takeover", "--yes")
    assert f"127.0.0.1:{successor} is already a primary" in ctl("failover", str(successor), "--takeover")
    report = ctl.json("failover", str(successor), "--force", "--yes")
    assert (report["promoted"], report["in_place_of"]) == (f"127.0.0.1:{successor}", None)
    assert role(successor) == b"master"


def test_a_replica_may_take_over_while_ctl_asks_for_confirmation(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    ctl("create", "--nodes", "2", "--base-port", str(free_run(2)))
    _, [successor] = kill_primary(ctl)

    def take_over(*_arguments: object, **_options: object) -> None:
        with Redis("127.0.0.1", successor) as client:
            client.execute_command("CLUSTER", "FAILOVER", "TAKEOVER")

    monkeypatch.setattr(failover, "confirm", take_over)
    assert f"127.0.0.1:{successor} is primary" in ctl("failover", str(successor), "--takeover")


def test_a_finished_failover_is_a_warning_that_suggests_start(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    ctl("create", "--nodes", "2", "--base-port", str(free_run(2)))
    dead, [successor] = kill_primary(ctl)
    ctl("failover", str(successor), "--takeover", "--yes")
    wait_until(lambda: ctl("status").startswith("cluster warning · "), "the cluster serves again")
    assert "cluster warning · " in ctl("watch", "--count", "1")
    for verb in ("check", "doctor"):
        findings = ctl.json(verb, "--fail-on", "error")["findings"]
        remedies = {
            each["action"] for each in findings if each["code"] in ("failed", "unreachable", "no-replica")
        }
        assert remedies == {f"ctl cluster start {dead}"}
    said = ctl("check", "--dir", str(ctl.directory), status=1)
    assert f"→ ctl cluster start --dir {ctl.directory} {dead}" in said
    assert "ctl cluster start" not in ctl("check", "--addr", str(successor), status=1)
