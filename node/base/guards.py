"""Conditions that force requests onto the dispatcher's full path, where every gate is checked.

Conditions are named, so several can hold at once and each is cleared by the code that set it. Conditions that
affect only writes (a read-only replica, too few replicas) leave reads on the fast path.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from enum import Enum


class Guard(Enum):
    """A condition; its value says whether reads are affected too."""

    LOADING = ("loading", True)
    LOADING_BESIDE = ("loading beside the data", False)
    PAUSED = ("paused", True)
    BUSY = ("a script runs for long", True)
    STALE = ("stale", True)
    SLOT_STATS = ("slots are counted", True)
    MONITORED = ("commands are told to somebody", True)
    CLUSTER_DOWN = ("cluster down", True)
    REPLICA = ("replica", False)
    FEW_REPLICAS = ("too few replicas", False)
    CONFIRMED = ("writes wait for replicas", False)
    MEMORY = ("memory", False)
    DISK = ("disk", False)
    APPEND_ONLY = ("append-only file", False)
    IN_FLIGHT = ("keys in flight", False)
    IMPORTING = ("another server decides when keys expire", False)

    __hash__ = object.__hash__  # Enum's hash is slow, and the gates look up guards for every request

    @property
    def concerns_reads(self) -> bool:
        return self.value[1]


class Guards:
    """The active conditions. The `on_change` callbacks run after each change."""

    def __init__(self) -> None:
        self._held: set[Guard] = set()
        self.on_change: list[Callable[[], None]] = []

    def set(self, guard: Guard, holds: bool) -> None:
        if holds == (guard in self._held):
            return
        if holds:
            self._held.add(guard)
        else:
            self._held.discard(guard)
        for callback in self.on_change:
            callback()

    @property
    def held(self) -> AbstractSet[Guard]:
        """The active conditions; always the same set object."""
        return self._held

    def __contains__(self, guard: Guard) -> bool:
        return guard in self._held

    @property
    def writes_only(self) -> bool:
        """Whether there are active conditions and all of them affect only writes."""
        return bool(self._held) and not any(guard.concerns_reads for guard in self._held)

    @property
    def everything(self) -> bool:
        """Whether an active condition affects reads too."""
        return any(guard.concerns_reads for guard in self._held)
