"""JSON text and CBOR, valid and damaged, against Python's own parsers; the files of the peers."""

import json
import math
import random
import struct
from typing import Any

import pytest

from json_model import random_float, random_path, random_value, text_of
from node.engine.files.crc64 import crc64
from transcripts import making_requests, payloads, wrong_answers

IDENTIFIER = bytes.fromhex("078145e25238df912c")  # without the version's byte


def _damaged(rng: random.Random, data: bytes, letters: bytes) -> bytes:
    at = rng.randrange(len(data))
    return (
        data[:at] + bytes(rng.choices(letters, k=rng.randrange(3))) + data[at + rng.choice((0, 1, 2, 99)) :]
    )


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(text)
    return number


def _integer(text: str) -> float:
    return int(text) if -(2**63) <= int(text) < 2**64 and text != "-0" else _finite(text)


def _as_python_reads(data: bytes) -> bytes | None:
    try:
        value = json.loads(data.decode(), parse_float=_finite, parse_int=_integer, parse_constant=_finite)
        return text_of(value).encode()
    except ValueError:
        return None


@pytest.mark.parametrize("seed", range(3))
def test_damaged_text_is_refused_exactly_when_python_refuses_it(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(150):
        whole = json.dumps(random_value(rng, 2), ensure_ascii=rng.random() < 0.5).encode()
        for _ in range(15):
            data = _damaged(rng, whole, b'{}[]",:\\u0019deE.+- \n\x00\x80\xc3\xed\xf4\xfftn')
            is_stored = client.raw("JSON.SET", "d", "$", data) == b"+OK\r\n"
            stored = _as_python_reads(client.call("JSON.GET", "d")) if is_stored else None
            assert (is_stored, stored) == ((wanted := _as_python_reads(data)) is not None, wanted), data


def test_repeated_names_keep_the_first_position_and_the_last_value(client: Any) -> None:
    rng = random.Random(0)
    for count in (2, 5, 40, 300):
        members = [f'"k{rng.randrange(count // 2)}":{text_of(random_value(rng, 1))}' for _ in range(count)]
        data = f"{{{','.join(members)}}}".encode()
        client.call("JSON.SET", "d", "$", data)
        assert _as_python_reads(client.call("JSON.GET", "d")) == _as_python_reads(data)


def _as_redis_writes(number: float) -> str:
    digits, _, exponent = repr(number).partition("e")
    if exponent == "-05":
        return "-" * (number < 0) + "0.0000" + digits.replace(".", "").lstrip("-")
    return f"{digits}e{int(exponent)}" if exponent else digits


def test_floats_come_back_in_their_shortest_form(client: Any) -> None:
    rng = random.Random(0)
    numbers = [random_float(rng) for _ in range(10_000)] + [5e-324, 1.7976931348623157e308, 2.0**62, 1e15]
    numbers += [round(rng.uniform(-1, 1) ** 3, rng.choice((8, 9, 15, 16, 30, 30))) for _ in range(5000)]
    wanted = f"[{','.join(map(_as_redis_writes, numbers))}]".encode()
    for layout in ("{!r}", "{:.25e}"):
        client.call("JSON.SET", "d", "$", f"[{','.join(map(layout.format, numbers))}]")
        assert client.call("JSON.GET", "d").split(b",") == wanted.split(b",")
        assert client.call("JSON.NUMMULTBY", "d", "$[*]", 1).split(b",") == wanted.split(b",")


@pytest.mark.parametrize(("name", "code", "digits"), [("FP16", "e", 5), ("FP32", "f", 9)])
def test_fpha_rounds_arrays_of_numbers(client: Any, name: str, code: str, digits: int) -> None:
    rng = random.Random(0)
    numbers = [rng.uniform(-1, 1) * 10.0 ** rng.randrange(-9, 5) for _ in range(3000)]
    client.call("JSON.SET", "d", "$", text_of([numbers, ["x", 1 / 3], 1 / 3]), "FPHA", name)
    rounded, *others = json.loads(client.call("JSON.GET", "d"))
    assert struct.pack(f"3000{code}", *rounded) == struct.pack(f"3000{code}", *numbers)
    assert all(float(f"{number:.{digits}g}") == number for number in rounded)
    assert others == [["x", 1 / 3], 1 / 3]
    assert "out of range" in client.error("JSON.SET", "d", "$", "[1e39]", "FPHA", name)


def test_the_other_fpha_types(client: Any) -> None:
    for name, wanted in (("bf16", b"[3.14,1e30,7]"), ("fp64", b"[3.14159,1e30,7]")):
        client.call("JSON.SET", "d", "$", "[3.14159,1e30,7]", "FPHA", name)
        assert client.call("JSON.GET", "d") == wanted
    assert client.error("JSON.SET", "d", "$", "[]", "FPHA", "FP8") == "ERR invalid FPHA type"


def test_damaged_paths_get_a_reply(client: Any) -> None:
    rng = random.Random(0)
    client.call("JSON.SET", "d", "$", text_of([random_value(rng) for _ in range(4)]))
    patterns = ("$..[?@ =~ '(?i)[^\\\\]a\\\\-\\\\d]é+.']", "$..[?match(@, '[[:alpha:]]\\\\.|a')]")
    for _ in range(4000):
        whole = rng.choice((random_path(rng, None)[0], rng.choice(patterns))).encode()
        reply = client.raw("JSON.GET", "d", _damaged(rng, whole, b"$@.[]()?*,:'\"\\!=<~&|-1e \r\x00\xff"))
        assert reply[:1] == b"$" or (reply[:1] == b"-" and reply.count(b"\r") == 1)


# Files


def _string(data: bytes) -> bytes:
    return b"\x05\x80" + len(data).to_bytes(4, "big") + data


def _payload(version: int, items: bytes) -> bytes:
    body = IDENTIFIER + bytes([version]) + items + b"\x00\x0a\x00"
    return body + crc64(body).to_bytes(8, "little")


def _head(major: int, number: int) -> bytes:
    if number < 24:
        return bytes([major << 5 | number])
    power = next(power for power in range(4) if number < 256 ** (1 << power))
    return bytes([major << 5 | 24 + power]) + number.to_bytes(1 << power, "big")


def _cbor(rng: random.Random, value: Any) -> bytes:
    if value is None or isinstance(value, bool):
        return bytes([{False: 0xF4, True: 0xF5, None: 0xF6}[value]])
    if isinstance(value, int):
        return _head(0, value) if value >= 0 else _head(1, -1 - value)
    if isinstance(value, float):
        return b"\xf9" + struct.pack(">e", value) if value in (0.5, 1) else b"\xfb" + struct.pack(">d", value)
    if isinstance(value, str):
        whole = _head(3, len(value.encode())) + value.encode()
        return rng.choice((whole, b"\x7f\x60" + whole + b"\xff"))
    major, parts = (4, value) if isinstance(value, list) else (5, [x for pair in value.items() for x in pair])
    body = b"".join(_cbor(rng, part) for part in parts)
    return rng.choice((_head(major, len(value)) + body, bytes([major << 5 | 31]) + body + b"\xff"))


def _restored(client: Any, version: int, items: bytes) -> str | None:
    if client.raw("RESTORE", "d", 0, _payload(version, items), "REPLACE") != b"+OK\r\n":
        return None
    return text_of(json.loads(client.call("JSON.GET", "d").decode()))


@pytest.mark.parametrize("seed", range(2))
def test_cbor_loads_and_damaged_cbor_is_refused_or_valid(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(150):
        value = random_value(rng, 2)
        whole = _cbor(rng, value)
        assert _restored(client, 4, _string(whole)) == text_of(value)
        assert _restored(client, 4, _string(whole[:-1])) is None
        for _ in range(10):
            _restored(client, 4, _string(_damaged(rng, whole, bytes(range(256)) + b"\xd8\x55\x44" * 30)))


@pytest.mark.parametrize(
    ("tag", "code"), [*zip((64, 69, 70, 71, 72, 77, 78, 79, 84, 85, 86), "BHIQbhiqefd", strict=True)]
)
def test_typed_arrays(client: Any, tag: int, code: str) -> None:
    top = 256 ** struct.calcsize(code)
    numbers = [0, top - 1] if code.isupper() else [-top // 2, top // 2 - 1] if tag < 80 else [-1.5, 2.0**-20]
    data = struct.pack(f"<100{code}", *numbers * 50)
    assert _restored(client, 4, _string(_head(6, tag) + _head(2, len(data)) + data)) == text_of(numbers * 50)


def test_bfloat16(client: Any) -> None:
    assert _restored(client, 4, _string(_head(6, 65536) + b"\x44\xc0\x3f\x00\xc0")) == "[1.5,-2.0]"


@pytest.mark.parametrize(
    "data",
    [
        b"\x81" * 10**6,
        b"\x9b" + b"\xff" * 8,
        b"\x7b" + b"\xff" * 8,
        b"\xf9\x7c\x00",
        b"\x61\xff",
        b"\xa1\x01\x01",
    ],
    ids=["deep", "long array", "long string", "infinity", "not UTF-8", "number as name"],
)
def test_cbor_that_is_no_json(client: Any, data: bytes) -> None:
    assert _restored(client, 4, _string(data)) is None


def test_versions(client: Any) -> None:
    assert _restored(client, 2, _string(b"[1]") + b"\x02\x00") == "[1]"
    assert _restored(client, 2, _string(b"[2]") + b"\x02\x01" + _string(b"index") + _string(b"x")) == "[2]"
    assert _restored(client, 3, _string(b"[1")) is None
    assert _restored(client, 5, _string(b"[1]")) is None


@pytest.mark.parametrize("name", ["json", "valkey-json"])
def test_payloads_are_those_of_the_peers(client: Any, name: str) -> None:
    for key, payload in payloads(name).items():
        client.call("RESTORE", key, 0, payload)
    client.call("PEXPIREAT", "json:scalar", 4102444800000)
    assert wrong_answers(name, client.raw) == []
    client.call("FLUSHALL")
    for request in making_requests(name):
        client.call(*request)
    assert all(client.call("DUMP", key)[:-10] == payload[:-10] for key, payload in payloads(name).items())
