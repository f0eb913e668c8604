"""`ctl cluster verify`: equal data is found equal on any server, and each planted difference is found."""

import json
import shlex
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from redis import Connection, Redis

from composed import CHINESE, indexes, rdb
from ctl.core.execute.connect.fleet import Credentials
from ctl.snapshot import Address
from ctl.verify.execute import comparison, reading, side
from ctl.verify.execute.run import VerifyOptions, comparing
from every_type import FAR_MS, fill
from rdb_files import alternating_databases
from seeded import slow_after
from shoal.testing import Cluster, Node, Server
from waiting import wait_until

pytestmark = pytest.mark.costly

STREAM = "XADD @ 1-1 f v; XADD @ 2-1 f v; XGROUP CREATE @ g 0; XCLAIM @ g c 0 1-1 TIME 5 RETRYCOUNT 1 FORCE"
PLANTED = {  # key: the commands on both sides, those in the cluster alone, and the kind of difference
    "missing": ("SET @ a", "DEL @", "missing"),
    "extra": ("DEL @", "SET @ a", "extra"),
    "type": ("SET @ a", "DEL @; SADD @ a", "type"),
    "string": ("SET @ -1", "DECR @", "value"),
    "ttl": (f"SET @ a PXAT {FAR_MS}", f"PEXPIREAT @ {FAR_MS + 1}", "ttl"),
    "no-ttl": (f"SET @ a PXAT {FAR_MS}", "PERSIST @", "ttl"),
    "hll": ("PFADD @ a b", "PFADD @ c", "value"),
    "list": ("RPUSH @ a b", "LMOVE @ @ LEFT RIGHT", "value"),
    "set": ("SADD @ a b", "SREM @ a; SADD @ c", "value"),
    "zset": ("ZADD @ -1 a", "ZADD @ -2 a", "value"),
    "hash": ("HSET @ a 1 b 2", "HSET @ a 2 b 1", "value"),
    "field": (f"HSETEX @ PXAT {FAR_MS} FIELDS 1 a 1", f"HPEXPIREAT @ {FAR_MS + 1} FIELDS 1 a", "field-ttl"),
    "stream": (STREAM, "XDEL @ 2-1", "value"),
    "last-id": (STREAM, "XSETID @ 9-9", "value"),
    "group": (STREAM, "XGROUP SETID @ g 2-1", "groups"),
    "pending": (STREAM, "XACK @ g 1-1", "groups"),
    "deliveries": (STREAM, "XCLAIM @ g c 0 1-1 TIME 5", "groups"),
    "consumer": (STREAM, "XGROUP CREATECONSUMER @ g d", "groups"),
    "array": ("ARSET @ 5 a", "ARSET @ 6 a; ARDEL @ 5", "value"),
    "json": ("JSON.SET @ $ [1]", "JSON.SET @ $ [1.0]", "value"),
    "vector": ("VADD @ VALUES 2 1 2 a", "DEL @; VADD @ VALUES 2 2 4 a", "value"),
    "attribute": ("VADD @ REDUCE 2 VALUES 3 1 2 3 a", "VSETATTR @ a {}", "value"),
    "series": ("TS.ADD @ 1 1; TS.ADD @ 2 1; TS.ADD @ 3 1", "TS.ADD @ 3 2 ON_DUPLICATE LAST", "value"),
    "label": ("TS.ADD @ 1 1", "TS.ALTER @ LABELS a b", "definition"),
    "bloom": ("BF.ADD @ a", "BF.ADD @ b", "value"),
    "cuckoo": ("CF.ADD @ a", "CF.DEL @ a; CF.ADD @ b", "value"),
    "count-min": ("CMS.INITBYDIM @ 9 2", "CMS.INCRBY @ a 1", "value"),
    "top-k": ("TOPK.RESERVE @ 3", "TOPK.ADD @ a", "value"),
    "t-digest": ("TDIGEST.CREATE @; TDIGEST.ADD @ 1 2 9", "TDIGEST.RESET @; TDIGEST.ADD @ 1 3 9", "value"),
    "suggestions": ("FT.SUGADD @ a 1", "FT.SUGADD @ a 2", "value"),
}
LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return %d end)"
LARGE_ENCODINGS = [
    f"--{kind}-entries 0" for kind in ("hash-max-listpack", "zset-max-listpack", "set-max-intset")
]
LARGE_ENCODINGS += ["--list-max-listpack-size 1", "--stream-node-max-entries 1", "--hll-sparse-max-bytes 0"]

