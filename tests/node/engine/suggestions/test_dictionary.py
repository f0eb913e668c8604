"""Dictionaries of suggestions: replies beside a model, copies, files and limits."""

import math
import random
import struct
from typing import Any

import pytest

from node.base.steps import at_once
from node.engine.files.value import ValueWriter
from node.formats.rdb.primitives import Reader
from node.formats.rdb.value import REDIS, read_steps

IDENTIFIER = bytes.fromhex("0781b6b89eb72a5ed0")  # without the low byte of the version
KETTLE = bytes.fromhex("0201 05076b6574746c6500 040000000000000040 0506737465656c00")
NO_CHECKSUM = b"\x0a\0" + bytes(8)
EVERYTHING = ("", "MAX", 10**6, "WITHSCORES", "WITHPAYLOADS")


def payload_of(version: int, items: bytes) -> bytes:
    return IDENTIFIER + bytes([version]) + items + b"\0" + NO_CHECKSUM


def edits(prefix: str, text: str) -> int:
    """The least edit distance between the prefix and any start of the text."""
    row = list(range(len(text) + 1))
    for number, typed in enumerate(prefix, 1):
        above, row = row, [number]
        for at, letter in enumerate(text):
            row.append(min(above[at] + (typed != letter), above[at + 1] + 1, row[at] + 1))
    return min(row)


def best(scores: dict[str, int], prefix: str, edits_max: int) -> list[bytes]:
    ranked = []
    for text, score in scores.items():
        if (distance := edits(prefix.lower(), text.lower())) <= edits_max:
            weighted = score / math.sqrt(1 + abs(len(text) - len(prefix))) / 8**distance
            (rounded,) = struct.unpack("f", struct.pack("f", weighted))
            ranked.append((-rounded, text.lower().encode(), text != text.lower(), text.encode()))
    return [text for *_, text in sorted(ranked)]


def test_suggestions_equal_those_of_a_model(client: Any, replica: Any) -> None:
    rng, scores = random.Random(0), {}

    def word(longest: int) -> str:
        return "".join(rng.choices("abcAéÉȺ語𐐀", k=rng.randint(1, longest)))

    for _ in range(2500):
        text, score = word(5), rng.randrange(-3, 20)
        if rng.random() < 0.2:
            assert client.call("FT.SUGDEL", "k", text) == (scores.pop(text, None) is not None)
            continue
        increment = ["INCR"] * rng.randrange(2)
        scores[text] = score + (scores.get(text, 0) if increment else 0)
        assert client.call("FT.SUGADD", "k", text, score, *increment) == len(scores)
    for _ in range(40):
        prefix, fuzzy, most = word(4), ["FUZZY"] * rng.randrange(2), rng.choice((1, 7, 10_000))
        expected = best(scores, prefix, len(fuzzy))[:most]
        assert client.call("FT.SUGGET", "k", prefix, *fuzzy, "MAX", most) == expected, (prefix, fuzzy)
    assert client.call("FT.SUGGET", "k", "") == best(scores, "", 0)[:5]
    assert replica.call("DUMP", "k") == client.call("DUMP", "k")


def test_a_payload_stays_until_another_is_given(client: Any) -> None:
    client.call("FT.SUGADD", "k", "a", 1, "PAYLOAD", b"x\0" * 40_000)
    client.call("FT.SUGADD", "k", "a", 2, "INCR")
    assert client.call("FT.SUGGET", "k", "A", *EVERYTHING[3:]) == [b"a", b"3", b"x\0" * 40_000]
    client.call("FT.SUGADD", "k", "a", 1, "PAYLOAD", "")
    assert client.call("FT.SUGGET", "k", "a", "WITHPAYLOADS") == [b"a", None]


def test_events_and_the_last_suggestion(client: Any, new_client: Any) -> None:
    other = new_client()
    client.call("CONFIG", "SET", "notify-keyspace-events", "Kdg")
    other.call("SUBSCRIBE", "__keyspace@0__:k")
    for line in ("FT.SUGADD k a 1", "FT.SUGDEL k A", "FT.SUGDEL k a", "FT.SUGDEL k a"):
        client.call(*line.split())
    assert other.transport.sent.split()[6::7] == [b"ft.sugadd", b"ft.sugdel", b"del"]
    assert [client.call("EXISTS", "k"), client.call("FT.SUGLEN", "k")] == [0, 0]
    assert client.call("FT.SUGGET", "k", "a") == []


