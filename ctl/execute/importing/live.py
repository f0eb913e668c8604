"""Replicates from sources that keep serving: loads a snapshot into the cluster, then every later write.

Two tasks run for each source. One reads its link as fast as the source sends, the snapshot into a temporary
file and the stream after it into memory, so that the source never waits for us and keeps no backlog. The
other applies that data as fast as the cluster accepts it. Like a replica, ctl acknowledges the received
offset every second.

Replication ends with Ctrl-C (the data read so far is still applied) or with a cut-over: once the cluster has
nearly caught up, the sources pause writes, the last writes are applied, and from then on the sources refuse
writes. See `ctl.execute.importing.cutover`.
"""

from __future__ import annotations

import tempfile
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import IO

import trio

from ctl.errors import CtlError
from ctl.execute.backup.files import READ_BYTES
from ctl.execute.backup.link import Link, open_link
from ctl.execute.backup.take import Meter, naming
from ctl.execute.fleet import Fleet, concurrently, primary_exception
from ctl.execute.importing.apply import BEGIN_ANEW, Applier, FollowError, key_table
from ctl.execute.importing.cutover import SourceWrites
from ctl.execute.importing.run import Order, unmoved
from ctl.execute.restore.load import Functions, Loader, Reading
from ctl.execute.restore.run import databases_of, stoppable, target_of
from ctl.plan.backup import Transfer
from ctl.plan.engines import SHOAL_AS_REPLICA
from ctl.plan.import_ import Keys, Origin
from ctl.plan.restore import Outcome
from ctl.snapshot import Address
from ctl.text import listed
from node.resp.client import encode_command

ACK_EVERY_S = 1.0
LOOK_EVERY_S = 1.0
STREAM_BYTES_MAX = 1 << 30
NEARLY_BYTES = 64 * 1024
DRAIN_S = 30.0


class Follower:
    """Replicates from one source. `read` and `carry` run concurrently."""

    def __init__(self, link: Link, node: Address, applier: Applier, reading: Reading, meter: Meter) -> None:
        self.node = node
        self.loaded = False
        self._reading = reading
        self._link = link
        self._applier = applier
        self._meter = meter
        self._spool: IO[bytes] = tempfile.TemporaryFile(prefix="shoal-import-")  # noqa: SIM115  see `close`
        self._spooled = trio.Event()
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._more = trio.Event()
        self.received = link.position.offset
        self.applied = link.position.offset

    async def read(self) -> None:
        """Reads the link until cancelled. Raises CtlError if the source is lost."""
        with naming(self.node, ""):
            await self._link.begin()
            async for piece in self._link.snapshot():
                await trio.to_thread.run_sync(self._spool.write, piece)
                self._meter.add(len(piece))
            self._spooled.set()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._acknowledge)
                await self._read_stream()

    async def _read_stream(self) -> None:
        stream = self._link.stream
        while True:
            data = await stream.read_some()
            self.received += len(data)
            self._waiting.append(data)
            self._waiting_bytes += len(data)
            self._more.set()
            if self._waiting_bytes > STREAM_BYTES_MAX:
                raise FollowError(
                    f"{self.node} receives writes faster than the cluster can apply them",
                    "Try again when the source is less busy.",
                )

    async def _acknowledge(self) -> None:
        while True:
            await self._link.stream.send(encode_command(["REPLCONF", "ACK", self.received]))
            await trio.sleep(ACK_EVERY_S)

    async def load(self) -> None:
        """Loads the snapshot into the cluster."""
        await self._spooled.wait()
        with naming(self.node, ""):
            await self._reading.feed(self._spool_pieces())

    async def _spool_pieces(self) -> AsyncIterator[bytes]:
        self._spool.seek(0)
        while piece := await trio.to_thread.run_sync(self._spool.read, READ_BYTES):
            yield piece

    async def carry(self) -> None:
        """Applies the stream to the cluster until cancelled. A chunk in progress is always finished."""
        while True:
            while not self._waiting:
                self._more = trio.Event()
                await self._more.wait()
            with trio.CancelScope(shield=True):
                await self.drain(1)
            await trio.lowlevel.checkpoint()

    async def drain(self, pieces: int | None = None) -> None:
        """Applies everything read so far, or only the first `pieces` chunks."""
        count = len(self._waiting) if pieces is None else pieces
        data = b"".join([self._waiting.popleft() for _ in range(count)])
        self._waiting_bytes -= len(data)
        if data:
            await self._applier.feed(data)
            self.applied += len(data)

    async def close(self) -> None:
        self._spool.close()
        await self._link.aclose()


async def follow(order: Order, origin: Origin, on_progress: Callable[[Transfer], None]) -> Outcome:
    """Replicates until Ctrl-C, or until the cut-over is done. Raises CtlError."""
    outcome = Outcome()
    with trio.CancelScope() as until_closed:
        await _follow(order, origin, on_progress, outcome, until_closed)
    return outcome


