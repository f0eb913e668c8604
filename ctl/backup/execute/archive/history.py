"""Reads the flushes, or the changes to a key, from an archive. It needs no cluster."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from itertools import compress

import trio

from ctl.backup.execute.archive.reader import Archive
from ctl.backup.execute.archive.scan import LogScanner
from ctl.backup.execute.keys import commands_of, written_keys
from ctl.backup.execute.restore.trial import start_temporary_node, temporary_home
from ctl.backup.plan.archive.flushes import Flush, FlushGrouper
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.intervals import KEYLESS, Interval, LoggedCommand, StreamMap
from ctl.backup.plan.archive.key_changes import KeyChange, KeyTracker, written_databases
from ctl.backup.plan.archive.records import Checkpoint, Record
from ctl.backup.plan.archive.times import (
    TimeRange,
    format_time,
    last_starting_point,
    require_intact,
    restorable_range,
)
from ctl.backup.plan.backup import BackupError, ShardFile
from ctl.backup.plan.stream import DEFINING, IGNORED, CommandInfo
from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.execute.rdb import Cutter
from ctl.snapshot import Address
from gossip.slots import slot_in
from node.resp.client import LinkError

MARGIN_MS = 60_000
"""How much is read around a range: a flush may straddle its ends, and a later failover may undo changes."""
_HEADER_BYTES = 64 * 1024


async def flushes(archive: Archive, times: TimeRange) -> AsyncGenerator[Flush, None]:
    """Oldest first. Raises CtlError."""
    grouper = FlushGrouper()
    async with aclosing(_LogReader(archive, times).intervals()) as intervals:
        async for interval in intervals:
            for flush in grouper.add(interval):
                if times.overlaps(flush.before_ms, flush.after_ms):
                    yield flush
    for flush in grouper.finish():
        if times.overlaps(flush.before_ms, flush.after_ms):
            yield flush


async def find_flush(archive: Archive, after_ms: int | None) -> Flush:
    """The first FLUSHALL or FLUSHDB after a time, or else the latest. Raises CtlError."""
    if after_ms is None:
        require_intact(archive.index)
    until_ms = restorable_range(archive.index)[1]
    later_points = reversed(archive.index.starting_points[1:])
    starts = [*(each.time_ms + MARGIN_MS for each in later_points), 0] if after_ms is None else [after_ms]
    for since_ms in starts:
        latest = None
        async with aclosing(flushes(archive, TimeRange(since_ms, until_ms))) as found:
            async for flush in found:
                if flush.empties_databases:
                    if after_ms is not None:
                        return flush
                    latest = flush
        if latest is not None:
            return latest
        until_ms = since_ms
    require_intact(archive.index)
    when = "" if after_ms is None else f" after {format_time(after_ms)}"
    raise CtlError(
        f"the archive has no FLUSHALL or FLUSHDB{when}",
        "`ctl cluster history FOLDER --flushes` lists the flushes, and the gaps that may hide one.",
    )


async def key_changes(
    archive: Archive, times: TimeRange, key: bytes, db: int
) -> AsyncGenerator[list[KeyChange], None]:
    """Yields batches, oldest first. A temporary node says which arguments are keys. Raises CtlError."""
    manifest = await archive.manifest(last_starting_point(archive.index, times.since_ms))
    slot = slot_in(db, key, has_unsharded=manifest.shards[0].has_unsharded)
    tracker = KeyTracker(slot, db)
    async with temporary_home() as home:
        cluster = await start_temporary_node(home, [("cluster-enabled", "no")])
        node, log = cluster.address(cluster.nodes[0]), _LogReader(archive, times)
        async with Fleet(cluster.credentials) as fleet, aclosing(log.intervals(key, slot)) as intervals:
            try:
                writes = _WriteFilter(fleet, node, await commands_of(fleet, node), key, db)
                async for interval in intervals:
                    changes = tracker.changes(replace(interval, commands=await writes.of(interval.commands)))
                    if changes and times.overlaps(interval.before.time_ms, interval.after_ms):
                        yield changes
            except LinkError as error:
                raise CtlError(
                    f"the temporary node that finds the keys of commands has failed: {error}"
                ) from error


@dataclass(frozen=True, slots=True)
class _WriteFilter:
    fleet: Fleet
    node: Address
    table: dict[bytes, CommandInfo]
    key: bytes
    db: int

    async def of(self, commands: Sequence[LoggedCommand]) -> list[LoggedCommand]:
        """The KEYLESS commands, and those that write the key or may do so."""
        verdicts = [self._is_kept(each) for each in commands]
        if undecided := [at for at, verdict in enumerate(verdicts) if verdict is None]:
            found = await written_keys(self.fleet, self.node, [commands[at].argv for at in undecided])
            for at, keys in zip(undecided, found, strict=True):
                verdicts[at] = keys is None or self.key in keys
        return list(compress(commands, verdicts))

    def _is_kept(self, command: LoggedCommand) -> bool | None:
        """None if the node has to be asked."""
        if command.name in KEYLESS:
            return True
        if command.name in IGNORED or DEFINING(command.name) or self.db not in written_databases(command):
            return False
        info = self.table.get(command.name)
        return command.argv[1] == self.key if info and info.has_one_key else None


class _LogReader:
    """Makes both passes over the part of the log that a range needs."""

    def __init__(self, archive: Archive, times: TimeRange) -> None:
        self._archive = archive
        self._first = last_starting_point(archive.index, times.since_ms - MARGIN_MS)
        self._until_ms = times.until_ms
        self._bases: list[tuple[StartingPoint, ShardFile]] = []
        self._stream_dbs: dict[str, int] = {}

    async def intervals(self, key: bytes | None = None, slot: int | None = None) -> AsyncGenerator[Interval, None]:
        streams = await self._map_streams()
        scanner = LogScanner(streams, self._archive.index.periods, key, slot)
        async with aclosing(self._records()) as records:
            async for record in records:
                if interval := scanner.add(record):
                    yield await self._with_databases(interval)
        if interval := scanner.finish():
            yield await self._with_databases(interval)

    async def _records(self) -> AsyncGenerator[Record, None]:
        time_ms = 0
        try:
            async for record in self._archive.records(self._first):
                yield record
                if (
                    isinstance(record, Checkpoint)
                    and (time_ms := record.time_ms) > self._until_ms + MARGIN_MS
                ):
                    return
        except BackupError:
            if time_ms < self._until_ms:  # later damage must not hide the intact part
                raise

    async def _map_streams(self) -> StreamMap:
        for point in self._archive.index.starting_points:
            if self._first.time_ms <= point.time_ms <= self._until_ms + MARGIN_MS:
                self._bases += [(point, each) for each in (await self._archive.manifest(point)).shards]
        streams = StreamMap(base for _, base in self._bases)
        async with aclosing(self._records()) as records:
            async for record in records:
                streams.add(record)
        streams.finish()
        return streams

    async def _with_databases(self, interval: Interval) -> Interval:
        """Fills in the database where a command depends on it, since that may take a download."""
        if not interval.commands:
            return interval
        commands = [
            each._replace(db=await self._stream_db(each.db))
            if isinstance(each.db, ShardFile) and (each.name == b"flushdb" or each.name not in KEYLESS)
            else each
            for each in interval.commands
        ]
        return replace(interval, commands=commands)

    async def _stream_db(self, base: ShardFile) -> int:
        if base.sha256 not in self._stream_dbs:
            point = next((point for point, each in self._bases if each is base), self._first)
            cutter = Cutter(payloads=False)
            async with await trio.open_file(await self._archive.base_file(point, base), "rb") as file:
                list(cutter.feed(await file.read(_HEADER_BYTES)))
            self._stream_dbs[base.sha256] = cutter.stream_db
        return self._stream_dbs[base.sha256]
