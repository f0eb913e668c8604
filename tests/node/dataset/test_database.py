"""Databases: partitions, counts, expiry times, expiry by role."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.slots import key_slot
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.core.lazyfree import EXPIRED, free_later
from node.engine.keyspace.partition import BUCKET_KEYS
from node.resp.encode import command
from propagated import on_propagated

SLOT = key_slot(b"tag")
TAGGED = [b"{tag}%d" % number for number in range(4 * BUCKET_KEYS)]


@pytest.fixture
def changes() -> Changes:
    return Changes()


@pytest.fixture
def policy() -> Policy:
    return Policy()


@pytest.fixture
def database(changes, policy) -> Database:
    return Database(0, changes, policy)


def put(database: Database, *names: bytes, expire_at_ms: int | None = None) -> None:
    for name in names:
        database.put(name, key_slot(name), b"v")
        if expire_at_ms is not None:
            database.set_expiry(name, expire_at_ms)


def read(database: Database, name: bytes, now_ms: int = 0) -> object:
    return database.read(name, key_slot(name), now_ms)


def test_reading_counts_hits_and_misses_and_peeking_does_not(database):
    put(database, b"a")
    assert read(database, b"a") == b"v"
    assert read(database, b"b") is None
    assert database.peek(b"a", key_slot(b"a"), 0) == b"v"
    assert database.peek(b"c", key_slot(b"c"), 0) is None
    assert (database.hits, database.misses) == (1, 1)


def test_put_clears_an_expiry(database):
    put(database, b"a", expire_at_ms=100)
    assert database.expiry(b"a") == 100
    put(database, b"a")
    assert database.expiry(b"a") is None
    database.check()


def propagated(node) -> list[tuple[int, list[bytes]]]:
    """Collects the commands that the node propagates from now on."""
    commands: list[tuple[int, list[bytes]]] = []
    on_propagated(node, lambda db, argv: commands.append((db, argv)))
    return commands


def test_a_key_expires_lazily_on_access(node, client):
    free_later(EXPIRED, later=True)  # the process has one setting, which other tests change
    client.call("CONFIG", "SET", "notify-keyspace-events", "Ex")
    client.call("SUBSCRIBE", "__keyevent@0__:expired")
    database, commands = node.databases[0], propagated(node)
    put(database, b"a", expire_at_ms=100)
    assert read(database, b"a", 99) == b"v"
    assert read(database, b"a", 100) is None
    node.apply_changes()
    assert client.transport.sent == command([b"message", b"__keyevent@0__:expired", b"a"])
    assert commands == [(0, [b"UNLINK", b"a"])]
    assert (database.count, database.expired_total, database.misses) == (0, 1, 1)


def test_a_replica_hides_and_keeps(database, changes, policy):
    put(database, b"a", expire_at_ms=100)
    policy.expires = False
    assert read(database, b"a", 100) is None
    assert database.peek(b"a", key_slot(b"a"), 100) is None
    assert database.count == 1
    assert not changes


def test_a_replica_keeps_a_key_whose_new_expiry_has_passed(replica):
    replica.node.replication.follow("primary", 1)
    replica.call("SET", "a", "v")
    assert replica.call("PEXPIREAT", "a", 1) == 1
    assert replica.node.databases[0].expiry(b"a") == 1


def test_a_command_of_the_primary_sees_everything(database, policy):
    put(database, b"a", expire_at_ms=100)
    policy.expires, policy.from_primary = False, True
    assert read(database, b"a", 100) == b"v"
    assert database.peek(b"a", key_slot(b"a"), 100) == b"v"


def test_expire_due_removes_a_bounded_number(node):
    database, commands = node.databases[0], propagated(node)
    put(database, *TAGGED[:50], expire_at_ms=100)
    put(database, b"later", expire_at_ms=10_000)
    assert database.expire_due(1000, 20) == 20
    assert database.expire_due(1000, 100) == 30
    assert database.expire_due(1000, 100) == 0
    node.apply_changes()
    assert (database.count, len(commands)) == (1, 50)
    database.check()


def test_lifting_a_slot_out_is_silent_and_leaves_the_others(database, changes):
    put(database, b"{tag}a", b"{tag}b", b"other", expire_at_ms=100)
    lifted = database.lift_slot(SLOT)
    assert sorted(lifted) == [b"{tag}a", b"{tag}b"]
    assert database.lift_slot(SLOT) is None
    assert (database.count, database.slot_count(SLOT), changes.log) == (1, 0, [])
    database.check()


def test_slot_keys_are_at_most_as_many_as_asked_for(database):
    put(database, *TAGGED[:10])
    assert sorted(database.slot_keys(SLOT, 100)) == sorted(TAGGED[:10])
    assert len(database.slot_keys(SLOT, 3)) == 3
    assert database.slot_keys(SLOT + 1, 3) == []


def test_swapping_exchanges_contents_and_not_numbers(database, changes, policy):
    other = Database(1, changes, policy)
    put(database, b"a", expire_at_ms=100)
    put(other, b"b", b"c")
    database.swap_contents(other)
    assert (sorted(database.keys()), list(other.keys())) == ([b"b", b"c"], [b"a"])
    assert (database.index, database.count, other.count, other.expiry(b"a")) == (0, 2, 1, 100)
    database.check()
    other.check()


def test_random_keys_are_chosen_evenly_among_all(client):
    database = client.node.databases[0]
    names = [*TAGGED[:20], b"alone"]
    put(database, *names)
    drawn = Counter(client.call("RANDOMKEY") for _ in range(21 * 200))
    assert set(drawn) == set(names)
    assert max(drawn.values()) < 2 * min(drawn.values())


def test_random_keys_are_chosen_evenly_among_thousands(client):
    """Where slots are tried, those of one key and of seven each have their share."""
    database = client.node.databases[0]
    alone = [b"key:%d" % number for number in range(3000)]
    together = [b"{%d}%d" % (tag, number) for tag in range(100) for number in range(7)]
    put(database, *alone, *together)
    draws = 10_000
    drawn = Counter(client.call("RANDOMKEY") for _ in range(draws))
    for names in (together, alone, [name for name in together if name.endswith(b"}0")]):
        expected = draws * len(names) / database.count
        assert abs(sum(drawn[name] for name in names) - expected) < 5 * expected**0.5


def test_random_keys_of_a_slot_that_has_shrunk(client):
    put(client.node.databases[0], *TAGGED)
    client.call("DEL", *TAGGED[50:])
    drawn = Counter(client.call("RANDOMKEY") for _ in range(50 * 200))
    assert set(drawn) == set(TAGGED[:50])
    assert all(100 < count < 320 for count in drawn.values())


def test_random_keys_of_a_split_slot(client):
    put(client.node.databases[0], *TAGGED)
    drawn = {client.call("RANDOMKEY") for _ in range(2000)}
    assert len(drawn) > 1500
    assert drawn <= set(TAGGED)


def test_random_keys_are_chosen_evenly_whatever_the_size_of_their_slot(client):
    """Slots of one key, of a few and of thousands: none of them is drawn more often than its keys deserve."""
    few = [b"{%d}%d" % (tag, number) for tag in range(500) for number in range(tag % 20)]
    other, database = client.node.databases[:2]
    put(database, *few, *TAGGED)
    database.swap_contents(other)
    database.check()
    other.check()
    draws = 10_000
    drawn = Counter(client.call("RANDOMKEY") for _ in range(draws))
    for names in (TAGGED, [name for name in few if name.endswith(b"}0")], few):
        expected = draws * len(names) / other.count
        assert abs(sum(drawn[name] for name in names) - expected) < 5 * expected**0.5
    other.lift_slot(SLOT)
    other.check()
    assert client.call("RANDOMKEY") in few
    put(database, b"alone")
    client.call("SELECT", 1)
    assert client.call("RANDOMKEY") == b"alone"


def test_a_slot_of_thousands_of_keys_is_split_and_behaves_as_before(database):
    put(database, *TAGGED[:BUCKET_KEYS])
    put(database, *TAGGED)
    partition = database.slots[SLOT]
    assert (len(partition), database.count, database.slot_count(SLOT)) == (len(TAGGED),) * 3
    assert sorted(database.keys()) == sorted(TAGGED)
    assert dict(partition.items()) == dict.fromkeys(TAGGED, b"v")
    assert TAGGED[0] in partition
    assert b"{tag}x" not in partition
    database.check()
    for name in TAGGED:
        assert database.remove(name, SLOT) == b"v"
    assert database.remove(TAGGED[0], SLOT) is None
    assert database.count == len(partition) == 0
    put(database, b"{tag}again")
    assert read(database, b"{tag}again") == b"v"
    database.check()


@given(st.lists(st.tuples(st.booleans(), st.integers(0, len(TAGGED) - 1), st.integers(1, 900)), max_size=25))
@settings(max_examples=40, deadline=None)
def test_a_split_slot_holds_what_a_dict_would(steps):
    database = Database(0, Changes(), Policy())
    expected: dict[bytes, int] = {}
    for adding, first, count in steps:
        for name in TAGGED[first : first + count]:
            if adding:
                database.put(name, SLOT, first)
                expected[name] = first
            else:
                assert database.remove(name, SLOT) == expected.pop(name, None)
    assert database.count == len(expected)
    assert {name: database.peek(name, SLOT, 0) for name in database.keys()} == expected  # noqa: SIM118
    database.check()


def test_a_slot_gives_back_what_keys_that_are_gone_have_held():
    """Tables shrink by themselves; an empty one goes."""
    database = Database(0, Changes(), Policy())
    keys = [b"{t}%d" % number for number in range(1000)]
    slot = key_slot(keys[0])
    for key in keys:
        database.put(key, slot, 1)
    full = database.slots[slot].table_bytes()
    for key in keys[:-3]:
        database.remove(key, slot)
        database.trim(slot)
    assert set(database.keys()) == set(keys[-3:])
    assert database.slots[slot].table_bytes() < full / 10
    for key in keys[-3:]:
        database.remove(key, slot)
        database.trim(slot)
    assert database.slots[slot] is None
    database.check()
