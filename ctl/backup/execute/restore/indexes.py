"""Creates the search indexes, aliases, synonyms and dictionaries of a source in a cluster.

They are sent as ordinary commands, so they count as new: also an index that the cluster has dropped since
comes back. One primary gets them, and passes them on. Every shard of a source has them all, so each arrives
several times.
"""

from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import groupby
from typing import Any

import msgpack
import trio

from ctl.backup.plan.restore import Existing, RestoreResult
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.keys.rdb import Catalog
from ctl.core.execute.keys.routes import CALL_TIMEOUT_S, SlotRouter
from ctl.core.execute.read.definitions import (
    index_options,
    index_outline,
    means_none,
    pairs_of,
    phonetic_fields,
    synonyms_in,
)
from ctl.snapshot import Address
from node.base.errors import CommandError
from node.formats.rdb.foreign import ModuleAux
from node.formats.rdb.search import Argv, SavedDefinitions, read_definitions, shown
from node.formats.rdb.search_commands import commands_of, ordinary_commands, was_done_before
from node.resp.client import ReplyError

TERMS_PER_COMMAND = 1000
_CATALOG_FORMAT = 1
_TRIAL_INDEX = b"shoal-ctl-trial"
_DROP_TRIAL = [b"FT.DROPINDEX", _TRIAL_INDEX]


