"""Clients that block on keys: what they get, and what is propagated and counted."""

import pytest

from node.resp.encode import command
from peers import run_until_idle
from propagated import on_propagated


class Crowd:
    """Named clients of one node."""

    def __init__(self, peer, names):
        self.node = peer.node
        self.peers = {name: peer.another() for name in names}

    def send(self, name, *requests):
        self.peers[name].send(b"".join(command(request.encode().split()) for request in requests))

    def got(self, name):
        return self.peers[name].received()

    def client(self, name):
        return self.peers[name].client

    def hang_up(self, name):
        self.peers[name].socket.close()
        run_until_idle(self.node)


@pytest.fixture
def crowd(new_peer):
    return Crowd(new_peer(), ["one", "two", "three", "boss"])


POPPED = b"*2\r\n$1\r\nq\r\n$1\r\n%b\r\n"


def test_workers_are_served_in_the_order_in_which_they_came(crowd):
    for name in ("one", "two", "three"):
        crowd.send(name, "BLPOP q 0")
    crowd.send("boss", "RPUSH q a b")
    assert crowd.got("boss") == b":2\r\n"
    assert [crowd.got(name) for name in ("one", "two", "three")] == [POPPED % b"a", POPPED % b"b", b""]
    crowd.send("one", "BLPOP q 0")
    crowd.send("boss", "RPUSH q c")
    assert (crowd.got("one"), crowd.got("three")) == (b"", POPPED % b"c")


def test_what_serving_one_changes_serves_another(crowd):
    crowd.send("one", "BLMOVE q r LEFT RIGHT 0")
    crowd.send("two", "BRPOP s r 0")
    crowd.send("boss", "RPUSH q a")
    assert crowd.got("one") == b"$1\r\na\r\n"
    assert crowd.got("two") == b"*2\r\n$1\r\nr\r\n$1\r\na\r\n"
    assert not crowd.node.blocking.count_keys()


def test_the_push_is_propagated_before_the_pop(crowd):
    propagated = []
    on_propagated(crowd.node, lambda db, args: propagated.append((db, *args)))
    crowd.send("one", "SELECT 3", "BLPOP q 5")
    crowd.send("boss", "SELECT 3", "RPUSH q a", "SET other 1")
    assert crowd.got("one") == b"+OK\r\n" + POPPED % b"a"
    assert propagated == [(3, b"RPUSH", b"q", b"a"), (3, b"LPOP", b"q"), (3, b"SET", b"other", b"1")]


def test_what_a_worker_sends_while_it_waits_is_answered_after_its_job(crowd):
    crowd.send("one", "BLPOP q 0")
    crowd.send("one", "PING", "BLPOP q 0")
    assert crowd.got("one") == b""
    crowd.send("boss", "RPUSH q a", "RPUSH q b")
    assert crowd.got("one") == POPPED % b"a" + b"+PONG\r\n" + POPPED % b"b"
    crowd.send("one", "ECHO x")
    assert crowd.got("one") == b"$1\r\nx\r\n"


def test_a_worker_that_is_gone_takes_nothing(crowd):
    crowd.send("one", "BLPOP q 0")
    crowd.send("two", "BLPOP q 0")
    crowd.hang_up("one")
    crowd.send("boss", "RPUSH q a")
    assert crowd.got("two") == POPPED % b"a"
    assert not crowd.node.clients.blocked_count


def test_a_worker_that_timed_out_continues(crowd):
    crowd.send("one", "BLPOP q 5")
    crowd.node.clock.now_ms += 5000
    crowd.node.timers.run_due(crowd.node.clock.now_ms)
    crowd.node.loop.end_turn()
    assert crowd.got("one") == b"*-1\r\n"
    crowd.send("one", "RPUSH q a", "BLPOP q 5")
    assert crowd.got("one") == b":1\r\n" + POPPED % b"a"


def test_a_key_of_another_type_is_skipped(crowd):
    crowd.send("one", "BLPOP q 0")
    crowd.send("boss", "SET q x", "DEL q", "RPUSH q a")
    assert crowd.got("one") == POPPED % b"a"


