"""See ranges.pyx."""

from node.engine.request cimport Request
from node.engine.zsets.value cimport ScoreRange


cdef bint read_scores(Request request, int low, int high, ScoreRange* scores) noexcept nogil
