"""Files into databases: everything of the file, or a clear refusal."""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from contexts import make_context
from gossip.slots import key_slot
from info_fields import info_fields
from node.base.clock import Clock
from node.base.state import ServerState
from node.config.config import Config
from node.config.table import MAXMEMORY_POLICY
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.hashes.object import Hash
from node.engine.keyspace.use_clock import UseClock
from node.formats.rdb.errors import RdbError
from node.observe.access import AccessRecorder
from node.observe.log import Log
from node.persistence.loading import LoadProgress
from node.persistence.rdb_loader import LoadError, RdbFile, RdbLoader
from node.persistence.snapshot import Snapshots, StreamPosition
from rdb_files import FileWriter, rdb_of

NOW_MS = 1_700_000_000_000
RECORDED = Path(__file__).parents[2] / "fixtures" / "rdb"


def make_databases(count: int = 3) -> list[Database]:
    changes, policy = Changes(), Policy()
    return [Database(index, changes, policy) for index in range(count)]


def put(database: Database, key: bytes, value: Any, expire_at_ms: int | None = None) -> None:
    database.adopt(key, key_slot(key), value, expire_at_ms)


def contents(databases: list[Database]) -> dict[tuple[int, bytes], Any]:
    found = {}
    for database in databases:
        database.check()
        for partition in database.partitions():
            for key, value in partition.items():
                shown = dict(value.pairs()) if isinstance(value, Hash) else value
                found[database.index, key] = (shown, database.expiry(key))
    return found


def load(loader: RdbLoader, data: bytes) -> RdbLoader:
    for _ in loader.feed(data):
        pass
    for _ in loader.close():
        pass
    return loader


@pytest.fixture
def filled() -> list[Database]:
    rng = random.Random(1)
    databases = make_databases()
    for n in range(3000):
        put(databases[n % 2], b"key:%d" % n, b"value-%d" % n)
    for n in range(50):
        put(databases[0], b"{tag}%d" % n, rng.randrange(-(1 << 63), 1 << 63))
        put(databases[2], b"long:%d" % n, rng.randbytes(rng.randrange(300)), NOW_MS + n * 1000)
        put(databases[1], b"%d" % n, Hash.from_pairs([(b"f", b"%d" % n)], databases[0].limits))
    put(databases[0], b"", b"an empty key")
    put(databases[0], b"empty", b"")
    put(databases[0], b"k" * 70, b"v" * 70)
    return databases


@pytest.fixture
def image(filled: list[Database]) -> bytes:
    return rdb_of(Snapshots(make_context(databases=filled), functions=list, usage=lambda: None))


@pytest.mark.parametrize("merge", [False, True])
def test_what_was_saved_is_loaded(filled: list[Database], image: bytes, merge: bool) -> None:
    databases = make_databases()
    loader = load(RdbLoader(databases, now_ms=None, merge=merge), image)
    assert contents(databases) == contents(filled)
    assert loader.keys_loaded == sum(database.count for database in filled)


def test_pieces_of_any_size_will_do(filled: list[Database], image: bytes) -> None:
    rng = random.Random(2)
    databases = make_databases()
    loader = RdbLoader(databases, now_ms=None)
    at = 0
    while at < len(image):
        size = rng.choice((1, 7, 300, 5000))
        for _ in loader.feed(image[at : at + size]):
            pass
        at += size
    assert loader.ended
    assert contents(databases) == contents(filled)


def test_a_primary_skips_expired_keys(image: bytes) -> None:
    databases = make_databases()
    loader = load(RdbLoader(databases, now_ms=NOW_MS + 20_500), image)
    assert len(loader.expired) == 21
    assert databases[2].count == 29
    assert loader.expired[0][0] == 2


def test_a_replica_keeps_them(image: bytes) -> None:
    databases = make_databases()
    loader = load(RdbLoader(databases, now_ms=None), image)
    assert (loader.expired, databases[2].count) == ([], 50)


@pytest.mark.parametrize("value", [b"short", b"long" * 50])
def test_a_key_twice_is_damage(value: bytes) -> None:
    writer = FileWriter()
    head = writer.begin(created_at_s=0, used_memory_bytes=0)
    data = head + writer.keys([(b"key", value, None, None, None)] * 2) + writer.keys([]) + b"x" * 200
    with pytest.raises(RdbError, match="duplicate key"):
        load(RdbLoader(make_databases(), now_ms=None), data)


