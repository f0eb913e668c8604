"""A node keeps room for the copies of its long key names, and refuses a name for which it has none."""

from __future__ import annotations

import os
from itertools import count

import pytest

from address_space import room_of
from waiting import wait_until

MB = 1 << 20
NAME = os.urandom(20 * MB)
VALUE = bytes(5 * MB)
NO_RESERVE = "OOM not enough memory beside the reserve for long key names"


@pytest.fixture(params=["1", "2"])
def node(request, ready_node):
    options = ("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")
    return ready_node("--save", "", "--worker-threads", request.param, *options)


@pytest.fixture
def call(node):
    return node.connect().call


def room(node, size_mb: int):
    node.connect().call("MEMORY", "PURGE")
    return room_of(node.process.pid, size_mb * MB)


def fill(call) -> int:
    """Adds large values until one is refused; returns how many."""
    return next(number for number in count() if call("SETRANGE", number, 3 * MB, "x") != 3 * MB + 1)


@pytest.mark.parametrize("listening", ["PSUBSCRIBE *", "CLIENT TRACKING on BCAST"])
def test_its_fields_expire_on_a_full_node_whose_listeners_do_not_read(node, call, listening):
    call("CONFIG", "SET", "notify-keyspace-events", "KEAST")
    call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    call("HSETEX", NAME, "PX", 1, "FIELDS", 1, "f", 1)
    listeners = [node.connect() for _ in range(5)]
    for listener in listeners:
        listener.call("HELLO", 3)
        listener.call(*listening.split())
    with room(node, 220):
        others = fill(call)
        call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: call("DBSIZE") == others)
        assert call("EXISTS", "missing") == 0


def test_a_full_node_saves_and_deletes_it(node, call):
    call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
    call("HSET", NAME, "f", 1)
    with room(node, 220):
        fill(call)
        assert call("SAVE") == b"OK"
    with room(node, 220):
        assert call("DEL", NAME) == 1


def test_a_name_without_room_is_refused(node, call):
    call("SET", "k", 1)
    script = f"return redis.call('SET', string.rep('x', {len(NAME) // 2}), 1)"
    for request in (("SET", NAME, 1), ("RENAME", "k", NAME), ("EVAL", script, 0)):
        with room(node, 130):
            assert str(call(*request)).startswith(NO_RESERVE)
    with room(node, 130):
        assert call("GET", NAME) is None
        assert call("SADD", "set", NAME) == 1
        assert call("APPEND", "value", VALUE) == len(VALUE)


def test_the_room_must_lie_beyond_maxmemory(node, call):
    with room(node, 500):
        call("CONFIG", "SET", "maxmemory", "300mb")
        assert str(call("SET", NAME, 1)) == NO_RESERVE
        call("CONFIG", "SET", "maxmemory", "80mb")
        assert call("SETNX", NAME, 1) == 1


@pytest.mark.parametrize("removal", [("DEL", NAME), ("FLUSHALL", "SYNC"), ("RENAME", NAME, "k")])
def test_a_loaded_name_has_the_reserve_until_it_goes(node, call, removal):
    call("SET", NAME, VALUE)
    call("DEBUG", "RELOAD")
    with room(node, 150):
        assert str(call("SET", "large", VALUE)) == NO_RESERVE
        assert call("SETNX", "small", 1) == 1
        assert call("GET", NAME) == VALUE
        call(*removal)
        assert call("SETNX", "large", VALUE) == 1


def test_a_replica_needs_no_reserve(ready_node, node, call):
    replica = ready_node("--save", "")
    copy = replica.connect().call
    call("SET", NAME, 1)
    with room(replica, 300):
        copy("REPLICAOF", "127.0.0.1", node.port)
        wait_until(lambda: b"master_link_status:up" in copy("INFO", "replication"))
        call("SET", NAME + b"2", VALUE)
        wait_until(lambda: copy("DBSIZE") == 2)
