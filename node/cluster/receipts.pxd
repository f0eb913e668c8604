"""See receipts.pyx."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.dispatch.call cimport Call
from node.engine.core.buffer cimport Buffer


cdef struct Receipts:  # all zeros: none is awaited
    Buffer messages  # a `Pending` for each, oldest first
    uint64_t base  # the number of the first one in that buffer
    size_t done  # how many at its start have been released


cdef struct Outstanding:  # the receipts that one peer has yet to send
    uint64_t number  # of the message that the next one is for
    size_t awaited, abandoned  # one of them is 0
    int silent_checks


cdef bint expect_receipt(Receipts* receipts, Outstanding* peer) noexcept nogil
cdef void await_receipts(Receipts* receipts, Call call, size_t start, int64_t count, int peers) noexcept nogil
cdef void add_receipt(Receipts* receipts, Outstanding* peer, uint32_t count) noexcept nogil
cdef void abandon_receipts(Receipts* receipts, Outstanding* peer) noexcept nogil
