"""Strings as numbers, and parts of strings."""

import random
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
import redis

NOT_AN_INTEGER = "ERR value is not an integer or out of range"
NOT_A_FLOAT = "ERR value is not a valid float"


@pytest.mark.parametrize("text", ["0", "-1", str(2**63 - 1), str(-(2**63)), str(10**18)])
def test_canonical_decimals_in_64_bits_are_integers(client: Any, text: str) -> None:
    client.call("SET", "k", text)
    assert client.call("OBJECT", "ENCODING", "k") == b"int"
    assert client.call("GET", "k") == text.encode()
    assert client.call("STRLEN", "k") == len(text)
    assert client.call("INCRBY", "k", 0) == int(text)


@pytest.mark.parametrize(
    "text",
    [
        "", "-", "+1", " 1", "1 ", "1\n", "01", "-0", "-01", "00", "1_0", "1.0", "1e3", "0x1", "--1",
        "9223372036854775808", "-9223372036854775809", "18446744073709551616", "1" * 5000, "-" + "1" * 5000,
        "\u0663", b"-\xb2", b"\xb2",
    ],
)  # fmt: skip
def test_nothing_else_is_an_integer(client: Any, text: str | bytes) -> None:
    client.call("SET", "k", text)
    assert client.call("OBJECT", "ENCODING", "k") != b"int"
    assert client.error("INCR", "k") == client.error("INCRBY", "new", text) == NOT_AN_INTEGER


def test_what_was_computed_is_a_number_all_the_same(client: Any) -> None:
    client.call("SET", "k", 12)
    client.call("APPEND", "k", 3)
    assert client.call("OBJECT", "ENCODING", "k") != b"int"
    assert client.call("INCR", "k") == 124


def test_sums_stay_in_64_bits(client: Any) -> None:
    for value, change in ((2**63 - 1, "INCR"), (-(2**63), "DECR")):
        client.call("SET", "k", value)
        assert client.error(change, "k") == "ERR increment or decrement would overflow"
        assert client.call("GET", "k") == b"%d" % value
    assert client.error("DECRBY", "k", -(2**63)) == "ERR decrement would overflow"


@pytest.mark.parametrize(
    ("value", "increment", "total"),
    [
        ("10.50", "0.1", b"10.6"),
        ("5.0e3", "2.0e2", b"5200"),
        (None, "-1.5", b"-1.5"),
        ("10", "-10.0", b"0"),
        ("0.1", "0.2", b"0.3"),
        ("-0", "-0.0", b"0"),
        ("1e-18", "0", b"0"),
        ("1", "1e-17", b"1.00000000000000001"),
        (str(2**63 - 1), "1", b"9223372036854775808"),
        ("0x10", ".5", b"16.5"),
        ("1.", "+1", b"2"),
    ],
)
def test_float_sums_are_those_of_long_doubles(
    client: Any, value: str | None, increment: str, total: bytes
) -> None:
    if value is not None:
        client.call("SET", "k", value)
    assert client.call("INCRBYFLOAT", "k", increment) == client.call("GET", "k") == total


@pytest.mark.parametrize(
    "text", ["", " 1", "1 ", "nan", "1e", "0x", ".", "abc", "1e5000", "1e-5000", "0" * 5120, "1_0", "1\0"]
)
def test_what_strtold_refuses_is_no_float(client: Any, text: str) -> None:
    for value, increment in ((text, "1"), ("1", text), ("inf", text)):
        client.call("SET", "k", value)
        assert client.error("INCRBYFLOAT", "k", increment) == NOT_A_FLOAT


@pytest.mark.parametrize(("value", "increment"), [("inf", "1"), ("1", "-INF"), ("1e4932", "1e4932")])
def test_infinite_sums_are_refused(client: Any, value: str, increment: str) -> None:
    client.call("SET", "k", value)
    assert client.error("INCRBYFLOAT", "k", increment) == "ERR increment would produce NaN or Infinity"


def _number(rng: random.Random) -> bytes:
    """A text that is a number, in one of the ways that strtold knows, or close to one."""
    sign = rng.choice(["", "", "-", "+"])
    if rng.random() < 0.1:
        return (sign + "".join(rng.choices("0123456789", k=rng.randrange(4200, 5125)))).encode()
    whole = str(rng.randrange(10 ** rng.randrange(1, 24)))
    part = str(rng.randrange(10 ** rng.randrange(1, 24))).rjust(rng.randrange(24), "0")
    text = rng.choice(
        [
            whole,
            f"{rng.randrange(10000)}.{rng.randrange(100)}",
            f"{whole}.{part}",
            f".{part}",
            f"{rng.random()}e{rng.randrange(-20, 20)}",
            f"{rng.random()}E{rng.randrange(-5100, 5100)}",
            f"0x{rng.randrange(2**70):x}.{rng.randrange(2**30):x}p{rng.randrange(-80, 20)}",
            f"0x1p{rng.randrange(-16600, 16400)}",
            rng.choice(
                ["inf", "nan", "Infinity", "1e", "0x", "0x.p1", "1 ", "1d5", "1e99999999999", "0e99999"]
            ),
        ]
    )
    return (sign + text).encode()


Request = tuple[bytes | str | int, ...]


def _ours(client: Any, requests: list[Request]) -> list[Any]:
    answers = []
    for request in requests:
        try:
            answers.append(client.call(*request))
        except hiredis.ReplyError as refused:
            answers.append(str(refused))
    return answers


def _theirs(port: int, requests: list[Request]) -> list[Any]:
    with redis.Redis(port=port) as client:
        client.response_callbacks.clear()
        pipe = client.pipeline(transaction=False)
        for request in requests:
            pipe.execute_command(*request)
        replies = pipe.execute(raise_on_error=False)
    return [
        f"ERR {reply}".replace("ERR ERR", "ERR") if isinstance(reply, Exception) else reply
        for reply in replies
    ]


@pytest.mark.costly
def test_sums_match_redis_server(client: Any, start_redis: Callable[..., Any]) -> None:
    """Over many random pairs, sums and refusals are the same bytes."""
    rng = random.Random(20)
    requests: list[Request] = []
    for _ in range(1500):
        requests += [("SET", "k", _number(rng)), ("INCRBYFLOAT", "k", _number(rng)), ("GET", "k")]
    assert _ours(client, requests) == _theirs(start_redis().port, requests)


def test_parts_match_redis_server(client: Any, start_redis: Callable[..., Any]) -> None:
    rng = random.Random(21)
    requests: list[Request] = []
    for _ in range(2000):
        start, end = rng.randrange(-15, 15), rng.randrange(-15, 15)
        requests += [
            ("SET", "k", rng.choice(["hello world"[: rng.randrange(12)], "12345"])),
            ("GETRANGE", "k", start, end),
            ("SETRANGE", "k", abs(start), "XY"[: rng.randrange(3)]),
            ("GET", "k"),
        ]
    assert _ours(client, requests) == _theirs(start_redis().port, requests)
