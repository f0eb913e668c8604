"""The `call` that a module's handler gets, and its databases.

Values are the collections of `node.modules.values`, which stay connected to their keys. Changes are recorded
(`node.modules.writes`).
"""

from collections.abc import Iterator
from functools import cached_property

from node.base.integers import INT64_MAX, INT64_MIN
from node.base.size_limits import Limits
from node.client.client import Client
from node.dataset.changes import EventClass
from node.dataset.database import Database, Value
from node.modules.collection import Collection, OwningKey
from node.modules.strings import as_bytes
from node.modules.values import BY_TYPE_NAME, Opaque
from node.modules.writes import WRITES
from node.resp.encode import Encoder


class ModuleDatabase:
    """A database during one command. Within the command, a key always gives the same collection.

    A value is `bytes`, an `int` or a collection. `slot` is the key's slot, and times are Unix milliseconds.
    In an unsharded database `slot` is ignored, so that a module works there unchanged.
    """

    __slots__ = ("_collections", "_db", "index", "key_slot")

    def __init__(self, db: Database) -> None:
        self._db, self.index, self.key_slot = db, db.index, db.key_slot
        self._collections: dict[bytes, Collection] = {}

    def _own(self, slot: int) -> int:
        return self._db.only_slot if self._db.is_unsharded else slot

    # Reading

    @property
    def count(self) -> int:
        """The number of keys, including expired ones."""
        return int(self._db.count)

    def keys(self) -> Iterator[bytes]:
        """Every key, including expired ones. The database must not change during iteration."""
        return self._db.keys()

    def read(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The key's value; counts a hit or a miss."""
        return self._shown(key, self._db.read(key, self._own(slot), now_ms))

    def peek(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """Like `read`, without counting."""
        return self._shown(key, self._db.peek(key, self._own(slot), now_ms))

    def deadline(self, key: bytes) -> int | None:
        WRITES.demand_access(self._db, key)
        home = self._empty_home(key)
        return self._db.expiry(key) if home is None else home.deadline_ms

    def _shown(self, key: bytes, stored: Value | None) -> Value | None:
        WRITES.demand_access(self._db, key)
        if isinstance(stored, bytes | int):
            return stored
        if (known := self._known(key)) is not None:
            return known if stored is not None or known.value is None else None
        if stored is None:
            return None
        kind = BY_TYPE_NAME.get(stored.type_name, Opaque)
        made = kind.of(stored, OwningKey(self._db, key, self._db.key_slot(key)))
        self._collections[key] = made
        return made

    def _known(self, key: bytes) -> Collection | None:
        """The collection that this command already has for the key, if it is still stored there."""
        known = self._collections.get(key)
        if known is None:
            return None
        known.refresh()
        return known if known.home is not None else None

    def _empty_home(self, key: bytes) -> OwningKey | None:
        known = self._known(key)
        return known.home if known is not None and known.value is None else None

    # Writing

    def put(self, key: bytes, slot: int, value: Value) -> None:
        """Stores a value and clears the key's expiry time, as SET does."""
        self.adopt(key, slot, value, None)

    def update(self, key: bytes, slot: int, value: Value) -> None:
        """Stores a value and keeps the key's expiry time."""
        self.adopt(key, slot, value, self.deadline(key))

    def adopt(self, key: bytes, slot: int, value: Value, deadline_ms: int | None) -> None:
        """Stores a value with this expiry time. A collection that another key holds is copied."""
        if not isinstance(value, Collection | bytes | bytearray) and type(value) is not int:
            raise TypeError(f"{type(value).__name__} is not a value")
        slot = self._own(slot)
        if slot != self._db.key_slot(key):  # a key in another slot's table could never be found again
            raise ValueError(f"the key is in slot {self._db.key_slot(key)}, not {slot}")
        WRITES.demand_permission(self._db, key)
        if (known := self._known(key)) is not None and known is not value:
            self._let_go(key, known)
        if isinstance(value, Collection):
            value.refresh()
            if value.home is not None and (value.home.db, value.home.key) != (self._db, key):
                value = value.copy()
            stored, value.home = value.value, OwningKey(self._db, key, slot, deadline_ms)
            self._collections[key] = value
        else:
            stored = value if isinstance(value, int) and INT64_MIN <= value <= INT64_MAX else as_bytes(value)
        if stored is not None:
            WRITES.mark_changed(self._db, key)
            self._db.adopt(key, slot, stored, deadline_ms)
        elif self._db.remove(key, slot) is not None:
            WRITES.mark_changed(self._db, key)

    def remove(self, key: bytes, slot: int) -> Value | None:
        """Removes a key and returns its value; None if there was none."""
        WRITES.demand_permission(self._db, key)
        known = self._known(key)
        if known is not None:
            self._let_go(key, known)
        stored = self._db.remove(key, self._own(slot))
        if stored is not None:
            WRITES.mark_changed(self._db, key)
        if known is not None:
            return known
        if stored is None or isinstance(stored, bytes | int):
            return stored
        return BY_TYPE_NAME.get(stored.type_name, Opaque).of(stored)

    def _let_go(self, key: bytes, known: Collection) -> None:
        known.home = None
        del self._collections[key]

    def set_deadline(self, key: bytes, deadline_ms: int) -> None:
        """Sets a key's expiry time. Raises KeyError if the key is missing."""
        self._set_deadline(key, deadline_ms)

    def clear_deadline(self, key: bytes) -> bool:
        """Returns whether the key had an expiry time."""
        if self.deadline(key) is None:
            return False
        self._set_deadline(key, None)
        return True

    def _set_deadline(self, key: bytes, deadline_ms: int | None) -> None:
        WRITES.demand_permission(self._db, key)
        slot = self._db.key_slot(key)
        if (home := self._empty_home(key)) is not None:
            home.deadline_ms = deadline_ms
            return
        partition = self._db.slots[slot]
        if partition is None or key not in partition:
            raise KeyError(key)
        if deadline_ms is None:
            self._db.adopt(key, slot, partition[key], None)
        else:
            self._db.set_expiry(key, deadline_ms)
        WRITES.mark_changed(self._db, key)


class ModuleCall:
    """The context of a module's running command. `client` is internal, and may change with any version."""

    def __init__(self, call: Client) -> None:
        self.client = call
        self._databases: dict[Database, ModuleDatabase] = {}

    @property
    def now_ms(self) -> int:
        return self.client.now_ms

    @property
    def slot(self) -> int:
        """The slot of the request's first key."""
        return self.client.slot

    @property
    def limits(self) -> Limits:
        """The thresholds of compact encodings, for the methods that change a collection."""
        return self.client.limits

    @property
    def reply(self) -> Encoder:
        """The encoder for the client's protocol."""
        return self.client.reply

    @property
    def db(self) -> ModuleDatabase:
        return self._database(self.client.db)

    @db.setter
    def db(self, db: ModuleDatabase) -> None:
        self.client.db = self.client.databases[db.index]

    @cached_property
    def databases(self) -> list[ModuleDatabase]:
        return [self._database(db) for db in self.client.databases]

    def _database(self, db: Database) -> ModuleDatabase:
        if db not in self._databases:
            self._databases[db] = self._wrap(db)
        return self._databases[db]

    def _wrap(self, db: Database) -> ModuleDatabase:
        return ModuleDatabase(db)

    def changed(self, kind: EventClass, event: bytes, key: bytes) -> None:
        """Records that a key has changed; `event` is the name in keyspace notifications."""
        self.client.changed(kind, event, key)

    def rewrite(self, *commands: list[bytes]) -> None:
        """Propagates these commands (possibly none) instead of the running one, which has changed a key."""
        WRITES.record(self.client.changes)
        self.client.rewrite(*commands)

    def read(self, key: bytes) -> Value | None:
        """The value of any key of the request; counts a hit or a miss."""
        return self.db.read(key, self.db.key_slot(key), self.client.now_ms)

    def peek(self, key: bytes) -> Value | None:
        """Like `read`, without counting."""
        return self.db.peek(key, self.db.key_slot(key), self.client.now_ms)

    def remove(self, key: bytes) -> Value | None:
        """Removes any key of the request and returns its value."""
        return self.db.remove(key, self.db.key_slot(key))
