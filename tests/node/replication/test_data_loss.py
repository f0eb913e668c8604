"""When a replica takes a primary for one that has lost its data."""

from typing import Any

import pytest

from node.config.config import Config
from node.config.table import CACHE, CLUSTER_ENABLED, REPL_DISKLESS_LOAD, REPLICA_REFUSE_EMPTY_PRIMARY
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.persistence.snapshot import StreamPosition
from node.replication.data_loss import (
    NO_HISTORY,
    Advice,
    DataPosition,
    Origin,
    has_lost_data,
    is_data_loss,
    refuses_data_loss,
)


@pytest.mark.parametrize(
    ("keys", "held", "lost"),
    [(0, 0, False), (0, 1, True), (5, 1000, True), (10, 1000, False), (1000, 1000, False), (5, 0, False)],
)
def test_next_to_nothing_is_less_than_a_hundredth(keys: int, held: int, lost: bool) -> None:
    assert is_data_loss(keys, held) == lost


@pytest.mark.parametrize(
    ("chosen", "cluster", "refuses"),
    [("auto", True, True), ("auto", False, False), ("yes", False, True), ("no", True, False)],
)
def test_it_is_on_by_default_except_in_a_standalone_cache(chosen: str, cluster: bool, refuses: bool) -> None:
    config = Config()
    assert config[REPLICA_REFUSE_EMPTY_PRIMARY] == "auto"
    config.store(REPLICA_REFUSE_EMPTY_PRIMARY, chosen)
    config.store(CLUSTER_ENABLED, cluster)
    assert refuses_data_loss(config) == (chosen != "no")
    config.store(CACHE, True)
    assert refuses_data_loss(config) == refuses


@pytest.mark.parametrize(
    ("chosen", "in_cluster", "keys", "position", "lost"),
    [
        ("auto", True, 0, None, True),
        ("auto", False, 0, None, False),
        ("yes", False, 0, None, True),
        ("no", True, 0, None, False),
        ("auto", True, 1, None, False),  # a file was there
        ("auto", True, 0, StreamPosition(0, b"a" * 40, 7), False),  # so was one that held no keys
    ],
)
def test_a_primary_that_returns_empty_and_without_history_has_lost_its_data(
    chosen: str, in_cluster: bool, keys: int, position: StreamPosition | None, lost: bool
) -> None:
    config = Config()
    config.store(REPLICA_REFUSE_EMPTY_PRIMARY, chosen)
    config.store(CLUSTER_ENABLED, in_cluster)
    config.store(CACHE, True)
    databases = [Database(index, Changes(), Policy()) for index in range(2)]
    for number in range(keys):
        databases[1].put(b"%d" % number, 0, b"v")
    assert has_lost_data(config, databases, position) is lost


@pytest.mark.parametrize(
    ("replica", "is_snapshot", "advice"),
    [
        (DataPosition(b"loaded", 100, 0), True, Advice.FOLLOW),
        (DataPosition(b"loaded", 101, 0), True, Advice.TAKEOVER),
        (DataPosition(b"present", 500, 9_500, is_dated=True), True, Advice.FOLLOW),
        (DataPosition(b"other", 500, 6_000, is_dated=True), True, Advice.TAKEOVER),
        (DataPosition(b"other", 500, 6_000, is_dated=True), False, Advice.KEEP),  # an AOF may be ahead
        (DataPosition(b"other", 500, 4_000, is_dated=True), True, Advice.KEEP),  # cut off before the snapshot
        (DataPosition(b"other", 50, 6_000, is_dated=True), True, Advice.KEEP),
        (DataPosition(b"other", 50, 4_000, is_dated=True), True, Advice.FOLLOW),
        (DataPosition(b"other", 500, 6_000), True, Advice.KEEP),  # a new file may have old data
        (DataPosition(NO_HISTORY, 0, 8_000), False, Advice.KEEP),
        (DataPosition(NO_HISTORY, 0, 9_500), False, Advice.FOLLOW),  # written since the primary's start
        (DataPosition(NO_HISTORY, 0, 2_000), True, Advice.FOLLOW),  # well before its snapshot
    ],
)
def test_only_data_that_is_known_to_be_newer_wins(
    replica: DataPosition, is_snapshot: bool, advice: Advice
) -> None:
    origin = Origin(DataPosition(b"loaded", 100, 5_000, is_dated=is_snapshot), is_snapshot, started_ms=9_000)
    received = DataPosition.decode(replica.encode(10_000), 10_000)
    assert origin.advise(received, b"present") is advice


@pytest.mark.parametrize("mode", ["disabled", "flushdb"])
async def test_the_old_data_is_dropped_as_soon_as_enough_keys_have_arrived(
    node: Any, primary: Any, snapshot_of: Any, mode: str
) -> None:
    """A replica that is nearly full has no memory for both data sets."""
    node.config.store(REPLICA_REFUSE_EMPTY_PRIMARY, "yes")
    node.config.store(REPL_DISKLESS_LOAD, mode)
    node.replication.follow("p", 1)
    snapshot = snapshot_of({b"%d" % n: bytes(10_000) for n in range(400)})
    first = await primary.accept()
    await first.full_sync(snapshot)
    await first.close()
    held: list[int] = []
    node.loading.on_progress.append(lambda: held.append(node.databases[0].count))

    async def send(replid: bytes, file: bytes) -> Any:
        conversation = await primary.accept()
        assert node.databases[0].count == 400
        held.clear()
        await conversation.greet()
        await conversation.say(b"+FULLRESYNC %b 5\r\n$%d\r\n" % (replid, len(file)))
        for at in range(0, len(file), 100_000):
            await conversation.say(file[at : at + 100_000])
        return conversation

    await send(b"d" * 40, snapshot_of({b"%d" % n: bytes(300_000) for n in range(3)}))  # too few
    assert await (await send(b"e" * 40, snapshot)).acknowledged() == 5
    assert (held[0], held[len(held) // 2], node.databases[0].count) == (400, 0, 400)
