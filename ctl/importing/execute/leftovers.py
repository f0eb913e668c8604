"""Finds *leftovers*: imported keys and definitions that the cluster still has, and the source no longer.

If clients deleted them, keeping them revives them. If the source lost them, removing them destroys the only
copy. So a new copy removes them only if the source's counters show no sign of a loss, and saves the keys in a
file first. Otherwise the import stops before it overwrites a key, and the operator decides with --leftovers.
"""

import os
import tempfile
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.files import write_error
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.keys.batches import dump_batches, dumps
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.importing.execute.journal import ImportJournal, Removal
from ctl.importing.execute.run import SCAN_KEYS, ImportOptions, knows_deadlines, values_of
from ctl.importing.execute.source import LiveSource
from ctl.importing.execute.target import LiveTarget
from ctl.importing.plan import DECIDE, moved_slots
from ctl.snapshot import Address
from ctl.sources.execute.clocks import Shift
from ctl.sources.plan.origin import DataSource
from ctl.text import count, name_of
from ctl.verify.execute.reading import ask_keys, read_listing
from ctl.verify.execute.side import ServerReader, open_cluster, open_source
from gossip.slots import SlotSet
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.batches.requests import writes
from node.resp.client import ReplyError, encode_command

_SUBJECTS = {
    b"FUNCTION": "function library",
    b"FT.DROPINDEX": "search index",
    b"FT.ALIASDEL": "search alias",
    b"FT.DICTDEL": "dictionary word",
}


async def check_leftovers(order: ImportOptions, source: LiveSource, journal: ImportJournal) -> None:
    """Raises CtlError if there are leftovers, and a sign that the source has lost them."""
    doubt = (
        "there has been a cut-over" if journal.is_finished else await source.doubt_since(journal.histories())
    )
    moved = SlotSet() if doubt else moved_slots(journal.histories(), await source.look())
    if not (doubt or moved):
        return
    leftovers: list[bytes] = []
    async with Fleet(order.credentials) as fleet:
        reader = await open_source(fleet, source.origin.nodes[0], order.timeout_s)
        for goal, keys in (await imported_keys(order, journal)).items():
            db = order.selection.source_db(goal) or 0
            at_risk = (
                keys if doubt else NameTable(key for key in keys if source.origin.slot_of(db, key) in moved)
            )
            leftovers += at_risk.difference(await _existing(reader, db, at_risk))
    if leftovers:
        what = f"{count(len(leftovers), 'imported key')}, such as {name_of(min(leftovers))!r}"
    elif doubt and (definitions := await leftover_definitions(order, source.origin, journal.definitions)):
        first = max(definitions)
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


async def imported_keys(order: ImportOptions, journal: ImportJournal) -> dict[int, NameTable]:
    """The journal's keys that the cluster still has, by its databases. Raises CtlError."""
    found: dict[int, NameTable] = {}
    async with Fleet(order.into.credentials) as fleet:
        cluster = await open_cluster(fleet, order.into.seeds, order.timeout_s)
        for db, keys in journal.keys.items():
            if existing := await _existing(cluster, db, keys):
                found[db] = existing
    return found


async def _existing(side: ServerReader, db: int, names: NameTable) -> NameTable:
    found = NameTable()
    for keys in names.batches(db):
        found.update(keys.where((await ask_keys(side, keys, "EXISTS")).equal_to(1)))
    return found


async def save_keys(target: LiveTarget, keys: Mapping[int, Collection[bytes]], folder: Path) -> str:
    """Writes the cluster's values into a new, private file of commands, and names it. Raises CtlError."""
    try:
        descriptor, path = tempfile.mkstemp(".resp", "leftovers-", folder)
        async with await trio.open_file(descriptor, "wb") as file:
            for db in keys:
                await file.write(encode_command(("SELECT", db)))
                for names in KeyBatch(db, sorted(keys[db])).parts(SCAN_KEYS):
                    for batch in await dump_batches(target.for_keys, names):
                        await file.write(await _restore_commands(target, batch))
            await file.flush()
            await trio.to_thread.run_sync(os.fsync, descriptor)
    except OSError as error:
        raise write_error(f"cannot save old values in {folder}", error, "The cluster has them.") from error
    return path


async def _restore_commands(target: LiveTarget, names: KeyBatch) -> bytearray:
    absolute = await knows_deadlines(await target.fleet.client(target.owner(0)))
    replies = await target.for_keys(names, dumps(absolute=absolute))
    try:
        keys = values_of(names, replies, names.db, Shift(0, target.clock_offset_ms), absolute=absolute)
    except ReplyError as error:
        raise refused(min(target.split(names)), "to let ctl save old values", error) from error
    return writes(keys, replace=True)
