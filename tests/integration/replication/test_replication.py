"""Replication between real processes: this node, and redis-server, in every pairing."""

import contextlib
import os
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from held_snapshots import HELD_US
from programs import program
from shoal.testing.forks import Fork
from waiting import PACE_S, standing_still, wait_until

BIG = 30_000
NO_PINGS = ("--repl-ping-replica-period", "3600")  # a ping moves the offset


@dataclass
class Server:
    """A node or a redis-server of the test's own."""

    port: int
    log: Path
    process: subprocess.Popen[bytes] | Fork
    client: redis.Redis = field(init=False)

    def __post_init__(self) -> None:
        self.client = redis.Redis(port=self.port, socket_timeout=60, retry=Retry(NoBackoff(), 0))

    def follow(self, primary: Server | None) -> None:
        self.client.execute_command("REPLICAOF", *(("127.0.0.1", primary.port) if primary else ("NO", "ONE")))

    def role(self) -> list[Any]:
        return list(self.client.execute_command("ROLE"))

    def is_linked(self) -> bool:
        role = self.role()
        return role[0] == b"slave" and role[3] == b"connected"

    def offset(self) -> int:
        role = self.role()
        return int(role[1] if role[0] == b"master" else role[4])

    def info(self) -> dict[str, Any]:
        return dict(self.client.info("replication"))

    def logged(self) -> str:
        return self.log.read_text(errors="replace")

    def contents(self, database: int = 0) -> dict[bytes, bytes]:
        """Every key with its value, read one by one."""
        with redis.Redis(port=self.port, db=database, socket_timeout=60) as client:
            keys = list(client.scan_iter(count=1000))
            found: dict[bytes, bytes] = {}
            for at in range(0, len(keys), 1000):
                part = keys[at : at + 1000]
                found.update(zip(part, client.mget(part), strict=True))
        return found


@pytest.fixture
def start(
    free_port: Callable[[], int], tmp_path: Path, fork_node: Callable[..., Fork]
) -> Iterator[Callable[..., Server]]:
    """Starts a server (`shoal`, or `redis` where it is installed) with directives as arguments."""
    started: list[Server] = []

    def begin(kind: str, *arguments: str, password: str = "") -> Server:
        port = free_port()
        args = ["--port", str(port), "--bind", "127.0.0.1", *arguments]
        if kind != "shoal":
            args += ["--save", ""]  # this would make a node a cache
        directory = tmp_path / str(port)
        directory.mkdir()
        log = directory / "log"
        with log.open("wb") as out:
            if kind == "shoal":
                process = fork_node(args, output=out.fileno(), directory=directory)
            else:
                command = [program("redis-server"), *args]
                process = subprocess.Popen(command, stdout=out, stderr=out, cwd=directory)
        server = Server(port, log, process)
        if password:
            server.client = redis.Redis(port=port, password=password, socket_timeout=60)
        started.append(server)

        def answers() -> bool:
            assert process.poll() is None, server.logged()
            with contextlib.suppress(redis.ConnectionError):
                return bool(server.client.ping())
            return False

        wait_until(answers, "the server answers")
        return server

    yield begin
    for server in started:
        server.client.close()
        server.process.kill()
        server.process.wait()


@pytest.fixture(params=["shoal→shoal", "redis→shoal", "shoal→redis"])
def pair(
    request: pytest.FixtureRequest, start: Callable[..., Server]
) -> tuple[Callable[..., Server], Callable[..., Server]]:
    """What starts a primary, and what starts a replica."""
    if "redis" in request.param:
        request.getfixturevalue("redis_server_path")
    primary, _, replica = request.param.partition("→")
    return lambda *a: start(primary, *a), lambda *a: start(replica, *a)


Pair = tuple[Callable[..., Server], Callable[..., Server]]


def fill(server: Server, count: int) -> None:
    for at in range(0, count, 1000):
        server.client.mset({f"key:{n}": f"value-{n:060}" for n in range(at, min(at + 1000, count))})


@contextlib.contextmanager
def writing(server: Server) -> Iterator[list[int]]:
    """Writes from another thread meanwhile: new keys, and all over the old ones. Gives the number written."""
    written = [0]
    ended = threading.Event()

    def write() -> None:
        with redis.Redis(port=server.port, socket_timeout=60) as client:
            while not ended.wait(PACE_S):
                pipe = client.pipeline(transaction=False)
                for n in range(written[0], written[0] + 20):
                    pipe.set(f"during:{n}", n)
                    pipe.set(f"key:{n * 37 % BIG}", f"changed-{n}")
                pipe.execute()
                written[0] += 20

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield written
    finally:
        ended.set()
        thread.join()


