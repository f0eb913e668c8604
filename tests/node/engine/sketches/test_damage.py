"""Damaged payloads and chunks are refused, or give a value that can be used and saved."""

import random
from typing import Any

import pytest

from transcripts import payloads

USES = {
    b"MBbloom--": "BF.MADD k a b c d e f g h|BF.MEXISTS k a x|BF.INFO k|BF.DEBUG k|BF.SCANDUMP k 2",
    b"MBbloomCF": "CF.INSERT k ITEMS a a a a a a a a a b|CF.DEL k a|CF.COUNT k a|CF.COMPACT k|CF.DEBUG k",
    b"CMSk-TYPE": "CMS.INCRBY k a 5|CMS.QUERY k b|CMS.MERGE k 2 k k WEIGHTS 3 -1|CMS.INFO k",
    b"TopK-TYPE": "TOPK.INCRBY k a 1 x 500 y 700|TOPK.ADD k z|TOPK.LIST k WITHCOUNT|TOPK.QUERY k a",
    b"TDIS-TYPE": "TDIGEST.QUANTILE k 0 0.01 0.5 1|TDIGEST.RANK k 0 5 198 199|TDIGEST.BYREVRANK k 3|"
    "TDIGEST.TRIMMED_MEAN k 0.2 1|TDIGEST.MERGE k 1 k COMPRESSION 1|TDIGEST.ADD k 4|TDIGEST.INFO k",
}
EDGES = [
    b"\0",
    b"\x01",
    b"\xff",
    b"\x7f\xff",
    b"\x81" + b"\xff" * 8,
    b"\x80\x7f\xff\xff\xff",
    b"\xf0\x7f",
    bytes(8),
]


def damaged(data: bytes, rng: random.Random, start: int = 0) -> bytes:
    """Mostly near the start, where the parameters are."""
    changed = bytearray(data)
    for _ in range(rng.choice((1, 1, 2, 3))):
        at = start + int(rng.random() ** 2 * (len(changed) - start))
        new = rng.choice(EDGES) if rng.random() < 0.5 else rng.randbytes(1)
        changed[at : at + rng.choice((len(new), len(new), 1))] = new
    return bytes(changed[: rng.randrange(len(changed))] if rng.random() < 0.03 else changed)


def use(client: Any) -> None:
    for line in USES[client.call("TYPE", "k")].split("|"):
        client.raw(*line.split())
    assert client.call("RESTORE", "k", 0, client.call("DUMP", "k"), "REPLACE") == b"OK"
    client.call("DEL", "k")


@pytest.mark.parametrize("key", payloads("bloom"))
def test_damaged_payloads(client: Any, key: bytes) -> None:
    rng, accepted = random.Random(key), 0
    client.call("CONFIG", "SET", "rdbcompression", "no")
    client.call("RESTORE", "original", 0, payloads("bloom")[key])
    bodies = [payloads("bloom")[key][:-10], client.call("DUMP", "original")[:-10]]
    for _ in range(1000):
        payload = damaged(rng.choice(bodies), rng, 10) + b"\x0a\0" + bytes(8)  # no checksum
        if client.raw("RESTORE", "k", 0, payload) == b"+OK\r\n":
            accepted += 1
            use(client)
        assert client.call("DBSIZE") == 1
    assert 10 < accepted < 990


@pytest.mark.parametrize("family", ["BF", "CF"])
def test_damaged_chunks(client: Any, family: str) -> None:
    rng, accepted = random.Random(family), 0
    client.call(f"{family}.INSERT", "original", "CAPACITY", 4, "ITEMS", *range(10))
    _, header = client.call(f"{family}.SCANDUMP", "original", 0)
    for _ in range(1500):
        chunk = damaged(header, rng)
        if family == "CF" and 1 << 16 < int.from_bytes(chunk[8:16], "little") < 1 << 32:
            continue  # a valid number of buckets that would take much memory
        if client.raw(f"{family}.LOADCHUNK", "k", 1, chunk) == b"+OK\r\n":
            accepted += 1
            client.raw(f"{family}.LOADCHUNK", "k", rng.randrange(2, 40), rng.randbytes(rng.randrange(10)))
            use(client)
        assert client.call("DBSIZE") == 1
    assert 10 < accepted < 1400
