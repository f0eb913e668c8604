# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What the files of the data plane share: the request at hand, its session, and what is due because of those before.

serving.pyx shows the way of a request. Each file beside it has functions for one step, which work on this.
"""

from node.compiled.invalidation cimport Invalidation
from node.compiled.io_threads cimport IoThreads
from node.compiled.request cimport WORDS_MAX, Request
from node.engine.memory cimport allocate, free, is_exhausted
from node.engine.records cimport STRING_BYTES_MAX


cdef class Native:
    pass


cdef class Plane(Request):
    """One per node."""

    def __cinit__(self):
        self._buffer = self._input = <char*> allocate(INPUT_BYTES_MAX)
        self.make_room(WORDS_MAX)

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
        """Looks at what is wanted to be known of calls."""
        self._slow_ns, self._by_run = self._timing.slow_ns, self._timing.by_run
        self._costs = self._look.costs
        self._large_request, self._large_reply = self._look.request_bytes, self._look.reply_bytes
        self._look_above = min(PIECE_BYTES, max(self._look.from_bytes, 1) - 1)

    def follow_tracking(self, Invalidation invalidation not None, noticed):
        """`noticed` is what it is among those who watch changes."""
        self._invalidation, self._noticed = invalidation, noticed

    cdef int begin_turn(self) except -1:
        """Looks at what may be another in every turn. Raises MemoryError when the node has to end for want of it."""
        if is_exhausted():
            raise MemoryError
        self.now_ms = self._now.now_ms
        return 0

    cdef int reply_bulk(self, const char* data, size_t size) noexcept nogil:
        """Lends what is long, and stays where it is until something changes: a record, which may move to get a note of its use, does
        not.
        """
        cdef Lent* lent
        if size <= STRING_BYTES_MAX or not self._may_lend or self.in_unit or self._lent_count == LENT_MAX:
            return Request.reply_bulk(self, data, size)
        if self._running is None or not self._running.lends:
            return Request.reply_bulk(self, data, size)
        self.reply_length(c"$", size)
        lent = &self._lent[self._lent_count]
        lent.at, lent.start, lent.size = self.out_bytes, data, size
        self._lent_count += 1
        self._lent_bytes += size
        return self.reply(b"\r\n", 2)
