"""The cursors of FT.AGGREGATE. A cursor holds the rest of a complete result, on the node that answered."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from functools import partial

from node.base.errors import CommandError
from node.base.timers import Timer, Timers
from node.client.client import Client
from node.resp.encode import Encoder, array, integer
from node.search.aggregation.replies import page
from node.search.arguments import Arguments
from node.search.functions import VALUE_BYTES
from node.search.index.schema import Schema

CURSORS_MAX = 1024
CURSORS_BYTES_MAX = 512 << 20
IDLE_MS_MAX = 300_000
_ID_MAX = 10**14 - 1  # clients keep it in a double, which Lua prints with 14 digits


@dataclass
class Paging:
    count: int = 1000
    idle_ms: int = IDLE_MS_MAX

    def take(self, args: Arguments) -> None:
        """Reads COUNT and MAXIDLE, where 0 changes nothing. Raises CommandError."""
        while True:
            if args.skips(b"COUNT"):
                self.count = args.integer(b"COUNT") or self.count
            elif args.skips(b"MAXIDLE"):
                if (idle_ms := args.number(b"MAXIDLE")) < 0:  # redis-py sends a fraction
                    raise CommandError(b"Bad arguments for MAXIDLE: Value is outside acceptable bounds")
                self.idle_ms = int(min(idle_ms, IDLE_MS_MAX)) or self.idle_ms
            else:
                return


@dataclass
class Cursor:
    """`rows` are encoded by `encoder`, and those before `at` have been read."""

    user: bytes
    index_identity: bytes
    paging: Paging
    encoder: Encoder
    rows: list[bytes]
    total: int
    is_partial: bool
    at: int = 0
    size_bytes: int = 0
    timer: Timer | None = None


class Cursors:
    """The methods raise CommandError."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._open: dict[int, Cursor] = {}

    def open(self, cursor: Cursor) -> bytes:
        """Returns the first page."""
        cursor_id = secrets.randbelow(_ID_MAX) + 1
        if len(cursor.rows) > cursor.paging.count:
            cursor.size_bytes = sum(map(len, cursor.rows)) + VALUE_BYTES * len(cursor.rows)
            if len(self._open) >= CURSORS_MAX:
                raise CommandError(b"Too many cursors: a node keeps at most %d" % CURSORS_MAX)
            if cursor.size_bytes + sum(each.size_bytes for each in self._open.values()) > CURSORS_BYTES_MAX:
                raise CommandError(
                    b"Too many cursors: they may hold at most %d MB" % (CURSORS_BYTES_MAX >> 20)
                )
        return self._next_page(cursor_id, cursor)

    def read(self, client: Client, schema: Schema, cursor_id: int, args: Arguments) -> bytes:
        if (cursor := self._own(client, schema, cursor_id)) is None:
            raise CommandError(b"Cursor not found, id: %d" % cursor_id)
        if cursor.encoder is not client.reply:
            raise CommandError(b"The cursor was opened with RESP%d" % cursor.encoder.version)
        paging = Paging(cursor.paging.count, cursor.paging.idle_ms)
        paging.take(args)
        if args:
            args.keyword()
            raise args.unknown()
        cursor.paging = paging
        return self._next_page(cursor_id, cursor)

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

    def _next_page(self, cursor_id: int, cursor: Cursor) -> bytes:
        self._close(cursor_id)
        rows = cursor.rows[cursor.at : cursor.at + cursor.paging.count]
        cursor.at += len(rows)
        if has_more := cursor.at < len(cursor.rows):
            self._open[cursor_id] = cursor
            cursor.timer = self._timers.after(cursor.paging.idle_ms, partial(self._close, cursor_id))
        reply = page(cursor.encoder, rows, cursor.total, cursor.is_partial)
        return array([reply, integer(cursor_id if has_more else 0)])
