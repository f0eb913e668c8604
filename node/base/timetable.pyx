# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Timers ordered by due time: the compiled part of `node.base.timers`.

A worker that waits for jobs starts a timer with each request and cancels it with each reply. So a timer knows
its index in the heap, and cancelling removes it at once.
"""

from cpython.list cimport PyList_GET_SIZE
from libc.math cimport INFINITY
from libc.stdint cimport int64_t


cdef inline bint _is_before(Timer timer, Timer other) noexcept:
    return timer.at_ms < other.at_ms or (timer.at_ms == other.at_ms and timer._number < other._number)


cdef class Timer:
    """One scheduled callback; `cancel()` forgets it."""

    cpdef cancel(self):
        """Does nothing if the timer has already fired or been cancelled."""
        if self.callback is not None:
            self._timetable._remove(self)


cdef class Timetable:
    """A heap of timers by steady time in milliseconds; equal times keep their order of creation.

    The timer task sleeps until `wakes_ms`. That may be too early after a timer was cancelled, but never too
    late: an earlier timer calls `wake`.
    """

    def __init__(self):
        self._heap = []
        self.wakes_ms = INFINITY

    def __len__(self):
        return PyList_GET_SIZE(self._heap)

    cpdef Timer at(self, int64_t at_ms, callback):
        """Calls `callback` at `at_ms`, but not before the task's next turn."""
        cdef Timer timer = Timer()
        timer.at_ms, timer.callback, timer._timetable = at_ms, callback, self
        self._last += 1
        timer._number = self._last
        self._heap.append(timer)
        self._rise(timer, PyList_GET_SIZE(self._heap) - 1)
        if at_ms < self.wakes_ms:
            self.wakes_ms = at_ms
            self.wake()
        return timer

    def wake(self):
        """Hook for waking the sleeping task."""

    def will_wake(self, int64_t now_ms):
        """The time to sleep until; infinity without a timer.

        A future wake-up time is kept even if its timer was cancelled. Otherwise a worker would wake the task
        each time it blocks while no other is blocked.
        """
        if self.wakes_ms <= now_ms or self.wakes_ms == INFINITY:
            self.wakes_ms = <double> (<Timer> self._heap[0]).at_ms if self._heap else <double> INFINITY
        return self.wakes_ms

    def take_due(self, int64_t now_ms):
        """Removes the first timer and returns its callback if it is due, else None."""
        cdef Timer timer
        if not self._heap:
            return None
        timer = self._heap[0]
        if timer.at_ms > now_ms:
            return None
        callback = timer.callback
        self._remove(timer)
        return callback

    cdef int _rise(self, Timer timer, Py_ssize_t position) except -1:
        cdef Timer above
        while position:
            above = self._heap[(position - 1) // 2]
            if not _is_before(timer, above):
                break
            self._heap[position], above._position = above, position
            position = (position - 1) // 2
        self._heap[position], timer._position = timer, position
        return 0

    cdef int _sink(self, Timer timer, Py_ssize_t position) except -1:
        cdef Py_ssize_t below = 2 * position + 1, count = PyList_GET_SIZE(self._heap)
        cdef Timer first
        while below < count:
            if below + 1 < count and _is_before(self._heap[below + 1], self._heap[below]):
                below += 1
            first = self._heap[below]
            if not _is_before(first, timer):
                break
            self._heap[position], first._position = first, position
            position, below = below, 2 * below + 1
        self._heap[position], timer._position = timer, position
        return 0

    cdef int _remove(self, Timer timer) except -1:
        cdef Timer last = self._heap.pop()
        cdef Py_ssize_t position = timer._position
        timer.callback = timer._timetable = None
        if last is not timer:
            self._sink(last, position)
            self._rise(last, last._position)
        return 0
