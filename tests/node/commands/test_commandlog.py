"""SLOWLOG and COMMANDLOG. What entries of the slow log look like was recorded from redis-server 7.0.15."""

import time

import pytest


@pytest.fixture
def log(client):
    """Requests of the entries, the newest first, but for the log's own commands."""
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    client.call("SLOWLOG", "RESET")

    def requests() -> list[list[bytes]]:
        entries = client.call("SLOWLOG", "GET", -1)
        return [entry[3] for entry in entries if entry[3][0] != b"SLOWLOG"]

    return requests


def test_an_entry(client, log):
    client.call("CLIENT", "SETNAME", "me")
    client.call("SET", "a", "1")
    number, at_s, took_us, argv, address, name = client.call("SLOWLOG", "GET", 1)[0]
    older = client.call("SLOWLOG", "GET", 3)[2]
    assert (argv, address, name) == ([b"SET", b"a", b"1"], b"127.0.0.1:1", b"me")
    assert older[0] == number - 1
    assert abs(at_s - time.time()) < 60
    assert 0 <= took_us < 1_000_000


@pytest.mark.usefixtures("no_collections")
def test_only_what_takes_the_threshold_is_logged(client, node):
    def slow(_client, _argv) -> bytes:
        time.sleep(0.1)
        return b":0\r\n"

    node.table.lookup(b"LASTSAVE").run = slow
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000)
    client.call("LASTSAVE")
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 100_000)
    client.call("GET", "fast")
    start_s = time.monotonic()
    client.call("lastsave")
    took_us = (time.monotonic() - start_s) * 1e6
    client.call("CONFIG", "SET", "slowlog-log-slower-than", -1)
    client.call("LASTSAVE")
    [entry] = client.call("SLOWLOG", "GET")
    assert entry[3] == [b"lastsave"]
    assert 100_000 <= entry[2] <= took_us


def test_pipelined_requests_are_logged_each(client, log):
    client.feed(b"GET a\r\nGET b\r\nGET c\r\n")
    assert log() == [[b"GET", b"c"], [b"GET", b"b"], [b"GET", b"a"]]


def test_a_transaction_is_logged_by_its_commands(client, log):
    for request in (("MULTI",), ("GET", "a"), ("EXEC",)):
        client.call(*request)
    assert log() == [[b"GET", b"a"], [b"MULTI"]]


def test_what_is_rejected_is_not_logged_and_what_fails_is(client, log):
    client.error("GET")
    client.error("NOSUCH")
    client.call("SET", "a", 1)
    client.error("LPUSH", "a", 1)
    assert log() == [[b"LPUSH", b"a", b"1"], [b"SET", b"a", b"1"]]


def test_long_requests_are_shortened(client, log):
    client.call("RPUSH", "l", *range(40))
    client.call("SET", "a", "x" * 130)
    client.call("SET", "a", "x" * 128)
    short, long, many = log()
    assert short[2] == b"x" * 128
    assert long[2] == b"x" * 128 + b"... (2 more bytes)"
    assert len(many) == 32
    assert many[30:] == [b"28", b"... (11 more arguments)"]


@pytest.mark.parametrize(
    ("request_line", "shown"),
    [
        ("AUTH pw", "AUTH (redacted)"),
        ("AUTH default pw", "AUTH (redacted) (redacted)"),
        ("HELLO 3 AUTH default pw SETNAME x", "HELLO 3 AUTH (redacted) (redacted) SETNAME x"),
        ("CONFIG SET masterauth pw maxclients 9000", "CONFIG SET masterauth (redacted) maxclients 9000"),
        ("MIGRATE 127.0.0.1 1 k 0 10 AUTH pw", "MIGRATE 127.0.0.1 1 k 0 10 AUTH (redacted)"),
        (
            "MIGRATE 127.0.0.1 1 k 0 10 COPY AUTH2 u pw",
            "MIGRATE 127.0.0.1 1 k 0 10 COPY AUTH2 (redacted) (redacted)",
        ),
    ],
)
def test_secrets_are_hidden(client, log, request_line, shown):
    client.raw(*request_line.split())
    assert log()[0] == shown.encode().split()


def test_the_log_keeps_so_many_entries(client, log):
    client.call("CONFIG", "SET", "slowlog-max-len", 3)
    for key in "abcde":
        client.call("GET", key)
    assert client.call("SLOWLOG", "LEN") == 3
    client.call("CONFIG", "SET", "slowlog-max-len", 0)
    assert client.call("SLOWLOG", "LEN") == 0


