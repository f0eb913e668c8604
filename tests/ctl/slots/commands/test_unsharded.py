"""The verbs on a cluster with unsharded databases. Database 1 is in slot 9842, which the second node gets."""

import json
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from hiredis import pack_command
from redis import Redis

from gossip.slots import database_slot, key_slot
from waiting import wait_until

pytestmark = pytest.mark.costly

SLOT = database_slot(1)
DATA = {b"k%d" % number: b"%d" % number for number in range(20)}  # their names hash to both nodes
UNSHARDED = ("--cluster-databases", "4", "--cluster-unsharded-databases", "yes")


@pytest.fixture(scope="module")
def pair(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    shared_ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(free_run(2)), "--", *UNSHARDED)
    return shared_ctl


@pytest.fixture
def filled(pair: Any) -> Iterator[Any]:
    with database(pair) as db:
        db.mset(DATA)
    yield pair
    pair("call", "--node", "primaries", "FLUSHALL")


def owner(ctl: Any) -> int:
    return int(ctl.json("explain", "--slot", str(SLOT))["owner_address"].rpartition(":")[2])


def other(ctl: Any) -> int:
    [port] = {node.port for node in ctl.cluster.nodes} - {owner(ctl)}
    return int(port)


def database(ctl: Any) -> Redis:
    return Redis(port=owner(ctl), db=1)


def contents(ctl: Any) -> dict[bytes, bytes]:
    with database(ctl) as db:
        keys = db.keys()
        return dict(zip(keys, db.mget(keys), strict=True))


def test_its_keys_are_reported_in_its_slot(filled: Any) -> None:
    assert "foreign-keys" not in filled("check", "--json", status=None)
    assert {key["slot"] for key in filled.json("memory")["biggest"]} == {SLOT}
    explained = filled.json("explain", "--key", "k1", "--db", "1")
    assert (explained["slot"], explained["type"]) == (SLOT, "string")
    assert filled.json("explain", "--key", "k1")["slot"] == key_slot(b"k1")
    assert "Database 1 is unsharded" in filled("explain", "--slot", str(SLOT))


def test_a_hot_key_is_reported_in_its_slot(filled: Any) -> None:
    ended = threading.Event()

    def read(db: Redis) -> None:
        while not ended.is_set():
            db.get("k1")

    with database(filled) as db:
        reader = threading.Thread(target=read, args=(db,))
        reader.start()
        try:
            [hot] = filled.json("hot-keys", "--seconds", "1")
        finally:
            ended.set()
            reader.join()
    assert (hot["key"], hot["slot"]) == ("k1", SLOT)


@pytest.mark.guarantee
def test_it_moves_atomically_even_if_other_slots_do_not(filled: Any) -> None:
    move = ("reshard", "--slot", f"{SLOT - 1}-{SLOT}", "--to", str(other(filled)), "--no-atomic")
    assert "each in one step: 1." in filled(*move, "--dry-run")
    assert filled.json(*move, "--yes")["atomic_slots"] == 1
    assert contents(filled) == DATA


def test_fix_finishes_a_move_that_another_tool_began(filled: Any) -> None:
    to = other(filled)
    with database(filled) as source, Redis(port=to) as target:
        target.execute_command("CLUSTER SETSLOT", SLOT, "IMPORTING", source.execute_command("CLUSTER MYID"))
        source.execute_command("CLUSTER SETSLOT", SLOT, "MIGRATING", target.execute_command("CLUSTER MYID"))
        source.migrate("127.0.0.1", to, ["k1", "k2"], 1, 60_000)
    filled("fix", "--yes")
    assert contents(filled) == DATA


def test_a_backup_restores_it_with_and_without_the_setting(
    filled: Any, ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    assert "does not own" not in filled("backup", str(backup))
    assert json.loads((backup / "manifest.json").read_text())["format"] == 2
    assert "20 keys" in filled("backup", str(backup), "--verify", "--test-restore")
    filled("call", "--node", "primaries", "FLUSHALL")
    filled("restore", str(backup), "--yes")
    assert contents(filled) == DATA
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(free_run(2)), "--", *UNSHARDED[:2])
    ctl("restore", str(backup), "--yes")
    assert sum(node["keys"] for node in ctl.json("status")["nodes"]) == len(DATA)


def test_an_import_runs_commands_on_several_keys_as_they_are(filled: Any, tmp_path: Path) -> None:
    requests = ("SELECT 1", "SET a 1", "RENAME a b", "MSET c 1 d 2", "DEL c d k1")
    (tmp_path / "commands.aof").write_bytes(b"".join(pack_command(tuple(each.split())) for each in requests))
    filled("import", str(tmp_path / "commands.aof"), "--replace", "--yes")
    assert contents(filled) == {b"b": b"1"} | DATA  # a file deletes only its own keys


def test_no_redis_node_gets_one(
    ctl: Any, free_run: Callable[[int], int], redis_server_path: str, start_redis: Callable[..., Any]
) -> None:
    port = free_run(1)
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), "--", *UNSHARDED)
    peer = start_redis("--cluster-enabled", "yes")
    address, why = f"127.0.0.1:{peer.port}", "cannot hold this cluster's unsharded databases"
    assert why in ctl("add-node", address, "--replica", "--yes", status=1)
    assert why in ctl("upgrade", "--server", redis_server_path, "--allow-outage", "--yes", status=1)

    with Redis(port=port) as node:
        node.execute_command("CLUSTER MEET", "127.0.0.1", peer.port)
    wait_until(lambda: [node["state"] for node in ctl.json("status")["nodes"]] == ["ok"] * 2, "it has joined")
    assert "unsharded-disagreement" in ctl("check", "--json", status=1)
    assert why in ctl("reshard", "--slot", str(SLOT), "--to", address, "--yes", status=1)
