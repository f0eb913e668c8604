"""A long string exists once: replies and the propagation log refer to it, and never see it change."""

import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest

from seeded import slow_after
from waiting import freeze, wait_until

MB = 1 << 20
VALUE = os.urandom(MB) * 24  # more than the buffers of a socket hold
OPTIONS = ("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")

Start = Callable[..., Any]


def packed(*requests: tuple[Any, ...]) -> bytes:
    return b"".join(map(hiredis.pack_command, requests))


def field(client: Any, name: str) -> int:
    return int(client.call("INFO").decode().partition(f"\n{name}:")[2].split()[0])


def peak_bytes(node: Any) -> int:
    return int(Path(f"/proc/{node.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10


def replica_of(start: Start, primary: Any, *options: str) -> Any:
    replica = start(*OPTIONS, "--replicaof", "127.0.0.1", str(primary.port), *options)
    client = replica.connect()
    wait_until(lambda: b"master_link_status:up" in client.call("INFO", "replication"), "the replica follows")
    return replica


@pytest.mark.parametrize("options", [(), ("NX",)], ids=["plain", "with arguments after it"])
def test_a_value_is_never_copied_on_its_way_to_files_replicas_and_readers(
    ready_node: Start, options: Any
) -> None:
    primary = ready_node(*OPTIONS)
    replica = replica_of(ready_node, primary)
    client, before = primary.connect(), [peak_bytes(primary), peak_bytes(replica)]
    request = packed(("SET", "k", VALUE, *options))
    client.send(request[:-5])
    observer = primary.connect()
    wait_until(
        lambda: b" qbuf=%d " % (len(request) - 5) in observer.call("CLIENT", "LIST"), "most has arrived"
    )
    client.send(request[-5:])
    assert client.reply() == b"OK"
    assert client.call("WAIT", 1, 0) == 1
    assert client.call("MGET", "k", "k") == [VALUE, VALUE]
    assert replica.connect().call("GET", "k") == VALUE
    for node, empty_bytes in zip((primary, replica), before, strict=True):
        assert peak_bytes(node) - empty_bytes < 1.75 * len(VALUE)  # the backlog has a part
    assert client.call("DEBUG", "LOADAOF") == b"OK"
    assert client.call("GET", "k") == VALUE


def test_a_value_that_a_worker_leaves_to_the_main_thread_is_not_copied(
    ready_node: Start, threaded: Any
) -> None:
    node = ready_node(*OPTIONS, *threaded)
    client, empty_bytes = node.connect(), peak_bytes(node)
    client.call("CONFIG", "SET", "import-mode", "yes")  # in which all requests run alone
    assert client.call("SET", "k", VALUE) == b"OK"
    assert peak_bytes(node) - empty_bytes < 1.5 * len(VALUE)


SHORT = [("INCR", "n")] * 5000  # more than one read takes
WRITES: dict[str, list[tuple[Any, ...]]] = {
    "SET EX": [("SET", "k", VALUE, "EX", 1000)],
    "MSET": [("MSET", "a", 1, "k", VALUE, "b", 2)],
    "APPEND": [("APPEND", "k", VALUE)],
    "MULTI": [("MULTI",), ("INCR", "n"), ("SET", "k", VALUE), *SHORT, ("EXEC",)],
    "SET GET": [("SET", "k", VALUE, "NX", "GET")],
    "SETEX": [("SETEX", "k", 1000, VALUE)],
    "GETSET": [("GETSET", "k", VALUE)],
    "MSETEX": [("MSETEX", 2, "a", 1, "k", VALUE, "PX", 10**6)],
    "later changes": [("SET", "a", VALUE), ("EXPIRE", "a", 1000), ("RENAME", "a", "k"), ("PERSIST", "k")],
    "MULTI with EX": [("MULTI",), ("PSETEX", "k", 10**6, VALUE), ("SELECT", 1), ("INCR", "n"), ("EXEC",)],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", slow_after(4, WRITES))
def test_no_way_of_storing_a_value_copies_it_nor_does_its_replay(ready_node: Start, name: str) -> None:
    options = (*OPTIONS, "--auto-aof-rewrite-percentage", "0")
    primary = ready_node(*options)
    replica = replica_of(ready_node, primary)
    client, empty_bytes = primary.connect(), peak_bytes(replica)
    client.send(packed(*WRITES[name], ("SELECT", 0), ("WAIT", 1, 0)))
    assert [client.reply() for _ in range(len(WRITES[name]) + 2)][-1] == 1
    assert client.call("WAITAOF", 1, 0, 0)[0] == 1  # a slow fsync postpones writes
    copy = shutil.copytree(primary.directory / "appendonlydir", primary.directory / "copy" / "appendonlydir")
    restarted = ready_node(*options, "--dir", str(copy.parent))
    nodes = primary, replica, restarted
    for node in nodes:
        assert node.connect().call("GET", "k") == VALUE
        assert peak_bytes(node) - empty_bytes < 1.75 * len(VALUE)  # the backlog has a part
    assert len({node.connect().call("DEBUG", "DIGEST") for node in nodes}) == 1


def test_a_transaction_of_long_and_short_requests_arrives_everywhere_as_it_ran(ready_node: Start) -> None:
    primary = ready_node(*OPTIONS)
    replica = replica_of(ready_node, primary)
    nodes = primary, replica, replica_of(ready_node, replica)
    client, value = primary.connect(), VALUE[: 2 * MB]
    requests = [
        ("SET", "a", value),
        ("SET", "b", value[1:]),
        ("SETRANGE", "a", 0, "edited"),
        ("XADD", "stream", "*", "one", value, "two", value[:20_000]),
        (
            "EVAL",
            "redis.set_repl(redis.REPL_NONE) redis.call('DEL', 'b') redis.call('SET', 'b', ARGV[1])",
            0,
            value[1:],
        ),
        ("SELECT", 1),
        ("SET", "c", value, "EX", 1000),
        ("GET", "c"),
    ]
    client.send(packed(("MULTI",), *requests, ("EXEC",), ("WAIT", 1, 0)))
    assert [client.reply() for _ in range(len(requests) + 3)][-2][-1] == value
    observers = [node.connect() for node in nodes]
    digest = client.call("DEBUG", "DIGEST")
    wait_until(lambda: observers[2].call("DEBUG", "DIGEST") == digest, "the replica's replica has all")
    assert observers[2].call("MGET", "a", "b") == [b"edited" + value[6:], value[1:]]
    assert client.call("DEBUG", "LOADAOF") == b"OK"
    assert client.call("DEBUG", "DIGEST") == digest
    assert [field(each, "sync_full") for each in observers] == [1, 1, 0]


def test_a_discarded_transaction_frees_its_long_requests(ready_node: Start) -> None:
    client = ready_node(*OPTIONS).connect()
    for request in (("MULTI",), ("SET", "k", VALUE), ("DISCARD",)):
        client.call(*request)
    wait_until(lambda: field(client, "used_memory") < 4 * MB, "the request is freed")


@pytest.mark.cache_mode  # it loads a snapshot
def test_a_file_is_loaded_without_a_second_copy(ready_node: Start) -> None:
    first = ready_node(*OPTIONS)
    client, empty_bytes = first.connect(), peak_bytes(first)
    for request in (("SET", "k", VALUE * 2, "EXAT", 2**32), ("SET", "small", "v"), ("SAVE",)):
        assert client.call(*request) == b"OK"
    second = ready_node(*OPTIONS, "--dir", str(first.directory), "--dbfilename", linked(first.directory))
    assert peak_bytes(second) - empty_bytes < 1.5 * len(VALUE * 2)
    client = second.connect()
    assert (client.call("MGET", "k", "small"), client.call("EXPIRETIME", "k")) == ([VALUE * 2, b"v"], 2**32)


def linked(directory: Path) -> str:
    (directory / "copy.rdb").hardlink_to(directory / "dump.rdb")
    return "copy.rdb"


@pytest.mark.parametrize(
    ("change", "after"),
    [
        (("SETRANGE", "k", len(VALUE) - 3, "new"), VALUE[:-3] + b"new"),
        (("APPEND", "k", "more"), VALUE + b"more"),
        (("BITFIELD", "k", "SET", "u8", 8 * len(VALUE) - 8, 120), VALUE[:-1] + b"x"),
        (("SET", "k", "short"), b"short"),
        (("FLUSHALL",), None),
    ],
    ids=["SETRANGE", "APPEND", "BITFIELD", "SET", "FLUSHALL"],
)
def test_a_waiting_reply_has_the_value_as_it_was(ready_node: Start, change: Any, after: bytes | None) -> None:
    node = ready_node(*OPTIONS)
    reader, writer = node.connect(), node.connect()
    writer.call("SET", "k", VALUE)
    reader.send(packed(("MULTI",), ("GET", "k"), ("GETRANGE", "k", -MB, -1), ("INCR", "asked"), ("EXEC",)))
    wait_until(lambda: writer.call("GET", "asked"), "the reply waits")
    writer.call(*change)
    assert writer.call("GET", "k") == after
    assert [reader.reply() for _ in range(5)][-1] == [VALUE, VALUE[-MB:], 1]
    wait_until(
        lambda: field(writer, "used_memory") < len(after or b"") * 1.2 + 4 * MB, "the old value is freed"
    )


def test_a_change_right_after_the_write_does_not_reach_the_replica_early(ready_node: Start) -> None:
    primary = ready_node(*OPTIONS)
    replica, client = replica_of(ready_node, primary).connect(), primary.connect()
    client.send(
        packed(("SET", "k", VALUE), ("BITFIELD", "k", "INCRBY", "u8", 8 * len(VALUE) - 8, 1), ("WAIT", 1, 0))
    )
    assert [client.reply() for _ in range(3)] == [b"OK", [(VALUE[-1] + 1) % 256], 1]
    assert replica.call("GET", "k") == client.call("GET", "k")


@pytest.mark.cache_mode
def test_late_readers_of_a_large_value_evict_nothing(ready_node: Start) -> None:
    node = ready_node(*OPTIONS, "--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru")
    client, readers = node.connect(), [node.connect() for _ in range(5)]
    client.call("MSET", *(part for number in range(5000) for part in (f"k{number}", "v" * 1000)))
    client.call("SET", "big", VALUE[: 5 * MB])
    for reader in readers:
        reader.send(packed(*[("GET", "big")] * 4, ("INCR", "asked")))
    wait_until(lambda: client.call("GET", "asked") == b"5", "the replies wait")
    assert (client.call("SET", "one", "more"), field(client, "evicted_keys")) == (b"OK", 0)
    assert readers[0].reply() == VALUE[: 5 * MB]


@pytest.mark.parametrize("size", [30_000, MB - 1, 3 * MB])
def test_a_compressed_string_is_restored_and_loaded(ready_node: Start, size: int) -> None:
    client, value = ready_node(*OPTIONS).connect(), b"x" * size
    client.call("SET", "k", value)
    for copy in ("a", "b"):
        assert client.call("RESTORE", copy, 0, client.call("DUMP", "k")) == b"OK"
    assert client.call("APPEND", "a", "y") == size + 1
    assert client.call("DEBUG", "RELOAD") == b"OK"
    assert client.call("MGET", "k", "a", "b") == [value, value + b"y", value]


def test_a_reply_that_refers_to_a_value_is_not_counted_as_a_buffer(ready_node: Start) -> None:
    node = ready_node(*OPTIONS)
    client, reader = node.connect(), node.connect()
    client.call("SET", "k", VALUE)
    reader.send(packed(("GET", "k"), ("GET", "k")))
    wait_until(lambda: field(client, "mem_clients_normal_shared") > len(VALUE), "the replies are waiting")
    assert field(client, "mem_clients_normal") < MB
    assert field(client, "used_memory_dataset") >= len(VALUE)


def test_a_value_that_replicas_wait_for_is_counted_once(ready_node: Start) -> None:
    primary = ready_node(*OPTIONS, "--repl-backlog-size", "1mb")
    replicas, client = [replica_of(ready_node, primary) for _ in range(2)], primary.connect()
    client.call("SET", "k", "short")
    assert client.call("WAIT", 2, 0) == 2
    for replica in replicas:
        freeze(replica.process.pid)
    try:
        client.call("SET", "k", VALUE * 2)
        wait_until(lambda: field(client, "client_recent_max_output_buffer") > MB, "the replicas lag")
        assert field(client, "mem_clients_slaves") < MB
        assert field(client, "used_memory_dataset") > 2 * len(VALUE) - MB
        client.call("DEL", "k")
        wait_until(lambda: field(client, "mem_clients_slaves") > len(VALUE), "only the replicas need it")
        assert field(client, "mem_clients_slaves") < 2 * len(VALUE) + MB
    finally:
        for replica in replicas:
            replica.process.send_signal(signal.SIGCONT)