class IndexLoader:
    """Creates a source's search indexes in the cluster.

    An existing index is replaced, or else kept and reported if it differs. The methods raise LinkError.
    """

    def __init__(
        self,
        routes: SlotRouter,
        existing: Existing,
        outcome: RestoreResult,
        on_created: Callable[[Argv], None],
    ) -> None:
        self.imported: Collection[tuple[bytes, ...]] = ()  # what `on_created` got during earlier copies
        self._on_created = on_created
        self._routes = routes
        self._existing = existing
        self._outcome = outcome
        self._seen: set[Catalog | ModuleAux] = set()
        self._created: dict[bytes, Argv] = {}  # the FT.CREATE of each index
        self._left_out: set[bytes] = set()
        self._shared: set[bytes] = set()  # the cluster had them already, so they are never dropped
        self._aliases: set[bytes] = set()  # that came from the source
        self._index_of: dict[bytes, bytes] = {}  # by each alias of the source, even if it was left out
        self._words: set[tuple[bytes, bytes]] = set()  # of the source, with their dictionaries
        self.skips_temporary = True  # such an index is then no failure
        self._lock = trio.Lock()

    async def load(self, record: Catalog | ModuleAux) -> None:
        """Creates the definitions in a snapshot's record."""
        async with self._lock:
            if record in self._seen:
                return
            self._seen.add(record)
            if isinstance(record, Catalog):
                await self._apply(self._of_catalog(record.data, with_removals=False))
            else:
                found = read_definitions(record)
                self._note(*found.notes)
                for what, _, why in (loss.partition(" cannot be read: ") for loss in found.losses):
                    self._outcome.definitions[what] = why
                await self._apply(list(_commands_of(found)))

    def leave_out(self) -> None:
        """Skips the definitions of a snapshot whose database 0 does not become the cluster's."""
        self._note("Not imported: search indexes, which belong to database 0.")

    async def follow(self, argv: Argv) -> None:
        """Applies a stream's command that matches DEFINING."""
        async with self._lock:
            if argv[0].upper() == b"FT._MERGE":
                for data in argv[1:]:
                    await self._apply(self._of_catalog(data, with_removals=True))
                return
            try:
                commands = ordinary_commands(argv)
            except CommandError as error:
                self._outcome.definitions["search indexes"] = error.text.decode().removeprefix("ERR ")
            else:
                await self._apply(commands)

    def _note(self, *notes: str) -> None:
        self._outcome.notes += [note for note in notes if note not in self._outcome.notes]

    def _of_catalog(self, data: bytes, *, with_removals: bool) -> list[Argv]:
        try:
            return list(_catalog_commands(data, with_removals))
        except ValueError, TypeError, LookupError:
            self._outcome.definitions["search indexes"] = "their record is damaged, or of a newer Shoal"
            return []

    async def _apply(self, commands: list[Argv]) -> None:
        for argv in commands:
            command, name = argv[:2]
            index = name if name in self._created else self._index_of.get(name, name)
            if command == b"FT.CREATE":
                head = [b"FT.SYNUPDATE", name]
                await self._create(argv, {tuple(each[2:]) for each in commands if each[:2] == head})
            elif command == b"FT.DICTADD":
                self._words.update((name, word) for word in argv[2:])
                await self._change(argv)
            elif command == b"FT.DICTDEL":
                if words := [word for word in argv[2:] if self._is_imported_word(name, word)]:
                    await self._change([command, name, *words])
            elif command == b"FT.ALIASDEL":
                self._index_of.pop(name, None)
                await self._change(argv)
            elif command.startswith(b"FT.ALIAS"):
                self._index_of[name] = argv[-1]
                await self._change([b"FT.ALIASDEL", name] if argv[-1] in self._left_out else argv)
            elif command.startswith(b"FT.DROP"):
                await self._drop([command, index, *argv[2:]])
            elif index not in self._left_out:
                await self._change([command, index, *argv[2:]])

    def _is_imported_word(self, name: bytes, word: bytes) -> bool:
        return (name, word) in self._words or (b"FT.DICTDEL", name, word) in self.imported

    async def _drop(self, argv: Argv) -> None:
        """An index of the cluster's own loses only the source's aliases."""
        index = argv[1]
        self._left_out.discard(index)
        if self._created.pop(index, None) and index not in self._shared:
            await self._change(argv)
        for alias in [alias for alias, each in self._index_of.items() if each == index]:
            del self._index_of[alias]
            if index in self._shared:
                await self._change([b"FT.ALIASDEL", alias])

    async def _create(self, argv: Argv, synonyms: set[tuple[bytes, ...]]) -> None:
        name = argv[1]
        if name in self._left_out:
            return
        if (known := self._created.get(name)) is not None:
            if len(argv) > len(known) and argv[: len(known)] == known:  # a catalog has no FT.ALTER
                self._created[name] = argv
                await self._change([b"FT.ALTER", name, b"SCHEMA", b"ADD", *argv[len(known) :]])
            return
        why = await self._refusal(argv)
        if "already exists" in why and self._replaces(b"FT.DROPINDEX", name):
            why = await self._replace(argv)
        elif (
            "already exists" in why
            and self._existing == "refuse"
            and not (why := await self._difference(argv, synonyms))
        ):
            self._created[name] = argv
            self._shared.add(name)
            self._note(f"The cluster keeps its search index {shown(name)}, which has the same fields.")
            return
        if not why:
            self._created[name] = argv
            self._outcome.indexes += 1
            self._on_created([b"FT.DROPINDEX", name])
            return
        self._left_out.add(name)
        if "already exists" in why or ("TEMPORARY" in why and self.skips_temporary):
            self._note(f"The search index {shown(name)} was skipped: {why}.")
        else:
            self._outcome.definitions[f"search index {shown(name)}"] = why

    async def _create_trial(self, argv: Argv) -> str:
        why = await self._refusal(_DROP_TRIAL)  # a killed ctl may have left it
        if why.startswith(("NOPERM", "ERR unknown command")):
            return why
        return await self._refusal([argv[0], _TRIAL_INDEX, b"SKIPINITIALSCAN", *argv[2:]])

    async def _difference(self, argv: Argv, synonyms: set[tuple[bytes, ...]]) -> str:
        """Why the cluster's index cannot stand for this definition; empty if it can."""
        if await self._leads_elsewhere(argv[1], argv[1]):
            return "the cluster has an alias of that name; --replace removes it"
        if why := await self._create_trial(argv):
            return why
        try:
            there, phonetic = await _outline(self._routes.fleet, self._routes.owner(0), argv[1])
            trial, wanted = await _outline(*await self._receiver(), _TRIAL_INDEX)
            if phonetic is None:
                self._note(
                    f"PHONETIC in the search index {shown(argv[1])} is not compared: it needs FT.SEARCH."
                )
            if (
                there != trial
                or phonetic not in (None, wanted)
                or await self._synonyms_of(argv[1]) - synonyms
            ):
                why = "the cluster has another definition; --replace replaces it"
        except ReplyError as error:
            why = f"it cannot be compared with the cluster's: {error.text}"
        return await self._refusal(_DROP_TRIAL) or why

    async def _synonyms_of(self, index: bytes) -> set[tuple[bytes, ...]]:
        """Those in the cluster. Raises ReplyError."""
        ask = partial(self._routes.fleet.pipeline, self._routes.owner(0))
        [dump] = await ask([("FT.SYNDUMP", index)])
        if isinstance(dump, ReplyError) and not await means_none(ask, "FT.SYNDUMP", dump):
            raise dump
        return synonyms_in(dump if isinstance(dump, list) else [])

    def _replaces(self, *removal: bytes) -> bool:
        return self._existing == "replace" or removal in self.imported

    async def _replace(self, argv: Argv) -> str:
        """Drops the old index only if the cluster accepts the new definition, and keeps its aliases.

        If the name is an alias, its index stays.
        """
        name = argv[1]
        aliases = await self._cluster_aliases()
        if why := await self._create_trial(argv):
            return why
        if aliases is None:
            self._note(
                f"The search index {shown(name)} loses any aliases that only the cluster has, because "
                "FT._NAMES was refused. Add them again with FT.ALIASADD."
            )
        why = await self._refusal(_DROP_TRIAL) or await self._free_name(name) or await self._refusal(argv)
        for alias, index in (aliases or {}).items():
            if index == name:
                why = why or await self._refusal([b"FT.ALIASUPDATE", alias, name])
        return why

    async def _free_name(self, name: bytes) -> str:
        """FT.DROPINDEX follows an alias, so it gets only a name that is known to be none."""
        if await self._leads_elsewhere(name, name) is not False:
            why = await self._refusal([b"FT.ALIASDEL", name])
            if not was_done_before(why):
                return why
        return await self._refusal([b"FT.DROPINDEX", name])

    async def _change(self, argv: Argv) -> None:
        if argv[0] == b"FT.ALIASDEL" and argv[1] not in self._aliases:
            return
        sets_alias = argv[0] in (b"FT.ALIASADD", b"FT.ALIASUPDATE")
        if sets_alias and self._replaces(b"FT.ALIASDEL", argv[1]):
            argv = [b"FT.ALIASUPDATE", *argv[1:]]
        elif sets_alias and argv[1] not in self._aliases and (why := await self._alias_conflict(argv)):
            what = f"search alias {shown(argv[1])}"
            if self._existing == "skip":
                self._note(f"The {what} was skipped: {why}.")
            else:
                self._outcome.definitions[what] = f"{why}; --replace moves it"
            return
        if sets_alias:
            self._aliases.add(argv[1])
            self._on_created([b"FT.ALIASDEL", argv[1]])
        if argv[0] == b"FT.DICTADD":
            self._on_created([b"FT.DICTDEL", *argv[1:]])
        why = await self._refusal(argv)
        if why and not was_done_before(why):
            self._outcome.definitions[f"{argv[0].decode()} {shown(argv[1])}"] = why

    async def _alias_conflict(self, argv: Argv) -> str:
        elsewhere = await self._leads_elsewhere(argv[1], argv[-1])
        if elsewhere is None and "already exists" in await self._refusal([b"FT.ALIASADD", *argv[1:]]):
            return "the cluster has one of that name, and FT.INFO was refused"
        return "the cluster uses it for another index" if elsewhere else ""

    async def _leads_elsewhere(self, name: bytes, index: bytes) -> bool | None:
        """Whether the cluster uses `name` for another index; None if it does not say."""
        ask = partial(self._routes.fleet.pipeline, self._routes.owner(0))
        [info] = await ask([("FT.INFO", name)])
        if not isinstance(info, ReplyError) or await means_none(ask, "FT.INFO", info):
            return isinstance(info, list) and info[:2] != [b"index_name", index]
        aliases = await self._cluster_aliases()
        return None if aliases is None else aliases.get(name, index) != index

    async def _cluster_aliases(self) -> dict[bytes, bytes] | None:
        """The index of each; None if the cluster does not list them."""
        replies: list[Any] = await self._routes.fleet.pipeline(self._routes.owner(0), [("FT._NAMES",)])
        return dict(replies[0][0]) if isinstance(replies[0], list) else None

    async def _refusal(self, argv: Argv) -> str:
        """Sends a command. Empty if it succeeds."""
        try:
            await self._send(argv)
        except ReplyError as error:
            return error.text.partition(", with args")[0]
        return ""

    async def _send(self, argv: Argv) -> None:
        fleet, node = await self._receiver()
        await fleet.call(node, *argv, timeout_s=CALL_TIMEOUT_S)

    async def _receiver(self) -> tuple[Fleet, Address]:
        """The node that gets the commands. A dry run overrides this."""
        return self._routes.fleet, self._routes.owner(0)