async def _follow(
    order: Order,
    origin: Origin,
    on_progress: Callable[[Transfer], None],
    outcome: Outcome,
    until_closed: trio.CancelScope,
) -> None:
    """Shields `until_closed` once the sources refuse writes: then it is too late for Ctrl-C."""
    async with target_of(order.into, "import") as (routes, target), Fleet(order.credentials) as fleet:
        databases = await databases_of(routes.fleet, target, order.db)
        meter = Meter(on_progress, origin.title)
        writes = SourceWrites(fleet, origin.nodes, origin.replicas) if order.mode == "cutover" else None
        loader = Loader(routes, order.into.existing, outcome, lambda _, keys: meter.add(0, keys))
        functions = Functions(routes, order.into.existing, outcome)
        followers: list[Follower] = []

        async def begin(node: Address, table: dict[bytes, Keys]) -> None:
            with naming(node, ""):
                link = await open_link(
                    fleet, node, timeout_s=order.timeout_s, snapshot_only=False, version=SHOAL_AS_REPLICA
                )
            applier = Applier(routes, table, outcome, databases, functions.indexes)
            reading = Reading(loader, functions, databases)
            followers.append(Follower(link, node, applier, reading, meter))

        async def load_all() -> None:
            await concurrently(follower.load for follower in followers)

        async def carry_all() -> None:
            await loader.run(load_all)
            if outcome.conflict_count or (writes is not None and not outcome.is_complete):
                return
            for follower in followers:
                follower.loaded = True
            async with trio.open_nursery() as nursery:
                for follower in followers:
                    nursery.start_soon(follower.carry)
                nursery.start_soon(_watch, fleet, origin, followers, meter)
                if writes is not None:
                    await _cut_over(writes, followers, order.pause_s)
                    await unmoved(fleet, origin)
                    until_closed.shield = True
                    await writes.unpause()
                    nursery.cancel_scope.cancel()

        async def work() -> None:
            if writes is not None:
                await writes.prepare()
            table = await key_table(routes.fleet, routes.primaries[0])
            await concurrently(partial(begin, node, table) for node in origin.nodes)
            try:
                async with trio.open_nursery() as nursery:
                    for follower in followers:
                        nursery.start_soon(follower.read)
                    await carry_all()
                    nursery.cancel_scope.cancel()
            except BaseExceptionGroup as group:
                raise primary_exception(group) from None

        try:
            if writes is None:
                await _until_stopped(work, followers, outcome)
            else:
                await _all_or_nothing(work, writes, origin, outcome)
        finally:
            with trio.CancelScope(shield=True):
                for follower in followers:
                    await follower.close()
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)


async def _until_stopped(
    work: Callable[[], Awaitable[None]], followers: list[Follower], outcome: Outcome
) -> None:
    """Once the snapshot is loaded, Ctrl-C ends replication cleanly."""

    async def run() -> None:
        try:
            await work()
        except trio.Cancelled:
            if not followers or not all(follower.loaded for follower in followers):
                raise
            with trio.move_on_after(DRAIN_S, shield=True):
                await concurrently(follower.drain for follower in followers)
            if behind := sum(follower.received - follower.applied for follower in followers):
                raise FollowError(f"stopped {behind:,} bytes behind the sources") from None
            outcome.notes.append(
                "Replication from the source has ended. The cluster does not get its later writes."
            )

    await stoppable(run, outcome, BEGIN_ANEW)


async def _all_or_nothing(
    work: Callable[[], Awaitable[None]], writes: SourceWrites, origin: Origin, outcome: Outcome
) -> None:
    """Raises CtlError if the cut-over fails. The source then accepts writes as before, or the error names the
    nodes that may not.
    """
    try:
        await stoppable(work, outcome, BEGIN_ANEW)
    except CtlError as error:
        await writes.take_back()
        text, hint = f"{error.text}; the cut-over did not happen", f"{origin.title} still accepts writes."
        if writes.unsure:
            text += f", but {listed(map(str, writes.unsure), 'was')} lost and may refuse writes"
            hint = f"`{origin.reopening}` makes it accept writes again."
        raise CtlError(text, f"{hint} {error.hint}".strip(), status=error.status) from error
    if not outcome.is_complete:
        outcome.notes.append(f"The cut-over did not happen: {origin.title} still accepts writes.")
        return
    outcome.closed = origin.nodes
    outcome.notes.append(
        f"Send clients to the cluster: {origin.title} refuses writes from now on (NOREPLICAS). "
        f"`{origin.reopening}` makes it accept writes again."
    )
    for node in writes.open_replicas:
        outcome.notes.append(
            f"{node}, a replica of the source, could not be reached. If it is promoted, it accepts writes."
        )


async def _watch(fleet: Fleet, origin: Origin, followers: list[Follower], meter: Meter) -> None:
    """Reports how far the cluster lags, and detects when slots of a source cluster move."""
    while True:
        await unmoved(fleet, origin)
        behind = sum(follower.received - follower.applied for follower in followers)
        meter.title = f"{origin.title} · following, {behind:,} bytes behind"
        meter.add(0)
        await trio.sleep(LOOK_EVERY_S)


async def _cut_over(writes: SourceWrites, followers: list[Follower], pause_s: float) -> None:
    """Returns once the cluster has every write and the sources refuse new ones. On failure, lets the sources
    accept writes again and raises CtlError.
    """
    while any(follower.received - follower.applied > NEARLY_BYTES for follower in followers):
        await trio.sleep(0.01)
    paused_until = trio.current_time() + pause_s

    async def catch_up() -> None:
        goals = await writes.offsets()
        while any(follower.applied < goals[follower.node] for follower in followers):
            if trio.current_time() > paused_until - pause_s / 10:
                raise CtlError(
                    "the source's write pause is nearly over, and the cluster still lacks some of its writes",
                    "Give a longer --pause.",
                )
            await trio.sleep(0.005)

    try:
        await writes.pause(pause_s)
        await catch_up()
        await writes.refuse()
        await catch_up()  # in case the pause expired, or another client ended it
    except BaseException:
        await writes.take_back()
        raise
