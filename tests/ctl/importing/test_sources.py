"""Sources that are not what they seem. Renamed commands and edited replies stand in for rare servers."""

import signal
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from ctl.errors import CtlError
from ctl.importing.execute import cutover, follower, live, run
from ctl.snapshot import parse_info
from ctl.verify.execute.side import ServerReader
from gossip.slots import key_slot
from live_imports import SYNC_AT_ONCE, Import, Side, started
from node.resp.client import ReplyError, encode_command
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    node = testing.Node(config=SYNC_AT_ONCE, server=program("redis-server"))
    with started(node) as source, started(testing.Cluster(shards=1, replicas=0)) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    sides[0].nodes[0].call("CONFIG", "RESETSTAT")
    return sides[0]


@pytest.fixture
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    sides[1].clear()
    return sides[1]


def before_cutover(monkeypatch: pytest.MonkeyPatch, action: Any) -> None:
    cut_over = live.SyncSession.cut_over

    async def later(session: live.SyncSession) -> None:
        action()
        await cut_over(session)

    monkeypatch.setattr(live.SyncSession, "cut_over", later)


@pytest.mark.slow
@pytest.mark.parametrize("scripts", ["wrote earlier", "read", "write"])
def test_no_cutover_while_scripts_would_still_write(
    scripts: str, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    info = cutover._info

    async def of_old_redis(*args: Any) -> dict[str, str]:
        return {**await info(*args), "redis_version": "6.2.6"}

    monkeypatch.setattr(cutover, "_info", of_old_redis)
    write = ["EVAL", "redis.call('INCR', 'a') redis.call('INCR', 'b')", 0]
    source.nodes[0].call(*write)
    command = ("import", source.address, "--addr", target.address, "--cutover")
    assert "lets scripts write" in ctl(*command, "--dry-run")
    meanwhile = {
        "wrote earlier": [["MULTI"], ["INCR", "a"], ["INCR", "b"], ["EXEC"]],
        "read": [["EVAL", "return redis.call('GET', 'a')", 0], ["INCR", "a"]],
        "write": [write],
    }
    before_cutover(monkeypatch, lambda: source.nodes[0].ask(meanwhile[scripts]))
    if scripts == "write":
        assert "clients still run some" in ctl(*command, "--yes", status=1)
        source.call("SET", "still-open", 1)
    else:
        assert "lets scripts write" in str(ctl.json(*command, "--yes")["notes"])
        assert target.call("GET", "a") == b"2"


def test_a_streamed_script_may_write_keys_that_it_does_not_name(source: Side, target: Side) -> None:
    script = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 'unnamed', 1)"
    with Import(source.address, target, "--live") as running:
        running.catch_up(source)
        source.nodes[0].ask([["EVAL", script, 1, "a"], ["DEBUG", "REPLICATE", "EVAL", script, 1, "a"]])
        running.process.send_signal(signal.SIGINT)
        assert "'unnamed': missing" in running.result(1)["error"]


