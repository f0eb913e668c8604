# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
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

Source: https://redis.io/docs/manual/keyspace-notifications/, and subkeyspace-notifications beside it
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memset, strlen

from node.engine.core.buffer cimport append, clear, close, reserve
from node.engine.core.numbers cimport write_integer

from node.config import special
from node.config.table import NOTIFY_KEYSPACE_EVENTS


cdef class Notifications:
    """Follows notify-keyspace-events."""

    def __init__(self, config, Changes changes not None, Channels channels not None):
        self._changes, self.channels = changes, channels
        config.on_change(NOTIFY_KEYSPACE_EVENTS, self._follow)
        self._follow(config[NOTIFY_KEYSPACE_EVENTS])

    def __dealloc__(self):
        close(&self._name)

    def _follow(self, flags):
        self._to_keyspace, self._to_keyevent = flags & special.NOTIFY_KEYSPACE, flags & special.NOTIFY_KEYEVENT
        self._field_channels = flags & (
            special.NOTIFY_SUBKEYSPACE | special.NOTIFY_SUBKEYEVENT | special.NOTIFY_SUBKEYSPACEITEM | special.NOTIFY_SUBKEYSPACEEVENT
        )
        if not (self._to_keyspace or self._to_keyevent):  # only hashes have fields
            flags &= special.NOTIFY_HASH if self._field_channels else 0
        self.is_on = False
        memset(self.wanted, 0, sizeof(self.wanted))
        for letter, bit in (special.EVENT_LETTERS | special.REPLACED_LETTERS).items():
            if flags & bit and letter != b"d":  # modules have no events of their own here
                self.is_on = self.wanted[letter[0]] = True
        self._changes.records_new = flags & special.NOTIFY_NEW
        self._changes.records_replaced = flags & (special.NOTIFY_OVERWRITTEN | special.NOTIFY_TYPE_CHANGED)
        self._changes.records_parts = self._field_channels and flags & special.NOTIFY_HASH
        self._changes.on_missed = self._missed if flags & special.NOTIFY_KEY_MISS else None

    def _missed(self, bytes key not None, int db):
        if self.channels.has_listeners():
            self.publish(b"keymiss", key, len(key), db)

    cdef int publish(self, const char* event, const char* key, size_t size, int db) except -1:
        if self._to_keyspace:
            self.channels.deliver(self._channel(b"__keyspace@", db, key, size), event, strlen(event), False)
        if self._to_keyevent:
            self.channels.deliver(self._channel(b"__keyevent@", db, event, strlen(event)), key, size, False)
        return 0

    cdef bytes _channel(self, const char* kind, int db, const char* name, size_t size):
        clear(&self._name)
        append(&self._name, kind, strlen(kind))
        self._name.size += write_integer(reserve(&self._name, 20), db)
        append(&self._name, b"__:", 3)
        append(&self._name, name, size)
        return PyBytes_FromStringAndSize(self._name.start, self._name.size)

    cdef int publish_fields(self, bytes event, bytes key, int db, list fields) except -1:
        cdef bytes name, message, listed = b",".join([b"%d:%b" % (len(field), field) for field in fields])
        cdef list messages = []
        if self._field_channels & special.NOTIFY_SUBKEYSPACE:
            messages.append((b"__subkeyspace@", key, event + b"|" + listed))
        if self._field_channels & special.NOTIFY_SUBKEYEVENT:
            messages.append((b"__subkeyevent@", event, b"%d:%b|%b" % (len(key), key, listed)))
        if self._field_channels & special.NOTIFY_SUBKEYSPACEITEM and b"\n" not in key:  # else the key's end would be ambiguous
            messages += [(b"__subkeyspaceitem@", key + b"\n" + field, event) for field in fields]
        if self._field_channels & special.NOTIFY_SUBKEYSPACEEVENT:
            messages.append((b"__subkeyspaceevent@", event + b"|" + key, listed))
        for kind, name, message in messages:
            self.channels.deliver(self._channel(kind, db, name, len(name)), message, len(message), False)
        return 0
