# cython: language_level=3
"""Per-request and per-turn counters, kept where compiled code can update them cheaply."""

from libc.string cimport memchr

cdef enum:
    ERROR_CODES_MAX = 128


cdef class Counters:
    """`batches` counts reads that contained complete requests, and `requests` counts those requests.

    `prefetched_keys` were prefetched into the CPU cache before their commands ran, in `prefetched_batches`.
    `errors` counts error replies by their code. The event loop's `turns` took `turns_ns` in total; `serving_turns`
    counts the turns that had requests.
    """

    def reset_counters(self) -> None:
        self.commands_processed = self.commands_ns = 0
        self.reads_processed = self.writes_processed = self.input_bytes = self.output_bytes = 0
        self.prefetched_batches = self.prefetched_keys = 0
        self.batches = self._batches_then = self.requests = 0
        self.turns = self.serving_turns = self.turns_ns = 0
        self.connections_received = self.connections_rejected = self.error_replies = 0
        self.errors = {}

    def add_error(self, bytes text not None):
        """`text` is an error reply without its dash; its first word is the code."""
        self.count_error(text, len(text))

    cdef int count_error(self, const char* text, size_t size) except -1:
        cdef const char* space = <const char*> memchr(text, c" ", size)
        cdef bytes code = text[:size if space == NULL else space - text]
        self.error_replies += 1
        if len(self.errors) < ERROR_CODES_MAX or code in self.errors:
            self.errors[code] = self.errors.get(code, 0) + 1
        return 0
