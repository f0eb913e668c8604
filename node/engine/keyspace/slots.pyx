# cython: language_level=3, boundscheck=False, wraparound=False
"""The tables of a database, by slot.

A slot gets a table with its first key. Pointers to tables are kept in pages; a page is allocated with its first table and freed with
its last. So an empty database is small, and a lookup is as fast as in a list. All missing pages point to one shared empty page.
"""

import sys

from cpython.ref cimport Py_INCREF, Py_XDECREF
from libc.string cimport memset

from node.engine.keyspace.partition cimport Table
from node.engine.core.memory cimport allocate, free
from node.engine.core.table cimport Table as Records, table_bytes


cdef PyObject* _nothing[PAGE_SLOTS]


cdef bint _is_empty(PyObject** page) noexcept:
    cdef int at
    for at in range(PAGE_SLOTS):
        if page[at] != NULL:
            return False
    return True


cdef void _count_in(Records* table, size_t* tally) noexcept:
    """Moves the table's bytes to another tally; NULL: to none."""
    cdef size_t size = table_bytes(table)
    if table.tally != NULL:
        table.tally[0] -= size
    table.tally = tally
    if tally != NULL:
        tally[0] += size


cdef inline bint _counts_in(PyObject* table, const size_t* tally) noexcept:
    """False for NULL, and for a table that another database has taken over."""
    return table != NULL and (<Table> table).data.tally == tally


cdef class Slots:
    """`slots[n]` is the table of slot n, or None. `tables_bytes` is the memory of all tables, without their records."""

    def __cinit__(self):
        cdef int number
        for number in range(PAGES):
            self.pages[number] = _nothing

    def __dealloc__(self):
        self.clear()

    def __len__(self):
        return SLOTS

    def __getitem__(self, Py_ssize_t slot):
        cdef PyObject* table
        if not 0 <= slot < SLOTS:
            raise IndexError(slot)
        table = table_at(self, <int> slot)
        return None if table == NULL else <object> table

    def __setitem__(self, Py_ssize_t slot, Table table):
        if not 0 <= slot < SLOTS:
            raise IndexError(slot)
        self.put(<int> slot, table)

    cdef int put(self, int slot, object table) except -1:
        """Sets the table of a slot; None removes it."""
        cdef PyObject** page = self.pages[slot >> PAGE_BITS]
        cdef PyObject* before = page[slot & (PAGE_SLOTS - 1)]
        if before == <PyObject*> table:
            return 0
        if table is not None:
            if page == _nothing:
                page = self.pages[slot >> PAGE_BITS] = <PyObject**> allocate(sizeof(_nothing))
                memset(page, 0, sizeof(_nothing))
            Py_INCREF(table)
            _count_in(&(<Table> table).data, &self.tables_bytes)
            page[slot & (PAGE_SLOTS - 1)] = <PyObject*> table
        elif before != NULL:
            page[slot & (PAGE_SLOTS - 1)] = NULL
            if _is_empty(page):
                self.pages[slot >> PAGE_BITS] = _nothing
                free(page)
        if _counts_in(before, &self.tables_bytes):
            _count_in(&(<Table> before).data, NULL)
        Py_XDECREF(before)
        return 0

    def filled(self):
        """The slots that have keys, each with its table."""
        cdef list found = []
        cdef PyObject* table
        cdef int number, at
        for number in range(PAGES):
            if self.pages[number] != _nothing:
                for at in range(PAGE_SLOTS):
                    table = self.pages[number][at]
                    if table != NULL and (<Table> table).data.count:
                        found.append((number << PAGE_BITS | at, <object> table))
        return found

    def clear(self):
        """Drops all tables."""
        cdef int number, at
        cdef PyObject** page
        for number in range(PAGES):
            page = self.pages[number]
            if page != _nothing:
                self.pages[number] = _nothing
                for at in range(PAGE_SLOTS):
                    if _counts_in(page[at], &self.tables_bytes):
                        (<Table> page[at]).data.tally = NULL
                    Py_XDECREF(page[at])
                free(page)
        self.tables_bytes = 0

    def check(self):
        """Asserts that `tables_bytes` is the sum over all tables."""
        cdef size_t total = 0
        cdef int slot
        for slot in range(SLOTS):
            if table_at(self, slot) != NULL:
                total += table_bytes(&(<Table> table_at(self, slot)).data)
        assert total == self.tables_bytes

    def __sizeof__(self):
        cdef int number
        cdef size_t size = sizeof(self.pages) + sys.getsizeof(object())
        for number in range(PAGES):
            if self.pages[number] != _nothing:
                size += sizeof(_nothing)
        return size
