"""Lists that fit only compressed still load after list-compress-depth is set to 0.

As for strings (`node.memory.compression`), a node that may hold compressed lists puts a hint in its files:
the memory that its data would take with plain lists. If that comes near maxmemory, the loading node borrows a
depth until the load ends. A list keeps the depth that it was built with, so the load cannot decide later.
An AOF's size therefore stands in for what its commands will add. That is no bound while the directive is on,
since RESTORE and COPY are short. A hint from that time is *open*, and an AOF with one always borrows.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from math import inf

from node.base.integers import parse_integer
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext
from node.engine.core.memory import counted_bytes
from node.engine.lists.chunks import saved_bytes
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.memory.compression import LISTS_HINT, NEAR_LIMIT
from node.persistence.aof.writer import AofWriter
from node.persistence.loading import LoadProgress
from node.persistence.snapshot import COMPRESSION_FIELD, COMPRESSION_TAG

_OPEN = b"+"  # ends a hint


class ListCompression:
    """A `node.persistence.snapshot.AuxData`."""

    def __init__(self, context: NodeContext, loading: LoadProgress, aof: AofWriter) -> None:
        self._config = context.config
        self._log = context.log
        self._databases = context.databases
        self._server_state = context.server_state
        self._timers = context.timers
        self._loading = loading
        self._aof = aof
        context.on_compression_hint.append(self._take_hint)
        context.config.on_change_of((directives.LIST_COMPRESS_DEPTH,), self.hint_in_aof)
        loading.on_end.append(self._end_borrowing)
        loading.on_ready.append(self._end_borrowing)

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, is_sync: bool
    ) -> Iterator[bytes]:
        is_due = when == BEFORE_KEYS and self._may_hold_lists()
        return iter([writer.aux(COMPRESSION_FIELD, _hint(self._is_on() and not is_sync))] if is_due else ())

    def saved_commands(self) -> Iterator[bytes]:
        return iter([_annotation(self._is_on())] if self._may_hold_lists() else ())

    def hint_in_aof(self) -> None:
        if self._may_hold_lists():
            self._aof.add_hint(_open_annotation if self._is_on() else _annotation)

    def _is_on(self) -> bool:
        return self._config[directives.LIST_COMPRESS_DEPTH] > 0

    def _may_hold_lists(self) -> bool:
        return self._is_on() or bool(saved_bytes())

    def _take_hint(self, hint: bytes) -> None:
        if not hint.startswith(LISTS_HINT) or self._databases[0].limits.list_compress_depth:
            return
        size_bytes: float = parse_integer(hint.removeprefix(LISTS_HINT).removesuffix(_OPEN)) or 0
        if self._config[directives.APPENDONLY]:
            size_bytes += inf if hint.endswith(_OPEN) else self._loading.total_bytes
        if 0 < (1 - NEAR_LIMIT) * self._config[directives.MAXMEMORY] < size_bytes:
            self._log.notice("Compressing the loaded lists, which may not fit in maxmemory otherwise.")
            self._set_depth(1)
            if StateFlag.LOADING not in self._server_state and not self._loading.beside:
                self._timers.after(0, self._end_borrowing)  # DEBUG loads within one command

    def _end_borrowing(self) -> None:
        self._set_depth(self._config[directives.LIST_COMPRESS_DEPTH])

    def _set_depth(self, depth: int) -> None:
        limits = replace(self._databases[0].limits, list_compress_depth=depth)
        for database in self._databases:
            database.limits = limits


def _hint(is_open: bool) -> bytes:
    return b"%b%d%b" % (LISTS_HINT, counted_bytes() + saved_bytes(), _OPEN * is_open)


def _annotation(is_open: bool = False) -> bytes:
    return b"#%b%b\r\n" % (COMPRESSION_TAG, _hint(is_open))


def _open_annotation() -> bytes:
    return _annotation(is_open=True)
