"""Detects that data is flushed, while a migration needs to know."""

from collections.abc import Callable

from node.dataset.changes import Change, EventClass

Watcher = Callable[[list[Change]], None]


class FlushFilter:
    """Passes the changes of flush commands, and only those, to its `watchers`.

    It joins `all_watchers` (from node.dispatch.effects) only for that one command, because every change
    is signalled while that list has an entry.
    """

    def __init__(self, all_watchers: list[Watcher]) -> None:
        self._all_watchers = all_watchers
        self.watchers: list[Watcher] = []

    def expect(self) -> None:
        """Announces that the running command flushes."""
        if self.watchers:
            self._all_watchers.append(self._pass_on)

    def _pass_on(self, log: list[Change]) -> None:
        self._all_watchers.remove(self._pass_on)
        for watcher in self.watchers.copy():
            watcher(log)


class FlushWatch:
    """Is in `watchers` from `begin` to `end`; calls `flushed` after FLUSHALL and similar commands."""

    def __init__(self, watchers: list[Watcher], flushed: Callable[[], None]) -> None:
        self._watchers = watchers
        self._flushed = flushed

    def begin(self) -> None:
        if self._recheck not in self._watchers:
            self._watchers.append(self._recheck)

    def end(self) -> None:
        """Stops watching. Must not be called while the watchers are being called."""
        if self._recheck in self._watchers:
            self._watchers.remove(self._recheck)

    def _recheck(self, log: list[Change]) -> None:
        if any(change[0] is EventClass.DATABASE for change in log):
            self._flushed()