def wait_in_step(primary: Server, *replicas: Server) -> None:
    """Until every replica is at the primary's offset: its own count of bytes, not only its data."""
    for replica in replicas:
        wait_until(lambda replica=replica: replica.is_linked(), "the replica is connected")
        wait_until(lambda replica=replica: replica.offset() == primary.offset(), "the replica is in step")


def test_small_data_set_and_stream(pair: Pair) -> None:
    """Snapshot, stream, several databases, offsets, WAIT, and what both sides say about it."""
    primary, replica = pair[0]("--repl-diskless-sync-delay", "0", *NO_PINGS), pair[1]()
    primary.client.set("before", "1")
    replica.client.set("own", "old")
    replica.follow(primary)
    wait_until(replica.is_linked, "the replica is connected")
    primary.client.set("after", b"\x00\r\n\xff" * 5)
    with redis.Redis(port=primary.port, db=5, socket_timeout=60) as other:
        other.set("elsewhere", "2")
        assert other.wait(1, 60_000) == 1
    assert replica.contents() == {b"before": b"1", b"after": b"\x00\r\n\xff" * 5}
    assert replica.contents(5) == {b"elsewhere": b"2"}
    wait_in_step(primary, replica)
    with pytest.raises(redis.ReadOnlyError):
        replica.client.set("k", "v")
    assert primary.role()[2][0][1] == b"%d" % replica.port
    said = replica.info()
    assert (said["role"], said["master_link_status"]) == ("slave", "up")
    assert said["slave_repl_offset"] == primary.info()["master_repl_offset"]


def test_big_data_set_under_load(pair: Pair) -> None:
    """Writes go on during the snapshot, and are all there, in order, afterwards."""
    primary, replica = pair[0]("--repl-diskless-sync-delay", "0"), pair[1]()
    fill(primary, BIG)
    with writing(primary) as written:
        replica.follow(primary)
        wait_until(replica.is_linked, "the replica is connected")
        at_link = written[0]
        wait_until(lambda: written[0] > at_link + 200, "more is written")
    assert written[0] > 0
    wait_in_step(primary, replica)
    assert replica.contents() == primary.contents()


def test_disk_backed_primary(pair: Pair) -> None:
    """repl-diskless-sync no: the length is sent before the snapshot."""
    primary, replica = pair[0]("--repl-diskless-sync", "no"), pair[1]()
    fill(primary, 15_000)
    replica.follow(primary)
    wait_in_step(primary, replica)
    assert replica.contents() == primary.contents()


def test_replica_continues_after_a_cut_link(pair: Pair) -> None:
    """From the backlog, without another snapshot."""
    primary, replica = pair[0]("--repl-diskless-sync-delay", "0"), pair[1]()
    replica.follow(primary)
    wait_until(replica.is_linked, "the replica is connected")
    primary.client.set("a", "1")
    wait_in_step(primary, replica)
    for round_ in range(3):
        for client in primary.client.client_list():
            if client["flags"] == "S":
                primary.client.client_kill(client["addr"])
        primary.client.set("a", f"round {round_}")
    wait_in_step(primary, replica)
    assert replica.contents() == {b"a": b"round 2"}
    stats = primary.client.info("stats")
    assert stats["sync_full"] == 1
    assert stats["sync_partial_ok"] >= 1


def test_transactions_are_atomic_on_replicas(pair: Pair) -> None:
    """Two counters that only move together are never seen apart, though the link is cut again and again."""
    primary = pair[0]("--repl-diskless-sync-delay", "0", "--repl-backlog-size", "100mb")
    replica = pair[1]()
    replica.follow(primary)
    wait_until(replica.is_linked, "the replica is connected")
    ended = threading.Event()

    def write() -> None:
        with redis.Redis(port=primary.port, socket_timeout=60) as client:
            while not ended.wait(PACE_S):
                several = client.pipeline(transaction=False)
                for _ in range(20):
                    several.execute_command("MULTI")
                    several.incr("a").set("x" * 200, "v", px=1).get("x" * 200).incr("b")
                    several.execute_command("EXEC")
                several.execute()

    thread = threading.Thread(target=write)
    thread.start()
    try:
        for _ in range(6):
            before = replica.client.get("a")
            wait_until(lambda before=before: replica.client.get("a") != before, "transactions arrive")
            for _ in range(30):
                a, b = replica.client.mget("a", "b")
                assert a == b
            links = [client for client in primary.client.client_list() if client["flags"] == "S"]
            for client in links:
                primary.client.client_kill(client["addr"])
            wait_until(replica.is_linked, "the replica is connected again")
    finally:
        ended.set()
        thread.join()
    wait_in_step(primary, replica)
    assert replica.client.mget("a", "b") == primary.client.mget("a", "b")
    assert primary.client.info("stats")["sync_full"] == 1


