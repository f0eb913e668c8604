"""The indexes of a node, and their upkeep."""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

from node.acl.service import Acl
from node.acl.uses import Access
from node.base.errors import CommandError
from node.base.state import StateFlag
from node.base.steps import Steps
from node.base.timers import Timer
from node.client.client import Client
from node.config.table import DIR
from node.context import NodeContext
from node.dataset.database import Database
from node.dispatch.effects import Effects
from node.dispatch.prefixes import add_function, remove_function
from node.dispatch.propagation import PropagationLog
from node.engine.core.memory import counted_bytes
from node.formats.rdb.file import Aux, RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS, ModuleAux
from node.formats.rdb.primitives import RdbDialect
from node.observe.info import Fields
from node.observe.log import Log
from node.search.aggregation.cursors import Cursors
from node.search.budget import QueryMemory
from node.search.catalog.catalog import Catalog
from node.search.catalog.deleting import Deletions
from node.search.catalog.exchange import CatalogExchange
from node.search.catalog.files import (
    losses_of,
    records_after_keys,
    records_before_keys,
    saved_command,
    take_records,
)
from node.search.index.index import Index
from node.search.index.indexer import IndexTotals
from node.search.index.schema import Schema

_SCANS_MAX = 2  # in the background; each holds a batch of key names
_POLLED = 16  # indexes in one tick
_NOT_READABLE = b"NOPERM User does not have the required permissions to query the index"


