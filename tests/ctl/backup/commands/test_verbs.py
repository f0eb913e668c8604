"""`backup`, `restore` and `import`: between clusters of ours and of redis-server, of other shapes."""

import json
import resource
import shutil
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.cluster import RedisCluster
from redis.exceptions import ResponseError

from connections import shut_down
from ctl.backup.execute.restore import load as restore_load
from ctl.core.execute.keys.replication_link import ReplicationLink
from ctl.core.execute.keys.routes import SlotRouter
from ctl.errors import UnreachableError
from ctl.importing.execute import live as import_live
from gossip.slots import key_slot
from programs import program
from waiting import PACE_S, wait_until, wait_until_async

pytestmark = pytest.mark.costly

FAR_MS = 4_000_000_000_000
CODE = """#!lua name=greetings
redis.register_function('greet', function(keys) return 'hello ' .. redis.call('GET', keys[1]) end)
"""


def port_of(ctl: Any) -> int:
    port: int = ctl.cluster.nodes[0].port
    return port


clients: dict[int, RedisCluster] = {}


@contextmanager
def cluster(ctl: Any) -> Iterator[RedisCluster]:
    """The client of a cluster, made once: each new one asks a node for the table of its commands."""
    port = port_of(ctl)
    if port not in clients:
        clients[port] = RedisCluster(host="127.0.0.1", port=port)
    yield clients[port]


@pytest.fixture(scope="module", autouse=True)
def _clients_are_closed() -> Iterator[None]:
    yield
    for client in clients.values():
        client.close()


@pytest.fixture(scope="module")
def source(made: Any) -> Any:
    """Six nodes with keys of every type."""
    if "redis" in made.json("nodes")[0]["server"]:
        made("set-config", "--yes", "repl-diskless-sync-delay", "0")
    with cluster(made) as client:
        fill(client)
    return made


def fill(client: Any) -> None:
    with client.pipeline(transaction=False) as pipe:
        for number in range(300):
            pipe.set(f"string:{number}", f"value {number}")
        pipe.set("dies", "later", pxat=FAR_MS)
        pipe.set("integer", 12345)
        pipe.hset("hash", mapping={f"field:{n}": n for n in range(900)})
        pipe.rpush("list", *(f"element {n}" * 3 for n in range(900)))
        pipe.sadd("numbers", *range(50))
        pipe.zadd("scores", {f"member:{n}": n / 7 for n in range(300)})
        pipe.xadd("stream", {"a": 1}, id="5-1")
        pipe.execute()
    client.xgroup_create("stream", "group", "0")
    client.xreadgroup("group", "me", {"stream": ">"})


def contents(client: Any) -> dict[bytes, Any]:
    """Every key with its deadline and value, of a server or of all primaries of a cluster."""
    if not isinstance(client, RedisCluster):
        return contents_of(client)
    found: dict[bytes, Any] = {}
    for node in client.get_primaries():
        found |= contents_of(client.get_redis_connection(node))
    return found


def contents_of(server: Redis) -> dict[bytes, Any]:
    keys = list(server.scan_iter(count=1000))
    with server.pipeline(transaction=False) as pipe:
        for key in keys:
            pipe.type(key)
        kinds = pipe.execute()
        for key, kind in zip(keys, kinds, strict=True):
            pipe.pexpiretime(key)
            read(pipe, key, kind)
        replies = pipe.execute()
    found = dict(zip(keys, zip(replies[::2], replies[1::2], strict=True), strict=True))
    for key, kind in zip(keys, kinds, strict=True):
        if kind == b"stream":
            found[key] += (server.xpending(key, "group")["pending"],)
    return found


def read(pipe: Any, key: bytes, kind: bytes) -> None:
    if kind == b"string":
        pipe.get(key)
    elif kind == b"hash":
        pipe.hgetall(key)
    elif kind == b"list":
        pipe.lrange(key, 0, -1)
    elif kind == b"set":
        pipe.smembers(key)
    elif kind == b"zset":
        pipe.zrange(key, 0, -1, withscores=True)
    else:
        pipe.xrange(key)


