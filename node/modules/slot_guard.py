"""Keeps a module's write command from changes that a cluster would lose.

Routing and slot migration see only the keys that a request declares, and a migration's target runs the
request again without the other slots. So this checks all other keys, on every port.
"""

from collections.abc import Callable
from functools import cached_property

from node.client.client import Client
from node.dataset.database import Database
from node.dispatch.checks import SlotMark
from node.registry.command import Command
from node.slot_migration.feed import slots_of

SLOT_MOVES = b"TRYAGAIN A module's command uses an undeclared key while a slot is being moved"
NOT_SERVED = (
    b"ERR A module's command changes an undeclared key in a slot that this node does not serve. "
    b"Give the keys the same hash tag."
)


class SlotGuard:
    """For one request; `is_exporting` says whether a slot is in an atomic migration from here."""

    def __init__(
        self, call: Client, command: Command, argv: list[bytes], is_exporting: Callable[[int], bool]
    ) -> None:
        self._db, self._served = call.db, call.served
        self._command, self._argv, self._is_exporting = command, argv, is_exporting
        self._is_on = command.is_write and not call.from_primary
        self._is_nested = call.in_unit

    @cached_property
    def keys(self) -> list[bytes]:
        """The declared ones."""
        try:
            found = self._command.keys_of(self._argv) if self._command.has_keys else ()
        except ValueError:
            return []
        return [self._argv[at] for at, _ in found]

    @property
    def waits_for_any_pause(self) -> bool:
        """A write without keys does, unless a script or a transaction is routed in its place."""
        return not (self.keys or self._is_nested)

    @cached_property
    def _own_slots(self) -> list[int]:
        return slots_of(self._db, self._command, self._argv)[:1]

    def spans_export(self, slot: int) -> bool:
        """Whether a write joins its own slot with another while one of them leaves."""
        if not self._is_on or slot in self._own_slots:
            return False
        return any(map(self._is_exporting, (slot, *self._own_slots)))

    def refusal(self, db: Database, key: bytes) -> bytes | None:
        """Why the request may not change this key."""
        slot = db.key_slot(key)
        if self._served[slot] == SlotMark.SERVED:
            return SLOT_MOVES if self.spans_export(slot) else None
        if not self._is_on or (slot in self._own_slots and key in self.keys):
            return None
        is_open = slot in self._own_slots or self._served[slot] == SlotMark.MIGRATING
        return SLOT_MOVES if is_open else NOT_SERVED
