# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The iterators that a query is made of. Each reads the matches of a clause in a *window* of document numbers.

An intersection reads its rarest child first, and asks the others only for those documents, to which they skip.
An iterator keeps no pointer into the index, so writes and purges may come between two windows, and a window
may be read again.

Scores are added in the order of the query, never in that of rarity, so all nodes round them alike.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t

from node.search.index.documents cimport NO_DOC, View, was_current
from node.search.index.hits cimport MAX, SUM, Hits, add_hit, seek_hit
from node.search.index.numbers cimport Numbers, first_of
from node.search.index.terms cimport Occurrences, Terms

from operator import attrgetter

cdef enum:
    SKIP_WORK = 64  # a skip takes as long as reading so many entries

cdef object _estimate_of = attrgetter("estimate")


cdef class Matches:
    """The base class, which matches nothing.

    It has at most `estimate` matches. `work` is the number of entries that reading them all takes, and
    `check_work` that for checking one document. Unless it `has_scores`, they are 0.
    """

    cdef readonly double estimate, work, check_work
    cdef bint has_scores
    cdef uint32_t gap_low, gap_high  # a window that is known to have no match

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        """Returns a new list of the matches from `low` to before `high`. `among` has candidates in that window; None: all."""
        return Hits()


cdef inline bint _is_gap(Matches matches, uint32_t low, uint32_t high) noexcept:
    return matches.gap_low <= low and high <= matches.gap_high


cdef Hits _candidates(View view, uint32_t low, uint32_t high, Hits among, double score):
    cdef Hits hits = Hits()
    cdef size_t at
    cdef uint32_t doc
    if among is not None:
        for at in range(among.count):
            add_hit(hits, among.items[at].doc, score)
        return hits
    for doc in range(low, high):
        if was_current(view, doc):
            add_hit(hits, doc, score)
    return hits


@cython.final
cdef class Everything(Matches):
    """Matches all documents, with frequencies of 1."""

    cdef View _view

    def __cinit__(self, View view not None):
        self._view, self.check_work, self.has_scores = view, 1, True
        self.estimate = self.work = view.documents.end

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        return _candidates(self._view, low, high, among, 1)


@cython.final
cdef class Listed(Matches):
    """Matches that were collected beforehand."""

    cdef Hits _hits

    def __cinit__(self, Hits hits not None, bint has_scores=False):
        self._hits, self.check_work, self.has_scores = hits, 1, has_scores
        self.estimate = self.work = hits.count

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = Hits(), all = self._hits
        cdef size_t at = seek_hit(all, 0, low), candidate
        if among is None:
            for at in range(at, seek_hit(all, at, high)):
                add_hit(hits, all.items[at].doc, all.items[at].score if self.has_scores else 0)
            return hits
        for candidate in range(among.count):
            at = seek_hit(all, at, among.items[candidate].doc)
            if at < all.count and all.items[at].doc == among.items[candidate].doc:
                add_hit(hits, all.items[at].doc, all.items[at].score if self.has_scores else 0)
        return hits


@cython.final
@cython.no_gc
cdef class Term(Matches):
    """The documents with a word or tag, and its frequency in each. See terms.pyx for `weights`."""

    cdef Terms _terms
    cdef View _view
    cdef bytes _name, _weights

    def __cinit__(self, Terms terms not None, View view not None, bytes name not None, bytes weights):
        self._terms, self._view, self._name, self._weights = terms, view, name, weights
        self.check_work, self.has_scores = SKIP_WORK, weights is not None
        self.gap_high = terms.measure(name, &self.estimate, &self.work)

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = Hits()
        if not _is_gap(self, low, high) and (among is None or among.count):
            self.gap_low, self.gap_high = high, self._terms.read(self._name, self._view, self._weights, low, high, among, hits)
        return hits


@cython.final
cdef class Between(Matches):
    """Checks the first value of each candidate."""

    cdef Numbers _numbers
    cdef View _view
    cdef double _least, _most

    def __cinit__(self, Numbers numbers not None, View view not None, double least, double most, double estimate):
        self._numbers, self._view, self._least, self._most = numbers, view, least, most
        self.estimate, self.work, self.check_work = estimate, view.documents.end, 1

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = _candidates(self._view, low, high, among, 0)
        cdef size_t at, kept = 0
        cdef double value
        for at in range(hits.count):
            value = first_of(self._numbers, hits.items[at].doc)
            hits.items[kept] = hits.items[at]
            kept += (self._least <= value) & (value <= self._most)
        hits.count = kept
        return hits


@cython.final
@cython.no_gc
cdef class Scored(Matches):
    """Passes the matches of its child, and the `arguments`, to a function that changes their scores."""

    cdef Matches _child
    cdef object _function
    cdef tuple _arguments

    def __cinit__(self, Matches child not None, function, *arguments):
        self._child, self._function, self._arguments = child, function, arguments
        self.estimate, self.work, self.check_work, self.has_scores = child.estimate, child.work, child.check_work, child.has_scores
        self.gap_low, self.gap_high = child.gap_low, child.gap_high

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = self._child.read(low, high, among)
        self.gap_low, self.gap_high = self._child.gap_low, self._child.gap_high
        return self._function(hits, *self._arguments) if hits.count else hits


