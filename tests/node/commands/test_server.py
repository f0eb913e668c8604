"""Databases as a whole, TIME, LOLWUT, DEBUG, SHUTDOWN; their errors are compared in tests/compat."""

import time

import pytest

from node.config.table import CLUSTER_ENABLED, ENABLE_DEBUG_COMMAND
from propagated import on_propagated

_DENIED = "ERR DEBUG command not allowed."


@pytest.fixture
def propagated(node):
    """What is propagated, as (database, command)."""
    heard: list[tuple[int, list[bytes]]] = []
    on_propagated(node, lambda index, command: heard.append((index, command)))
    return heard


@pytest.mark.parametrize("mode", [[], ["SYNC"], ["async"]])
def test_flushdb_empties_one_database(client, node, mode):
    client.call("SET", "a", 1)
    client.call("SELECT", 1)
    client.call("SET", "b", 2, "PX", 1000)
    assert client.raw("FLUSHDB", *mode) == b"+OK\r\n"
    assert [database.count for database in node.databases[:2]] == [1, 0]
    node.databases[1].check()


@pytest.mark.parametrize("mode", [[], ["SYNC"], ["async"]])
def test_flushall_empties_all(client, node, mode):
    client.call("SET", "a", 1)
    client.call("SELECT", 1)
    client.call("SET", "b", 2)
    assert client.raw("FLUSHALL", *mode) == b"+OK\r\n"
    assert sum(database.count for database in node.databases) == 0
    assert client.call("DBSIZE") == 0


@pytest.mark.usefixtures("nothing_waits")
def test_async_frees_later(client, node):
    client.call("MSET", "a", 1, "b", 2)
    client.call("FLUSHALL", "ASYNC")
    assert node.lazyfree.pending == 2
    assert b"lazyfree_pending_objects:2" in client.call("INFO", "memory")
    assert node.lazyfree.work(1.0) is False
    assert node.lazyfree.pending == 0


def test_flushes_are_propagated_even_when_there_was_nothing(client, propagated):
    client.call("FLUSHALL")
    client.call("SELECT", 2)
    client.call("FLUSHDB", "SYNC")
    assert propagated == [(0, [b"FLUSHALL"]), (2, [b"FLUSHDB", b"SYNC"])]


def test_swapdb(client, node, propagated):
    client.call("SET", "k", "zero", "EX", 100)
    assert client.raw("SWAPDB", 0, 1) == b"+OK\r\n"
    assert client.call("GET", "k") is None
    client.call("SELECT", 1)
    assert client.call("GET", "k") == b"zero"
    assert client.call("TTL", "k") == 100
    assert propagated[-1][1] == [b"SWAPDB", b"0", b"1"]
    for database in node.databases[:2]:
        database.check()


def test_swapdb_is_not_for_clusters(client, node):
    node.config.store(CLUSTER_ENABLED, True)
    assert client.error("SWAPDB", 0, 0).startswith("ERR SWAPDB is not allowed in cluster mode. Let the")


def test_time_is_the_time(client):
    before_us = time.time_ns() // 1000
    seconds, micros = client.call("TIME")
    assert before_us <= int(seconds) * 1_000_000 + int(micros) <= time.time_ns() // 1000


TWO_LOOKS = """
    local function look()
        local time = redis.call('TIME')
        return {time[1] * 1e6 + time[2], tonumber(redis.call('INFO', 'server'):match('time_usec:(%d+)'))}
    end
    local first = look()
    for _ = 1, 10000 do end
    return {first, look()}
"""


def _time_us(reply):
    return int(reply[0]) * 1_000_000 + int(reply[1])


@pytest.mark.parametrize("script", [("EVAL", TWO_LOOKS, 0), ("FCALL", "look", 0)], ids=["script", "function"])
def test_time_stands_still_in_a_script_and_passes_around_it(client, script):
    library = f"#!lua name=clock\nredis.register_function('look', function() {TWO_LOOKS} end)"
    client.call("FUNCTION", "LOAD", library)
    for _ in range(2):
        before_us = _time_us(client.call("TIME"))
        first, second = client.call(*script)
        assert before_us < first[0] < _time_us(client.call("TIME"))
        assert first == second == [first[0]] * 2


