"""Finds an archive's latest index in a store.

    changes-…/index-000000000017.json   each upload adds one, and none is ever replaced
    changes-…/next.json                 the first index of the archive that followed; written once
    changes-…/index.json                a shortcut: a copy of a recent index
    changes/index.json                  the same, of a recent archive

The search only starts at a shortcut, so it does no harm if a store keeps an old one. Shortcuts are refreshed
for stores that expire old files. Archives of earlier releases have nothing else.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from ctl.backup.execute.segments.folder import read_file
from ctl.backup.plan.archive.catalog import (
    INDEX,
    NEXT_INDEX,
    ArchiveCatalog,
    decode_catalog,
    later_numbers,
    numbered_index,
)
from ctl.backup.plan.archive.index import CHANGES
from ctl.backup.plan.backup import BackupError
from ctl.errors import CtlError

Fetch = Callable[[str, str], Awaitable[Path]]
"""Gets a file from a directory of the store. Raises CtlError."""


async def latest_catalog(fetch: Fetch, name: str) -> ArchiveCatalog:
    """That of the archive `name`, or of the latest archive if that is `changes`. Raises CtlError."""
    read = partial(_read, fetch)
    try:
        catalog = await read(name, INDEX)
    except CtlError:
        if name == CHANGES or (first := await _if_present(read(name, numbered_index(1)))) is None:
            raise
        catalog = first
    seen = {catalog.name}
    while name == CHANGES and (following := await _if_present(read(catalog.name, NEXT_INDEX))):
        if following.name in seen:
            break
        catalog = await _if_present(read(following.name, INDEX)) or following
        seen.add(catalog.name)
    number, absent = catalog.index_number, set[int]()
    while untried := [each for each in later_numbers(number) if each not in absent]:
        if (later := await _if_present(read(catalog.name, numbered_index(untried[0])))) is None:
            absent.add(untried[0])
            continue
        number = untried[0]
        if later.open_segment >= catalog.open_segment:  # an earlier release may have continued the archive
            catalog = later
    return catalog


async def _read(fetch: Fetch, name: str, file: str) -> ArchiveCatalog:
    hint = f"The store has other copies: give `{CHANGES}`, or its directory `{CHANGES}-…`, as the folder."
    return decode_catalog(read_file(await fetch(name, file)) or b"", hint)


async def _if_present(reading: Awaitable[ArchiveCatalog]) -> ArchiveCatalog | None:
    """A failed fetch is the only sign of an absent file."""
    try:
        return await reading
    except BackupError:
        raise
    except CtlError:
        return None
