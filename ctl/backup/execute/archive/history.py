"""Reads the commands of a range of time from an archive, and finds the flushes among them."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import replace

import trio

from ctl.backup.execute.archive.reader import Archive
from ctl.backup.execute.archive.scan import LogScanner, Query
from ctl.backup.plan.archive.flushes import Flush, FlushGrouper
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.intervals import KEYLESS, Interval, StreamMap
from ctl.backup.plan.archive.records import Checkpoint, Record
from ctl.backup.plan.archive.times import (
    TimeRange,
    format_time,
    last_starting_point,
    require_intact,
    require_started,
    restorable_range,
)
from ctl.backup.plan.backup import BackupError, ShardFile
from ctl.core.execute.keys.rdb import Cutter
from ctl.errors import CtlError

MARGIN_MS = 60_000
"""How much is read around a range: a flush may straddle its ends, and a later failover may undo changes."""
_HEADER_BYTES = 64 * 1024


async def flushes(
    archive: Archive, times: TimeRange, original_names: Mapping[bytes, bytes]
) -> AsyncGenerator[Flush]:
    """Oldest first. Raises CtlError."""
    grouper = FlushGrouper()
    async with aclosing(LogReader(archive, times).intervals(Query(original_names))) as intervals:
        async for interval in intervals:
            for flush in grouper.add(interval):
                if times.overlaps(flush.before_ms, flush.after_ms):
                    yield flush
    for flush in grouper.finish():
        if times.overlaps(flush.before_ms, flush.after_ms):
            yield flush


async def find_flushes(
    archive: Archive, after_ms: int | None, original_names: Mapping[bytes, bytes]
) -> list[Flush]:
    """The first FLUSHALL or FLUSHDB after a time, with all that share its time; or else the latest, with
    those of its transaction.

    One that a failover has undone does not count. Raises CtlError.
    """
    if after_ms is None:
        require_intact(archive.index)
    else:
        require_started(archive.index, after_ms)
    until_ms = last_ms = restorable_range(archive.index)[1]
    later_points = reversed(archive.index.starting_points[1:])
    starts = [*(each.time_ms + MARGIN_MS for each in later_points), 0] if after_ms is None else [after_ms]
    for since_ms in starts:
        latest, first = list[Flush](), list[Flush]()
        async with aclosing(flushes(archive, TimeRange(since_ms, until_ms), original_names)) as found:
            async for flush in found:
                if not flush.empties_databases or flush.is_lost:
                    continue
                if after_ms is None:
                    tied = [each for each in latest if each.before_ms == flush.before_ms]
                    if not any(map(flush.precedes, tied)):
                        latest = [*filter(flush.shares_a_cut, tied), flush]
                elif not first or flush.before_ms == first[0].before_ms:
                    first.append(flush)
                elif flush.before_ms == after_ms:  # it is named exactly, while the earlier one only overlaps
                    first = [flush]
                elif flush.before_ms > after_ms:
                    break
        if first:
            return first
        if not latest:
            until_ms = since_ms
        elif latest[0].before_ms >= since_ms:  # otherwise its first shards may precede what was read
            return latest
    require_intact(archive.index)
    when = "" if after_ms is None else f" after {format_time(after_ms)}"
    raise CtlError(
        f"the archive has no FLUSHALL or FLUSHDB{when}, up to its end at {format_time(last_ms)}",
        "`ctl cluster history FOLDER --flushes` lists the flushes, and the gaps that may hide one. "
        "A renamed command needs --rename-command.",
    )


class LogReader:
    """Makes both passes over the part of the log that a range needs."""

    def __init__(self, archive: Archive, times: TimeRange) -> None:
        self._archive = archive
        self._first = last_starting_point(archive.index, times.since_ms - MARGIN_MS)
        self._until_ms = times.until_ms
        self._bases: list[tuple[StartingPoint, ShardFile]] = []
        self._stream_dbs: dict[str, int] = {}

    async def intervals(self, query: Query) -> AsyncGenerator[Interval]:
        streams = await self._map_streams()
        scanner = LogScanner(streams, self._archive.index.periods, query)
        async with aclosing(self._records()) as records:
            async for record in records:
                if interval := scanner.add(record):
                    yield await self._with_databases(interval)
        if interval := scanner.finish():
            yield await self._with_databases(interval)

    async def _records(self) -> AsyncGenerator[Record]:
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
