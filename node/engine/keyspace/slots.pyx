# cython: language_level=3, boundscheck=False, wraparound=False
"""The tables of a database, by slot.

A slot gets a table with its first key. Pointers to tables are kept in pages; a page is allocated with its first table and freed with
its last. So an empty database is small, and a lookup is as fast as in a list. All missing pages point to one shared empty page.
"""

from cpython.object cimport PyObject
from libc.string cimport memset

from node.base.atomics cimport poke_pointer
from node.base.parallel cimport Mutex, add_count, is_parallel, lock, pthread_mutex_init, unlock
from node.engine.keyspace.partition cimport Table as Partition, handle_of, new_table, release_table, share_table
from node.engine.core.memory cimport allocate, free
from node.engine.core.table cimport Table, table_bytes


cdef Table* _nothing[PAGE_SLOTS]
cdef Mutex _mutex  # for giving a database a page
pthread_mutex_init(&_mutex, NULL)


cdef bint _is_empty(Table** page) noexcept nogil:
    cdef int at
    for at in range(PAGE_SLOTS):
        if page[at] != NULL:
            return False
    return True


cdef void _add_page(Table*** page) noexcept nogil:
    lock(&_mutex)
    if page[0] == _nothing:
        poke_pointer(page, memset(allocate(sizeof(_nothing)), 0, sizeof(_nothing)))
    unlock(&_mutex)


cdef void _count_in(Table* table, size_t* tally) noexcept nogil:
    """Moves the table's bytes to another tally; NULL: to none."""
    cdef size_t size = table_bytes(table)
    if table.tally != NULL:
        add_count(table.tally, -<Py_ssize_t> size)
    table.tally = tally
    if tally != NULL:
        add_count(tally, size)


cdef class Slots:
    """The tables of a database, by slot.

    `slots[n]` is a handle of slot n's table, or None. `tables_bytes` is the memory of all tables, without their records.
    """

    def __cinit__(self):
        cdef int number
        for number in range(PAGES):
            self.pages[number] = _nothing

    def __dealloc__(self):
        self.clear()

    def __len__(self):
        return SLOTS

    def __getitem__(self, Py_ssize_t slot):
        cdef Table* table
        if not 0 <= slot < SLOTS:
            raise IndexError(slot)
        table = table_at(self, <int> slot)
        return None if table == NULL else handle_of(table)

    def __setitem__(self, Py_ssize_t slot, Partition table):
        if not 0 <= slot < SLOTS:
            raise IndexError(slot)
        if table is None:
            self._put(<int> slot, NULL)
        else:
            self._put(<int> slot, share_table(table.data))

    cdef Table* create(self, int slot) noexcept nogil:
        """Gives a slot its table."""
        cdef Table* table = new_table()
        self._put(slot, table)
        return table

    cdef void trim(self, int slot) noexcept nogil:
        """Releases a slot's table if it has no keys left."""
        cdef Table* table = table_at(self, slot)
        if table != NULL and not table.count:
            self._put(slot, NULL)

    cdef int next_with_table(self, int slot, int end) noexcept nogil:
        """The first slot from `slot` on that has a table; `end` if there is none before it. It needs no lock."""
        cdef Table** page
        cdef Py_ssize_t first, at
        while slot < end:
            page = <Table**> peek_pointer(&self.pages[slot >> PAGE_BITS])
            first = slot & ~(PAGE_SLOTS - 1)
            if page != _nothing:
                for at in range(slot - first, PAGE_SLOTS):
                    if peek_pointer(&page[at]) != NULL:
                        return min(<int> (first + at), end)
            slot = <int> first + PAGE_SLOTS
        return end

    cdef void _put(self, int slot, Table* table) noexcept nogil:
        """Sets the table of a slot, and takes over a reference to it; NULL removes the table."""
        cdef Table** page = <Table**> peek_pointer(&self.pages[slot >> PAGE_BITS])
        cdef Table* before = table_at(self, slot)
        if before != NULL:
            if before.tally == &self.tables_bytes:  # else another database has taken it over
                _count_in(before, NULL)
            release_table(before)
            poke_pointer(table_address(self, slot), NULL)
        if table != NULL:
            if page == _nothing:
                _add_page(&self.pages[slot >> PAGE_BITS])
            _count_in(table, &self.tables_bytes)
            poke_pointer(table_address(self, slot), table)
        elif page != _nothing and not is_parallel and _is_empty(page):  # other workers may be reading it
            self.pages[slot >> PAGE_BITS] = _nothing
            free(page)

    def filled(self):
        """The slots that have keys, each with its table."""
        cdef list found = []
        cdef Table* table
        cdef int number, at
        for number in range(PAGES):
            if self.pages[number] != _nothing:
                for at in range(PAGE_SLOTS):
                    table = self.pages[number][at]
                    if table != NULL and table.count:
                        found.append((number << PAGE_BITS | at, handle_of(table)))
        return found

    def clear(self):
        """Drops all tables."""
        cdef int number, at
        cdef Table** page
        for number in range(PAGES):
            page = self.pages[number]
            if page != _nothing:
                self.pages[number] = _nothing
                for at in range(PAGE_SLOTS):
                    if page[at] == NULL:
                        continue
                    if page[at].tally == &self.tables_bytes:
                        page[at].tally = NULL  # without measuring it, which would read every bucket
                    release_table(page[at])
                free(page)
        self.tables_bytes = 0

    def check(self):
        """Asserts that `tables_bytes` is the sum over all tables."""
        cdef size_t total = 0
        cdef int slot
        for slot in range(SLOTS):
            if table_at(self, slot) != NULL:
                total += table_bytes(table_at(self, slot))
        assert total == self.tables_bytes

    def __sizeof__(self):
        cdef int number
        cdef size_t size = sizeof(self.pages) + sizeof(PyObject)
        for number in range(PAGES):
            if self.pages[number] != _nothing:
                size += sizeof(_nothing)
        return size
