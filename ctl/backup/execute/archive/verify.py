"""Reads a whole archive, and says which times each damaged file costs.

The findings are recorded in the folder, where `history`, `restore` and the archiver read them.
"""

import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from ctl.backup.execute.archive.reader import Archive, NotFetchedError, open_archive
from ctl.backup.execute.segments.folder import read_catalog, read_damage, write_damage
from ctl.backup.execute.store import ObjectStore
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.archive.index import CHANGES, Damage, StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Checkpoint, Chunk, Resync
from ctl.backup.plan.archive.summary import ArchiveSummary
from ctl.backup.plan.archive.times import format_time, last_starting_point
from ctl.backup.plan.backup import BackupError
from ctl.errors import CtlError

CONSECUTIVE_FAILURES_MAX = 20


async def summarize(folder: Path) -> ArchiveSummary:
    """Reads only the index and the open segment. Raises CtlError, but not for damage."""
    damage: list[str] = []
    try:
        read_catalog(folder, damage.append)
        async with open_archive(folder, ObjectStore()) as archive:
            catalog, index = archive.catalog, archive.index
    except BackupError as error:
        return ArchiveSummary(damage=(f"{error.text}. {error.hint}",))
    damage += [each.text for each in read_damage(folder) if each.segment >= catalog.first_segment]
    until_ms = catalog.archived_until_ms(index.periods[-1].last_ms) if index.periods else None
    return ArchiveSummary(
        index,
        None if until_ms is None else round(abs(time.time() - until_ms / 1000), 3),
        catalog.stored_ms if catalog.store_every_ms else None,
        catalog.previous,
        tuple(dict.fromkeys(filter(None, [*damage, index.damage]))),
    )


async def verify_archive(
    folder: Path, store: ObjectStore, meter: TransferMeter
) -> tuple[ArchiveSummary, int]:
    """Also returns the number of stored segments that there is no command to fetch. Raises CtlError, but not
    for damage.
    """
    try:
        async with open_archive(folder, store, with_damaged=True) as archive:
            check = _Check(archive, meter, read_damage(folder))
            read_catalog(folder, check.damage.append)
            await check.run()
    except BackupError:
        return await summarize(folder), 0
    verified = not check.damage and not check.unchecked
    if check.confirmed != read_damage(folder):
        try:
            write_damage(folder, check.confirmed)
        except CtlError as error:
            check.damage.append(f"the result was not recorded for `history` and `restore`: {error.text}")
    return replace(await summarize(folder), damage=tuple(check.damage), verified=verified), check.unchecked


class _Check:
    def __init__(self, archive: Archive, meter: TransferMeter, known: list[Damage]) -> None:
        self.damage: list[str] = []
        self.unchecked = 0
        self._archive, self._meter = archive, meter
        self._lineages: dict[StartingPoint, Lineage] = {}
        self._intact_ms = 0
        self._known = {each.segment: each for each in known}
        self._found: list[Damage] = []
        self._unfetched: list[Damage] = []

    @property
    def confirmed(self) -> list[Damage]:
        """A failed fetch counts only if a later one has worked, or an outage would block restores."""
        doubtful = [self._known[each.segment] for each in self._unfetched if each.segment in self._known]
        return sorted([*self._found, *doubtful], key=lambda each: each.segment)

    async def run(self) -> None:
        """Raises CtlError if the store keeps failing."""
        catalog, points = self._archive.catalog, self._archive.index.starting_points
        failures = fetched = 0
        for number in range(points[0].segment if points else catalog.first_segment, catalog.open_segment + 1):
            try:
                await self._check(number)
                failures = 0
                if number < catalog.first_local:
                    self._found, self._unfetched = self._found + self._unfetched, []
                    fetched = number
            except NotFetchedError:
                self.unchecked += 1
                self._intact_ms = max(self._intact_ms, catalog.stored_ms)
                if known := self._known.get(number):
                    self._found.append(known)
                    self.damage.append(known.text)
                self._lineages.clear()
            except CtlError as error:
                self._lineages.clear()
                if self._archive.has_expired(number):
                    continue
                failures += not isinstance(error, BackupError)
                if failures == CONSECUTIVE_FAILURES_MAX:
                    raise
                self.damage.append(f"{error.text}; {self._cost(number)}")
                findings = self._found if isinstance(error, BackupError) else self._unfetched
                findings.append(Damage(number, self._intact_ms, error.text))
            await trio.to_thread.run_sync(self._archive.discard_copies)
        if fetched and self._unfetched:
            await self._confirm_last(fetched)
        if catalog.stored_backup:
            await self._check_stored_index()
        if lost := catalog.index.lost_end(points):
            self.damage.append(lost)

    async def _confirm_last(self, fetched: int) -> None:
        """The last segments have no later one, so they must fail again after the store returns `fetched`."""
        if await self._is_readable(fetched):
            again = [each for each in self._unfetched if not await self._is_readable(each.segment)]
            self._found, self._unfetched = self._found + again, []

    async def _is_readable(self, number: int) -> bool:
        self._lineages.clear()
        with suppress(CtlError):
            await self._check(number)
            return True
        return False

    async def _check_stored_index(self) -> None:
        catalog = self._archive.catalog
        try:
            await self._archive.stored_catalog(CHANGES)
            if (await self._archive.stored_catalog(catalog.name)).index_number < catalog.index_number:
                self.damage.append("the store lacks the latest index, so the latest changes need this folder")
        except NotFetchedError:
            return  # its segments count as unchecked
        except CtlError as error:
            self.damage.append(
                f"the store's index cannot be read, so restores need this folder: {error.text}"
            )

    async def _check(self, number: int) -> None:
        for point in self._archive.index.starting_points:
            if point.segment == number:
                self._lineages[point] = Lineage((await self._archive.manifest(point)).shards)
        for record in await self._archive.segment(number):
            for lineage in self._lineages.values():
                lineage.add(record)
            match record:
                case Chunk(_, data):
                    self._meter.add(len(data))
                case Resync(shard):
                    await self._archive.resync_file(shard)
                case Checkpoint():
                    self._require_path(record)
                    self._intact_ms = record.time_ms

    def _require_path(self, checkpoint: Checkpoint) -> None:
        """Finds files that are intact, but do not belong together."""
        if not self._lineages:
            return
        point = last_starting_point(self._archive.index, checkpoint.time_ms)
        if point.time_ms > checkpoint.time_ms or point not in self._lineages:
            return
        self._lineages = {
            each: known for each, known in self._lineages.items() if each.segment >= point.segment
        }
        if not self._lineages[point].reaches(checkpoint) and any(
            each.first_ms <= checkpoint.time_ms <= each.last_ms for each in self._archive.index.periods
        ):
            raise BackupError(f"the changes do not continue the backup {point.backup}")

    def _cost(self, segment: int) -> str:
        later = [each.time_ms for each in self._archive.index.starting_points if each.segment > segment]
        since = f"after {format_time(self._intact_ms)} and " if self._intact_ms else ""
        return f"this affects times {since}before {format_time(later[0]) if later else 'the next backup'}"
