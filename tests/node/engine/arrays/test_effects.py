"""What is propagated for a change of an array, and what its files hold."""

import random
from typing import Any

import pytest

from encoded_keys import value_commands
from node.base.size_limits import DEFAULT
from node.dataset.value_digest import value_digest
from node.engine.arrays.object import Array
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import End, Item, Key, RdbReader
from node.formats.rdb.value import dump_payload, load_payload
from propagated import on_propagated

CHANGES = {
    "ARSET a 0 x y": ["arset"],
    "ARMSET a 5 x 9 y": ["armset"],
    "ARINSERT a x": ["arinsert"],
    "ARRING a 3 x": ["arring"],
    "ARSEEK a 1": ["arseek"],
    "ARDEL a 77": [],
    "ARDEL a 0": ["ardel"],
    "ARDELRANGE a 0 99": ["ardelrange", "del"],
    "ARDELRANGE a 0 9": [],
    "ARSEEK a 2": [],
}


def test_changes_are_notified_and_propagated(client: Any, new_client: Any) -> None:
    client.call("CONFIG", "SET", "notify-keyspace-events", "Kag")
    assert client.call("CONFIG", "GET", "notify-keyspace-events")[1] == b"gaK"
    listener = new_client()
    listener.call("SUBSCRIBE", "__keyspace@0__:a")
    propagated: list[str] = []
    on_propagated(client.node, lambda _db, said: propagated.append(b" ".join(said).decode()))
    for args, events in CHANGES.items():
        propagated.clear()
        listener.transport.sent = b""
        client.call(*args.split())
        client.node.loop.end_turn()
        assert propagated == ([args] if events else [])
        assert [
            each
            for each in listener.transport.sent.decode().split()
            if each in ("del", *args.lower().split()[:1])
        ] == events


def test_a_rewritten_append_only_file_makes_the_same(client: Any) -> None:
    rng = random.Random(3)
    elements = {
        rng.choice([0, 10**7, 2**63]) + rng.randrange(300): b"%d" % rng.randrange(1000) for _ in range(500)
    }
    for cursor in (None, 0, 77, 2**64 - 2):
        array = Array.from_items(elements.items(), DEFAULT, cursor)
        for args in value_commands(b"a", array):
            client.call(*args)
        assert client.call("DUMP", "a") == dump_payload(array)
        client.call("DEL", "a")


def test_a_digest_is_that_of_redis() -> None:
    """Recorded from redis-server 8.8: `ARSET a 0 x`, `ARSET a 5 x`, `ARSET a 0 12`."""
    recorded = {
        (0, b"x"): "e6682e48719eadf59e05d216ec16cc3741808969",
        (5, b"x"): "c0c1067e97541e4bedffd9dc4c81e3d1086f5406",
        (0, b"12"): "26ec0a17a19046c1bdd833b2872b3e9f8772259d",
    }
    for element, digest in recorded.items():
        assert value_digest(Array.from_items([element], DEFAULT), expires=False).hex() == digest
    far = Array.from_items([(2**60, b"x")], DEFAULT)
    assert value_digest(far, expires=False) != value_digest(
        Array.from_items([(2**61, b"x")], DEFAULT), expires=False
    )


def _read(records: bytes) -> list[Item]:
    reader = RdbReader()
    whole = b"REDIS0014" + records + b"\x00\x01l\x01v\xff" + bytes(8)
    items = [item for at in range(len(whole)) for item in reader.feed(whole[at : at + 1])]
    return items + list(reader.close())


def test_every_kind_of_element_is_read_from_a_file_that_comes_in_pieces() -> None:
    """Two strings, one of them compressed, an integer and a double, and where the last one was inserted."""
    elements = (
        b"\x00\x01\xf9" + b"\xff" * 7 + b"\x02\x02" + bytes(8) + b"\x03\x00\xc3\x09\x3b\x01aa\xe0.\x00\x01aa"
    )
    found = _read(b"\x1c\x01k\x05\x01\x07" + elements + b"\x04\x03\x03abc" + b"\x80\x00\x0f\x42\x40\x03\x01z")
    assert found[1:] == [Key(b"l", b"v"), End(checked=False)]
    assert isinstance(found[0], Key)
    array = found[0].value
    assert isinstance(array, Array)
    assert array.cursor == 7
    assert list(array) == [(0, b"-7"), (2, b"0.0"), (3, b"a" * 59), (4, b"abc"), (10**6, b"z")]


@pytest.mark.parametrize(
    ("body", "wrong"),
    [
        (b"\x01\x00\x00\x09", "element of unknown type"),
        (b"\x00\x00", "without elements"),
        (b"\x01\x00\x81" + b"\xff" * 8 + b"\x03\x01a", "index out of range"),
        (b"\x02\x00\x00\x03\x01a", "3 more bytes|ends"),
    ],
)
def test_an_array_that_makes_no_sense_is_refused(body: bytes, wrong: str) -> None:
    payload = b"\x1c" + body + b"\x0e\x00"
    with pytest.raises(RdbError, match=wrong):
        load_payload(payload + crc64(payload).to_bytes(8, "little"))


def test_big_payloads_are_made_in_slices_too(client: Any) -> None:
    client.call("ARSET", "a", 5, *[b"%d" % number * 5 for number in range(20_000)])
    payload = client.call("DUMP", "a")
    client.call("RESTORE", "b", 0, payload)
    assert client.call("DUMP", "b") == payload


def test_a_type_like_others(client: Any) -> None:
    client.call("ARSET", "a", 0, "x")
    assert client.call("TYPE", "a") == b"array"
    assert client.call("OBJECT", "ENCODING", "a") == b"sliced-array"
    assert client.call("SCAN", 0, "TYPE", "array") == [b"0", [b"a"]]
    assert b"arset" in client.call("ACL", "CAT", "array")
    assert client.error("INCR", "a") == client.error("LPUSH", "a", 1) == client.error("GET", "a")


def test_thresholds_that_do_not_fit_each_other_are_refused(client: Any) -> None:
    assert client.error("CONFIG", "SET", "array-slice-size", 300).endswith(
        "array-slice-size must be a power of two"
    )
    assert client.error("CONFIG", "SET", "array-sparse-kmin", 10).endswith(
        "must be less than array-sparse-kmax"
    )
    assert client.error("CONFIG", "SET", "array-sparse-kmax", 5).endswith(
        "greater than array-sparse-kmin when non-zero"
    )
    client.call("CONFIG", "SET", "array-sparse-kmax", 0)
    assert client.call("CONFIG", "GET", "array-sparse-k*") == [
        b"array-sparse-kmax",
        b"0",
        b"array-sparse-kmin",
        b"5",
    ]