def test_get_returns_ten_by_default_and_reset_clears(client, log):
    for number in range(12):
        client.call("GET", number)
    assert len(client.call("SLOWLOG", "GET")) == 10
    assert len(client.call("SLOWLOG", "GET", 2)) == 2
    assert client.call("SLOWLOG", "GET", 0) == []
    assert len(client.call("SLOWLOG", "GET", -1)) > 12
    last = client.call("SLOWLOG", "GET", 1)[0][0]
    client.call("SLOWLOG", "RESET")
    assert client.call("SLOWLOG", "GET", 1)[0][0] > last


@pytest.mark.parametrize("count", ["x", "-2", "1.5"])
def test_a_wrong_count(client, count):
    assert client.error("SLOWLOG", "GET", count) == "ERR count should be greater than or equal to -1"


def test_wrong_calls(client):
    assert "SLOWLOG HELP" in client.error("SLOWLOG", "GET", 1, 2)
    assert "SLOWLOG HELP" in client.error("SLOWLOG", "NOSUCH")
    assert client.call("SLOWLOG", "HELP")[-1] == b"    Print this help."


def test_how_much_an_entry_keeps_can_be_set(client, log):
    """As in Redis 8.8; Valkey's names for the other limits are understood, too."""
    client.call("CONFIG", "SET", "slowlog-entry-max-argc", 2, "slowlog-entry-max-string-len", 3)
    client.call("MSET", "a", "b", "c", "d")
    assert log()[0] == [b"MSE... (1 more bytes)", b"... (4 more arguments)"]
    client.call("CONFIG", "SET", "commandlog-slow-execution-max-len", 1)
    client.call("SET", "a", 1)
    assert len(log()) == 1
    assert client.call("CONFIG", "GET", "slowlog-max-len") == [b"slowlog-max-len", b"1"]


# COMMANDLOG


def test_large_requests_and_replies_have_logs_of_their_own(client):
    client.call("CONFIG", "SET", "commandlog-request-larger-than", 40, "commandlog-reply-larger-than", 20)
    client.call("CLIENT", "SETNAME", "me")
    for kind in ("large-request", "large-reply"):
        client.call("COMMANDLOG", "RESET", kind)
    client.call("SET", "k", "v" * 20)
    client.call("GET", "k")
    requests = client.call("COMMANDLOG", "GET", -1, "large-request")
    replies = client.call("COMMANDLOG", "GET", -1, "large-reply")
    ours = [entry[2:] for entry in requests if entry[3][0] == b"SET"]
    assert ours == [[47, [b"SET", b"k", b"v" * 20], b"127.0.0.1:1", b"me"]]
    assert [entry[2:4] for entry in replies if entry[3][0] == b"GET"] == [[27, [b"GET", b"k"]]]


def test_what_a_client_has_waited_for_is_logged_when_it_comes(client, new_client):
    client.call("CONFIG", "SET", "commandlog-reply-larger-than", 30)
    waiting = new_client()
    assert waiting.raw("BLPOP", "l", 0) is None
    assert client.call("COMMANDLOG", "LEN", "large-reply") == 0
    client.call("RPUSH", "l", "v" * 20)
    [entry] = client.call("COMMANDLOG", "GET", -1, "large-reply")
    assert entry[2:4] == [len(waiting.transport.sent), [b"BLPOP", b"l", b"0"]]


def test_the_slow_log_is_one_of_them(client, log):
    client.call("GET", "a")
    assert client.call("COMMANDLOG", "GET", -1, "slow")[-1] == client.call("SLOWLOG", "GET", -1)[-1]
    client.call("COMMANDLOG", "RESET", "slow")
    assert client.call("SLOWLOG", "LEN") == 1  # RESET itself


def test_info_sums_up_slow_commands(client, log):
    client.call("CONFIG", "RESETSTAT")
    client.call("GET", "a")
    reported = dict(
        line.split(":", 1) for line in client.call("INFO", "stats").decode().split() if ":" in line
    )
    assert reported["slowlog_commands_count"] == "2"  # and RESETSTAT
    assert (
        0
        <= float(reported["slowlog_commands_time_ms_max"])
        <= float(reported["slowlog_commands_time_ms_sum"])
    )
