# cython: language_level=3
"""The cached time of a turn, so that a command costs no system call. The event loop updates it each millisecond.

There are two times. *Unix time* is the wall clock, which anybody may set: it is for expiry times and for
timestamps that are shown or sent. *Steady time* is for every timeout, pause, period and age. It starts at Unix
time, ignores steps of the wall clock, never goes backwards, and counts time in suspend.

The kernel keeps the wall clock at a constant offset from the boot clock, so a change in that offset is a step.
"""

from node.base.atomics cimport peek_int64, poke_int64


cdef extern from "<time.h>":
    int CLOCK_BOOTTIME

cdef int64_t MS = 1000000  # nanoseconds


cdef inline int64_t _read_ns(int clock) noexcept nogil:
    cdef timespec now
    clock_gettime(clock, &now)
    return <int64_t> now.tv_sec * 1000000000 + now.tv_nsec


cdef inline int64_t _unix_ns() noexcept nogil:
    return _read_ns(CLOCK_REALTIME) + peek_int64(&wall_offset_ns)


cdef class Clock:
    """The cached time. `now_ms` is Unix time and `steady_ms` steady time, in milliseconds, as of the last update."""

    def __init__(self):
        cdef int64_t before_ns = _read_ns(CLOCK_BOOTTIME), unix_ns = _unix_ns()
        self._least_ns, self._most_ns = unix_ns - _read_ns(CLOCK_BOOTTIME), unix_ns - before_ns
        self.now_ms = self._latest_ms = unix_ns // MS
        self.on_step = []

    @property
    def steady_ms(self):
        return self.steady()

    def update(self):
        """Reads the clocks; returns Unix time."""
        self.refresh()
        return self.now_ms

    cdef int refresh(self) except -1 nogil:
        cdef int64_t before_ns = _read_ns(CLOCK_BOOTTIME), unix_ns = _unix_ns()
        cdef int64_t least_ns = unix_ns - _read_ns(CLOCK_BOOTTIME), most_ns = unix_ns - before_ns
        cdef int64_t now_ms = unix_ns // MS, stepped_ms = self.stepped_ms
        if self.is_stopped:
            return 0
        if most_ns < self._least_ns - MS or least_ns > self._most_ns + MS:
            stepped_ms += (least_ns - self._least_ns) // MS
            self._least_ns, self._most_ns = least_ns, most_ns
        self._latest_ms = max(self._latest_ms, now_ms - stepped_ms)
        poke_int64(&self.now_ms, now_ms)  # workers read it without a lock
        if self.stepped_ms != now_ms - self._latest_ms:
            self.stepped_ms = now_ms - self._latest_ms
            with gil:
                self._stepped()
        return 0

    def set_offset(self, int64_t offset_ms):
        """Puts Unix time `offset_ms` ahead of the system's, for tests. Every clock of the process sees a step."""
        poke_int64(&wall_offset_ns, offset_ms * MS)
        self.refresh()

    def _stepped(self):
        for notify in self.on_step:
            notify(self.stepped_ms)

    def update_steady(self):
        """Reads the clocks; returns steady time."""
        self.update()
        return self.steady_ms

    def steady_after(self, int64_t delay_ms):
        """The steady time `delay_ms` after the last update, at most the largest that 64 bits hold."""
        return self.after(delay_ms)
