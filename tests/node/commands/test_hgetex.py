"""HGETEX and HGETDEL: what replicas and those who are notified hear of them. Their replies are compared with
other servers in tests/node/engine/hashes.
"""

import pytest

from node.dataset.changes import EventClass

HASH, GENERIC = EventClass.HASH, EventClass.GENERIC
NOW_MS = 1_700_000_000_000


@pytest.fixture(autouse=True)
def _hash(client, node, events, propagated):
    node.clock.now_ms = NOW_MS
    client.call("HSET", "h", "a", "1", "b", "2")
    client.call("HPEXPIRE", "h", 7, "FIELDS", 1, "a")
    events.clear()
    propagated.clear()


@pytest.mark.parametrize(
    ("args", "heard", "changes"),
    [
        (["HGETEX", "h", "FIELDS", "2", "a", "b"], [], []),
        (["HGETEX", "h", "EX", "5", "FIELDS", "1", "none"], [], []),
        (
            ["HGETEX", "h", "EX", "5", "FIELDS", "3", "a", "none", "b"],
            ["HPEXPIREAT", "h", str(NOW_MS + 5000), "FIELDS", "2", "a", "b"],
            [(HASH, b"hexpire")],
        ),
        (
            ["HGETEX", "h", "PERSIST", "FIELDS", "2", "a", "b"],
            ["HPERSIST", "h", "FIELDS", "1", "a"],
            [(HASH, b"hpersist")],
        ),
        (["HGETEX", "h", "PXAT", "5", "FIELDS", "1", "b"], ["HDEL", "h", "b"], [(HASH, b"hdel")]),
        (["HGETDEL", "h", "FIELDS", "2", "none", "b"], ["HDEL", "h", "b"], [(HASH, b"hdel")]),
        (
            ["HGETDEL", "h", "FIELDS", "2", "a", "b"],
            ["HDEL", "h", "a", "b"],
            [(HASH, b"hdel"), (GENERIC, b"del")],
        ),
        (["HGETDEL", "h", "FIELDS", "1", "none"], [], []),
    ],
)
def test_what_is_propagated(client, node, events, propagated, args, heard, changes):
    client.call(*args)
    assert propagated == ([[arg.encode() for arg in heard]] if heard else [])
    assert events == [(kind, event, b"h") for kind, event in changes]
    node.databases[0].check()
