"""The source's side when the target fetches the slots as Redis 8 does; the test plays the target."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from gossip.slots import SlotSet
from node.config.special_kinds import BufferLimit
from node.observe.log import Log
from node.observe.stats import Stats
from node.resp.request import RequestParser
from node.resp.stream import ConnectionLost
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.redis_export import RedisExport

pytestmark = pytest.mark.usefixtures("disk")

SLOTS = SlotSet([1, 2, 3])
CHANGE = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n"


class FakeChannel:
    """What is sent is kept, and what the test says is heard."""

    def __init__(self) -> None:
        self.sent = b""
        self._say, self._said = trio.open_memory_channel[list[bytes]](10)

    async def say(self, *args: bytes) -> None:
        await self._say.send([b"CLUSTER", b"SYNCSLOTS", *args])

    async def hear(self) -> list[list[bytes]]:
        try:
            return [await self._said.receive()]
        except trio.EndOfChannel:
            raise ConnectionLost("target", "closed the connection") from None

    async def send(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self.sent += data

    def cut(self) -> None:
        self._say.close()

    async def aclose(self) -> None:
        pass

    def args(self) -> list[bytes]:
        return [b" ".join(args) for args in RequestParser().feed(self.sent)]


class FakeSnapshot:
    key_count = 1

    def __init__(self) -> None:
        self._pieces = [b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n", b""]

    async def read(self) -> bytes:
        await trio.lowlevel.checkpoint()
        return self._pieces.pop(0)


class FakeNode:
    """What an export asks of the node, and what it did; `theirs` is whose slots the target says they are."""

    prevent_pause = False
    snapshot_wait_s = 0.0

    def __init__(self) -> None:
        self.did: list[str] = []
        self.theirs: list[bool | None] = []
        self.withdrawn = True
        self.peers = self
        self.stats = Stats()

    def now_ms(self) -> float:
        return 1_000_000 + trio.current_time() * 1000

    def max_pause_ms(self) -> int:
        return 100

    def lag_max_bytes(self) -> int:
        return 1 << 20

    def catch_up_ms(self) -> int:
        return 60_000

    def buffer_limit(self) -> BufferLimit:
        return BufferLimit(0, 0, 0)

    def directory(self) -> str:
        return "/data"

    def timeout_s(self) -> float:
        return 10.0

    @asynccontextmanager
    async def snapshot(self, _export: object) -> AsyncIterator[FakeSnapshot]:
        await trio.sleep(self.snapshot_wait_s)
        yield FakeSnapshot()

    def stop_feeding(self, _export: object) -> None:
        pass

    def grants_changed(self) -> None:
        pass

    def export_ended(self, _export: object) -> None:
        self.did.append("ended")

    def hold(self, _slots: SlotSet, *, reads: bool) -> None:
        self.did.append("hold all" if reads else "hold writes")

    def throttle(self, _slots: SlotSet) -> None:
        self.did.append("throttle")

    async def wait_for_turn(self, _slots: SlotSet) -> None:
        pass

    def unthrottle(self, _slots: SlotSet) -> None:
        self.did.append("unthrottle")

    async def skipped_commands(self, _target: str) -> int:
        return 0

    async def withdraw(self, _target: str, _name: bytes) -> bool:
        self.did.append("withdraw")
        return self.withdrawn

    async def owned_by_target(self, _export: object) -> bool | None:
        return self.theirs.pop(0) if self.theirs else None

    async def is_alone_owner(self, _export: object) -> bool:
        return False


class Source:
    """An export, and its two connections."""

    def __init__(self) -> None:
        self.fake = FakeNode()
        self.main, self.second = FakeChannel(), FakeChannel()
        self.job = MigrationJob(
            b"n" * 40, False, SLOTS, "s" * 40, "t" * 40, MigrationState.ESTABLISHING, 0, Log(level="warning"),
            lambda: round(trio.current_time() * 1000),
        )  # fmt: skip
        node: Any = self.fake
        channel: Any = self.main
        self.export = RedisExport(self.job, node, channel, b"*1\r\n$9\r\nFUNCTIONS\r\n")

    async def until(self, state: MigrationState) -> None:
        while self.job.state is not state:
            await trio.sleep(0.01)

    async def up_to_the_grant(self) -> None:
        second: Any = self.second
        self.export.add_second(second)
        await self.until(MigrationState.STREAMING)
        self.export.feed(CHANGE)
        await self.main.say(b"ACK", b"wait-stream-eof", b"0")
        await self.until(MigrationState.GRANTED)
        await trio.sleep(0.01)


@pytest.fixture
def source() -> Source:
    return Source()


async def play(source: Source, nursery: trio.Nursery) -> None:
    nursery.start_soon(source.export.run)
    await source.up_to_the_grant()


async def test_the_way_to_the_handover(source: Source, autojump_clock: Any) -> None:
    async with trio.open_nursery() as nursery:
        await play(source, nursery)
        assert source.second.args() == [
            b"FUNCTIONS", b"SELECT 0", b"SET a 1", b"CLUSTER SYNCSLOTS SNAPSHOT-EOF",
        ]  # fmt: skip
        assert source.main.args() == [b"INCR a", b"CLUSTER SYNCSLOTS STREAM-EOF"]
        assert source.fake.did == ["hold all"]
        source.export.taken_over()
    assert source.job.state is MigrationState.SUCCESS


async def test_the_target_gets_keep_alives_while_another_snapshot_runs(
    source: Source, autojump_clock: Any
) -> None:
    source.fake.snapshot_wait_s = 12.5
    async with trio.open_nursery() as nursery:
        await play(source, nursery)
        assert source.second.args()[2:-1] == [b"SELECT 0"] * 12 + [b"SET a 1"]
        source.export.taken_over()


async def stream_a_backlog(source: Source, nursery: trio.Nursery) -> None:
    nursery.start_soon(source.export.run)
    second: Any = source.second
    source.export.add_second(second)
    await source.until(MigrationState.STREAMING)
    source.export.feed(CHANGE * 100_000)


async def test_a_target_that_lags_behind_is_waited_for(source: Source, autojump_clock: Any) -> None:
    async with trio.open_nursery() as nursery:
        await stream_a_backlog(source, nursery)
        await source.main.say(b"ACK", b"wait-stream-eof", b"0")
        await trio.sleep(1)
        assert source.job.state is MigrationState.WAITING_TO_PAUSE
        assert source.fake.did == []
        await source.main.say(b"ACK", b"wait-stream-eof", b"%d" % (len(CHANGE) * 90_000))
        await source.until(MigrationState.GRANTED)
        source.export.taken_over()


async def test_writers_wait_for_the_targets_acknowledgement(source: Source, autojump_clock: Any) -> None:
    async with trio.open_nursery() as nursery:
        await stream_a_backlog(source, nursery)
        await source.main.say(b"ACK", b"wait-stream-eof", b"0")
        await trio.sleep(0.1)
        source.export.feed(CHANGE * 20_000)
        await trio.sleep(0.1)
        assert source.fake.did == ["throttle"]
        await source.main.say(b"ACK", b"wait-stream-eof", b"%d" % (len(CHANGE) * 40_000))
        await trio.sleep(0.1)
        assert source.fake.did == ["throttle", "unthrottle"]
        source.export.end(MigrationState.CANCELLED)


async def test_a_target_that_never_catches_up_is_abandoned(source: Source, autojump_clock: Any) -> None:
    async with trio.open_nursery() as nursery:
        await stream_a_backlog(source, nursery)
        while not source.job.ended and trio.current_time() < 100:
            await source.main.say(b"ACK", b"wait-stream-eof", b"0")
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert 60 <= trio.current_time() < 63
    assert "did not catch up" in source.job.message
    assert source.fake.did == ["ended"]


async def test_a_target_that_is_silent_has_to_give_the_import_up(source: Source, autojump_clock: Any) -> None:
    """Only then is it asked whose the slots are: it could take them later."""
    source.fake.theirs = [False]
    async with trio.open_nursery() as nursery:
        await play(source, nursery)
    assert source.fake.did == ["hold all", "withdraw", "ended"]
    assert source.job.state is MigrationState.FAILED


async def test_slots_stay_closed_while_the_target_may_take_them(source: Source, autojump_clock: Any) -> None:
    source.fake.theirs, source.fake.withdrawn = [False], False
    async with trio.open_nursery() as nursery:
        await play(source, nursery)
        source.main.cut()
        await trio.sleep(60)
        assert source.job.state is MigrationState.GRANTED
        assert "ended" not in source.fake.did
        source.fake.withdrawn = True
    assert source.job.state is MigrationState.FAILED


async def test_the_snapshot_is_not_fetched(source: Source, autojump_clock: Any) -> None:
    await source.export.run()
    assert (source.job.state, source.job.message) == (
        MigrationState.FAILED, "The target did not ask for the snapshot",
    )  # fmt: skip


async def test_a_target_that_dies_between_its_two_connections(source: Source, autojump_clock: Any) -> None:
    start_s = trio.current_time()
    source.main.cut()
    await source.export.run()
    assert source.job.message.startswith("Connection lost to target")
    assert trio.current_time() == start_s
