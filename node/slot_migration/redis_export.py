"""The source's side of a Redis 8 style migration: the target connects and fetches the slots.

The target opens two connections. On the first it asks for the slots (SYNC), receives changes, and reports how
much of them it has applied (ACK). On the second it receives the snapshot. When its lag is small enough,
requests for the slots are paused and STREAM-EOF is sent, after which the target claims them. That is the
grant, with the outcomes described in `node.slot_migration.export`. Such a grant does not expire. So before we
ask the target who owns the slots, we tell it to cancel the import, which it can do until it has taken them.

The export fails if the target stalls for repl-timeout, or never catches up with the writes. It also fails
if a Redis target has skipped a command, which that target only counts and logs.

Source: a migration between two nodes of Redis 8.8, as seen on the wire.
"""

import trio

from node.base.integers import parse_integer
from node.slot_migration.channel import Channel
from node.slot_migration.export import (
    FOREIGN_GRANT_MS,
    Export,
    ExportDeps,
    MigrationFailed,
    TargetLink,
    send_in_time,
)
from node.slot_migration.feed import select
from node.slot_migration.job import MigrationJob, MigrationState


class RedisExport(Export):
    """One export that its target requested on `channel`. `functions` is the command with our libraries."""

    def __init__(self, job: MigrationJob, node: ExportDeps, channel: Channel, functions: bytes) -> None:
        super().__init__(job, node)
        self._link = self._channel = channel
        self._functions = functions
        self._second: Channel | None = None
        self._second_came = trio.Event()
        self._skipped_before = 0
        self._hear = channel.hear

    @property
    def waits_for_second(self) -> bool:
        return self.job.state is MigrationState.ESTABLISHING and self._second is None

    def add_second(self, channel: Channel) -> None:
        """The connection for the snapshot."""
        self._second = channel
        self._second_came.set()

    def channels(self) -> list[Channel]:
        return [self._channel, *([self._second] if self._second is not None else [])]

    async def _run(self) -> None:
        try:
            await super()._run()
        finally:
            if self._second is not None:
                self._second.cut()

    async def _open(self) -> TargetLink:
        with trio.move_on_after(self._node.timeout_s()):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._until_failure, self._read, self._channel, nursery.cancel_scope)
                await self._second_came.wait()
                nursery.cancel_scope.cancel()
        if self._failure is not None:
            raise self._failure
        if self._second is None:
            raise MigrationFailed("The target did not ask for the snapshot")
        self._to(MigrationState.WAITING_TO_SNAPSHOT)
        self._skipped_before = await self._node.peers.skipped_commands(self.job.target)
        return self._channel

    async def _send_snapshot(self, _link: TargetLink) -> None:
        second = self._second
        assert second is not None
        await send_in_time(second, self._functions + select(0), self._node.timeout_s())
        await super()._send_snapshot(second)
        self._record_contact()  # the target had nothing to send until now
        await second.aclose()

    async def _watch_target(self, link: TargetLink) -> None:
        assert self._second is not None
        self._record_contact()
        while self.job.state in (MigrationState.WAITING_TO_SNAPSHOT, MigrationState.SNAPSHOTTING):
            await trio.sleep(1)  # a failure shows on the snapshot's own connection
            if self.job.state is MigrationState.WAITING_TO_SNAPSHOT:
                await self._send_before_snapshot(self._second, select(0))  # as a keep-alive
        await super()._watch_target(link)

    def _give_sign(self) -> None:
        """Sends no keep-alive: this stream carries only changes, and silence means that there are none."""

    def _record_sent(self) -> None:
        """Does nothing: the target reports what it has applied."""

    def _heard(self, arg: bytes, rest: list[bytes]) -> None:
        self._record_contact()
        if arg == b"ACK" and len(rest) == 2:
            self._throttle.applied(parse_integer(rest[1]) or 0)
            if rest[0].lower() == b"wait-stream-eof" and self.job.state is MigrationState.STREAMING:
                self._to(MigrationState.WAITING_TO_PAUSE)
        elif arg == b"FAIL":
            raise MigrationFailed(
                f"The target has failed: {b' '.join(rest)[:256].decode('utf-8', 'backslashreplace')}"
            )
        self._move_on()

    def _has_caught_up(self) -> bool:
        return self._throttle.backlog_bytes <= self._node.lag_max_bytes()

    async def _hand_over(self, _link: TargetLink) -> None:
        allowed_ms = await self._snapshot_loaded()
        skipped = await self._node.peers.skipped_commands(self.job.target) - self._skipped_before
        if skipped > 0:
            raise MigrationFailed(
                f"The target could not run {skipped} of the commands that it was sent: see its log"
            )
        await self._catch_up(allowed_ms)
        if self.job.ended:
            return
        self._closed_ms = self._node.now_ms()
        self.job.pauses += 1
        self._grant(FOREIGN_GRANT_MS, b"STREAM-EOF")
        await self._granted()

    async def _owned_by_target(self) -> bool | None:
        if not await self._node.peers.withdraw(self.job.target, self.job.name):
            return None
        return await super()._owned_by_target()
