"""Runs the commands that change definitions. They raise CommandError.

In a cluster a node first takes the lock of `CatalogExchange`, so that it judges the command by the current
definitions. It replies when the others have the change. A transaction or a script cannot wait, and only sends
it. A change that loses against one without the lock is judged again.
"""

from functools import partial

from node.acl.service import Acl
from node.acl.uses import Access
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.dataset.changes import EventClass
from node.fanout.query import PART
from node.fanout.service import FanoutQueries
from node.formats.rdb.search_commands import check_done_before, ordinary_commands
from node.resp.encode import OK
from node.search.catalog.catalog import INDEX, CatalogEntry
from node.search.catalog.definitions import parse_definition
from node.search.catalog.deleting import BatchQuery, DeletionProgress, delete_unnamed
from node.search.catalog.edits import COMMANDS, Edit, Editor, schema_named
from node.search.service import Search

ATTEMPTS_MAX = 8
_DROPPING = (b"FT.DROPINDEX", b"FT.DROP")
_INDEX_AT = dict.fromkeys((*_DROPPING, b"FT.ALTER", b"FT.SYNUPDATE", b"FT.ALIASDEL"), slice(1, 2))
_INDEX_AT |= {b"FT.ALIASADD": slice(2, 3), b"FT.ALIASUPDATE": slice(1, 3)}
_OF_ANY_DATABASE = (b"FT.DICTADD", b"FT.DICTDEL")


