"""The cluster as the target of a live import: fixed connections, no expiry, and a record of what is written.

Each command is sent once. A lost connection or a redirection means that the cluster may lack writes, even
acknowledged ones, so either raises ResyncError.

Only the source may expire keys, since it may have renewed one that looks expired here. Shoal and Valkey have
`import-mode` for that.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

import trio

from ctl.backup.execute.restore.load import BATCH_KEYS, KeyLoader, refused_key
from ctl.backup.plan.restore import Existing, RestoreResult
from ctl.backup.plan.selection import KeySelection
from ctl.errors import UnreachableError
from ctl.execute.call import call_each
from ctl.execute.databases import filled_databases
from ctl.execute.fleet import PASSING_ERRORS, Fleet, concurrently
from ctl.execute.lock import KEY
from ctl.execute.rdb import Entry
from ctl.execute.redirects import REDIRECTS, RetryPolicy, route
from ctl.execute.routes import CALL_TIMEOUT_S, RoutedReply, SlotRouter
from ctl.execute.scan import Scan
from ctl.execute.slots.slot_move import Command
from ctl.importing.execute.journal import ImportJournal
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import Client, LinkError, Reply, ReplyError

CLIENT_NAME = "shoal-ctl-import"
CHANGING = (*REDIRECTS, "READONLY", "UNCONFIRMED", *PASSING_ERRORS)
"""The errors of a cluster that is resharding or failing over."""
SCAN_KEYS = 5000
_IMPORTING_CLIENT = re.compile(rb"^id=(\d+) .* name=%b " % CLIENT_NAME.encode(), re.MULTILINE)


class ResyncError(UnreachableError):
    """The import cannot continue exactly where it is, and needs a full sync."""


class DatabaseReplacedError(ResyncError):
    """The source was told to flush or swap a database, so it may be empty on purpose."""


class LiveTarget(SlotRouter):
    """The cluster that a live import writes to.

    `own_keys` has, by database, the keys of the cluster that did not come from the source.
    """

    def __init__(
        self, fleet: Fleet, snapshot: ClusterSnapshot, check_lock: Callable[[], None], *, may_evict: bool
    ) -> None:
        super().__init__(fleet, snapshot, check_lock, may_evict=may_evict)
        self.own_keys: dict[int, set[bytes]] = defaultdict(set)
        self.keeps_expired = False
        self._clients: dict[tuple[Address, int], Client] = {}
        self._connecting = trio.Lock()
        self._in_import_mode: set[Address] = set()

    async def open(self, *, stop_expiry: bool) -> None:
        """Closes the connections of an earlier run, whose last commands may still be waiting."""
        for answer in await call_each(self.fleet, self.primaries, ("CLIENT", "LIST")):
            found = _IMPORTING_CLIENT.findall(answer.reply) if isinstance(answer.reply, bytes) else []
            await self.fleet.pipeline(answer.node, [("CLIENT", "KILL", "ID", each) for each in found])
        await call_each(self.fleet, self._seeds, ("CONFIG", "SET", "import-mode", "no"))
        if stop_expiry:
            self._in_import_mode = set(self.primaries)
            answers = await call_each(self.fleet, self.primaries, ("CONFIG", "SET", "import-mode", "yes"))
            self._in_import_mode -= {each.node for each in answers if isinstance(each.reply, ReplyError)}
            self.keeps_expired = all(each.reply == b"OK" for each in answers)
        await self.ping()

    async def close(self) -> list[Address]:
        """Lets keys expire again. Returns the nodes on which that failed."""
        for client in self._clients.values():
            await client.aclose()

        async def one(node: Address) -> None:
            with suppress(LinkError, ReplyError):
                async with await self.fleet.connect(node) as client:
                    await client.call("CONFIG", "SET", "import-mode", "no")
                self._in_import_mode.remove(node)

        await concurrently([partial(one, node) for node in self._in_import_mode])
        return sorted(self._in_import_mode)

    async def ping(self) -> None:
        """Raises ResyncError if a primary has restarted, or has been told to expire keys again."""

        async def one(node: Address) -> None:
            [reply] = await self.pipeline(node, 0, [("CONFIG", "GET", "import-mode")])
            if self.keeps_expired and reply == [b"import-mode", b"no"]:
                raise ResyncError(f"import-mode was turned off on {node}")

        await concurrently(partial(one, node) for node in self.primaries)

    async def _client(self, node: Address, db: int) -> Client:
        async with self._connecting:
            if (node, db) not in self._clients:
                client = self._clients[node, db] = await self.fleet.connect(node)
                await client.pipeline([("CLIENT", "SETNAME", CLIENT_NAME)])
                if db:
                    await client.call("SELECT", db)
                if node in self._in_import_mode:
                    await client.call("CLIENT", "IMPORT-SOURCE", "ON")
        return self._clients[node, db]

    async def pipeline(self, node: Address, db: int, commands: Sequence[Command]) -> list[Reply]:
        """Sends commands to one node. Raises CtlError, ReplyError."""
        self._check_lock()
        if self._watch is not None:
            await self._watch.check(node, commands)
        try:
            client = await self._client(node, db)
            replies = await client.pipeline(commands, timeout_s=CALL_TIMEOUT_S)
        except LinkError as error:
            raise ResyncError(f"lost the connection to {node}: {error.reason}") from error
        for reply in replies:
            if type(reply) is ReplyError and reply.code in CHANGING:
                raise ResyncError(f"the cluster is changing: {node} answered {reply.text}")
        return replies

    async def run(self, db: int, slots: Sequence[int], commands: Sequence[Command]) -> list[Reply]:
        """Sends each command to its slot's owner, and returns the replies in order."""

        async def exchange(node: Address, numbers: list[int], _asking: bool) -> list[Reply]:
            return await self.pipeline(node, db, [commands[number] for number in numbers])

        return await route(len(commands), lambda number: self._owners[slots[number]], exchange, RetryPolicy())

    async def send(
        self, slots: Sequence[int], commands: Sequence[Command], *, db: int = 0
    ) -> list[RoutedReply]:
        return [RoutedReply(reply, again=False) for reply in await self.run(db, slots, commands)]

    async def remove_imported(self, journal: ImportJournal) -> None:
        """Removes all that the journal lists. What is gone already does not matter."""
        for db, arguments in journal.records():
            if db is not None:
                await delete_keys(self, db, arguments)
                continue
            for node in self.primaries if arguments[0] == b"FUNCTION" else (self.owner(0),):
                await self.pipeline(node, 0, [tuple(arguments)])

    async def find_own_keys(self, selection: KeySelection) -> None:
        async def call(node: Address, db: int, *command: bytes | str | int) -> Reply:
            return (await self.pipeline(node, db, [command]))[0]

        async def one(node: Address) -> None:
            for db in await filled_databases(self.fleet, node):
                if selection.source_db(db) is not None:
                    async for keys in Scan(partial(call, node, db), SCAN_KEYS):
                        self.own_keys[db].update(key for key in keys if key != KEY and selection.matches(key))

        await concurrently(partial(one, node) for node in self.primaries)