def test_what_is_published_is_received_at_replicas(pair: Pair) -> None:
    primary, replica = pair[0]("--repl-diskless-sync-delay", "0"), pair[1]()
    replica.follow(primary)
    wait_until(replica.is_linked, "the replica is connected")
    with replica.client.pubsub() as listener:
        listener.psubscribe("new*")
        assert listener.get_message(timeout=5)["type"] == "psubscribe"
        assert primary.client.publish("news", "hello") == 0
        message = listener.get_message(timeout=5)
        assert (message["channel"], message["data"]) == (b"news", b"hello")
    wait_in_step(primary, replica)


def test_chain(start: Callable[..., Server], redis_server_path: str) -> None:
    """A replica passes its primary's stream on; all count one set of offsets, whoever made them."""
    first, middle, last = start("shoal"), start("shoal"), start("shoal")
    redis_last = start("redis", "--repl-diskless-sync-delay", "0")
    first.client.set("a", "1")
    middle.follow(first)
    wait_until(middle.is_linked, "the middle is connected")
    redis_last.follow(middle)
    last.follow(redis_last)
    wait_until(lambda: last.is_linked() and redis_last.is_linked(), "the chain is connected")
    with redis.Redis(port=first.port, db=3) as other:
        other.set("b", "2")
    wait_in_step(first, middle, redis_last, last)
    for server in (middle, redis_last, last):
        assert server.contents() == {b"a": b"1"}
        assert server.contents(3) == {b"b": b"2"}


