"""`ctl cluster audit` on real nodes."""

import os
import signal
from typing import Any

import pytest
from redis import Redis
from redis.exceptions import NoPermissionError

from programs import program
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


def changes(ctl: Any, kind: str, status: int = 0) -> list[dict[str, Any]]:
    return [each for each in ctl.json("audit", status=status)["changes"] if each["kind"] == kind]


def test_each_change_is_shown_once_with_its_real_author(ctl: Any, create: Create, free_port: Any) -> None:
    proxy_port = free_port()
    port = create(4, 1, "--proxy-port", str(proxy_port))
    with Redis(port=proxy_port) as admin:
        admin.execute_command("ACL SETUSER ada on >open-sesame ~* +@all -@admin")
        admin.config_set("maxmemory-samples", 47)
    with Redis(port=proxy_port, username="ada", password="open-sesame", single_connection_client=True) as ada:
        author = f"ada at {ada.client_info()['addr']}"
        assert all([ada.flushall(), ada.flushall(), ada.select(3), ada.flushdb()])
    found = ctl.json("audit")["changes"]
    assert [each["change"] for each in found[-5:]] == [
        "set user ada",
        "set directive maxmemory-samples",
        *["flushed all databases"] * 2,
        "flushed database 3",
    ]
    assert [(each["author"], len(each["nodes"])) for each in found[-3:]] == [(author, n) for n in (2, 2, 1)]
    assert ctl("audit").count(f"{author}  ") == 3
    logs = ctl("logs")
    assert f"Audit: '{author}' flushed database 3" in logs
    assert "sesame" not in logs + str(found)
    with Redis(port=port, username="ada", password="open-sesame") as ada, pytest.raises(NoPermissionError):
        ada.execute_command("CLUSTER", "AUDIT")


def test_a_restart_keeps_only_the_settings(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    send(port, "ACL SETUSER ada", "ACL DELUSER ada", "FLUSHALL")
    before = changes(ctl, "setting")
    assert [each["change"] for each in before[-2:]] == ["set user ada", "deleted user ada"]
    ctl("stop")
    ctl("start")
    assert ctl.json("audit")["changes"][-1] == before[-1]
    assert not changes(ctl, "flush")


def test_a_flood_of_flushes_pushes_out_only_flushes(ctl: Any, create: Create) -> None:
    send(create(1, 0), "ACL SETUSER ada", *["FLUSHDB"] * 300)
    assert len(changes(ctl, "flush")) == 256
    assert changes(ctl, "setting")[-1]["change"] == "set user ada"


def test_failovers_are_shown_and_a_dead_node_is_named(ctl: Any, create: Create) -> None:
    port = create(3, 2)
    first, second = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    ctl("failover", second, "--yes")
    [planned] = changes(ctl, "failover")
    assert planned["change"] == f"promoted {second} in place of {first}"
    assert planned["author"].startswith("default at 127.0.0.1:")
    wait_until(lambda: ctl("check"), not_yet=AssertionError)
    os.kill(send(port + 1, "INFO server")["process_id"], signal.SIGKILL)
    [automatic] = wait_until(lambda: changes(ctl, "failover", status=3))
    assert automatic["author"] == "the cluster"
    assert automatic["change"].endswith(f"in place of {second}")
    assert f"{second} does not answer" in ctl("audit", status=3)


def test_every_way_to_move_slots_is_shown(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    target_id = send(port + 1, "CLUSTER MYID")
    route = f"from 127.0.0.1:{port} to 127.0.0.1:{port + 1}"
    send(port, f"CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE {target_id}")
    wait_until(lambda: changes(ctl, "slots"))
    send(port + 1, "CLUSTER MIGRATION IMPORT 10 19")
    wait_until(lambda: len(changes(ctl, "slots")) == 2)
    source_id = send(port, "CLUSTER MYID")
    steps = (f"IMPORTING {source_id}", f"NODE {target_id}", f"NODE {target_id}")
    send(port + 1, *[f"CLUSTER SETSLOT {slot} {step}" for slot in (20, 21, 22) for step in steps])
    found = changes(ctl, "slots")
    assert [each["change"] for each in found] == [
        f"moved slots {slots} {route}" for slots in ("0-9", "10-19", "20-22")
    ]
    assert all(each["author"].startswith("default at 127.0.0.1:") for each in found)


def test_redis_is_named(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--server", program("redis-server"))
    assert f"127.0.0.1:{port} keeps no audit log" in ctl("audit", status=1)
