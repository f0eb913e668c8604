# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A batch of matches: documents with a score each, sorted by their numbers.

The score may also be a frequency, a distance or a field's value. Methods that change the list return it.
"""

cimport cython
from libc.math cimport INFINITY, NAN
from libc.string cimport memcpy, memmove, memset

from node.engine.core.memory cimport allocate, free

cdef enum:
    DIGIT_BITS = 8
    DIGITS = 256
    MERGED_RUNS_MAX = 4
    SKIPPED_MIN = 8  # a list that is so many times longer is searched instead of read


@cython.final
cdef class Hits:
    def __dealloc__(self):
        free(self.items)

    def __len__(self):
        return self.count

    def memory_bytes(self):
        return self.capacity * sizeof(Hit)

    def docs(self):
        cdef size_t at
        return [self.items[at].doc for at in range(self.count)]

    def scores(self, list docs not None):
        """Returns each document's score, or None if it is not in the list."""
        cdef size_t at = 0
        cdef uint32_t doc, last = 0
        cdef list scores = []
        for doc in docs:
            at, last = seek_hit(self, at if doc >= last else 0, doc), doc
            scores.append(self.items[at].score if at < self.count and self.items[at].doc == doc else None)
        return scores

    def highest(self):
        cdef size_t at
        cdef double highest = -INFINITY
        for at in range(self.count):
            highest = max(highest, self.items[at].score)
        return highest

    def part(self, size_t start, size_t count):
        cdef size_t at
        cdef Hits part = Hits()
        for at in range(start, min(start + count, self.count)):
            add_hit(part, self.items[at].doc, self.items[at].score)
        return part

    def extend(self, Hits other not None):
        """Appends other hits. The list is unsorted until `settle` is called."""
        if other.count:
            memcpy(reserve_hits(self, other.count), other.items, other.count * sizeof(Hit))
            self.count += other.count
        return self

    cpdef Hits settle(self, Merging merging):
        _sort(self)
        if merging == KEEP or not self.count:
            return self
        cdef Hit* last = self.items
        cdef Hit hit
        for hit in self.items[1:self.count]:
            if hit.doc != last.doc:
                last += 1
                last[0] = hit
            elif merging == SUM:
                last.score += hit.score
            elif (hit.score > last.score) == (merging == MAX):
                last.score = hit.score
        self.count = last + 1 - self.items
        return self

    def scale(self, double factor):
        """Multiplies all scores. With 0, even an infinite score becomes 0."""
        cdef size_t at
        for at in range(self.count):
            self.items[at].score = self.items[at].score * factor if factor else 0
        return self

    def up_to(self, double highest):
        cdef size_t at
        cdef size_t kept = 0
        for at in range(self.count):
            if self.items[at].score <= highest:
                self.items[kept] = self.items[at]
                kept += 1
        self.count = kept
        return self

    def join(self, Hits other not None, bint keeps_shared, bint keeps_own, bint adds):
        """Keeps the documents that `other` has too, or those that it lacks, or both. It `adds` its scores."""
        cdef size_t at = 0, found = 0, kept = 0, count = self.count, others = other.count
        cdef bint skips = others > SKIPPED_MIN * count, is_shared
        cdef Hit* items = self.items
        cdef Hit own, theirs
        while at < count:  # with few branches on the data, which the processor could not predict
            if skips:
                found = seek_hit(other, found, items[at].doc)
            if found == others:
                break
            own, theirs = items[at], other.items[found]
            is_shared = own.doc == theirs.doc
            items[kept] = own
            if is_shared & adds:
                items[kept].score += theirs.score
            kept += (is_shared & keeps_shared) | ((own.doc < theirs.doc) & keeps_own)
            at += own.doc <= theirs.doc
            found += own.doc >= theirs.doc
        if keeps_own and at < count:
            memmove(items + kept, items + at, (count - at) * sizeof(Hit))
            kept += count - at
        self.count = kept
        return self

    def valued(self, Hits values not None):
        """A copy with the scores of `values`; NaN where that lacks the document."""
        cdef size_t at
        cdef Hits hits = Hits()
        cdef size_t found = 0
        cdef bint is_shared
        for at in range(self.count):
            found = seek_hit(values, found, self.items[at].doc)
            is_shared = found < values.count and values.items[found].doc == self.items[at].doc
            add_hit(hits, self.items[at].doc, values.items[found].score if is_shared else NAN)
        return hits


def hits_of(list docs not None, double score):
    cdef Hits hits = Hits()
    for doc in docs:
        add_hit(hits, doc, score)
    return hits.settle(MAX)


cdef void _sort(Hits hits) noexcept:
    """Sorts stably. Most lists are a few sorted runs."""
    cdef size_t[MERGED_RUNS_MAX] ends
    cdef size_t at, runs = 0
    for at in range(1, hits.count):
        if hits.items[at].doc < hits.items[at - 1].doc:
            ends[runs] = at
            runs += 1
            if runs == MERGED_RUNS_MAX:
                _radix_sort(hits)
                return
    ends[runs] = hits.count
    for at in range(runs):
        _merge(hits.items, ends[at], ends[at + 1] - ends[at])


cdef void _merge(Hit* items, size_t left, size_t right) noexcept:
    """Merges two adjacent runs of these lengths."""
    cdef Hit* second = <Hit*> memcpy(allocate(right * sizeof(Hit)), items + left, right * sizeof(Hit))
    while right:
        while left and items[left - 1].doc > second[right - 1].doc:
            left -= 1
            items[left + right] = items[left]
        right -= 1
        items[left + right] = second[right]
    free(second)


cdef void _radix_sort(Hits hits) noexcept:
    cdef size_t[DIGITS] starts
    cdef size_t at, total, count = hits.count
    cdef Hit* items = hits.items
    cdef Hit* other = <Hit*> allocate(count * sizeof(Hit))
    cdef uint32_t bits = 0
    cdef int shift = 0
    for at in range(count):
        bits |= items[at].doc ^ items[0].doc
    while shift < 32 and bits >> shift:
        memset(starts, 0, sizeof(starts))
        for at in range(count):
            starts[items[at].doc >> shift & (DIGITS - 1)] += 1
        total = 0
        for at in range(<size_t> DIGITS):
            starts[at], total = total, total + starts[at]
        for at in range(count):
            total = items[at].doc >> shift & (DIGITS - 1)
            other[starts[total]] = items[at]
            starts[total] += 1
        items, other, shift = other, items, shift + DIGIT_BITS
    free(other)
    hits.items, hits.capacity = items, count