def test_siblings_continue_with_a_promoted_replica(start: Callable[..., Server]) -> None:
    """REPLICAOF NO ONE: the old history is known to the new primary, up to its own offset."""
    old, successor, sibling = start("shoal", *NO_PINGS), start("shoal"), start("shoal")
    for server in (successor, sibling):
        server.follow(old)
    wait_until(lambda: successor.is_linked() and sibling.is_linked(), "both are connected")
    old.client.set("a", "1")
    wait_in_step(old, successor, sibling)
    successor.follow(None)
    successor.client.set("b", "2")
    sibling.follow(successor)
    old.follow(successor)
    wait_in_step(successor, sibling, old)
    assert sibling.contents() == old.contents() == {b"a": b"1", b"b": b"2"}
    stats = successor.client.info("stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == (0, 2)


def test_wrong_password(start: Callable[..., Server]) -> None:
    """A clear line in the log, another try, and success as soon as the password is right."""
    primary = start("shoal", "--requirepass", "secret", password="secret")
    replica = start("shoal", "--masterauth", "wrong", "--replicaof", f"127.0.0.1 {primary.port}")
    wait_until(
        lambda: replica.logged().count("Unable to AUTH to MASTER: -WRONGPASS") >= 2, "it is told twice"
    )
    replica.client.config_set("masterauth", "secret")
    wait_until(replica.is_linked, "the replica is connected")


def test_a_port_that_speaks_something_else(
    start: Callable[..., Server], free_port: Callable[[], int]
) -> None:
    replica = start("shoal")
    with socket.create_server(("127.0.0.1", free_port())) as listener:
        replica.client.execute_command("REPLICAOF", "127.0.0.1", listener.getsockname()[1])
        for _ in range(2):  # it comes again
            connection, _ = listener.accept()
            with connection:
                connection.sendall(b"220 mail.example.com ESMTP ready\r\n" * 100)
                while connection.recv(65536):
                    pass
    assert "Error reply to PING from master: '220 mail.example.com ESMTP ready'" in replica.logged()
    assert replica.client.ping()


def test_expiry_is_the_primarys(pair: Pair) -> None:
    """A replica hides what has expired, and drops it when its primary says so."""
    primary, replica = pair[0]("--repl-diskless-sync-delay", "0"), pair[1]()
    replica.follow(primary)
    wait_until(replica.is_linked, "the replica is connected")
    primary.client.set("k", "v", px=150)
    primary.client.set("stays", "v", ex=1000)
    assert primary.client.wait(1, 60_000) == 1
    assert replica.client.pexpiretime("stays") == primary.client.pexpiretime("stays") > 0
    wait_until(lambda: replica.client.get("k") is None, "it is gone")
    wait_until(lambda: replica.client.dbsize() == 1, "it is dropped")


def is_saving(server: Server) -> bool:
    return bool(server.client.info("persistence")["rdb_bgsave_in_progress"])


def is_rewriting(server: Server) -> bool:
    info = server.client.info("persistence")
    return bool(info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"])


def begin_slow_snapshot(start: Callable[..., Server], *arguments: str) -> tuple[Server, socket.socket]:
    """A primary with a large data set, and a replica that has begun to be sent it and does not read."""
    primary = start("shoal", "--repl-diskless-sync-delay", "0", *arguments)
    for n in range(60):
        primary.client.set(f"large:{n}", os.urandom(512 * 1024))
    replica = socket.create_connection(("127.0.0.1", primary.port))
    replica.sendall(b"REPLCONF capa eof capa psync2\r\nPSYNC ? -1\r\n")
    wait_until(lambda: "Starting BGSAVE for SYNC" in primary.logged(), "the snapshot has begun")
    return primary, replica


def test_a_failed_snapshot_ends_the_synchronisation(start: Callable[..., Server], tmp_path: Path) -> None:
    """Writes force keys out, which can go neither to the replica nor to disk. The primary goes on."""
    (directory := tmp_path / "gone").mkdir()
    primary, replica = begin_slow_snapshot(start, "--dir", str(directory))
    shutil.rmtree(directory)
    for n in range(60):
        primary.client.append(f"large:{n}", "x")
    with replica, contextlib.suppress(ConnectionError):
        while replica.recv(1 << 20):
            pass
    assert f"SYNC failed: cannot buffer the snapshot in {directory}" in primary.logged()
    assert primary.info()["connected_slaves"] == 0
    assert not is_saving(primary)
    assert primary.client.get("large:1")


def test_a_replica_that_goes_away_ends_its_snapshot(start: Callable[..., Server]) -> None:
    primary, replica = begin_slow_snapshot(start)
    with replica:
        assert is_saving(primary)
    wait_until(lambda: "last replica dropped" in primary.logged())
    assert not is_saving(primary)
    assert primary.info()["connected_slaves"] == 0


def test_a_replica_that_takes_nothing_is_dropped(start: Callable[..., Server]) -> None:
    """repl-timeout holds during the snapshot too."""
    primary, replica = begin_slow_snapshot(start, "--repl-timeout", "1")
    with replica:
        wait_until(lambda: not is_saving(primary), "the snapshot has ended")
    assert "Disconnecting timedout replica (full sync)" in primary.logged()


@pytest.mark.parametrize("threads", ["1", "2"])
def test_the_stream_waits_on_disk_along_a_chain(start: Callable[..., Server], threads: str) -> None:
    """Later the same replica stalls, and catches up from memory while nothing more is written."""
    first, middle, last = (start("shoal", "--worker-threads", threads, *NO_PINGS) for _ in range(3))
    first.client.set("kept", "v")

    def write(count: int) -> None:
        for n in range(count):
            first.client.append(f"k{n}", os.urandom(100_000))

    for primary, replica in ((first, middle), (middle, last)):
        wait_until(lambda primary=primary: not is_rewriting(primary), "the delay would hold no rewrite")
        primary.client.config_set("rdb-key-save-delay", HELD_US)
        replica.follow(primary)
        wait_until(lambda primary=primary: is_saving(primary))
        write(20)
        wait_until(lambda primary=primary: primary.info()["repl_spilled_bytes"] > 1 << 20)
        primary.client.config_set("rdb-key-save-delay", 0)
        wait_in_step(first, replica)
        wait_until(lambda primary=primary: not primary.info()["repl_spilled_bytes"])
    with standing_still(last.process.pid):
        write(150)
        wait_in_step(first, middle)
    wait_in_step(first, last)
    assert last.contents() == first.contents()
    assert [each.client.info("stats")["sync_full"] for each in (first, middle)] == [1, 1]