Verify = Callable[..., Any]


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Node, Cluster]]:
    config = {"enable-debug-command": "yes", "cluster-node-timeout": 15_000}
    with Node() as node, Cluster(shards=2, proxy=True, config=config) as cluster:
        yield node, cluster


@pytest.fixture
def source(shared: tuple[Node, Cluster]) -> Node:
    shared[0].reset()
    return shared[0]


@pytest.fixture
def cluster(shared: tuple[Node, Cluster], monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Chunks and pages are small, so that a few keys fill several."""
    monkeypatch.setattr(comparison, "CHUNK_KEYS", 20)
    monkeypatch.setattr(comparison, "DEFINITIONS_PAUSE_S", 0)
    monkeypatch.setattr(side, "SCAN_KEYS", 10)
    monkeypatch.setattr(reading, "_SAMPLES_PER_PAGE", 2)
    shared[1].reset()
    return shared[1]


@pytest.fixture
def verify(ctl: Any, cluster: Cluster) -> Verify:
    return partial(ctl, "verify", "--addr", cluster.nodes[0].address)


def found(verify: Verify, *arguments: object) -> dict[str, str]:
    """The kind of each difference, by name."""
    report = json.loads(verify("--json", *map(str, arguments), status=1))
    assert sum(report["difference_counts"].values()) == len(report["differences"])
    return {each["name"]: each["kind"] for each in report["differences"] + report["undecided"]}


def send(port: int, commands: str) -> None:
    with Redis(port=port, single_connection_client=True) as client:
        client.response_callbacks.clear()
        for command in commands.split(";"):
            client.execute_command(*shlex.split(command))


def planted(column: int) -> str:
    return ";".join(row[column].replace("@", key) for key, row in PLANTED.items())


@pytest.mark.slow
@pytest.mark.parametrize("kind", slow_after(1, ["server", "rdb", "aof", "backup"]))
def test_a_difference_in_each_type_is_found(
    ctl: Any, verify: Verify, start: Any, cluster: Cluster, tmp_path: Path, kind: str
) -> None:
    server = start("shoal", *" ".join(LARGE_ENCODINGS).split())
    definitions = f'FUNCTION LOAD "{LIBRARY % 1}"; FT.CREATE idx PREFIX 1 doc: SCHEMA a TEXT'
    for port in (server.port, cluster.proxy_port):
        send(port, f"{planted(0)}; {definitions}; SELECT 3; SET other 1")
    server.save()
    if kind == "backup":
        ctl("backup", "--addr", cluster.nodes[0].address, str(tmp_path / "backup"))
    paths = {"rdb": server.directory / "dump.rdb", "aof": server.directory / "appendonlydir"}
    name = server.address if kind == "server" else str(paths.get(kind, tmp_path / "backup"))
    assert verify(name) == f"{len(PLANTED)} keys, 1 function library, 1 search index compared: equal\n"
    send(cluster.proxy_port, f"{planted(1)}; FT.ALTER idx SCHEMA ADD b TAG; SELECT 3; INCR other")
    cluster.primaries[1].call("FUNCTION", "LOAD", "REPLACE", LIBRARY % 2)
    others = {"lib": "definition", "idx": "definition", "other": "value"}
    assert found(verify, name) == {key: row[2] for key, row in PLANTED.items()} | others


@pytest.mark.slow
@pytest.mark.parametrize("peer", ["redis-server", "redis-8/redis-server", "valkey-9/valkey-server"])
def test_the_same_commands_give_equal_data_on_other_servers(
    verify: Verify, start: Any, cluster: Cluster, peer: str
) -> None:
    server = start(peer, *" ".join(LARGE_ENCODINGS).split())
    for port in (server.port, cluster.proxy_port):
        with Redis(port=port) as client:
            fill(client, dialect="/" in peer)
        if peer.startswith("redis-8"):
            send(
                port,
                "ARSET array 5 a 1 1.5; VADD vectors VALUES 3 0.1 0.7 3 a; VADD vectors VALUES 3 1 2 3 b",
            )
    server.pfcount("hll:sparse")
    assert "1 key differs only in stream counters" in verify(server.address)
    server.xack("stream", "readers", "10-3")
    assert found(verify, server.address) == {"stream": "groups"}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["server", "rdb", "backup"])
def test_aliases_synonyms_and_dictionaries_are_compared(
    ctl: Any, verify: Verify, source: Node, cluster: Cluster, tmp_path: Path, kind: str
) -> None:
    for port in (source.port, cluster.proxy_port):
        send(port, "FT.CREATE i SCHEMA t TEXT; FT.CREATE j SCHEMA t TEXT; FT.SYNUPDATE i g a b")
        send(port, "FT.ALIASADD moved i; FT.ALIASADD gone i")
        send(port, "FT.DICTADD fewer a b; FT.DICTADD more a; FT.DICTADD lost a")
    source.call("SAVE")
    name = str({"server": source.address, "rdb": source.directory / "dump.rdb"}.get(kind, tmp_path / "b"))
    if kind == "backup":
        ctl("backup", "--addr", cluster.nodes[0].address, name)
    assert verify(name) == "0 keys, 2 search indexes compared: equal\n"
    send(cluster.proxy_port, "FT.ALIASADD new i; FT.DICTADD more b; FT.DICTADD own a")
    verify(name, "--ignore-extra")
    send(cluster.proxy_port, "FT.ALIASUPDATE moved j; FT.ALIASDEL gone; FT.SYNUPDATE i g c")
    send(cluster.proxy_port, "FT.DICTDEL fewer b; FT.DICTDEL lost a")
    assert verify(name, status=1).splitlines()[:-1] == [
        "dictionary 'fewer': lacks 1 word, such as 'b'",
        "alias 'gone': missing",
        "index 'i': the definition differs",
        "dictionary 'lost': missing",
        "dictionary 'more': 1 word not in the source, such as 'b'",
        "alias 'moved': the definition differs",
        "alias 'new': not in the source",
        "dictionary 'own': not in the source",
    ]
    verify()


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments", ["--rename-command FT._NAMES other", "--user default on nopass ~* +@all -ft._names"]
)
def test_definitions_that_a_source_does_not_list_are_reported(
    ctl: Any, verify: Verify, start: Any, cluster: Cluster, arguments: str
) -> None:
    server = start("shoal", *arguments.split())
    send(server.port, "FT.CREATE i SCHEMA t TEXT; FT.ALIASADD a i; FT.DICTADD d a")
    text = f"search aliases and dictionaries, which {server.address} does not list"
    said = ctl("import", server.address, "--addr", cluster.nodes[0].address, "--cutover", "--yes")
    assert text in " ".join(said.split())
    assert f"not compared: {text}" in verify(server.address)
    assert json.loads(verify(server.address, "--json"))["not_compared"] == [text]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["server", "rdb", "backup"])
def test_documents_stop_words_and_open_buckets_are_compared(
    ctl: Any, verify: Verify, source: Node, cluster: Cluster, tmp_path: Path, kind: str
) -> None:
    series = "TS.CREATE {s}in; TS.CREATE {s}out; %s; TS.ADD {s}in 2 1"
    rule, sample = "TS.CREATERULE {s}in {s}out AGGREGATION sum 1000", "TS.ADD {s}in 1 1"
    for port in (source.port, cluster.proxy_port):
        send(port, "HSET a t x; HSET b t y; FT.CREATE docs SCHEMA t TEXT; FT.CREATE words SCHEMA t TEXT")
        send(port, series % f"{rule}; {sample}")
    source.call("SAVE")
    name = str({"server": source.address, "rdb": source.directory / "dump.rdb"}.get(kind, tmp_path / "b"))
    if kind == "backup":
        ctl("backup", "--addr", cluster.nodes[0].address, name)
    verify(name)
    send(cluster.proxy_port, "FT.DROPINDEX docs; FT.CREATE docs SKIPINITIALSCAN SCHEMA t TEXT; HSET a t x")
    send(cluster.proxy_port, "FT.DROPINDEX words; FT.CREATE words STOPWORDS 0 SCHEMA t TEXT")
    assert found(verify, name) == {"docs": "documents", "words": "definition"}
    send(cluster.proxy_port, "DEL {s}in {s}out; " + series % f"{sample}; {rule}")
    assert found(verify, name) == {"{s}out": "value", "words": "definition"}


@pytest.mark.slow
def test_an_index_differs_in_a_phonetic_field(verify: Verify, source: Node, cluster: Cluster) -> None:
    for port, option in ((source.port, ""), (cluster.proxy_port, "PHONETIC dm:en")):
        send(port, f"FT.CREATE same SCHEMA t TEXT PHONETIC dm:en; FT.CREATE i SCHEMA a-b TEXT {option}")
        send(port, "FT.CREATE tags SCHEMA t TAG")
    assert found(verify, source.address) == {"i": "definition"}


def test_an_index_may_have_more_documents_only_where_keys_may_differ(
    verify: Verify, source: Node, cluster: Cluster
) -> None:
    send(source.port, "HSET a t x; HSET b t y; FT.CREATE i SKIPINITIALSCAN SCHEMA t TEXT")
    send(cluster.proxy_port, "HSET a t x; HSET b t y; FT.CREATE i SCHEMA t TEXT")
    assert "index 'i': 2 documents, but the source's has 0" in verify(source.address, status=1)
    verify(source.address, "--ignore-extra")
    assert "are not counted" in verify(source.address, "--match", "a")


def test_filters_and_mapped_databases(verify: Verify, source: Node, cluster: Cluster) -> None:
    send(source.port, "SET zero 1; SELECT 2; MSET a:1 1 a:2 2 b 3")
    send(cluster.proxy_port, "MSET a:1 1 own 1")
    assert found(verify, f"redis://{source.address}/2") == {"a:2": "missing", "b": "missing", "own": "extra"}
    assert "key 'own': not in the source" in verify(source.address, "--db", "2:0", status=1)
    verify(source.address, "--db", "2", "--match", "a:*", "--exclude", "*2")
    assert verify(
        source.address, "--db", "2:0", "--exclude", "b", "--ignore-extra", status=1
    ).splitlines() == [
        "key 'a:2' in database 2: missing",
        "2 keys compared: 1 difference (1 missing)",
    ]
    assert found(verify, source.address, "--db", "0:99") == {"zero": "missing"}


def test_a_bare_database_points_to_the_pair(verify: Verify, source: Node, cluster: Cluster) -> None:
    for port in (source.port, cluster.proxy_port):
        send(port, "SELECT 3; SET a 1")
    assert "give --db 3:3" in verify(source.address, "--db", "3", status=1)
    assert verify(source.address, "--db", "3:3") == "1 key compared: equal\n"


def test_a_seed_that_is_no_member_may_be_down(
    ctl: Any, cluster: Cluster, free_port: Callable[[], int]
) -> None:
    seeds = f"127.0.0.1:{free_port()},{cluster.nodes[0].address}"
    assert "compared: equal" in ctl("verify", "--addr", seeds)


def test_ttl_tolerance(verify: Verify, source: Node, cluster: Cluster) -> None:
    send(source.port, ";".join(f"SET {key} 1 PXAT {FAR_MS}" for key in "abc"))
    send(cluster.proxy_port, f"SET a 1 PXAT {FAR_MS + 1000}; SET b 1 PXAT {FAR_MS - 1001}; SET c 1")
    assert found(verify, source.address, "--ttl-tolerance", 1) == {"b": "ttl", "c": "ttl"}


def test_mistakes(verify: Verify, source: Node, cluster: Cluster) -> None:
    assert "not a database number" in verify(source.address, "--db", "1:x", status=2)
    assert "could collide" in verify(source.address, "--db", "1", "--db", "2", status=2)
    assert "without a source" in verify("--db", "1:2", status=2)
    assert "neither a file nor an address" in verify("dump.rdb", status=2)
    assert "the same cluster" in verify(cluster.nodes[1].address, status=2)
    assert "--source-password" in verify(f"redis://who:ever@{source.address}", status=1)


def test_a_restricted_user_suffices_and_a_refusal_is_an_error(verify: Verify, source: Node) -> None:
    send(
        source.port,
        "SET k v; ACL SETUSER u on >p ~* +info +scan +dump +pexpiretime +exists +function|list +ft._list",
    )
    url = f"redis://u:p@{source.address}"
    assert found(verify, url) == {"k": "missing"}
    for command in ("FUNCTION", "DUMP", "SCAN"):
        source.call("ACL", "SETUSER", "u", f"-{command}")
        assert f"refused {command}" in verify(url, status=1)


@contextmanager
def counting(server: Server, key: str) -> Iterator[None]:
    stop = threading.Event()

    def write() -> None:
        with Redis(port=server.port) as client:
            while not stop.is_set():
                client.incr(key)

    before = server.call("GET", key)
    (thread := threading.Thread(target=write)).start()
    try:
        wait_until(lambda: server.call("GET", key) != before, "the writes have begun")
        yield
    finally:
        stop.set()
        thread.join()


@pytest.mark.slow
def test_replicas_are_compared_under_writes(verify: Verify, cluster: Cluster) -> None:
    send(cluster.proxy_port, f"{planted(0)}; SELECT 3; SET other 1")
    with counting(cluster.primary_of("hot"), "hot"):
        assert verify("--pause", "30").endswith("compared: equal\n")
    primary, [replica] = cluster.primary_of("hot"), cluster.replicas_of("hot")
    primary.call("EVAL", "redis.set_repl(redis.REPL_NONE) redis.call('INCR', KEYS[1])", 1, "hot")
    with counting(primary, "hot"):
        assert f"key 'hot' on {replica.address}: " in verify("--pause", "30", status=1)


@pytest.mark.slow
def test_a_transaction_across_shards_does_not_hold_up_the_pause(
    cluster: Cluster, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It begins when only the shard that it reserves last is paused, and commits after the comparison."""
    call, is_paused = side.ServerReader.call, trio.Event()

    async def one_by_one(reader: side.ServerReader, node: Address, *command: Any, **options: Any) -> Any:
        if command[:2] == ("CLIENT", "PAUSE") and str(node) == owners[keys[0]].address:
            await is_paused.wait()
            lines = [["MULTI"], *(["INCR", key] for key in keys), ["EXEC"]]
            client.send_packed_command(client.pack_commands(lines))
            for each in 20 * [*owners.values()]:  # round trips, in which the transaction gets ahead
                each.call("PING")
        reply = await call(reader, node, *command, **options)
        if command[:2] == ("CLIENT", "PAUSE"):
            is_paused.set()
        return reply

    async def after_a_write(_source: side.ServerReader) -> None:
        await trio.lowlevel.checkpoint()
        if not is_paused.is_set():
            for each in (source, cluster):
                each.primary_of("a").call("INCR", "a")

    config = {"cluster-proxy-timeout": 200_000}  # reservations outlast ctl
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as source:
        owners = {key: source.primary_of(key) for key in "ab"}
        keys = sorted(owners, key=lambda key: owners[key].call("CLUSTER", "MYID"))
        for each in (source, cluster):
            each.primary_of("a").call("SET", "a", 0)
        client = Connection(port=source.proxy_port)
        monkeypatch.setattr(side.ServerReader, "call", one_by_one)
        monkeypatch.setattr("ctl.verify.execute.run._imports_caught_up", after_a_write)
        try:
            options = ("--addr", cluster.nodes[0].address, "--pause", "60", "--timeout", "10")
            assert ctl("verify", source.nodes[0].address, *options).endswith("compared: equal\n")
            assert is_paused.is_set()
            *queued, results = (client.read_response() for _ in range(4))
            assert (queued, results[keys.index("b")]) == ([b"OK", b"QUEUED", b"QUEUED"], 1)
        finally:
            client.disconnect()


def job_for(cluster: Cluster) -> VerifyOptions:
    return VerifyOptions((Address.parse(cluster.nodes[0].address),), Credentials())


@pytest.mark.slow
@pytest.mark.parametrize("surplus", [0, 1])
async def test_a_key_that_keeps_changing_is_decided_once_writes_stop(
    source: Node, cluster: Cluster, surplus: int
) -> None:
    """With a surplus of 1, the lagging copy looks equal whenever it is read."""
    is_paused = False
    source.call("SET", "hot", 0)

    async def caught_up() -> None:
        await trio.lowlevel.checkpoint()
        cluster.primary_of("hot").call("SET", "hot", int(source.call("GET", "hot")) + surplus)
        if not is_paused:
            source.call("INCR", "hot")

    async with comparing(job_for(cluster), Address.parse(source.address), Credentials(), caught_up) as both:
        report = await both.run(lambda _: None)
        assert (report.is_equal, report.differences, len(report.undecided)) == (False, [], 1)
        is_paused = True
        report = await both.settle()
        assert (len(report.differences), report.undecided) == (surplus, [])


@pytest.mark.slow
@pytest.mark.parametrize("change", ["reshard", "failover"])
async def test_no_key_escapes_while_a_source_cluster_changes(cluster: Cluster, change: str) -> None:
    with Cluster(shards=2, config={"cluster-node-timeout": 15_000}) as source:
        keys = [f"{{{tag}}}{number}" for tag in "ab" for number in range(60)]
        for key in keys:
            source.primary_of(key).call("SET", key, 1)
        first, second = source.primary_of("b"), source.primary_of("a")
        changes = [partial(source.failover, first)]
        if change == "reshard":
            changes = [
                partial(source.reshard, [source.slot_of(tag)], to=to)
                for tag, to in (("a", first), ("b", second))
            ]

        async def caught_up() -> None:
            while changes:
                await trio.to_thread.run_sync(changes.pop())

        async with comparing(
            job_for(cluster), Address.parse(first.address), Credentials(), caught_up
        ) as both:
            report = await both.run(lambda _: None)
    assert sorted(each.name.decode() for each in report.differences) == sorted(keys)


@pytest.mark.slow
def test_databases_may_alternate_in_a_file(
    ctl: Any, verify: Verify, cluster: Cluster, tmp_path: Path
) -> None:
    (path := tmp_path / "dump.rdb").write_bytes(alternating_databases(300))
    ctl("import", "--addr", cluster.nodes[0].address, str(path), "--yes")
    for db in range(3):
        with Redis(port=cluster.proxy_port, db=db) as client:
            assert set(client.keys("key:*")) == {b"key:%d" % number for number in range(2 - db, 300, 3)}
    verify(str(path))
    send(cluster.proxy_port, "SELECT 1; DEL key:100")
    assert found(verify, path) == {"key:100": "missing"}


def test_a_value_of_an_unknown_module_must_be_excluded(
    ctl: Any, verify: Verify, cluster: Cluster, tmp_path: Path
) -> None:
    foreign = b"\x07\x01%b\x81" + b"\x55" * 8 + b"\x05\x01v\x00"
    records = b"REDIS0011" + foreign % b"m" + b"\x00\x01a\x01v" + foreign % b"n" + b"\xff"
    (path := tmp_path / "dump.rdb").write_bytes(records + bytes(8))
    ctl("import", "--addr", cluster.nodes[0].address, str(path), "--exclude", "[mn]", "--yes")
    assert verify(str(path), "--exclude", "[mn]") == "1 key compared: equal\n"
    assert "in the key 'n'" in verify(str(path), "--exclude", "m", status=1)


def test_an_index_is_not_skipped_with_the_excluded_values(verify: Verify, tmp_path: Path) -> None:
    foreign = b"\x07\x01m\x81" + b"\x55" * 8 + b"\x05\x01v\x00"
    (path := tmp_path / "dump.rdb").write_bytes(rdb(indexes(23, CHINESE), foreign))
    assert "cannot be created: Chinese" in verify(str(path), "--exclude", "m", status=1)


def test_a_replica_whose_clock_hides_keys_is_not_equal(verify: Verify, cluster: Cluster) -> None:
    [replica] = cluster.replicas_of("a")
    cluster.primary_of("a").call("SET", "a", 1, "EX", 1800)
    replica.call("DEBUG", "CLOCK-OFFSET", 3_600_000)
    try:
        assert f"the clock of {replica.address}" in verify(status=1)
    finally:
        replica.call("DEBUG", "CLOCK-OFFSET", 0)


def test_a_stream_differs_in_its_settings(verify: Verify, source: Node, cluster: Cluster) -> None:
    send(source.port, "XADD s 1 f v; XCFGSET s IDMP-DURATION 500")
    send(cluster.proxy_port, "XADD s 1 f v")
    assert found(verify, source.address) == {"s": "groups"}
