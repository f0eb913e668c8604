"""See worker_eviction.pyx."""

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.dispatch.effects cimport Effects
from node.dispatch.lock_set cimport LockSet
from node.dispatch.retries cimport Retries
from node.engine.keyspace.eviction cimport KeyEvictor


cdef class WorkerEviction(KeyEvictor):
    cdef object _eviction
    cdef Clock _clock
    cdef Counters _stats
    cdef LockSet _lock_set
    cdef Effects _effects
    cdef Retries _retries

    cdef int make_room(self, Py_ssize_t incoming_bytes) except -2 nogil
