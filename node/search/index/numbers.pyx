# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The index of a NUMERIC field, or of a GEO field, whose positions are numbers as in a sorted set.

A ranking has all values. The key of an entry's record is its document, followed by the value's ordinal unless that
is 0. An array has the first value of each document, for sorting and for checking few documents: NaN if it has
none, and negative NaN if that is a JSON null.
"""

cimport cython
from libc.math cimport INFINITY, isnan, nextafter, signbit
from libc.string cimport memcpy

from node.engine.core.buffer cimport append, close
from node.engine.core.ranking cimport (
    Entry, Position, add_entry, close_chunks, entry_in, locate, move_on, rank_of, ranking_bytes, take_entries, take_entry,
)
from node.engine.core.records cimport TRUE, free_record, key_bytes, key_of, new_record, record_bytes
from node.engine.zsets.geohash cimport RANGES_MAX, Cells, Location, Shape, find_cells, is_within, location_of
from node.search.index.documents cimport View, is_purged, was_current
from node.search.index.hits cimport MAX, Hits, add_hit
from node.search.index.spare cimport MEASURED_EVERY, measure_spare

cdef enum:
    STEP_ENTRIES = 2048


cdef inline uint32_t _doc_of(const Entry* entry) noexcept:
    cdef uint32_t doc
    memcpy(&doc, key_of(entry.record), sizeof(doc))
    return doc


cdef Py_ssize_t _seek(Numbers numbers, double value, bytes key, Position* position):
    """Returns how many entries are not before this one."""
    cdef Py_ssize_t rank = rank_of(&numbers._order, value, key, len(key))
    if rank < numbers._order.count:
        locate(&numbers._order, rank, position)
    return numbers._order.count - rank


cdef Shape _shape_of(tuple circle):
    return Shape(Location(circle[0], circle[1]), circle[2], -1, 1, NULL, 0)


def ranges_around(tuple circle not None):
    """Returns ranges of numbers that cover a circle: a longitude, a latitude and a radius in metres."""
    cdef Shape shape = _shape_of(circle)
    cdef Cells[RANGES_MAX] cells
    cdef Py_ssize_t at
    return [(<double> cells[at].low, <double> cells[at].high - 1) for at in range(find_cells(&shape, cells))]


@cython.final
@cython.no_gc
cdef class Numbers:
    def __cinit__(self, Documents documents not None):
        self._documents = documents

    def __dealloc__(self):
        while _close_some(self):
            pass

    def memory_bytes(self):
        return ranking_bytes(&self._order) + self._record_bytes + self._first.capacity

    cdef size_t counted_bytes(self) noexcept:
        """The memory of the entries that counts toward maxmemory."""
        return self._order.count * sizeof(Entry) + self._spare.counted_bytes + self._record_bytes

    cdef void begin(self, uint32_t doc, bint is_null) noexcept:
        """Registers a new document, before its values are added."""
        cdef double missing = copysign(NAN, 1)
        while self._first.size <= doc * sizeof(double):
            append(&self._first, &missing, sizeof(missing))
        (<double*> self._first.start)[doc] = copysign(NAN, -1) if is_null else missing

    cdef void add(self, uint32_t doc, uint32_t ordinal, double value) noexcept:
        cdef uint32_t[2] key = [doc, ordinal]
        cdef char* record = new_record(<const char*> key, 8 if ordinal else 4, TRUE, NULL, 0, 0, NULL)
        add_entry(&self._order, record, value)
        self._record_bytes += record_bytes(record)
        if not self._order.count % MEASURED_EVERY:
            measure_spare(&self._spare, &self._order)
        if ordinal:
            self.has_lists = True
        else:
            (<double*> self._first.start)[doc] = value

    def count_between(self, double low, double high):
        """Counts the values in a range, with those of dead documents."""
        cdef Py_ssize_t end = self._order.count if high == INFINITY else rank_of(&self._order, nextafter(high, INFINITY), b"", 0)
        return max(end - rank_of(&self._order, low, b"", 0), 0)

    def collect(self, View view not None, double value, bytes key not None, double high, tuple circle):
        """Does one step from this entry up to `high`. Returns its documents, and the next entry or None."""
        cdef Shape shape = _shape_of(circle or (0, 0, 0))
        cdef Hits hits = Hits()
        cdef Position position
        cdef const Entry* entry
        cdef Location location
        cdef double distance
        cdef Py_ssize_t number
        for number in range(_seek(self, value, key, &position)):
            entry = entry_in(&self._order, &position)
            if entry.score > high:
                break
            if number == 2 * STEP_ENTRIES:
                return hits.settle(MAX), (entry.score, key_of(entry.record)[:key_bytes(entry.record)])
            if circle is not None:
                location = location_of(entry.score)
            if (circle is None or is_within(&shape, &location, &distance)) and was_current(view, _doc_of(entry)):
                add_hit(hits, _doc_of(entry), 0)
            move_on(&self._order, &position)
        return hits.settle(MAX), None

    def values(self, list docs not None):
        """The first of each document, or None."""
        cdef double value
        cdef list values = []
        for doc in docs:
            value = first_of(self, doc)
            values.append(None if isnan(value) else value)
        return values

    def for_sorting(self, Hits among not None):
        """Returns the hits with their first values as scores. A null is the lowest."""
        cdef size_t at
        cdef Hits hits = Hits()
        cdef double value
        for at in range(among.count):
            value = first_of(self, among.items[at].doc)
            add_hit(hits, among.items[at].doc, -INFINITY if isnan(value) and signbit(value) else value)
        return hits

    def purge(self, double value, bytes key not None):
        """One step, from this entry on. Returns the arguments for the next, or None."""
        cdef Entry[STEP_ENTRIES] gone
        cdef Position position
        cdef const Entry* entry
        cdef Py_ssize_t count = 0, number
        cdef tuple following = None
        for number in range(_seek(self, value, key, &position)):
            entry = entry_in(&self._order, &position)
            if number == STEP_ENTRIES:
                following = entry.score, key_of(entry.record)[:key_bytes(entry.record)]
                break
            gone[count] = entry[0]
            count += is_purged(self._documents, _doc_of(entry))
            move_on(&self._order, &position)
        for number in range(count):
            take_entry(&self._order, gone[number].record, gone[number].score)
            self._record_bytes -= record_bytes(gone[number].record)
            free_record(gone[number].record)
        measure_spare(&self._spare, &self._order)
        return following

    def close_some(self):
        """Frees some of the memory; False when nothing is left."""
        return _close_some(self)


cdef bint _close_some(Numbers numbers) noexcept:
    cdef Py_ssize_t kept = max(numbers._order.count - 4 * STEP_ENTRIES, 0)
    cdef Position position
    if not numbers._order.count:
        close(&numbers._first)
        return close_chunks(&numbers._order)
    locate(&numbers._order, kept, &position)
    for _ in range(numbers._order.count - kept):
        free_record(entry_in(&numbers._order, &position).record)
        move_on(&numbers._order, &position)
    take_entries(&numbers._order, kept, numbers._order.count)
    measure_spare(&numbers._spare, &numbers._order)
    return True
