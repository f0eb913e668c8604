"""A big value of any type is saved in bounded steps, which add up to its DUMP payload."""

import json
import random

import pytest

from gossip.slots import key_slot
from node.config.table import ENABLE_DEBUG_COMMAND
from node.engine.core.memory import heap_bytes
from node.engine.files.value import ValueWriter
from node.formats.rdb.crc64 import crc64

STEP_BYTES_MAX = 80 << 10
NOISE = random.Random(1).randbytes(140_000)
LONG = [NOISE, b"text " * 30_000, NOISE[:70_000] + b"z" * 70_000, b"y" * 1_100_000]
MANY = [b"element:%020d" % number for number in range(4000)]
ELEMENTS = [*MANY[:2000], *LONG, *(NOISE[at : at + 3000] for at in range(50)), *MANY[2000:]]
DOCUMENT = {
    "numbers": list(range(20_000)),
    "records": [{"id": number, 'a "name"': [None, 1.5, "é\n", {}], "": ""} for number in range(1000)],
    "name\t" * 20_000: ["line\n" * 20_000, {str(number): [] for number in range(500)}],
    "": "plain" * 100,
}


def flat(rows):
    return [each for row in rows for each in row]


VALUES = {
    "hash": [["HSET", "k", *flat(zip(ELEMENTS, ELEMENTS, strict=True))]],
    "expiring hash": [["HSETEX", "k", "EX", 9000, "FIELDS", len(ELEMENTS), *flat(enumerate(ELEMENTS))]],
    "set": [["SADD", "k", *ELEMENTS]],
    "sorted set": [["ZADD", "k", *flat(enumerate(ELEMENTS))]],
    "list": [["RPUSH", "k", *ELEMENTS, *[b"n" * 5000] * 300]],
    "compressed list": [["RPUSH", "k", *ELEMENTS]],
    "array": [["ARSET", "k", 5, *ELEMENTS], ["ARSET", "k", 2**64 - 3, LONG[0], 7]],
    "stream": [
        *(["XADD", "k", "*", "field", each] for each in [*LONG, *MANY]),
        ["XGROUP", "CREATE", "k", LONG[1], 0],
        ["XREADGROUP", "GROUP", LONG[1], "consumer", "STREAMS", "k", ">"],
    ],
    "document": [["JSON.SET", "k", "$", json.dumps(DOCUMENT)]],
    "long document": [["JSON.SET", "k", "$", json.dumps([DOCUMENT] * 3)]],
    "deep document": [["JSON.SET", "k", "$", "[" * 127 + json.dumps("x" * 200_000) + "]" * 127]],
    "series": [
        ["TS.CREATE", "k", "ENCODING", "UNCOMPRESSED", "LABELS", "a", LONG[1], "b", "c"],
        ["TS.MADD", *flat(("k", time, time) for time in range(7000))],
    ],
    "series with a long chunk": [["TS.ADD", "k", 1, 1, "CHUNK_SIZE", 1 << 20, "ENCODING", "UNCOMPRESSED"]],
    "bloom": [["BF.RESERVE", "k", 0.001, 3, "EXPANSION", 200], ["BF.MADD", "k", *MANY]],
    "cuckoo": [["CF.RESERVE", "k", 200_000], ["CF.INSERT", "k", "ITEMS", *MANY]],
    "count-min": [["CMS.INITBYDIM", "k", 100_000, 3], ["CMS.INCRBY", "k", "a", 1]],
    "top-k": [["TOPK.RESERVE", "k", 6000, 10_000, 2, 0.9], ["TOPK.ADD", "k", *LONG, *MANY[:300]]],
    "t-digest": [["TDIGEST.CREATE", "k", "COMPRESSION", 5000], ["TDIGEST.ADD", "k", *range(9000, 0, -1)]],
    "suggestions": [["FT.SUGADD", "k", at, 1, "PAYLOAD", each] for at, each in enumerate(LONG + MANY[:500])],
    "vectors": [["VADD", "k", "VALUES", 2, 1, at, each] for at, each in enumerate(LONG + MANY[:300])],
    "short matrix": [["VADD", "k", "REDUCE", 100, "VALUES", 500, *range(500), "a"]],
    "long matrix": [["VADD", "k", "REDUCE", 300, "VALUES", 1000, *range(1000), "a"]],
}


@pytest.mark.usefixtures("no_collections")
@pytest.mark.parametrize("name", VALUES)
def test_steps_are_bounded_complete_and_can_be_abandoned(client, node, name):
    node.config.store(ENABLE_DEBUG_COMMAND, "yes")
    client.call("CONFIG", "SET", "rdbcompression", "no", "list-compress-depth", int("compressed" in name))
    for request in VALUES[name]:
        client.call(*request)
    client.call("RPUSH", "other", "first", b"o" * 200_000, "last")
    payload = client.call("DUMP", "k")
    value = node.databases[0].read(b"k", key_slot(b"k"), node.clock.now_ms)

    def in_steps(compresses):
        writer = ValueWriter(value, compresses, 0, in_steps=True)
        steps = [writer.step()]
        while writer.goes_on:
            client.call("LPOS", "other", "last")  # uses the buffer that compressed lists share
            steps.append(writer.step())
        assert max(map(len, steps)) <= STEP_BYTES_MAX
        assert len(steps) > len(payload) // STEP_BYTES_MAX
        body = bytes([writer.code]) + b"".join(steps) + payload[-10:-8]
        return body + crc64(body, 0).to_bytes(8, "little")

    assert in_steps(False) == payload
    client.call("RESTORE", "plain", 0, payload)
    client.call("RESTORE", "compressed", 0, in_steps(True))
    digests = []
    for key in ("plain", "compressed"):
        client.call("RENAME", key, "copy")  # a series has its name in its value
        digests += client.call("DEBUG", "DIGEST-VALUE", "copy")
    assert digests[0] == digests[1]

    before = heap_bytes()
    writer = ValueWriter(value, True, 0, in_steps=True)
    for _ in range(3):
        writer.step()
    assert writer.goes_on
    del writer
    assert heap_bytes() == before
