"""EngineHandler RDB files: written, read in pieces, damaged."""

import random
import time
import tracemalloc
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.engine.hashes.object import Hash
from node.engine.keyspace.partition import Table
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError, RdbTruncatedError, RdbUnsupportedError
from node.formats.rdb.file import (
    Aux,
    End,
    ForeignKey,
    Function,
    Item,
    Key,
    RdbReader,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
    Strings,
    is_rdb,
)
from node.formats.rdb.foreign import ModuleAux
from rdb_files import FileWriter

_KEYS = [
    Key(b"plain", b"value"),
    Key(b"", b""),
    Key(b"int", 7),
    Key(b"12345", 2**63 - 1),
    Key(b"ttl", b"later", 4102444800000),
    Key(b"past", -(2**31), -5, idle_s=100_000),
    Key(b"hot", b"x" * 64, 1, None, 255),
    Key(bytes(range(256)), bytes(range(256)) * 300),
    Key(b"k" * 63, b"v" * 63),
    Key(b"k" * 64, b"%d" % 2**63),
]


def _written(keys: list[Key] = _KEYS, **options: Any) -> bytes:
    writer = FileWriter(**options)
    pieces = [
        writer.begin(created_at_s=1_800_000_000, used_memory_bytes=1234, replication=(0, b"f" * 40, 99)),
        writer.function(b"#!lua name=mylib\n"),
        writer.select(0, key_count=len(keys), expire_count=3),
    ]
    pieces += [writer.key(*key[:5]) for key in keys]
    pieces += [writer.select(9, key_count=1, expire_count=0), writer.key(b"nine", 9), writer.end()]
    return b"".join(pieces)


def _read(pieces: Iterable[bytes]) -> list[Item]:
    reader = RdbReader()
    items: list[Item] = []
    for piece in pieces:
        items.extend(reader.feed(piece))
    items.extend(reader.close())
    assert reader.rest == b""
    return items


def _sealed(body: bytes) -> bytes:
    return body + crc64(body).to_bytes(8, "little")


def test_everything_written_is_read() -> None:
    items = _read([_written()])
    assert items == [
        Aux(b"redis-ver", b"8.8.0"),
        Aux(b"redis-bits", b"64"),
        Aux(b"ctime", b"1800000000"),
        Aux(b"used-mem", b"1234"),
        Aux(b"repl-stream-db", b"0"),
        Aux(b"repl-id", b"f" * 40),
        Aux(b"repl-offset", b"99"),
        Aux(b"aof-base", b"0"),
        Function(b"#!lua name=mylib\n"),
        SelectDb(0),
        ResizeDb(len(_KEYS), 3),
        *_KEYS,
        SelectDb(9),
        ResizeDb(1, 0),
        Key(b"nine", 9, db=9),
        End(checked=True),
    ]
    assert [type(item.value) for item in items if isinstance(item, Key)] == [
        *(type(key.value) for key in _KEYS),
        int,
    ]


def test_pieces_may_be_cut_anywhere() -> None:
    whole = _written()
    expected = _read([whole])
    rng = random.Random(5)
    for size in (1, 2, 3, 7, 100, 4096):
        assert _read(whole[at : at + size] for at in range(0, len(whole), size)) == expected
    for _ in range(200):
        cut = rng.randrange(len(whole))
        assert _read([whole[:cut], whole[cut:]]) == expected


def test_an_iterator_left_early_is_continued_by_the_next() -> None:
    whole = _written()
    reader = RdbReader()
    items = [next(reader.feed(whole[:150])) for _ in range(1)]
    items.extend(reader.feed(whole[150:]))
    assert items == _read([whole])


def test_items_come_as_soon_as_they_are_complete() -> None:
    """A key is there with its last byte, however many pieces it came in."""
    writer = FileWriter(compress=False)
    head = writer.begin(created_at_s=0, used_memory_bytes=0)
    reader = RdbReader()
    assert len(list(reader.feed(head))) == 5
    key = Key(b"big", b"x" * 300_000)
    record = writer.key(*key[:5])
    for at in range(0, len(record) - 1, 1000):
        assert list(reader.feed(record[at : min(at + 1000, len(record) - 1)])) == []
    assert list(reader.feed(record[-1:])) == [key]


