"""`ctl cluster fix` keeps what clients see, also if the cluster changes under it."""

from typing import Any

import pytest
from redis.cluster import RedisCluster

from ctl.slots.execute.slot_move import KeyMover
from programs import program
from small_clusters import SETSLOT, Create, half_move, send


@pytest.mark.guarantee
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_a_third_node_is_not_the_source_of_a_move(ctl: Any, create: Create, server: str) -> None:
    third = create(3, 0, "--server", server if server == "shoal" else program(server))
    target, source = third + 1, third + 2
    importing = f"{SETSLOT} IMPORTING {send(source, 'CLUSTER MYID')}"
    send(third, importing, "ASKING", "SET a ancient", f"{SETSLOT} STABLE")
    half_move(source, target, "COPY")
    send(source, "SET a current")
    assert "--keep source | target" in ctl("fix", "--keep=source", "--yes", status=1)
    assert send(target, "GET a") == "current"
    ctl("fix", "--keep=target", "--yes")
    assert send(target, "GET a") == "current"


def test_clients_find_a_key_that_has_left_its_source(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, move, seen = create(2, 0), KeyMover.move, []
    half_move(port + 1, port, "COPY")
    send(port + 1, f"{SETSLOT} STABLE")

    async def read_and_move(*arguments: Any) -> None:
        with RedisCluster(host="127.0.0.1", port=port) as client:
            seen.append(client.get("a"))
        await move(*arguments)

    monkeypatch.setattr(KeyMover, "move", read_and_move)
    ctl("fix", "--yes")
    assert seen == [b"kept"]


def test_slots_stay_with_a_node_that_took_them_during_the_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 0)
    send(port, "CLUSTER DELSLOTS 0")
    claim = f"CLUSTER SETSLOT 0 NODE {send(port + 1, 'CLUSTER MYID')}", "CLUSTER BUMPEPOCH"
    monkeypatch.setattr("ctl.repair.commands.confirm", lambda *_, **__: send(port + 1, *claim))
    assert "has taken over slot 0" in ctl("fix", "--cover-uncovered", "--patience=0", status=1)


def test_room_is_checked_after_the_question(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 0)
    send(port + 1, "SETRANGE {a}large 3000000 x")
    half_move(port + 1, port)
    monkeypatch.setattr(
        "ctl.repair.commands.confirm", lambda *_, **__: send(port, "CONFIG SET maxmemory 2mb")
    )
    assert "has no room" in ctl("fix", status=1)
