"""Keyspace notifications: when they are looked at, expiry, and who else hears of a change."""

import pytest

from propagated import on_propagated


@pytest.fixture
def heard(client, new_client):
    """Turns classes on; what is heard of them since the last time, as (channel, message)."""
    listener = new_client()
    listener.raw("PSUBSCRIBE", "__*")
    listener.transport.sent = b""

    def choose(classes: str):
        client.call("CONFIG", "SET", "notify-keyspace-events", classes)

        def take() -> list[tuple[bytes, bytes]]:
            data, listener.transport.sent = listener.transport.sent, b""
            args = [arg for arg in data.split(b"\r\n") if arg[:1] not in b"$*" or not arg]
            return [(args[at + 2], args[at + 3]) for at in range(0, len(args) - 1, 4)]

        return take

    return choose


def test_the_keyspace_records_only_what_is_wanted(node, client):
    def recorded(classes: str) -> set[str]:
        client.call("CONFIG", "SET", "notify-keyspace-events", classes)
        names = ("records_new", "records_replaced", "records_parts", "records_missed")
        return {name for name in names if getattr(node.changes, name)}

    for classes in ("KE", "A", "m", "n", "ocn", "STIV", "gSTIV", "KA"):
        assert recorded(classes) == set(), classes
    assert recorded("Eo") == recorded("Ec") == {"records_replaced"}
    assert recorded("En") == {"records_new"}
    assert recorded("Vh") == {"records_parts"}
    assert recorded("Em") == {"records_missed"}
    assert recorded("") == set()


def test_expiry_is_notified_when_it_happens(node, client, heard, advance):
    take = heard("Ex")
    client.call("SET", "seen", "v", "PX", 100)
    client.call("SET", "unseen", "v", "PX", 100)
    advance(1000)
    assert take() == []
    client.call("GET", "seen")
    assert take() == [(b"__keyevent@0__:expired", b"seen")]
    node.cron.expire(1.0)
    assert take() == [(b"__keyevent@0__:expired", b"unseen")]


def test_fields_that_expire_are_notified(node, client, heard, advance):
    take = heard("KA")
    client.call("HSET", "h", "a", 1, "b", 2)
    client.call("HPEXPIRE", "h", 100, "FIELDS", 1, "a")
    client.call("HPEXPIRE", "h", 200, "FIELDS", 1, "b")
    assert [event for _, event in take()] == [b"hset", b"hexpire", b"hexpire"]
    advance(150)
    client.call("HGET", "h", "a")
    assert [event for _, event in take()] == [b"hexpired"]
    advance(1000)
    node.cron.expire(1.0)
    assert [event for _, event in take()] == [b"hexpired", b"del"]


def test_an_event_of_a_transaction_comes_when_its_command_has_run(client, heard):
    take = heard("Kg$")
    client.raw("MULTI")
    client.raw("SET", "k", "v")
    client.raw("DEL", "k")
    assert take() == []
    client.raw("EXEC")
    assert take() == [(b"__keyspace@0__:k", b"set"), (b"__keyspace@0__:k", b"del")]


def test_keymiss_is_notified_for_every_read_and_is_no_change(node, client, heard):
    take = heard("Km")
    propagated: list[list[bytes]] = []
    on_propagated(node, lambda _db, args: propagated.append(args))
    before = node.changes.total
    client.call("GET", "none")
    client.raw("WATCH", "none")
    client.call("MGET", "none", "other")
    assert [event for _, event in take()] == [b"keymiss"] * 3
    client.raw("MULTI")
    assert client.raw("EXEC") == b"*0\r\n"
    assert node.changes.total == before
    assert propagated == []


def test_replicas_notify_of_what_they_apply(node, client, heard):
    take = heard("K$")
    client.server_side.from_primary = True
    client.raw("SET", "k", "v")
    assert take() == [(b"__keyspace@0__:k", b"set")]


def test_the_database_is_named(client, heard):
    take = heard("KE$")
    client.call("SELECT", 3)
    client.call("SET", "k", "v")
    assert take() == [(b"__keyspace@3__:k", b"set"), (b"__keyevent@3__:set", b"k")]


def test_a_value_replaces_another(client, heard):
    take = heard("Eoc")
    client.call("SET", "k", "v")
    client.call("INCR", "n")
    client.call("APPEND", "n", "x")
    assert take() == []
    client.call("SET", "k", "w")
    assert take() == [(b"__keyevent@0__:overwritten", b"k")]
    client.call("HSET", "h", "a", 1)
    for line in ("SET h v", "COPY k h REPLACE", "RENAME h k"):
        client.call(*line.split())
    overwritten, type_changed = b"__keyevent@0__:overwritten", b"__keyevent@0__:type_changed"
    assert take() == [(overwritten, b"h"), (type_changed, b"h"), (overwritten, b"h"), (overwritten, b"k")]


def test_what_comes_of_a_transaction_and_a_script_names_the_fields_too(client, heard):
    take = heard("Sh")
    client.raw("MULTI")
    client.raw("HSET", "h", "a", 1, "b", 2)
    client.raw("HDEL", "h", "b", "none", "b")
    client.raw("EXEC")
    client.call("EVAL", "redis.call('SET', 'k', 1) return redis.call('HINCRBY', KEYS[1], 'a', 1)", 1, "h")
    assert [message for _, message in take()] == [b"hset|1:a,1:b", b"hdel|1:b", b"hincrby|1:a"]


def test_the_channels_that_name_fields(client, heard):
    take = heard("hSTIV")
    client.call("HSET", "key", "a", 1, "b c", 2)
    assert take() == [
        (b"__subkeyspace@0__:key", b"hset|1:a,3:b c"),
        (b"__subkeyevent@0__:hset", b"3:key|1:a,3:b c"),
        (b"__subkeyspaceitem@0__:key\na", b"hset"),
        (b"__subkeyspaceitem@0__:key\nb c", b"hset"),
        (b"__subkeyspaceevent@0__:hset|key", b"1:a,3:b c"),
    ]
    client.call("HSET", "two\nlines", "", 1)  # such a key has no channel for each field
    assert [channel for channel, _ in take()] == [
        b"__subkeyspace@0__:two\nlines",
        b"__subkeyevent@0__:hset",
        b"__subkeyspaceevent@0__:hset|two\nlines",
    ]


def test_fields_that_expire_are_named(node, client, heard, advance):
    client.call("HSET", "h", "a", 1, "b", 2, "c", 3)
    client.call("HPEXPIRE", "h", 100, "FIELDS", 1, "a")
    client.call("HPEXPIRE", "h", 200, "FIELDS", 1, "b")
    take = heard("KSh")
    advance(150)
    client.call("HSET", "h", "d", 4)
    assert [message for _, message in take()] == [b"hexpired", b"hexpired|1:a", b"hset", b"hset|1:d"]
    advance(100)
    node.cron.expire(1.0)
    assert [message for _, message in take()] == [b"hexpired", b"hexpired|1:b"]