@pytest.mark.usefixtures("no_collections")
def test_a_value_of_many_parts_is_not_parsed_anew_with_every_piece() -> None:
    """Else the time to read it grows with the square of its size."""
    parts = 200_000
    record = b"REDIS0010\x01\x01k" + b"\x80" + parts.to_bytes(4, "big") + b"\x03abc" * parts
    whole = _sealed(record + b"\xff")
    times_s = []
    for piece_bytes in (len(whole), 100):
        reader, start_s = RdbReader(), time.thread_time()
        items = [
            item
            for at in range(0, len(whole), piece_bytes)
            for item in reader.feed(whole[at : at + piece_bytes])
        ]
        items += reader.close()
        times_s.append(time.thread_time() - start_s)
        assert isinstance(items[0], Key)
        assert len(items[0].value) == parts  # type: ignore[arg-type]
        assert items[1:] == [End(checked=True)]
    assert times_s[1] < 20 * times_s[0] + 0.5


def test_what_follows_the_file_is_handed_back() -> None:
    """An AOF may begin with an RDB file."""
    reader = RdbReader()
    items = list(reader.feed(_written() + b"*1\r\n$4\r\nPING\r\n"))
    assert items[-1] == End(checked=True)
    assert reader.ended
    assert reader.rest == b"*1\r\n$4\r\nPING\r\n"
    assert list(reader.close()) == []


def test_a_large_value_is_let_go_with_the_end_of_the_file() -> None:
    """Who reads a file may keep its reader."""
    whole = _written([Key(b"large", b"xy" * 2_000_000)], compress=False)
    reader = RdbReader()
    tracemalloc.start()
    try:
        for at in range(0, len(whole), 1 << 20):
            assert all(item is not None for item in reader.feed(whole[at : at + (1 << 20)]))
        assert reader.ended
        assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()


def test_no_checksum_is_no_error() -> None:
    whole = _written(checksum=False)
    assert whole.endswith(bytes(8))
    assert _read([whole])[-1] == End(checked=False)


def test_old_and_new_records_are_understood() -> None:
    body = b"REDIS0012" + b"\xfd" + (1000).to_bytes(4, "little") + b"\x00\x01k\x01v"
    body += b"\xf4\x45\x39\x02\x01"
    body += (
        b"\xf7" + b"\x81" + bytes(8) + b"\x02\x01" + b"\x01\x07\x02\x08\x03abcd\x04abcdefgh\x05\x03xyz\x00"
    )
    items = _read([_sealed(body + b"\xff")])
    aux = ModuleAux(b"AAAAAAAAA", 0, body[body.index(b"\x01\x07") :])
    assert items == [Key(b"k", b"v", 1_000_000), SlotInfo(1337, 2, 1), aux, End(checked=True)]
    assert _read([b"REDIS0003\x00\x01k\x01v\xff"]) == [Key(b"k", b"v"), End(checked=False)]


@pytest.mark.parametrize(
    ("whole", "offset", "text"),
    [
        (b"RODIS0010", 0, "not an RDB file"),
        (b"\x00\x01k\x01v" + bytes(200), 0, "not an RDB file"),
        (b"REDIS00x0", 5, "RDB version 00x0 is not known"),
        (b"REDIS0016", 5, "RDB version 0016 is not known .rdb-version-check relaxed tries to load it anyway"),
        (b"REDIS0000", 5, "RDB version 0000 is not known"),
        (b"REDIS0080", 5, "RDB version 0080 is not known"),
        (b"VALKEY011", 6, "RDB version 011 is not known"),
        (b"VALKEY079", 6, "RDB version 079 is not known"),
        (b"VALKEY083", 6, "RDB version 083 is not known"),
        (b"REDIS0012\xf3\x01k", 9, "unknown type or opcode 243"),
        (b"REDIS0014\xc8\x01k\x01v", 9, "unknown type or opcode 200"),
        (b"VALKEY080\xf3\x01j\x01\x02\x01", 15, "slot range 2 to 1"),
        (b"REDIS0010\xc8\x01k\x01v", 9, "unknown type or opcode 200"),
        (b"REDIS0010\xfc" + bytes(8) + b"\xff", 18, "opcode 255 between a key's expiry and the key"),
        (b"REDIS0010\xf6\x00", 9, "pre-release"),
        (b"REDIS0010\xfe\x81" + bytes([255] * 8), 19, "database number 18446744073709551615"),
        (b"REDIS0010\xf7\x00\x01", 12, "'when' field"),
        (b"REDIS0010\xf7\x00\x02\x00\x06", 14, "unknown opcode 6"),
        (b"REDIS0010\x00\x01k\x01v\xff12345678", 15, "the checksum does not match"),
    ],
)
def test_nonsense_is_refused_with_its_position(whole: bytes, offset: int, text: str) -> None:
    for pieces in ([whole], [whole[at : at + 1] for at in range(len(whole))]):
        with pytest.raises(RdbError, match=text) as error:
            _read(pieces)
        assert error.value.offset == offset