@pytest.fixture(scope="module")
def other(
    source: Any, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Any]:
    """Four primaries of the other kind."""
    ours = "shoal" in source.json("nodes")[0]["server"]
    ctl = type(source)(tmp_path_factory.mktemp("other") / "shoal")
    server = ["--server", program("redis-server")] if ours else []
    ctl("create", *server, "--nodes", "4", "--replicas", "0", "--base-port", str(free_run(4)))
    yield ctl
    ctl("destroy", "--yes", "--timeout", "0.5")


@pytest.fixture
def target(other: Any) -> Any:
    other("call", "--node", "primaries", "FLUSHALL")
    return other


@pytest.mark.guarantee
def test_a_backup_is_restored_into_a_cluster_of_another_shape(
    source: Any, target: Any, tmp_path: Path
) -> None:
    with cluster(source) as client:
        before = contents(client)
    made = source.json("backup", str(tmp_path / "b"), "--html", str(tmp_path / "b.html"))
    assert "<h1>Backup b</h1>" in (tmp_path / "b.html").read_text()
    assert made["keys"] == len(before)
    assert [shard["source_role"] for shard in made["shards"]] == ["primary"] * 3
    assert "all files are intact" in source("backup", "--verify", str(tmp_path / "b"))
    assert json.loads((tmp_path / "b" / "manifest.json").read_text())["checksum"] == made["checksum"]
    assert f"{len(before):,} keys" in target("restore", str(tmp_path / "b"), "--dry-run")
    done = target.json("restore", str(tmp_path / "b"), "--yes")
    assert (done["keys"], done["verified"], done["conflict_count"]) == (len(before), True, 0)
    with cluster(target) as client:
        assert contents(client) == before
    assert sorted(path.name for path in tmp_path.iterdir()) == ["b", "b.html"]


def libraries(ctl: Any) -> list[str]:
    """The names of every primary's libraries of functions, one after the other."""
    replies = ctl.json("call", "--node", "primaries", "FUNCTION", "LIST").values()
    return [
        dict(zip(each[::2], each[1::2], strict=True))["library_name"] for reply in replies for each in reply
    ]


@pytest.fixture
def without_functions(target: Any) -> Iterator[Any]:
    """The target, to which functions may be brought."""
    assert libraries(target) == []
    yield target
    target("call", "--node", "primaries", "FUNCTION", "FLUSH")


@pytest.mark.quick
def test_functions_are_backed_up_and_restored(source: Any, without_functions: Any, tmp_path: Path) -> None:
    """On every primary, whichever the shard that had them in its file; and they run there."""
    target = without_functions
    source("call", "--node", "primaries", "FUNCTION", "LOAD", "REPLACE", CODE)
    try:
        source("backup", str(tmp_path / "b"))
    finally:
        source("call", "--node", "primaries", "FUNCTION", "DELETE", "greetings")
    target("restore", str(tmp_path / "b"), "--yes")
    assert libraries(target) == ["greetings"] * 4
    with cluster(target) as client:
        assert client.fcall("greet", 1, "string:1") == b"hello value 1"
    assert target.json("restore", str(tmp_path / "b"), "--yes", "--replace")["keys"] > 300
    assert libraries(target) == ["greetings"] * 4


@pytest.mark.slow
@pytest.mark.parametrize("way", ["live", "file"])
def test_functions_are_imported(server: Redis, without_functions: Any, way: str) -> None:
    server.function_load(CODE)
    server.save()
    file = Path(str(server.config_get("dir")["dir"])) / "dump.rdb"
    without_functions("import", str(file) if way == "file" else address(server), "--yes")
    assert libraries(without_functions) == ["greetings"] * 4
    with cluster(without_functions) as client:
        assert client.fcall("greet", 1, "string:1") == b"hello value 1"


@pytest.mark.guarantee
def test_a_backup_can_be_taken_from_replicas(source: Any, tmp_path: Path) -> None:
    made = source.json("backup", str(tmp_path / "b"), "--from-replicas")
    assert [shard["source_role"] for shard in made["shards"]] == ["replica"] * 3
    assert made["keys"] == sum(
        node["keys"] for node in source.json("status")["nodes"] if node["role"] == "primary"
    )


