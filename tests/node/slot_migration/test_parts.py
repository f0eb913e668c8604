"""The parts of a migration that need no peer: what holds requests, what feeds, what is staged and deleted."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from gossip.slots import SlotSet, key_slot
from node.app.node import Node
from node.base.state import StateFlag
from node.formats.rdb.primitives import RdbDialect
from node.resp.request import RequestParser
from node.slot_migration.cleanup import DELETE_BATCH, SlotCleanup
from node.slot_migration.feed import ChangeFeed
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.slot_pause import SlotPause
from node.slot_migration.snapshotter import slots_content
from node.slot_migration.staging import Staging, StagingError
from node.slot_migration.tracking import ImportTracker
from propagated import on_propagated

KEY = b"{a}1"
SLOT = key_slot(KEY)
SLOTS = SlotSet([SLOT])
OTHER = b"{b}1"


@pytest.fixture
def slot_pause(node: Node, monkeypatch: pytest.MonkeyPatch) -> SlotPause:
    """Is consulted for the node's requests, as in a cluster."""
    made = SlotPause(node.server_state, node.clients.end_block)
    migrations = SimpleNamespace(
        slot_pause=lambda client, command, _, slots: made.check(client, command, *slots)
    )
    monkeypatch.setattr(node, "migrations", migrations)
    node.dispatcher = node.make_dispatcher()
    node.dispatcher.containment = node.containment
    node.loop.connect_to(node.dispatcher)
    return made


@pytest.mark.usefixtures("slot_pause")
def test_nothing_waits_while_nothing_is_held(client: Any) -> None:
    assert client.raw("SET", KEY, "v") == b"+OK\r\n"


def test_writes_to_held_slots_wait_and_reads_do_not(slot_pause: SlotPause, client: Any) -> None:
    slot_pause.close(SLOTS, reads=False)
    assert client.raw("GET", KEY) == b"$-1\r\n"
    assert client.raw("SET", OTHER, "v") == b"+OK\r\n"
    assert client.raw("SET", KEY, "v") is None
    assert client.server_side.blocked.retry


def test_reads_wait_too_once_the_other_side_may_have_taken_over(slot_pause: SlotPause, client: Any) -> None:
    slot_pause.close(SLOTS, reads=False)
    slot_pause.close(SLOTS, reads=True)
    assert client.raw("GET", OTHER) == b"$-1\r\n"
    assert client.raw("GET", KEY) is None


def test_messages_are_published_while_slots_are_held(slot_pause: SlotPause, client: Any) -> None:
    slot_pause.close(SLOTS, reads=True)
    assert client.raw("PUBLISH", "channel", "v") == b":0\r\n"
    assert client.raw("FLUSHALL") is None


def test_a_waiting_request_runs_when_the_slots_are_open(
    node: Node, slot_pause: SlotPause, client: Any
) -> None:
    slot_pause.close(SLOTS, reads=False)
    assert client.raw("SET", KEY, "v") is None
    slot_pause.open(SLOTS)
    assert client.server_side.blocked is None
    assert client.transport.sent == b"+OK\r\n"
    assert StateFlag.SLOTS_HELD not in node.server_state


def test_only_writes_to_throttled_slots_wait(node: Node, slot_pause: SlotPause, client: Any) -> None:
    slot_pause.throttle(SLOTS)
    assert not slot_pause.is_on, "eviction goes on"
    assert client.raw("GET", KEY) == b"$-1\r\n"
    assert client.raw("SET", OTHER, "v") == b"+OK\r\n"
    assert client.raw("PUBLISH", "channel", "v") == b":0\r\n"
    assert client.raw("SET", KEY, "v") is None
    slot_pause.unthrottle(SLOTS)
    assert client.transport.sent == b"+OK\r\n"
    assert StateFlag.SLOTS_HELD not in node.server_state


def test_the_end_of_throttling_does_not_end_a_pause(slot_pause: SlotPause, client: Any) -> None:
    slot_pause.throttle(SLOTS)
    assert client.raw("SET", KEY, "v") is None
    slot_pause.close(SLOTS, reads=False)
    slot_pause.unthrottle(SLOTS)
    assert client.transport.sent == b""
    slot_pause.open(SLOTS)
    assert client.transport.sent == b"+OK\r\n"


