"""Reads the system clocks; see clock.pyx for the cached time."""

from libc.stdint cimport INT64_MAX, int64_t

from node.base.atomics cimport peek_int64


cdef extern from "<time.h>" nogil:
    """
    #ifdef __APPLE__  /* its monotonic clock counts time in suspend, and is not that of Python's time.monotonic */
    #define SHOAL_MONOTONIC CLOCK_UPTIME_RAW
    #define CLOCK_BOOTTIME CLOCK_MONOTONIC
    #else
    #define SHOAL_MONOTONIC CLOCK_MONOTONIC
    #endif
    """
    struct timespec:
        long tv_sec
        long tv_nsec
    int clock_gettime(int clock, timespec* now)
    int CLOCK_MONOTONIC "SHOAL_MONOTONIC", CLOCK_REALTIME


cdef int64_t wall_offset_ns  # added to the wall clock in the whole process; see `Clock.set_offset`


cdef inline int64_t now_ns() noexcept nogil:
    """Monotonic time, for measuring durations."""
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <int64_t> now.tv_sec * 1000000000 + now.tv_nsec


cdef inline timespec time_of_day() noexcept nogil:
    cdef timespec now
    cdef int64_t offset_ns = peek_int64(&wall_offset_ns)
    clock_gettime(CLOCK_REALTIME, &now)
    if offset_ns:
        offset_ns += now.tv_nsec
        now.tv_sec += <unsigned long long> offset_ns // 1000000000
        now.tv_nsec = <unsigned long long> offset_ns % 1000000000
    return now


cdef inline int64_t wall_ms() noexcept nogil:
    cdef timespec now = time_of_day()
    return <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000


cdef class Clock:
    cdef public int64_t now_ms
    cdef readonly int64_t stepped_ms  # the sum of the wall clock's steps: Unix time minus steady time
    cdef readonly list on_step  # called with the new `stepped_ms`
    cdef int64_t _least_ns, _most_ns  # bounds of the offset, since the process may be preempted between reads
    cdef int64_t _latest_ms
    cdef public bint is_stopped  # time passes only when `now_ms` is set

    cdef int refresh(self) except -1 nogil

    cdef inline int64_t steady(self) noexcept nogil:
        return self.now_ms - self.stepped_ms

    cdef inline int64_t after(self, int64_t delay_ms) noexcept nogil:
        return self.steady() + min(delay_ms, INT64_MAX - self.steady())