def test_merging_replaces_keys_and_their_expiry(image: bytes) -> None:
    databases = make_databases()
    put(databases[0], b"key:0", b"old", NOW_MS)
    put(databases[0], b"other", b"stays")
    load(RdbLoader(databases, now_ms=None, merge=True), image)
    found = contents(databases)
    assert found[0, b"key:0"] == (b"value-0", None)
    assert found[0, b"other"] == (b"stays", None)


def test_more_databases_than_there_are_here(image: bytes) -> None:
    with pytest.raises(RdbError, match=r"database 2 is out of range \(this node has 2\)"):
        load(RdbLoader(make_databases(2), now_ms=None), image)


def test_position_of_the_stream_and_functions_are_kept(filled: list[Database]) -> None:
    snapshots = Snapshots(make_context(databases=filled), functions=list, usage=lambda: None)
    snapshots.functions = lambda: [b"#!lua name=a\n", b"#!lua name=b\n"]
    image = rdb_of(snapshots, StreamPosition(3, b"a" * 40, 77))
    loader = load(RdbLoader(make_databases(), now_ms=None), image)
    assert loader.position() == StreamPosition(3, b"a" * 40, 77)
    assert loader.functions == [b"#!lua name=a\n", b"#!lua name=b\n"]
    assert loader.used_memory_bytes > 0


@pytest.mark.parametrize(
    "aux",
    [
        {},
        {b"repl-id": b"a" * 40, b"repl-offset": b"5"},
        {b"repl-id": b"short", b"repl-offset": b"5", b"repl-stream-db": b"0"},
        {b"repl-id": b"a" * 40, b"repl-offset": b"-1", b"repl-stream-db": b"0"},
        {b"repl-id": b"a" * 40, b"repl-offset": b"5", b"repl-stream-db": b"-1"},
    ],
)
def test_a_position_that_is_incomplete_is_none(aux: dict[bytes, bytes]) -> None:
    loader = RdbLoader(make_databases(), now_ms=None)
    loader.aux = aux
    assert loader.position() is None


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "noeviction"])
def test_lru_data_of_keys_is_passed_on(filled: list[Database], policy: str) -> None:
    """Each key has an idle time of its own, and a counter."""
    config, clock, databases = Config(), Clock(), make_databases()
    config.store(MAXMEMORY_POLICY, policy)
    here, there = (AccessRecorder(config, clock, UseClock(random.Random(1))) for _ in range(2))
    keys = list(contents(filled))
    for number, (index, key) in enumerate(keys):
        here.restore(filled[index], key, number * 100, number % 256)
    image = rdb_of(Snapshots(make_context(databases=filled), functions=list, usage=here.usage))
    load(RdbLoader(databases, now_ms=None, accesses=there), image)
    assert contents(databases) == contents(filled)
    for index, key in keys:
        loaded, saved = (each[index].lru_of(key, key_slot(key)) for each in (databases, filled))
        assert there.uses.rank(loaded, clock.now_ms) == here.uses.rank(saved, clock.now_ms)


# Files


@pytest.fixture
def file_of(tmp_path: Path) -> Callable[[bytes], RdbFile]:
    def make(data: bytes) -> RdbFile:
        path = tmp_path / "dump.rdb"
        path.write_bytes(data)
        return RdbFile(str(path), Log())

    return make


async def test_loading_reports_how_far_it_is(image: bytes, file_of: Callable[[bytes], RdbFile]) -> None:
    loading = LoadProgress(ServerState())
    seen: list[dict[str, object]] = []
    loading.on_progress.append(lambda: seen.append(info_fields(loading.info(), loading.status)))
    databases = make_databases()
    await file_of(image).load(RdbLoader(databases, now_ms=None), loading)
    assert not loading.active
    assert seen[-1]["loading_total_bytes"] == seen[-1]["loading_loaded_bytes"] == len(image)
    assert databases[0].count


