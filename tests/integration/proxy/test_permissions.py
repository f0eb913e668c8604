"""A client needs only the permission for the command that it sends, whatever its links send for it."""

import pytest

from gossip.slots import key_slot

KEYS = [b"a", b"b", b"c"]


def user(cluster, rules: str, *setup, name: str = "user", at: int = 0):
    for admin in cluster.admins:
        assert admin.ask("ACL", "SETUSER", name, "reset", "on", "nopass", *rules.split()) == b"OK"
    return cluster.connect(at, ("AUTH", name, ""), *setup)


def scanned(client) -> list[bytes]:
    cursor, keys = client.ask("SCAN", 0)
    while cursor != b"0":
        cursor, more = client.ask("SCAN", cursor)
        keys += more
    return sorted(keys)


def test_scan_needs_no_clusterscan_and_grants_none(cluster, at):
    cluster.connect(0, *[("SET", key, 1) for key in KEYS])
    client = user(cluster, "+scan +eval +multi +exec ~c", at=at)
    assert scanned(client) == KEYS  # as on one server, key patterns hide no names
    assert client.ask("CLUSTERSCAN", 0).startswith("-NOPERM")
    assert client.pipeline(("MULTI",), ("CLUSTERSCAN", 0), ("EXEC",))[1].startswith("-NOPERM")
    assert "ACL failure" in client.ask("EVAL", "return redis.call('CLUSTERSCAN', '0-{c}-0')", 1, "c")
    assert cluster.direct(1).pipeline(("AUTH", "user", ""), ("CLUSTERSCAN", 0))[1].startswith("-NOPERM")
    assert user(cluster, "+clusterscan", at=at).ask("SCAN", 0).startswith("-NOPERM")


@pytest.mark.parametrize(
    ("rule", "error"), [("-scan", "run the 'scan' command"), ("db=1", "access database")]
)
def test_every_node_checks_scan(cluster, rule, error):
    client = user(cluster, "+scan")
    cluster.admins[1].ask("ACL", "SETUSER", "user", rule)
    assert error in client.ask("SCAN", key_slot(b"c"))


def test_a_key_is_followed_without_asking(cluster):
    slot, client = key_slot(b"c"), user(cluster, "+incr +mget +watch +multi +exec +eval ~*")
    cluster.admins[2].ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[1])
    cluster.admins[1].ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[2])
    transaction = [("WATCH", "c"), ("MULTI",), ("INCR", "c"), ("EXEC",)]
    replies = client.pipeline(("INCR", "c"), ("MGET", "a", "c"), *transaction)
    denials = cluster.admins[2].ask("ACL", "LOG")
    for admin in cluster.admins[1:3]:
        admin.ask("CLUSTER", "SETSLOT", slot, "STABLE")
    assert [*replies[:2], replies[-1]] == [1, [None, b"1"], [2]]
    assert not [entry for entry in denials if b"asking" in entry]
    assert "ACL failure" in client.ask("EVAL", "return redis.call('ASKING')", 1, "c")


def test_a_read_is_left_untracked_without_client_caching(cluster):
    client = user(cluster, "+client|tracking +get ~*", ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "OPTIN"))
    assert client.ask("GET", "c") is None
    assert cluster.admins[1].info("stats")["tracking_total_keys"] == "0"
    assert client.ask("CLIENT", "CACHING", "YES").startswith("-NOPERM")


def test_tracking_outlasts_its_permission(cluster):
    user(cluster, "+get ~*")
    client = cluster.connect(0, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("AUTH", "user", ""))
    assert [client.ask("GET", "c"), client.next()] == [None, [b"invalidate", None]]
    cluster.admins[1].ask("SET", "c", 1)
    assert client.next() == [b"invalidate", [b"c"]]
    assert client.ask("CLIENT", "TRACKING", "ON", "BCAST").startswith("-NOPERM")


def test_a_redirection_needs_only_client_tracking(cluster):
    target = cluster.connect(2, ("HELLO", 3))
    tracking = ("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", target.ask("CLIENT", "ID"))
    user(cluster, "+client|tracking", tracking)
    cluster.admins[1].ask("SET", "c", 1)
    assert target.next() == [b"invalidate", [b"c"]]


def test_another_user_ends_a_subscription(cluster):
    client = user(cluster, "+ssubscribe &*", ("HELLO", 3), ("SSUBSCRIBE", "c"), ("SSUBSCRIBE", "{c}2"))
    assert client.pipeline(("AUTH", "default", ""), ("SUNSUBSCRIBE", "c"))[1] == [b"sunsubscribe", b"c", 1]
    cluster.admins[1].ask("SPUBLISH", "{c}2", 1)
    assert client.next() == [b"smessage", b"{c}2", b"1"]


def test_a_rule_for_a_first_argument_applies_to_what_the_client_sends(cluster):
    cluster.connect(0, *[("SET", key, 1) for key in KEYS])
    client = user(cluster, "+info|keyspace +scan|0 +echo|a +eval ~*")
    assert client.info("keyspace")["db0"].startswith("keys=3,")
    assert sorted(client.ask("SCAN", 0)[1]) == sorted(KEYS)
    assert all(reply.startswith("-NOPERM") for reply in client.pipeline(("INFO", "cpu"), ("SCAN", 1)))
    assert "ACL failure" in client.ask("EVAL", "return redis.call('ECHO', 'b')", 1, "c")
