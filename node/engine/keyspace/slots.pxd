"""The tables of a database, by slot: see slots.pyx."""

from libc.stdint cimport uint8_t

from node.base.atomics cimport peek_byte, peek_pointer
from node.base.parallel cimport CHECKS_LOCKS, is_parallel, lock_violation, this_thread
from node.engine.core.table cimport Table


cdef enum:
    SLOTS = 16384
    PAGE_BITS = 7
    PAGE_SLOTS = 128  # as many as there are pages
    PAGES = 128


cdef class Slots:
    cdef (Table**)[PAGES] pages
    cdef readonly size_t tables_bytes

    cdef Table* create(self, int slot) noexcept nogil
    cdef void trim(self, int slot) noexcept nogil
    cdef int next_with_table(self, int slot, int end) noexcept nogil
    cdef void _put(self, int slot, Table* table) noexcept nogil


cdef uint8_t[SLOTS] slot_owners  # the number of the worker that has locked each slot (node.workers.slot_locks); 0: none


cdef inline void assert_slot_locked(int slot) noexcept nogil:
    if CHECKS_LOCKS and is_parallel and not 0 < this_thread().number == peek_byte(&slot_owners[slot]):
        lock_violation(b"Lock assertion failed: the thread does not hold the slot's lock")


cdef inline Table* table_at(Slots slots, int slot) noexcept nogil:
    """The table of a slot, NULL while it has none."""
    assert_slot_locked(slot)
    return table_address(slots, slot)[0]


cdef inline Table** table_address(Slots slots, int slot) noexcept nogil:
    """Where the pointer to a slot's table is kept. Without the slot's lock, a thread may peek at it but not follow it."""
    return &(<Table**> peek_pointer(&slots.pages[slot >> PAGE_BITS]))[slot & (PAGE_SLOTS - 1)]
