"""Whatever changes a key, a running snapshot has it as it was, byte for byte.

The test steps the snapshot itself and owns the clock. So it can afford a snapshot every few commands, which
tests/random/test_snapshots.py cannot.
"""

import random
from collections import Counter, deque
from collections.abc import Callable, Iterator
from itertools import islice, product
from typing import Any

import pytest

from ctl.core.execute.keys.rdb import Cutter, entries_in
from node.app.node import Node
from node.config.table import ENABLE_MODULE_COMMAND
from node.engine.keyspace.defrag import DefragCycle
from node.engine.keyspace.snapshot import KeySnapshot
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.file import OP_END
from node.formats.rdb.key_writer import RdbEncoder
from node.formats.rdb.primitives import RdbDialect
from node.resp.request import RequestParser
from random_commands import large_collections
from random_commands.clients import POLICIES, filling
from random_commands.mixture import MODULE, Mixture
from random_commands.seeds import seeds
from random_commands.settings import directives
from random_commands.shrinking import shown
from wire import packed

STEPS_PER_SEED = 2500
_BLOCKED_CLIENTS = 5


class Stepped:
    """A snapshot of the node's keys, and what it must contain."""

    def __init__(self, node: Node, *, as_commands: bool = False) -> None:
        self._parse = _commands_in if as_commands else _keys_in
        self._output, self._aside = bytearray(), bytearray()
        encoder = RdbEncoder(False, RdbDialect.REDIS.reader, None)
        if as_commands:
            encoder = node.snapshots.commands(dialect=RdbDialect.REDIS).encoder
        self.keys = KeySnapshot(node.databases, encoder, is_frozen=True)
        self._expected = self._finish()
        self.keys = KeySnapshot(node.databases, encoder)

    def step(self, seconds: float = 0, keys_max: int = 1) -> None:
        """By default the smallest step, which may leave a value half-written."""
        self.keys.step(seconds, 1 << 30, keys_max)
        data, value_end, aside = self.keys.take()
        if value_end >= 0:
            data, self._aside = data[:value_end] + self._aside + data[value_end:], bytearray()
        self._output += data
        self._aside += aside

    def _finish(self) -> bytes:
        while self.keys.goes_on:
            self.step(60, -1)
        output, self._output = bytes(self._output), bytearray()
        return output

    def differences(self) -> list[str]:
        """Finishes it."""
        expected, found = self._parse(self._expected), self._parse(self._finish())
        lines = [f"lacks {each!r:.300}" for each in expected - found]
        lines += [f"has {each!r:.300}" for each in found - expected]
        return lines if self.keys.is_exact else [*lines, "is not exact"]


def _keys_in(records: bytes) -> Counter[Any]:
    cutter = Cutter()
    items = [*cutter.feed(b"REDIS0014%b%c%b" % (records, OP_END, bytes(8))), *cutter.close()]
    return Counter(
        each for item in items for each in (entries_in(item) if type(item) is KeyBatch else [item])
    )


def _commands_in(data: bytes) -> Counter[Any]:
    found, db = Counter(), b"0"
    for command in RequestParser().feed(data):
        if command[0] == b"SELECT":
            db = command[1]
        else:
            found[db, *command] += 1
    return found


@pytest.fixture(autouse=True)
def _module(node: Node, client: Any) -> Iterator[None]:
    node.config.store(ENABLE_MODULE_COMMAND, "yes")
    client.call("MODULE", "LOAD", MODULE)
    yield
    client.call("MODULE", "UNLOAD", "editing")


def background_work(rng: random.Random, node: Node, client: Any) -> None:
    node.clock.now_ms += rng.choice((0, 0, 0, 1, 10))
    if (choice := rng.random()) < 0.03:
        node.cron.expire(60)
    elif choice < 0.06:
        node.lazyfree.work(60)
    elif choice < 0.07:
        DefragCycle(node.databases, True).run(60_000_000)
    elif choice < 0.071:
        client.call("CONFIG", "SET", "maxmemory-policy", rng.choice(POLICIES), "maxmemory", 1)
        client.call("CONFIG", "SET", "maxmemory", 0)


