"""Names that modules of earlier releases use, for things that the node has since renamed or merged."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from gossip.slots import SLOT_COUNT
from node.client.client import Client
from node.dataset.database import Database
from node.engine.keyspace.field_expiry import FieldExpiries
from node.engine.keyspace.key_expiry import KeyExpiries
from node.modules.collection import random_keys
from node.modules.writes import WRITES

_PROBES = 100


class Transport:
    """`call.session.transport`: the client's connection."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def close(self, after_output: bool) -> None:
        if after_output:
            self._client.close_after_reply()
        else:
            self._client.close()

    def descriptor(self) -> int:
        return self._client.fd

    def send_paced(self, chunks: list[bytes]) -> None:
        for chunk in chunks:
            self._client.send(chunk)


class Deadlines:
    """`call.db.deadlines`: the expiry times of keys."""

    def __init__(self, db: Database) -> None:
        self._db = db
        self._expiries: KeyExpiries = db.expiries

    def __getattr__(self, name: str) -> Any:
        return getattr(self._expiries, name)

    def __len__(self) -> int:
        return len(self._expiries)

    def __iter__(self) -> Iterator[bytes]:
        return iter(list(self._expiries))

    def __contains__(self, key: bytes) -> bool:
        return key in self._expiries

    def __getitem__(self, key: bytes) -> int:
        if (deadline_ms := self._expiries.get(key)) is None:
            raise KeyError(key)
        return deadline_ms

    @property
    def at(self) -> dict[bytes, int]:
        """A copy."""
        return {key: self[key] for key in self}

    def set(self, key: bytes, deadline_ms: int) -> None:
        """Sets a key's expiry time. Raises KeyError if the key is missing."""
        WRITES.demand_permission(self._db, key)
        if key not in (self._db.slots[self._db.key_slot(key)] or ()):
            raise KeyError(key)
        self._expiries.set(key, deadline_ms)
        WRITES.mark_changed(self._db, key)

    def first_due(self, now_ms: int) -> bytes | None:
        """The key with the earliest expiry time, if that has passed. It then reads all expiry times."""
        next_ms = self._expiries.next_ms()
        return None if next_ms is None or next_ms > now_ms + 1 else min(self, key=self.__getitem__)


class LegacyDatabase:
    """The base of `call.db`. The engine makes random choices itself, so `rng` has no effect."""

    __slots__ = ("_db",)
    _db: Database

    is_even = True  # no slot has more than `longest` keys

    @property
    def deadlines(self) -> Deadlines:
        return Deadlines(self._db)

    @property
    def field_deadlines(self) -> FieldExpiries:
        expiries: FieldExpiries = self._db.field_expiries
        return expiries

    def fields_ms(self, now_ms: int) -> int:
        """The time by which fields count as expired: none does in a command from the primary."""
        return 0 if self._db.policy.from_primary else now_ms

    def note_of(self, key: bytes, slot: int) -> int:  # noqa: ARG002
        """The key's LRU or LFU data."""
        return self._db.lru_of(key, self._db.key_slot(key))

    def set_note(self, key: bytes, slot: int, note: int) -> None:  # noqa: ARG002
        self._db.set_lru(key, self._db.key_slot(key), note)

    def outgrown(self, slot: int) -> None:
        self._db.longest = max(self._db.longest, self._db.slot_count(slot))

    @property
    def is_sparse(self) -> bool:
        """Whether finding a random key would probe many empty slots."""
        return self._db.count * _PROBES < SLOT_COUNT * max(self._db.longest, 1)

    def random_key(self, rng: Random) -> bytes | None:
        return next(iter(self.random_keys(rng, 1)), None)

    def random_keys(self, rng: Random, count: int) -> list[bytes]:  # noqa: ARG002
        return random_keys(self._db, count)
