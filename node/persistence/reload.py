"""Loads the snapshot from disk: at startup, and on DEBUG RELOAD."""

from collections.abc import Callable

from node.config import table as directives
from node.context import NodeContext
from node.observe.access import AccessRecorder
from node.observe.info import Of, Sources
from node.persistence.loading import LoadDelay, LoadProgress
from node.persistence.rdb_loader import LoadError, Losses, RdbFile, RdbLoader
from node.persistence.saving import SnapshotSaver


class SnapshotReloader:
    """Loads the snapshot. Expired keys are kept if `is_replica` returns True."""

    def __init__(
        self,
        context: NodeContext,
        *,
        accesses: AccessRecorder,
        saving: SnapshotSaver,
        take_aux_data: Callable[[RdbLoader], None],
        losses: Losses,
        is_replica: Callable[[], bool],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._databases = context.databases
        self._on_compression_hint = context.on_compression_hint
        self._accesses = accesses
        self._saving = saving
        self._is_replica = is_replica
        self._take_aux_data = take_aux_data
        self._losses = losses
        self.keys_loaded = 0
        self.keys_expired = 0

    async def at_start(self, loading: LoadProgress) -> RdbLoader | None:
        """Loads the file, if there is one. Raises LoadError."""
        try:
            file = RdbFile(self._saving.path, self._log)
        except FileNotFoundError:
            return None
        loader = self._loader(merge=False)
        await file.load(loader, loading)
        self._loaded(loader)
        return loader

    def now(self, *, merge: bool) -> None:
        """DEBUG RELOAD's second half. Raises LoadError."""
        try:
            file = RdbFile(self._saving.path, self._log)
        except FileNotFoundError:
            raise LoadError(f"There is no RDB file {self._saving.path}") from None
        loader = self._loader(merge=merge)
        file.load_now(loader)
        self._loaded(loader)

    def _loader(self, *, merge: bool) -> RdbLoader:
        return RdbLoader(
            self._databases,
            now_ms=None if self._is_replica() else self._clock.update(),
            merge=merge,
            check=self._config[directives.RDBCHECKSUM],
            accesses=self._accesses,
            losses=self._losses,
            skip_modules=self._config[directives.RDB_SKIP_MODULE_VALUES],
            relaxed=self._config[directives.RDB_VERSION_CHECK] == "relaxed",
            delay=LoadDelay(self._config),
            on_compression_hint=self._on_compression_hint,
        )

    def _loaded(self, loader: RdbLoader) -> None:
        self._take_aux_data(loader)
        self.keys_loaded = loader.keys_loaded
        self.keys_expired = len(loader.expired)
        self._saving.loaded()

    def info(self) -> Sources:
        """Fields of INFO persistence."""
        return {
            "rdb_last_load_keys_expired": Of(self, "keys_expired"),
            "rdb_last_load_keys_loaded": Of(self, "keys_loaded"),
        }
