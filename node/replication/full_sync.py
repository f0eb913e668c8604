"""The replica's side of a full sync, up to the point where the new data is completely loaded.

repl-diskless-load selects one of four methods:

    swapdb         load from the socket while the old data is served: memory for both (INFO: async_loading)
    on-empty-db    load from the socket if there is no old data, else as `disabled`
    flushdb        drop the old data when the transfer starts, and load from the socket. Clients get LOADING
                   meanwhile. Valkey calls it flush-before-load
    disabled       write to disk first; once the file is complete and its checksum right, drop the old data
                   and load the file. Clients get LOADING meanwhile

If the primary may have lost its data (`node.replication.data_loss`), the old data is served until the file's
key count rules that out. If the file states none, enough keys must have been loaded beside the old data.

With every method but `flushdb`, the old data survives a link that breaks during the transfer, or a primary
that sends garbage. If the primary's stream could not be followed, its snapshot may be unreadable too; then
`flushdb` acts as `disabled`, and the file gets a trial load before the old data is dropped. Loading a file
may take long, so the replica sends empty lines to the primary meanwhile, as a keep-alive.

During `swapdb`, redis-server serves the old data only if it has the same history. Here it is always served,
as it is during the transfer with `disabled`.

Source: redis.conf on repl-diskless-load; https://redis.io/docs/management/replication/.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum

import trio

from node.base.folder import PathIn
from node.base.garbage_collection import weakly
from node.config import table as directives
from node.config.config import Config
from node.context import NodeContext
from node.formats.rdb.errors import RdbError
from node.persistence.loading import LoadProgress
from node.replication.handshake import HandshakeRefused
from node.replication.load import SnapshotLoader
from node.replication.receive import SnapshotReceiver, SnapshotSink
from node.replication.spool import Spool
from node.resp.stream import BufferedStream, LinkError

ALIVE_PERIOD_S = 1.0


class LoadMode(Enum):
    """Where the file goes, and what is served while it is read."""

    BESIDE = "into memory, the old data are served"
    EMPTY = "into memory, there is nothing to serve"
    FLUSH = "into memory, in the place of the old data"
    DISK = "to disk, and then into memory, in the place of the old data"


def load_mode(config: Config, held_keys: int) -> LoadMode:
    """Chooses how to load the snapshot."""
    mode = config[directives.REPL_DISKLESS_LOAD]
    if mode == "swapdb":
        return LoadMode.BESIDE
    if mode in ("flushdb", "flush-before-load"):
        return LoadMode.FLUSH
    return LoadMode.EMPTY if mode == "on-empty-db" and not held_keys else LoadMode.DISK


class FullSync:
    """One full sync. `give_up` is called to drop the old data; with `rehearses`, only after a trial load has
    shown that the new data is readable. It is put off while `needs_old_data` returns True.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        loading: LoadProgress,
        loader: SnapshotLoader,
        connection: BufferedStream,
        read: Callable[[], Awaitable[bytes]],
        give_up: Callable[[], None],
        needs_old_data: Callable[[], bool],
        way: LoadMode,
        rehearses: bool = False,
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._loading = loading
        self._loader = loader
        self._connection = connection
        self._give_up = give_up
        self._needs_old_data = needs_old_data
        self._spool: Spool | None = None
        self._way = LoadMode.DISK if rehearses and way is LoadMode.FLUSH else way
        self._rehearses = rehearses
        self._read = read
        self.receiver = SnapshotReceiver(weakly(self._receive), connection, weakly(self._open), context.log)

    async def run(self, timeout_s: float) -> bytes:
        """Loads the whole snapshot into the loader; returns the bytes received after it.

        Raises HandshakeRefused, LinkError, RdbError.
        """
        try:
            rest = await self.receiver.run(timeout_s)
            if self._spool is not None:
                await self._spool.verify(relaxed=self._loader.relaxed)
                self._loader.trust()
                await self._from_file(self._spool)
            return rest
        finally:
            self._loading.end()
            if self._spool is not None:
                self._spool.discard()

    def _open(self, length: int) -> SnapshotSink:
        if self._way is not LoadMode.DISK:
            self._loading.begin(length, beside=self._way is not LoadMode.EMPTY)
            self._make_room()
            return self._loader
        self._spool = Spool(PathIn(self._config.folder))
        return self._spool

    def _make_room(self) -> None:
        """Drops the old data as soon as that is allowed."""
        if self._loading.beside and self._way is not LoadMode.BESIDE and not self._needs_old_data():
            self._loading.stop_serving()
            self._give_up()
            self._log.notice("MASTER <-> REPLICA sync: Flushing old data")

    async def _receive(self) -> bytes:
        data = await self._read()
        if self._spool is None:
            self._make_room()
            self._loading.progress(self.receiver.bytes_read, self._loader.used_memory_bytes)
        return data

    async def _from_file(self, spool: Spool) -> None:
        failed: list[RdbError | HandshakeRefused] = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._say_alive)
            try:
                if self._rehearses:
                    spool.rewind()
                    await self._loader.rehearse(spool.read)
                self._loading.begin(spool.size_bytes, beside=True)
                self._make_room()
                self._log.notice("MASTER <-> REPLICA sync: Loading DB in memory")
                await self._load(spool)
            except (RdbError, HandshakeRefused) as bad:
                failed.append(bad)
            nursery.cancel_scope.cancel()
        if failed:
            raise failed[0]

    async def _load(self, spool: Spool) -> None:
        spool.rewind()
        read_bytes = 0
        while piece := await spool.read():
            self._make_room()
            read_bytes += len(piece)
            await self._loader.feed(piece)
            self._loading.progress(read_bytes, self._loader.used_memory_bytes)
        await self._loader.close()

    async def _say_alive(self) -> None:
        with suppress(LinkError):  # we have the whole file; a broken link is noticed afterwards
            while True:
                await trio.sleep(ALIVE_PERIOD_S)
                await self._connection.send(b"\n")
