"""`import --cutover`: afterwards nobody can write where nobody copies, or all is as before."""

import os
import resource
import secrets
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from redis import Connection, Redis
from redis.cluster import RedisCluster
from redis.exceptions import ResponseError

from ctl.core.execute.connect.fleet import Fleet
from ctl.importing.execute.cutover import REFUSING, SourceWrites
from ctl.snapshot import parse_info
from seeded import slow_after
from shoal.testing import Cluster, Node
from waiting import PACE_S, wait_until

pytestmark = pytest.mark.costly

SERVERS = ["shoal", "redis-8/redis-server", "valkey-9/valkey-server", "redis-server"]
CLUSTERS = ["redis-8/redis-server", "valkey-9/valkey-server", "shoal"]


@contextmanager
def writing(source: Any) -> Iterator[dict[str, int]]:
    """A client that increments a counter for as long as it may: `acknowledged`, `refused`."""
    seen = {"acknowledged": 0, "refused": 0}
    ended = threading.Event()

    def write() -> None:
        with Redis(port=source.port) as client:
            while not ended.wait(PACE_S):
                try:
                    client.incr("counter")
                    seen["acknowledged"] += 1
                except ResponseError:
                    seen["refused"] += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield seen
    finally:
        ended.set()
        writer.join()


@pytest.mark.guarantee
@pytest.mark.parametrize("name", slow_after(2, SERVERS))
def test_a_source_refuses_writes_after_the_cut_over(name: str, start: Any, target: Any) -> None:
    """Every write that was acknowledged is in the cluster; no later one is taken."""
    source = start(name)
    source.config_set("min-replicas-max-lag", 0)
    source.set("a", 1)
    with writing(source) as seen:
        wait_until(lambda: seen["acknowledged"] > 20)
        done = target.json("import", source.address, "--cutover", "--yes", "--pause", "60")
        wait_until(lambda: seen["refused"] > 20)
    assert done["refuse_writes"] == [source.address]
    assert f"`ctl cluster import {source.address} --reopen`" in done["notes"][0]
    with RedisCluster(host="127.0.0.1", port=target.cluster.nodes[0].port) as cluster:
        assert int(cluster.get("counter")) == seen["acknowledged"] == int(source.get("counter"))
    with pytest.raises(ResponseError, match="Not enough good replicas"):
        source.set("a", 2)
    assert "refuses writes after a cut-over" in target("import", source.address, "--dry-run", "--replace")
    assert "already refuses writes" in target("import", source.address, "--cutover", "--yes", status=1)

    said = target("import", source.address, "--reopen", "--yes")
    assert f"{source.address} accepts writes again" in said
    assert source.set("a", 2)
    settings = source.config_get("min-replicas-*")
    assert (settings["min-replicas-to-write"], settings["min-replicas-max-lag"]) == ("0", "0")


@pytest.mark.slow
@pytest.mark.parametrize("name", slow_after(1, CLUSTERS))
def test_a_source_cluster_refuses_writes_on_all_its_nodes(
    name: str, target: Any, tmp_path: Path, free_run: Callable[[int], int], request: pytest.FixtureRequest
) -> None:
    """On replicas too: one that takes over would take writes."""
    from programs import program

    source = type(target)(tmp_path / "source")
    server = [] if name == "shoal" else ["--server", program(name)]
    source("create", *server, "--nodes", "6", "--replicas", "1", "--base-port", str(free_run(6)))
    request.addfinalizer(lambda: source("destroy", "--yes", "--timeout", "0.5"))
    where = f"127.0.0.1:{source.cluster.nodes[0].port}"
    with RedisCluster(host="127.0.0.1", port=source.cluster.nodes[0].port) as client:
        for number in range(50):
            client.set(f"k:{number}", number)
        done = target.json("import", where, "--cutover", "--yes")
        assert (done["keys"], len(done["refuse_writes"])) == (50, 3)
        for node in source.cluster.nodes:
            with Redis(port=node.port) as one:
                assert int(one.config_get("min-replicas-to-write")["min-replicas-to-write"]) >= 2_000_000_000
        with pytest.raises(ResponseError, match="Not enough good replicas"):
            client.set("k:1", 2)
        target("import", where, "--reopen", "--yes")
        assert client.set("k:1", 2)


