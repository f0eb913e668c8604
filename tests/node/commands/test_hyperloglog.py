"""HyperLogLog commands: what they record and propagate, and what they leave alone."""

from node.dataset.changes import EventClass

STRING = EventClass.STRING


def test_only_changes_of_registers_are_propagated(client, events, propagated):
    assert client.call("PFADD", "h") == 1
    assert client.call("PFADD", "h") == 0
    assert client.call("PFADD", "h", "a") == 1
    assert client.call("PFADD", "h", "a") == 0
    assert events == [(STRING, b"pfadd", b"h")] * 2
    assert propagated == [[b"PFADD", b"h"], [b"PFADD", b"h", b"a"]]


def test_an_estimate_is_kept_and_propagated_once_and_is_no_event(client, events, propagated):
    client.call("PFADD", "h", "a", "b")
    events.clear()
    propagated.clear()
    assert client.call("PFCOUNT", "h") == client.call("PFCOUNT", "h") == 2
    assert events == [(STRING, b"", b"h")]
    assert propagated == [[b"PFCOUNT", b"h"]]


def test_a_replica_keeps_no_estimate_for_its_clients(client, node, events):
    client.call("PFADD", "h", "a", "b")
    before = client.raw("GET", "h")
    events.clear()
    node.policy.expires = False
    assert client.call("PFCOUNT", "h") == 2
    assert not events
    assert client.raw("GET", "h") == before
    client.server_side.from_primary = True
    assert client.call("PFCOUNT", "h") == 2
    assert client.raw("GET", "h") != before


def test_several_are_counted_together_and_stay_as_they_are(client, events):
    client.call("PFADD", "a", 1, 2)
    client.call("PFADD", "b", 2, 3)
    before = client.raw("GET", "a"), client.raw("GET", "b")
    events.clear()
    assert client.call("PFCOUNT", "a", "b", "missing") == 3
    assert not events
    assert (client.raw("GET", "a"), client.raw("GET", "b")) == before


def test_a_corrupted_one_is_left_as_it_is(client, events):
    corrupted = b"HYLL\1" + bytes(10) + b"\x80\x80\x40\x10"
    client.call("SET", "h", corrupted)
    client.call("PFADD", "good", "a")
    events.clear()
    for request in (
        ("PFADD", "h", *range(50)),
        ("PFCOUNT", "h"),
        ("PFCOUNT", "h", "good"),
        ("PFMERGE", "good", "h"),
        ("PFMERGE", "new", "h"),
        ("PFDEBUG", "TODENSE", "h"),
        ("PFDEBUG", "GETREG", "h"),
    ):
        assert client.error(*request) == "INVALIDOBJ Corrupted HLL object detected"
    assert not events
    assert client.call("GET", "h") == corrupted


def test_the_self_test_passes(client):
    assert client.call("PFSELFTEST") == b"OK"
