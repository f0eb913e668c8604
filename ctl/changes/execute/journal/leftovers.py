"""What ctl knows about *leftovers*: the copies that an unanswered MIGRATE may have left on its target.

The keys of an unanswered MIGRATE are *in doubt* until another one moves them. The copy of such a key is taken
for a leftover if its slot is *clean*: it had no key on both sides before the MIGRATE, and the source has kept
its replication ID, since a restart or a failover may bring keys back. No other copy is, because a script or
transaction that follows the ASK for one key can write any key of the slot.

If a key in doubt leaves the source otherwise, a copy on the target may be a deleted value, a client's new
one, or one that did move. Nothing tells these apart, so the copy stays and is reported.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple


class SlotKey(NamedTuple):
    db: int
    slot: int
    name: bytes


class Leftovers:
    """Keys in doubt, and `clean` slots with their source's replication ID. `on_record` gets each change."""

    def __init__(self) -> None:
        self.clean: dict[int, str] = {}
        self.in_doubt: set[SlotKey] = set()
        self.on_record: list[Callable[[dict[str, Any]], None]] = []

    def set_clean(self, slots: Iterable[int], replication_id: str) -> None:
        """Marks `slots` as free of leftovers; an empty ID removes the mark."""
        if changed := [slot for slot in slots if self.clean.get(slot, "") != replication_id]:
            self._record({"kind": "clean", "id": replication_id, "slots": changed})

    def doubt(self, keys: Iterable[SlotKey]) -> None:
        self._record_keys("doubt", set(keys) - self.in_doubt)

    def settle(self, keys: Iterable[SlotKey]) -> None:
        self._record_keys("settled", self.in_doubt.intersection(keys))

    def replay(self, record: Mapping[str, Any]) -> None:
        """Applies a journal record, ignoring other kinds. Raises KeyError, TypeError, ValueError."""
        if record["kind"] == "clean":
            self.clean |= dict.fromkeys(record["slots"], record["id"])
        elif record["kind"] in ("doubt", "settled"):
            keys = {SlotKey(db, slot, bytes.fromhex(name)) for db, slot, name in record["keys"]}
            self.in_doubt = self.in_doubt | keys if record["kind"] == "doubt" else self.in_doubt - keys

    def _record_keys(self, kind: str, keys: set[SlotKey]) -> None:
        if keys:
            self._record({"kind": kind, "keys": [(db, slot, name.hex()) for db, slot, name in keys]})

    def _record(self, record: dict[str, Any]) -> None:
        for callback in self.on_record:
            callback(record)
        self.replay(record)
