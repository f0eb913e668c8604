"""Time series beside what Redis answered and saved, and payloads that are damaged."""

import random
from typing import Any

import pytest

from node.formats.rdb.crc64 import crc64
from node.formats.rdb.value import dump_payload, load_payload
from transcripts import making_requests, payloads, replay, wrong_answers

FOOTER_BYTES = 10


def sealed(body: bytes) -> bytes:
    body += b"\x0a\x00"
    return body + crc64(body).to_bytes(8, "little")


def _without_sizes(_request: list[bytes], info: Any) -> dict[bytes, Any]:
    fields = dict(info) if isinstance(info, dict) else dict(zip(info[::2], info[1::2], strict=True))
    return fields | {b"memoryUsage": 0, b"Chunks": repr(fields.get(b"Chunks")).partition("819.2")[0]}


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_transcript_replays(client: Any, protocol: int) -> None:
    assert replay("timeseries", client.raw, protocol, steady=_without_sizes) == []


def test_the_requests_of_the_file_give_its_answers_and_its_bytes(client: Any) -> None:
    for request in making_requests("timeseries"):
        client.call(*request)
    assert wrong_answers("timeseries", client.raw) == []
    for key, payload in payloads("timeseries").items():
        client.call("COPY", key, "unlinked", "REPLACE")
        ours = client.call("DUMP", "unlinked")
        client.call("RESTORE", "unlinked", 0, payload, "REPLACE")
        assert client.call("DUMP", "unlinked") == ours, key


def test_a_series_is_saved_as_redis_saves_it() -> None:
    """But for the way in which strings are compressed."""
    payload = payloads("timeseries")[b"ts:wild"]
    ours = dump_payload(load_payload(payload))
    head = payload.index(b"\x05\x41\x00")  # of the first chunk's stream
    assert ours[:head] == payload[:head]


def test_version_8_is_read(client: Any) -> None:
    client.call("TS.CREATE", "a")
    client.call("TS.CREATE", "b")
    client.call("TS.CREATERULE", "a", "b", "AGGREGATION", "sum", 10)
    client.call("TS.MADD", "a", 21, 1, "a", 22, 2)
    body, rule = client.call("DUMP", "a")[:-FOOTER_BYTES], b"\x02\x0a\x02\x00\x02\x03\x02\x14"
    assert body[9] == 9
    assert rule + b"\x02\x01" in body
    client.call(
        "RESTORE", "a", 0, sealed(body[:9] + b"\x08" + body[10:].replace(rule + b"\x02\x01", rule)), "REPLACE"
    )
    assert client.call("TS.GET", "b", "LATEST") == [20, b"3"]
    assert client.error("RESTORE", "c", 0, sealed(body[:9] + b"\x07" + body[10:]))


@pytest.mark.parametrize("key", ["ts:wild", "ts:plain", "ts:twa"])
def test_a_damaged_payload_is_refused_or_is_a_sound_series(client: Any, key: str) -> None:
    client.call("CONFIG", "SET", "rdbcompression", "no")
    for request in making_requests("timeseries"):
        client.call(*request)
    rng, whole, taken = random.Random(key), client.call("DUMP", key), 0
    for _ in range(700):
        body = bytearray(whole[:-FOOTER_BYTES])
        for _ in range(rng.choice((1, 1, 3))):
            at = rng.randrange(10, len(body))
            huge = b"\x81" + rng.choice((b"\x7f", b"\xff", b"\x00")) + b"\xff" * 7
            body[at : at + 1] = rng.choice((b"", b"\x00", huge, rng.randbytes(1), rng.randbytes(1)))
        before = client.call("DUMP", key)
        if client.raw("RESTORE", key, 0, sealed(bytes(body)), "REPLACE") != b"+OK\r\n":
            assert client.call("DUMP", key) == before
            continue
        taken += 1
        times = [time for time, _ in client.call("TS.RANGE", key, "-", "+")]
        assert times == sorted(set(times))
        assert client.call("TS.INFO", key, "DEBUG")[1] == len(times)
        client.raw("TS.MADD", key, 155, 1, key, 55, 1, key, 2**62, 2)
        client.call("TS.GET", "ts:twa", "LATEST")
        client.call("TS.DEL", key, 100, 2**40)
        client.call("RESTORE", key, 0, client.call("DUMP", key), "REPLACE")
    assert taken > 20


@pytest.mark.parametrize(
    ("size_kb", "count", "chunks"),
    [(1024, 2, 1), (1024, 65_536, 1), (1024, 65_537, 2), (1024, 600_000, 10), (64, 262_000, 4)],
)
def test_a_large_compressed_chunk_is_loaded_in_parts(
    client: Any, size_kb: int, count: int, chunks: int
) -> None:
    def length(number: int) -> bytes:
        return b"\x80" + number.to_bytes(4, "big")

    size = size_kb << 10
    client.call("TS.CREATE", "k", "CHUNK_SIZE", size)
    head = client.call("DUMP", "k").rpartition(b"\x02" + length(size))[0]
    fields = b"".join(b"\x02" + length(number) for number in (size, count, 2 * count + 4, *[0] * 7))
    stream = b"\x05".ljust(size, b"\0")  # the step becomes 1, and then nothing changes
    client.call("RESTORE", "k", 0, sealed(head + fields + b"\x05" + length(size) + stream + b"\0"), "REPLACE")
    info = _without_sizes([], client.call("TS.INFO", "k"))
    assert (info[b"chunkCount"], info[b"chunkSize"], info[b"lastTimestamp"]) == (chunks, size, count - 1)
    client.call("TS.ADD", "k", count, 5)
    assert client.call("TS.RANGE", "k", "-", "+", "AGGREGATION", "count", 10**6) == [[0, b"%d" % (count + 1)]]
    assert client.call("TS.RANGE", "k", count - 1, "+") == [[count - 1, b"0"], [count, b"5"]]
