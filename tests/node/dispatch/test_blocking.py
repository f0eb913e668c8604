"""Clients that block on keys: order, costs, forgetting."""

import pytest

from node.resp.encode import command


@pytest.fixture
def wait(client, new_client):
    """Makes a client that is blocked by a request. Its user is restricted, for `tried`."""
    client.call("ACL", "SETUSER", "waiter", "on", "nopass", "+@all", "~*")

    def wait(request="BLPOP q 0"):
        waiter = new_client()
        waiter.call("AUTH", "waiter", "")
        assert waiter.raw(*request.split()) is None
        assert waiter.server_side.blocked is not None
        return waiter

    return wait


@pytest.fixture
def tried(node, client, wait, monkeypatch):
    """The clients whose requests were retried: each retry asks the ACL, unless its cache allows it."""
    clients = []
    client.call("ACL", "SETUSER", "waiter", "-@all")
    monkeypatch.setattr(node.acl, "refusal", lambda client, _command, _argv: clients.append(client))
    return clients


def got(*clients):
    return [client.transport.sent for client in clients]


def popped(*parts):
    return command([part.encode() for part in parts])


def test_the_first_to_come_is_the_first_to_be_served(client, wait):
    first, second, third = wait(), wait(), wait()
    client.call("RPUSH", "q", "a")
    assert got(first, second, third) == [popped("q", "a"), b"", b""]
    client.call("RPUSH", "q", "b", "c")
    assert got(second, third) == [popped("q", "b"), popped("q", "c")]


def test_a_change_of_another_key_or_another_database_wakes_no_client(client, wait, tried):
    waiter = wait()
    tried.clear()
    client.call("RPUSH", "other", "a")
    client.call("SELECT", 1)
    client.call("RPUSH", "q", "a")
    assert tried == []
    assert got(waiter) == [b""]


def test_to_serve_one_of_very_many_does_not_try_the_others(client, wait, tried):
    first, second, *_ = [wait() for _ in range(1000)]
    tried.clear()
    client.call("RPUSH", "q", "a")
    assert tried[:2] == [first.server_side, second.server_side]
    assert set(tried) == {first.server_side, second.server_side}
    assert got(first, second) == [popped("q", "a"), b""]


def test_those_that_only_read_are_all_tried(client, wait):
    later = wait("XREAD BLOCK 0 STREAMS q 9-0")
    readers = [wait("XREAD BLOCK 0 STREAMS q $") for _ in range(5)]
    client.call("XADD", "q", "1-0", "f", "v")
    assert got(*readers) == [client.raw("XREAD", "STREAMS", "q", 0)] * 5
    assert got(later) == [b""]


def test_those_that_take_something_else_do_not_hold_up_the_queue(client, wait):
    other, waiter = wait("BZPOPMIN elsewhere q 0"), wait()
    client.call("RPUSH", "q", "a")
    assert got(other, waiter) == [b"", popped("q", "a")]
    client.call("ZADD", "q", 1, "m")
    assert got(other) == [popped("q", "m", "1")]


def test_one_key_named_twice_is_waited_for_once(node, client, wait):
    waiter = wait("BLPOP q q 0")
    client.call("RPUSH", "q", "a", "b")
    assert got(waiter) == [popped("q", "a")]
    assert not node.blocking.count_keys()


def test_nothing_is_kept_when_the_last_has_been_served(node, client, wait):
    wait("BLPOP a b 0")
    second = wait("BLPOP b 0")
    assert node.blocking.count_keys() == 2
    client.call("RPUSH", "b", "x", "y")
    assert got(second) == [popped("b", "y")]
    assert not node.blocking.count_keys()
    assert not node.clients.blocked_count


def test_a_client_that_is_gone_takes_nothing(client, wait, tried):
    gone, waiter = wait(), wait()
    gone.server_side.close()
    tried.clear()
    client.call("RPUSH", "q", "a")
    assert got(gone, waiter) == [b"", popped("q", "a")]
    assert tried == [waiter.server_side]


def test_a_client_that_timed_out_is_forgotten(node, client, wait):
    waiter = wait("BLPOP q 0.05")
    node.timers.run_due(node.clock.steady_ms + 49)
    assert got(waiter) == [b""]
    node.timers.run_due(node.clock.steady_ms + 50)
    assert got(waiter) == [b"*-1\r\n"]
    assert not node.blocking.count_keys()
    client.call("RPUSH", "q", "a")
    assert client.call("LLEN", "q") == 1


def test_a_retry_that_fails_ends_the_wait(client, wait):
    client.call("SET", "string", "v")
    failing, behind = wait("BLMOVE q string LEFT LEFT 0"), wait()
    client.call("RPUSH", "q", "a")
    assert failing.transport.sent.startswith(b"-WRONGTYPE")
    assert got(behind) == [popped("q", "a")]


def test_a_key_that_expires_while_the_command_looks_for_it_does_not_end_the_wait(client, wait, advance):
    client.call("RPUSH", "q", "old")
    client.call("PEXPIRE", "q", 10)
    advance(20)
    waiter = wait()
    assert got(waiter) == [b""]
    client.call("RPUSH", "q", "a")
    assert got(waiter) == [popped("q", "a")]


def test_the_primary_never_waits(client):
    client.server_side.from_primary = True
    assert client.raw("BLPOP", "q", 0) == b"*-1\r\n"
    assert client.server_side.blocked is None


def test_recheck_ends_the_waits_it_has_a_reply_for(node, wait):
    stays, goes = wait("BLPOP a 0"), wait("BLPOP b c 0")
    seen = []

    def verdict(_client, key):
        seen.append(key)
        return b"-MOVED\r\n" if key == b"b" else None

    node.blocking.recheck(verdict)
    assert seen == [b"a", b"b"]
    assert got(stays, goes) == [b"", b"-MOVED\r\n"]
    assert node.blocking.count_keys() == 1


def test_a_client_that_is_served_leaves_no_timer(node, client, wait):
    """Workers that wait for up to an hour and get something every millisecond would fill the memory."""
    for _ in range(1000):
        wait("BLPOP q 3600")
        client.call("RPUSH", "q", "a")
    assert len(node.timers) < 100
