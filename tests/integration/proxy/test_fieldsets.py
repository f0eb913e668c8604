"""HIMPORT on a proxy port: the fieldsets stay at the client's node, and each request carries its fields."""

import pytest

from waiting import wait_until

pytestmark = pytest.mark.costly

PREPARE = ("HIMPORT", "PREPARE", "s", "f", "12:g")


def test_a_pipeline_uses_the_fieldsets_of_the_moment(cluster, at):
    client = cluster.connect(at)
    replies = client.pipeline(
        PREPARE,
        *[("HIMPORT", "SET", key, "s", 1, 2) for key in "abc"],
        ("HIMPORT", "PREPARE", "s", "new"),
        ("HIMPORT", "SET", "{c}2", "s", 3),
        ("HIMPORT", "SET", "c", "s", 3, 4),
        ("HIMPORT", "DISCARD", "s"),
        ("HIMPORT", "SET", "c", "s", 3),
    )
    mismatch = "-ERR value count does not match fieldset field count"
    assert replies == [*[b"OK"] * 6, mismatch, 1, "-ERR no such fieldset"]
    assert [client.ask("HGETALL", key) for key in "abc"] == [[b"f", b"1", b"12:g", b"2"]] * 3
    assert client.ask("HGETALL", "{c}2") == [b"new", b"3"]


def test_a_fieldset_outlasts_links_and_owners(cluster, at):
    client = cluster.connect(at, PREPARE, ("HIMPORT", "SET", "c", "s", 1, 2))
    cluster.move(b"c", 1, 2)
    replies = client.pipeline(
        ("HIMPORT", "SET", "c", "s", 3, 4), ("HVALS", "c"), ("SELECT", 1), ("HIMPORT", "SET", "k", "s", 5, 6)
    )
    assert replies == [b"OK", [b"3", b"4"], b"OK", b"OK"]
    assert client.pipeline(("RESET",), ("HIMPORT", "SET", "c", "s", 1, 2))[1] == "-ERR no such fieldset"


@pytest.mark.slow
def test_a_node_that_is_full_or_stale_prepares_fields_for_other_owners(start_cluster):
    cluster = start_cluster()
    cluster.admins[0].ask("CONFIG", "SET", "maxmemory", 1)
    cluster.admins[3].ask("CONFIG", "SET", "replica-serve-stale-data", "no")
    assert cluster.admins[3].ask("DEBUG", "FAULT", "CUT-OFF", 600_000, cluster.nodes[1].address) == b"OK"
    cluster.admins[3].ask("CLIENT", "KILL", "TYPE", "master")
    for at in (0, 3):
        replies = cluster.connect(at).pipeline(
            PREPARE,
            ("HIMPORT", "SET", "a", "s", 1, 2),
            ("HIMPORT", "DISCARD", "s"),
            ("HIMPORT", "DISCARDALL"),
        )
        assert replies == [b"OK", b"OK", 1, 0]


@pytest.mark.slow
def test_a_busy_node_keeps_the_state_that_forwarded_writes_rely_on(start_cluster):
    cluster = start_cluster("--busy-reply-threshold", "10", "--cluster-unsharded-databases", "no")
    client, admin = cluster.connect(0, ("HIMPORT", "PREPARE", "s", "former", "fields")), cluster.admins[0]
    cluster.direct(0).post(("EVAL", "while true do end", 1, "b"))
    wait_until(lambda: admin.ask("PING") != b"PONG")
    assert client.pipeline(PREPARE, ("SELECT", 1)) == [b"OK"] * 2
    assert admin.ask("SCRIPT", "KILL") == b"OK"
    assert client.ask("HIMPORT", "SET", "a", "s", 1, 2) == b"OK"
    assert cluster.direct(2).pipeline(("HKEYS", "a"), ("SELECT", 1), ("HKEYS", "a"))[::2] == [
        [],
        [b"f", b"12:g"],
    ]


def test_a_request_that_waits_for_a_pause_keeps_its_fields(cluster, at):
    client, owner = cluster.connect(at, PREPARE), cluster.admins[1]
    owner.ask("CLIENT", "PAUSE", 60_000, "WRITE")
    client.post(("HIMPORT", "SET", "c", "s", 1, 2))
    wait_until(lambda: owner.info("clients")["blocked_clients"] == "1", "the request waits")
    owner.ask("CLIENT", "UNPAUSE")
    assert (client.next(), client.ask("HKEYS", "c")) == (b"OK", [b"f", b"12:g"])


def test_a_transaction_may_use_a_fieldset_but_not_change_one(cluster, at):
    client = cluster.connect(at, ("WATCH", "c"), PREPARE, ("MULTI",), ("HIMPORT", "SET", "c", "s", 1, 2))
    assert client.pipeline(("HVALS", "c"), ("EXEC",))[1] == [b"OK", [b"1", b"2"]]
    _, refusal, outcome = client.pipeline(("MULTI",), PREPARE, ("EXEC",))
    assert "transaction" in refusal
    assert outcome.startswith("-EXECABORT")


@pytest.mark.guarantee
def test_a_transaction_across_shards_needs_only_the_permission_for_himport(start_cluster):
    cluster = start_cluster("--worker-threads", "2")
    for admin in cluster.admins:
        admin.ask("ACL", "SETUSER", "loader", "on", ">secret", "~[abc]", "+himport", "+multi", "+exec")
    client = cluster.connect(0, ("AUTH", "loader", "secret"), PREPARE, ("MULTI",))
    assert (
        client.pipeline(*[("HIMPORT", "SET", key, "s", key, 2) for key in "abc"], ("EXEC",))[3] == [b"OK"] * 3
    )
    assert client.ask("HIMPORT", "SET", "{c}other", "s", 1, 2).startswith("-NOPERM")
    assert [cluster.connect(2).ask("HGET", key, "f") for key in "abc"] == [b"a", b"b", b"c"]


@pytest.mark.parametrize("fields", ["", "1", "1:", "9:f", "1:fx", "1f", "9" * 30 + ":f"])
def test_forged_fields_are_refused(cluster, fields):
    client = cluster.connect(0)
    assert client.ask("HIMPORT", "SET", "c", "\0fields:" + fields, 1).startswith("-ERR value count")
