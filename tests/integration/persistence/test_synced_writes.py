"""appendfsync always on real processes: what waits for a sync, what does not, and disks that fail."""

import resource
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from select import select
from typing import Any

import hiredis
import pytest

from connections import RawClient, raw_client
from preloaded import DISK, cut_power, preloaded
from shoal.testing import Error, Node, Server
from waiting import wait_until

THREADS = pytest.mark.parametrize("threads", [{}, {"worker-threads": 2}], ids=["alone", "workers"])
NewNode = Callable[..., Node]


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> str:
    return preloaded(DISK, tmp_path_factory.mktemp("disk"))


@pytest.fixture
def new_node(library: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[NewNode]:
    monkeypatch.setenv("LD_PRELOAD", library)
    with ExitStack() as stack:
        yield lambda config=(): stack.enter_context(Node(config=dict(config)))


def info(node: Server) -> dict[str, str]:
    return dict(line.split(":", 1) for line in node.call("INFO").decode().splitlines() if ":" in line)


def syncs(node: Server, log: str = "synced") -> int:
    return (node.directory / log).read_text().count("\n")


@contextmanager
def gated(node: Server) -> Iterator[None]:
    wait_until(lambda: info(node)["aof_pending_bio_fsync"] == "0", "earlier syncs have ended")
    (gate := node.directory / "gate").touch()
    yield
    gate.unlink()


def sent(node: Server, *request: str | int) -> RawClient:
    """A client whose request has been served."""
    client = raw_client(node)
    name = b"id=%d " % client.call("CLIENT", "ID")
    client.send(hiredis.pack_command(request))
    served = b" cmd=%b " % str(request[0]).lower().encode()
    lines = lambda: node.call("CLIENT", "LIST").splitlines()  # noqa: E731
    wait_until(lambda: any(line.startswith(name) and served in line for line in lines()), "it is served")
    return client


def have_replies(*clients: RawClient) -> bool:
    return bool(select([client.socket for client in clients], [], [], 0)[0])


def with_replica(new_node: NewNode) -> tuple[Node, Node]:
    primary, replica = new_node(), new_node()
    replica.call("REPLICAOF", primary.host, primary.port)
    wait_until(lambda: "AOF rewrite finished successfully" in replica.log, "the replica has its files")
    primary.call("SET", "old", "x" * 100_000)
    assert primary.call("WAITAOF", 1, 1, 0) == [1, 1]
    return primary, replica


@THREADS
def test_only_what_shows_an_unsynced_write_waits_and_one_sync_confirms_a_group(
    new_node: NewNode, threads: dict[str, int]
) -> None:
    node = new_node(threads)
    node.call("SET", "old", 1)
    before = syncs(node)
    with gated(node):
        first = sent(node, "SET", "new", 1)
        wait_until(lambda: syncs(node, "begun") > before, "the first sync has begun")
        group = [sent(node, "INCR", f"key{number}") for number in range(10)]
        others = [sent(node, "GET", "new"), sent(node, "DBSIZE"), sent(node, "WAITAOF", 1, 0, 0)]
        assert node.call("GET", "old") == b"1"
        assert not have_replies(first, *group, *others)
    assert [each.reply() for each in (first, *group, *others)] == [b"OK", *[1] * 10, b"1", 12, [1, 0]]
    assert syncs(node) == before + 2


@pytest.mark.parametrize("slow", [0, 1], ids=["primary", "replica"])
def test_primary_and_replica_sync_in_parallel_and_a_write_waits_for_both(
    new_node: NewNode, slow: int
) -> None:
    nodes = primary, _ = with_replica(new_node)
    primary.call(
        "CONFIG", "SET", "min-replicas-to-acknowledge", 1, "min-replicas-acknowledge-timeout", 60_000
    )
    with gated(nodes[slow]):
        write = sent(primary, "SET", "new", 1)
        wait_until(lambda: all(info(node)["db0"].startswith("keys=2") for node in nodes), "both have it")
        assert nodes[1 - slow].call("GET", "new") == b"1"
        read = sent(nodes[slow], "GET", "new")
        assert nodes[slow].call("STRLEN", "old") == 100_000
        assert primary.call("WAIT", 1, 50) == 1 - slow
        assert not have_replies(write, read)
    assert [write.reply(), read.reply()] == [b"OK", b"1"]


@THREADS
def test_a_failed_sync_confirms_nothing_and_its_file_is_replaced(
    new_node: NewNode, threads: dict[str, int]
) -> None:
    node = new_node(threads)
    node.call("SET", "old", 1)
    (blocker := node.directory / "appendonlydir/temp-appendonly.aof.incr").mkdir()  # so no new file can begin
    with gated(node):
        write, read = sent(node, "SET", "new", 1), sent(node, "GET", "new")
        waitaof = sent(node, "WAITAOF", 1, 0, 0)
        (node.directory / "fails").touch()
    assert str(write.reply()).startswith("UNCONFIRMED")
    assert str(read.reply()).startswith("MISCONF")
    (node.directory / "fails").unlink()
    wait_until(lambda: "Can't rewrite" in node.log, "it has tried to recover")
    for request in (("SET", "other", 1), ("GET", "new")):
        with pytest.raises(Error, match=r"MISCONF.*Input/output error"):
            node.call(*request)
    assert node.call("GET", "old") == b"1"
    assert not have_replies(waitaof)
    blocker.rmdir()
    if info(node)["aof_rewrites_consecutive_failures"] not in ("0", "1"):
        raw_client(node).call("BGREWRITEAOF")  # it may be pausing for a minute
    assert waitaof.reply() == [1, 0]
    assert node.call("SET", "other", 1) == b"OK"
    assert not (node.directory / "appendonlydir/appendonly.aof.1.incr.aof").exists()
    node.kill()
    cut_power(node.directory)
    node.restart()
    assert node.call("MGET", "old", "new", "other") == [b"1"] * 3


def test_a_replica_whose_sync_fails_recovers_by_itself(new_node: NewNode) -> None:
    primary, replica = with_replica(new_node)
    with gated(replica):
        primary.call("SET", "new", 1)
        (replica.directory / "fails").touch()
    wait_until(lambda: "Fail to fsync" in replica.log, "the sync has failed")
    (replica.directory / "fails").unlink()
    assert primary.call("WAITAOF", 1, 1, 0) == [1, 1]
    assert "Writing the data to a new AOF" in replica.log


def test_a_rewrite_lists_its_increment_after_the_old_one_is_synced(new_node: NewNode) -> None:
    node = new_node()
    node.call("SET", "old", 1)
    manifest = node.directory / "appendonlydir/appendonly.aof.manifest"
    with gated(node):
        before = sent(node, "INCR", "n")
        node.call("BGREWRITEAOF")
        after = sent(node, "INCR", "n")
        assert node.call("GET", "old") == b"1"
        assert "2.incr" not in manifest.read_text()
    assert [before.reply(), after.reply()] == [1, 2]
    node.kill()
    cut_power(node.directory)
    node.restart()
    assert node.call("GET", "n") == b"2"


def limit_files(node: Server, size_bytes: int) -> None:
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))


