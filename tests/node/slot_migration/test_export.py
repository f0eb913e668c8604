"""The source's states, against a target that says what the test wants it to say."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
import trio.testing

from gossip.slots import SlotSet
from node.config.special_kinds import BufferLimit
from node.observe.log import Log
from node.observe.stats import Stats
from node.resp.encode import command as encode
from node.resp.request import RequestParser
from node.resp.stream import BufferedStream
from node.slot_migration.export import BATCH_BYTES, SPILL_BYTES, Export
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.protocol import message

pytestmark = pytest.mark.usefixtures("disk")

SLOTS = SlotSet([1, 2, 3])
LARGE = encode([b"SET", b"large", b"v" * 300_000])


class FakeSnapshot:
    key_count = 2

    def __init__(self) -> None:
        self._pieces = [encode([b"SET", b"a", b"1"]), encode([b"SET", b"b", b"2"]), b""]

    async def read(self) -> bytes:
        await trio.lowlevel.checkpoint()
        return self._pieces.pop(0)


class FakePeers:
    """No password is needed. (The link is made by the test.)"""

    def member(self, node_id: str) -> str:
        return node_id

    async def log_in(self, *_: object, **__: object) -> None:
        pass


class FakeNode:
    """What an export asks of the node, and what it did."""

    prevent_pause = False
    snapshot_wait_s = 0

    def __init__(self) -> None:
        self.did: list[str] = []
        self.unsent = 1 << 40
        self.limit = BufferLimit(0, 0, 0)
        self.theirs: list[bool | None] = []
        self.alone = False
        self.stats = Stats()
        self.peers = FakePeers()

    def now_ms(self) -> float:
        return 1_000_000 + trio.current_time() * 1000

    def max_pause_ms(self) -> int:
        return 100

    def single_pause_ms(self) -> int:
        return 5000

    def unsent_max_bytes(self) -> int:
        return self.unsent

    def catch_up_ms(self) -> int:
        return 60_000

    def buffer_limit(self) -> BufferLimit:
        return self.limit

    def directory(self) -> str:
        return "/data"

    def timeout_s(self) -> float:
        return 10.0

    @asynccontextmanager
    async def snapshot(self, _export: Export) -> AsyncIterator[FakeSnapshot]:
        await trio.sleep(self.snapshot_wait_s)
        yield FakeSnapshot()

    def stop_feeding(self, _export: Export) -> None:
        pass

    def config_epoch(self) -> int:
        return 7

    def when_may_grant(self, grant: Callable[[], None]) -> None:
        grant()

    def grants_changed(self) -> None:
        pass

    def export_ended(self, _export: Export) -> None:
        self.did.append("ended")

    def hold(self, _slots: SlotSet, *, reads: bool) -> None:
        self.did.append("hold all" if reads else "hold writes")

    def release(self, _slots: SlotSet) -> None:
        self.did.append("release")

    def throttle(self, _slots: SlotSet) -> None:
        self.did.append("throttle")

    async def wait_for_turn(self, _slots: SlotSet) -> None:
        pass

    def unthrottle(self, _slots: SlotSet) -> None:
        self.did.append("unthrottle")

    async def owned_by_target(self, _export: Export) -> bool | None:
        return self.theirs.pop(0) if self.theirs else None

    async def is_alone_owner(self, _export: Export) -> bool:
        return self.alone


class Peer:
    """The target's end of the link. `expect` gives the next message that is not ACK without a number."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._parser = RequestParser()
        self._unread: list[list[bytes]] = []

    async def next(self) -> list[bytes]:
        while not self._unread:
            data = await self._stream.receive_some()
            assert data, "the source has closed"
            self._unread += self._parser.feed(bytes(data))
        return self._unread.pop(0)

    async def be_granted(self) -> None:
        """Everything a target of ours says up to its grant, in the first pause."""
        await self.greet(ours=True)
        await self.say(b"REQUEST-PAUSE")
        await self.expect(b"PAUSED", b"1")
        await self.say(b"REQUEST-FAILOVER", b"1")
        await self.expect(b"FAILOVER-GRANTED", b"1")

    async def expect(self, *args: bytes) -> list[bytes]:
        """The message that begins so, SYNCSLOTS left out; signs of life and probes before it are skipped, and
        the latter sent back.
        """
        while True:
            heard = await self.next()
            if heard[:2] == [b"CLUSTER", b"SYNCSLOTS"]:
                heard = heard[2:]
            if heard[0] == b"ACK" and args[0] != b"ACK":
                if len(heard) > 1:
                    await self.say(b"ACK", heard[1])
                continue
            assert tuple(heard[: len(args)]) == args, heard
            return heard

    async def say(self, *args: bytes) -> None:
        await self._stream.send_all(message(*args))

    async def send(self, data: bytes) -> None:
        await self._stream.send_all(data)

    async def close(self) -> None:
        await self._stream.aclose()

    async def greet(self, *, ours: bool) -> None:
        """Up to the end of the snapshot."""
        await self.expect(b"ESTABLISH", b"SOURCE", b"s" * 40)
        await self.send(b"+OK\r\n")
        await self.expect(b"ACK")
        await self.expect(b"CAPA", b"shoal-1")
        if ours:
            await self.say(b"CAPA", b"shoal-1")
        await self.expect(b"SET", b"a")
        await self.expect(b"SET", b"b")
        await self.expect(b"SNAPSHOT-EOF")


