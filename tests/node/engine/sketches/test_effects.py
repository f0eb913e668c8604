"""Copies, events, permissions and limits of the probabilistic types."""

import random
from typing import Any

import pytest

EACH_TYPE = {
    b"MBbloom--": "BF.RESERVE k 0.01 1000",
    b"MBbloomCF": "CF.RESERVE k 1000",
    b"CMSk-TYPE": "CMS.INITBYDIM k 100 3",
    b"TopK-TYPE": "TOPK.RESERVE k 5 100 3 0.9",
    b"TDIS-TYPE": "TDIGEST.CREATE k",
}
ADDING = {
    b"MBbloom--": "BF.MADD",
    b"MBbloomCF": "CF.ADD",
    b"CMSk-TYPE": "CMS.INCRBY",
    b"TopK-TYPE": "TOPK.ADD",
    b"TDIS-TYPE": "TDIGEST.ADD",
}


def add(client: Any, kind: bytes, key: str, item: int) -> None:
    client.call(ADDING[kind], key, item, *([1] if kind == b"CMSk-TYPE" else []))


@pytest.mark.parametrize("kind", EACH_TYPE)
def test_copies_stay_equal_under_the_same_writes(client: Any, replica: Any, kind: bytes) -> None:
    """Also a copy that was made midway, and one that nobody reads."""
    rng = random.Random(0)
    keys = ["k"]
    client.call(*EACH_TYPE[kind].split())
    for step in range(1500):
        if step == 700:
            client.call("COPY", "k", "copied")
            client.call("RESTORE", "restored", 0, client.call("DUMP", "k"))
            keys += ["copied", "restored"]
        item = rng.randrange(2000)
        for key in keys:
            add(client, kind, key, item)
        if kind == b"TDIS-TYPE" and step % 50 == 0:
            client.call("TDIGEST.QUANTILE", "k", 0.5)
    assert len({each.call("DUMP", key) for each in (client, replica) for key in keys}) == 1
    add(client, kind, "copied", 5000)
    assert client.call("DUMP", "copied") != client.call("DUMP", "k")


@pytest.mark.parametrize("kind", EACH_TYPE)
def test_commands_on_any_key(client: Any, kind: bytes) -> None:
    client.call(*EACH_TYPE[kind].split())
    client.call("SET", "text", "v")
    assert client.call("TYPE", "k") == kind
    assert client.call("SCAN", 0, "TYPE", kind) == [b"0", [b"k"]]
    assert client.call("OBJECT", "ENCODING", "k") == b"raw"
    assert client.error("GET", "k").startswith("WRONGTYPE")
    for item in range(100):
        add(client, kind, "k", item)
    assert 1000 < client.call("MEMORY", "USAGE", "k") < 3500


@pytest.mark.parametrize("family", ["BF", "CF"])
def test_a_filter_is_moved_in_chunks(client: Any, replica: Any, family: str) -> None:
    client.call(f"{family}.INSERT", "k", "CAPACITY", 16, "ITEMS", *range(200))
    cursor, chunks = 0, 0
    while (reply := client.call(f"{family}.SCANDUMP", "k", cursor))[0]:
        cursor, chunks = reply[0], chunks + 1
        client.call(f"{family}.LOADCHUNK", "copy", *reply)
    assert chunks > 3
    assert client.call("DUMP", "copy") == client.call("DUMP", "k") == replica.call("DUMP", "copy")
    assert client.error(f"{family}.LOADCHUNK", "copy", cursor + 1, "x") == "ERR received bad data"
    assert client.error(f"{family}.LOADCHUNK", "copy", 2, "xy") == "ERR received bad data"


def test_only_changes_are_notified(client: Any, new_client: Any) -> None:
    other = new_client()
    client.call("CONFIG", "SET", "notify-keyspace-events", "Kd")
    other.call("SUBSCRIBE", "__keyspace@0__:k")
    for line in (
        "BF.ADD k a",
        "BF.ADD k a",
        "BF.EXISTS k a",
        "DEL k",
        "CF.ADD k a",
        "CF.DEL k b",
        "CF.DEL k a",
    ):
        client.call(*line.split())
    assert other.transport.sent.split()[6::7] == [b"bf.add", b"cf.add", b"cf.del"]


def test_a_merge_keeps_the_expiry_time_and_declares_its_sources(client: Any) -> None:
    for line in ("TDIGEST.CREATE k", "TDIGEST.ADD k 1 2", "EXPIRE k 100", "TDIGEST.MERGE k 2 k k"):
        client.call(*line.split())
    assert (client.call("TTL", "k"), client.call("TDIGEST.RANK", "k", 3)) == (100, [6])
    for command in ("TDIGEST.MERGE", "CMS.MERGE"):
        assert client.call("COMMAND", "GETKEYS", command, "k", 2, "a", "b") == [b"k", b"a", b"b"]


