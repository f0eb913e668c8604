"""A node survives the removal of a long name for whose copies it has no memory."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from address_space import room_of
from waiting import wait_until

MB = 1 << 20
NAME = b"{a}" + os.urandom(20 * MB).hex().encode()
SLOT = 15495
OPTIONS = ("--save", "", "--enable-debug-command", "yes", "--auto-aof-rewrite-percentage", "0")


@pytest.fixture
def node(ready_node):
    return ready_node(*OPTIONS)


@pytest.fixture
def call(node):
    call = node.connect().call
    call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    return call


def room(node, size_mb: int = 25):
    node.connect().call("MEMORY", "PURGE")
    return room_of(node.process.pid, size_mb * MB)


def listener(node, *request):
    client = node.connect()
    client.call("HELLO", 3)
    client.call(*request)
    return client


def aof_bytes(call) -> int:
    return int(call("INFO", "persistence").partition(b"aof_current_size:")[2].split()[0])


def expire(call, keys_left: int = 0) -> None:
    call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    wait_until(lambda: call("DBSIZE") == keys_left)


@pytest.mark.parametrize("is_evicted", [False, True])
def test_only_the_subscribers_of_a_key_are_disconnected(node, call, is_evicted):
    call("SET", NAME, 1, "PX", 10**7 if is_evicted else 1)
    call("CONFIG", "SET", "notify-keyspace-events", "KEA")
    patterns = "__keyspace@0__:{a}*", "__keyevent@*", "__keyspace@0__:other*"
    clients = [listener(node, "PSUBSCRIBE", pattern) for pattern in patterns]
    with room(node):
        if is_evicted:
            call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "20mb")
        expire(call)
        wait_until(lambda: call("PUBSUB", "NUMPAT") == 1)
        assert clients[-1].call("PING") == b"PONG"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_only_the_subscribers_of_a_field_are_disconnected(node, call, is_deleted):
    call("HSETEX", "k", "PX", 10**7 if is_deleted else 1, "FIELDS", 1, NAME, 1)
    call("CONFIG", "SET", "notify-keyspace-events", "KASTIV")
    kinds = "subkeyspace", "subkeyevent", "subkeyspaceitem", "subkeyspaceevent", "keyspace"
    clients = [listener(node, "PSUBSCRIBE", f"__{kind}@*") for kind in kinds]
    with room(node, 108 if is_deleted else 25):
        if is_deleted:
            assert call("HDEL", "k", NAME) == 1
        expire(call)
        wait_until(lambda: call("PUBSUB", "NUMPAT") == 1)
        assert clients[-1].reply()[-1] == (b"hdel" if is_deleted else b"hexpired")


@pytest.mark.parametrize("mode", [(), ("BCAST",)])
def test_a_tracking_client_forgets_all_keys(node, call, mode):
    call("SET", NAME, 1)
    client = listener(node, "CLIENT", "TRACKING", "on", *mode)
    client.call("GET", NAME)
    with room(node):
        call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "20mb")
        assert list(client.reply()) == [b"invalidate", None]
        assert call("DBSIZE") == 0


def test_it_leaves_an_index(node, call):
    call("FT.CREATE", "i", "PREFIX", 1, "{a}", "SCHEMA", "f", "TAG")
    call("HSET", NAME, "f", 1)
    with room(node):
        assert str(call("FT.DROPINDEX", "i", "DD")).startswith("OOM")
        call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "20mb")
        wait_until(lambda: call("DBSIZE") == 0)
        assert call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [0]


def test_a_primary_drops_its_index_with_the_documents(node, call):
    """Shoal itself would send a DEL for each."""
    call("FT.CREATE", "i", "PREFIX", 1, "{a}", "SCHEMA", "f", "TAG")
    call("FT.CREATE", "all", "SCHEMA", "f", "TAG")
    for key in (NAME, "{a}", "other"):
        call("HSETEX", key, "EX", 1000, "FIELDS", 1, "f", 1)
        call("EXPIRE", key, 1000)
    call("SAVE")
    snapshot = Path(call("CONFIG", "GET", "dir")[1].decode(), "dump.rdb").read_bytes()
    with socket.create_server(("127.0.0.1", 0)) as server:
        call("REPLICAOF", *server.getsockname())
        with server.accept()[0] as primary, primary.makefile("rb") as lines:
            replies = {b"PING": b"+PONG\r\n", b"REPLCONF": b"+OK\r\n"}
            while (line := next(lines).strip()) != b"PSYNC":
                primary.sendall(replies.get(line, b""))
            primary.sendall(b"+FULLRESYNC %b 0\r\n$%d\r\n%b" % (b"a" * 40, len(snapshot), snapshot))
            wait_until(lambda: b"master_link_status:up" in call("INFO", "replication"))
            assert call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [2]
            assert call("FT.SEARCH", "all", "*", "LIMIT", 0, 0) == [3]
            call("CONFIG", "SET", "appendonly", "yes")
            wait_until(lambda: aof_bytes(call) > MB)
            with room(node):
                primary.sendall(b"*3\r\n$12\r\nFT.DROPINDEX\r\n$1\r\ni\r\n$2\r\nDD\r\n")
                wait_until(lambda: call("FT._LIST") == [b"all"])
                assert b"keys=1,expires=1" in call("INFO", "keyspace")
            assert call("FT.SEARCH", "all", "*", "NOCONTENT") == [1, b"other"]
    call("REPLICAOF", "NO", "ONE")
    assert call("DEBUG", "LOADAOF") == b"OK"
    assert call("KEYS", "*") == [b"other"]


def test_a_new_index_leaves_it_out(node, call):
    for key in (NAME, "short"):
        call("HSET", key, "f", 1)
    with room(node):
        call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
        assert call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"short"]


def test_a_digest_is_refused(node, call):
    call("SET", NAME, 1)
    with room(node):
        assert str(call("DEBUG", "DIGEST")).startswith("OOM")


def test_it_leaves_a_full_tracking_table(node, call):
    client = listener(node, "CLIENT", "TRACKING", "on")
    for key in (NAME, NAME + b"2"):
        client.call("GET", key)
    with room(node):
        assert call("CONFIG", "SET", "tracking-table-max-keys", 1) == b"OK"
        assert list(client.reply()) == [b"invalidate", None]


def test_its_expired_fields_wait_for_memory(node, call):
    for key in (NAME, "later"):
        call("HSETEX", key, "PX", 1, "FIELDS", 1, "f", 1)
    with room(node):
        expire(call, 1)
    with room(node, 125):
        assert str(call("HGET", NAME, "f")).startswith("OOM")
    expire(call)


def test_a_snapshot_gives_way(node, call):
    call("SET", NAME, 1, "PX", 1)
    call("CONFIG", "SET", "rdb-key-save-delay", 10**8)
    call("BGSAVE")
    with room(node):
        expire(call)
        call("CONFIG", "SET", "rdb-key-save-delay", 0)
        wait_until(lambda: b"rdb_changes_since_last_save:0" in call("INFO", "persistence"))


def test_a_save_fails(node, call):
    call("SET", NAME, 1)
    with room(node):
        assert str(call("SAVE")).startswith("ERR")
    assert call("SAVE") == b"OK"


class TestInCluster:
    @pytest.fixture
    def node(self, ready_node):
        return ready_node(*OPTIONS, "--cluster-enabled", "yes", "--appendonly", "yes")

    @pytest.fixture
    def peer(self, ready_node):
        return ready_node(*OPTIONS, "--cluster-enabled", "yes", "--appendonly", "yes")

    @pytest.fixture
    def other(self, peer, call):
        other = peer.connect().call
        call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        call("CLUSTER", "MEET", "127.0.0.1", peer.port)
        wait_until(lambda: all(b"state:ok" in each("CLUSTER", "INFO") for each in (call, other)))
        wait_until(lambda: other("CLUSTER", "MYID") in call("CLUSTER", "NODES"))
        return other

    @pytest.mark.parametrize("room_mb", [25, 120])
    def test_a_move_fails(self, node, call, other, room_mb):
        call("SET", "{a}", 1)
        call("CONFIG", "SET", "rdb-key-save-delay", 10**8)
        call("SET", NAME, 1, "PX", 1)
        call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", other("CLUSTER", "MYID"))
        wait_until(lambda: b"current_save_keys_total:2" in call("INFO", "persistence"))
        with room(node, room_mb):
            expire(call, 1)
            wait_until(lambda: b"failed" in call("CLUSTER", "GETSLOTMIGRATIONS")[0])
            assert call("GET", "{a}") == b"1"

    def test_a_granted_move_goes_on(self, node, call, other):
        """Its target may own the slot already, so the source must not open it again."""
        call("CONFIG", "SET", "slot-migration-max-pause", 300_000)
        other("DEBUG", "SLOTMIGRATION", "PREVENT-FAILOVER", 1)
        call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", other("CLUSTER", "MYID"))
        wait_until(lambda: b"failover-granted" in call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        with room(node, 120):
            assert call("SET", "b", NAME) == b"OK"
        assert b"failover-granted" in call("CLUSTER", "GETSLOTMIGRATIONS")[0]

    def test_its_import_is_discarded(self, call, peer, other):
        call("SET", NAME, 1)
        call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", other("CLUSTER", "MYID"))
        wait_until(lambda: aof_bytes(other) > len(NAME))
        with room(peer):
            call("CLUSTER", "CANCELSLOTMIGRATIONS")
            wait_until(lambda: aof_bytes(other) > 2 * len(NAME))

    def test_its_slot_is_trimmed(self, node, call, other):
        call("SET", NAME, 1)
        client = listener(node, "CLIENT", "TRACKING", "on")
        client.call("GET", NAME)
        with room(node):
            assert str(call("CLUSTER", "GETKEYSINSLOT", SLOT, 1)).startswith("OOM")
            call("CLUSTER", "DELSLOTS", SLOT)
            assert list(client.reply()) == [b"invalidate", None]
        with room(node):
            assert call("DBSIZE") == 1
            assert call("TRIMSLOTS", "RANGES", 1, SLOT, SLOT) == b"OK"
            assert call("DBSIZE") == 0

    def test_its_slot_moves_away(self, node, call, other):
        call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
        call("HSETEX", NAME, "EX", 1000, "FIELDS", 1, "f", 1)
        call("HSET", "{a}", "f", 1)
        call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", other("CLUSTER", "MYID"))
        wait_until(lambda: b"waiting-to-pause" in call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        before = aof_bytes(call)
        with room(node):
            assert str(call("CLUSTER", "FLUSHSLOT", SLOT)).startswith("OOM")
            call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
            wait_until(lambda: call("DBSIZE") == 0 and aof_bytes(call) > before + len(NAME))
            assert call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [2]