class Source:
    """An export and its peer."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.fake = FakeNode()
        near, far = trio.testing.memory_stream_pair()
        self.peer = Peer(far)
        self.job = MigrationJob(
            b"n" * 40, False, SLOTS, "s" * 40, "t" * 40, MigrationState.CONNECTING, 0, Log(level="warning"),
            lambda: round(trio.current_time() * 1000),
        )  # fmt: skip
        self.export = Export(self.job, self.fake)

        async def link(_export: Export) -> BufferedStream:
            return BufferedStream(near, "target")

        monkeypatch.setattr(Export, "_connect", link)

    async def play(self, target: Callable[[Peer], Awaitable[None]]) -> None:
        """Runs the export against what `target` does."""
        with trio.fail_after(100):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.export.run)
                await target(self.peer)

    @property
    def held(self) -> list[str]:
        return self.fake.did


@pytest.fixture
def source(monkeypatch: pytest.MonkeyPatch) -> Source:
    return Source(monkeypatch)


async def test_a_target_of_valkeys(source: Source, autojump_clock: Any) -> None:
    """Its messages have no rounds, and ours to it neither."""

    async def target(peer: Peer) -> None:
        await peer.greet(ours=False)
        source.export.feed(encode([b"INCR", b"a"]))
        await peer.say(b"REQUEST-PAUSE")
        await peer.expect(b"INCR", b"a")
        assert await peer.expect(b"PAUSED") == [b"PAUSED"]
        await peer.say(b"REQUEST-FAILOVER")
        assert await peer.expect(b"FAILOVER-GRANTED") == [b"FAILOVER-GRANTED"]
        await trio.sleep(0.01)
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS
    assert source.held == ["hold writes", "hold all", "ended"]
    assert source.job.pause_ms == pytest.approx(10, abs=1)


async def test_the_target_gets_keep_alives_while_another_snapshot_runs(
    source: Source, autojump_clock: Any
) -> None:
    source.fake.snapshot_wait_s = 30

    async def target(peer: Peer) -> None:
        await peer.expect(b"ESTABLISH")
        await peer.send(b"+OK\r\n")
        await peer.expect(b"CAPA")
        for _ in range(29):
            with trio.fail_after(2):
                await peer.expect(b"ACK")
            await peer.say(b"ACK")
        await peer.expect(b"SET", b"a")
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS


async def test_a_grant_to_a_target_of_ours(source: Source, autojump_clock: Any) -> None:
    """It has the pause's number, how long it is good, and our epoch."""

    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await peer.say(b"REQUEST-PAUSE")
        await peer.expect(b"PAUSED", b"1")
        await peer.say(b"REQUEST-FAILOVER", b"1")
        granted = await peer.expect(b"FAILOVER-GRANTED", b"1")
        assert 20 <= int(granted[2]) <= 100
        assert granted[3] == b"7"
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS


