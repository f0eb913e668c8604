"""What a request uses; compared with redis-server's judgement in tests/compat/test_acl.py."""

from typing import Any

import pytest

from node.acl.uses import AclRequest

R, W, RW = 1, 2, 3
KEYS = {
    "GET k": [(1, R)],
    "EXISTS a b": [(1, 0), (2, 0)],
    "SET k v": [(1, W)],
    "SET k v EX 5 get": [(1, RW)],
    "BITFIELD k GET u8 0 OVERFLOW WRAP": [(1, R)],
    "BITFIELD k GET u8 0 SET u8 0 1": [(1, RW)],
    "BITFIELD k what": [(1, RW)],
    "SORT k STORE a STORE b": [(1, R), (5, W)],
    "GEORADIUS k 0 0 1 m STORE a STORE b": [(1, R), (7, W), (9, W)],
    "GEORADIUS k 0 0 1 m COUNT 1 STOREDIST b": [(1, R), (9, W)],
    "GEORADIUSBYMEMBER k STORE 1 m STORE a": [(1, R), (6, W)],
    "EXEC": [],
    "SPUBLISH c m": [],
    "PING": [],
    "ZUNION 9 k": [],
}


@pytest.mark.parametrize("text", KEYS)
def test_keys(node: Any, text: str) -> None:
    argv = text.encode().split()
    command = node.table.resolve(argv)
    assert AclRequest(command, argv, 0, 16).keys == KEYS[text]
    assert AclRequest(command, argv, 0, 16).keys == KEYS[text], (
        "what is remembered between requests is the same"
    )


@pytest.mark.parametrize(
    ("text", "channels"),
    [
        ("PUBLISH c m", [(1, False)]),
        ("SPUBLISH c m", [(1, False)]),
        ("SUBSCRIBE a b", [(1, False), (2, False)]),
        ("SSUBSCRIBE a", [(1, False)]),
        ("PSUBSCRIBE a*", [(1, True)]),
        ("UNSUBSCRIBE a", []),
        ("GET a", []),
    ],
)
def test_channels(node: Any, text: str, channels: list[tuple[int, bool]]) -> None:
    argv = text.encode().split()
    command = node.table.resolve(argv)
    assert AclRequest(command, argv, 0, 16).channels == channels


@pytest.mark.parametrize(
    ("text", "databases"),
    [
        ("GET k", [(0, 1)]),
        ("DBSIZE", [(0, 1)]),
        ("EVAL x 0", [(0, 1)]),
        ("WATCH k", [(0, 1)]),
        ("SELECT 2", [(1, 2)]),
        ("SELECT 4", []),
        ("SELECT x", []),
        ("MOVE k 3", [(2, 3), (0, 1)]),
        ("COPY a b REPLACE DB 0", [(5, 0), (0, 1)]),
        ("COPY a b DB", [(0, 1)]),
        ("SWAPDB 0 2", [(1, 0), (2, 2)]),
        ("FLUSHALL", [(0, 0), (0, 1), (0, 2), (0, 3)]),
        ("PING", []),
        ("INFO", []),
        ("SPUBLISH c m", []),
        ("EXEC", []),
    ],
)
def test_databases(node: Any, text: str, databases: list[tuple[int, int]]) -> None:
    argv = text.encode().split()
    command = node.table.resolve(argv)
    assert AclRequest(command, argv, 1, 4).databases == databases


def test_the_target_that_is_written_is_the_one_that_is_looked_at(client: Any, new_client: Any) -> None:
    """The last of several STOREs counts; the key specifications see the first alone."""
    client.call("GEOADD", "k", 0, 0, "m")
    client.call("ACL", "SETUSER", "bob", "on", "nopass", "+@all", "~k", "~mine")
    bob = new_client()
    bob.call("AUTH", "bob", "x")
    assert bob.call("GEORADIUS", "k", 0, 0, 1, "m", "STORE", "mine") == 1
    refused = bob.error("GEORADIUS", "k", 0, 0, 1, "m", "STORE", "mine", "STORE", "other")
    assert refused == "NOPERM No permissions to access a key"
