# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Which of very many patterns match a channel.

Testing every pattern costs each message a millisecond per few thousand patterns. But most patterns start or
end with literal text (`news.*`, `*:expired`), and a matching channel must start or end with the same text. So
patterns are indexed by the text before their first special character or, if that is empty, by the text after
their last. A channel is looked up once for each text length in use, and only the patterns found are tested.
The remaining patterns (`*a*`) are always tested.
"""

from node.engine.core.glob cimport matches

import re

cdef object _find_special = re.compile(rb"[*?\[\\]").search


cdef class Patterns:
    def __cinit__(self):
        self._heads, self._tails, self._head_lengths, self._tail_lengths = {}, {}, {}, {}

    def add(self, bytes pattern not None):
        """The pattern must not be in the set yet."""
        texts, lengths, text = self._index_of(pattern)
        if text not in texts:
            texts[text] = {}
            lengths[len(text)] = lengths.get(len(text), 0) + 1
        texts[text][pattern] = None

    def remove(self, bytes pattern not None):
        """The pattern must be in the set."""
        texts, lengths, text = self._index_of(pattern)
        del texts[text][pattern]
        if not texts[text]:
            del texts[text]
            lengths[len(text)] -= 1
            if not lengths[len(text)]:
                del lengths[len(text)]

    def _index_of(self, bytes pattern):
        special = _find_special(pattern)
        head = pattern if special is None else pattern[:special.start()]
        if head or b"[" in pattern or b"\\" in pattern:
            return self._heads, self._head_lengths, head
        return self._tails, self._tail_lengths, pattern[max(pattern.rfind(b"*"), pattern.rfind(b"?")) + 1:]

    cpdef list match(self, bytes channel):
        """The patterns that match, in no particular order."""
        cdef list found = []
        cdef Py_ssize_t length, size = len(channel)
        for length in self._head_lengths:
            if length <= size:
                _test(self._heads.get(channel[:length]), channel, found)
        for length in self._tail_lengths:
            if length <= size:
                _test(self._tails.get(channel[size - length:]), channel, found)
        return found


cdef int _test(dict patterns, bytes channel, list found) except -1:
    cdef bytes pattern
    if patterns is not None:
        for pattern in patterns:
            if matches(pattern, len(pattern), channel, len(channel), False):
                found.append(pattern)
    return 0