@pytest.mark.parametrize("holders", [([b"import"], []), ([], [b"import"])], ids=["import", "export"])
def test_an_import_and_an_export_end_only_their_own_pause(
    node: Node, slot_pause: SlotPause, client: Any, holders: tuple[list[bytes], list[bytes]]
) -> None:
    slot_pause.close(SLOTS, reads=True, holder=b"import")
    slot_pause.close(SLOTS, reads=False)
    assert client.raw("SET", KEY, "v") is None
    slot_pause.open(SLOTS, *holders[0])
    assert client.transport.sent == b""
    slot_pause.open(SLOTS, *holders[1])
    assert client.transport.sent == b"+OK\r\n"
    assert StateFlag.SLOTS_HELD not in node.server_state


def test_a_client_that_goes_away_is_forgotten(node: Node, slot_pause: SlotPause, client: Any) -> None:
    slot_pause.close(SLOTS, reads=False)
    assert client.raw("SET", KEY, "v") is None
    client.server_side.close()
    assert slot_pause._waiting == []
    slot_pause.open(SLOTS)
    assert client.transport.sent == b""
    assert node.databases[0].count == 0


def test_the_primarys_commands_are_not_held(slot_pause: SlotPause, client: Any) -> None:
    slot_pause.close(SLOTS, reads=True)
    client.server_side.from_primary = True
    assert client.raw("SET", KEY, "v") == b"+OK\r\n"


# What changes


def test_changes_to_the_slots_are_fed_and_others_are_not(node: Node, client: Any) -> None:
    feed = ChangeFeed(node.propagation.sinks, lambda: node.table, node.databases)
    taken: list[bytes] = []
    feed.begin(SLOTS, taken.append, RdbDialect.REDIS)
    client.call("SET", KEY, "v")
    client.call("SET", OTHER, "v")
    client.call("MSET", KEY, "a", b"{a}2", "b")
    client.call("MULTI")
    client.call("INCR", b"{a}n")
    client.call("INCR", b"{a}n")
    client.call("EXEC")
    client.call("EXPIRE", KEY, 10)
    feed.end(SLOTS)
    client.call("SET", KEY, "w")
    assert RequestParser().feed(b"".join(taken)) == [
        [b"SET", KEY, b"v"],
        [b"MSET", KEY, b"a", b"{a}2", b"b"],
        [b"INCR", b"{a}n"],
        [b"INCR", b"{a}n"],
        [b"PEXPIREAT", KEY, b"%d" % (node.clock.now_ms + 10_000)],
    ]


def test_without_a_migration_nothing_is_propagated(node: Node) -> None:
    feed = ChangeFeed(node.propagation.sinks, lambda: node.table, node.databases)
    before = list(node.propagation.sinks)
    feed.begin(SLOTS, lambda _: None, RdbDialect.REDIS)
    assert len(node.propagation.sinks) == len(before) + 1
    feed.end(SLOTS)
    feed.rest()
    assert node.propagation.sinks == before


def test_a_change_that_ends_a_migration_reaches_the_other_sinks(node: Node, client: Any) -> None:
    feed = ChangeFeed(node.propagation.sinks, lambda: node.table, node.databases)
    feed.begin(SLOTS, lambda _: feed.end(SLOTS), RdbDialect.REDIS)
    propagated: list[list[bytes]] = []
    on_propagated(node, lambda _db, args: propagated.append(args))
    client.call("SET", KEY, "v")
    assert propagated == [[b"SET", KEY, b"v"]]


# What is staged


@pytest.fixture
def propagated() -> list[list[bytes]]:
    return []


@pytest.fixture
def staging(node: Node, propagated: list[list[bytes]]) -> Staging:
    return Staging(node.databases, node.changes, node.table, lambda _db, args: propagated.append(args), SLOTS)


def test_what_is_staged_is_nowhere_to_be_seen_until_it_is_published(
    node: Node, client: Any, staging: Staging, propagated: list[list[bytes]]
) -> None:
    for args in ([b"SET", KEY, b"v"], [b"RPUSH", b"{a}l", b"x"], [b"PEXPIREAT", KEY, b"9999999999999"]):
        staging.apply(client.server_side, args)
    assert (client.call("DBSIZE"), client.call("KEYS", "*"), client.call("RANDOMKEY")) == (0, [], None)
    assert propagated == [
        [b"SET", KEY, b"v"],
        [b"RPUSH", b"{a}l", b"x"],
        [b"PEXPIREAT", KEY, b"9999999999999"],
    ]
    client.call("SET", OTHER, "there before", "PX", 1000)
    assert staging.publish() == 2
    assert client.call("DBSIZE") == 3
    assert client.call("PEXPIRETIME", KEY) == 9999999999999
    assert client.call("LRANGE", b"{a}l", 0, -1) == [b"x"]
    node.databases[0].check()