def test_types_that_have_no_reader_are_named() -> None:
    with pytest.raises(
        RdbUnsupportedError, match=r"type 23 \(path hash\) is not supported at byte 12, in .*k'"
    ):
        _read([b"VALKEY081\x17\x01k\x01"])


def test_an_error_names_the_key_and_its_type() -> None:
    twice = b"REDIS0010\x04\x01h\x02\x01f\x01v\x01f\x01w"
    with pytest.raises(RdbError) as error:
        _read([twice])
    assert str(error.value) == f"a duplicate field at byte {len(twice)}, in the value of the key b'h' (hash)"


@pytest.mark.parametrize(
    "value", [b"\x00\x01k\x80\x00\xff\xff\xffabc", b"\x04\x01k\x80\x00\xff\xff\xff\x01f\x01v"]
)
def test_a_value_that_does_not_end_is_named(value: bytes) -> None:
    with pytest.raises(
        RdbTruncatedError, match=r"the data ends \d+ bytes early .*the key b'k' \((string|hash)\)"
    ):
        _read([b"REDIS0010", value])


def test_what_is_longer_than_the_file_is_not_waited_for() -> None:
    """A file of gigabytes would have to be held in memory until its end shows what is wrong."""
    reader = RdbReader()
    reader.expect(10_000)
    with pytest.raises(RdbTruncatedError, match="the key b'k'"):
        list(reader.feed(b"REDIS0010\x00\x01k\x80\x00\x00\x40\x00" + b"x" * 100))
    reader = RdbReader()
    whole = _written()
    reader.expect(len(whole))
    assert [item for at in range(0, len(whole), 50) for item in reader.feed(whole[at : at + 50])][-1] == End(
        checked=True
    )


def test_a_relaxed_check_reads_newer_versions() -> None:
    for head in (b"REDIS0016", b"VALKEY099"):
        reader = RdbReader(relaxed=True)
        assert list(reader.feed(_sealed(head + b"\x00\x01k\x01v\xff"))) == [
            Key(b"k", b"v"),
            End(checked=True),
        ]
    reader = RdbReader(relaxed=True)
    with pytest.raises(RdbError, match="RDB version 0080 is not known at byte 5"):
        list(reader.feed(b"REDIS0080"))


# What redis-server writes of a value: "testrdb__", encoding 1, an integer, a double and a string.
_MODULE_VALUE = (
    b"\x81" + (0xB5EB2DADD6FFFC01).to_bytes(8, "big") + b"\x02\x07\x04" + bytes(8) + b"\x05\x03xyz\x00"
)


def test_a_value_of_a_module_is_named_and_skipped() -> None:
    whole = b"REDIS0011\xfc" + bytes(8) + b"\x07\x01k" + _MODULE_VALUE + b"\x00\x01l\x01v\xff" + bytes(8)
    for pieces in ([whole], [whole[at : at + 1] for at in range(len(whole))]):
        assert _read(pieces) == [
            ForeignKey(b"k", "the module type testrdb__"),
            Key(b"l", b"v"),
            End(checked=False),
        ]
    with pytest.raises(RdbError, match="module type testrdb__, written by a pre-release"):
        _read([b"REDIS0008\x06\x01k" + _MODULE_VALUE])


def test_files_of_valkey_9_have_a_header_and_hashes_of_their_own() -> None:
    """A field's expiry time follows its value; -1 is none, and one in the past still counts."""
    body = b"VALKEY080\xfa\x0avalkey-ver\x059.0.0\x16\x01h\x03"
    for name, expire_at_ms in ((b"a", -1), (b"b", 1 << 41), (b"c", 0)):
        body += b"\x01" + name + b"\x01v" + expire_at_ms.to_bytes(8, "little", signed=True)
    body += b"\xf3\x28" + b"j" * 40 + b"\x02\x01\x02\x45\x39\x45\x39\x01\x01l\x01\x01v\xff"
    for pieces in ([_sealed(body)], [_sealed(body)[at : at + 1] for at in range(len(body) + 8)]):
        aux, hashed, importing, other, end = _read(pieces)
        assert aux == Aux(b"valkey-ver", b"9.0.0")
        assert isinstance(hashed, Key)
        assert isinstance(hashed.value, Hash)
        assert dict(hashed.value.pairs()) == {b"a": b"v", b"b": b"v", b"c": b"v"}
        assert [hashed.value.expiry(field) for field in (b"a", b"b", b"c")] == [None, 1 << 41, 1]
        assert importing == SlotImport(frozenset((1, 2, 1337)))
        assert isinstance(other, Key)
        assert end == End(checked=True)