@THREADS
def test_a_full_disk_refuses_writes_and_serves_what_is_confirmed(
    new_node: NewNode, threads: dict[str, int]
) -> None:
    node = new_node(threads)
    node.call("SET", "{a}old", "x" * 100_000)
    node.call("SET", "{a}expiring", 1, "EX", 1000)
    limit_files(node, 50_000)
    with pytest.raises(Error, match=r"UNCONFIRMED.*File too large"):
        node.call("SET", "new", 1)
    for request in (("SET", "other", 1), ("GET", "new")):
        with pytest.raises(Error, match=r"MISCONF.*File too large"):
            node.call(*request)
    node.advance_clock(2000)
    assert node.call("GET", "{a}expiring") is None
    assert node.call("STRLEN", "{a}old") == 100_000
    limit_files(node, resource.RLIM_INFINITY)
    wait_until(lambda: node.call("SET", "other", 1), "space is noticed", not_yet=Error)
    node.kill()
    cut_power(node.directory)
    node.restart()
    assert node.call("MGET", "new", "other") == [b"1", b"1"]


def test_a_replica_with_a_full_disk_takes_no_stream_until_it_has_space(new_node: NewNode) -> None:
    primary, replica = with_replica(new_node)
    limit_files(replica, 50_000)
    primary.call("SET", "new", "x" * 100_000)
    wait_until(lambda: info(replica)["master_link_status"] == "down", "it leaves")
    assert primary.call("WAIT", 1, 1) == 0
    limit_files(replica, resource.RLIM_INFINITY)
    assert primary.call("WAITAOF", 1, 1, 0) == [1, 1]


def test_syncs_beside_workers_and_rewrites(ready_node: Any, threaded: list[str], tmp_path: Path) -> None:
    arguments = ["--dir", str(tmp_path), *threaded]
    node = ready_node(*arguments, "--auto-aof-rewrite-min-size", "1kb")

    def count(key: str) -> None:
        client = node.connect()
        for number in range(1, 301):
            assert [client.call("INCR", key), client.call("GET", key)] == [number, b"%d" % number]

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, "abcd"))
    node.wait_for_log("AOF rewrite finished successfully")
    node.process.kill()
    node.process.wait()
    assert ready_node(*arguments).connect().call("MGET", *"abcd") == [b"300"] * 4
