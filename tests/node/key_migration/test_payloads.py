"""Payloads made and read in slices are those made and read at once, in steps that are small."""

import json
from collections.abc import Generator
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from made_streams import Maker
from node.base.size_limits import DEFAULT
from node.engine.hashes.object import Hash
from node.engine.keyspace.partition import Table
from node.engine.lists.object import List
from node.engine.sets.object import Set
from node.engine.streams.object import Stream
from node.engine.zsets.object import Zset
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import DumpFooterError, RdbError
from node.formats.rdb.primitives import RdbDialect
from node.formats.rdb.value import dump_payload, load_payload
from node.key_migration import payloads
from node.key_migration.payloads import dump_slices, load_slices, portable_slices
from rdb_files import FileWriter

_STEP_ELEMENTS = 256
_FIXTURES = Path(__file__).parents[2] / "fixtures" / "rdb"


def _run[T](steps: Generator[None, None, T]) -> tuple[T, int]:
    """The result, and after how many steps."""
    count = 0
    while True:
        try:
            next(steps)
        except StopIteration as done:
            return done.value, count
        count += 1


def _names(count: int) -> list[bytes]:
    return [b"name:%d" % number for number in range(count)]


def _expiring_hash(count: int) -> Hash:
    value = Hash.from_pairs([(name, b"v" + name) for name in _names(count)], DEFAULT)
    for number, name in enumerate(_names(count)):
        if number % 3:
            value.set_expiry(name, 2_000_000_000_000 + number)
    return value


