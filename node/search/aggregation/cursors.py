"""The cursors of FT.AGGREGATE. Only the node that answered knows a cursor, so slots may move meanwhile.

After a GROUPBY a cursor holds the rest of the result. Otherwise it holds keys, and each page is computed from
their documents. Without a SORTBY those are only the next keys in order, and the query runs again for more.
"""

import secrets
from dataclasses import dataclass, field
from functools import partial

from node.base.errors import CommandError
from node.base.timers import Timer
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.resp.encode import Encoder
from node.search.aggregation.tables import Charge
from node.search.arguments import Arguments
from node.search.functions import VALUE_BYTES
from node.search.glide import encoder_for
from node.search.index.schema import Schema
from node.search.query.statistics import ScoringStatistics

_FOREVER_MS = 1 << 53  # a timer can still hold it
_NOT_FOUND = b"Cursor not found, id: %d"
_ID_MAX = 10**14 - 1  # clients keep it in a double, which Lua prints with 14 digits


@dataclass
class Paging:
    count: int = 1000
    idle_ms: int = _FOREVER_MS

    def take(self, args: Arguments) -> None:
        """Reads COUNT and MAXIDLE, where 0 changes nothing. Raises CommandError."""
        while True:
            if args.skips(b"COUNT"):
                self.count = args.integer(b"COUNT") or self.count
            elif args.skips(b"MAXIDLE"):
                if (idle_ms := args.number(b"MAXIDLE")) < 0:  # redis-py sends a fraction
                    raise CommandError(b"Bad arguments for MAXIDLE: Value is outside acceptable bounds")
                self.idle_ms = int(min(idle_ms, _FOREVER_MS)) or self.idle_ms
            else:
                return


@dataclass
class Cursor:
    """What is left of the result of `argv`: encoded rows, or else keys."""

    user: bytes
    index_identity: bytes
    encoder: Encoder
    argv: list[bytes]
    paging: Paging
    charge: Charge
    items: list[bytes] = field(default_factory=list)
    has_rows: bool = False
    statistics: ScoringStatistics | None = None
    last_key: bytes | None = None  # if more keys may follow those in `items`
    ranked: int = 0  # keys up to that one
    total: int = 0
    is_partial: bool = False
    id: int = 0
    timer: Timer | None = None

    def extend(self, items: list[bytes]) -> None:
        """Appends items, and charges for their memory. Raises CommandError."""
        self.charge.add(sum(map(len, items)) + VALUE_BYTES * len(items))
        self.items += items

    def advance(self, count: int) -> None:
        self.charge.add(-sum(map(len, self.items[:count])) - VALUE_BYTES * count)
        del self.items[:count]


class Cursors:
    """The cursors that are not being read. The methods raise CommandError."""

    def __init__(self, context: NodeContext) -> None:
        self._config = context.config
        self._timers = context.timers
        self._open: dict[int, Cursor] = {}

    @property
    def limit(self) -> int:
        """The maximum number of cursors per index."""
        return self._config[directives.SEARCH_INDEX_CURSOR_LIMIT]

    def keep(self, cursor: Cursor) -> int:
        """Keeps a cursor for its next page, and returns its ID; 0 if it is at its end."""
        if not cursor.items and cursor.last_key is None:
            return 0
        if not cursor.id and self._count(cursor.index_identity) >= self.limit:
            raise CommandError(b"Too many cursors: search-index-cursor-limit is %d" % self.limit)
        cursor.id = cursor.id or secrets.randbelow(_ID_MAX) + 1
        self._open[cursor.id] = cursor
        idle_ms = min(cursor.paging.idle_ms, self._config[directives.SEARCH_CURSOR_MAX_IDLE])
        cursor.timer = self._timers.after(idle_ms, partial(self._close, cursor.id))
        return cursor.id

    def find(self, client: Client, schema: Schema, cursor_id: int, args: Arguments) -> Cursor:
        """Returns the cursor of FT.CURSOR READ, with the options applied."""
        if (cursor := self._own(client, schema, cursor_id)) is None:
            raise CommandError(_NOT_FOUND % cursor_id)
        if cursor.encoder is not encoder_for(client):
            raise CommandError(b"The cursor was opened with RESP%d" % cursor.encoder.version)
        paging = Paging(cursor.paging.count, cursor.paging.idle_ms)
        paging.take(args)
        if args:
            args.keyword()
            raise args.unknown()
        cursor.paging = paging
        return cursor

    def counts(self, schema: Schema) -> tuple[int, int]:
        """Returns how many there are of this index, and of all."""
        return self._count(schema.identity), len(self._open)

    def _count(self, index_identity: bytes) -> int:
        return sum(each.index_identity == index_identity for each in self._open.values())

    def claim(self, cursor: Cursor) -> None:
        """Hides a cursor from other readers, until `keep`."""
        if cursor.id not in self._open:
            raise CommandError(_NOT_FOUND % cursor.id)
        self._close(cursor.id)

    def delete(self, client: Client, schema: Schema, cursor_id: int) -> None:
        if self._own(client, schema, cursor_id) is None:
            raise CommandError(b"Cursor does not exist")
        self._close(cursor_id)

    def _own(self, client: Client, schema: Schema, cursor_id: int) -> Cursor | None:
        cursor = self._open.get(cursor_id)
        return (
            cursor
            if cursor and (cursor.user, cursor.index_identity) == (client.user, schema.identity)
            else None
        )

    def _close(self, cursor_id: int) -> None:
        if (cursor := self._open.pop(cursor_id, None)) and cursor.timer is not None:
            cursor.timer.cancel()
