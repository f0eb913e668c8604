"""The steps after a command that changed something, always in this order: propagate to replicas and the AOF,
notify the watchers of keys, then serve the clients blocked on them.

Each step is a list of callables that services register (`node/app/node.py`). An empty list costs nothing, and
a command that changed nothing never gets here.

Several commands may form one *unit* (EXEC, a script). Watchers see each change at once, but propagation is
buffered and blocked clients are served only when the unit ends. When a unit or a single command propagates
several commands, they are wrapped in MULTI and EXEC, so that replicas and the AOF get all or none. A single
command is not wrapped, and an empty unit propagates nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from node.keyspace.changes import Change, Changes, Sink
from node.registry.registry import Command
from node.client.session import Session

if TYPE_CHECKING:
    from node.server.containment import Containment

Watcher = Callable[[list[Change]], None]

TO_FILES, TO_REPLICAS = 1, 2
_ALL = TO_FILES | TO_REPLICAS
_MULTI = [b"MULTI"]
_EXEC = [b"EXEC"]


class After:
    """Applies and clears the record of changes.

    Propagated commands go to `sinks`. `files` are the sinks that write a file; `propagate_to_replicas` skips
    them.
    """

    containment: Containment  # set before the first command; the data plane finds it here too

    def __init__(self, changes: Changes, serve_waiting: Callable[[], None]) -> None:
        self.changes = changes
        self.sinks = changes.sinks
        self.files: list[Sink] = []
        self.watchers: list[Watcher] = []
        self.serve_waiting = serve_waiting  # serves clients blocked on keys
        self.waited: Mapping[tuple[int, bytes], object] = {}  # (database, key) that clients are blocked on
        self.claimed: Mapping[tuple[int, bytes], object] = {}  # those whose waiters also need unnamed changes
        self.watched: Mapping[tuple[int, bytes], object] = {}  # (database, key) under WATCH
        self._depth = 0  # nesting depth of units
        self._unit: list[tuple[int, list[bytes], int]] = []  # (database, command, receivers)
        self.receivers = _ALL  # where the unit's further changes are propagated

    def apply(self, session: Session, command: Command, argv: list[bytes]) -> None:
        """Called when `changes` holds something after `command` ran."""
        changes = self.changes
        if changes.rewritten is None and not changes.expired_logged and not self.watchers:
            if command.is_propagated and self.sinks:
                self.propagate(session.call.db.index, argv)
            changes.total += len(changes.log)
            changes.log.clear()
            return
        self._apply(session, argv, command.is_propagated)
        if self.watchers and not self._depth:
            self.serve_waiting()

    def apply_waited(self, session: Session, argv: list[bytes]) -> None:
        """Like `apply`, for a blocked client that was served; called by node.dispatch.blocking."""
        self._apply(session, argv, True)

    def _apply(self, session: Session, argv: list[bytes], as_it_came: bool) -> None:
        changes = self.changes
        if self.sinks:
            rewritten = changes.rewritten
            several = bool(changes.expired) or (rewritten is not None and len(rewritten) > 1)
            if several:
                self._depth += 1
            for db_index, words in changes.expired:
                self.propagate(db_index, words)
            if rewritten is not None:
                for db_index, words in rewritten:
                    self.propagate(db_index, words)
            elif as_it_came and len(changes.log) > changes.expired_logged:
                self.propagate(session.call.db.index, argv)
            if several:
                self._end_propagating()
        self._watch()

    def apply_expired(self) -> None:
        """Called when keys expired outside a command."""
        if self.sinks:
            for db_index, words in self.changes.expired:
                self.propagate(db_index, words)
        self._watch()
        if self.watchers and not self._depth:
            self.serve_waiting()

    # Propagating

    def propagate(self, db_index: int, words: list[bytes]) -> None:
        """Propagates a command to replicas and the AOF, in order with other changes."""
        if self._depth:
            if self.receivers:
                self._unit.append((db_index, words, self.receivers))
            return
        for sink in self.sinks:
            self._feed(sink, db_index, words)

    def _feed(self, sink: Sink, db_index: int, words: list[bytes]) -> None:
        try:
            sink(db_index, words)
        except Exception as failed:  # noqa: BLE001  the change must not be skipped, whatever the cause
            self.containment.propagation_failed(failed)

    def propagate_to_replicas(self, db_index: int, words: list[bytes]) -> None:
        """Propagates a command that changes nothing, and so is written to no file."""
        if self._depth:
            if self.receivers & TO_REPLICAS:
                self._unit.append((db_index, words, TO_REPLICAS))
            return
        for sink in self.sinks:
            if sink not in self.files:
                self._feed(sink, db_index, words)

    @property
    def in_unit(self) -> bool:
        """Whether a unit is open, so that changes are not propagated yet."""
        return self._depth > 0

    def drop_unit(self) -> None:
        """Discards the unit's buffered commands, because the node is exiting in the middle of it."""
        self._unit.clear()

    def propagate_only_to(self, who: int) -> None:
        """Selects where the unit's further changes go: TO_FILES, TO_REPLICAS, both or neither."""
        self.receivers = who

    def begin_unit(self) -> None:
        """Groups all changes until `end_unit`. Nested units are part of the outer one."""
        self._depth += 1

    def end_unit(self) -> None:
        self._end_propagating()
        if self.watchers and not self._depth:
            self.serve_waiting()

    def _end_propagating(self) -> None:
        self._depth -= 1
        if self._depth or not self._unit:
            return
        unit, self._unit = self._unit, []
        for sink in self.sinks:
            mine = TO_FILES if sink in self.files else TO_REPLICAS
            commands = [(index, words) for index, words, who in unit if who & mine]
            if len(commands) > 1:
                commands = [(commands[0][0], _MULTI), *commands, (commands[-1][0], _EXEC)]
            for db_index, words in commands:
                self._feed(sink, db_index, words)

    def notice_in_unit(self, log: list[Change], notified: Watcher | None) -> None:
        """Notifies watchers, except `notified`, of changes that the data plane propagates itself."""
        for watcher in self.watchers.copy():
            if watcher is not notified:
                self.notify(watcher, log)

    def _watch(self) -> None:
        for watcher in self.watchers.copy():  # a watcher with nothing left to watch removes itself
            self.notify(watcher, self.changes.log)
        self.changes.clear()

    def notify(self, watcher: Watcher, log: list[Change]) -> None:
        """Calls one watcher. A bug in it affects neither propagation nor the other watchers."""
        try:
            watcher(log)
        except Exception as failed:  # noqa: BLE001
            self.containment.observer_failed(failed)