def test_categories_and_the_module(client: Any) -> None:
    client.call("ACL", "SETUSER", "u", "+@bloom", "-@write", "%R~*")
    assert client.call("ACL", "DRYRUN", "u", "BF.EXISTS", "k", "a") == b"OK"
    for request in (["BF.ADD", "k", "a"], ["CF.EXISTS", "k", "a"]):
        assert b"no permissions" in client.call("ACL", "DRYRUN", "u", *request)
    assert [b"name", b"bf", b"ver", 80800] in [each[:4] for each in client.call("MODULE", "LIST")]
    assert len(client.call("COMMAND", "LIST", "FILTERBY", "MODULE", "bf")) == 52


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("BF.RESERVE k 1e-300 1073741824", "limit of 2 GB"),
        ("BF.INSERT k CAPACITY 1073741824 ERROR 1e-9 ITEMS a", "limit of 2 GB"),
        ("CMS.INITBYDIM k 9223372036854775807 1000", "limit of 2 GB"),
        ("CMS.INITBYDIM k 1 1001", "invalid depth"),
        ("CMS.INITBYPROB k 5e-324 0.5", "limit of 2 GB"),
        ("CMS.INITBYPROB k 0.5 5e-324", "invalid prob"),
        ("TOPK.RESERVE k 100001", "invalid k"),
        ("TOPK.RESERVE k 1 4294967295 1000 0.9", "limit of 2 GB"),
        ("TDIGEST.CREATE k COMPRESSION 100001", "at most 100000"),
    ],
)
def test_absurd_sizes_are_refused(client: Any, line: str, error: str) -> None:
    assert error in client.error(*line.split())
    assert client.call("DBSIZE") == 0


@pytest.mark.parametrize(
    ("making", "request_", "error"),
    [
        ("CF.RESERVE k 510 BUCKETSIZE 255 MAXITERATIONS 65535", "CF.INSERT k ITEMS" + " a" * 100, "too long"),
        ("TOPK.RESERVE k 1 1 1000 1", "TOPK.INCRBY k a 100000", "too long"),
        ("TOPK.RESERVE k 100000", "TOPK.ADD k" + " a" * 11_000, "too long"),
        ("CMS.INITBYDIM k 1 1000", "CMS.QUERY k " + "a" * 1_100_000, "too long"),
        ("CMS.INITBYDIM k 1000 100", "CMS.MERGE k 11000" + " k" * 11_000, "too long"),
        ("CMS.INITBYDIM k 4 2", "CMS.INCRBY k a 1 b x", "Cannot parse"),
        ("TDIGEST.CREATE k", "TDIGEST.ADD k 1 2 inf", "finite"),
    ],
    ids=lambda text: text[:30],
)
def test_a_refused_request_changes_nothing(client: Any, making: str, request_: str, error: str) -> None:
    client.call(*making.split())
    before = client.call("DUMP", "k")
    assert error in client.error(*request_.split())
    assert client.call("DUMP", "k") == before


def test_a_filter_stops_growing_at_its_limits(client: Any, replica: Any) -> None:
    client.call("BF.RESERVE", "wide", 1e-9, 20_000, "EXPANSION", 32_768)
    client.call("BF.RESERVE", "deep", 0.01, 1, "EXPANSION", 1)
    for key in ("wide", "deep"):
        assert "maximum size" in str(client.call("BF.MADD", key, *range(20_010))[-1])
    client.call("CF.RESERVE", "cuckoo", 4)
    assert client.call("CF.INSERT", "cuckoo", "ITEMS", *["same"] * 4001)[-1] == -1
    for key in ("wide", "deep", "cuckoo"):
        client.call("RESTORE", "copy", 0, client.call("DUMP", key), "REPLACE")
        assert replica.call("DUMP", key) == client.call("DUMP", "copy")


def test_the_weight_of_a_t_digest_is_limited(client: Any) -> None:
    client.call("TDIGEST.CREATE", "k", "COMPRESSION", 1)
    client.call("TDIGEST.ADD", "k", 1)
    for _ in range(52):
        client.call("TDIGEST.MERGE", "k", 1, "k")
    assert "overflow" in client.error("TDIGEST.MERGE", "k", 1, "k")
    client.call("RESTORE", "copy", 0, client.call("DUMP", "k"))
    assert client.call("TDIGEST.RANK", "copy", 2) == [2**52]
