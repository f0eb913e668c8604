"""See effects.pyx."""

from node.base.parallel cimport CACHE_LINE_BYTES
from node.base.state cimport ServerState
from node.client.client cimport Client
from node.client.guard cimport ReplyGuard
from node.client.queue cimport Queue
from node.dispatch.blocking cimport Blocking
from node.dispatch.call cimport Call
from node.dispatch.invalidation cimport Invalidation
from node.dispatch.notifications cimport Notifications
from node.dispatch.propagation cimport PropagationLog
from node.dispatch.watches cimport Watches
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.changes cimport Changes
from node.engine.keyspace.use_clock cimport UseClock
from node.engine.request cimport Change, Part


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
    cdef readonly list watchers, slot_watchers, indexers
    cdef public object on_failure
    cdef list _seen, _seen_in_slots
    cdef Buffer _fields
    cdef ReplyGuard guard
    cdef Buffer _marked  # the slots whose last changes have no offset yet
    cdef Queue ready  # pinned topics of keys whose blocked clients must be tried
    cdef char[CACHE_LINE_BYTES] _apart  # from the next worker's

    cdef int apply(self, Call call, Client client) except -1 nogil
    cdef void mark(self, int slot) noexcept nogil
    cdef int assign_offsets(self) except -1 nogil
    cdef bint _has_audience(self) noexcept nogil
    cdef int _propagate(self, Call call, Client client, const Buffer* removals) except -1 nogil
    cdef int _propagate_removals(self, const Buffer* removals) except -1 nogil
    cdef int _propagate_logged(self) except -1 with gil
    cdef void _signal_all(self, Call call, Client client, const Buffer* removals) noexcept nogil
    cdef void _signal_removals(self, const Buffer* removals) noexcept nogil
    cdef void _signal_logged(self, Client client) noexcept with gil
    cdef void _signal(self, const Change* change, const Part* fields, int field_count, Client client) noexcept nogil
    cdef void _reindex(self, const Change* change, Client client) noexcept nogil
    cdef void _call_indexer(self, Py_ssize_t number, const Change* change, Client client) noexcept with gil
    cdef void _show(self, const Change* change, bint is_held) noexcept with gil
    cdef void _call_watchers(self, Client client) noexcept with gil
    cdef void _record_modification(self, const Change* change, Client client) noexcept nogil
    cdef int touch_keys(self, Call call) except -1 nogil
