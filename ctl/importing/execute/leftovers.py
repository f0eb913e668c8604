"""Finds *leftovers*: imported keys and definitions that the cluster still has, and the source no longer.

If clients deleted them, keeping them revives them. If the source lost them, removing them destroys the only
copy. So a new copy removes them only if the source's counters show no sign of a loss, and saves the keys in a
file first. Otherwise the import stops before it overwrites a key, and the operator decides with --leftovers.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import compress

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.importing.execute.journal import ImportJournal, Removal
from ctl.importing.execute.ownership import doubt_about
from ctl.importing.execute.run import ImportOptions
from ctl.importing.execute.source import LiveSource
from ctl.importing.plan import DECIDE, hidden_flush, moved_slots
from ctl.snapshot import Address
from ctl.sources.plan.origin import DataSource
from ctl.text import count, name_of
from ctl.verify.execute.reading import BATCH_KEYS, ask_keys, read_listing
from ctl.verify.execute.side import ServerReader, open_cluster, open_source
from gossip.slots import SlotSet

_SUBJECTS = {
    b"FUNCTION": "function library",
    b"FT.DROPINDEX": "search index",
    b"FT.ALIASDEL": "search alias",
    b"FT.DICTDEL": "dictionary word",
}


async def check_leftovers(order: ImportOptions, source: LiveSource, journal: ImportJournal) -> None:
    """Raises CtlError if there are leftovers, and a sign that the source has lost them or never had them."""
    await _check_losses(order, source, journal)
    if not (doubtful := journal.doubtful(journal.keys)):
        return
    async with Fleet(order.credentials) as theirs, Fleet(order.into.credentials) as ours:
        reader = await open_source(theirs, source.origin.nodes[0], order.timeout_s)
        cluster = await open_cluster(ours, order.into.seeds, order.timeout_s)
        for goal, keys in doubtful.items():
            keys &= await _existing(cluster, goal, keys)
            keys -= await _existing(reader, order.selection.source_db(goal) or 0, keys)
    if any(doubtful.values()):
        raise CtlError(
            f"{doubt_about(doubtful)}, and which the source lacks",
            "If its clients use such names, add --leftovers keep. Otherwise add --leftovers remove.",
        )


async def _check_losses(order: ImportOptions, source: LiveSource, journal: ImportJournal) -> None:
    doubt = (
        "there has been a cut-over" if journal.is_finished else await source.doubt_since(journal.histories())
    )
    moved = SlotSet() if doubt else moved_slots(journal.histories(), await source.look())
    any_doubt = doubt or hidden_flush(journal.histories(), await source.look())  # no file saves definitions
    if not (any_doubt or moved):
        return
    leftovers: list[bytes] = []
    async with Fleet(order.credentials) as fleet:
        reader = await open_source(fleet, source.origin.nodes[0], order.timeout_s)
        for goal, keys in (await imported_keys(order, journal)).items():
            db = order.selection.source_db(goal) or 0
            at_risk = keys if doubt else {key for key in keys if source.origin.slot_of(db, key) in moved}
            leftovers += at_risk - await _existing(reader, db, at_risk)
    if leftovers:
        what = f"{count(len(leftovers), 'imported key')}, such as {name_of(min(leftovers))!r}"
    elif any_doubt and (definitions := await leftover_definitions(order, source.origin, journal.definitions)):
        first, doubt = max(definitions), any_doubt
        example = f"the {_SUBJECTS[first[0]]} {name_of(first[-1])!r}"
        what = f"{count(len(definitions), 'imported definition')}, such as {example}"
    else:
        return
    doubt = doubt or "slots may have moved without all their keys"
    raise CtlError(f"{doubt}, and the source lacks {what}: the cluster may have the only copy", DECIDE)


async def leftover_definitions(
    order: ImportOptions, origin: DataSource, imported: Iterable[Removal]
) -> set[Removal]:
    """Those that the cluster has, and the source does not. Raises CtlError."""
    if not (found := set(imported)):
        return found
    async with Fleet(order.credentials) as theirs, Fleet(order.into.credentials) as ours:
        found = await _defined(await open_cluster(ours, order.into.seeds, order.timeout_s), found)
        return found - await _defined(await open_source(theirs, origin.nodes[0], order.timeout_s), found)


async def _defined(side: ServerReader, definitions: set[Removal]) -> set[Removal]:
    """Those that any primary has."""

    async def at(node: Address) -> set[Removal]:
        listing, found = partial(read_listing, side, node), set[Removal]()
        for command, name in {each[:2] for each in definitions}:
            if command == b"FUNCTION":
                libraries = await listing("FUNCTION", "LIST")
                found.update((command, name, each[each.index(b"library_name") + 1]) for each in libraries)
            elif command == b"FT.DICTDEL":
                found.update((command, name, word) for word in await listing("FT.DICTDUMP", name))
            elif info := await listing("FT.INFO", name):
                is_index = info[info.index(b"index_name") + 1] == name
                found.add((b"FT.DROPINDEX" if is_index else b"FT.ALIASDEL", name))
        return found

    return definitions & set().union(*(await side.on_each(at)).values())


async def imported_keys(order: ImportOptions, journal: ImportJournal) -> dict[int, set[bytes]]:
    """The journal's keys that the cluster still has, by its databases. Raises CtlError."""
    found: dict[int, set[bytes]] = {}
    async with Fleet(order.into.credentials) as fleet:
        cluster = await open_cluster(fleet, order.into.seeds, order.timeout_s)
        for db, keys in journal.keys.items():
            if existing := await _existing(cluster, db, keys):
                found[db] = existing
    return found


async def _existing(side: ServerReader, db: int, keys: set[bytes]) -> set[bytes]:
    names, found = list(keys), set[bytes]()
    for at in range(0, len(names), BATCH_KEYS):
        some = names[at : at + BATCH_KEYS]
        [replies] = await ask_keys(side, db, ["EXISTS"], some)
        found.update(compress(some, replies))
    return found