def test_a_client_that_watches_the_key_is_notified_of_it(crowd):
    crowd.send("two", "WATCH q", "MULTI", "PING")
    crowd.send("one", "BLPOP q 0")
    crowd.send("boss", "RPUSH q a")
    assert crowd.got("one") == POPPED % b"a"
    crowd.send("two", "EXEC")
    assert crowd.got("two").endswith(b"+QUEUED\r\n*-1\r\n")


def test_what_waits_is_counted_as_a_call(crowd):
    crowd.send("one", "BLPOP q 0")
    assert crowd.node.table.lookup(b"BLPOP").counts.calls == 1
    assert crowd.client("one").last_command.name == b"BLPOP"
    assert crowd.node.clients.blocked_count == 1
    assert crowd.client("one").blocked is not None


def test_readers_of_a_stream_and_of_a_group_get_the_entry(crowd):
    crowd.send("boss", "XGROUP CREATE x g $ MKSTREAM")
    crowd.send("one", "XREAD BLOCK 0 STREAMS x $")
    crowd.send("two", "XREADGROUP GROUP g c BLOCK 0 STREAMS x >")
    crowd.send("three", "XREADGROUP GROUP g d BLOCK 0 STREAMS x >")
    crowd.send("boss", "XADD x 1-1 f v")
    entry = b"*1\r\n*2\r\n$1\r\nx\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
    assert [crowd.got(name) for name in ("one", "two", "three")] == [entry, entry, b""]


UNITS = {
    "transaction": ["MULTI", "RPUSH q a", "RPUSH q b", "PUBLISH c x", "LPOP q", "SET w 1", "EXEC"],
    "script": [
        "EVAL redis.call('RPUSH','q','a','b');redis.call('PUBLISH','c',redis.call('TIME')[1]);"
        "redis.call('LPOP','q');redis.call('SET','w',1) 0"
    ],
}


@pytest.mark.parametrize("unit", UNITS)
def test_the_end_of_a_unit_serves_blocked_clients_and_touches_watchers(crowd, unit):
    for _ in range(2):  # the second time the script is known
        crowd.send("one", "BLPOP q 0")
        crowd.send("two", "WATCH w")
        crowd.send("boss", *UNITS[unit])
        assert crowd.got("one") == POPPED % b"b"
        crowd.send("two", "MULTI", "GET w", "EXEC")
        assert crowd.got("two").endswith(b"+QUEUED\r\n*-1\r\n")


def _ask(crowd, request):
    crowd.got("boss")
    crowd.send("boss", request)
    return crowd.got("boss")


def test_the_slow_log_has_a_command_when_its_wait_is_over(crowd):
    crowd.send("boss", "CONFIG SET slowlog-log-slower-than 0")
    crowd.send("one", "BLPOP q 0")
    crowd.send("two", "BRPOP r 0")
    assert b"POP" not in _ask(crowd, "SLOWLOG GET 100")
    crowd.send("boss", "RPUSH q a")
    assert crowd.got("one") == POPPED % b"a"
    crowd.hang_up("two")
    assert _ask(crowd, "SLOWLOG GET 100").count(b"BLPOP") == 1


def test_an_error_that_ends_a_wait_is_counted(crowd):
    crowd.send("one", "BLMOVE q text LEFT LEFT 0")
    crowd.send("two", "BLPOP r 0")
    crowd.send("boss", "SET text x", "RPUSH q a", f"CLIENT UNBLOCK {crowd.client('two').id} ERROR")
    assert crowd.got("one").startswith(b"-WRONGTYPE")
    info = _ask(crowd, "INFO stats errorstats commandstats").decode().splitlines()
    assert {"errorstat_WRONGTYPE:count=1", "errorstat_UNBLOCKED:count=1", "total_error_replies:2"} < set(info)
    waited = [line for line in info if line.startswith(("cmdstat_blmove:", "cmdstat_blpop:"))]
    assert [":calls=1," in line and "failed_calls=1" in line for line in waited] == [True, True]


@pytest.mark.parametrize(
    ("waits", "serves"),
    [("BLPOP q 0", "RPUSH q a"), ("BLMOVE q r LEFT LEFT 0", "RPUSH q a"), ("BZPOPMIN q 0", "ZADD q 1 a")],
)
def test_what_a_waiter_takes_is_one_change(crowd, waits, serves):
    crowd.send("one", waits)
    crowd.send("boss", serves)
    assert b"rdb_changes_since_last_save:2\r\n" in _ask(crowd, "INFO persistence")