def test_streamed_ttls_of_members_are_reported(
    start: Any, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = start("redis-server", "--rename-command", "HSET", "PEXPIREMEMBERAT")
    before_cutover(monkeypatch, lambda: server.execute_command("PEXPIREMEMBERAT", "k", "member", 1))
    said = ctl("import", server.address, "--addr", target.address, "--cutover", "--yes", status=1)
    assert "TTLs of members" in said


def test_a_sentinel_is_no_empty_server(target: Side, ctl: Any) -> None:
    with testing.Sentinels(replicas=0, sentinels=1) as setup:
        for verb in (("verify",), ("import", "--scan", "--yes")):
            said = ctl(*verb, setup.sentinels[0].address, "--addr", target.address, status=1)
            assert "is a sentinel" in said


def test_an_empty_base_file_is_refused(target: Side, ctl: Any, tmp_path: Path) -> None:
    (tmp_path / "a.1.base.rdb").touch()
    (tmp_path / "a.1.incr.aof").write_bytes(encode_command(["INCR", "a"]))
    manifest = tmp_path / "a.manifest"
    manifest.write_text("file a.1.base.rdb seq 1 type b\nfile a.1.incr.aof seq 1 type i\n")
    assert "base.rdb is empty" in ctl("import", str(manifest), "--addr", target.address, "--yes", status=1)


def test_a_snapshot_that_does_not_fit_on_the_disk(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(buffering: int = -1, **_: Any) -> Any:
        return Path("/dev/full").open("r+b", buffering)

    monkeypatch.setattr(follower, "tempfile", SimpleNamespace(TemporaryFile=full))
    assert "TMPDIR" in ctl("import", source.address, "--addr", target.address, "--cutover", "--yes", status=1)


@pytest.mark.slow
def test_only_the_owner_of_a_slot_speaks_for_its_keys(target: Side) -> None:
    config = {**SYNC_AT_ONCE, "notify-keyspace-events": "EA", "cluster-node-timeout": 15_000}
    cluster = testing.Cluster(shards=2, replicas=0, config=config, server=program("redis-server"))
    with started(cluster) as source:
        owner, other = source.owner("a"), source.owner("b")
        owner.call("SET", "a", "new")
        setslot = ["CLUSTER", "SETSLOT", owner.call("CLUSTER", "KEYSLOT", "a")]
        importing = [*setslot, "IMPORTING", owner.call("CLUSTER", "MYID")]
        for way in ((), ("--scan",)):
            with Import(source.address, target, "--live", "--replace", *way) as running:
                running.catch_up(source)
                other.ask([importing, ["ASKING"], ["SET", "a", "old"], [*setslot, "STABLE"]])
                running.catch_up(source)
                result = running.stop()
            assert target.call("GET", "a") == b"new"
        assert result["foreign"] == 1


@pytest.mark.slow
def test_valkey_search_describes_one_shard(target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = ServerReader.ask

    async def like_valkey(side: ServerReader, node: Any, commands: Any, db: int = 0) -> list[Any]:
        replies = await ask(side, node, commands, db)
        name = commands[0][0] if commands and str(node) != target.address else ""
        if name == "FT.INFO":
            info = [b"stop_words" if each == b"stopwords_list" else each for each in replies[0]]
            return [[*info, b"backfill_in_progress", b"0", b"num_docs", 1]]
        return [ReplyError("ERR Invalid query")] if name == "FT.SEARCH" else replies

    monkeypatch.setattr(ServerReader, "ask", like_valkey)
    with started(testing.Cluster(shards=2, replicas=0)) as source:
        source.nodes[0].call("FT.CREATE", "words", "STOPWORDS", 1, "own", "SCHEMA", "t", "TEXT")
        target.nodes[0].call("FT.CREATE", "words", "SCHEMA", "t", "TEXT")
        for side in (source, target):
            side.nodes[0].call("FT.CREATE", "equal", "SCHEMA", "t", "TEXT")
            for key in "ab":
                side.call("HSET", key, "t", "text")
        wait_until(lambda: len(source.nodes[1].call("FT._LIST")) == 2)
        report = ctl.json("verify", source.address, "--addr", target.address, status=1)
    assert [(each["name"], each["kind"]) for each in report["differences"]] == [("words", "definition")]


def test_a_proxy_port_alone_is_not_followed(target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "ctl.core.execute.read.gather.behind_proxy", lambda *_, **__: None
    )  # as through a tunnel
    with testing.Cluster(shards=1, replicas=0, proxy=True, config={"notify-keyspace-events": "EA"}) as source:
        command = (
            "import",
            f"127.0.0.1:{source.proxy_port}",
            "--addr",
            target.address,
            "--scan",
            "--dry-run",
        )
        ctl(*command)
        assert "is a proxy port" in ctl(*command, "--live", status=1)
        monkeypatch.setattr(run, "parse_info", lambda text: parse_info(text.replace("proxy_node:", "")))
        assert "is a proxy port" in ctl(*command, "--live", status=1), "0.10 does not name its node"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "module", "step"),
    [(("import", "--scan", "--yes"), run, "read_servers"), (("verify",), ServerReader, "scan")],
    ids=["import", "verify"],
)
def test_a_shard_that_a_proxy_port_misses_is_not_empty(
    verb: tuple[str, ...], module: Any, step: str, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = getattr(module, step)

    async def after_a_crash(*args: Any) -> None:
        source.nodes[1].kill()
        await read(*args)

    monkeypatch.setattr(module, step, after_a_crash)
    monkeypatch.setattr("ctl.core.execute.read.gather.behind_proxy", lambda *_, **__: None)
    with testing.Cluster(shards=2, replicas=0, proxy=True, config={"cluster-node-timeout": 60_000}) as source:
        source.nodes[1].call("SET", "a", 1)
        command = (*verb, f"127.0.0.1:{source.proxy_port}", "--addr", target.address)
        for lost in ("during the run", "before it"):
            assert "does not reach all its shards" in ctl(*command, status=1), lost


def test_a_source_without_statistics_may_have_been_flushed(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop() -> None:
        raise CtlError("stopped")

    monkeypatch.setattr("ctl.importing.execute.source._SECTIONS", ("server", "replication", "keyspace"))
    before_cutover(monkeypatch, stop)
    for key in "ab":
        source.nodes[0].ask([["FLUSHALL"], ["SET", key, 1]])
        said = ctl(
            "import", source.address, "--addr", target.address, "--cutover", "--replace", "--yes", status=1
        )
    assert target.call("EXISTS", "a")
    assert "only copy" in said


def test_a_file_brings_no_key_of_an_unfinished_slot_import(target: Side, ctl: Any, tmp_path: Path) -> None:
    importing = b"\xf3\x01j\x01" + 2 * (0x4000 | key_slot(b"a")).to_bytes(2, "big")
    keys = b"\x00\x01a\x03old\x00\x01b\x03own"
    (path := tmp_path / "dump.rdb").write_bytes(b"VALKEY080" + importing + keys + b"\xff" + bytes(8))
    target.call("SET", "a", "new")
    ctl("import", str(path), "--addr", target.address, "--replace", "--yes")
    assert [target.call("GET", key) for key in "ab"] == [b"new", b"own"]
    ctl("verify", str(path), "--addr", target.address, "--ignore-extra")


def test_reopening_needs_the_top_of_a_chain(start: Any, ctl: Any) -> None:
    last = start("redis-server")
    for _ in range(2):
        last = start("redis-server", "--replicaof", "127.0.0.1", str(last.port))
        wait_until(lambda last=last: last.info()["master_link_status"] == "up")
    assert "is a replica too" in ctl("import", last.address, "--reopen", "--yes", status=1)


def test_a_writable_replica_is_not_followed(start: Any, target: Side, ctl: Any) -> None:
    primary = start("redis-server")
    replica = start(
        "redis-server", "--replicaof", "127.0.0.1", str(primary.port), "--replica-read-only", "no"
    )
    wait_until(lambda: replica.info()["master_link_status"] == "up")
    command = ("import", replica.address, "--addr", target.address, "--dry-run")
    assert "replica-read-only" in ctl(*command, "--live", status=1)
    ctl(*command)


def test_a_server_whose_info_lists_no_keys_is_not_empty(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def without_keyspace(text: str) -> dict[str, str]:
        return {name: value for name, value in parse_info(text).items() if name != "db0"}

    for module in ("ctl.importing.execute.run", "ctl.verify.execute.side"):
        monkeypatch.setattr(f"{module}.parse_info", without_keyspace)
    source.call("SET", "a", 1)
    assert "'a': missing" in ctl("verify", source.address, "--addr", target.address, status=1)
    ctl("import", source.address, "--addr", target.address, "--scan", "--yes")
    assert target.call("GET", "a") == b"1"


def test_a_ttl_of_zero_in_a_file_deletes_at_once(
    source: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    lines = (
        *("RPUSH list old", "EXPIRE list 0", "RPUSH list new"),
        *("SET count 5", "PEXPIRE count -1", "INCR count"),
        *("SET zero 5", "EXPIREAT zero 0", "INCR zero", "SET past 5", "PEXPIREAT past 1000", "INCR past"),
        *("SET gone 1 EXAT 1", "HSETEX named FIELDS 1 EX 0"),
        *("HSET hash a 1 b 2", "HEXPIRE hash 0 FIELDS 1 a", "HINCRBY hash a 5"),
    )
    ctl("import", write_commands(tmp_path / "pipe.resp", lines), "--addr", target.address, "--yes")
    reads = ("LRANGE list 0 -1", "HMGET hash a b", "HGET named EX", "GET gone")
    assert [target.call(*line.split()) for line in reads] == [[b"new"], [b"5", b"2"], b"0", None]
    assert [target.call("GET", key) for key in ("count", "zero", "past")] == [b"1"] * 3


def write_commands(path: Path, lines: Iterable[str]) -> str:
    path.write_bytes(b"".join(encode_command(line.split()) for line in lines))
    return str(path)


EXPIRING_SCRIPT = "EVAL redis.call('EXPIRE',KEYS[1],0) 1 a"


def test_a_pipe_file_gives_what_a_client_gets(start: Any, target: Side, ctl: Any, tmp_path: Path) -> None:
    of_keys = (
        *(f"EXPIRE a 0 {condition}" for condition in ("NX", "XX", "GT", "LT")),
        *("EXPIREAT a 1 NX", "SET a 1 EXAT 1", "GETEX a PXAT 1", "MSETEX 1 a 1 PXAT 1", EXPIRING_SCRIPT),
    )
    of_fields = "HEXPIRE a 0 NX FIELDS 1 f", "HGETEX a EX 0 FIELDS 1 f", "HSETEX a PXAT 1 FIELDS 1 f 7"
    cases = [("SET a 5", line, "INCR a") for line in of_keys]
    cases += [("HSET a f 5 g 5", line, "HINCRBY a f 1") for line in of_fields]
    lines = [line for number, case in enumerate(cases) for line in (*case, f"RENAME a {number}")]
    source = start("redis-8/redis-server")
    for line in lines:
        source.execute_command(*line.split())
    path = write_commands(tmp_path / "pipe.resp", lines)
    ctl("import", path, "--addr", target.address, "--yes")
    for original in (source.address, path):
        ctl("verify", original, "--addr", target.address)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "first", "expiry"),
    [
        ("a.aof", "PING", "PEXPIREAT a 1000"),
        ("copy", "SELECT 0", "PEXPIREAT a 1000"),
        ("a.aof", "SELECT 0", EXPIRING_SCRIPT),
    ],
)
def test_a_file_with_two_meanings_needs_its_format(
    name: str, first: str, expiry: str, target: Side, ctl: Any, tmp_path: Path
) -> None:
    path = write_commands(tmp_path / name, (first, "SET a 5", expiry, "INCR a", "PERSIST a"))
    for verb, *options in (["import", "--yes"], ["import", "--dry-run"], ["verify"]):
        assert "--format" in ctl(verb, path, "--addr", target.address, *options, status=1)
    assert not target.data()
    for file_format, value in (("aof", b"6"), ("pipe", b"1")):
        ctl("import", path, "--addr", target.address, "--format", file_format, "--replace", "--yes")
        assert target.call("GET", "a") == value
    ctl("verify", path, "--addr", target.address, "--format", "pipe")


def test_a_file_with_one_result_needs_no_format(target: Side, ctl: Any, tmp_path: Path) -> None:
    lines = (
        *("SELECT 0", "SET gone 1 PXAT 1000", "SET a 1 EX 1800", "XADD stream * f v"),
        *("HSET hash f 1 g 2", "HEXPIRE hash 0 FIELDS 1 f", "HSETEX empty PXAT 1 FIELDS 1 f 1"),
        *(f"SADD set m{number}" for number in range(600)),
        *(f"VADD vectors VALUES 2 1 {number} m{number}" for number in range(50)),
    )
    ctl("import", write_commands(tmp_path / "copy", lines), "--addr", target.address, "--yes")
    assert {key for _, key in target.data()} == {b"a", b"stream", b"hash", b"set", b"vectors"}


@pytest.mark.parametrize("name", ["a.aof", "a.aof.bak"])
def test_nothing_expires_in_an_aof(name: str, target: Side, ctl: Any, tmp_path: Path) -> None:
    lines = (
        "SELECT 0",
        "SET a 1 PXAT 1000",
        "PEXPIREAT a 2000",
        "MSETEX 1 a 1 EXAT 3",
        "INCR a",
        "PERSIST a",
    )
    ctl("import", write_commands(tmp_path / name, lines), "--addr", target.address, "--yes")
    assert target.call("GET", "a") == b"2"


@pytest.mark.parametrize(
    "lines",
    [
        "WATCH a; SET a 1; MULTI; SET a 2; EXEC",
        "MULTI; SET a 2; PUBLISH channel; EXEC",
        "MULTI; SET a 2; SELECT 1 0; EXEC",
        "MULTI; SET a 2; EXEC now",
        "MULTI; SET a 2; GET; EXEC",
        "MULTI; SET a 2; CLUSTER; EXEC",
        "MULTI; SET a 2; CLUSTER KEYSLOT; EXEC",
        "MULTI; SET a 2; CLUSTER MISTYPED; EXEC",
    ],
)
def test_a_transaction_that_a_server_aborts_is_not_imported(
    lines: str, target: Side, ctl: Any, tmp_path: Path
) -> None:
    path = write_commands(tmp_path / "pipe.resp", lines.split(";"))
    ctl("import", path, "--addr", target.address, "--yes", status=1)
    assert not target.data()


def test_a_watch_that_aborts_nothing_is_accepted(target: Side, ctl: Any, tmp_path: Path) -> None:
    path = write_commands(tmp_path / "pipe.resp", ["WATCH a", "MULTI", "INCR a", "CLUSTER INFO", "EXEC"] * 2)
    ctl("import", path, "--addr", target.address, "--yes")
    assert target.call("GET", "a") == b"2"
