"""Tracks the progress of loading a data set from disk, and makes clients wait for it.

The code that starts a loader (for a snapshot or an append-only file) calls `begin` with the total size, and
later `end`. The loader calls `progress` with the bytes read so far. In between, StateFlag.LOADING is set:
commands without the LOADING flag are refused, and INFO reports the progress. Loaders work in time slices:
they call `await pace.breathe()` regularly, which yields to the event loop when a slice is used up.

Source: https://redis.io/commands/info/, "Persistence".
"""

import time
from collections.abc import Callable
from functools import partial

import trio

from node.base.state import ServerState, StateFlag
from node.config.config import Config
from node.config.table import KEY_LOAD_DELAY
from node.observe.info import Fields, Of, Provider, Sources, only_if

SLICE_S = 0.01
_SLEEP_MIN_S = 0.005
_SLEEP_MAX_S = 0.02


class TimeSlicer:
    """Slices of time for a long piece of work in the event loop's thread."""

    __slots__ = ("_end_s", "_slice_s")

    def __init__(self, slice_s: float = SLICE_S) -> None:
        self._slice_s = slice_s
        self._end_s = time.monotonic() + slice_s

    async def breathe(self) -> None:
        """Yields to other tasks if the slice is used up."""
        if time.monotonic() >= self._end_s:
            await trio.lowlevel.checkpoint()
            self._end_s = time.monotonic() + self._slice_s


class LoadDelay:
    """Slows one load down as key-load-delay says. A new value also applies to the wait in progress.

    The loads that block the server (DEBUG RELOAD, DEBUG LOADAOF) have no delay, since nobody could end it.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self._owed_keys = 0.0

    @property
    def per_key_s(self) -> float:
        delay_us = self._config[KEY_LOAD_DELAY]
        return (delay_us if delay_us >= 0 else -1 / delay_us) / 1e6

    async def wait(self, key_count: int) -> None:
        """Waits for that many keys or commands. Delays that are too short for a timer add up."""
        self._owed_keys += key_count
        per_key_s = self.per_key_s
        while (owed_s := self._owed_keys * per_key_s) >= _SLEEP_MIN_S:
            start_s = trio.current_time()
            await trio.sleep(min(owed_s, _SLEEP_MAX_S))
            self._owed_keys = max(0.0, self._owed_keys - (trio.current_time() - start_s) / per_key_s)
            per_key_s = self.per_key_s
        if not per_key_s:
            self._owed_keys = 0.0


class LoadProgress:
    """Tracks the loading of a data set.

    The `on_progress` callbacks run on each `progress`, for work that cannot wait so long.
    """

    def __init__(self, server_state: ServerState) -> None:
        self._server_state = server_state
        self._is_active = partial(server_state.__contains__, StateFlag.LOADING)
        self.total_bytes = 0
        self._loaded_bytes = 0
        self._used_memory_bytes = 0
        self._started_s, self._started_unix_s = time.monotonic(), int(time.time())
        self._starting = False
        self.beside = False  # whether the old data is still served while the new data loads
        self.on_progress: list[Callable[[], None]] = []
        self.on_stop_serving: list[Callable[[], None]] = []
        self.on_end: list[Callable[[], None]] = []

    @property
    def active(self) -> bool:
        return self._is_active()

    def expect(self) -> None:
        """At startup: makes clients wait, so that none sees the data set before it is loaded."""
        self._starting = True
        self._server_state.set(StateFlag.LOADING, True)

    def ready(self) -> None:
        """Ends the startup: clients are served from now on."""
        self._starting = False
        self._server_state.set(StateFlag.LOADING, False)

    def begin(self, total_bytes: int, *, beside: bool = False) -> None:
        """Starts a load. Clients are told to wait, unless the data is loaded `beside` the data being served.

        `total_bytes` is the size of all files to be read, 0 or less if unknown.
        """
        self.beside = beside
        self.total_bytes = total_bytes
        self._loaded_bytes = 0
        self._used_memory_bytes = 0
        self._started_s, self._started_unix_s = time.monotonic(), int(time.time())
        if beside:
            self._server_state.set(StateFlag.ASYNC_LOADING, True)
        else:
            self.stop_serving()

    def stop_serving(self) -> None:
        """Makes clients wait for the rest of the load."""
        self.beside = False
        self._server_state.set(StateFlag.ASYNC_LOADING, False)
        self._server_state.set(StateFlag.LOADING, True)
        for callback in self.on_stop_serving:
            callback()

    def progress(self, loaded_bytes: int, used_memory_bytes: int = 0) -> None:
        """Records the bytes read from all files so far, and the memory use that the files state, if any."""
        self._loaded_bytes = loaded_bytes
        self._used_memory_bytes = used_memory_bytes
        for callback in self.on_progress:
            callback()

    def end(self) -> None:
        """Ends the load. Clients are served again, unless the node is still starting."""
        self.beside = False
        self._server_state.set(StateFlag.ASYNC_LOADING, False)
        self._server_state.set(StateFlag.LOADING, self._starting)
        for callback in self.on_end:
            callback()

    @property
    def elapsed_s(self) -> float:
        """Seconds since the last load started."""
        return time.monotonic() - self._started_s

    def info(self) -> Sources:
        """The fields of INFO persistence that are there at all times."""
        return {"loading": self._is_active, "async_loading": Of(self, "beside")}

    def info_progress(self) -> Provider:
        return only_if(self.status, self._is_active, Of(self, "beside"))

    def status(self) -> Fields:
        """The fields of INFO persistence about the load in progress; empty if there is none."""
        if not self._is_active() and not self.beside:
            return
        loaded, total = self._loaded_bytes, max(self.total_bytes, 1)
        left_s = int(self.elapsed_s * (total - loaded) / loaded) if loaded else 1
        yield "loading_start_time", self._started_unix_s
        yield "loading_total_bytes", self.total_bytes
        yield "loading_rdb_used_mem", self._used_memory_bytes
        yield "loading_loaded_bytes", loaded
        yield "loading_loaded_perc", f"{100 * loaded / total:.2f}"
        yield "loading_eta_seconds", max(0, left_s)