@pytest.mark.parametrize(
    "odd", [[b"LPUSH", KEY, b"x"], [b"SET", OTHER, b"v"], [b"SET", KEY], [b"SELECT", b"0"], [b"NONE", KEY]]
)
def test_a_batch_is_staged_up_to_what_is_not_ordinary(
    node: Node, client: Any, staging: Staging, propagated: list[list[bytes]], odd: list[bytes]
) -> None:
    on_propagated(node, lambda _db, _args: None)
    ordinary = [[b"SET", KEY, b"1"], [b"INCR", KEY], [b"SADD", b"{a}s", b"m"], [b"SPOP", b"{a}s"]]
    assert staging.apply_ordinary(client.server_side, [*ordinary, odd, [b"INCR", KEY]]) == len(ordinary)
    assert propagated == [*ordinary[:3], [b"SREM", b"{a}s", b"m"]]
    assert staging.publish() == 1
    assert client.call("GET", KEY) == b"2"


def test_expired_keys_are_left_to_the_source(client: Any, staging: Staging) -> None:
    staging.apply(client.server_side, [b"SET", KEY, b"1"])
    staging.apply(client.server_side, [b"PEXPIREAT", KEY, b"1000"])
    staging.apply(client.server_side, [b"INCR", KEY])
    staging.apply(client.server_side, [b"PERSIST", KEY])
    staging.publish()
    assert client.call("GET", KEY) == b"2"


@pytest.mark.parametrize(
    "args",
    [
        [b"SET", OTHER, b"v"],
        [b"MSET", KEY, b"v", OTHER, b"v"],
        [b"FLUSHALL"],
        [b"NOSUCH", KEY],
        [b"SELECT", b"16"],
        [b"SET", KEY],
        [b"LPUSH", b"{a}string", b"x"],
    ],
)
def test_what_cannot_be_part_of_an_import_is_refused(
    node: Node, client: Any, staging: Staging, args: list[bytes]
) -> None:
    staging.apply(client.server_side, [b"SET", b"{a}string", b"v"])
    with pytest.raises(StagingError):
        staging.apply(client.server_side, args)
    assert not node.changes.log


def test_a_replica_does_not_skip_what_it_cannot_stage(
    node: Node, client: Any, staging: Staging, propagated: list[list[bytes]]
) -> None:
    """The primary's import goes on; what a replica lacks of it would be lost with the primary."""
    unused: Any = None
    tracking = ImportTracker(
        unused, jobs=unused, target=unused, succession=unused, propagate=unused, timers=unused
    )
    client.server_side.from_primary = True
    tracking.follow(client.server_side)
    job = MigrationJob(b"j" * 40, True, SLOTS, "", "", MigrationState.ON_PRIMARY, 0, node.log, lambda: 0)
    tracking.add(job, "", staging)
    assert node.dispatcher.execute(client.server_side, [b"SET", KEY, b"v"]) == b""
    refused = node.dispatcher.execute(client.server_side, [b"SET", KEY, b"w", b"IFNEWER"])
    assert refused == b"-ERR Slot import: ERR syntax error\r\n"
    assert propagated == [[b"SET", KEY, b"v"]]


def test_a_replica_stages_a_transaction_once_if_the_link_breaks_inside_it(
    node: Node, staging: Staging, propagated: list[list[bytes]]
) -> None:
    unused: Any = None
    tracking = ImportTracker(
        unused, jobs=unused, target=unused, succession=unused, propagate=unused, timers=unused
    )
    tracking.add(
        MigrationJob(b"j" * 40, True, SLOTS, "", "", MigrationState.ON_PRIMARY, 0, node.log, lambda: 0),
        "",
        staging,
    )
    transaction = [[b"MULTI"], [b"INCR", KEY], [b"EXEC"]]
    for received in (transaction[:2], transaction):
        link = node.new_client(0)
        link.from_primary = True
        tracking.follow(link)
        for request in received:
            node.dispatcher.execute(link, request)
    assert propagated == [[b"INCR", KEY]]


def test_transactions_bounds_mean_nothing(client: Any, staging: Staging) -> None:
    for args in ([b"MULTI"], [b"INCR", KEY], [b"EXEC"], [b"SELECT", b"0"]):
        staging.apply(client.server_side, args)
    assert staging.count == 1


