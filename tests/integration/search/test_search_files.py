"""Definitions of search survive snapshots, the AOF and a full sync."""

import random
import re

import pytest

from node.formats.rdb.file import Aux, RdbReader, RdbWriter
from node.formats.rdb.foreign import CATALOG, GRAPH, ModuleAux
from search_data import COUNT, check, define, fill
from transcripts import RECORDINGS, making_requests
from waiting import wait_until

OPTIONS = ("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")


@pytest.fixture
def start(ready_node, tmp_path):
    """Starts a node in the test's directory, after ending the one before."""
    nodes = []

    def again(*options):
        for node in nodes[-1:]:
            node.process.terminate()
            node.exit_status()
        nodes.append(ready_node("--dir", str(tmp_path), *OPTIONS, *options))
        call = nodes[-1].connect().call
        wait_until(lambda: call("PING") == b"PONG", "the files are loaded")
        return nodes[-1], call

    return again


def records(data: bytes, kind: type) -> list:
    reader = RdbReader()
    return [item for item in (*reader.feed(data), *reader.close()) if type(item) is kind]


def saved(call, directory) -> bytes:
    assert call("SAVE") == b"OK"
    return (directory / "dump.rdb").read_bytes()


@pytest.mark.cache_mode
def test_a_snapshot_has_the_definitions_and_graphs(start, tmp_path):
    _, call = start()
    assert re.findall(rb"shoal-[a-z-]+", saved(call, tmp_path)) == [b"shoal-data-version"]
    define(call)
    fill(call)
    assert GRAPH in [each.name for each in records(saved(call, tmp_path), Aux)]
    call("FT.CREATE", "unsaved", "SCHEMA", "t", "TEXT")
    assert call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
    assert call("FT._LIST") == [b"notes"]
    check(call)
    node, call = start()
    check(call)
    assert "damaged" not in node.logged()
    assert "Not loaded" not in node.logged()


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_rewritten_aof_has_the_definitions(start, preamble):
    options = ("--aof-use-rdb-preamble", preamble)
    _, call = start(*options)
    define(call)
    fill(call)
    call("HSET", "n:7", "v", bytes(16))
    call("HSET", "n:gone", "v", bytes(16))
    call("BGREWRITEAOF")
    done = (b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0")
    wait_until(lambda: all(map(call("INFO", "persistence").count, done)), "the AOF is rewritten")
    call("DEL", "n:gone")
    fill(call)
    call("FT.CREATE", "later", "SCHEMA", "n", "NUMERIC")
    assert call("DEBUG", "LOADAOF") == b"OK"
    check(call)
    _, call = start(*options)
    check(call)
    assert call("FT.SEARCH", "later", "*", "LIMIT", 0, 0) == [COUNT]


def test_a_full_sync_replaces_the_definitions_of_the_replica(start, ready_node):
    primary, call = start()
    define(call)
    fill(call)
    replica = ready_node(*OPTIONS).connect().call
    for mode in ("disabled", "swapdb", "on-empty-db", "flushdb"):
        replica("REPLICAOF", "NO", "ONE")
        replica("FLUSHALL")
        for name in ("notes", "own"):
            assert replica("FT.CREATE", name, "SCHEMA", "other", "TAG") == b"OK"
        assert replica("CONFIG", "SET", "repl-diskless-load", mode) == b"OK"
        replica("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(lambda: b"master_link_status:up" in replica("INFO", "replication"))
        assert replica("FT._LIST") == [b"notes"]
        check(replica)


def test_valkey_reads_a_snapshot_that_was_made_for_it(start, start_peer, tmp_path):
    primary, call = start("--rdb-field-expiry", "valkey")
    define(call)
    fill(call)
    assert records(saved(call, tmp_path), ModuleAux) == []
    replica = start_peer("valkey-9/valkey-server", "--replicaof", "127.0.0.1", str(primary.port))
    theirs = primary.connect(("127.0.0.1", replica.port)).call
    wait_until(lambda: theirs("DBSIZE") == COUNT)


def test_the_records_for_redis_equal_its_own(start, tmp_path):
    _, call = start()
    for request in making_requests("search"):
        if b"HNSW" in request:
            request[request.index(b"HNSW") + 1] = b"12"
            request.extend([b"EF_RUNTIME", b"10"])  # Redis's default
        call(*request)
    theirs = records((RECORDINGS / "search.rdb").read_bytes(), ModuleAux)
    assert records(saved(call, tmp_path), ModuleAux) == theirs


def with_records(keys: bytes, *pieces: bytes) -> bytes:
    """A file without a checksum."""
    return keys[:-9] + b"".join(pieces) + b"\xff" + bytes(8)


def damaged(data: bytes, rng: random.Random) -> bytes:
    at = rng.randrange(len(data))
    return data[:at] + rng.choice([b"", rng.randbytes(1) + data[at + 1 :], b"\xff" * 4 + data[at + 4 :]])


def test_damaged_graphs_are_built_again_and_damaged_definitions_skipped_on_request(start, tmp_path):
    node, call = start("--rdb-skip-module-values", "yes")
    fill(call)
    keys, rng, aux = saved(call, tmp_path), random.Random(1), RdbWriter().aux
    define(call)
    check(call)
    fields = dict(records(saved(call, tmp_path), Aux))

    def load(catalog: bytes, graph: bytes) -> None:
        (tmp_path / "dump.rdb").write_bytes(with_records(keys, aux(CATALOG, catalog), aux(GRAPH, graph)))
        assert call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
        assert call("DBSIZE") == COUNT

    for _ in range(30):
        load(fields[CATALOG], damaged(fields[GRAPH], rng))
        check(call)
        load(damaged(fields[CATALOG], rng), fields[GRAPH])
    load(fields[CATALOG][:-1], fields[GRAPH])
    assert call("FT._LIST") == []
    assert "A vector graph of 'notes' is damaged" in node.logged()
    assert "The definitions of search indexes cannot be read" in node.logged()
    assert "Traceback" not in node.logged()


def vector_index(name: bytes, *vector: int | float, language: int = 0, filter_: bytes = b"@n>0") -> list:
    """The items of an index in version 26, composed from a description."""
    field = [b"v\0", 0, 16, 0, -1, 8, *vector]
    rule = [b"HASH\0", 1, b"\0", 1, filter_ + b"\0", 0, 0, 0, 1.0, language, 0]
    return [name + b"\0", 0x8C053, 1, *field, *rule, -1000, 0]


def test_what_is_lost_of_the_definitions_of_redis_is_logged(start, tmp_path):
    items = [
        5,
        *vector_index(b"flat", 0, 0, 2, 0, 0, language=9),
        *vector_index(b"hnsw", 2, 1, 0, 0, 2, 0, 0, 8, 50, 10, 0.25),
        *vector_index(b"svs", 2, 3, 0, 0, 2, 0, 0, 1, 2, 3, 4, 5, 0.25),
        *vector_index(b"refused", 0, 0, 2, 0, 0, filter_=b"(("),
        *vector_index(b"damaged", 7),
    ]
    aux = RdbWriter().module_aux
    pieces = aux(b"ft_index0", 26, 1, items), aux(b"scdtype00", 99, 2, [1])
    (tmp_path / "dump.rdb").write_bytes(with_records(b"REDIS0011" + bytes(9), *map(b"".join, pieces)))
    node, call = start("--rdb-skip-module-values", "yes")
    assert sorted(call("FT._LIST")) == [b"flat", b"hnsw", b"svs"]
    for text in (
        "'svs' uses HNSW instead of SVS-VAMANA",
        "'refused' is left out",
        "ft_index0 (search indexes) cannot be read",
        "scdtype00 (spelling dictionaries) cannot be read",
    ):
        assert text in node.logged()