def test_time_stands_still_in_a_transaction_and_its_scripts(client):
    for request in (["MULTI"], ["TIME"], ["EVAL", TWO_LOOKS, 0], ["TIME"]):
        client.call(*request)
    queued_us = time.time_ns() // 1000
    first, looks, last = client.call("EXEC")
    assert first == last
    assert looks == [[_time_us(first)] * 2] * 2
    assert queued_us <= _time_us(first) < _time_us(client.call("TIME"))


def test_time_passes_after_a_script_that_fails(client):
    client.error("EVAL", "redis.call('TIME') error('no')", 0)
    now_us = time.time_ns() // 1000
    assert _time_us(client.call("TIME")) >= now_us


@pytest.mark.parametrize("args", ["", "VERSION 5", "40 8", "version 6 1 1", "-5 999999"])
def test_lolwut_draws_and_reports_the_version(client, args):
    text = client.call("LOLWUT", *args.split()).decode()
    assert "Redis ver. 8.8.0" in text
    assert all(len(line) <= 200 for line in text.splitlines())


class TestDebug:
    @pytest.fixture
    def debugged(self, client, node):
        node.config.store(ENABLE_DEBUG_COMMAND, "local")
        return client

    def test_which_clients_may_use_it(self, client, node):
        assert client.error("DEBUG", "JMAP").startswith(_DENIED)
        node.config.store(ENABLE_DEBUG_COMMAND, "local")
        assert client.raw("DEBUG", "JMAP") == b"+OK\r\n"
        client.server_side.address = b"192.0.2.1:7"
        assert client.error("DEBUG", "JMAP").startswith(_DENIED)
        node.config.store(ENABLE_DEBUG_COMMAND, "yes")
        assert client.raw("DEBUG", "JMAP") == b"+OK\r\n"

    def test_sleep_stops_the_server(self, debugged):
        before_s = time.monotonic()
        assert debugged.raw("DEBUG", "SLEEP", "0.01") == b"+OK\r\n"
        assert time.monotonic() - before_s >= 0.01

    def test_object(self, debugged):
        debugged.call("SET", "k", "v" * 50)
        propagated = debugged.call("DEBUG", "OBJECT", "k")
        assert b"encoding:raw serializedlength:" in propagated
        assert debugged.error("DEBUG", "OBJECT", "missing") == "ERR no such key"

    def test_object_shows_the_idle_time_only_if_it_is_recorded(self, debugged, advance):
        debugged.call("SET", "k", "v")
        assert b"lru" not in debugged.call("DEBUG", "OBJECT", "k")
        debugged.call("CONFIG", "SET", "track-idle-time", "yes")
        debugged.call("GET", "k")
        used_s = debugged.node.clock.now_ms // 1000
        advance(7000)
        assert b" lru:%d lru_seconds_idle:7 " % (used_s % 2**24) in debugged.call("DEBUG", "OBJECT", "k")

    def test_active_expiry_can_be_switched(self, debugged, node, advance):
        debugged.call("SET", "k", "v", "PX", 10)
        advance(1000)
        debugged.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        node.cron.expire(1.0)
        assert node.databases[0].count == 1
        debugged.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        node.cron.expire(1.0)
        assert node.databases[0].count == 0

    def test_what_is_not_there_says_so(self, debugged):
        assert (
            debugged.error("DEBUG", "NOSUCH")
            == "ERR unknown subcommand or wrong number of arguments for 'NOSUCH'. Try DEBUG HELP."
        )
        assert debugged.error("DEBUG", "ERROR", "MY fault") == "MY fault"


class TestShutdown:
    def test_it_is_requested_and_never_answered(self, client, node):
        assert client.raw("SHUTDOWN", "NOSAVE") is None
        assert client.server_side.blocked is not None
        assert node.lifecycle.is_ending

    def test_abort_sets_the_client_free(self, client, node, new_client):
        client.raw("SHUTDOWN")
        assert new_client().raw("SHUTDOWN", "ABORT") == b"+OK\r\n"
        assert client.transport.sent == b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n"
        assert not node.lifecycle.is_ending
        assert new_client().error("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."

    def test_a_client_that_leaves_is_forgotten(self, client, node):
        client.raw("SHUTDOWN")
        node.clients.remove(client.server_side)
        assert node.lifecycle.on_failure == []

    def test_it_cannot_be_unblocked(self, client, new_client):
        client.raw("SHUTDOWN")
        assert new_client().call("CLIENT", "UNBLOCK", client.server_side.id) == 0