def test_existing_keys_are_never_overwritten_by_default(source: Any, target: Any, tmp_path: Path) -> None:
    where = str(tmp_path / "b")
    keys = source.json("backup", where)["keys"]
    with cluster(target) as client:
        client.set("string:1", "mine")
        assert "it has 1 key" in target("restore", where, "--yes", status=1)
        assert "Add --yes" in target("restore", where, "--replace", status=2)
        assert target.json("restore", where, "--yes", "--skip-existing")["skipped_existing"] == 1
        assert client.get("string:1") == b"mine"
        assert target.json("restore", where, "--yes", "--skip-existing")["skipped_existing"] == keys
        assert target.json("restore", where, "--yes", "--replace")["keys"] == keys
        assert client.get("string:1") == b"value 1"
    assert "mutually exclusive" in target("restore", where, "--replace", "--skip-existing", status=2)


@pytest.mark.guarantee
def test_an_interrupted_restore_is_resumed(
    source: Any, target: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    where = str(tmp_path / "b")
    keys = source.json("backup", where)["keys"]
    send, sent = SlotRouter.for_keys, []

    async def fail_late(routes: SlotRouter, batch: Any, commands: Any) -> Any:
        sent.append(len(batch))
        if sum(sent) > keys / 2:
            raise UnreachableError("127.0.0.1:1: closed the connection")
        return await send(routes, batch, commands)

    with monkeypatch.context() as patch:
        patch.setattr(restore_load, "BATCH_KEYS", 10)
        patch.setattr(SlotRouter, "for_keys", fail_late)
        said = target("restore", where, "--yes", status=3)
    assert "keys were written before" in said
    assert "run the same restore again with --skip-existing" in said
    done = target.json("restore", where, "--yes", "--skip-existing")
    assert 0 < done["skipped_existing"] < keys
    assert done["skipped_existing"] + done["keys"] == keys
    with cluster(source) as one, cluster(target) as two:
        assert contents(two) == contents(one)


@pytest.mark.guarantee
def test_a_damaged_backup_is_refused_before_anything_is_written(
    source: Any, target: Any, tmp_path: Path
) -> None:
    good = tmp_path / "good"
    source("backup", str(good))

    def damaged(name: str, harm: Callable[[Path], object]) -> str:
        shutil.copytree(good, tmp_path / name)
        harm(tmp_path / name)
        said: str = target("restore", str(tmp_path / name), "--yes", status=1)
        assert said == source("backup", "--verify", str(tmp_path / name), status=1)
        return said

    def flip(where: Path) -> None:
        data = bytearray((where / "shard-02.rdb").read_bytes())
        data[200] ^= 1
        (where / "shard-02.rdb").write_bytes(data)

    def newer(where: Path) -> None:
        manifest = where / "manifest.json"
        manifest.write_text(manifest.read_text().replace('"format": 1', '"format": 3'))

    assert "shard-01.rdb is missing" in damaged("missing", lambda where: (where / "shard-01.rdb").unlink())
    assert "checksum does not match" in damaged("flipped", flip)
    assert "made by a newer ctl" in damaged("newer", newer)
    assert "an incomplete one" in damaged("bare", lambda where: (where / "manifest.json").unlink())
    assert "is not a directory" in target("restore", str(tmp_path / "none"), "--yes", status=2)
    assert sum(node["keys"] for node in target.json("status")["nodes"]) == 0


def test_a_backup_never_overwrites_and_leaves_nothing_when_it_fails(source: Any, tmp_path: Path) -> None:
    (tmp_path / "there").mkdir()
    assert "already exists" in source("backup", str(tmp_path / "there"), status=2)
    assert "is not a directory" in source("backup", str(tmp_path / "no" / "b"), status=2)
    old = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (3000, hard))  # a disk that is full after so many bytes
    try:
        assert "file too large" in source("backup", str(tmp_path / "b"), status=1)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        signal.signal(signal.SIGXFSZ, old)
    assert [path.name for path in tmp_path.iterdir()] == ["there"]