@pytest.mark.parametrize(("asked_ms", "claimed_ms"), [(10, 15), (59, 99), (59, 154)])
async def test_a_grant_expires_at_the_maximum_pause_but_the_pause_lasts_until_the_claim(
    source: Source, autojump_clock: Any, asked_ms: int, claimed_ms: int
) -> None:
    """The target may have used the grant in time, so writes cannot resume while its claim is on the way."""

    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await peer.say(b"REQUEST-PAUSE")
        await peer.expect(b"PAUSED", b"1")
        await trio.sleep(asked_ms / 1000)
        await peer.say(b"REQUEST-FAILOVER", b"1")
        granted = await peer.expect(b"FAILOVER-GRANTED", b"1")
        assert asked_ms + int(granted[2]) == source.fake.max_pause_ms()
        await trio.sleep((claimed_ms - asked_ms) / 1000)
        source.export.taken_over()

    await source.play(target)
    assert source.held == ["hold writes", "hold all", "ended"]
    assert source.job.pause_ms == pytest.approx(claimed_ms)


async def test_changes_during_the_snapshot_follow_it(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.expect(b"ESTABLISH")
        await peer.send(b"+OK\r\n")
        await peer.expect(b"ACK")
        await peer.expect(b"CAPA")
        await peer.expect(b"SET", b"a")
        source.export.feed(encode([b"DEL", b"a"]))
        await peer.expect(b"SET", b"b")
        await peer.expect(b"SNAPSHOT-EOF")
        await peer.expect(b"DEL", b"a")
        source.export.end(MigrationState.CANCELLED)

    await source.play(target)
    assert source.job.state is MigrationState.CANCELLED


async def test_a_pause_that_is_too_long_is_abandoned_and_another_follows(
    source: Source, autojump_clock: Any
) -> None:
    """The target asks for the slots only in the third."""

    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await peer.say(b"REQUEST-PAUSE")
        for number in (b"1", b"2"):
            await peer.expect(b"PAUSED", number)
            start_s = trio.current_time()
            await peer.expect(b"RESUMED", number)
            assert trio.current_time() - start_s == pytest.approx(0.06)
        await peer.expect(b"PAUSED", b"3")
        await peer.say(b"REQUEST-FAILOVER", b"2")  # late: nothing follows from it
        await peer.say(b"REQUEST-FAILOVER", b"3")
        await peer.expect(b"FAILOVER-GRANTED", b"3")
        source.export.taken_over()

    await source.play(target)
    assert source.job.pauses == 3
    assert source.held == [*["hold writes", "release"] * 2, "hold writes", "hold all", "ended"]


async def test_with_valkey_a_pause_that_is_too_long_ends_the_migration(
    source: Source, autojump_clock: Any
) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=False)
        await peer.say(b"REQUEST-PAUSE")
        await peer.expect(b"PAUSED")

    await source.play(target)
    assert (source.job.state, source.job.message) == (
        MigrationState.FAILED,
        "Timed out before streaming completed",
    )
    assert source.held[-1] == "ended"


async def test_the_pause_waits_until_the_target_has_applied_the_backlog(
    source: Source, autojump_clock: Any
) -> None:
    """The pause begins before the throttled writers are released, or they would refill the backlog."""

    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await trio.testing.wait_all_tasks_blocked()
        source.fake.prevent_pause = True
        await peer.say(b"REQUEST-PAUSE")
        await trio.testing.wait_all_tasks_blocked()
        source.export.feed(LARGE)
        source.fake.prevent_pause = False
        await trio.sleep(0.5)
        assert source.held == ["throttle"]
        await peer.expect(b"SET", b"large")
        await peer.expect(b"PAUSED", b"1")
        await trio.testing.wait_all_tasks_blocked()
        assert source.held == ["throttle", "hold writes", "unthrottle"]
        source.export.end(MigrationState.CANCELLED)

    await source.play(target)


