"""One value: DUMP and RESTORE payloads, and the registration of types."""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

from node.base.size_limits import DEFAULT
from node.engine.hashes.object import Hash
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import DumpFooterError, RdbError, RdbUnsupportedError
from node.formats.rdb.primitives import RdbDialect, Reader
from node.formats.rdb.value import (
    dump_payload,
    load_payload,
    read_value,
)

_FIXTURES = Path(__file__).parents[3] / "fixtures" / "rdb"
_VALUES = [
    b"",
    b"hello",
    b"x" * 10_000,
    b"\x00\xff\r\n",
    0,
    -7,
    12345,
    2**31,
    -(2**63),
    2**63 - 1,
    b"007",
    b"3.0",
]


def _recorded(name: str) -> list[tuple[str, dict[str, Any]]]:
    entries = json.loads((_FIXTURES / name).read_text())
    return [(key, entry) for key, entry in entries.items() if entry.get("dump_hex")]


@pytest.mark.parametrize("name", ["redis-7.0.15.json", "valkey.json"])
def test_recorded_payloads_of_strings_load(name: str) -> None:
    loaded = 0
    for key, entry in _recorded(name):
        if entry["type"] != "string":
            continue
        value = load_payload(bytes.fromhex(entry["dump_hex"]))
        assert isinstance(value, bytes | int)
        assert (value if isinstance(value, bytes) else b"%d" % value) == entry["value"].encode("latin-1"), key
        assert isinstance(value, int) == (entry["encoding"] == "int"), key
        loaded += 1
    assert loaded >= 10


@pytest.mark.parametrize("value", _VALUES)
def test_payloads_round_trip(value: bytes | int) -> None:
    for compress in (True, False):
        payload = dump_payload(value, compress=compress)
        assert load_payload(payload) == value
        assert payload[-10:-8] == b"\x0a\x00"


def test_payloads_are_those_of_redis() -> None:
    """Where the encoding leaves no choice, byte for byte."""
    recorded = dict(_recorded("redis-7.0.15.json"))
    for key, value in (
        ("str:int", 12345),
        ("str:neg", -7),
        ("str:embstr", b"hello"),
        ("str:big64", 2**63 - 1),
    ):
        assert dump_payload(value).hex() == recorded[key]["dump_hex"]


def test_redis_server_restores_ours_and_we_load_its(start_redis: Callable[..., Any]) -> None:
    with redis.Redis(port=start_redis().port) as client:
        for number, value in enumerate(_VALUES):
            text = value if isinstance(value, bytes) else b"%d" % value
            client.restore(f"k{number}", 0, dump_payload(value))
            assert client.get(f"k{number}") == text
            client.set("theirs", text)
            assert load_payload(client.dump("theirs")) == value


@pytest.mark.parametrize(("dialect", "version"), [(RdbDialect.REDIS, 12), (RdbDialect.VALKEY, 80)])
def test_hashes_whose_fields_expire_have_a_type_of_each_family(dialect: RdbDialect, version: int) -> None:
    """A payload says the first version that knows it, so that an older server says what is wrong."""
    for count in (3, 1000):
        value = Hash.from_pairs([(b"%d" % number, b"v") for number in range(count)], DEFAULT)
        value.set_expiry(b"1", 1 << 41)
        payload = dump_payload(value, dialect=dialect)
        assert int.from_bytes(payload[-10:-8], "little") == version
        loaded = load_payload(payload)
        assert isinstance(loaded, Hash)
        assert dict(loaded.pairs()) == dict(value.pairs())
        assert [loaded.expiry(field) for field in (b"0", b"1")] == [None, 1 << 41]


def _sealed(body: bytes, version: int = 10) -> bytes:
    sealed = body + version.to_bytes(2, "little")
    return sealed + crc64(sealed).to_bytes(8, "little")


def test_the_footer_is_checked_before_the_body() -> None:
    """RESTORE tells a wrong version or checksum from a bad format."""
    good = dump_payload(b"hello")
    for bad in (
        b"",
        good[:9],
        good[:-1],
        good[:-1] + bytes([good[-1] ^ 1]),
        b"\x01" + good[1:],
        _sealed(b"\x00\x00", 16),
        _sealed(b"\x00\x00", 83),
    ):
        with pytest.raises(DumpFooterError):
            load_payload(bad)
    assert load_payload(_sealed(b"\x00\x00", 15)) == load_payload(_sealed(b"\x00\x00", 1)) == b""
    assert load_payload(good[:-8] + bytes(8)) == b"hello", "Redis 8 writes no checksum between its nodes"
    for version in (16, 83):
        assert load_payload(_sealed(b"\x00\x00", version), relaxed=True) == b""


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\x00",
        b"\x00\x05abcd",
        b"\x00\x01ab",
        b"\x08\x00",
        b"\xfa\x00",
        b"\xff",
        b"\x00\x81" + b"\x7f" * 8,
    ],
)
def test_bad_bodies_are_refused(body: bytes) -> None:
    with pytest.raises(RdbError) as error:
        load_payload(_sealed(body))
    assert not isinstance(error.value, DumpFooterError)


@given(st.binary(max_size=50), st.sampled_from([0, 0, 0, 6, 7, 8, 200]))
def test_any_sealed_body_loads_or_is_refused(body: bytes, type_code: int) -> None:
    with suppress(RdbError):
        assert isinstance(load_payload(_sealed(bytes([type_code]) + body)), bytes | int)


def test_known_types_without_a_reader_say_their_name() -> None:
    with pytest.raises(RdbUnsupportedError) as error:
        read_value(7, Reader(b"\x81" + (0xB5EB2DADD6FFFC01).to_bytes(8, "big")))
    assert error.value.text == "the module type testrdb__ is not supported"
    with pytest.raises(RdbError, match="unknown type 8"):
        read_value(8, Reader(b"\x00"))