@cython.final
cdef class Complement(Matches):
    """The documents that its child does not match. If that `is_optional`, also those that it does, with their scores."""

    cdef Matches _child
    cdef View _view
    cdef bint _is_optional

    def __cinit__(self, View view not None, Matches child not None, bint is_optional=False):
        self._view, self._child, self._is_optional, self.has_scores = view, child, is_optional, is_optional
        self.estimate, self.work, self.check_work = view.documents.end, view.documents.end + child.work, 1 + child.check_work

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        return _candidates(self._view, low, high, among, 0).join(self._child.read(low, high, among), self._is_optional, True, True)


@cython.final
cdef class Union(Matches):
    """Matches what any of its children matches. A score is the sum of those of its children, unless it `takes_highest`."""

    cdef list _children
    cdef bint _takes_highest

    def __cinit__(self, list children not None, bint takes_highest):
        cdef Matches child
        self._children, self._takes_highest = children, takes_highest
        for child in children:
            self.estimate += child.estimate
            self.work += child.work + SKIP_WORK
            self.check_work += child.check_work
            self.has_scores |= child.has_scores

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = None
        cdef Matches child
        cdef uint32_t following = NO_DOC
        for child in self._children:
            if not _is_gap(child, low, high):
                hits = child.read(low, high, among) if hits is None else hits.extend(child.read(low, high, among))
            following = min(following, child.gap_high if child.gap_low <= high else 0)
        self.gap_low, self.gap_high = high, following
        return Hits() if hits is None else hits.settle(MAX if self._takes_highest else SUM)


@cython.final
cdef class Intersection(Matches):
    cdef list _by_rarity, _scoring

    def __cinit__(self, list children not None):
        cdef Matches child, rarest
        self._by_rarity = sorted(children, key=_estimate_of)
        self._scoring = [child for child in children if child.has_scores]
        rarest = self._by_rarity[0]
        self.estimate, self.has_scores = rarest.estimate, len(self._scoring) > 0
        for child in children:
            self.work += child.work if child is rarest else min(child.work, rarest.estimate * child.check_work)
            self.check_work += child.check_work

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Matches child
        cdef dict scores = {}
        for child in self._by_rarity:
            among = child.read(low, high, among)
            if not among.count:
                return among
            if child.has_scores:
                scores[child] = among
        if scores:
            among = _candidates(None, low, high, among, 0)
            for child in self._scoring:
                among.join(scores[child], True, False, True)
        return among


@cython.final
cdef class Phrase(Matches):
    """The matches of its child in which at most `slop` other words are between the `words`. Each is a list of `Term`s."""

    cdef Matches _child
    cdef list _words
    cdef double _slop
    cdef bint _in_order

    def __cinit__(self, Matches child not None, list words not None, double slop, bint in_order):
        self._child, self._words, self._slop, self._in_order = child, words, slop, in_order
        self.estimate, self.work, self.check_work = child.estimate, 2 * child.work, 2 * child.check_work
        self.has_scores = child.has_scores

    cpdef Hits read(self, uint32_t low, uint32_t high, Hits among):
        cdef Hits hits = self._child.read(low, high, among)
        cdef size_t at, kept = 0
        cdef Occurrences word
        cdef list words = []
        cdef Term term
        if not hits.count:
            return hits
        for terms in self._words:
            word = Occurrences()
            for term in terms:
                if not _is_gap(term, low, high):
                    word.add(term._terms, term._name, term._weights)
            words.append(word)
        cdef double span = self._slop + len(words) - 1
        for at in range(hits.count):
            for word in words:
                if not word.seek(hits.items[at].doc):
                    break
            else:
                hits.items[kept] = hits.items[at]
                kept += _are_in_order(words, span) if self._in_order else _are_near(words, span)
        hits.count = kept
        return hits


cdef bint _are_in_order(list words, double span) noexcept:
    """Whether the words follow each other, the last at most `span` positions after the first."""
    cdef Occurrences first = <Occurrences> words[0], word
    cdef Py_ssize_t at
    cdef int64_t last
    while True:
        last = first.position
        for at in range(1, len(words)):
            word = <Occurrences> words[at]
            while word.position <= last:
                if not word.advance():
                    return False
            last = word.position
        if last - first.position <= span:
            return True
        if not first.advance():
            return False


cdef bint _are_near(list words, double span) noexcept:
    """Like `_are_in_order`, in any order."""
    cdef Occurrences first, word
    cdef Py_ssize_t at
    cdef int64_t last
    while True:
        first = <Occurrences> words[0]
        last = first.position
        for at in range(1, len(words)):
            word = <Occurrences> words[at]
            if word.position < first.position:
                first = word
            last = max(last, word.position)
        if last - first.position <= span:
            return True
        if not first.advance():
            return False


def union_of(list children not None, bint takes_highest=False):
    children = [child for child in children if (<Matches?> child).estimate]
    return children[0] if len(children) == 1 else Union(children, takes_highest)


def intersection_of(list children not None):
    return children[0] if len(children) == 1 else Intersection(children)