@pytest.mark.costly
@pytest.mark.parametrize("seed", seeds(5 * STEPS_PER_SEED, STEPS_PER_SEED, share=0.1))
def test_random_commands(node: Node, client: Any, new_client: Callable[[], Any], seed: int) -> None:
    rng, mixture = random.Random(seed), Mixture(seed)
    for setting in directives(seed):
        client.call("CONFIG", "SET", *setting)
    writer, blocked = new_client(), deque()
    steps = islice(mixture.steps(), STEPS_PER_SEED)
    while some := list(islice(steps, rng.choice((5, 10, 50)))):
        if rng.random() < 0.05:
            some.append(mixture.large_value() or [filling(rng, b"")])
        snapshot, pace = Stepped(node, as_commands=rng.random() < 0.25), rng.choice((0, 0, 1, 3))
        if rng.random() < 0.3:
            snapshot.keys.overflow_work = 0
        for step in some:
            for _ in range(pace):
                snapshot.step()
            background_work(rng, node, client)
            writer.feed(packed(step))
            if writer.server_side.blocked is not None:
                blocked.append(writer)
                writer = new_client()
            if len(blocked) > _BLOCKED_CLIENTS:
                blocked.popleft().server_side.close()
        if differences := snapshot.differences():
            sent = [shown(request) for step in some for request in step]
            pytest.fail("\n".join([*sent, "The snapshot:", *differences[:6]]), pytrace=False)


@pytest.mark.costly
@pytest.mark.parametrize("key", large_collections.CHANGES)
@pytest.mark.parametrize("seed", seeds(STEPS_PER_SEED, STEPS_PER_SEED, share=0.02))
def test_a_large_collection_changes_between_any_two_steps(
    node: Node, client: Any, key: str, seed: int
) -> None:
    rng = random.Random(f"{key} {seed}")
    for _ in range(12):
        client.call("CONFIG", "SET", "list-compress-depth", rng.randrange(2))
        client.feed(packed(large_collections.created(key)))
        for _ in range(rng.randrange(4)):
            client.feed(packed(large_collections.changed(rng, key)))
        snapshot = Stepped(node, as_commands=rng.random() < 0.3)
        for _ in range(8):
            snapshot.step(keys_max=rng.randrange(2))
            client.feed(packed(large_collections.changed(rng, key)))
            node.lazyfree.work(60)
        DefragCycle(node.databases, True).run(60_000_000)
        if rng.random() < 0.1:
            snapshot.keys.cancel()
        else:
            assert not snapshot.differences()
        del snapshot
        node.databases[0].check()


@pytest.mark.costly
@pytest.mark.parametrize("key", large_collections.CHANGES)
def test_an_abandoned_shadow_leaves_the_live_value_intact(node: Node, client: Any, key: str) -> None:
    """Memory runs out within a command. Under AddressSanitizer, this shows that no freed part is read."""
    rng, abandoned = random.Random(key), 0
    for room_bytes in (0, 0, 0, 2000, 10_000, 20_000, 50_000):
        client.feed(packed(large_collections.created(key)))
        snapshot = Stepped(node, as_commands=rng.random() < 0.3)
        snapshot.step()
        snapshot.keys.limit_memory(room_bytes)
        for _ in range(8):
            client.feed(packed(large_collections.changed(rng, key)))
            node.lazyfree.work(60)
        abandoned += not snapshot.keys.has_memory()
        while snapshot.keys.goes_on:
            snapshot.step(60, -1)
        assert snapshot.keys.is_exact == snapshot.keys.has_memory()
        following = Stepped(node)
        node.lazyfree.work(60)
        assert not following.differences()
        node.databases[0].check()
    assert abandoned


@pytest.mark.parametrize("first_left", [63, 64, 65])
def test_pending_entries_join_a_shared_chunk(node: Node, client: Any, first_left: int) -> None:
    """A chunk has 256 entries, and joins a small successor when it falls below 64."""
    client.feed(packed(large_collections.created("pending")))
    client.call("XACK", "pending", "g", *(f"1-{number}" for number in range(first_left, 500)))
    snapshot = Stepped(node)
    assert client.call("XACK", "pending", "g", "1-1", "1-2", "1-505", "1-600", "1-900") == 5
    assert not snapshot.differences()


FIELDS = ("HSET k a 1 b 2", "HPEXPIRE k 1 FIELDS 1 a")
RULE = ("TS.CREATE k", "TS.CREATE sums", "TS.CREATERULE k sums AGGREGATION sum 10", "TS.MADD k 1 1 k 11 1")
LARGE = ("SADD k " + " ".join(f"{number:0100}" for number in range(3000)),)
INDIRECT_CHANGES = {
    "a read removes a field": (FIELDS, "HGET k b"),
    "a pattern of SORT_RO finds an expired field": ((*FIELDS, "SADD s k"), "SORT_RO s BY *->b"),
    "a read removes a large key": ((*LARGE, "PEXPIRE k 1"), "EXISTS k"),
    "PFCOUNT caches its estimate": (["PFADD k a"], "PFCOUNT k"),
    "a read sorts a t-digest": (["TDIGEST.CREATE k", "TDIGEST.ADD k 3 1 2"], "TDIGEST.QUANTILE k 0.5"),
    "a rule closes a bucket": (RULE, "TS.ADD k 21 1"),
    "a rule revises a bucket": (RULE, "TS.DEL k 0 5"),
    "a rule's source is renamed": (RULE, "RENAME k other"),
    "a rule's target is renamed": (RULE, "RENAME sums other"),
    "a rule is deleted": (RULE, "TS.DELETERULE k sums"),
    **{
        f"a module's action is {action}": (LARGE, f"EDITING.APPLY k other {action} new")
        for action in ("edit", "move", "replace", "expire", "announce")
    },
}


