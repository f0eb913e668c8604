"""Finds an archive's latest index in a store.

    changes-…/index-000000000017.json   each upload adds one, and none is ever replaced
    changes-…/next.json                 the first index of the archive that followed; written once
    changes/first.json                  the first index of the first archive; written once
    changes-…/index.json                a shortcut: a copy of a recent index
    changes/index.json                  the same, of a recent archive

The search only starts at a shortcut, so one may be old, torn or missing. Shortcuts are refreshed for stores
that expire old files, and for earlier releases, which know nothing else.

A failed fetch is the only sign of an absent file. So the search runs twice, and the store must return a known
file in between: one outage cannot hide an index from both runs.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from ctl.backup.execute.segments.folder import read_file
from ctl.backup.execute.store import FetchError
from ctl.backup.plan.archive.catalog import (
    FIRST_INDEX,
    INDEX,
    NEXT_INDEX,
    ArchiveCatalog,
    decode_catalog,
    later_numbers,
    numbered_index,
)
from ctl.backup.plan.archive.index import CHANGES
from ctl.backup.plan.archive.segment import NewerFormatError
from ctl.backup.plan.backup import BackupError
from ctl.errors import CtlError

Fetch = Callable[[str, str], Awaitable[Path]]
"""Gets a file from a directory of the store, and never from a cache. Raises CtlError."""
DAMAGED_INDEXES_MAX = 3
"""Beyond that, the command probably returns an error page for every absent file."""


async def latest_catalog(fetch: Fetch, name: str) -> ArchiveCatalog:
    """That of the archive `name`, or of the latest archive if that is `changes`. Raises CtlError."""
    search = _Search(fetch, name)
    catalog = await search.continue_from(await search.start())
    await search.require_store()
    return await search.continue_from(catalog)


async def unless_absent[T](read: Callable[[], Awaitable[T]], fetch: Fetch, known: str) -> T | None:
    """None if `read` fails before and after the store returns an index of `known`. Raises CtlError."""
    with suppress(FetchError):
        return await read()
    await _Search(fetch, known).start()
    with suppress(FetchError):
        return await read()
    return None


async def require_latest(fetch: Fetch, last: ArchiveCatalog) -> None:
    """Raises BackupError if an archive that began before `last` ends after it.

    Its archiver has then returned, or had a wrong clock, and only the operator knows which.
    Raises CtlError if it cannot tell.
    """
    catalog, seen = last, {"", last.name}
    while catalog.previous not in seen:
        seen.add(catalog.previous)
        earlier = await unless_absent(partial(latest_catalog, fetch, catalog.previous), fetch, CHANGES)
        if earlier is None:  # it has expired
            return
        catalog = earlier
        if catalog.index.periods[-1].last_ms > last.index.periods[-1].last_ms:
            raise BackupError(
                f"the store has two recent archives: {last.name} began later, but {catalog.name} ends later",
                "Give one of these names as the folder.",
            )


class _Search:
    def __init__(self, fetch: Fetch, name: str) -> None:
        self._fetch, self._name = fetch, name
        self._present: list[tuple[str, str]] = []

    async def start(self) -> ArchiveCatalog:
        try:
            return await self._read(self._name, INDEX)
        except NewerFormatError:
            raise
        except CtlError:
            file = FIRST_INDEX if self._name == CHANGES else numbered_index(1)
            if (first := await self._if_present(self._name, file)) is None:
                raise
        return await self._shortcut_from(first)

    async def continue_from(self, catalog: ArchiveCatalog) -> ArchiveCatalog:
        seen = {catalog.name}
        while self._name == CHANGES and (following := await self._if_present(catalog.name, NEXT_INDEX)):
            if following.name in seen:
                break
            catalog = await self._shortcut_from(following)
            seen.add(catalog.name)
        return await self._latest_intact(catalog)

    async def require_store(self) -> None:
        for name, file in self._present[1:]:
            with suppress(CtlError):  # a running archiver may have removed it
                await self._fetch(name, file)
                return
        await self._fetch(*self._present[0])

    async def _latest_intact(self, catalog: ArchiveCatalog) -> ArchiveCatalog:
        found, damaged, tried = catalog.index_number, list[int](), set[int]()
        while True:
            untried = {each for known in (found, *damaged) for each in later_numbers(known)} - tried
            if (number := max(untried, default=0)) <= found:
                return catalog
            tried.add(number)
            try:
                later = await self._if_present(catalog.name, numbered_index(number))
            except BackupError as error:
                if isinstance(error, NewerFormatError) or len(damaged) == DAMAGED_INDEXES_MAX:
                    raise
                damaged.append(number)
                continue
            if later is not None:
                found = number
                if later.open_segment >= catalog.open_segment:  # an earlier release may have gone further
                    catalog = later

    async def _shortcut_from(self, first: ArchiveCatalog) -> ArchiveCatalog:
        try:
            return await self._read(first.name, INDEX)
        except CtlError:
            return first

    async def _read(self, name: str, file: str) -> ArchiveCatalog:
        hint = f"The store has other copies: give `{CHANGES}`, or its directory `{CHANGES}-…`, as the folder."
        catalog = decode_catalog(read_file(await self._fetch(name, file)) or b"", hint)
        self._present.append((name, file))
        return catalog

    async def _if_present(self, name: str, file: str) -> ArchiveCatalog | None:
        try:
            return await self._read(name, file)
        except BackupError:
            raise
        except CtlError:
            return None
