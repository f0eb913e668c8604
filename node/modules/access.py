"""The `call` that a module's handler gets, and its databases.

They pass everything on to the node's own, except that values are the collections of `node.modules.values`,
which stay connected to their keys, and that changes are recorded (`node.modules.writes`).
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any, cast

from node.base.integers import INT64_MAX, INT64_MIN
from node.client.client import Client
from node.dataset.database import Database, Value
from node.engine.hashes.common import expire_fields
from node.engine.permissions import PermissionCache
from node.modules.collection import Collection, OwningKey
from node.modules.legacy import LegacyDatabase, Transport
from node.modules.strings import as_bytes
from node.modules.values import BY_TYPE_NAME, Hash, Opaque
from node.modules.writes import WRITES
from node.resp.encode import RESP2, RESP3, Encoder


class ModuleDatabase(LegacyDatabase):
    """A database during one command. Within the command, a key always gives the same collection.

    A value is `bytes`, an `int` or a collection. `slot` is the key's slot, and times are Unix milliseconds.
    In an unsharded database `slot` is ignored, so that a module works there unchanged.
    """

    __slots__ = ("_collections",)

    def __init__(self, db: Database) -> None:
        self._db = db
        self._collections: dict[bytes, Collection] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._db, name)

    def _own(self, slot: int) -> int:
        return self._db.only_slot if self._db.is_unsharded else slot

    # Reading

    def read(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The key's value; counts a hit or a miss."""
        return self._shown(key, self._db.read(key, self._own(slot), now_ms))

    def inspect(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """Like `read`, but a miss triggers no notification."""
        return self._shown(key, Database.read(self._db, key, self._own(slot), now_ms))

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

    def put_all(self, keys: Sequence[bytes], values: Sequence[Value]) -> None:
        for key, value in zip(keys, values, strict=True):
            self.put(key, self._db.key_slot(key), value)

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

    def set_field_deadline(self, key: bytes, value: Hash, field: bytes, deadline_ms: int) -> None:  # noqa: ARG002
        """The same as `value.set_deadline`."""
        value.set_deadline(field, deadline_ms)

    def expire_fields(
        self, key: bytes, slot: int, now_ms: int, limit: int = sys.maxsize, named: Iterable[bytes] = ()
    ) -> bool:
        """Removes up to `limit` expired fields of a hash; returns whether the key went with the last one.

        If any fields are `named`, all expired ones are removed.
        """
        expire_fields(self._db, key, now_ms, sys.maxsize if named else limit)
        return self._db.peek(key, self._own(slot), now_ms) is None


class ModuleCall:
    """The context of a module's running command; it has all attributes of `node.client.client.Client`."""

    is_confined = False  # see `node.modules.confinement`

    def __init__(self, call: Client) -> None:
        self.client = call
        self._databases: dict[Database, ModuleDatabase] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)

    @property
    def db(self) -> ModuleDatabase:
        return self._database(self.client.db)

    @db.setter
    def db(self, db: ModuleDatabase) -> None:
        self.client.db = self.client.databases[db.index]

    @property
    def session(self) -> Session:
        return Session(self)

    @cached_property
    def databases(self) -> list[ModuleDatabase]:
        return [self._database(db) for db in self.client.databases]

    def _database(self, db: Database) -> ModuleDatabase:
        if db not in self._databases:
            self._databases[db] = self._wrap(db)
        return self._databases[db]

    def _wrap(self, db: Database) -> ModuleDatabase:
        return ModuleDatabase(db)

    def rewrite(self, *commands: list[bytes]) -> None:
        """Propagates these commands (possibly none) instead of the running one, which has changed a key."""
        WRITES.record(self.client.changes)
        self.client.rewrite(*commands)

    def read(self, key: bytes) -> Value | None:
        """The value of any key of the request; counts a hit or a miss."""
        return self.db.read(key, self.db.key_slot(key), self.client.now_ms)

    def inspect(self, key: bytes) -> Value | None:
        """Like `read`, but a miss triggers no notification."""
        return self.db.inspect(key, self.db.key_slot(key), self.client.now_ms)

    def peek(self, key: bytes) -> Value | None:
        """Like `read`, without counting."""
        return self.db.peek(key, self.db.key_slot(key), self.client.now_ms)

    def remove(self, key: bytes) -> Value | None:
        """Removes any key of the request and returns its value."""
        return self.db.remove(key, self.db.key_slot(key))


class Session:
    """`call.session` of earlier releases: forwards to the client. Sessions of the same client are equal."""

    call: ModuleCall
    _client: Client

    def __init__(self, call: ModuleCall) -> None:
        vars(self).update(call=call, _client=call.client)

    def __getattr__(self, name: str) -> Any:
        if self.call.is_confined:
            return getattr(self.call, name)
        return getattr(self._client, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._client, name, value)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Session) and other._client is self._client

    def __hash__(self) -> int:
        return self._client.id

    @property
    def database(self) -> ModuleDatabase:
        return self.call.db

    @property
    def transport(self) -> Transport:
        return Transport(cast(Client, self.call) if self.call.is_confined else self._client)

    @property
    def speaks(self) -> Encoder:
        return RESP3 if self._client.protocol == 3 else RESP2

    @property
    def rights(self) -> PermissionCache | None:
        return self._client.permissions

    @property
    def restricted(self) -> bool:
        return self._client.permissions is not None

    @property
    def deny_blocking(self) -> bool:
        return self._client.in_unit

    def update_guard(self) -> None:
        """Does nothing: a changed attribute takes effect by itself."""
