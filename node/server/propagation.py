"""What follows a command that changed something, in one order: tell replicas and the AOF, then whoever
watches keys, then serve who waits for them.

Each step is a list of callables that services hang in (`node/app/node.py`); an empty list costs nothing, and
a command that changed nothing never comes here.

Several commands may be one *unit* (EXEC, a script): watchers see each change at once, but those who wait are
served when the unit ends, and what is to be told gathers until then. Several commands are told between MULTI
and EXEC, so that replicas and the AOF have all of them or none, be they those of a unit or what is told of
one command; one stands alone, and none leaves no trace.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from node.keyspace.changes import Change, Changes, Sink
from node.registry.registry import Command
from node.session.session import Session

Watcher = Callable[[list[Change]], None]

TO_FILES, TO_REPLICAS = 1, 2
_ALL = TO_FILES | TO_REPLICAS
_MULTI = [b"MULTI"]
_EXEC = [b"EXEC"]


class After:
    """Applies and clears the record of changes.

    All that is propagated goes to `sinks`, but what only replicas get (`propagate_to_replicas`) to none of
    `files`, which are those among the sinks that keep a file.
    """

    def __init__(self, changes: Changes, serve_waiting: Callable[[], None]) -> None:
        self.changes = changes
        self.sinks = changes.sinks
        self.files: list[Sink] = []
        self.watchers: list[Watcher] = []
        self.serve_waiting = serve_waiting  # clients that wait for keys
        self.waited: Mapping[tuple[int, bytes], object] = {}  # database and key of what they wait for
        self.claimed: Mapping[tuple[int, bytes], object] = {}  # of which they hear of changes without a name
        self.watched: Mapping[tuple[int, bytes], object] = {}  # the same of what clients watch
        self._depth = 0  # of units
        self._unit: list[tuple[int, list[bytes], int]] = []  # and who is told
        self.receivers = _ALL  # who is told what a unit changes from here on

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
        """The same for what a client that waited got; called by node.clients.blocking."""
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
        """Tells replicas and the AOF a command, in its place among what others changed."""
        if self._depth:
            if self.receivers:
                self._unit.append((db_index, words, self.receivers))
            return
        for sink in self.sinks:
            sink(db_index, words)

    def propagate_to_replicas(self, db_index: int, words: list[bytes]) -> None:
        """The same of a command that changes nothing, and so is in no file."""
        if self._depth:
            if self.receivers & TO_REPLICAS:
                self._unit.append((db_index, words, TO_REPLICAS))
            return
        for sink in self.sinks:
            if sink not in self.files:
                sink(db_index, words)

    @property
    def in_unit(self) -> bool:
        """Whether changes have been made that nobody has been told of yet."""
        return self._depth > 0

    def drop_unit(self) -> None:
        """Nobody will be told what the unit has changed so far: the node ends in the midst of it."""
        self._unit.clear()

    def propagate_only_to(self, who: int) -> None:
        """TO_FILES, TO_REPLICAS, both or none are told what a unit changes from here on."""
        self.receivers = who

    def begin_unit(self) -> None:
        """From here to `end_unit` all changes are one; units inside of it are part of it."""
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
                sink(db_index, words)

    def notice_in_unit(self, log: list[Change], notified: Watcher | None) -> None:
        """Shows watchers changes that the data plane propagates itself, but for one that it has notified."""
        for watcher in self.watchers.copy():
            if watcher is not notified:
                watcher(log)

    def _watch(self) -> None:
        for watcher in self.watchers.copy():  # one that has nothing left to watch leaves them
            watcher(self.changes.log)
        self.changes.clear()
