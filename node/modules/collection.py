"""The base of the collections that modules read and change.

A collection holds no data structure of its own. It has a value of the engine, and changes it with the
engine's commands, which run in a private database. So a module gets the one implementation of each type, and
none of those commands is counted, notified or propagated.

A collection that is stored in a database has a `OwningKey`. It reads the key's value before each operation
and stores it again after each change, because the engine keeps a small value inside the key's record. It
keeps no pointer into the database, so a module may keep it for any time. Once the key is gone or holds
another type, the collection is an independent copy of what it last saw.

The engine has no empty hashes, lists or sets. While a stored collection is empty its key is absent, and the
key comes back with its expiry time when an element is added.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from typing import Any, ClassVar, Self

import hiredis

from node.base.size_limits import DEFAULT, Limits
from node.client.client import Client
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy, Value
from node.engine.core.crc16 import key_slot
from node.modules.writes import WRITES
from node.registry.spec import DECLARED

_KEY = b"value"
_SLOT = key_slot(_KEY)


@dataclass(eq=False, repr=False, slots=True)
class OwningKey:
    """The key that holds a collection; `deadline_ms` is its expiry time."""

    db: Database
    key: bytes
    slot: int
    deadline_ms: int | None = None


class _CommandRunner:
    """Runs the engine's commands on a value that need not be in any database."""

    def __init__(self) -> None:
        self.policy, changes = Policy(), Changes()
        self.policy.expires = False  # expired fields are hidden, as on a replica
        self._call = Client(0, [Database(0, changes, self.policy)], changes, bytearray())
        self.specs: dict[bytes, Any] = {spec.name: spec for spec in DECLARED}

    def run(
        self, value: Value, name: bytes, arguments: Iterable[bytes | float], limits: Limits, now_ms: int
    ) -> tuple[Any, Value, bool]:
        """The reply, the value afterwards (None: empty), and whether it changed. Raises CommandError."""
        spec = self.specs[name]
        argv = [*name.split(b"|"), _KEY, *map(_argument, arguments)]
        if len(argv) < -spec.arity:
            raise TypeError(f"too few arguments for {name.decode()}")
        call, db = self._call, self._call.db
        call.now_ms = now_ms
        if db.limits is not limits:
            db.limits = limits
        if value is not None:
            db.adopt(_KEY, _SLOT, value, None)
        try:
            reader = hiredis.Reader()
            reader.feed(spec.handler(call, argv))
            changed = bool(call.changes.log)
        finally:
            value = db.remove(_KEY, _SLOT)
            call.changes.clear()
        return reader.gets(), value, changed


_workbench = cache(_CommandRunner)


def _argument(given: bytes | bytearray | float) -> bytes:
    if isinstance(given, bytes | bytearray):
        return bytes(given)
    if isinstance(given, int):
        return b"%d" % given
    if isinstance(given, float):
        return b"%r" % given
    raise TypeError(f"expected bytes or a number, not {type(given).__name__}")


class Collection:
    """A value that is not a string. A new one is empty and belongs to no key."""

    type_name: ClassVar[bytes]
    _EMPTY_ENCODING: ClassVar[bytes] = b"listpack"

    __slots__ = ("_value", "home")

    def __init__(self) -> None:
        self._value: Value = None
        self.home: OwningKey | None = None

    @classmethod
    def of(cls, value: Value, home: OwningKey | None = None) -> Self:
        """The collection for a value of the engine."""
        made = cls.__new__(cls)
        made._value, made.home = value, home
        return made

    @property
    def value(self) -> Value:
        """The engine's value as it is now; None if the collection is empty."""
        self.refresh()
        return self._value

    def refresh(self) -> None:
        """Reads the key again, and leaves it if it is gone or holds another type."""
        home = self.home
        if home is None:
            return
        partition = home.db.slots[home.slot]
        stored = None if partition is None else partition.get(home.key)
        if getattr(stored, "type_name", None) == self.type_name:
            self._value, home.deadline_ms = stored, home.db.expiry(home.key)
        elif self._value is not None:
            # A big value may live on under another key, after RENAME or MOVE.
            self._value, self.home = self._value.copy(), None
        elif stored is not None:
            self.home = None

    def __len__(self) -> int:
        value = self.value
        return 0 if value is None else len(value)

    def encoding(self) -> bytes:
        """Returns the name that OBJECT ENCODING shows."""
        value = self.value
        return self._EMPTY_ENCODING if value is None else bytes(value.encoding())

    def copy(self) -> Self:
        """An independent copy, which belongs to no key."""
        value = self.value
        return self.of(None if value is None else value.copy())

    def memory_bytes(self, samples: int = 5) -> int:
        """The memory outside the key's record, estimated from `samples` elements (0: all)."""
        value = self.value
        return 0 if value is None else int(value.memory_bytes(samples))

    def check(self) -> None:
        """Asserts the invariants."""
        if (value := self.value) is not None:
            value.check()

    def _ask(self, name: bytes, *arguments: bytes | float, now_ms: int = 0) -> Any:
        """The reply of a command that only reads; its key is left out of `arguments`."""
        return _workbench().run(self.value, name, arguments, DEFAULT, now_ms)[0]

    def _scan(self, name: bytes, cursor: int, count: int, now_ms: int = 0) -> Any:
        """Like `_ask`. Only the cursors of a primary's keys have checksums: see node.engine.scan."""
        _workbench().policy.is_replica = self.home is None or self.home.db.policy.is_replica
        return self._ask(name, cursor, b"COUNT", count, now_ms=now_ms)

    def _change(self, limits: Limits | None, name: bytes, *arguments: bytes | float) -> Any:
        """Like `_ask`, for a command that writes. Without `limits`, those of the database apply."""
        value, home = self.value, self.home
        if home is not None:
            WRITES.demand_permission(home.db, home.key)
            home.db.partition(home.slot).preserve(home.key)  # a big value changes in place
        limits = limits or (DEFAULT if home is None else home.db.limits)
        reply, self._value, changed = _workbench().run(value, name, arguments, limits, 0)
        if changed and home is not None:
            if self._value is None:
                home.db.remove(home.key, home.slot)
            else:
                home.db.adopt(home.key, home.slot, self._value, home.deadline_ms)
            WRITES.mark_changed(home.db, home.key)
        return reply
