"""Hears that the data are flushed, while somebody cares."""

from __future__ import annotations

from collections.abc import Callable

from node.keyspace.changes import Change, EventClass

Watcher = Callable[[list[Change]], None]


class Flushes:
    """Tells its `watchers` the changes of a command that flushes, and of no other.

    It is among `all_watchers`, those of server/propagation.py, for that command alone: while one is there,
    every write takes the way through Python.
    """

    def __init__(self, all_watchers: list[Watcher]) -> None:
        self._all_watchers = all_watchers
        self.watchers: list[Watcher] = []

    def expect(self) -> None:
        """The command that runs now flushes."""
        if self.watchers:
            self._all_watchers.append(self._pass_on)

    def _pass_on(self, log: list[Change]) -> None:
        self._all_watchers.remove(self._pass_on)
        for watcher in self.watchers.copy():
            watcher(log)


class FlushWatch:
    """Among `watchers` from `begin` to `end`; `flushed` is called after FLUSHALL and its like."""

    def __init__(self, watchers: list[Watcher], flushed: Callable[[], None]) -> None:
        self._watchers = watchers
        self._flushed = flushed

    def begin(self) -> None:
        if self._look not in self._watchers:
            self._watchers.append(self._look)

    def end(self) -> None:
        """Not to be called while the watchers are."""
        if self._look in self._watchers:
            self._watchers.remove(self._look)

    def _look(self, log: list[Change]) -> None:
        if any(change[0] is EventClass.DATABASE for change in log):
            self._flushed()
