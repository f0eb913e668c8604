# cython: language_level=3
"""Per-request and per-turn counters, kept where the data plane can update them cheaply."""


cdef class Counters:
    """`batches` counts reads that contained complete requests, and `requests` counts those requests.

    `approached_keys` were prefetched into the CPU cache before their commands ran, in `approached_batches`.
    The reactor's `turns` took `turns_ns` in total; `serving_turns` counts the turns that had requests.
    """

    def reset_counters(self) -> None:
        self.commands_processed = self.commands_ns = 0
        self.reads_processed = self.writes_processed = self.input_bytes = self.output_bytes = 0
        self.approached_batches = self.approached_keys = 0
        self.batches = self._batches_then = self.requests = 0
        self.turns = self.serving_turns = self.turns_ns = 0