async def delete_keys(routes: SlotRouter, db: int, keys: Sequence[bytes]) -> None:
    """Deletes keys from the cluster. Raises CtlError."""
    for at in range(0, len(keys), 4 * BATCH_KEYS):
        some = keys[at : at + 4 * BATCH_KEYS]
        slots = [routes.slot_of(db, key) for key in some]
        answers = await routes.send(slots, [("UNLINK", key) for key in some], db=db)
        for key, answer in zip(some, answers, strict=True):
            if isinstance(answer.reply, ReplyError):
                raise refused_key(key, answer.reply)


class LiveLoader(KeyLoader):
    """Records keys in the journal before it writes them. `existing` applies to the cluster's own keys."""

    def __init__(
        self,
        target: LiveTarget,
        journal: ImportJournal,
        existing: Existing,
        outcome: RestoreResult,
        on_written: Callable[[int, int], None] = lambda _bytes, _keys: None,
    ) -> None:
        super().__init__(target, "replace", outcome, on_written)
        self.keeps_expired = target.keeps_expired
        self._own_keys = target.own_keys
        self._journal = journal
        self._replaces_own = existing == "replace"

    async def add(self, entries: Iterable[Entry]) -> None:
        by_db: dict[int, list[Entry]] = defaultdict(list)
        for entry in entries:
            if entry.key in self._own_keys[entry.db] and not self._replaces_own:
                self.outcome.conflict(entry.key)
            elif entry.key != KEY:
                by_db[entry.db].append(entry)
        for db, some in by_db.items():
            keys = [entry.key for entry in some]
            self._journal.record_keys(db, keys)
            replaced = self._own_keys[db].intersection(keys)
            self._own_keys[db] -= replaced
            await delete_keys(self.routes, db, list(replaced))  # the new value may be expired, or refused
            await super().add(some)
