# cython: language_level=3, boundscheck=False, wraparound=False
"""Notifies tracking clients of changed keys: the clients that cached a key, and those in BCAST mode.

`node.dispatch.tracking` explains the design.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.list cimport PyList_GET_SIZE
from cpython.object cimport PyObject

from node.client.modes cimport Tracked
from node.dispatch.tracked_keys cimport TrackedKeys
from node.engine.request cimport Change

from node.resp.encode import RESP2, RESP3, bulk, bulks, integer

CHANNEL = b"__redis__:invalidate"

cdef bytes _PUSH = b">2\r\n" + bulk(b"invalidate")
cdef bytes _MESSAGE = b"*3\r\n" + bulk(b"message") + bulk(CHANNEL)
cdef bytes _OF_ALL = _PUSH + RESP3.null

# Events that affect only a stream's groups: reading the stream itself gives the same result as before.
cdef frozenset _SILENT = frozenset(
    (b"", b"xgroup-createconsumer", b"xgroup-delconsumer", b"xgroup-setid", b"xgroup-destroy", b"xsetid")
)


cdef class _Audience:
    """The BCAST clients of one prefix, and its keys changed in this turn, each with its last writer."""

    cdef dict clients, changed

    def __cinit__(self):
        self.clients, self.changed = {}, {}


cdef bytes _as_message(bytes push):
    """Converts a push to the Pub/Sub message that a RESP2 client gets instead."""
    return _MESSAGE + (RESP2.null if push is _OF_ALL else push[len(_PUSH):])


cdef class Invalidation:
    def __init__(self, dict clients not None):
        """`clients` maps ids to all clients."""
        self.keys = TrackedKeys()
        self.clients, self.audiences = {}, {}
        self._lengths, self._changed = [], {}
        self._all_clients = clients

    cpdef bint has_too_many(self) noexcept:
        """Whether more than `keys_max` keys are tracked."""
        return self.keys_max != 0 and len(self.keys) > self.keys_max

    # BCAST clients

    def hear(self, client, list prefixes not None):
        """Subscribes a client to all changes under these prefixes."""
        for prefix in prefixes:
            (<_Audience> self.audiences.setdefault(prefix, _Audience())).clients[client.id] = client
        self._lengths = sorted(set(map(len, self.audiences)))

    def ignore(self, client, list prefixes not None):
        """Unsubscribes a client from these prefixes."""
        cdef _Audience audience
        for prefix in prefixes:
            audience = self.audiences[prefix]
            del audience.clients[client.id]
            if not audience.clients:
                del self.audiences[prefix]
                self._changed.pop(prefix, None)
        self._lengths = sorted(set(map(len, self.audiences)))

    cdef int broadcast(self) except -1:
        """Sends the invalidations collected in this turn. Called before replies are sent."""
        if self._changed:
            changed, self._changed = self._changed, {}
            try:
                self._broadcast(changed)
            except Exception as failed:  # a client drops its cache when it loses the connection
                self.on_failure(failed, self.clients.values())
        return 0

    cdef int _broadcast(self, dict changed) except -1:
        cdef _Audience audience
        cdef dict keys
        for _, found in sorted(changed.items()):
            audience = found
            keys, audience.changed = audience.changed, {}
            names = sorted(keys)
            push = _PUSH + bulks(names)
            for client in list(audience.clients.values()):
                tracked = client.tracked
                if not tracked.no_loop:
                    self._notify(client, push)
                elif of_others := [name for name in names if keys[name] is not client]:
                    self._notify(client, _PUSH + bulks(of_others))
        return 0

    # Reads and changes

    cdef int remember(self, Call call) except -1:
        """Records that a tracking client has read the request's keys."""
        cdef int number, arg
        call.locate_keys()
        for number in range(call.key_count):
            arg = call.keys()[number]
            self.keys.hold(call.argv[arg], call.sizes[arg], call.client.id)
        if self.has_too_many():
            self.on_too_many()
        return 0

    cdef bint concerns(self, const Change* change) except -1:
        """Whether any client must be notified of the change."""
        if not self.keys.has(change.key, change.size) and not PyList_GET_SIZE(self._lengths):
            return False
        return change.event not in _SILENT

    cdef int key_changed(self, bytes key, by) except -1:
        """Invalidates a key that the client `by` changed (None: no client did)."""
        if self.keys.has(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)):
            self._forget(key, by)
        if PyList_GET_SIZE(self._lengths):
            self._record(key, by)
        return 0

    def forget(self, bytes key not None):
        """Stops tracking a key and notifies the clients that cached it."""
        self._forget(key, None)

    def _forget(self, bytes key, by):
        cdef bytes push = _PUSH + bulks((key,))
        cdef PyObject* client
        for id in self.keys.take(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)):
            client = PyDict_GetItem(self.clients, id)
            if client == NULL:
                continue  # the client has disconnected or stopped tracking
            tracked = (<object> client).tracked
            if not tracked.broadcasts and (<object> client is not by or not tracked.no_loop):
                self._notify(<object> client, push)

    cdef int _record(self, bytes key, by) except -1:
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
        for client in list(self.clients.values()):
            if client.tracked is not None:
                self._notify(client, _OF_ALL)

    cdef int _notify(self, Client client, bytes push) except -1:
        """Sends an invalidation to a client or to its redirect target."""
        cdef Tracked tracked = client.tracked
        cdef Client target
        if not tracked.redirect_id:
            if client.protocol == 3:
                client.push(push)
            return 0
        target = self._all_clients.get(tracked.redirect_id)
        if target is None:
            tracked.is_broken = True
            if client.protocol == 3:
                gone = [bulk(b"tracking-redir-broken"), integer(tracked.redirect_id)]
                client.push(RESP3.push(gone))
        elif target.protocol == 3:
            target.push(push)
        elif target.subscriptions is not None:
            target.push(_as_message(push))
        return 0
