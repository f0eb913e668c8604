# cython: language_level=3
"""Per-request and per-turn counters, kept where compiled code can update them cheaply."""

from libc.stdlib cimport free, malloc
from libc.string cimport memchr, memcmp, memcpy

from node.base.parallel cimport assert_node_locked


cdef class Counters:
    """Counters that compiled code updates.

    `batches` counts reads that contained complete requests, and `requests` counts those requests.

    `prefetched_keys` were prefetched into the CPU cache before their commands ran, in `prefetched_batches`.
    `errors` counts error replies by their code. The event loop's `turns` took `turns_ns` in total; `serving_turns`
    counts the turns that had requests.
    """

    def __dealloc__(self):
        _forget_errors(self)

    def reset_counters(self) -> None:
        self.commands_processed = self.commands_ns = 0
        self.reads_processed = self.writes_processed = self.input_bytes = self.output_bytes = 0
        self.prefetched_batches = self.prefetched_keys = 0
        self.batches = self._batches_then = self.requests = 0
        self.turns = self.serving_turns = self.turns_ns = 0
        self.connections_received = self.connections_rejected = self.error_replies = 0
        _forget_errors(self)

    @property
    def errors(self):
        return {each.code[:each.size]: each.count for each in self._errors[:self._error_codes]}

    cdef void count_error(self, const char* text, size_t size) noexcept nogil:
        """Counts an error by its code. `text` is an error reply without its dash; its first word is the code."""
        cdef const char* space = <const char*> memchr(text, c" ", size)
        cdef char* code
        cdef int number
        assert_node_locked()
        size = size if space == NULL else <size_t> (space - text)
        self.error_replies += 1
        for number in range(self._error_codes):
            if self._errors[number].size == size and memcmp(self._errors[number].code, text, size) == 0:
                self._errors[number].count += 1
                return
        if self._error_codes < ERROR_CODES_MAX and (code := <char*> malloc(size + 1)) != NULL:
            self._errors[self._error_codes] = ErrorCount(<char*> memcpy(code, text, size), size, 1)
            self._error_codes += 1


cdef void _forget_errors(Counters counters) noexcept:
    while counters._error_codes:
        counters._error_codes -= 1
        free(counters._errors[counters._error_codes].code)
