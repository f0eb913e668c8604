"""A slot's keys in several databases move with it."""

from typing import Any

import pytest

from gossip.slots import SlotSet, key_slot
from node.app.node import Node
from node.dataset.database import count_in_slots
from node.formats.rdb.primitives import RdbDialect
from node.resp.encode import command as encode
from node.resp.request import RequestParser
from node.slot_migration.cleanup import DELETE_BATCH, SlotCleanup
from node.slot_migration.feed import ChangeFeed
from node.slot_migration.importing import deletions
from node.slot_migration.snapshotter import slots_content
from node.slot_migration.staging import Staging

SLOTS = SlotSet([key_slot(b"{a}")])
Propagated = list[tuple[int, list[bytes]]]


@pytest.fixture
def propagated() -> Propagated:
    return []


def fill(client: Any, index: int, *keys: bytes) -> None:
    client.call("SELECT", index)
    for key in keys:
        client.call("SET", key, f"of {index}", "PXAT", 9999999999999)


def test_a_snapshot_and_what_follows_it_name_their_databases(
    node: Node, client: Any, propagated: Propagated
) -> None:
    fill(client, 0, b"{a}0")
    fill(client, 2, b"{a}0", b"{a}2", b"{b}")
    fill(client, 5, b"{b}")
    feed = ChangeFeed(node.propagation.sinks, lambda: node.table, node.databases)
    taken = [b"".join(node.snapshots.at_once(slots_content(SLOTS, RdbDialect.REDIS)))]
    feed.begin(SLOTS, taken.append, RdbDialect.REDIS)
    client.call("SET", b"{b}", "not moved")
    client.call("SET", b"{a}5", "later")
    client.call("APPEND", b"{a}5", "!")
    client.call("SELECT", 0)
    client.call("DEL", b"{a}0")
    assert taken[1:] == [
        encode([b"SELECT", b"5"]),
        encode([b"SET", b"{a}5", b"later"]),
        encode([b"APPEND", b"{a}5", b"!"]),
        encode([b"SELECT", b"0"]),
        encode([b"DEL", b"{a}0"]),
    ]
    feed.end(SLOTS)
    client.call("FLUSHALL")
    staging = Staging(
        node.databases, node.changes, node.table, lambda index, args: propagated.append((index, args)), SLOTS
    )
    for args in RequestParser().feed(b"".join(taken)):
        staging.apply(client.server_side, args)
    assert client.server_side.db.count == 0  # nothing is visible yet
    assert [index for index, args in propagated if args[0] == b"SET"] == [0, 2, 2, 5]
    assert staging.publish() == 3
    for index, there in ((0, []), (2, [b"{a}0", b"{a}2"]), (5, [b"{a}5"])):
        client.call("SELECT", index)
        assert sorted(client.call("KEYS", "*")) == there
        node.databases[index].check()
    assert client.call("GET", b"{a}5") == b"later!"


def test_a_key_moves_between_staged_databases(node: Node, client: Any, propagated: Propagated) -> None:
    staging = Staging(
        node.databases, node.changes, node.table, lambda index, args: propagated.append((index, args)), SLOTS
    )
    for args in ([b"SELECT", b"1"], [b"SET", b"{a}", b"v"], [b"MOVE", b"{a}", b"3"]):
        staging.apply(client.server_side, args)
    staging.apply(client.server_side, [b"SELECT", b"3"])
    staging.apply(client.server_side, [b"COPY", b"{a}", b"{a}2", b"DB", b"0"])
    assert propagated == [
        (1, [b"SET", b"{a}", b"v"]),
        (1, [b"MOVE", b"{a}", b"3"]),
        (3, [b"COPY", b"{a}", b"{a}2", b"DB", b"0"]),
    ]
    assert [database.count for database in staging.databases[:4]] == [1, 0, 0, 1]
    assert [(index, args) for index, args in deletions(staging)] == [
        (0, [b"DEL", b"{a}2"]),
        (3, [b"DEL", b"{a}"]),
    ]


def test_a_slot_that_is_gone_is_deleted_in_every_database(
    node: Node, client: Any, propagated: Propagated
) -> None:
    keys = [b"{a}%d" % number for number in range(2 * DELETE_BATCH)]
    fill(client, 0, *keys)
    fill(client, 3, b"{a}0", b"{b}")
    cleanup = SlotCleanup(node.databases, lambda index, args: propagated.append((index, args)))
    assert cleanup.take(SLOTS) == len(keys) + 1 == cleanup.pending(SLOTS)
    assert count_in_slots(node.databases, SLOTS) == 0
    while cleanup.work(0.001):
        pass
    assert cleanup.count == 0
    assert sorted(key for index, args in propagated if index == 0 for key in args[1:]) == sorted(keys)
    assert [args for index, args in propagated if index == 3] == [[b"DEL", b"{a}0"]]
    for database in node.databases:
        database.check()
        assert len(database.expiries) == database.count
