"""See held.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.client.output cimport Output
from node.client.topics cimport Topic
from node.engine.core.buffer cimport Buffer


cdef struct ReplyBatch:  # the replies to the writes of one turn, some to its reads, or the reply to a forwarded request
    Topic clients  # that have any
    ReplyBatch* next  # for whoever decides when they leave, like the next four
    int64_t offset, fed, since_ms, ran_ms
    bint awaits_replicas  # as of when its requests ran; else only the append-only file
    size_t uses  # one for each write, and one until it is released
    int writes  # replies that are not errors
    bint is_released
    Buffer replacement  # to send in place of those; empty: none


cdef struct HeldOutput:  # a client's output from its first held reply on; all zeros: none
    Output output
    Buffer writes
    size_t first  # of the writes


cdef struct ReplyBacklog:  # the replacements that have yet to move to a client's output
    size_t ready_bytes
    size_t waiting_bytes  # behind a batch that is not released
    bint is_waiting  # the given batch is behind one too


cdef ReplyBatch* new_batch() noexcept nogil
cdef void release_batch(ReplyBatch* batch) noexcept nogil
cdef bint hold_reply(HeldOutput* held, ReplyBatch* batch, size_t offset, size_t size, bint is_error) noexcept nogil
cdef void cancel_replacements(HeldOutput* held, size_t offset) noexcept nogil
cdef void insert_before_last(HeldOutput* held, const char* data, size_t size) noexcept nogil
cdef void release_held(HeldOutput* held, Output* output) noexcept nogil
cdef bint is_next(const HeldOutput* held, const ReplyBatch* batch) noexcept nogil
cdef ReplyBacklog backlog_of(const HeldOutput* held, const ReplyBatch* batch) noexcept nogil
cdef void drop_held(HeldOutput* held) noexcept nogil
