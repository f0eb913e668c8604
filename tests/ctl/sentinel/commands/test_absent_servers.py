"""Failovers and removals while a server is down or hangs."""

import os
import signal
from collections.abc import Callable
from typing import Any

import pytest
from redis import Redis

from ctl.sentinel.commands.status import look
from modes import WITH_A_REPLICA
from small_clusters import send
from waiting import wait_until
from watching import NAME, kill_primary, problems

pytestmark = pytest.mark.costly

Deploy = Callable[..., int]


@pytest.fixture
def deploy(watched: Any, free_run: Callable[[int], int]) -> Deploy:
    """Returns the primary's port. Its replicas have the next ones, and the sentinel that port plus 3."""

    def create(replicas: int, *options: str) -> int:
        port = free_run(4)
        shape = f"--replicas={replicas} --sentinels=1 --quorum=1 --down-after=120000"
        watched("create", *shape.split(), f"--base-port={port}", f"--sentinel-port={port + 3}", *options)
        with Redis(port=port + 3) as sentinel:
            wait_until(lambda: all(each["master-port"] == port for each in sentinel.sentinel_slaves(NAME)))
        return port

    return create


@pytest.mark.guarantee
def test_the_aof_of_a_replaced_primary_outlasts_its_removal(watched: Any, deploy: Deploy) -> None:
    port = deploy(1)
    send(port + 1, "CONFIG SET masteruser nobody masterauth x")
    send(port, "CLIENT KILL TYPE replica", "SET a unreplicated")
    kill_primary(watched, [port + 3], "")
    assert "is kept as" in watched.json("remove", str(port), "--yes")["notes"][0]
    assert any(b"unreplicated" in file.read_bytes() for file in watched.directory.glob("kept-*/*/*.aof"))


@pytest.mark.slow
def test_a_silent_server_leaves_its_aof_after_a_failover(watched: Any, deploy: Deploy) -> None:
    port = deploy(1)
    watched("failover")
    wait_until(lambda: send(port + 1, "INFO")["uptime_in_seconds"] > 2, "its start is not recent")
    send(port + 1, "SET a 1", "WAITAOF 0 1 0")
    send(port, "ACL SETUSER default -info")
    assert "is kept as" in watched.json("remove", str(port), "--yes")["notes"][0]


def test_a_failover_asks_about_a_replica_that_it_could_not_check_at_first(
    watched: Any, deploy: Deploy, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = deploy(1)
    send(port, "SETRANGE a 4000000 x", "WAIT 1 0")
    send(port + 1, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 2mb", "ACL SETUSER default -info")
    assert "unchecked" in watched("failover", status=2)

    async def look_then_recover(watch: Any) -> Any:
        snapshot = await look(watch)
        send(port + 1, "ACL SETUSER default +info")
        return snapshot

    monkeypatch.setattr("ctl.sentinel.commands.failover.look", look_then_recover)
    assert "would evict keys" in watched("failover", status=2)


def test_a_replaced_primary_is_not_forgotten_with_another_server(watched: Any, deploy: Deploy) -> None:
    port = deploy(2)
    kill_primary(watched, [port + 3], "")
    replica = next(each for each in (port + 1, port + 2) if send(each, "INFO")["role"] == "slave")
    assert f"{port} does not answer" in watched("remove", str(replica), "--yes", status=3)


@pytest.mark.slow
def test_a_stopped_replica_does_not_prevent_a_removal(watched: Any, deploy: Deploy) -> None:
    port = deploy(2)
    watched("stop", str(port + 1))
    [note] = watched.json("remove", str(port + 2), "--yes")["notes"]
    assert f"{port + 1} too, until it reconnects" in note
    [note] = watched.json("remove", str(port + 1), "--yes")["notes"]
    assert "is kept as" in note
    assert not (watched.directory / str(port + 1)).exists()


@pytest.mark.quick
def test_a_replica_is_not_removed_while_the_primary_lists_it(watched: Any, deploy: Deploy) -> None:
    port = deploy(1)
    send(port + 1, "ACL SETUSER default -info")  # like a hanging one, without the timeouts
    removal = ("remove", str(port + 1), "--yes", f"--addr=127.0.0.1:{port + 3}")
    remote = type(watched)(watched.directory.with_name("other"), "sentinel")
    assert "still lists" in remote(*removal, "--timeout=0.5", status=1)
    os.kill(watched.cluster.servers[1].process.pid, signal.SIGKILL)
    assert len(remote.json(*removal)["servers"]) == 1


@pytest.mark.slow
def test_a_removal_warns_if_writes_need_the_replica(watched: Any, deploy: Deploy) -> None:
    port = deploy(2, *WITH_A_REPLICA)
    assert watched.json("remove", str(port + 2), "--yes")["notes"] == []
    assert "will refuse all writes" in watched("remove", str(port + 1), status=2)
    send(port, "ACL SETUSER default -config")
    assert "may need this replica" in watched.json("remove", str(port + 1), "--yes")["notes"][0]
    wait_until(lambda: "writes-refused" in problems(watched))


@pytest.mark.guarantee
def test_both_servers_save_their_roles_after_a_hand_over(watched: Any, deploy: Deploy) -> None:
    deploy(1)
    watched("failover")
    old, new = map(watched.cluster.conf_path, watched.cluster.servers)
    wait_until(lambda: "\nreplicaof " in old.read_text() and "\nreplicaof " not in new.read_text())
