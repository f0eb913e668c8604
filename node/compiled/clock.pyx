# cython: language_level=3
"""The cached time of a turn. The reactor updates it each millisecond; in Python that costs ten commands."""


cdef class Clock:
    """`now_ms` is Unix time in milliseconds as of the last `update()`."""

    cdef public object now_ms
    cdef dict __dict__  # so that the clock can be stopped by replacing `update`

    def __init__(self):
        self.update()

    def update(self):
        cdef timespec now = time_of_day()
        self.now_ms = <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000
        return self.now_ms