@pytest.mark.guarantee
def test_slots_that_move_meanwhile_are_noticed(
    source: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slot = next(
        slot for slot in range(5000) if not any(key_slot(b"string:%d" % n) == slot for n in range(300))
    )
    nodes = {node["address"]: node["id"] for node in source.json("nodes") if node["role"] == "primary"}
    first, second, third = (Redis(port=int(address.rpartition(":")[2])) for address in nodes)
    ids = list(nodes.values())

    begin = ReplicationLink.begin

    async def move_then_begin(link: ReplicationLink) -> None:
        """The slot stays with the higher epoch: gossip on its way could undo a move back."""
        for client in (second, first, third):
            client.cluster("SETSLOT", slot, "NODE", ids[1])
        await begin(link)

    with first, second, third, monkeypatch.context() as patch:
        patch.setattr(ReplicationLink, "begin", move_then_begin)
        said = source("backup", str(tmp_path / "b"), status=1)
    assert "the slot map changed while the backup was taken" in said
    assert list(tmp_path.iterdir()) == []
    source("backup", str(tmp_path / "after"))


# --- import


@pytest.fixture
def server(start_redis: Callable[..., Any]) -> Iterator[Redis]:
    """A standalone redis-server with keys of every type."""
    running = start_redis("--repl-diskless-sync-delay", "0")
    with Redis(port=running.port) as client:
        fill(client)
        yield client


def address(client: Redis) -> str:
    return f"127.0.0.1:{client.connection_pool.connection_kwargs['port']}"


def await_follower(client: Redis) -> None:
    wait_until(
        lambda: client.info("replication").get("slave0", {}).get("state") == "online", "somebody follows"
    )


@pytest.mark.parametrize("way", [[], ["--scan"]])
def test_a_server_is_imported(server: Redis, target: Any, way: list[str]) -> None:
    keys = server.dbsize()
    assert f"{keys:,} keys" in target("import", address(server), "--dry-run", *way)
    assert target.json("import", address(server), "--yes", *way)["keys"] == keys
    with cluster(target) as client:
        assert contents(client) == contents(server)
        client.set("integer", 1)
    said = target("import", address(server), "--yes", *way, status=1)
    assert f"{keys:,} keys were already there" in said
    assert "and 297 more" in said
    with cluster(target) as client:
        assert client.get("integer") == b"1"
    assert target.json("import", address(server), "--yes", "--replace", *way)["keys"] == keys
    with cluster(target) as client:
        assert client.get("integer") == b"12345"


def test_a_cluster_is_imported(source: Any, target: Any) -> None:
    done = target.json("import", f"127.0.0.1:{port_of(source)}", "--yes")
    with cluster(source) as one, cluster(target) as two:
        assert contents(two) == contents(one)
    assert done["keys"] > 300
    said = source("import", f"127.0.0.1:{source.cluster.nodes[1].port}", "--yes", status=1)
    assert "the same cluster" in said


@pytest.mark.slow
def test_files_are_imported(server: Redis, target: Any, tmp_path: Path) -> None:
    directory = Path(str(server.config_get("dir")["dir"]))
    server.save()
    rdb = directory / "dump.rdb"
    before = contents(server)
    assert target.json("import", str(rdb), "--yes")["keys"] == len(before)
    with cluster(target) as client:
        assert contents(client) == before
    cut = tmp_path / "cut.rdb"
    cut.write_bytes(rdb.read_bytes()[:-40])
    assert "is truncated" in target("import", str(cut), "--yes", "--replace", status=1)
    aof = tmp_path / "tail.aof"
    aof.write_bytes(
        b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$1\r\n1\r\n$1\r\nb\r\n$1\r\n2\r\n"
    )
    target("import", str(aof), "--yes")
    assert "2 keys were already there" in target("import", str(aof), "--yes", status=1)
    assert target.json("import", str(aof), "--yes", "--replace")["commands"] == 1
    aof.write_bytes(aof.read_bytes() + b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n")
    assert "in the middle of a command" in target("import", str(aof), "--yes", "--replace", status=1)
    with cluster(target) as client:
        assert (client.get("a"), client.get("b")) == (b"1", b"2")


@pytest.mark.slow
def test_other_databases_are_chosen_or_refused(server: Redis, target: Any) -> None:
    server.select(3)
    server.set("three", 3)
    server.select(0)
    assert "keys in database 3" in target("import", address(server), "--yes", status=1)
    for way in ([], ["--scan"]):
        target("call", "--node", "primaries", "FLUSHALL")
        assert target.json("import", address(server), "--yes", "--db", "3", *way)["keys"] == 1


def test_an_import_error_is_reported_in_one_line(server: Redis, target: Any, tmp_path: Path) -> None:
    server.config_set("requirepass", "secret")
    assert "NOAUTH" in target("import", address(server), "--yes", status=1)
    assert "WRONGPASS" in target("import", address(server), "--yes", "--source-password", "x", status=1)
    assert target.json("import", address(server), "--yes", "--source-password", "secret")["keys"] > 300
    assert "neither a file nor an address" in target("import", "nowhere", "--yes", status=2)
    assert "connection refused" in target("import", "127.0.0.1:1", "--yes", status=3)
    (tmp_path / "text").write_text("some notes")
    unknown = target("import", str(tmp_path / "text"), "--yes", status=1)
    assert "has SOME (1 time), which the cluster does not know" in unknown
    refused = target("import", address(server), "--live", "--skip-existing", "--yes", status=2)
    assert "cannot follow writes" in refused


@pytest.mark.quick
def test_writes_are_followed_until_the_cut_over(
    server: Redis, target: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """INCR would show a command that is lost or done twice; the others have keys in several slots."""
    ended = threading.Event()
    followed = threading.Event()
    cut_over = import_live.SyncSession.cut_over

    async def cut_over_late(*args: Any) -> None:
        """Only when commands of each kind were written while ctl followed."""
        followed.set()
        await wait_until_async(lambda: ended.is_set() or not writer.is_alive() or written.is_set())
        await cut_over(*args)

    monkeypatch.setattr(import_live.SyncSession, "cut_over", cut_over_late)
    written = threading.Event()
    port = server.connection_pool.connection_kwargs["port"]

    def write() -> None:
        with Redis(port=port) as client, suppress(ResponseError):  # writes are refused after the cut-over
            turn = several = 0
            while not ended.wait(PACE_S):
                turn += 1
                client.incr(f"count:{turn % 40}")
                several += followed.is_set()
                if several > 40:
                    written.set()
                    continue
                client.mset({f"m:{turn % 30}": turn, f"m:{turn % 31}": turn})
                client.set("moving", turn, pxat=FAR_MS)
                client.rename("moving", f"renamed:{turn % 5}")
                client.sadd(f"set:{turn % 3}", turn)
                client.sunionstore("union", [f"set:{n}" for n in range(3)])
                client.zadd(f"zset:{turn % 3}", {str(turn): turn})
                client.zunionstore("zunion", {f"zset:{n}": 1 for n in range(3)})
                client.sort(f"zset:{turn % 3}", store="sorted")
                client.delete(f"m:{turn % 29}", f"count:{turn % 37}")
                with client.pipeline() as pipeline:
                    pipeline.incr("one").incr("two").execute()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        done = target.json("import", address(server), "--yes", "--cutover", "--pause", "60")
        ended.set()
        with cluster(target) as client:
            assert contents(client) == contents(server)
        assert done["commands"] > 400
        assert "refuses writes" in done["notes"][0]
    finally:
        ended.set()
        writer.join()


@pytest.mark.slow
def test_a_source_that_dies_midway_is_reported(server: Redis, target: Any) -> None:
    def die_when_followed() -> None:
        await_follower(server)
        shut_down(server, nosave=True, now=True)

    killer = threading.Thread(target=die_when_followed)
    killer.start()
    said = target("import", address(server), "--yes", "--live", "--timeout", "2", status=3)
    assert f"lost the connection to {address(server)} before all data was read" in said
    killer.join()
