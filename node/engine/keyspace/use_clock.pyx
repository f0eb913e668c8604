# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A key's LRU/LFU data: 32 bits that say when it was last used, or how often.

The upper 3 bits number the observation period, and each policy change starts a new period. A value from
another period is ignored, so old values need not be cleared. (Numbers repeat after seven changes; the value of
a key that was unused all that time may then count again.) A value of 0 is ignored too.

For LRU, the other 29 bits are the time of last use in tenths of a second. For LFU they are the minute of last
use, and a counter in the low 8 bits. The counter grows with a probability that falls with its value, and
drops by one every `lfu-decay-time` minutes. Times wrap around, and half of the range counts as past: 310 days
for LRU, two years for LFU.

A key without a value counts as unused since the period started (or has the frequency of a new key), so an idle
time is never overstated.

Source: https://redis.io/docs/reference/eviction/, "The new LFU mode".
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.base.parallel cimport is_parallel, this_thread


cdef enum:
    INITIAL = 5  # the counter of a new key
    MOST = 255
    TICK_MS = 100
    MINUTE_MS = 60000
    NUMBER_SHIFT = 29
    TICKS = 1 << 29  # the range in which times wrap around
    MINUTES = 1 << 21
    IDLE_MAX_S = 300 * 86400


cdef int64_t _stepped_ms = 0  # one wall clock serves the whole process


def follow_step(int64_t stepped_ms):
    """Takes `Clock.stepped_ms`. Callers pass Unix time, and values hold steady time."""
    global _stepped_ms
    _stepped_ms = stepped_ms


cdef inline int64_t _passed(int64_t since, int64_t now, int64_t ring) noexcept nogil:
    """The time elapsed from `since` to `now`, modulo `ring`; 0 if `since` is later."""
    cdef int64_t passed = (now - since) & (ring - 1)
    return passed if passed < ring >> 1 else 0


@cython.final
cdef class UseClock:
    """Creates and reads LRU/LFU values. `observed` says what they track."""

    def __init__(self, rng):
        self._chance = rng.getrandbits(64) | 1

    cpdef void observe(self, int observed, int64_t now_ms) noexcept nogil:
        """Starts a new observation period."""
        self.observed = observed
        self._number = self._number % 7 + 1
        self._since_ms = now_ms - _stepped_ms

    def set_pace(self, int64_t log_factor, int64_t decay_minutes):
        """Sets how slowly a counter grows, and after how many minutes it drops by one (0: never)."""
        self._log_factor, self._decay_minutes = log_factor, decay_minutes

    cpdef uint32_t made(self, int64_t now_ms, int64_t idle_s=-1, int64_t frequency=-1) noexcept nogil:
        """The LRU/LFU value for a key created now, optionally with an idle time or counter from elsewhere.

        A negative value means not given. The value that is not being tracked is ignored.
        """
        cdef int64_t ticks
        now_ms -= _stepped_ms
        if self.observed == TIMES:
            ticks = min(max(idle_s, 0), IDLE_MAX_S) * 1000 // TICK_MS
            return self._number << NUMBER_SHIFT | <uint32_t> ((now_ms // TICK_MS - ticks) & (TICKS - 1))
        ticks = now_ms // MINUTE_MS & (MINUTES - 1)
        return self._number << NUMBER_SHIFT | <uint32_t> (ticks << 8 | (INITIAL if frequency < 0 else frequency))

    cpdef uint32_t used(self, uint32_t lru, int64_t now_ms, bint creates, bint touches) noexcept nogil:
        """The LRU/LFU value of a key after a command on it.

        With `creates` (a write), a key without a value counts as new. Without `touches`, other keys keep their value.
        """
        cdef int64_t counter
        if creates and lru >> NUMBER_SHIFT != self._number:
            return self.made(now_ms)
        if not touches or (self.ignores_reads and not creates):
            return lru
        if self.observed == TIMES:
            return self.made(now_ms)
        counter = self.frequency(lru, now_ms)
        return self.made(now_ms, -1, counter + self._grows(counter))

    cdef bint _grows(self, int64_t counter) noexcept nogil:
        """Whether this access increments the counter."""
        cdef uint64_t* chance = &this_thread().random if is_parallel else &self._chance
        if counter <= INITIAL or counter == MOST:
            return counter != MOST
        # xorshift64: George Marsaglia, "Xorshift RNGs", 2003
        chance[0] ^= chance[0] << 13
        chance[0] ^= chance[0] >> 7
        chance[0] ^= chance[0] << 17
        return (chance[0] >> 11) * (1.0 / (<uint64_t> 1 << 53)) * ((counter - INITIAL) * self._log_factor + 1) < 1

    cpdef int64_t idle_ms(self, uint32_t lru, int64_t now_ms) noexcept nogil:
        """How long a key has been unused. Valid while times are tracked."""
        now_ms -= _stepped_ms
        if lru >> NUMBER_SHIFT != self._number:
            return max(now_ms - self._since_ms, 0)
        return _passed(lru & (TICKS - 1), now_ms // TICK_MS, TICKS) * TICK_MS

    cpdef int64_t frequency(self, uint32_t lru, int64_t now_ms) noexcept nogil:
        """A key's current counter, 0 to 255. Valid while frequencies are tracked."""
        cdef int64_t counter = INITIAL, minute = self._since_ms // MINUTE_MS
        if lru >> NUMBER_SHIFT == self._number:
            counter, minute = lru & 255, lru >> 8
        if not self._decay_minutes:
            return counter
        return max(counter - _passed(minute, (now_ms - _stepped_ms) // MINUTE_MS, MINUTES) // self._decay_minutes, 0)

    cpdef int64_t rank(self, uint32_t lru, int64_t now_ms) noexcept nogil:
        """A key's eviction priority: higher the longer it is unused, or the less often it is used.

        Ranks computed at different times are comparable.
        """
        if self.observed == TIMES:
            return self.idle_ms(lru, now_ms) - (now_ms - _stepped_ms)
        return -self.frequency(lru, now_ms)
