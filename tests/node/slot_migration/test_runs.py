"""Changes to migrating slots are fed alike, whether they come in runs or one by one."""

import random
from typing import Any

import pytest

from gossip.slots import SlotSet, key_slot
from node.formats.rdb.primitives import RdbDialect
from node.resp.encode import command
from node.slot_migration.feed import ChangeFeed
from node.slot_migration.runs import encoded_bytes


@pytest.mark.parametrize("reader", [RdbDialect.REDIS, RdbDialect.VALKEY])
def test_commands_in_a_row_are_fed_as_they_are_one_by_one(node: Any, reader: RdbDialect) -> None:
    rng = random.Random(1)
    fed: dict[tuple[bool, bytes], list[bytes]] = {}
    feeds = {encoded: ChangeFeed([], lambda: node.table, node.databases) for encoded in (False, True)}
    for encoded, feed in feeds.items():
        for tag in (b"a", b"b"):
            feed.begin(SlotSet([key_slot(tag)]), fed.setdefault((encoded, tag), []).append, reader)
    for _ in range(200):
        index, requests = rng.randrange(2), []
        for _ in range(rng.randrange(1, 8)):
            key = b"{%c}k" % rng.choice(b"abc")
            choices = [[b"INCR", key], [b"sEt", key, b"\r\n"], [b"BITOP", b"NOT", key, key], [b"MULTI"]]
            choices.append([b"XADD", key, b"IDMP", b"producer", b"1", b"1-1", b"f", b"v"])
            requests.append(rng.choice(choices))
            feeds[False]._take_one(index, requests[-1])
        feeds[True].take(index, b"".join(map(command, requests)))
    for tag in (b"a", b"b"):
        assert b"".join(fed[True, tag]) == b"".join(fed[False, tag]) != b""
        assert (b"IDMP" in b"".join(fed[True, tag])) == (reader is RdbDialect.REDIS)


def test_the_size_of_requests_is_that_on_the_wire() -> None:
    requests = [[b"x" * size] * count for size in (0, 9, 10, 99, 100, 1000) for count in (1, 9, 10)]
    assert encoded_bytes(requests) == len(b"".join(map(command, requests)))
