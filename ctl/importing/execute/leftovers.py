"""Finds *leftovers*: imported keys that the cluster still has, and the source no longer.

If clients deleted them, keeping them revives them. If the source lost them, removing them destroys the only
copy. So a new copy removes them only if the source's counters rule out a loss. In any doubt the import stops
before it overwrites a key, and the operator decides with --leftovers.
"""

from __future__ import annotations

from itertools import compress

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.run import ImportOptions
from ctl.importing.execute.source import LiveSource
from ctl.importing.plan import DECIDE
from ctl.text import count, name_of
from ctl.verify.execute.reading import BATCH_KEYS, ask_keys
from ctl.verify.execute.side import ServerReader, open_cluster, open_source


async def check_leftovers(order: ImportOptions, source: LiveSource, journal: ImportJournal) -> bool:
    """Whether the source has certainly lost nothing. Otherwise raises CtlError if there are leftovers."""
    doubt = (
        "there has been a cut-over" if journal.is_finished else await source.doubt_since(journal.histories())
    )
    if doubt is None:
        return True
    leftovers: list[bytes] = []
    async with Fleet(order.credentials) as fleet:
        reader = await open_source(fleet, source.origin.nodes[0], order.timeout_s)
        for db, keys in (await imported_keys(order, journal)).items():
            leftovers += keys - await _existing(reader, order.selection.source_db(db) or 0, keys)
    if leftovers:
        raise CtlError(
            f"{doubt}, and the source lacks {count(len(leftovers), 'imported key')}, such as "
            f"{name_of(min(leftovers))!r}: the cluster may have the only copy",
            DECIDE,
        )
    return False


async def imported_keys(order: ImportOptions, journal: ImportJournal) -> dict[int, set[bytes]]:
    """The journal's keys that the cluster still has, by its databases. Raises CtlError."""
    found: dict[int, set[bytes]] = {}
    async with Fleet(order.into.credentials) as fleet:
        cluster = await open_cluster(fleet, order.into.seeds, order.timeout_s)
        for db, keys in journal.key_batches():
            if existing := await _existing(cluster, db, keys):
                found.setdefault(db, set()).update(existing)
    return found


async def _existing(side: ServerReader, db: int, keys: set[bytes]) -> set[bytes]:
    names, found = list(keys), set[bytes]()
    for at in range(0, len(names), BATCH_KEYS):
        some = names[at : at + BATCH_KEYS]
        [replies] = await ask_keys(side, db, ["EXISTS"], some)
        found.update(compress(some, replies))
    return found