def test_a_file_cut_anywhere_is_refused_and_left_alone(
    image: bytes, file_of: Callable[[bytes], RdbFile]
) -> None:
    rng = random.Random(3)
    for size in [*range(0, 100, 9), *(rng.randrange(len(image)) for _ in range(20)), len(image) - 1]:
        file = file_of(image[:size])
        with pytest.raises(LoadError, match=r"dump\.rdb.* at byte \d+"):
            file.load_now(RdbLoader(make_databases(), now_ms=None))
        assert Path(file.path).read_bytes() == image[:size]


def test_a_flipped_bit_is_refused(image: bytes, file_of: Callable[[bytes], RdbFile]) -> None:
    rng = random.Random(4)
    for _ in range(40):
        at = rng.randrange(len(image))
        damaged = bytearray(image)
        damaged[at] ^= 1 << rng.randrange(8)
        with pytest.raises(LoadError, match=r"at byte \d+"):
            file_of(bytes(damaged)).load_now(RdbLoader(make_databases(), now_ms=None))


def test_without_the_checksum_a_changed_value_is_not_seen(
    image: bytes, file_of: Callable[[bytes], RdbFile]
) -> None:
    damaged = image.replace(b"value-77", b"value-76")
    with pytest.raises(LoadError, match="checksum"):
        file_of(damaged).load_now(RdbLoader(make_databases(), now_ms=None))
    file_of(damaged).load_now(RdbLoader(make_databases(), now_ms=None, check=False))


@pytest.mark.parametrize("name", ["redis-7.0.15.rdb", "valkey.rdb"])
def test_recorded_files_load(name: str, tmp_path: Path) -> None:
    databases = make_databases(16)
    loader = RdbLoader(databases, now_ms=0)
    RdbFile(str(RECORDED / name), Log()).load_now(loader)
    assert loader.keys_loaded == sum(database.count for database in databases) == 30
    assert len(loader.functions) == 1
    for database in databases:
        database.check()


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        RdbFile(str(tmp_path / "none.rdb"), Log())


def test_a_directory_is_no_file(tmp_path: Path) -> None:
    with pytest.raises(LoadError, match="Is a directory"):
        RdbFile(str(tmp_path), Log()).load_now(RdbLoader(make_databases(), now_ms=None))


def with_records(records: bytes) -> bytes:
    """An RDB file of Valkey 9 without a checksum."""
    return b"VALKEY080" + records + b"\x00\x01l\x01v\xff" + bytes(8)


MODULE_KEY = b"\x07\x01k" + b"\x81" + (0xB5EB2DADD6FFFC01).to_bytes(8, "big") + b"\x02\x07\x00"


def test_values_of_others_refuse_the_file_unless_they_are_to_be_left_out(
    file_of: Callable[[bytes], RdbFile],
) -> None:
    data, kind = with_records(MODULE_KEY), "the module type testrdb__"
    file = file_of(data)
    with pytest.raises(LoadError, match=rf"k' holds a value of {kind}.*rdb-skip-module-values"):
        file.load_now(RdbLoader(make_databases(), now_ms=None))
    databases = make_databases()
    loader = RdbLoader(databases, now_ms=None, skip_modules=True)
    file.load_now(loader)
    assert contents(databases) == {(0, b"l"): (b"v", None)}
    assert loader.left_out == {f"values of {kind}": 1}
    path = Path(file.path)
    path.rename(path.with_name("other"))
    path.write_bytes(b"the next save")
    assert path.with_name("dump.rdb.original-1").read_bytes() == data


@pytest.mark.parametrize("value", [b"short", b"long" * 50])
def test_keys_of_slots_that_were_being_imported_are_not_all_there(value: bytes) -> None:
    slot = key_slot(b"moved")
    record = b"\xf3\x01j\x01" + 2 * (0x4000 | slot).to_bytes(2, "big")
    writer = FileWriter(compress=False)
    keys = writer.keys([(b"moved", value, None, None, None), (b"own", value, None, None, None)])
    databases = make_databases()
    loader = load(RdbLoader(databases, now_ms=None), with_records(record + keys))
    assert contents(databases) == {(0, b"own"): (value, None), (0, b"l"): (b"v", None)}
    assert loader.left_out == {"an unfinished slot import (the slot's owner still has the data)": 1}
