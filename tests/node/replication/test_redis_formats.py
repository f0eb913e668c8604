"""Snapshots and streams of Redis with its modules. They are composed from descriptions: see `composed`."""

import random
from typing import Any

import pytest

import listpacks
from composed import CHINESE, HASH, encoded, indexes, payload, rdb, restoring, series, templated
from node.app.node import Node
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Key, RdbReader, RdbWriter
from node.resp.client import encode_command

DOCUMENT = encoded(4, b"d", 1, b"t", b"Katzen")


def aux(name: bytes, version: int, when: int, items: list) -> bytes:
    return b"".join(RdbWriter().module_aux(name, version, when, items))


async def sync(node: Node, primary: Any, snapshot: bytes) -> Any:
    node.replication.follow("p", 1)
    link = await primary.accept()
    await link.full_sync(snapshot)
    return link


async def apply(node: Node, link: Any, *lines: str | list[bytes]) -> None:
    data = b"".join(encode_command(line.split() if isinstance(line, str) else line) for line in lines)
    end = node.replication.offset() + len(data)
    await link.say(data + encode_command(["REPLCONF", "GETACK", "*"]))
    while await link.acknowledged() < end:
        pass
    assert node.stats.unexpected_error_replies == 0


def fields(client: Any, key: str) -> dict[bytes, bytes]:
    flat = client.call("HGETALL", key)
    return dict(zip(flat[::2], flat[1::2], strict=True))


@pytest.mark.parametrize("version", range(20, 28))
async def test_an_index_keeps_its_language(node: Node, primary: Any, client: Any, version: int) -> None:
    unused = aux(b"scdtype00", 1, 1, []) + aux(b"other-mod", 1, 1, [0])
    link = await sync(node, primary, rdb(indexes(version), unused))
    await apply(node, link, "HSET d t Katzen")
    assert client.call("FT.SEARCH", "a", "Katze", "NOCONTENT") == [1, b"d"]


@pytest.mark.parametrize(
    ("record", "named"),
    [
        (indexes(28), "ft_index0 (search indexes) cannot be read: version 28"),
        (indexes(27, CHINESE), "index 'i' cannot be created: Chinese"),
        (indexes(27, 99), "unknown language 99"),
        (aux(b"Vk-Search", 1, 2, [1, b"x"]), "Valkey's search indexes"),
        (RdbWriter().aux(b"shoal-search", b"?"), "shoal-search"),
        (series(10), "TSDB-TYPE in version 10"),
    ],
    ids=range(6),
)
async def test_an_unreadable_record_is_named(
    node: Node, primary: Any, client: Any, record: bytes, named: str
) -> None:
    node.replication.follow("p", 1)
    link, snapshot = await primary.accept(), rdb(record, DOCUMENT)
    await link.greet()
    await link.say(b"+FULLRESYNC %b 0\r\n$%d\r\n%b" % (b"c" * 40, len(snapshot), snapshot))
    link = await primary.accept()
    info = client.call("INFO", "replication").decode()
    assert named in info
    assert "rdb-skip-module-values yes" in info
    client.call("CONFIG", "SET", "rdb-skip-module-values", "yes")
    await link.full_sync(snapshot)
    assert client.call("KEYS", "*") == [b"d"]


@pytest.mark.parametrize("ft", ["_FT", "FT"])
async def test_the_internal_forms_of_changes(node: Node, linked: Any, client: Any, ft: str) -> None:
    vamana = "VECTOR SVS-VAMANA 8 TYPE FLOAT32 COMPRESSION LVQ8 DIM 2 DISTANCE_METRIC L2"
    changes = [
        f"_CREATEIFNX kept SCHEMA v {vamana} n NUMERIC", "_ALTERIFNX kept SCHEMA ADD t TEXT",
        "_CREATEIFNX gone SCHEMA t TEXT", "_ALIASADDIFNX x gone", "ALIASUPDATE x kept",
        "_ALIASADDIFNX y kept", "_ALIASDELIFX y", "SYNUPDATE kept g cat feline", "DICTADD w one two",
        "DICTDEL w one", "_DROPINDEXIFX gone _FORCEKEEPDOCS", "SUGADD s word 1",
    ]  # fmt: skip
    twice = [f"{ft}.{change}" for change in changes for _ in range(2)]
    await apply(node, linked, "MULTI", *twice, "EXEC", "HSET d t cat", *twice, restoring(27), restoring(25))
    assert client.call("FT._LIST") == [b"i", b"kept"]
    assert client.call("FT.SEARCH", "x", "feline", "NOCONTENT") == [1, b"d"]
    assert client.call("FT.DICTDUMP", "w") == [b"two"]
    assert client.error("FT.SEARCH", "y", "*")
    assert "unknown command" in client.error(f"{ft}._DROPINDEXIFX", "kept")


