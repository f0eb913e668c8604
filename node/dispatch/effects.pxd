"""See effects.pyx."""

from node.base.state cimport ServerState
from node.client.client cimport Client
from node.dispatch.blocking cimport Blocking
from node.dispatch.call cimport Call
from node.dispatch.invalidation cimport Invalidation
from node.dispatch.notifications cimport Notifications
from node.dispatch.propagation cimport PropagationLog
from node.dispatch.watches cimport Watches
from node.engine.keyspace.changes cimport Changes
from node.engine.keyspace.use_clock cimport UseClock
from node.engine.request cimport Change


cdef class Effects:
    cdef Changes changes
    cdef PropagationLog log
    cdef Watches watches
    cdef Blocking blocking
    cdef Invalidation invalidation
    cdef Notifications _notifications
    cdef ServerState _state
    cdef UseClock _uses
    cdef list _databases
    cdef readonly list watchers, slot_watchers
    cdef public object on_failure
    cdef list _seen, _seen_in_slots

    cdef int apply(self, Call call, Client client) except -1
    cdef int _propagate(self, Call call, Client client) except -1
    cdef int _signal_all(self, Call call, Client client) except -1
    cdef int _call_each(self, list watchers, list changes, Client client) except -1
    cdef int _signal(self, const Change* change, list fields, Client client) except -1
    cdef int _signal_database(self, int db) except -1
    cdef int _record_modification(self, const Change* change, Client client) except -1
    cdef int touch_keys(self, Call call) except -1
