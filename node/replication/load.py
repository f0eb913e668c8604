"""Loads a primary's snapshot into new databases, alongside the live ones.

The file arrives in pieces of any size and is loaded in slices of a few milliseconds. Once it is complete and
its checksum right, the new databases replace the old ones in one step. The caller chooses what is served
until then: the old data, which costs memory for both, or nothing (`empty_out`).
"""

import time
from collections.abc import Awaitable, Callable, Iterator

import trio

from node.base.garbage_collection import weakly
from node.context import NodeContext
from node.dataset.database import Database
from node.observe.access import AccessRecorder
from node.persistence.loading import LoadDelay
from node.persistence.rdb_loader import Losses, RdbLoader, without_search
from node.persistence.snapshot import KEY_COUNT_FIELD

SLICE_S = 0.002


class SnapshotLoader:
    """Is fed the file, then swapped in. An RdbError from any method means that the file is unusable."""

    def __init__(
        self,
        context: NodeContext,
        *,
        accesses: AccessRecorder | None = None,
        skip_modules: bool = False,
        relaxed: bool = False,
        losses: Losses = without_search,
    ) -> None:
        self._losses = losses
        self._live = context.databases
        self._changes = context.changes
        self._policy = context.policy
        self._skip_modules = skip_modules
        self.relaxed = relaxed
        self._fresh = self._empty_ones()
        self._loader = RdbLoader(
            self._fresh,
            now_ms=None,
            accesses=accesses,
            skip_modules=skip_modules,
            relaxed=relaxed,
            losses=losses,
            delay=LoadDelay(context.config),
            on_compression_hint=[*context.on_compression_hint, weakly(self._follow_limits)],
        )
        self.trust = self._loader.trust

    def _follow_limits(self, _hint: bytes) -> None:
        for database in self._fresh:
            database.limits = self._live[0].limits

    def _empty_ones(self) -> list[Database]:
        return [database.empty_copy(self._changes, self._policy) for database in self._live]

    @property
    def ended(self) -> bool:
        """Whether the end of the file has been read."""
        return self._loader.ended

    @property
    def rest(self) -> bytes:
        """The bytes that were fed after the end of the file."""
        return self._loader.rest

    @property
    def stream_db(self) -> int:
        """The database in which the stream continues after the file."""
        text = self._loader.aux.get(b"repl-stream-db", b"")
        return int(text) if text.isdigit() else 0

    @property
    def file(self) -> RdbLoader:
        """Has what the file holds besides keys."""
        return self._loader

    @property
    def keys_loaded(self) -> int:
        return self._loader.keys_loaded

    @property
    def keys_expected(self) -> int:
        """How many keys the file states that it has, or else how many have been loaded so far."""
        text = self._loader.aux.get(KEY_COUNT_FIELD, b"")
        return int(text) if text.isdigit() else self.keys_loaded

    @property
    def used_memory_bytes(self) -> int:
        """The memory use that the file states for its data."""
        return self._loader.used_memory_bytes

    async def feed(self, data: bytes) -> bool:
        """Loads the next bytes of the file; True once its end has been read. Raises RdbError."""
        await self._take(self._loader.feed(data))
        return self.ended

    async def rehearse(self, read: Callable[[], Awaitable[bytes]]) -> None:
        """A trial load: reads a whole file and keeps nothing. Raises RdbError if it cannot be loaded."""
        trial = self._empty_ones()
        loader = RdbLoader(
            trial,
            now_ms=None,
            check=False,
            skip_modules=self._skip_modules,
            relaxed=self.relaxed,
            losses=self._losses,
        )
        while piece := await read():
            await self._take(loader.feed(piece))
            for database in trial:
                database.clear()
        await self._take(loader.close())

    async def close(self) -> None:
        """Signals the end of the input. Raises RdbError if the file is incomplete."""
        await self._take(self._loader.close())

    async def _take(self, steps: Iterator[None]) -> None:
        end_s = time.monotonic() + SLICE_S
        for _ in steps:
            await self._loader.pause()
            if time.monotonic() > end_s:
                await trio.lowlevel.checkpoint()
                end_s = time.monotonic() + SLICE_S

    def empty_out(self) -> list[Database]:
        """Removes the old data before the new data is loaded; returns the databases with the old data."""
        return self._exchange(self._empty_ones())

    def swap_in(self) -> list[Database]:
        """Makes the loaded data live; returns the databases that hold the old data."""
        assert self.ended, "the file is not whole"
        return self._exchange(self._fresh)

    def _exchange(self, others: list[Database]) -> list[Database]:
        for database, other in zip(self._live, others, strict=True):
            database.swap_contents(other)
        return others