class DefinitionChange:
    """One request. `name` is the command's declared one."""

    def __init__(
        self,
        name: bytes,
        *,
        queries: FanoutQueries,
        search: Search,
        acl: Acl,
        clients: Clients,
        client: Client,
        argv: list[bytes],
    ) -> None:
        self._name = name
        self._queries = queries
        self._search = search
        self._acl = acl
        self._clients = clients
        self._client = client
        self._argv = argv

    def run(self) -> bytes | Block:
        search, client = self._search, self._client
        if client.db.index and self._name not in _OF_ANY_DATABASE and not client.from_primary:
            raise CommandError(b"Cannot create index on db != 0")
        if client.is_loader and self._argv == [b"FT._MERGE", b""]:  # see `CatalogExchange.forget`
            search.open_catalog().clear()
            return OK
        if search.exchange is None:
            return self._replay() if client.from_primary and not self._deletes() else self._run_alone()
        if self._name in _DROPPING and self._argv[1] == PART and len(self._argv) > 4:
            return self._queries.answer(client, self._argv, partial(self._batch_query, None))
        if client.from_primary:
            return self._replay()
        if search.exchange().is_in_minority:
            raise CommandError(b"CLUSTERDOWN Most voters cannot be reached, so definitions cannot change")
        if client.may_block:
            return self._queries.block(client, self._run_everywhere)
        if self._deletes():
            raise CommandError(
                b"ERR A transaction or a script cannot delete the documents of the whole cluster"
            )
        edit = self._edit(client.now_ms)
        search.exchange().announce(edit.entries, scans=edit.scans)
        return edit.reply

    def _deletes(self) -> bool:
        """redis-py sends an empty argument for no option."""
        if self._name not in _DROPPING:
            return False
        is_old, options = self._name == b"FT.DROP", [each.upper() for each in self._argv[2:] if each]
        if options not in ([], [b"KEEPDOCS" if is_old else b"DD"]):
            raise CommandError(b"Unknown argument")
        return bool(options) != is_old

    def _edit(self, now_ms: int) -> Edit:
        self._check_access()
        return Editor(self._search, now_ms).edit(self._name, self._argv)

    def _check_access(self) -> None:
        """Checks the client's access to every index that the request changes, even by removing an alias."""
        search, client, argv = self._search, self._client, self._argv
        if self._name in _INDEX_AT:
            for name in filter(search.named, argv[_INDEX_AT[self._name]]):
                search.find(client, self._name, name)
        elif self._name == b"FT.CREATE" and client.permissions is not None:
            search.check_access(client, self._name, parse_definition(argv[1], argv[2:])[0].prefixes)
        elif self._name == b"FT._MERGE":  # it can do to any index what any of the others does
            for command in COMMANDS:
                search.check_access(client, command, [b""])

    def _check_deleting(self) -> None:
        prefixes = schema_named(self._search, self._argv[1]).prefixes
        if not self._acl.covers(self._client, b"DEL", prefixes, Access.WRITE):
            raise CommandError(b"NOPERM User does not have the required permissions to delete the documents")

    def _run_alone(self) -> bytes | Block:
        search, client, deletes, edit = self._search, self._client, self._deletes(), self._edit(0)
        commands = []
        if deletes:
            self._check_deleting()
            index = search.find(client, self._name, self._argv[1])
            try:
                keys, are_last = search.deletions.next_keys(client, index)
            except CommandError:
                if not client.from_primary:
                    raise
                delete_unnamed(client, index)  # a replay cannot be refused; it is propagated as it came
                search.open_catalog().merge(edit.entries, scans=edit.scans or client.is_loader)
                return edit.reply
            commands = [[b"DEL", key] for key in keys if client.remove(key) is not None]
            for _, key in commands:
                client.changed(EventClass.GENERIC, b"del", key)
            if not are_last:
                if commands:
                    client.rewrite(*commands)
                return search.deletions.postpone(self._clients, client)
        search.open_catalog().merge(edit.entries, scans=edit.scans or client.is_loader)
        if edit.entries:
            client.changed(EventClass.GENERIC, b"", b"")
        if self._name in _DROPPING:
            client.rewrite([b"FT.DROPINDEX", self._argv[1]], *commands)
        return edit.reply

    def _replay(self) -> bytes:
        """Applies a change from the AOF, a primary or a slot migration.

        The change may have come over the bus already.
        """
        search, client, argv = self._search, self._client, self._argv
        for command in ordinary_commands(argv if self._name == b"FT._MERGE" else [self._name, *argv[1:]]):
            try:
                edit = Editor(search, 0).edit(command[0], command)
            except CommandError as refused:
                check_done_before(command, refused.text)
                if command[0] == b"FT.CREATE":
                    break
                continue
            if client.moves_slots and search.exchange is not None:
                search.exchange().announce(edit.entries)
            else:
                search.open_catalog().merge(edit.entries, scans=edit.scans or client.is_loader)
                client.changed(EventClass.GENERIC, b"", b"")
        return OK

    async def _run_everywhere(self) -> bytes:
        assert self._search.exchange is not None
        exchange, deletes = self._search.exchange(), self._deletes()
        async with exchange.lock():
            if deletes:
                await self._delete_documents()
            for _ in range(ATTEMPTS_MAX):
                edit = self._edit(self._search.now_ms())
                exchange.apply(edit.entries, scans=edit.scans)
                await exchange.round(edit.entries, scans=edit.scans)
                if self._name == b"FT._MERGE" or not any(self._has_lost(edit, each) for each in edit.entries):
                    return edit.reply
        raise CommandError(b"TRYAGAIN Other clients keep changing this definition")

    async def _delete_documents(self) -> None:
        self._check_deleting()
        progress = DeletionProgress(schema_named(self._search, self._argv[1]).identity)
        while progress.left:
            await self._queries.gather(self._client, self._argv, partial(self._batch_query, progress))
            await self._queries.delete(self._client, progress.keys)

    def _batch_query(self, progress: DeletionProgress | None, argv: list[bytes]) -> BatchQuery:
        return BatchQuery(self._search.find(self._client, self._name, argv[1]), progress)

    def _has_lost(self, edit: Edit, entry: CatalogEntry) -> bool:
        """Whether a simultaneous change has replaced this entry with one that lacks the edit."""
        kept = self._search.open_catalog().get(*entry.key)
        if kept is None or entry.is_removed:
            return False
        if entry.key[0] != INDEX:
            return kept.value != entry.value
        fields = schema_named(self._search, entry.key[1]).fields
        return kept.identity != entry.identity or not {*edit.added_fields} <= {*fields}
