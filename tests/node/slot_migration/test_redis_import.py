"""The target in Redis's way, and a source that is not well. All else is tested with a running Redis."""

from typing import Any

import pytest
import trio
import trio.testing

from gossip.slots import SlotSet, key_slot
from node.app.node import Node
from node.observe.log import Log
from node.observe.stats import Stats
from node.resp.stream import BufferedStream
from node.slot_migration.export import MigrationFailed
from node.slot_migration.job import REPLICA_WAIT_S, MigrationJob, MigrationState
from node.slot_migration.redis_import import RedisImport
from node.slot_migration.staging import Staging

KEY = b"{a}1"
SLOTS = SlotSet([key_slot(KEY)])
TIMEOUT_S = 60.0


class FakeNode:
    """What such an import asks of the node."""

    def __init__(self) -> None:
        self.limit_bytes = 1000
        self.stats = Stats()
        self.longest_changes_bytes = 0

    def now_ms(self) -> float:
        return trio.current_time() * 1000

    def timeout_s(self) -> float:
        return TIMEOUT_S

    def changes_max_bytes(self) -> float:
        return self.limit_bytes

    def cannot_append(self) -> bool:
        return False

    def out_of_memory(self) -> bool:
        return False

    def max_pause_ms(self) -> int:
        return 100

    def offers_record(self, _source: str) -> bool:
        return False

    def when_replicated(self, _then: object, _within_ms: int) -> None:
        """A required replica never acknowledges."""


@pytest.fixture
async def pull(node: Node, client: Any) -> RedisImport:
    staging = Staging(node.databases, node.changes, node.table, lambda _db, _args: None, SLOTS)
    state = MigrationState.WAITING_FOR_PAUSED
    job = MigrationJob(b"n" * 40, True, SLOTS, "s" * 40, "t" * 40, state, 0, Log(level="warning"), lambda: 0)
    host: Any = FakeNode()
    return RedisImport(job, staging, client.server_side, host)


def _set(number: int) -> bytes:
    return b"*3\r\n$3\r\nSET\r\n$4\r\n{a}1\r\n$100\r\n%0100d\r\n" % number


async def test_a_source_that_stands_still_is_abandoned(
    pull: RedisImport, autojump_clock: trio.testing.MockClock
) -> None:
    ours, theirs = trio.testing.memory_stream_pair()
    source = BufferedStream(ours, "source")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pull._gather, source)
        await trio.sleep(TIMEOUT_S * 2)  # the snapshot took as long
        await theirs.send_all(_set(1))
        start_s = trio.current_time()
        with pytest.raises(MigrationFailed, match="Timed out waiting for changes"):
            await pull._follow(source)
        assert TIMEOUT_S <= trio.current_time() - start_s < TIMEOUT_S + 1
        nursery.cancel_scope.cancel()
    assert pull.staging.count == 1


async def test_changes_that_wait_for_the_snapshot_are_no_more_than_allowed(pull: RedisImport) -> None:
    """The rest stays with the source, and comes when there is room again."""
    ours, theirs = trio.testing.memory_stream_pair()
    source = BufferedStream(ours, "source")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pull._gather, source)
        for number in range(50):
            await theirs.send_all(_set(number))
            await trio.testing.wait_all_tasks_blocked()
        assert 1000 < pull._changes_bytes < 1200
        await theirs.send_all(b"*3\r\n$7\r\nCLUSTER\r\n$9\r\nSYNCSLOTS\r\n$10\r\nSTREAM-EOF\r\n")
        await pull._follow(source)
        nursery.cancel_scope.cancel()
    assert pull._changes_bytes == 0
    assert pull._host.longest_changes_bytes > 1000  # which INFO reports
    (value,) = [partition.get(KEY) for partition in pull.staging.databases[0].partitions()]
    assert value == b"%0100d" % 49


async def test_the_wait_for_replicas_times_out(
    pull: RedisImport, autojump_clock: trio.testing.MockClock
) -> None:
    with (
        trio.fail_after(REPLICA_WAIT_S + 1),
        pytest.raises(MigrationFailed, match="replicas did not acknowledge"),
    ):
        await pull._take_over()
