# cython: language_level=3, boundscheck=False, wraparound=False
"""Notifies tracking clients of changed keys: the clients that cached a key, and those in BCAST mode.

`node.dispatch.tracking` explains the design. The plane calls `concerns` for each change, so that tracking by
one client does not force other clients' writes onto a slower path.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.list cimport PyList_GET_SIZE
from cpython.object cimport PyObject

from node.dispatch.tracked_keys cimport TrackedKeys
from node.engine.request cimport Change

from node.engine.events import EventClass
from node.resp.encode import RESP2, RESP3, bulk, bulks, integer

CHANNEL = b"__redis__:invalidate"

cdef bytes _PUSH = b">2\r\n" + bulk(b"invalidate")
cdef bytes _MESSAGE = b"*3\r\n" + bulk(b"message") + bulk(CHANNEL)
cdef bytes _OF_ALL = _PUSH + RESP3.null
cdef object _resp3 = RESP3

# Events that affect only a stream's groups: reading the stream itself gives the same result as before.
cdef frozenset _SILENT = frozenset(
    (b"", b"xgroup-createconsumer", b"xgroup-delconsumer", b"xgroup-setid", b"xgroup-destroy", b"xsetid")
)
# Kinds of change that are not attributed to the client whose command is running.
cdef frozenset _NOBODYS = frozenset((EventClass.EXPIRED, EventClass.EVICTED))
cdef object _OF_DATABASE = EventClass.DATABASE


cdef class _Audience:
    """The BCAST clients of one prefix, and its keys changed in this turn, each with its last writer."""

    cdef dict sessions, changed

    def __cinit__(self):
        self.sessions, self.changed = {}, {}


cdef bytes _as_message(bytes push):
    """Converts a push to the Pub/Sub message that a RESP2 client gets instead."""
    return _MESSAGE + (RESP2.null if push is _OF_ALL else push[len(_PUSH):])


cdef class Invalidation:
    def __init__(self, pushes, clients):
        """`clients` maps ids to all sessions."""
        self.keys = TrackedKeys()
        self.sessions, self.audiences = {}, {}
        self._lengths, self._changed = [], {}
        self._pushes, self._clients = pushes, clients

    cpdef bint has_too_many(self) noexcept:
        """Whether more than `keys_max` keys are tracked."""
        return self.keys_max != 0 and len(self.keys) > self.keys_max

    # BCAST clients

    def hear(self, session, list prefixes not None):
        """Subscribes a client to all changes under these prefixes."""
        for prefix in prefixes:
            (<_Audience> self.audiences.setdefault(prefix, _Audience())).sessions[session.id] = session
        self._lengths = sorted(set(map(len, self.audiences)))

    def ignore(self, session, list prefixes not None):
        """Unsubscribes a client from these prefixes."""
        cdef _Audience audience
        for prefix in prefixes:
            audience = self.audiences[prefix]
            del audience.sessions[session.id]
            if not audience.sessions:
                del self.audiences[prefix]
                self._changed.pop(prefix, None)
        self._lengths = sorted(set(map(len, self.audiences)))

    def broadcast(self):
        """Sends the invalidations collected in this turn. Called before replies are sent."""
        cdef _Audience audience
        cdef dict keys
        if not self._changed:
            return
        changed, self._changed = self._changed, {}
        for _, found in sorted(changed.items()):
            audience = found
            keys, audience.changed = audience.changed, {}
            names = sorted(keys)
            push = _PUSH + bulks(names)
            for session in list(audience.sessions.values()):
                tracked = session.tracked
                if not tracked.no_loop:
                    self._tell(session, tracked, push)
                elif of_others := [name for name in names if keys[name] is not session]:
                    self._tell(session, tracked, _PUSH + bulks(of_others))

    # Changes

    def noticed(self, list changes not None):
        """Called with the changes made on the full path."""
        cdef bint is_flushed = False
        current = self._pushes.waiter or self._pushes.current
        for kind, event, key, _ in changes:
            if kind is _OF_DATABASE:
                is_flushed = True
            elif event not in _SILENT:
                self.key_changed(key, None if kind in _NOBODYS else current)
        if is_flushed:
            self.all_changed()

    cdef bint concerns(self, const Change* change) except -1:
        """Whether any client must be notified of the change."""
        if not self.keys.has(change.key, change.size) and not PyList_GET_SIZE(self._lengths):
            return False
        return change.event not in _SILENT

    cdef int key_changed(self, bytes key, by) except -1:
        """Invalidates a key that the session `by` changed (None: no session did)."""
        if self.keys.has(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)):
            self._forget(key, by)
        if PyList_GET_SIZE(self._lengths):
            self._note(key, by)
        return 0

    def forget(self, bytes key not None):
        """Stops tracking a key and notifies the clients that cached it."""
        self._forget(key, None)

    def _forget(self, bytes key, by):
        cdef bytes push = _PUSH + bulks((key,))
        cdef PyObject* session
        for id in self.keys.take(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)):
            session = PyDict_GetItem(self.sessions, id)
            if session == NULL:
                continue  # the client has disconnected or stopped tracking
            tracked = (<object> session).tracked
            if not tracked.broadcasts and (<object> session is not by or not tracked.no_loop):
                self._tell(<object> session, tracked, push)

    cdef int _note(self, bytes key, by) except -1:
        cdef Py_ssize_t length, size = PyBytes_GET_SIZE(key)
        cdef PyObject* found
        cdef bytes prefix
        for length in self._lengths:
            if length > size:
                break
            prefix = PyBytes_FromStringAndSize(PyBytes_AS_STRING(key), length)
            found = PyDict_GetItem(self.audiences, prefix)
            if found != NULL:
                (<_Audience> found).changed[key] = by
                self._changed[prefix] = <_Audience> found
        return 0

    def all_changed(self):
        """Invalidates all keys: a database was flushed or swapped, or another data set was loaded."""
        self.keys.clear()
        for session in list(self.sessions.values()):
            if session.tracked is not None:
                self._tell(session, session.tracked, _OF_ALL)

    cdef int _tell(self, session, tracked, bytes push) except -1:
        """Sends an invalidation to a client or to its redirect target."""
        if not tracked.redirect_id:
            if session.speaks is _resp3:
                self._pushes.send(session, push)
            return 0
        target = self._clients.get(tracked.redirect_id)
        if target is None:
            tracked.is_broken = True
            if session.speaks is _resp3:
                gone = [bulk(b"tracking-redir-broken"), integer(tracked.redirect_id)]
                self._pushes.send(session, RESP3.push(gone))
        elif target.speaks is _resp3:
            self._pushes.send(target, push)
        elif target.subscriptions is not None:
            self._pushes.send(target, _as_message(push))
        return 0
