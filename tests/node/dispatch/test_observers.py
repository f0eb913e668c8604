"""Repeated short commands of a pipeline are timed together, in runs."""

from node.resp.encode import command


def test_a_run_of_short_requests_is_timed_once_and_counts_with_the_mean(new_peer):
    peer = new_peer()
    peer.exchange([command([b"GET", b"a"]) * 50])
    counts = peer.node.table.find(b"get").counts
    assert counts.calls == 50
    fast_ns, slow_ns = counts.percentiles_ns([4, 96])  # the first call is timed by itself
    assert fast_ns == slow_ns


def test_another_command_ends_the_run(new_peer):
    peer = new_peer()
    get, set_ = command([b"GET", b"a"]), command([b"SET", b"a", b"1"])
    peer.exchange([get * 20 + set_ + get * 30])
    assert peer.node.table.find(b"set").counts.calls == 1
    assert peer.node.table.find(b"get").counts.calls == 50


def test_a_threshold_below_a_millisecond_reports_each_call(new_peer):
    peer = new_peer()
    peer.exchange([command([b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"])])
    peer.exchange([command([b"GET", b"a"]) * 5])
    log = peer.exchange([command([b"SLOWLOG", b"GET", b"-1"])])
    assert log.count(b"$3\r\nGET\r\n") == 5