@pytest.mark.parametrize("case", INDIRECT_CHANGES)
def test_a_key_is_preserved_when(node: Node, client: Any, case: str) -> None:
    setup, change = INDIRECT_CHANGES[case]
    for is_begun, overflows in product((False, True), repeat=2):
        for line in ("FLUSHALL", *setup):
            client.call(*line.split())
        snapshot = Stepped(node)
        if overflows:
            snapshot.keys.overflow_work = 0
        if is_begun:
            snapshot.step()
        node.clock.now_ms += 5
        assert client.call(*change.split()) is not None
        assert not snapshot.differences()


def test_keys_that_expire_are_not_encoded_far_beyond_the_room(node: Node, client: Any) -> None:
    for number in range(100):
        client.call("SET", number, "v" * 100, "PX", 1)
    snapshot = Stepped(node)
    snapshot.keys.room_bytes = -snapshot.keys.overflow_work  # the reader has stalled
    node.clock.now_ms += 100
    node.cron.expire(60)
    assert client.call("DBSIZE") == snapshot.keys.keys_done == 0
    assert not snapshot.differences()


def test_fields_of_a_large_hash_without_a_shadow_are_hidden_until_the_snapshot_has_it(
    node: Node, client: Any
) -> None:
    client.call("HSET", "large", *(f"{number:0100}" for number in range(6000)))
    client.call("HSETEX", "large", "PX", 1, "FIELDS", 1, "a", 1)
    client.call("HSETEX", "small", "PX", 2, "FIELDS", 1, "a", 1)
    snapshot, database = Stepped(node), node.databases[0]
    snapshot.keys.shadow_bytes_max = 0
    node.clock.now_ms += 5
    assert not node.cron.expire(60)
    assert [client.call("HGET", "large", "a"), client.call("HLEN", "large")] == [None, 3000]
    assert snapshot.keys.keys_done == database.expired_fields_total == 1
    assert snapshot.keys.is_urgent
    database.check()
    assert not snapshot.differences()
    node.cron.expire(60)
    assert database.expired_fields_total == 2


def test_queries_do_not_find_a_series_that_only_the_snapshot_has(node: Node, client: Any) -> None:
    client.call("TS.CREATE", "k", "LABELS", "age", "old")
    snapshot = Stepped(node)
    client.call("FLUSHDB", "SYNC")
    client.call("TS.CREATE", "k", "LABELS", "age", "new")
    assert [client.call("TS.QUERYINDEX", f"age={age}") for age in ("old", "new")] == [[], [b"k"]]
    assert not snapshot.differences()


@pytest.mark.parametrize("steps_before", [0, 1700, 3500])
def test_dropped_tables_are_written_first(node: Node, client: Any, steps_before: int) -> None:
    for db in (0, 1):
        client.call("SELECT", db)
        client.call("MSET", *(f"{{several buckets}}{number}" for number in range(6000)))
    snapshot = Stepped(node)
    for _ in range(steps_before):
        snapshot.step()
    kept_done = min(snapshot.keys.keys_done, 3000)
    client.call("FLUSHDB")
    snapshot.keys.tables_replaced()
    assert snapshot.keys.holds_dropped_data
    while snapshot.keys.is_urgent:
        snapshot.step(keys_max=0)
    assert snapshot.keys.keys_done == kept_done + 3000
    assert not snapshot.differences()


@pytest.mark.parametrize("steps_before", [0, 1])
def test_a_dropped_value_is_urgent_until_its_end(node: Node, client: Any, steps_before: int) -> None:
    client.call(*LARGE[0].split())
    client.call("PEXPIRE", "k", 1)
    snapshot = Stepped(node)
    snapshot.step(keys_max=steps_before)
    node.clock.now_ms += 5
    node.cron.expire(60)
    assert snapshot.keys.keys_done == 0
    while snapshot.keys.holds_dropped_data:
        snapshot.step(keys_max=0)
    assert snapshot.keys.keys_done == 1
    assert not snapshot.differences()
