"""MONITOR. Order and form were recorded from redis-server 7.0.15."""

import re

import pytest


@pytest.fixture
def monitor(new_client):
    watching = new_client()
    assert watching.call("MONITOR") == b"OK"
    watching.transport.sent = b""
    return watching


def lines(monitor) -> list[str]:
    """What was reported, without the times."""
    reported = monitor.transport.sent.decode().split("\r\n")
    assert reported.pop() == ""
    assert all(re.match(r"\+[0-9]{10}\.[0-9]{6} \[", line) for line in reported)
    return [line.split(" ", 1)[1] for line in reported]


def test_commands_are_shown_in_the_order_they_ran(client, monitor):
    client.call("SELECT", 3)
    client.call("SET", "a", b'x y\xff"\n')
    client.call("MULTI")
    client.call("GET", "a")
    client.call("EXEC")
    client.call("get", "a")
    assert lines(monitor) == [
        '[3 127.0.0.1:1] "SELECT" "3"',
        '[3 127.0.0.1:1] "SET" "a" "x y\\xff\\"\\n"',
        '[3 127.0.0.1:1] "MULTI"',
        '[3 127.0.0.1:1] "GET" "a"',
        '[3 127.0.0.1:1] "EXEC"',
        '[3 127.0.0.1:1] "get" "a"',
    ]


def test_a_script_is_shown_before_what_it_runs(client, monitor):
    client.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "a")
    assert lines(monitor) == [
        '[0 127.0.0.1:1] "EVAL" "return redis.call(\'GET\', KEYS[1])" "1" "a"',
        '[0 lua] "GET" "a"',
    ]


def test_commands_that_monitor_hides(client, monitor):
    """Administration, what is rejected, and secrets."""
    client.call("CONFIG", "GET", "port")
    client.error("GET")
    client.error("NOSUCH")
    client.error("AUTH", "user", "secret")
    assert lines(monitor) == ['[0 127.0.0.1:1] "AUTH" "(redacted)" "(redacted)"']


def test_failed_commands_are_shown(client, monitor):
    client.call("SET", "a", 1)
    client.error("LPUSH", "a", 1)
    assert lines(monitor)[1] == '[0 127.0.0.1:1] "LPUSH" "a" "1"'


def test_pipelined_requests_are_shown_each(client, monitor):
    client.feed(b"GET a\r\nGET b\r\n")
    assert lines(monitor) == ['[0 127.0.0.1:1] "GET" "a"', '[0 127.0.0.1:1] "GET" "b"']


def test_a_second_monitor_has_no_reply_and_changes_nothing(client, monitor):
    assert monitor.raw("MONITOR") is None
    client.call("PING")
    assert len(lines(monitor)) == 1


def test_a_monitor_may_not_access_keys(monitor):
    assert monitor.error("GET", "a") == "ERR Replica can't interact with the keyspace"
    assert monitor.error("SET", "a", 1) == "ERR Replica can't interact with the keyspace"


def test_its_own_commands_are_shown_after_their_replies(monitor):
    reported = re.sub(rb"\+[0-9.]{17} ", b"+", monitor.raw("PING"))
    assert reported == b'+PONG\r\n+[0 127.0.0.1:1] "PING"\r\n'
    monitor.raw("MULTI")
    monitor.raw("PING")
    reported = re.sub(rb"\+[0-9.]{17} ", b"+", monitor.raw("EXEC"))
    assert reported == b'*1\r\n+PONG\r\n+[0 127.0.0.1:1] "PING"\r\n+[0 127.0.0.1:1] "EXEC"\r\n'


def test_it_is_not_allowed_in_a_transaction(client):
    client.call("MULTI")
    client.call("MONITOR")
    (refused,) = client.call("EXEC")
    assert str(refused) == "ERR MONITOR isn't allowed for DENY BLOCKING client"


def test_reset_and_the_end_of_the_connection_end_it(client, node, new_client, monitor):
    other = new_client()
    other.call("MONITOR")
    assert monitor.call("RESET") == b"RESET"
    monitor.transport.sent = b""
    client.call("PING")
    assert monitor.transport.sent == b""
    assert node.monitors.clients == [other.server_side]
    other.server_side.close()
    assert not node.monitors.clients
    client.call("GET", "a")


def test_the_list_of_clients_shows_it(client, monitor):
    line = client.call("CLIENT", "LIST", "ID", monitor.server_side.id).decode()
    assert " flags=O " in line
    assert " cmd=monitor " in line