async def test_what_redis_propagates_although_it_failed(node: Node, linked: Any, client: Any) -> None:
    await apply(
        node, linked, "BF.RESERVE b 0.001 1 NONSCALING", "BF.MADD b x y", "BF.ADD b z", "BF.INSERT b ITEMS z",
        "TOPK.RESERVE t 5", "TOPK.INCRBY t x 3 y -1 z 1",
        "CMS.INITBYDIM c 5 1", "CMS.INCRBY c x 4294967295 x 1",
    )  # fmt: skip
    assert client.call("BF.MEXISTS", "b", "x", "y", "z") == [1, 0, 0]
    assert client.call("TOPK.LIST", "t", "WITHCOUNT") == [b"x", 3]


async def test_a_series_of_redis_stack_follows_the_default_policy(
    node: Node, primary: Any, client: Any
) -> None:
    link = await sync(node, primary, rdb(series(7)))
    client.call("CONFIG", "SET", "ts-duplicate-policy", "SUM")
    await apply(node, link, "TS.ADD s 1 1", "TS.ADD s 1 2")
    assert client.call("TS.GET", "s") == [1, b"3"]
    assert client.call("TS.QUERYINDEX", "room=hall") == [b"s"]


@pytest.mark.parametrize("number", [0, 200, 5000, 70_000])
async def test_hashes_that_share_a_template(node: Node, primary: Any, client: Any, number: int) -> None:
    snapshot, reader = rdb(templated(number)), RdbReader()
    await sync(node, primary, snapshot)
    assert fields(client, "packed") == fields(client, "array") == HASH
    items = [item for byte in snapshot for item in reader.feed(bytes([byte]))] + [*reader.close()]
    assert [item.key for item in items if type(item) is Key] == [b"packed", b"array"]


@pytest.mark.parametrize("size", [2, 700])
def test_a_payload_with_its_own_template(client: Any, size: int) -> None:
    pairs, rng = {b"f%d" % at: b"%d" % at for at in range(size)}, random.Random(size)
    for names in ((0, listpacks.encode(pairs)), (1, size, *pairs)):
        for code, *values in ((29, listpacks.encode([b"7", *pairs.values()])), (31, *pairs.values())):
            body = encoded(code, *names, *values)
            client.call("RESTORE", "k", 0, payload(body), "REPLACE")
            assert fields(client, "k") == pairs
            for at in rng.choices(range(1, len(body)), k=50):
                assert "Bad data" in client.error("RESTORE", "k", 0, payload(body[:at]), "REPLACE")
                client.raw(
                    "RESTORE", "k", 0, payload(body[:at] + rng.randbytes(1) + body[at + 1 :]), "REPLACE"
                )


@pytest.mark.parametrize(
    ("data", "named"),
    [
        (rdb(encoded(32, b"k", 1, b"v")), "unknown template"),
        (rdb(templated(0), encoded(30, b"k", listpacks.encode([b"0", b"v"]))), "a field without a value"),
        (rdb(templated(0), templated(0)), "defined twice"),
        (rdb(encoded(33, b"k", 1)), "GCRA"),
        (b"VCS\1\1\0\1" + bytes(9), "rdbcompression yes"),
    ],
    ids=range(5),
)
def test_what_cannot_be_skipped_is_named(data: bytes, named: str) -> None:
    with pytest.raises(RdbError, match=named):
        list(RdbReader().feed(data))