class Search:
    """Keeps the node's indexes. Indexes cover database 0. `dictionaries` are for FT.SPELLCHECK.

    `catalog` decides which indexes and dictionaries exist. `exchange` is None outside a cluster.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        acl: Acl,
        database: Database,
        effects: Effects,
        propagation: PropagationLog,
    ) -> None:
        self._context = context
        self.config = context.config
        self.memory = QueryMemory(context.config)
        self._totals = IndexTotals()
        self.indexes: dict[bytes, Index] = {}
        self.dictionaries: dict[bytes, set[bytes]] = {}
        self.catalog: Catalog | None = None
        self.exchange: Callable[[], CatalogExchange] | None = None
        self.may_be_stale = False
        self.started_ms, self.unreported_flush_ms = context.clock.now_ms, 0
        self._by_name: dict[bytes, Index] = {}  # also by alias
        self._dropped: dict[Index, int] = {}  # with the bytes that each has yet to free
        self._unpolled: list[Index] = []
        self._clock = context.clock
        self._state = context.server_state
        self._timers = context.timers
        self._acl = acl
        self._database = database
        self._effects = effects
        self._propagation = propagation
        self._timer: Timer | None = None
        self._turn = 0
        database.on_slots_replaced.append(self._rescan)

    def open_catalog(self) -> Catalog:
        if self.catalog is None:
            self.catalog = Catalog(self, remembers_removals=self.exchange is not None)
        return self.catalog

    def now_ms(self) -> int:
        return self._clock.update()

    def version_for(self, argv: list[bytes]) -> bytes | None:
        """Returns the version of the definitions that a request uses; None if it uses none."""
        if argv[0][:3].upper() != b"FT.":
            return None
        return b"" if self.catalog is None else self.catalog.version_of(argv[1])

    def indexed(self, argv: list[bytes]) -> Steps[None]:
        name = argv[0].upper()
        if (
            name.startswith(b"FT.")
            and name != b"FT.INFO"
            and (index := self._by_name.get(argv[1])) is not None
        ):
            yield from index.scanned()

    async def catch_up(self) -> None:
        assert self.exchange is not None
        await self.exchange().round()
        self.may_be_stale = False

    def saved_records(
        self, writer: RdbWriter, when: int, dialect: RdbDialect, is_sync: bool
    ) -> Iterator[bytes]:
        """Returns the RDB records of the definitions or the vector graphs as of this call."""
        if self.catalog is None:
            return iter(())
        # A member of a cluster may lack Redis's search module, and would not be sent later changes.
        is_for_redis = dialect is RdbDialect.REDIS and not (is_sync and self.exchange is not None)
        if when == BEFORE_KEYS:
            return records_before_keys(self, writer, is_for_redis)
        return records_after_keys(self, writer, is_for_redis, self.config[DIR])

    def saved_commands(self) -> Iterator[bytes]:
        if not self.catalog:
            return iter(())
        return saved_command(self.catalog)

    def losses_of(self, record: Aux | ModuleAux) -> Iterator[str]:
        """Describes what cannot be loaded from a module's record."""
        return losses_of(record)

    def take_records(self, records: Sequence[Aux | ModuleAux], log: Log) -> None:
        """Replaces all definitions with those of a file."""
        if records or self.catalog is not None:
            take_records(self, records, log)

    def flushed(self, client: Client) -> None:
        """Handles a flush of database 0.

        In a cluster the definitions stay until every shard has been flushed.
        """
        if self.exchange is None:
            if self.catalog is not None:
                self.catalog.merge([self.catalog.removed(each, 0) for each in self.catalog.present()])
        elif not client.from_primary:
            if self.catalog is None:
                self.unreported_flush_ms = self.now_ms()
            else:
                self.exchange().flushed(self.catalog.clock_ms)

    @cached_property
    def cursors(self) -> Cursors:
        return Cursors(self._context)

    @cached_property
    def deletions(self) -> Deletions:
        return Deletions(self._timers)

    def named(self, name: bytes) -> Index | None:
        """Looks up an index by its name or an alias."""
        return self._by_name.get(name)

    def find(self, client: Client, command: bytes, name: bytes, *, by_alias: bool = True) -> Index:
        """Looks up an index, and checks that the client may read all of its documents.

        `command` is its declared name, which ACL rules use: a request may spell it differently.
        """
        index = (self._by_name if by_alias else self.indexes).get(name)
        if index is None or client.db is not self._database:
            raise CommandError(b"No such index %b" % name[:128])
        if client.permissions is not None:
            self.check_access(client, command, index.schema.prefixes)
        index.uses += 1
        index.used_ms = client.now_ms
        return index

    def check_access(self, client: Client, command: bytes, prefixes: Sequence[bytes]) -> None:
        """Raises CommandError unless the client's command may read all keys with these prefixes."""
        if not self._acl.covers(client, command, prefixes, Access.READ):
            raise CommandError(_NOT_READABLE)

    def put(self, schema: Schema, *, scans: bool = True) -> Index:
        """Creates or replaces an index. One of the same identity keeps its content if fields were only added.

        Without `scans`, a new index ignores the keys that exist.
        """
        index = self.indexes.get(schema.name)
        if index is None or not index.extend(schema):
            new = Index(schema, self._database, self._clock, self._totals)
            if index is not None:
                self._retire(index)
            index = self.indexes[schema.name] = new
            for prefix in index.indexer.prefixes:
                add_function(self._effects.indexers, prefix, index.indexer.update)
            if scans:
                index.rescan(None)
        self._follow()
        return index

    def drop(self, name: bytes) -> None:
        self._retire(self.indexes.pop(name))
        self._follow()

    def tick(self) -> None:
        """Looks for background work, in a few indexes at a time."""
        if self._timer is None and (self.indexes or self._dropped):
            self._unpolled = self._unpolled or list(self.indexes.values())
            polled, self._unpolled = self._unpolled[:_POLLED], self._unpolled[_POLLED:]
            if self._dropped or any(each.has_work() for each in polled):
                self._start_work()

    def _start_work(self) -> None:
        """Starts background work if there is any."""
        if self._timer is None and (self.indexes or self._dropped) and self._busy():
            self._timer = self._timers.after(1, self._work)

    def every_second(self) -> None:
        self.memory.held_bytes()  # lets go of clients
        if not self.catalog or StateFlag.LOADING in self._state:
            return
        if self.exchange is not None:
            self.exchange().compare_with_one()
            self.exchange().feed.send()
        elif StateFlag.PAUSED not in self._state:
            self._drop_idle(self.catalog)

    def _drop_idle(self, catalog: Catalog) -> None:
        """TEMPORARY indexes. A replica cannot tell whether its primary uses them."""
        now_ms = self.now_ms()
        for index in list(self.indexes.values()):
            schema = index.schema
            if self._database.policy.is_replica:
                index.used_ms = now_ms
            elif schema.idle_s is not None and now_ms - index.used_ms > 1000 * schema.idle_s:
                catalog.merge([catalog.removed(entry, 0) for entry in catalog.parts_of(schema)])
                self._database.changes.total += 1
                self._propagation.propagate(0, [b"FT.DROPINDEX", schema.name])

    def is_indexing(self) -> bool:
        return any(index.lacks_keys for index in self.indexes.values())

    def _memory_bytes(self) -> int:
        return sum(index.memory_bytes() for index in self.indexes.values())

    def live_bytes(self) -> int:
        return self._memory_bytes() - self.dead_bytes()

    def scanned_bytes(self) -> int:
        return Index.scanned_bytes

    def dead_bytes(self) -> int:
        """Estimates what purges of all indexes would free."""
        return self._totals.dead_bytes

    def vacant_bytes(self) -> int:
        """The room that all indexes keep for further documents."""
        return self._totals.vacant_bytes

    def dropped_bytes(self) -> int:
        """Estimates what `free_dropped` can free."""
        if not self._dropped:
            return 0
        return sum(size_bytes for index, size_bytes in self._dropped.items() if index.has_work())

    def free_dropped(self) -> bool:
        """Frees a part of a dropped index; False if there is none that queries have left."""
        index = next((each for each in self._dropped if each.has_work()), None)
        if index is not None:
            self._work_on(index)
        return index is not None

    def purge_some(self) -> bool:
        """Does one step of a purge for a full node; False if none is worthwhile."""
        index = next((each for each in self.indexes.values() if each.can_make_room), None)
        if index is not None:
            index.purge_some()
        return index is not None

    def info(self) -> Fields:
        figures = [index.statistics() for index in self.indexes.values()]
        return [
            ("search_number_of_indexes", len(figures)),
            (
                "search_number_of_active_indexes_indexing",
                sum(each["unscanned_slots"] > 0 for each in figures),
            ),
            ("search_total_num_docs_in_indexes", sum(each["documents"] for each in figures)),
            ("search_used_memory_indexes", self._memory_bytes()),
        ]

    def _retire(self, index: Index) -> None:
        for prefix in index.indexer.prefixes:
            remove_function(self._effects.indexers, prefix, index.indexer.update)
        self._dropped[index] = index.memory_bytes()
        index.is_dropped, self._unpolled = True, []

    def _follow(self) -> None:
        indexes = self.indexes.values()
        self._by_name = {alias: index for index in indexes for alias in index.schema.aliases} | self.indexes
        self._start_work()

    def _rescan(self, slots: list[int] | None) -> None:
        for index in self.indexes.values():
            index.rescan(slots)

    def _busy(self) -> list[Index]:
        """Returns the indexes that have background work.

        While a file is loaded, keys arrive without a signal. So a scan waits for its end.
        """
        if StateFlag.LOADING in self._state:
            return []
        indexes = self.indexes.values()
        has_room = sum(each.is_scanning for each in indexes) < _SCANS_MAX
        return [each for each in (*self._dropped, *indexes) if each.has_work(may_begin_scan=has_room)]

    def _work(self) -> None:
        self._timer = None
        if busy := self._busy():
            self._turn += 1
            index = busy[self._turn % len(busy)]
            self._state.is_eviction_due |= index.is_scanning
            self._work_on(index)
        self._start_work()

    def _work_on(self, index: Index) -> None:
        before_bytes = counted_bytes()
        index.work()
        if index.is_closed:
            del self._dropped[index]
        elif index.is_dropped:
            self._dropped[index] = max(self._dropped[index] + counted_bytes() - before_bytes, 1)
