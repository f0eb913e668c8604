"""The tables of a database, by slot: see slots.pyx."""

from node.base.atomics cimport peek_pointer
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
    cdef void _put(self, int slot, Table* table) noexcept nogil


cdef inline Table* table_at(Slots slots, int slot) noexcept nogil:
    """The table of a slot, NULL while it has none."""
    return (<Table**> peek_pointer(&slots.pages[slot >> PAGE_BITS]))[slot & (PAGE_SLOTS - 1)]
