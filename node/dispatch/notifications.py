"""Keyspace notifications: key changes published as messages, only to this node's subscribers.

`notify-keyspace-events` selects classes of events and their channels: `__keyspace@0__:key` (K) with the event
name as the message, `__keyevent@0__:event` (E) with the key name. The changes that commands, expiry and
eviction record are published in order when the command ends. Only the keyspace can detect some classes, and
it records them only while they are enabled: key misses (m, published at once), new keys (n), overwritten
values (o) and changes of a key's type (c).

Four more channels name the hash fields that an event affects, each field prefixed with its length:

    S  __subkeyspace@0__:key          hset|1:a,3:b c
    T  __subkeyevent@0__:hset         3:key|1:a,3:b c
    I  __subkeyspaceitem@0__:key⏎a    hset              (one message a field; ⏎ is a line feed)
    V  __subkeyspaceevent@0__:hset|key    1:a,3:b c

While notifications are off, we are not registered as a watcher of changes and nothing is recorded for us.

Source: https://redis.io/docs/manual/keyspace-notifications/, and subkeyspace-notifications beside it
"""

from __future__ import annotations

from collections.abc import Callable

from node.dispatch.pubsub import PubSub
from node.config import table as directives
from node.config.config import Config
from node.config.special import (
    EVENT_LETTERS,
    NOTIFY_HASH,
    NOTIFY_KEY_MISS,
    NOTIFY_KEYEVENT,
    NOTIFY_KEYSPACE,
    NOTIFY_NEW,
    NOTIFY_OVERWRITTEN,
    NOTIFY_SUBKEYEVENT,
    NOTIFY_SUBKEYSPACE,
    NOTIFY_SUBKEYSPACEEVENT,
    NOTIFY_SUBKEYSPACEITEM,
    NOTIFY_TYPE_CHANGED,
    REPLACED_LETTERS,
)
from node.keyspace.changes import Change, Changes, EventClass
from node.keyspace.database import Database
from node.keyspace.noting import note

_LETTERS = {letter: bit for letter, bit in EVENT_LETTERS.items() if letter != b"d"} | REPLACED_LETTERS
"""The letters of the event classes. Modules (d) have no events of their own here."""
_OF_KEYS = NOTIFY_KEYSPACE | NOTIFY_KEYEVENT
_OF_FIELDS = NOTIFY_SUBKEYSPACE | NOTIFY_SUBKEYEVENT | NOTIFY_SUBKEYSPACEITEM | NOTIFY_SUBKEYSPACEEVENT
_REPLACED = NOTIFY_OVERWRITTEN | NOTIFY_TYPE_CHANGED

Watcher = Callable[[list[Change]], None]


class Notifications:
    """Follows notify-keyspace-events. `watchers` is the list from server/propagation.py."""

    def __init__(
        self,
        config: Config,
        databases: list[Database],
        changes: Changes,
        watchers: list[Watcher],
        pubsub: PubSub,
    ) -> None:
        self._databases = databases
        self._changes = changes
        self._watchers = watchers
        self._pubsub = pubsub
        self._wanted: frozenset[EventClass] = frozenset()
        self._channels = 0  # their NOTIFY_ bits
        config.on_change(directives.NOTIFY_KEYSPACE_EVENTS, self._follow)
        self._follow(config[directives.NOTIFY_KEYSPACE_EVENTS])

    def _follow(self, flags: int) -> None:
        self._channels = flags & (_OF_KEYS | _OF_FIELDS)
        if not flags & _OF_KEYS:  # only hashes have fields
            flags &= NOTIFY_HASH if self._channels else 0
        self._wanted = frozenset(EventClass(letter[0]) for letter, bit in _LETTERS.items() if flags & bit)
        if self._wanted and self._noticed not in self._watchers:
            self._watchers.append(self._noticed)
        elif not self._wanted and self._noticed in self._watchers:
            self._watchers.remove(self._noticed)
        notes_fields = bool(self._channels & _OF_FIELDS) and EventClass.HASH in self._wanted
        self._changes.notes_new = bool(flags & NOTIFY_NEW)
        self._changes.notes_replaced = bool(flags & _REPLACED)
        self._changes.notes_parts = notes_fields
        self._changes.on_missed = self._missed if flags & NOTIFY_KEY_MISS else None
        for database in self._databases:
            note(database, bool(flags & (NOTIFY_NEW | NOTIFY_KEY_MISS | _REPLACED)) or notes_fields)

    def _noticed(self, changes: list[Change]) -> None:
        if not self._pubsub.has_listeners:
            return
        wanted, parts = self._wanted, self._changes.parts
        for place, (kind, event, key, index) in enumerate(changes):
            if event and kind in wanted:
                self._publish(event, key, index)
                if place in parts:
                    self._publish_fields(event, key, index, parts[place])

    def _missed(self, key: bytes, index: int) -> None:
        if self._pubsub.has_listeners:
            self._publish(b"keymiss", key, index)

    def _publish(self, event: bytes, key: bytes, index: int) -> None:
        if self._channels & NOTIFY_KEYSPACE:
            self._pubsub.receive(b"__keyspace@%d__:%b" % (index, key), event)
        if self._channels & NOTIFY_KEYEVENT:
            self._pubsub.receive(b"__keyevent@%d__:%b" % (index, event), key)

    def _publish_fields(self, event: bytes, key: bytes, index: int, fields: list[bytes]) -> None:
        channels, receive = self._channels, self._pubsub.receive
        listed = b",".join(_measured(field) for field in fields)
        if channels & NOTIFY_SUBKEYSPACE:
            receive(b"__subkeyspace@%d__:%b" % (index, key), event + b"|" + listed)
        if channels & NOTIFY_SUBKEYEVENT:
            receive(b"__subkeyevent@%d__:%b" % (index, event), _measured(key) + b"|" + listed)
        if channels & NOTIFY_SUBKEYSPACEITEM and b"\n" not in key:  # else the key's end would be ambiguous
            for field in fields:
                receive(b"__subkeyspaceitem@%d__:%b\n%b" % (index, key, field), event)
        if channels & NOTIFY_SUBKEYSPACEEVENT:
            receive(b"__subkeyspaceevent@%d__:%b|%b" % (index, event, key), listed)


def _measured(name: bytes) -> bytes:
    return b"%d:%b" % (len(name), name)
