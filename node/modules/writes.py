"""Makes sure that every change by a module's command is propagated.

A handler should record its changes with `call.changed`, which names the keyspace event. Keys that it changed
without doing so are recorded for it, without an event. A command that does not declare WRITE is never
propagated, so it may not change a key.

A handler that raises is propagated as the values of the keys that it has changed: elsewhere it might go on.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from node.base.errors import CommandError
from node.dataset.changes import Changes, EventClass
from node.dataset.database import Database
from node.formats.rdb.value import dump_payload
from node.modules.slot_guard import SLOT_MOVES, SlotGuard
from node.registry.spec import CommandSpec, Flag

_SIDE_EFFECTS = (b"expired", b"hexpired", b"new")
_PARTLY_DONE = (
    b"ERR A module's command stopped after some of its changes: it uses an undeclared key while a slot is "
    b"being moved"
)


class MisuseError(Exception):
    """A module used the API incorrectly; the message says how."""


@dataclass(slots=True)
class _Running:
    spec: CommandSpec
    guard: SlotGuard
    has_written: bool  # also by the commands that it calls, or that have called it
    changed: dict[tuple[bytes, Database], None] = field(default_factory=dict)
    unrecorded: dict[tuple[bytes, int], None] = field(default_factory=dict)


class WriteTracker:
    """The running command of a module, and the keys that it has changed."""

    def __init__(self) -> None:
        self._running: _Running | None = None

    @contextmanager
    def during(self, spec: CommandSpec, guard: SlotGuard, changes: Changes) -> Iterator[None]:
        """Surrounds a handler, which may have been called by another."""
        outer = self._running
        running = self._running = _Running(spec, guard, outer is not None and outer.has_written)
        try:
            yield
        except Exception:
            if running.changed:
                changes.rewritten = [(db.index, _copy_command(db, key)) for key, db in running.changed]
            raise
        finally:
            self.record(changes)
            self._running = outer

    def demand_permission(self, db: Database, key: bytes) -> None:
        """Raises MisuseError if the running command may change no key, and CommandError if not this one."""
        if (running := self._running) is None:
            return
        if not running.spec.flags & Flag.WRITE:
            raise MisuseError(f"{running.spec.name.decode()} changes a key, but does not declare WRITE")
        if refusal := running.guard.refusal(db, key):
            raise CommandError(self.worded(refusal))

    def demand_access(self, db: Database, key: bytes) -> None:
        """Raises CommandError if a migration's target would run the command without this key."""
        if self._running is not None and self._running.guard.spans_export(db.key_slot(key)):
            raise CommandError(self.worded(SLOT_MOVES))

    def may_miss_pause(self, db: Database, keys: list[bytes]) -> bool:
        """Whether a migration would not have held the running command for a write to these keys."""
        if self._running is None or (guard := self._running.guard).waits_for_any_pause:
            return False
        return any(guard.spans_export(db.key_slot(key)) for key in keys)

    def worded(self, refusal: bytes) -> bytes:
        """Clients repeat a request after TRYAGAIN, so that is only for one that has changed nothing."""
        has_written = self._running is not None and self._running.has_written
        return _PARTLY_DONE if has_written and refusal == SLOT_MOVES else refusal

    def mark_written(self) -> None:
        if self._running is not None:
            self._running.has_written = True

    def mark_changed(self, db: Database, key: bytes) -> None:
        if (running := self._running) is not None:
            running.changed[key, db] = running.unrecorded[key, db.index] = None
            running.has_written = True

    def record(self, changes: Changes) -> None:
        """Adds the changes that the handler has not recorded itself."""
        if self._running is None or not (keys := self._running.unrecorded):
            return
        own = changes.log if len(changes.log) > changes.expired_logged else ()
        recorded = {(key, index) for _, event, key, index in own if event not in _SIDE_EFFECTS}
        changes.log += [(EventClass.UNANNOUNCED, b"module", *key) for key in keys if key not in recorded]
        keys.clear()


def _copy_command(db: Database, key: bytes) -> list[bytes]:
    """The command that makes the key elsewhere what it is here."""
    value = db.peek(key, db.key_slot(key), 0)
    if value is None:
        return [b"DEL", key]
    return [b"RESTORE", key, b"%d" % (db.expiry(key) or 0), dump_payload(value), b"REPLACE", b"ABSTTL"]


WRITES = WriteTracker()
"""One for the process: a collection may outlive the command that read it, and be changed by a later one."""