def interrupt(number: int) -> Callable[[Any], None]:
    return lambda _: os.kill(os.getpid(), number)


def lose(source: Any) -> None:
    """Breaks the link that the writes come by."""
    source.client_kill_filter(_type="replica")


@pytest.mark.guarantee
@pytest.mark.parametrize("step", slow_after(2, ["pause", "refuse", "offsets"]))
@pytest.mark.parametrize(
    ("event", "status"),
    [
        pytest.param(interrupt(signal.SIGINT), 130, id="ctrl-c"),
        pytest.param(interrupt(signal.SIGHUP), 130, id="terminal-lost", marks=pytest.mark.slow),
        pytest.param(lose, 3, id="link-lost"),
    ],
)
def test_an_interrupted_cutover_leaves_the_source_unchanged(
    step: str,
    event: Callable[[Any], None],
    status: int,
    start: Any,
    target: Any,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    source = start("valkey-9/valkey-server")
    source.set("a", 1)
    work = getattr(SourceWrites, step)

    async def stopped(writes: SourceWrites, *args: Any) -> Any:
        result = await work(writes, *args)
        event(source)
        return result

    monkeypatch.setattr(SourceWrites, step, stopped)
    said = target("import", source.address, "--cutover", "--yes", status=status)
    assert "the cut-over did not happen" in said
    assert f"{source.address} still accepts writes" in said
    with Redis(port=source.port, socket_timeout=5) as client:
        assert client.set("a", 2)  # neither refused nor made to wait
    assert source.config_get("min-replicas-to-write") == {"min-replicas-to-write": "0"}


@pytest.mark.slow
def test_a_source_lost_during_the_cutover_is_reported(
    start: Any, target: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nobody knows then whether it refuses writes, and `--reopen` resolves that."""
    source = start("valkey-9/valkey-server")
    process = source.info("server")["process_id"]
    refuse = SourceWrites.refuse

    async def lost(writes: SourceWrites) -> None:
        await refuse(writes)
        os.kill(process, signal.SIGSTOP)

    monkeypatch.setattr(SourceWrites, "refuse", lost)
    said = target("import", source.address, "--cutover", "--yes", status=1)
    os.kill(process, signal.SIGCONT)
    assert f"{source.address} was lost and may refuse writes" in said
    assert f"`ctl cluster import {source.address} --reopen`" in said
    with pytest.raises(ResponseError):
        source.set("a", 1)
    target("import", source.address, "--reopen", "--yes")
    assert source.set("a", 1)


def test_a_cutover_starts_only_if_it_can_finish(start: Any, target: Any) -> None:
    """Said before a key is copied."""
    source = start("valkey-9/valkey-server")
    source.acl_setuser(
        "mover", enabled=True, nopass=True, keys=["*"], categories=["+@all"], commands=["-config|set"]
    )
    said = target(
        "import",
        source.address,
        "--cutover",
        "--yes",
        "--source-user",
        "mover",
        "--source-password",
        "x",
        status=1,
    )
    assert "CONFIG SET" in said
    assert sum(node["keys"] for node in target.json("status")["nodes"]) == 0
    replica = start("valkey-9/valkey-server", "--replicaof", "127.0.0.1", str(source.port))
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    said = target("import", replica.address, "--cutover", "--yes", status=1)
    assert f"Import from {source.address}" in said


def test_reopening_copies_nothing(target: Any) -> None:
    assert "makes no sense with it" in target("import", "127.0.0.1:1", "--reopen", "--replace", status=2)
    assert "--db" in target("import", "127.0.0.1:1", "--reopen", "--db", "0", status=2)
    for option in ("--yes", "--dry-run"):
        assert "connection refused" in target("import", "127.0.0.1:1", "--reopen", option, status=3)


@pytest.mark.guarantee
def test_a_reopened_source_stays_open_after_a_crash(target: Any) -> None:
    with Node(config={"repl-diskless-sync-delay": 0}) as source:
        target("import", source.address, "--cutover", "--yes")
        source.call("CONFIG", "REWRITE")  # as `ctl cluster stop` and sentinels do
        target("import", source.address, "--reopen", "--yes")
        source.kill()
        source.restart()
        source.call("SET", "a", 1)


@pytest.mark.cache_mode
@pytest.mark.slow
def test_reopening_saves_no_appendonly_without_an_aof(target: Any) -> None:
    with Node(config={"repl-diskless-sync-delay": 0}) as source:
        source.call("SET", "large", secrets.token_hex(500_000))
        target("import", source.address, "--cutover", "--yes")
        info = parse_info(source.call("INFO", "server").decode())
        resource.prlimit(int(info["process_id"]), resource.RLIMIT_FSIZE, (200_000, 200_000))
        source.call("CONFIG", "SET", "appendonly", "yes")
        assert "cannot write its AOF" in target("import", source.address, "--reopen", "--yes", status=1)
        assert "appendonly yes" not in Path(info["config_file"]).read_text()
        source.kill()


@pytest.mark.slow
@pytest.mark.parametrize("step", ["pause", "refuse"])
def test_a_failed_cutover_does_not_undo_another(
    step: str, start: Any, target: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two imports may split one source between two clusters."""
    source, work = start("shoal"), getattr(SourceWrites, step)

    async def overtaken(writes: SourceWrites, *args: Any) -> None:
        source.config_set("min-replicas-to-write", REFUSING)
        await work(writes, *args)
        os.kill(os.getpid(), signal.SIGINT)
        await trio.sleep_forever()

    monkeypatch.setattr(SourceWrites, step, overtaken)
    said = target("import", source.address, "--cutover", "--yes", status=130)
    with pytest.raises(ResponseError, match="Not enough good replicas"):
        source.set("a", 1)
    assert "still accepts writes" not in said


@pytest.mark.slow
@pytest.mark.parametrize("first", ["INCR", "GET"])
def test_a_transaction_across_shards_does_not_hold_up_the_pause(
    first: str, target: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It begins when only the shard that it reserves last is paused."""
    call, is_paused = Fleet.call, trio.Event()

    async def one_by_one(fleet: Fleet, node: Any, *args: Any, **options: Any) -> Any:
        if args[:2] == ("CLIENT", "PAUSE") and str(node) == owners[keys[0]].address:
            await is_paused.wait()
            client.send_packed_command(
                client.pack_commands([["MULTI"], [first, keys[0]], ["INCR", keys[1]], ["EXEC"]])
            )
            for each in 20 * [*owners.values()]:  # round trips, in which the transaction gets ahead
                each.call("PING")
        reply = await call(fleet, node, *args, **options)
        if args[:2] == ("CLIENT", "PAUSE"):
            is_paused.set()
        return reply

    config = {"repl-diskless-sync-delay": 0, "cluster-proxy-timeout": 200_000}  # reservations outlast ctl
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as source:
        owners = {key: source.primary_of(key) for key in "ab"}
        keys = sorted(owners, key=lambda key: owners[key].call("CLUSTER", "MYID"))
        client = Connection(port=source.proxy_port)
        monkeypatch.setattr(Fleet, "call", one_by_one)
        try:
            target("import", source.nodes[0].address, "--cutover", "--yes")
            assert [client.read_response() for _ in range(3)] == [b"OK", b"QUEUED", b"QUEUED"]
            with pytest.raises(ResponseError, match="NOREPLICAS"):
                client.read_response()
        finally:
            client.disconnect()
