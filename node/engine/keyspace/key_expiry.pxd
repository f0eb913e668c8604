"""The keys of a database that have an expiry time, ordered by it: see key_expiry.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.keyspace.slots cimport PAGE_SLOTS, PAGES, Slots
from node.engine.core.table cimport Table


cdef extern from *:
    """
    #define shoal_borrowed(held) ((PyObject *) (held))
    """
    PyObject* _borrowed "shoal_borrowed"(object held) nogil


cdef struct Heap:  # one per slot
    size_t keys  # keys with an expiry time
    uint32_t size, capacity
    uint64_t entries[1]  # allocated with capacity `capacity`


cdef struct Page:
    size_t keys
    uint64_t firsts[PAGE_SLOTS]  # the first entry of each heap
    Heap* heaps[PAGE_SLOTS]  # NULL: no key of the slot has an expiry time


cdef struct Directory:
    uint64_t firsts[PAGES]  # a lower bound on each page's entries
    Page* pages[PAGES]


cdef enum:
    DUE_SLOTS_MAX = 16


cdef struct DueSlots:
    int64_t at_ms
    int count
    int[DUE_SLOTS_MAX] slots


cdef struct Sample:
    int looked_at
    int over  # already expired
    int64_t mean_left_ms


cdef class KeyExpiries:
    cdef Slots _slots
    cdef int _only_slot  # as in `Keyspace`
    cdef Directory* _directory  # NULL until a key gets an expiry time
    cdef int64_t count
    cdef size_t _heaps_bytes

    cdef void add(self, int slot, uint64_t hashed, int64_t expire_at_ms) noexcept nogil
    cdef void drop(self, int slot) noexcept nogil
    cdef void defragment(self, int slot) noexcept nogil
    cdef Sample sample(self, int64_t now_ms) noexcept
    cdef size_t count_in(self, int slot) noexcept nogil
    cdef const char* random_in(self, int slot, uint64_t* random) noexcept nogil
    cdef inline void _count_keys(self, Page* page, Py_ssize_t change) noexcept nogil
    cdef inline Page* _page_of(self, int slot) noexcept nogil
    cdef Page* _page_for(self, int slot) noexcept nogil
    cdef Heap* _heap_of(self, int slot) noexcept nogil
    cdef Heap* _fitted(self, Heap* heap) noexcept nogil
    cdef Heap* _take_heap(self, int slot) noexcept nogil
    cdef const Table* _table_of(self, int slot) noexcept nogil
    cdef const char* _timed(self, bytes key) noexcept
    cdef int take_earliest(self, int64_t now_ms, DueSlots* due) noexcept nogil
    cdef const char* first_in(self, int slot, int64_t until_ms) noexcept nogil


cdef inline void add_key_expiry(object expiries, int slot, uint64_t hashed, int64_t expire_at_ms) noexcept nogil:
    """Calls `KeyExpiries.add` on an untyped object, without needing the GIL."""
    (<KeyExpiries> _borrowed(expiries)).add(slot, hashed, expire_at_ms)


cdef inline void drop_key_expiry(object expiries, int slot) noexcept nogil:
    (<KeyExpiries> _borrowed(expiries)).drop(slot)