def test_a_snapshot_makes_what_was_there(node: Node, client: Any, staging: Staging) -> None:
    """DUMPs of every type are the same."""
    client.call("SET", b"{a}s", "v", "PXAT", 9999999999999)
    client.call("SET", b"{a}i", 17)
    client.call("RPUSH", b"{a}l", *range(1000))
    client.call("SADD", b"{a}set", *range(700))
    client.call("ZADD", b"{a}z", 1.5, "a", "-inf", "b", 3, "c")
    client.call("HSET", b"{a}h", *range(1000))
    client.call("XADD", b"{a}x", "1-1", "a", "b")
    client.call("XGROUP", "CREATE", b"{a}x", "g", "0")
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", b"{a}x", ">")
    keys = sorted(client.call("KEYS", "*"))
    before = [client.call("DUMP", key) for key in keys]
    pieces = b"".join(node.snapshots.at_once(slots_content(SLOTS, RdbDialect.REDIS)))
    node.databases[0].clear()
    for args in RequestParser().feed(pieces):
        staging.apply(client.server_side, args)
    staging.publish()
    kinds = [client.call("TYPE", key) for key in keys]
    for key, kind, dump in zip(keys, kinds, before, strict=True):
        if kind != b"set":  # members in another order
            assert client.call("DUMP", key) == dump, key
    assert sorted(map(int, client.call("SMEMBERS", b"{a}set"))) == list(range(700))
    assert client.call("PEXPIRETIME", b"{a}s") == 9999999999999


# What is left over


@pytest.fixture
def slot_cleanup(node: Node, propagated: list[list[bytes]]) -> SlotCleanup:
    return SlotCleanup(node.databases, lambda _db, args: propagated.append(args))


def _fill(client: Any, count: int) -> None:
    for number in range(count):
        client.call("SET", b"{a}%d" % number, "v", "PX", 5000)


def test_lifted_slots_are_out_of_sight_at_once_and_deleted_by_and_by(
    node: Node, client: Any, slot_cleanup: SlotCleanup, propagated: list[list[bytes]]
) -> None:
    _fill(client, 3 * DELETE_BATCH)
    assert slot_cleanup.take(SLOTS) == 3 * DELETE_BATCH
    assert client.call("DBSIZE") == 0
    assert propagated == []
    while slot_cleanup.work(0.001):
        pass
    assert slot_cleanup.count == 0
    assert sorted(key for args in propagated for key in args[1:]) == sorted(
        b"{a}%d" % number for number in range(3 * DELETE_BATCH)
    )
    assert len(node.databases[0].expiries) == 0
    node.databases[0].check()


def test_a_slot_of_many_buckets_is_deleted_completely(
    client: Any, slot_cleanup: SlotCleanup, propagated: list[list[bytes]]
) -> None:
    keys = [b"{a}%d" % number for number in range(20_000)]
    client.call("MSET", *(arg for key in keys for arg in (key, "v")))
    slot_cleanup.take(SLOTS)
    slot_cleanup.finish(SLOTS)
    assert slot_cleanup.count == 0
    assert sorted(key for args in propagated for key in args[1:]) == sorted(keys)


def test_expiries_of_lifted_keys_end_nothing(
    node: Node, client: Any, slot_cleanup: SlotCleanup, advance: Callable[[int], None]
) -> None:
    _fill(client, 10)
    client.call("HSET", b"{a}h", "f", "v")
    client.call("HPEXPIRE", b"{a}h", 5000, "FIELDS", 1, "f")
    slot_cleanup.take(SLOTS)
    advance(10_000)
    node.databases[0].expire_due(node.clock.now_ms, 100)
    node.databases[0].expire_due_fields(node.clock.now_ms, 100)
    assert node.databases[0].expired_total == 0
    slot_cleanup.finish(SLOTS)
    assert slot_cleanup.count == 0


def test_what_is_abandoned_leaves_no_expiry(
    node: Node, client: Any, slot_cleanup: SlotCleanup, propagated: list[list[bytes]]
) -> None:
    _fill(client, 10)
    slot_cleanup.take(SLOTS)
    slot_cleanup.drop()
    assert propagated == []
    assert len(node.databases[0].expiries) == 0
    assert not slot_cleanup.work(1)


def test_a_slot_that_comes_back_is_finished_first(
    node: Node, client: Any, slot_cleanup: SlotCleanup, propagated: list[list[bytes]]
) -> None:
    """Else an expiry time of before would be the new key's."""
    _fill(client, 300)
    slot_cleanup.take(SLOTS)
    assert slot_cleanup.pending(SLOTS) == 300
    slot_cleanup.finish(SLOTS)
    client.call("SET", b"{a}1", "new")
    assert client.call("PTTL", b"{a}1") == -1
    assert sum(len(args) - 1 for args in propagated) == 300
    node.databases[0].check()