def test_what_a_file_begins_with() -> None:
    assert [is_rdb(head) for head in (b"REDIS0011", b"VALKEY080", b"VALKEY")] == [True] * 3
    assert [is_rdb(head) for head in (b"", b"R", b"VALKE")] == [None] * 3
    assert [is_rdb(head) for head in (b"*1\r\n", b"REDISH"[:4] + b"X", b"VALKX")] == [False] * 3


def test_collections_without_elements_are_skipped() -> None:
    """As Redis passes over such keys, which bugs of old versions left in files."""
    items = _read([b"REDIS0009\x01\x01k\x00\x00\x01l\x01v\xff" + bytes(8)])
    assert [(item.key, item.value) for item in items if isinstance(item, Key)] == [(b"l", b"v")]


@given(st.integers(0, 700))
def test_a_file_that_ends_early_is_an_error(size: int) -> None:
    whole = _written([key for key in _KEYS if len(key.key) < 100])
    with pytest.raises(RdbTruncatedError):
        _read([whole[: min(size, len(whole) - 1)]])


@settings(max_examples=300)
@given(st.data())
def test_damaged_files_load_or_are_refused(data: st.DataObject) -> None:
    """Bits flipped, bytes inserted or taken out: RdbError, unless the file says that it has no checksum."""
    whole = bytearray(
        _written([key for key in _KEYS if len(key.key) < 100], checksum=data.draw(st.booleans()))
    )
    for _ in range(data.draw(st.integers(1, 3))):
        at = data.draw(st.integers(0, len(whole) - 1))
        match data.draw(st.integers(0, 2)):
            case 0:
                whole[at] ^= 1 << data.draw(st.integers(0, 7))
            case 1:
                whole[at:at] = data.draw(st.binary(max_size=10))
            case _:
                del whole[at : at + data.draw(st.integers(1, 10))]
        if not whole:
            break
    size = data.draw(st.integers(1, 200))
    reader = RdbReader()
    total = 0
    with suppress(RdbError):
        for at in range(0, len(whole), size):
            for item in reader.feed(whole[at : at + size]):
                if isinstance(item, Key):
                    total += len(item.key) + len(item.value if isinstance(item.value, bytes) else b"")
            if reader.ended:
                break
        list(reader.close())
    assert total <= 100 * len(whole)


def test_a_table_comes_in_bounded_pieces() -> None:
    writer = FileWriter(compress=False)
    sizes = [len(piece) for piece in writer.table(Table({b"%d" % n: b"x" * 30_000 for n in range(10)}))]
    assert max(sizes) < 100_000
    assert len(sizes) == 4


def test_batches_hold_what_single_keys_do() -> None:
    writer = FileWriter()
    image = writer.begin(created_at_s=0, used_memory_bytes=0)
    for n in range(300):
        value: object = b"%d" % n if n % 3 else b"text-%d" % n
        image += writer.key(b"key:%d" % n, value, None if n % 50 else 77)
    image += writer.end()
    single = [item for item in RdbReader().feed(image) if type(item) is Key]
    reader = RdbReader(batches=True)
    batched: list[tuple[bytes, object]] = []
    count = 0
    for item in [*reader.feed(image), *reader.close()]:
        if type(item) is Strings:
            batched += zip(item.keys, item.values, strict=True)
            count += 1
        elif type(item) is Key:
            batched.append((item.key, item.value))
    assert sorted(batched) == sorted((item.key, item.value) for item in single)
    assert 5 <= count <= 20


def test_an_iterator_left_in_the_midst_of_a_batch_is_continued() -> None:
    writer = FileWriter()
    image = writer.begin(created_at_s=0, used_memory_bytes=0)
    image += writer.keys((b"key:%d" % n, b"v", None, None, None) for n in range(100)) + writer.end()
    reader = RdbReader()
    seen = []
    for item in reader.feed(image):
        if type(item) is Key:
            seen.append(item.key)
            if len(seen) == 40:
                break
    seen += [item.key for item in reader.close() if type(item) is Key]
    assert seen == [b"key:%d" % n for n in range(100)]
