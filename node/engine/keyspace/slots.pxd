"""The tables of a database, by slot: see slots.pyx."""

from cpython.object cimport PyObject


cdef enum:
    SLOTS = 16384
    PAGE_BITS = 7
    PAGE_SLOTS = 128  # as many as there are pages
    PAGES = 128


cdef class Slots:
    cdef (PyObject**)[PAGES] pages
    cdef readonly size_t tables_bytes

    cdef int put(self, int slot, object table) except -1


cdef inline PyObject* table_at(Slots slots, int slot) noexcept nogil:
    """The `node.engine.keyspace.partition.Table` of a slot, NULL while it has none. It is the database's."""
    return slots.pages[slot >> PAGE_BITS][slot & (PAGE_SLOTS - 1)]