async def _outline(fleet: Fleet, node: Address, index: bytes) -> tuple[object, frozenset[bytes] | None]:
    info = await fleet.call(node, "FT.INFO", index, timeout_s=CALL_TIMEOUT_S)
    assert isinstance(info, list), info
    ask = partial(fleet.pipeline, node, timeout_s=CALL_TIMEOUT_S)
    pairs = pairs_of(info)
    return (index_outline(pairs), index_options(pairs)), await phonetic_fields(ask, pairs)


def _with_terms(head: Argv, opts: Argv) -> Iterator[Argv]:
    return ([*head, *opts[at : at + TERMS_PER_COMMAND]] for at in range(0, len(opts), TERMS_PER_COMMAND))


def _commands_of(found: SavedDefinitions) -> Iterator[Argv]:
    for index in found.indexes:
        yield from commands_of(index)
    for name, words in found.dictionaries.items():
        yield from _with_terms([b"FT.DICTADD", name], words)


def _catalog_commands(data: bytes, with_removals: bool) -> Iterator[Argv]:
    """Turns the entries of a search catalog into commands. Raises ValueError, TypeError or LookupError."""
    version, _, rows = msgpack.unpackb(data)
    if version != _CATALOG_FORMAT:
        raise ValueError(version)
    words = []
    for key, _, _, is_removed, _, value in sorted(rows, key=lambda row: row[0][0] != b"index"):
        if not all(type(each) is bytes for each in (*key, *value)):
            raise TypeError(key)
        if is_removed and not with_removals:
            continue
        if key[0] == b"index":
            yield [b"FT.DROPINDEX", key[1]] if is_removed else [b"FT.CREATE", key[1], *value]
        elif key[0] == b"alias" and is_removed:
            yield [b"FT.ALIASDEL", key[1]]
        elif key[0] == b"alias":
            yield [b"FT.ALIASUPDATE" if with_removals else b"FT.ALIASADD", key[1], value[0]]
        elif key[0] == b"word":
            words.append(([b"FT.DICTDEL" if is_removed else b"FT.DICTADD", key[1]], key[2]))
        elif not is_removed:
            yield [b"FT.SYNUPDATE", value[0], key[3], key[2]]
    for head, alike in groupby(sorted(words), key=lambda pair: pair[0]):
        yield from _with_terms(head, [word for _, word in alike])