def test_copies_are_equal_and_independent(client: Any) -> None:
    for number in range(1000):
        client.call("FT.SUGADD", "k", f"Word {number}", number / 7, "PAYLOAD", "p" * (number % 30))
    dumped = client.call("DUMP", "k")
    client.call("COPY", "k", "copied")
    client.call("RESTORE", "restored", 0, dumped)
    assert client.call("DUMP", "copied") == dumped
    assert client.call("FT.SUGGET", "restored", *EVERYTHING) == client.call("FT.SUGGET", "k", *EVERYTHING)
    client.call("FT.SUGDEL", "copied", "Word 5")
    assert client.call("DUMP", "k") == dumped
    assert 50_000 < client.call("MEMORY", "USAGE", "k", "SAMPLES", 0) < 90_000

    writer = ValueWriter(at_once(read_steps(dumped[0], Reader(dumped[1:-10]), REDIS)), True, 0, in_steps=True)
    pieces = [writer.step()]
    while writer.goes_on:
        pieces.append(writer.step())
    assert (len(pieces), b"".join(pieces)) == (5, dumped[1:-10])


@pytest.mark.parametrize(("version", "items"), [(1, KETTLE), (2, KETTLE + b"\x02\x07")])
def test_payloads_of_redis(client: Any, version: int, items: bytes) -> None:
    client.call("RESTORE", "k", 0, payload_of(version, items))
    assert client.call("TYPE", "k") == b"trietype0"
    assert client.call("FT.SUGGET", "k", "kettle", *EVERYTHING[3:]) == [b"kettle", b"2", b"steel"]
    assert client.call("DUMP", "k")[:-10] == payload_of(1, KETTLE)[:-10]


def test_a_damaged_payload_is_refused_or_usable(client: Any) -> None:
    rng, accepted = random.Random(0), 0
    assert "Bad data" in client.error("RESTORE", "k", 0, payload_of(1, b"\x02\x00"))
    for _ in range(1500):
        items = bytearray(b"\x02\x03" + KETTLE[2:] * 3)
        for _ in range(rng.randint(1, 3)):
            items[rng.randrange(len(items))] = rng.choice(b"\0\x01\x7f\x81\xc3\xe8\xf0\xffK")
        if client.raw("RESTORE", "k", 0, payload_of(1, items), "REPLACE") == b"+OK\r\n":
            accepted += 1
            client.call("FT.SUGGET", "k", b"ke\xc3", "FUZZY", "WITHPAYLOADS")
            client.call("RESTORE", "k", 0, client.call("DUMP", "k"), "REPLACE")
    assert 10 < accepted < 1400


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.SUGADD k a x", "invalid score"),
        ("FT.SUGADD k a nan", "invalid score"),
        ("FT.SUGADD k a -inf INCR", "not a number"),
        ("FT.SUGADD k a 1 PAYLOAD", "syntax error"),
        ("FT.SUGADD new  1", "cannot be empty"),
        ("FT.SUGADD new a\0 1", "no zero byte"),
        (f"FT.SUGADD new {'a' * 1025} 1", "at most 1024 bytes"),
        (f"FT.SUGGET k {'a' * 1025}", "at most 1024 bytes"),
        ("FT.SUGGET k a MAX 0", "must be positive"),
        ("FT.SUGGET k a TRIM", "syntax error"),
        *[(f"FT.SUG{rest}", "WRONGTYPE") for rest in ("ADD s a 1", "GET s a", "DEL s a", "LEN s")],
    ],
    ids=lambda text: ascii(text[:30]),
)
def test_a_refused_request_changes_nothing(client: Any, line: str, error: str) -> None:
    client.call("SET", "s", "v")
    client.call("FT.SUGADD", "k", "a", "inf")
    client.call("FT.SUGADD", "k", "Ⱥ" * 512, 1)  # grows the most in lower case
    before = client.call("DUMP", "k")
    assert error in client.error(*line.split(" "))
    assert (client.call("DUMP", "k"), client.call("DBSIZE")) == (before, 2)
