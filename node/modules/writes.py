"""Makes sure that every change by a module's command is propagated.

A handler should record its changes with `call.changed`, which names the keyspace event. Keys that it changed
without doing so are recorded for it, without an event. A command that does not declare WRITE is never
propagated, so it may not change a key.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from node.dataset.changes import Changes, EventClass
from node.dataset.database import Database
from node.registry.spec import CommandSpec, Flag

_SIDE_EFFECTS = (b"expired", b"hexpired", b"new")


class MisuseError(Exception):
    """A module used the API incorrectly; the message says how."""


class WriteTracker:
    """The running command of a module, and the keys that it has changed."""

    def __init__(self) -> None:
        self._spec: CommandSpec | None = None
        self._keys: dict[tuple[bytes, int], None] = {}

    @contextmanager
    def during(self, spec: CommandSpec, changes: Changes) -> Iterator[None]:
        """Surrounds a handler, which may have been called by another."""
        outer = self._spec, self._keys
        self._spec, self._keys = spec, {}
        try:
            yield
        finally:
            self.record(changes)
            self._spec, self._keys = outer

    def demand_permission(self) -> None:
        """Raises MisuseError if the running command may not change keys."""
        if self._spec is not None and not self._spec.flags & Flag.WRITE:
            raise MisuseError(f"{self._spec.name.decode()} changes a key, but does not declare WRITE")

    def mark_changed(self, db: Database, key: bytes) -> None:
        if self._spec is not None:
            self._keys[key, db.index] = None

    def record(self, changes: Changes) -> None:
        """Adds the changes that the handler has not recorded itself."""
        if not self._keys:
            return
        own = changes.log if len(changes.log) > changes.expired_logged else ()
        recorded = {(key, index) for _, event, key, index in own if event not in _SIDE_EFFECTS}
        changes.log += [
            (EventClass.UNANNOUNCED, b"module", *key) for key in self._keys if key not in recorded
        ]
        self._keys.clear()


WRITES = WriteTracker()
"""One for the process: a collection may outlive the command that read it, and be changed by a later one."""
