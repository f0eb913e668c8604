"""Saving and loading records, and that `node.formats.rdb` makes the same of what it reads in their place."""

import random
import resource
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from contexts import make_context
from encoded_keys import command_steps
from gossip.slots import key_slot
from node.base.size_limits import DEFAULT
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.core.doubles import text as double_text
from node.engine.hashes.object import Hash
from node.engine.keyspace.partition import Table
from node.engine.keyspace.use_clock import FREQUENCIES, NOTHING, TIMES, UseClock
from node.engine.lists.object import List
from node.engine.sets.object import Set
from node.engine.zsets.object import Zset
from node.formats.rdb.errors import RdbError
from node.formats.rdb.primitives import RdbDialect
from node.formats.rdb.value import dump_payload
from node.modules.strings import as_bytes
from node.persistence.rdb_loader import RdbLoader
from node.persistence.snapshot import Snapshots
from node.resp.request import RequestParser
from rdb_files import FileWriter, rdb_of

RECORDED = Path(__file__).parents[3] / "fixtures" / "rdb"
NOW_MS = 1_700_000_000_000


def _new_text(rng: random.Random) -> bytes:
    size = rng.choice([0, 1, 2, 10, 11, 12, 20, 21, 63, 64, 65, 300])
    match rng.randrange(4):
        case 0:
            return rng.randbytes(size)
        case 1:
            return bytes([rng.randrange(256)]) * size
        case 2:
            return b"%d" % rng.randint(-(10 ** min(size, 21)), 10 ** min(size, 21))
        case _:
            return b"word:%d" % rng.randrange(100_000)


@cache
def texts() -> list[bytes]:
    """Of all lengths and kinds."""
    rng = random.Random(0)
    return [_new_text(rng) for _ in range(20_000)]


def text(rng: random.Random) -> bytes:
    return rng.choice(texts())


def score(rng: random.Random) -> float:
    return float(rng.choice([0, -0.0, -5.5, 1e300, 1e-9, 2**60, rng.random(), rng.randint(-999, 999)]))


def collection(rng: random.Random) -> Any:
    """Small and big ones, within every limit of their encodings and beyond."""
    count = rng.choice([1, 2, 10, 120, 129, 600, 1500])
    kind = rng.randrange(5)
    if kind == 0:
        fields, values = rng.choices(texts(), k=count), rng.choices(texts(), k=count)
        return Hash.from_pairs(list(zip(fields, values, strict=True)), DEFAULT)
    if kind == 1:
        return Zset.from_entries([(score(rng), text(rng)) for _ in range(count)], DEFAULT)
    if kind == 2:
        return Set.from_members([b"%d" % rng.randint(-(2**40), 2**40) for _ in range(count)], DEFAULT)
    if kind == 3:
        return Set.from_members(rng.choices(texts(), k=count), DEFAULT)
    items = rng.choices(texts(), k=count)
    if rng.random() < 0.3:
        items[rng.randrange(count)] = rng.randbytes(rng.choice([8190, 8191, 8192, 20_000]))
    value = List.from_items(items, DEFAULT)
    if count > 500:
        value.push_right([b"right"] * rng.randrange(300), DEFAULT)
    return value


