"""Large requests and replies are logged, and HOTKEYS charges each key its cost."""

import pytest

from node.resp.encode import command

MB = 1 << 20
PIECE_BYTES = 65_536


@pytest.fixture
def peer(new_peer):
    return new_peer()


def send(peer, *requests: str) -> None:
    peer.exchange([b"".join(command(request.encode().split()) for request in requests)])


def logged(peer, kind: bytes) -> list[tuple[bytes, int]]:
    """The commands and their bytes, the oldest first."""
    return [(entry.argv[0], entry.cost) for entry in reversed(peer.node.command_log.by_name[kind].latest(-1))]


def test_nothing_small_is_logged_and_a_megabyte_is(peer):
    send(peer, "SET k v", "GET k", "DBSIZE")
    data = command([b"SET", b"k", b"x" * MB]) + command([b"GET", b"k"]) * 2
    peer.exchange([data[at : at + PIECE_BYTES] for at in range(0, len(data), PIECE_BYTES)])
    assert logged(peer, b"large-request") == [(b"SET", MB + 32)]
    assert logged(peer, b"large-reply") == [(b"GET", MB + 12)] * 2


def test_smaller_limits_find_each_request_of_a_pipeline(peer):
    send(peer, "CONFIG SET commandlog-request-larger-than 40 commandlog-reply-larger-than 20")
    peer.node.command_log.large_requests.reset()
    value = "v" * 20
    send(peer, "SET a 1", f"SET k {value}", "GET a", "GET k", "GET a", "GET k", f"MSET a {value} b {value}")
    assert logged(peer, b"large-request") == [(b"SET", 47), (b"MSET", 82)]
    assert logged(peer, b"large-reply") == [(b"GET", 27)] * 2


def test_a_limit_for_replies_alone(peer):
    send(peer, "CONFIG SET commandlog-reply-larger-than 70000", "SETRANGE k 69988 x")
    send(peer, *["GET k"] * 3, "STRLEN k", "SET a b", "GET k")
    assert logged(peer, b"large-reply") == []
    send(peer, "APPEND k y", "GET k", "STRLEN k")
    assert logged(peer, b"large-reply") == [(b"GET", 70_000)]


def test_commands_of_transactions_count_alone_and_a_script_with_all_it_calls(peer):
    send(peer, "CONFIG SET commandlog-reply-larger-than 20", "SETRANGE k 19 x")
    send(peer, "MULTI", "GET k", "STRLEN k", "GET k", "EXEC")
    assert logged(peer, b"large-reply") == [(b"GET", 27)] * 2
    peer.exchange([command([b"EVAL", b"return #redis.call('GET', KEYS[1])", b"1", b"k"])] * 2)
    assert len(logged(peer, b"large-reply")) == 2


def test_keys_have_their_costs_as_long_as_they_are_tracked(peer):
    send(peer, "GET before", "HOTKEYS START METRICS 2 CPU NET", "SET k v", "GET k", "GET k", "PING", "DBSIZE")
    send(peer, "MSET k 1 other 2", "MULTI", "GET k", "EXEC", "HOTKEYS STOP", "GET after")
    costs = peer.node.hot_keys.last.costs
    set_bytes, get_bytes, mset_bytes = 27 + 5, 20 + 7, 46 + 5
    assert costs.by_bytes.first(9) == [
        (b"k", set_bytes + 3 * get_bytes + mset_bytes // 2),
        (b"other", mset_bytes // 2),
    ]
    assert {key for key, time_ns in costs.by_time.first(9) if time_ns > 0} == {b"k", b"other"}
    assert costs.all_bytes == costs.tracked_bytes + 1  # of MSET, which two keys share
    assert sum(time_ns for _, time_ns in costs.by_time.first(9)) <= costs.all_ns


def test_a_script_costs_the_keys_that_it_was_given(peer):
    script = command([b"EVAL", b"return redis.call('GET', KEYS[1])", b"1", b"k"])
    send(peer, "SET k v", "HOTKEYS START METRICS 1 NET")
    peer.exchange([script, script])
    assert peer.node.hot_keys.last.costs.by_bytes.first(9) == [(b"k", 2 * (len(script) + 7))]