def _stream(count: int) -> Stream:
    maker = Maker()
    for number in range(1, count + 1):
        maker.run(b"XADD", number, b"field", number, b"text", b"x" * 50)
    maker.run(b"XGROUP|CREATE", b"group", 0)
    maker.read(b"group", b"consumer", count // 2)
    return maker.stream


@cache
def _values(count: int = 20_000) -> dict[str, Any]:
    """One of each kind; the large ones have so many elements, or a part of that."""
    names = _names(count)
    return {
        "integer": 42,
        "string": b"x" * 100_000,
        "small hash": Hash.from_pairs([(b"f", b"v")], DEFAULT),
        "hash": Hash.from_pairs([(name, b"v" + name) for name in names], DEFAULT),
        "hash with deadlines": _expiring_hash(count // 6),
        "integers": Set.from_members([b"%d" % number for number in range(100)], DEFAULT),
        "set": Set.from_members(names, DEFAULT),
        "sorted set": Zset.from_entries(
            [(number / 7, name) for number, name in enumerate(names[: count // 2])], DEFAULT
        ),
        "list": List.from_items([name * (1 + number % 9) for number, name in enumerate(names)], DEFAULT),
        "list of long elements": List.from_items([b"y" * 20_000] * 40, DEFAULT),
        "stream": _stream(count // 4),
    }


_LARGE = ("hash", "hash with deadlines", "set", "sorted set", "list", "stream")
_ALL = ("integer", "string", "small hash", "integers", "list of long elements", *_LARGE)


@pytest.mark.parametrize("name", _ALL)
def test_the_bytes_are_those_of_dump(name: str) -> None:
    pieces, _ = _run(dump_slices(_values()[name]))
    assert b"".join(pieces) == dump_payload(_values()[name], compress=False)


@pytest.mark.parametrize("name", _LARGE)
def test_a_file_has_them_in_bounded_pieces(name: str) -> None:
    """So whoever writes one never holds the whole value a second time."""
    value, writer = _values()[name], FileWriter(compress=False)
    pieces = [*writer.table(Table({b"before": b"x", b"large": value, b"behind": b"y"})), writer.end()]
    assert max(map(len, pieces)) < 200_000
    assert dump_payload(value, compress=False)[1:-10] in b"".join(pieces)


@pytest.mark.parametrize("dialect", RdbDialect)
@pytest.mark.parametrize("count", [_STEP_ELEMENTS - 1, _STEP_ELEMENTS, 500])
def test_a_small_hash_with_more_fields_than_a_step(count: int, dialect: RdbDialect) -> None:
    value = Hash.from_pairs([(name, b"v") for name in _names(count)], DEFAULT)
    value.set_expiry(b"name:1", 2_000_000_000_000)
    steps = dump_slices(value, dialect)
    assert sum(1 for _ in islice(steps, 100)) < 100, "it does not end"
    payload = b"".join(_run(dump_slices(value, dialect))[0])
    assert payload == dump_payload(value, compress=False, dialect=dialect)


@pytest.mark.parametrize("dialect", RdbDialect)
def test_hashes_with_expiries_for_either_family(dialect: RdbDialect) -> None:
    value = _values()["hash with deadlines"]
    payload = b"".join(_run(dump_slices(value, dialect))[0])
    assert payload == dump_payload(value, compress=False, dialect=dialect)
    loaded, steps = _run(load_slices(payload))
    assert steps >= len(value) / _STEP_ELEMENTS
    if dialect is RdbDialect.APART:
        assert loaded.next_expiry() is None
        assert dict(loaded.pairs()) == dict(value.pairs())
    else:
        assert _described(loaded) == _described(value)


def test_a_payload_becomes_one_that_every_server_reads() -> None:
    """With the oldest version, and a type that this has; one that is so already stays as it is."""
    recorded = {}
    for version in (10, 14, 80):
        body = b"\x00\x05hello" + version.to_bytes(2, "little")
        recorded[body + crc64(body).to_bytes(8, "little")] = b"hello"
    small = bytes.fromhex("1410100000000300816102816202816302ff0e0076b1316b65a464cf")  # a set of Redis 8.8
    recorded[small] = load_payload(small)
    recorded[dump_payload(_values()["hash with deadlines"])] = _values()["hash with deadlines"]
    for payload, value in recorded.items():
        portable = _run(portable_slices(payload, value))[0]
        assert int.from_bytes(portable[-10:-8], "little") == 10
        assert portable[0] < 20
        assert (portable is payload) == (payload[-10:-8] == b"\x0a\x00")
        loaded = load_payload(portable)
        if isinstance(value, Hash):
            assert dict(loaded.pairs()) == dict(value.pairs())  # type: ignore[attr-defined]
        else:
            assert _described(loaded) == _described(value)


@pytest.mark.parametrize("name", _ALL)
def test_what_was_dumped_is_loaded(name: str) -> None:
    payload = dump_payload(_values()[name], compress=False)
    value, _ = _run(load_slices(payload))
    assert type(value) is type(_values()[name])
    assert _described(value) == _described(_values()[name])


def _described(value: Any) -> tuple[object, ...]:
    """Content and encoding."""
    if isinstance(value, bytes | int):
        return (value,)
    value.check()
    if isinstance(value, Hash):
        return value.encoding(), {f: (text, value.expiry(f)) for f, text in value.pairs()}
    if isinstance(value, Set):
        return value.encoding(), set(value)
    if isinstance(value, Stream):
        return (dump_payload(value),)
    return value.encoding(), list(value)


@pytest.mark.parametrize("name", ["redis-7.0.15.json", "valkey.json"])
def test_recorded_payloads_load_as_they_do_at_once(name: str) -> None:
    loaded = 0
    for key, entry in json.loads((_FIXTURES / name).read_text()).items():
        if not entry.get("dump_hex"):
            continue
        payload = bytes.fromhex(entry["dump_hex"])
        value, _ = _run(load_slices(payload))
        assert _described(value) == _described(load_payload(payload)), key
        loaded += 1
    assert loaded > 10


@pytest.mark.parametrize("name", ["hash", "hash with deadlines", "set", "sorted set"])
def test_a_step_is_some_hundred_elements(name: str) -> None:
    """So that work can be left off within a millisecond or two."""
    value: Any = _values()[name]
    pieces, dumped = _run(dump_slices(value))
    _, loaded = _run(load_slices(b"".join(pieces)))
    assert min(dumped, loaded) >= len(value) / _STEP_ELEMENTS


def test_a_payload_comes_in_pieces_that_can_be_sent_one_by_one() -> None:
    pieces, _ = _run(dump_slices(Hash.from_pairs([(n, n * 10) for n in _names(20_000)], DEFAULT)))
    assert len(pieces) > 5
    assert max(map(len, pieces)) < 2 * payloads.PIECE_BYTES


@pytest.mark.parametrize("name", _LARGE)
def test_a_damaged_payload_is_an_error_and_no_exception_else(name: str) -> None:
    payload = dump_payload(_values(2_000)[name], compress=False)
    with pytest.raises(DumpFooterError):
        _run(load_slices(payload[:-1]))
    with pytest.raises(DumpFooterError):
        _run(load_slices(payload[:-2] + b"\0\0"))
    for cut in (1, 5, len(payload) // 2):
        body = bytearray(payload[:-10])
        del body[len(body) - cut :]
        with pytest.raises(RdbError):
            _run(load_slices(_sealed(bytes(body))))
    for at in range(1, len(payload) - 10, len(payload) // 50):
        body = bytearray(payload[:-10])
        body[at] ^= 0xFF
        with suppress(RdbError):
            value: Any = _run(load_slices(_sealed(bytes(body))))[0]
            value.check()


def _sealed(body: bytes) -> bytes:
    """A body with a footer that is right."""
    data = body + (10).to_bytes(2, "little")
    return data + crc64(data).to_bytes(8, "little")


def test_an_element_twice_is_refused() -> None:
    value = Set.from_members(_names(600), DEFAULT)
    body = dump_payload(value, compress=False)[:-10].replace(b"name:599", b"name:598")
    with pytest.raises(RdbError, match="a duplicate member"):
        _run(load_slices(_sealed(body)))


def test_a_table_that_grows_meanwhile_is_noticed() -> None:
    """Whoever lets the value change has to begin again, and must not send half of each."""
    big = Hash.from_pairs([(name, name) for name in _names(50_000)], DEFAULT)
    steps = dump_slices(big)
    next(steps)
    for number in range(100_000):
        big.set_many([(b"new:%d" % number, b"")], DEFAULT)
    with pytest.raises(RuntimeError):
        _run(steps)
