"""Replies, payloads and chunks equal those that Redis with its module gave."""

from typing import Any

import pytest

from transcripts import making_requests, payloads, replay, wrong_answers

_OWN_FIELDS = {b"Size", b"Memory usage"}
_OWN_OF_DIGESTS = {
    b"Merged nodes",
    b"Unmerged nodes",
    b"Merged weight",
    b"Unmerged weight",
    b"Total compressions",
}


def steady(request: list[bytes], reply: Any) -> object:
    """Chunks are compared whole. A read does not merge the centroids of a t-digest here."""
    if not request[0].endswith(b".INFO"):
        return reply
    fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
    return [(name, name in _OWN_FIELDS | _OWN_OF_DIGESTS or value) for name, value in fields.items()]


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_transcript(client: Any, protocol: int) -> None:
    assert replay("bloom", client.raw, protocol, deliberate={"COPY b b2": b":1"}, steady=steady) == []


def test_payloads_of_redis_give_its_answers(client: Any) -> None:
    for key, payload in payloads("bloom").items():
        client.call("RESTORE", key, 0, payload)
    assert wrong_answers("bloom", client.raw) == []


def test_the_same_commands_give_the_same_values(client: Any) -> None:
    for request in making_requests("bloom"):
        client.call(*request)
    assert wrong_answers("bloom", client.raw) == []
    for key, payload in payloads("bloom").items():
        client.call("RESTORE", "theirs", 0, payload, "REPLACE")
        if key not in (b"topk", b"td"):  # the order of a heap, and when centroids are merged, are our own
            assert client.call("DUMP", key) == client.call("DUMP", "theirs"), key


def test_payloads_are_written_as_redis_writes_them(client: Any) -> None:
    """Where no string is compressed, since compressors may differ."""
    for key in (b"bf:fixed", b"bf:grown", b"cf", b"td"):
        client.call("RESTORE", key, 0, payload := payloads("bloom")[key])
        client.call("CONFIG", "SET", "rdbcompression", "no")
        assert client.call("DUMP", key)[:-10] == payload[:-10], key
