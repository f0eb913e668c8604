# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""State shared by the data plane's modules: the current request, its session, and pending work.

serving.pyx shows the path of a request. Each neighbouring file implements one step on this state.
"""

from node.dispatch.invalidation cimport Invalidation
from node.net.io_threads cimport IoThreads
from node.compiled.request cimport ARGS_MAX, Request
from node.engine.memory cimport allocate, free, is_exhausted
from node.engine.records cimport STRING_BYTES_MAX


cdef enum:
    UNCHECKED_BYTES_MAX = 4 << 20  # of lent values: what the socket does not accept is copied, and needs memory


cdef class Native:
    pass


cdef class Plane(Request):
    """One per node."""

    def __cinit__(self):
        self._buffer = self._input = <char*> allocate(INPUT_BYTES_MAX)
        self.reserve_args(ARGS_MAX)

    def __dealloc__(self):
        free(self._buffer)

    def __init__(
        self, clock, stats, changes, after, timing, closer_look, pushes, encoded, list with_output, IoThreads io, UseClock uses
    ):
        self.with_output = with_output
        self._encoded = encoded
        self._now = clock
        self._stats = stats
        self._changes = changes
        self._after = after
        self._sinks = after.sinks
        self._watchers = after.watchers
        self._waited, self._watched = after.waited, after.watched
        self._timing = timing
        self._pushes = pushes
        self._declared = {}
        self._natives = []
        self._unit = bytearray()
        self._io = io
        self._uses = uses
        self._from_threads = []
        self._look = closer_look
        timing.on_change.append(self._follow_observers)
        closer_look.on_change.append(self._follow_observers)
        self._follow_observers()

    def _follow_observers(self):
        """Reloads the settings that say what to measure and log about calls."""
        self._slow_ns, self._by_run = self._timing.slow_ns, self._timing.by_run
        self._costs = self._look.costs
        self._large_request, self._large_reply = self._look.request_bytes, self._look.reply_bytes
        self._look_above = min(PIECE_BYTES, max(self._look.from_bytes, 1) - 1)

    def follow_tracking(self, Invalidation invalidation not None, noticed):
        """`noticed` is the callback of `invalidation` in the list of change watchers."""
        self._invalidation, self._noticed = invalidation, noticed

    cdef int begin_turn(self) except -1:
        """Refreshes per-turn state. Raises MemoryError if the node is out of memory and must exit."""
        if is_exhausted():
            raise MemoryError
        self.now_ms = self._now.now_ms
        return 0

    cdef void drop_reply(self, size_t start) noexcept nogil:
        while self._lent_count and self._lent[self._lent_count - 1].at > start:
            self._lent_count -= 1
            self._lent_bytes -= self._lent[self._lent_count].size
        Request.drop_reply(self, start)

    cdef int reply_bulk(self, const char* data, size_t size) noexcept nogil:
        """References a long value instead of copying it, if it will not move until data changes.

        A value stored inside its record is copied: the record may move when an access is recorded.
        """
        cdef Lent* lent
        if size <= STRING_BYTES_MAX or not self._may_lend or self.in_unit or self._lent_count == LENT_MAX:
            return Request.reply_bulk(self, data, size)
        if self._running is None or not self._running.lends or not self.may_cut:
            return Request.reply_bulk(self, data, size)
        if self._lent_bytes + size > UNCHECKED_BYTES_MAX and not self._may_grow(self._lent_bytes + size):
            self.is_cut = True
            return 0
        self.reply_length(c"$", size)
        lent = &self._lent[self._lent_count]
        lent.at, lent.start, lent.size = self.out_bytes, data, size
        self._lent_count += 1
        self._lent_bytes += size
        return self.reply(b"\r\n", 2)
