"""See counters.pyx."""

from libc.stdint cimport int64_t

from node.base.parallel cimport add_count

cdef enum:
    ERROR_CODES_MAX = 128


cdef struct ErrorCount:
    char* code
    size_t size
    int64_t count


cdef class Counters:
    cdef public int64_t commands_processed, commands_ns
    cdef public int64_t reads_processed, writes_processed, input_bytes, output_bytes
    cdef public int64_t replication_input_bytes, replication_output_bytes
    cdef public int64_t batches, requests
    cdef public int64_t prefetched_batches, prefetched_keys
    cdef public int64_t turns, serving_turns, turns_ns
    cdef public int64_t connections_received, connections_rejected, error_replies
    cdef public int64_t evicted_keys
    cdef ErrorCount[ERROR_CODES_MAX] _errors
    cdef int _error_codes
    cdef int64_t _batches_then  # `batches` at the end of the last turn

    cdef void count_error(self, const char* text, size_t size) noexcept nogil

    cdef inline void prefetched(self, int keys) noexcept nogil:
        add_count(&self.prefetched_batches, 1)
        add_count(&self.prefetched_keys, keys)

    cdef inline void received(self, size_t size) noexcept nogil:
        """Counts one read of `size` bytes."""
        self.reads_processed += 1
        self.input_bytes += size

    cdef inline void sent(self, size_t size) noexcept nogil:
        """Counts one write of `size` bytes."""
        self.writes_processed += 1
        self.output_bytes += size

    cdef inline void turn_ended(self, int64_t took_ns) noexcept nogil:
        self.turns += 1
        self.turns_ns += took_ns
        self.serving_turns += self.batches != self._batches_then
        self._batches_then = self.batches