async def test_a_target_that_hangs_while_writers_wait_times_out(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        source.export.feed(LARGE)
        await peer.say(b"REQUEST-PAUSE")
        await trio.testing.wait_all_tasks_blocked()
        source.export.feed(LARGE)

    await source.play(target)
    assert source.job.message == "Timed out after too long with no interaction"
    assert source.held == ["throttle", "unthrottle", "ended"]


async def test_a_declined_grant_is_followed_by_another_pause(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.be_granted()
        await peer.say(b"DECLINED", b"1")
        await peer.expect(b"RESUMED", b"1")
        await peer.expect(b"PAUSED", b"2")
        source.export.end(MigrationState.CANCELLED)

    await source.play(target)
    assert source.held[:3] == ["hold writes", "hold all", "release"]


async def test_a_grant_that_is_declined_late_is_followed_by_another_pause(
    source: Source, autojump_clock: Any
) -> None:
    """The source has begun to ask the target, which was only stalled."""

    async def target(peer: Peer) -> None:
        await peer.be_granted()
        await trio.sleep(0.5)
        await peer.say(b"DECLINED", b"1")
        source.fake.theirs = [False]
        await peer.expect(b"RESUMED", b"1")
        await peer.expect(b"PAUSED", b"2")
        source.export.end(MigrationState.CANCELLED)

    await source.play(target)
    assert source.job.state is MigrationState.CANCELLED


async def test_a_silent_target_with_a_grant_is_asked_whose_the_slots_are(
    source: Source, autojump_clock: Any
) -> None:
    """Nothing is released before it has answered that they are not its own."""

    async def target(peer: Peer) -> None:
        await peer.be_granted()
        source.fake.theirs = [None, None, False]
        await trio.sleep(0.19)
        assert source.job.state is MigrationState.GRANTED
        assert "release" not in source.held

    await source.play(target)
    assert source.job.message == "The target did not take over the slots that it was granted"


async def test_a_target_that_says_they_are_its_own_is_believed_and_its_claim_awaited(
    source: Source, autojump_clock: Any
) -> None:
    async def target(peer: Peer) -> None:
        await peer.be_granted()
        source.fake.theirs = [True] * 100
        await peer.close()
        await trio.sleep(5)
        assert source.job.state is MigrationState.GRANTED
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS


async def test_a_target_that_died_with_a_grant_keeps_the_slots_closed_until_the_cluster_knows(
    source: Source, autojump_clock: Any
) -> None:
    async def target(peer: Peer) -> None:
        await peer.be_granted()
        await peer.close()
        await trio.sleep(30)
        assert source.job.state is MigrationState.GRANTED
        assert "release" not in source.held
        assert "ended" not in source.held
        source.fake.alone = True

    await source.play(target)
    assert source.job.state is MigrationState.FAILED
    assert source.held[-1] == "ended"


async def test_a_lost_link_before_the_grant_ends_it_at_once(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await peer.close()

    await source.play(target)
    assert source.job.state is MigrationState.FAILED
    assert source.job.message.startswith("Connection lost to target (closed the connection).")


async def test_a_refused_establish_is_reported(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.expect(b"ESTABLISH")
        await peer.send(b"-ERR Target node does not know the source node\r\n")

    await source.play(target)
    assert source.job.message == (
        "Received error during handshake to target: -ERR Target node does not know the source node"
    )


@pytest.mark.parametrize("said", [b"+PONG\r\n", encode([b"PING", b"a", b"b"]), message(b"NO-SUCH")])
async def test_what_is_not_of_the_protocol_ends_it(source: Source, autojump_clock: Any, said: bytes) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        await peer.send(said)

    await source.play(target)
    assert source.job.state is MigrationState.FAILED


async def test_a_silent_target_ends_it(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)

    await source.play(target)
    assert source.job.message == "Timed out after too long with no interaction"


async def test_the_targets_time_out_ignores_the_wall_clock(source: Source, autojump_clock: Any) -> None:
    async def target(peer: Peer) -> None:
        await peer.greet(ours=True)
        source.job.clock = lambda: -86_400_000

    await source.play(target)
    assert source.job.message == "Timed out after too long with no interaction"


async def test_more_changes_than_a_replica_may_have_waiting_end_it(
    source: Source, autojump_clock: Any
) -> None:
    source.fake.limit = BufferLimit(1 << 20, 0, 0)

    async def target(peer: Peer) -> None:
        await peer.expect(b"ESTABLISH")
        await peer.send(b"+OK\r\n")
        await peer.expect(b"ACK")
        for _ in range(12):
            source.export.feed(b"x" * 100_000)

    await source.play(target)
    assert "output buffer limit" in source.job.message


async def feed_during_snapshot(source: Source, changes: list[bytes]) -> None:
    """Feeds changes while the export cannot send them, and checks that its memory stays bounded."""
    source.fake.snapshot_wait_s = 5
    await source.peer.expect(b"ESTABLISH")
    await source.peer.send(b"+OK\r\n")
    await source.peer.expect(b"CAPA")
    for change in changes:
        source.export.feed(change)
        await trio.sleep(0.001)
        if source.job.ended:
            return
        assert source.export.memory_bytes <= SPILL_BYTES + BATCH_BYTES


async def test_changes_wait_on_disk_and_precede_the_pause(
    source: Source, disk: Any, autojump_clock: Any
) -> None:
    sizes = [1, 30_000, 5, 70_000, 40_000] * 20 + [2_500_000, 1]
    changes = [[b"SET", b"%d" % number, b"v" * size] for number, size in enumerate(sizes)]

    async def target(peer: Peer) -> None:
        await feed_during_snapshot(source, [encode(change) for change in changes])
        await peer.say(b"CAPA", b"shoal-1")
        for args in ([b"SET", b"a"], [b"SET", b"b"], [b"SNAPSHOT-EOF"]):
            await peer.expect(*args)
        await peer.say(b"REQUEST-PAUSE")
        for change in changes:
            assert "hold writes" not in source.held
            await peer.expect(*change)
        await peer.expect(b"PAUSED", b"1")
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS
    assert disk.is_closed


async def test_changes_on_disk_count_for_the_throttle_and_the_limit(
    source: Source, disk: Any, autojump_clock: Any
) -> None:
    source.fake.limit = BufferLimit(4 << 20, 0, 0)
    await source.play(lambda _peer: feed_during_snapshot(source, [LARGE] * 14))
    assert "throttle" in source.held
    assert "output buffer limit" in source.job.message
    assert disk.is_closed


@pytest.mark.parametrize("operation", ["write", "read"])
async def test_a_disk_error_fails_the_export(
    source: Source, disk: Any, autojump_clock: Any, operation: str
) -> None:
    disk.failing = operation
    await source.play(lambda _peer: feed_during_snapshot(source, [LARGE] * 5))
    assert source.job.state is MigrationState.FAILED
    assert source.job.message == "Failed to buffer changes in /data: Input/output error"


async def test_a_disk_error_after_the_grant_does_not_reopen_the_slots(
    source: Source, disk: Any, autojump_clock: Any
) -> None:
    disk.failing, disk.write_s = "write", 3

    async def target(peer: Peer) -> None:
        await peer.greet(ours=False)
        source.export.feed(encode([b"SET", b"large", bytes(4 * SPILL_BYTES)]))
        await peer.expect(b"SET", b"large")
        await peer.say(b"REQUEST-PAUSE")
        await peer.expect(b"PAUSED")
        await peer.say(b"REQUEST-FAILOVER")
        await trio.sleep(5)
        assert source.job.state is MigrationState.GRANTED
        source.export.taken_over()

    await source.play(target)
    assert source.job.state is MigrationState.SUCCESS
