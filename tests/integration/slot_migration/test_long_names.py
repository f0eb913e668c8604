"""A long key name is checked once, when it is created. Moves and replays survive long changes."""

import os
import socket
from pathlib import Path

import pytest

from address_space import room_of
from waiting import wait_until

pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]  # rewrites of an AOF would take memory

MB = 1 << 20
NAME = b"{a}" + os.urandom(20 * MB).hex().encode()
SLOT = 15495
OPTIONS = ("--enable-debug-command", "yes", "--auto-aof-rewrite-percentage", "0")


@pytest.fixture
def node(ready_node):
    return ready_node(*OPTIONS)


@pytest.fixture
def call(node):
    return node.connect().call


def room(node, size_mb: int = 25):
    node.connect().call("MEMORY", "PURGE")
    return room_of(node.process.pid, size_mb * MB)


def aof_bytes(call) -> int:
    return int(call("INFO", "persistence").partition(b"aof_current_size:")[2].split()[0])


def test_a_name_is_refused_without_memory_for_its_copies(node, call):
    name = NAME[: 20 * MB]
    call("SET", "k", 1)
    script = f"return redis.call('SET', string.rep('x', {len(name) // 2}), 1)"
    for request in (("SET", name, 1), ("RENAME", "k", name), ("EVAL", script, 0)):
        with room(node, 130):
            assert str(call(*request)).startswith("OOM not enough memory for a key name of this size")
    with room(node, 130):
        assert call("GET", name) is None
        assert call("SADD", "set", name) == 1
    call("SET", name, 1)
    with room(node, 130):
        assert call("INCR", name) == 2


def test_a_replica_takes_any_name(ready_node, node, call):
    replica = ready_node()
    copy = replica.connect().call
    call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    copy("REPLICAOF", "127.0.0.1", node.port)
    wait_until(lambda: b"master_link_status:up" in copy("INFO", "replication"))
    with room(replica, 300):
        call("SET", NAME, 1)
        wait_until(lambda: copy("DBSIZE") == 1)


def test_a_primary_drops_its_index_with_the_documents(node, call):
    """Shoal itself would send a DEL for each."""
    call("FT.CREATE", "i", "PREFIX", 1, "{a}", "SCHEMA", "f", "TAG")
    call("FT.CREATE", "all", "SCHEMA", "f", "TAG")
    for key in (*(NAME[:MB] + b"%d" % number for number in range(20)), "other"):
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
            assert call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [20]
            assert call("FT.SEARCH", "all", "*", "LIMIT", 0, 0) == [21]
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

    def test_a_move_fails_if_a_long_change_cannot_be_copied(self, node, call, other):
        call("SET", "{a}", 1)
        call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", other("CLUSTER", "MYID"))
        wait_until(lambda: b"waiting-to-pause" in call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        with room(node, 120):
            assert call("SET", "{a}long", NAME) == b"OK"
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