def expiring_hash(rng: random.Random) -> Hash:
    """Small and big ones, some or all of whose fields have expiry times."""
    count = rng.choice([1, 2, 10, 120, 600])
    value = Hash.from_pairs(
        [(rng.choice(texts())[:64] + b"%d" % n, text(rng)) for n in range(count)], DEFAULT
    )
    for field in rng.sample(list(value), rng.choice([1, count // 2, count])):
        value.set_expiry(field, rng.choice([1, NOW_MS, NOW_MS + rng.randrange(1 << 40)]))
    return value


def sample(seed: int, count: int) -> dict[bytes, Any]:
    """Strings, integers and collections under all kinds of keys."""
    rng = random.Random(seed)
    long = rng.randbytes(17_000)
    found: dict[bytes, Any] = {}
    for number in range(count):
        key = text(rng) if number % 3 else b"key:%d" % number
        limit = 1 << rng.choice([7, 8, 15, 16, 31, 32, 63])
        value = rng.choice([text(rng), rng.randrange(-limit, limit), b"plain", long[number % 20 :]])
        found[key] = value if number % 20 else collection(rng)
    for number in range(count // 100):
        found[b"fields that expire %d" % number] = expiring_hash(rng)
    return found


@pytest.mark.parametrize("compress", [True, False])
def test_a_table_is_written_as_its_keys_one_by_one(compress: bool) -> None:
    """With their expiry times, and with what is known of their use."""
    for seed in range(2):
        table = Table(sample(seed, 2000))
        rng = random.Random(seed)
        expiries = {key: rng.choice([1, NOW_MS, -5, 1 << 60]) for key in table if rng.random() < 0.3}
        for key, expire_at_ms in expiries.items():
            table.set_expiry(key, expire_at_ms)
        uses = UseClock(rng)
        for observed in (NOTHING, TIMES, FREQUENCIES):
            uses.observe(observed, NOW_MS)
            expected = {}
            one, other = FileWriter(compress=compress), FileWriter(compress=compress)
            for key, value in table.items():
                idle_s, freq = len(key) * 100, len(key) % 256
                table.set_lru(key, uses.made(NOW_MS, idle_s, freq))
                usage = idle_s if observed == TIMES else None, freq if observed == FREQUENCIES else None
                expected[key] = other.key(key, value, expiries.get(key), *usage)
            pieces = list(one.table(table, (uses, NOW_MS)))
            in_scan_order = sorted(table.buckets(), key=lambda each: f"{hash(min(each)) & 7:03b}"[::-1])
            keys = [key for bucket in in_scan_order for key in bucket]
            selection = other.select(0, key_count=len(table), expire_count=0)
            assert b"".join(pieces) == selection + b"".join(map(expected.get, keys))
            assert max(map(len, pieces)) < 64 * 1024 + 400_000
            assert len(pieces) > 10


def _hash_commands(key: bytes, fields: list[Any]) -> Iterator[list[bytes]]:
    for some in (fields[at : at + 64] for at in range(0, len(fields), 64)):
        yield [b"HMSET", key, *chain(*(field[:2] for field in some))]
        for expire_at_ms in sorted({at_ms for _, _, at_ms in some if at_ms}):
            names = [name for name, _, at_ms in some if at_ms == expire_at_ms]
            yield [b"HPEXPIREAT", key, b"%d" % expire_at_ms, b"FIELDS", b"%d" % len(names), *names]


def _commands_of(key: bytes, value: Any, *, is_small: bool) -> list[list[bytes]]:
    if isinstance(value, bytes | int):
        return [[b"SET", key, as_bytes(value)]]
    if isinstance(value, List) and is_small:
        return [[b"RPUSH", key, *value]]
    if isinstance(value, Zset):
        name, items = b"ZADD", [(double_text(score), member) for score, member in value.entries()]
    elif isinstance(value, List | Set):
        name, items = b"RPUSH" if isinstance(value, List) else b"SADD", [(each,) for each in value]
    else:
        return list(_hash_commands(key, list(value.fields())))
    return [[name, key, *chain(*items[at : at + 64])] for at in range(0, len(items), 64)]


def test_a_table_makes_the_commands_of_its_keys() -> None:
    values = sample(5, 3000)
    table = Table(values)
    expiries = {key: NOW_MS + len(key) for key in list(values)[::3]}
    for key, expire_at_ms in expiries.items():
        table.set_expiry(key, expire_at_ms)
    database = Database(0, Changes(), Policy())
    database.slots[0], database.count = table, len(table)
    expected = []
    for key, value in table.items():
        requests = _commands_of(key, value, is_small=not table.value_bytes(key, 1))
        if key in expiries:
            requests.append([b"PEXPIREAT", key, b"%d" % expiries[key]])
        expected += requests
    written = RequestParser().feed(b"".join(command_steps([database])))
    assert written[0] == [b"SELECT", b"0"]
    assert sorted(written[1:], key=lambda args: args[1]) == sorted(expected, key=lambda args: args[1])


def databases_of(values: dict[bytes, Any], count: int = 2) -> list[Database]:
    databases = [Database(index, Changes(), Policy()) for index in range(count)]
    for number, (key, value) in enumerate(values.items()):
        databases[number % 2].adopt(key, key_slot(key), value, None if number % 7 else NOW_MS + number)
    return databases


def image_of(values: dict[bytes, Any], dialect: RdbDialect = RdbDialect.REDIS) -> bytes:
    snapshots = Snapshots(
        make_context(databases=databases_of(values)),
        functions=list,
        usage=lambda: None,
    )
    return rdb_of(snapshots, compress=True, dialect=dialect)


def contents(databases: list[Database]) -> dict[tuple[int, bytes], Any]:
    found = {}
    for database in databases:
        database.check()
        for partition in database.partitions():
            for key, value in partition.items():
                shown = value
                if not isinstance(value, bytes | int):
                    value.check()
                    shown = value.encoding(), dump_payload(value)
                found[database.index, key] = (type(value), shown, database.expiry(key))
    return found


def loaded(
    image: bytes, *, compiled: bool, piece_bytes: int = 1 << 20, count: int = 2
) -> dict[tuple[int, bytes], Any]:
    databases = databases_of({}, count)
    loader = RdbLoader(databases, now_ms=None)
    if not compiled:
        loader._reader._store_keys = None
    for at in range(0, len(image), piece_bytes):
        for _ in loader.feed(image[at : at + piece_bytes]):
            pass
    for _ in loader.close():
        pass
    found = contents(databases)
    assert loader.keys_loaded == len(found)
    return found


@pytest.mark.costly
@pytest.mark.parametrize("dialect", [RdbDialect.REDIS, RdbDialect.VALKEY])
def test_both_loaders_make_the_same_of_a_file(dialect: RdbDialect) -> None:
    values = sample(3, 4000)
    image = image_of(values, dialect)
    expected = loaded(image, compiled=False)
    assert len(expected) == len(values)
    for piece_bytes in (1 << 20, 60_000, 997):
        assert loaded(image, compiled=True, piece_bytes=piece_bytes) == expected


@pytest.mark.parametrize("name", ["redis-7.0.15.rdb", "valkey.rdb"])
def test_recorded_files_load_alike(name: str) -> None:
    image = (RECORDED / name).read_bytes()
    expected = loaded(image, compiled=False, count=16)
    assert loaded(image, compiled=True, piece_bytes=4096, count=16) == expected


# Damage


def outcome(image: bytes, *, compiled: bool) -> object:
    try:
        return loaded(image, compiled=compiled)
    except RdbError as wrong:
        text = str(wrong)
        # Keys are stored in batches, and such an error comes with the batch.
        return text.rpartition(" at byte")[0] if text.startswith(("database ", "duplicate key in")) else text


@contextmanager
def little_memory(more_bytes: int = 64 << 20) -> Iterator[None]:
    """The process may take so much more than it has."""
    pages = int(Path("/proc/self/statm").read_text().split()[0])
    before = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + more_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_AS, before)


def small_image(rng: random.Random) -> bytes:
    """One key of each kind and encoding, without a checksum."""
    small_expiring, big_expiring = (
        Hash.from_pairs([(b"f%d" % n, b"v" * size) for n in range(4)], DEFAULT) for size in (5, 70)
    )
    for value in (small_expiring, big_expiring):
        value.set_expiry(b"f1", NOW_MS)
        value.set_expiry(b"f3", NOW_MS + (1 << 33))
    values = [
        rng.randbytes(30),
        b"ab" * 40,
        rng.randrange(1 << 40),
        Hash.from_pairs([(text(rng)[:64], text(rng)[:64]) for _ in range(5)], DEFAULT),
        Hash.from_pairs([(b"f%d" % n, b"long" * 20) for n in range(3)], DEFAULT),
        small_expiring,
        big_expiring,
        Zset.from_entries([(score(rng), text(rng)[:64]) for _ in range(5)], DEFAULT),
        Zset.from_entries([(score(rng), bytes([n]) * 70) for n in range(5)], DEFAULT),
        Set.from_members([b"1", b"70000"], DEFAULT),
        Set.from_members([b"word", b"\xff\xfe\xfd", text(rng)[:64]], DEFAULT),
        Set.from_members([b"%d word" % n for n in range(130)], DEFAULT),
        List.from_items([text(rng) for _ in range(5)], DEFAULT),
        List.from_items([b"%d" % n * 10 for n in range(900)], DEFAULT),
    ]
    return image_of({b"key:%d" % number: value for number, value in enumerate(values)})[:-8] + bytes(8)


@pytest.mark.parametrize("seed", range(3))
def test_damage_is_found_alike(seed: int) -> None:
    """Flipped bytes, cut files, and lengths that are not true; a longer run has other seeds (make soak)."""
    fuzz(seed, 120)


@pytest.mark.slow
def test_damage_is_found_alike_for_long() -> None:
    for seed in range(100, 400):
        fuzz(seed, 250)


def fuzz(seed: int, tries: int) -> None:
    rng = random.Random(seed)
    image = small_image(rng)
    start = image.index(b"aof-base") + 10
    reported = set()
    for _ in range(tries):
        damaged = bytearray(image)
        at = rng.randrange(start, len(image) - 9)
        match rng.randrange(4):
            case 0:
                del damaged[at:]
            case 1:
                damaged[at : at + 1] = rng.choice(
                    [b"\x80\xff\xff\xff\xff", b"\x81" + b"\x7f" * 8, b"\x7f\xff"]
                )
            case _:
                damaged[at] = rng.randrange(256)
        with little_memory():
            results = [outcome(bytes(damaged), compiled=compiled) for compiled in (True, False)]
        assert results[0] == results[1]
        reported.add(type(results[0]))
    assert reported == {dict, str}


@pytest.mark.parametrize("type_code", [0, 1, 2, 4, 5, 10, 11, 14, 16, 17, 18, 20, 24, 25])
@pytest.mark.parametrize(
    "length", [b"\x80\xff\xff\xff\xff", b"\x81\0\0\0\xff\xff\xff\xff\xff", b"\xc3\x0a\x80\xff\xff\xff\xff"]
)
def test_a_length_is_not_believed(type_code: int, length: bytes) -> None:
    """Neither memory nor time follows what a file only announces."""
    image = b"REDIS0010" + bytes([type_code]) + b"\1k" + length + b"\x05\x05" * 2000
    with little_memory():
        start_s = time.thread_time()
        results = [outcome(image, compiled=compiled) for compiled in (True, False)]
        assert time.thread_time() - start_s < 1
    assert isinstance(results[0], str)
    assert results[0] == results[1]


def test_keys_are_stored_in_steps() -> None:
    """However many come at once, others have their turn in between."""
    image = image_of({b"{tag}%d" % n: b"v" for n in range(10_000)})
    loader = RdbLoader(databases_of({}), now_ms=None)
    assert sum(1 for _ in loader.feed(image)) >= 2
