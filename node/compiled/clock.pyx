# cython: language_level=3
"""The time of the turn. The reactor reads it anew in each millisecond, for which Python would take as long as for ten commands."""


cdef class Clock:
    """`now_ms` is Unix time in milliseconds as of the last `update()`."""

    cdef public object now_ms
    cdef dict __dict__  # so that it can be stopped, by another `update`

    def __init__(self):
        self.update()

    def update(self):
        cdef timespec now = time_of_day()
        self.now_ms = <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000
        return self.now_ms
