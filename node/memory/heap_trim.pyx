# cython: language_level=3, boundscheck=False, wraparound=False
"""Returns the free pages of the C library's heap to the kernel, in slices. Buffers and long strings leave them behind.

`malloc_trim` does that in one call, which takes milliseconds per 100 MB and locks the heap. So we allocate the free chunks
ourselves, the largest first, give back their pages, and free them when there are no more. The heap has no free chunk of a size
once an allocation ends beyond the program break. With an allocator that does not use the break, there is nothing to do.
"""

from libc.stdint cimport int64_t
from libc.stdlib cimport free, malloc

from node.base.clock cimport now_ns
from node.base.platform cimport program_break
from node.engine.core.memory cimport give_pages


cdef enum:
    PIECE_BYTES_MAX = 1 << 20
    PIECE_BYTES_MIN = 1 << 14
    EARLY_BYTES = 64 << 20  # the heap starts at most this far below the break at import


cdef size_t _lowest = max(program_break(), <size_t> EARLY_BYTES) - EARLY_BYTES


cdef class HeapTrim:
    """One sweep over the heap."""

    cdef size_t _end  # the break at the start
    cdef size_t _piece_bytes
    cdef void** _taken  # each piece starts with the address of the one taken before it

    def __cinit__(self):
        self._end = program_break()
        self._piece_bytes = PIECE_BYTES_MAX if self._end else 0

    def __dealloc__(self):
        while self._taken != NULL:
            self._free_piece()

    def run(self, int64_t slice_us):
        """Works for about `slice_us` microseconds; returns whether anything is left."""
        cdef int64_t end_ns = now_ns() + 1000 * slice_us
        while self._piece_bytes >= PIECE_BYTES_MIN or self._taken != NULL:
            if self._piece_bytes >= PIECE_BYTES_MIN:
                self._take_piece()
            else:
                self._free_piece()
            if now_ns() >= end_ns:
                return True
        return False

    cdef void _take_piece(self) noexcept:
        cdef void** piece = <void**> malloc(self._piece_bytes)
        if piece != NULL:
            give_pages(<char*> (piece + 1), self._piece_bytes - sizeof(void*))
            piece[0] = self._taken
            self._taken = piece
        if piece == NULL or not _lowest <= <size_t> piece <= self._end - self._piece_bytes:
            self._piece_bytes >>= 2

    cdef void _free_piece(self) noexcept:
        cdef void** piece = self._taken
        self._taken = <void**> piece[0]
        free(piece)
