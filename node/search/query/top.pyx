# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Keeps the first rows of a stream of matches: by a number or a text, and then by key. A missing value is last.

The rows are a heap with the last on top. So most matches cost one comparison, and a page is taken off the top
without sorting the rows before it.
"""

cimport cython
from libc.math cimport NAN, isnan
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp

from node.engine.core.memory cimport free, resized
from node.engine.core.records cimport TRUE, free_record, key_bytes, key_of, new_record, record_bytes
from node.search.index.documents cimport View
from node.search.index.hits cimport Hit, Hits
from node.search.index.room cimport UNCHECKED_BYTES, need_room
from node.search.index.sort_keys cimport SortKeys, sort_key_of

cdef enum:
    STEP_LEVELS = 4096
    FEW_ROWS = 32
    PREFIX_BYTES = 6  # a double holds them exactly


cdef struct Row:
    double value  # times the sign; of a text, its first bytes. NaN: missing
    char* text  # the key of a record; NULL for a number
    uint32_t doc


@cython.final
@cython.no_gc
cdef class TopRows:
    """Keeps the first rows of a stream of matches.

    `sign` is -1 for a descending order. After adding, call `settle_some` until it returns False.
    """

    cdef View _view
    cdef SortKeys _sort_keys  # has the texts; None: the rows own them
    cdef Row* _rows  # those from `_limit` on are waiting to enter the heap
    cdef size_t _limit, _count, _capacity, _text_bytes
    cdef size_t _unordered  # so many rows at the start have yet to sink to their places
    cdef double _sign

    def __cinit__(self, View view not None, size_t limit, double sign, SortKeys sort_keys=None):
        self._view, self._limit, self._unordered, self._sign, self._sort_keys = view, limit, limit, sign, sort_keys

    def __dealloc__(self):
        cdef size_t at
        for at in range(self._count if self._text_bytes else 0):
            self._drop(&self._rows[at])
        free(self._rows)

    def __len__(self):
        return self._count

    def memory_bytes(self):
        return self._capacity * sizeof(Row) + self._text_bytes

    cpdef add(self, Hits hits):
        """Adds them with their sort keys, or else with their scores as the values."""
        cdef size_t at
        cdef const Hit* items = hits.items
        cdef double sign = self._sign, last = NAN
        if self._sort_keys is not None:
            for at in reversed(range(hits.count)):
                self._add_text(sort_key_of(self._sort_keys, items[at].doc), items[at].doc)
            return
        for at in reversed(range(hits.count)):  # values often grow with the numbers, and the newest are wanted
            if not sign * items[at].score > last:
                self._add(Row(sign * items[at].score, NULL, items[at].doc))
                if self._limit and not self._unordered:
                    last = self._rows[0].value

    def add_texts(self, list docs not None, list texts not None):
        """Adds documents with these values, for a field that has no sort keys."""
        cdef bytes text
        cdef char* record
        cdef uint32_t doc
        for doc, text in zip(docs, texts):
            record = NULL
            if text is not None:
                record = new_record(text, len(text), TRUE, NULL, 0, 0, NULL)
                self._text_bytes += record_bytes(record) + 16
            self._add_text(record, doc)

    cdef inline void _add_text(self, char* text, uint32_t doc) noexcept:
        cdef uint64_t prefix = 0
        cdef size_t at
        if text != NULL:
            for at in range(min(key_bytes(text), <size_t> PREFIX_BYTES)):
                prefix |= <uint64_t> <unsigned char> key_of(text)[at] << 8 * (PREFIX_BYTES - 1 - at)
        self._add(Row(NAN if text == NULL else self._sign * prefix, text, doc))

    cdef inline void _add(self, Row row) noexcept:
        if not self._unordered and not (self._limit and self._is_before(&row, self._rows)):
            self._drop(&row)
            return
        if self._count == self._capacity:
            self._capacity += self._capacity // 4 + FEW_ROWS
            self._rows = <Row*> resized(self._rows, self._capacity * sizeof(Row))
        self._rows[self._count] = row
        self._count += 1
        if self._limit <= FEW_ROWS:
            self.settle_some()

    cpdef bint settle_some(self) noexcept:
        """Does one step of ordering the heap; False if nothing is left to do."""
        cdef size_t levels = 0
        cdef Row* row
        if self._count < self._limit:
            return False
        while self._unordered and levels < STEP_LEVELS:
            self._unordered -= 1
            levels += self._sink(self._unordered, self._rows[self._unordered])
        while self._count > self._limit and levels < STEP_LEVELS:
            self._count -= 1
            row = &self._rows[self._count]
            if self._is_before(row, self._rows):
                self._drop(self._rows)
                levels += self._sink(0, row[0])
            else:
                self._drop(row)
        return levels >= STEP_LEVELS

    cpdef end(self):
        """Marks the end of the stream. The heap must be settled once more."""
        if self._count < self._limit:
            self._limit = self._unordered = self._count

    cpdef list pop(self, size_t count):
        """Removes the last rows. Returns `(is missing, text or value times sign, key, document)` of each, the last first."""
        cdef list rows = []
        cdef Row row
        cdef const char* record
        cdef object value
        cdef size_t unchecked_bytes = 0
        for _ in range(min(count, self._count)):
            row = self._rows[0]
            record = self._view.documents.all[row.doc].record
            if row.text != NULL:
                unchecked_bytes += key_bytes(row.text)
                if unchecked_bytes > UNCHECKED_BYTES:
                    need_room(unchecked_bytes)
                    unchecked_bytes = 0
                value = key_of(row.text)[:key_bytes(row.text)]
            else:
                value = 0.0 if isnan(row.value) else row.value
            rows.append((isnan(row.value) != 0, value, key_of(record)[:key_bytes(record)], row.doc))
            self._count -= 1
            self._limit = self._count
            self._sink(0, self._rows[self._count])
            self._drop(&row)
        return rows

    def first_of(self, Hits hits not None, size_t start):
        """Sorts a whole stream in one step, and returns its rows from `start` on."""
        self.add(hits)
        self.end()
        while self.settle_some():
            pass
        cdef list rows = self.pop(self._count - min(start, self._count))
        rows.reverse()
        return rows

    cdef inline void _drop(self, const Row* row) noexcept:
        if self._text_bytes and row.text != NULL:
            self._text_bytes -= record_bytes(row.text) + 16
            free_record(row.text)

    cdef inline bint _is_before(self, const Row* one, const Row* other) noexcept:
        cdef int order
        if one.value > other.value or one.value < other.value:
            return one.value < other.value
        if (not isnan(one.value)) != (not isnan(other.value)):
            return not isnan(one.value)
        if one.text != NULL and (order := _compare(one.text, other.text)):
            return order * self._sign < 0
        return _compare(self._view.documents.all[one.doc].record, self._view.documents.all[other.doc].record) < 0

    cdef size_t _sink(self, size_t at, Row row) noexcept:
        """Puts the row at or below a position, and returns the levels that it has visited."""
        cdef size_t below = 2 * at + 1, levels = 1
        while below < self._limit:
            below += below + 1 < self._limit and self._is_before(&self._rows[below], &self._rows[below + 1])
            if not self._is_before(&row, &self._rows[below]):
                break
            self._rows[at] = self._rows[below]
            at, below, levels = below, 2 * below + 1, levels + 1
        self._rows[at] = row
        return levels


cdef inline int _compare(const char* one, const char* other) noexcept:
    """Compares the keys of two records."""
    cdef size_t size = key_bytes(one), other_size = key_bytes(other)
    cdef int order = memcmp(key_of(one), key_of(other), min(size, other_size))
    return order if order else (size > other_size) - (size < other_size)
