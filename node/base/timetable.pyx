# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Timers ordered by due time: the compiled part of `node.base.timers`.

A worker that waits for jobs starts a timer with each request and cancels it with each reply. So a timer knows
its index in the heap, and cancelling removes it at once.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdlib cimport abort, free, realloc

from node.base.parallel cimport assert_node_locked


cdef inline bint _is_before(Timer timer, Timer other) noexcept nogil:
    return timer.at_ms < other.at_ms or (timer.at_ms == other.at_ms and timer._number < other._number)


@cython.no_gc_clear
cdef class Timer:
    """One callback. Compiled code may keep a timer of its own, and `start` it again and again."""

    def __dealloc__(self):
        Timer.stop(self)

    def cancel(self):
        """Does nothing if the timer has already fired or been cancelled."""
        self.stop()
        if self in self._timetable._owned:
            self._timetable._owned.remove(self)
            self.callback = None  # it may refer to whatever keeps this timer

    cdef void start(self, int64_t at_ms) noexcept nogil:
        """Starts the timer, which must not be running."""
        assert_node_locked()
        self._timetable._last += 1
        self.at_ms, self._number = at_ms, self._timetable._last
        if self._timetable._count == self._timetable._capacity:
            self._timetable._grow()
        self._timetable._count += 1
        self._timetable._rise(self, self._timetable._count - 1)
        if at_ms < self._timetable.wakes_ms:
            self._timetable.wakes_ms = at_ms
            with gil:
                self._timetable.wake()

    cdef void stop(self) noexcept nogil:
        cdef PyObject* last
        if self._position < 0:
            return
        assert_node_locked()
        self._timetable._count -= 1
        last = self._timetable._heap[self._timetable._count]
        if last != <PyObject*> self:
            self._timetable._sink(<Timer> last, self._position)
            self._timetable._rise(<Timer> last, (<Timer> last)._position)
        self._position = -1


cdef class Timetable:
    """A heap of timers by steady time in milliseconds; equal times keep their order of creation.

    The timer task sleeps until `wakes_ms`. That may be too early after a timer was cancelled, but never too
    late: an earlier timer calls `wake`.
    """

    def __cinit__(self):
        self._owned, self.wakes_ms = set(), INFINITY

    def __dealloc__(self):
        free(self._heap)

    def __len__(self):
        return self._count

    cdef Timer new_timer(self, callback):
        """A timer that is not running, and runs only while the caller keeps it."""
        cdef Timer timer = Timer.__new__(Timer)
        timer.callback, timer._timetable, timer._position = callback, self, -1
        return timer

    cpdef Timer at(self, int64_t at_ms, callback):
        """Calls `callback` at `at_ms`, but not before the task's next turn."""
        cdef Timer timer = self.new_timer(callback)
        self._owned.add(timer)
        timer.start(at_ms)
        return timer

    def wake(self):
        """Hook for waking the sleeping task."""

    def will_wake(self, int64_t now_ms):
        """The time to sleep until; infinity without a timer.

        A future wake-up time is kept even if its timer was cancelled. Otherwise a worker would wake the task
        each time it blocks while no other is blocked.
        """
        if self.wakes_ms <= now_ms or self.wakes_ms == INFINITY:
            self.wakes_ms = <double> (<Timer> self._heap[0]).at_ms if self._count else <double> INFINITY
        return self.wakes_ms

    def take_due(self, int64_t now_ms):
        """Stops the first timer and returns its callback if it is due, else None."""
        if not self._count or (<Timer> self._heap[0]).at_ms > now_ms:
            return None
        cdef Timer timer = <Timer> self._heap[0]
        callback = timer.callback
        timer.cancel()
        return callback

    cdef void _grow(self) noexcept nogil:
        self._capacity = 2 * self._capacity + 16
        self._heap = <PyObject**> realloc(self._heap, self._capacity * sizeof(PyObject*))
        if self._heap == NULL:
            abort()

    cdef void _put(self, Timer timer, Py_ssize_t position) noexcept nogil:
        self._heap[position] = <PyObject*> timer
        timer._position = position

    cdef void _rise(self, Timer timer, Py_ssize_t position) noexcept nogil:
        while position and _is_before(timer, <Timer> self._heap[(position - 1) // 2]):
            self._put(<Timer> self._heap[(position - 1) // 2], position)
            position = (position - 1) // 2
        self._put(timer, position)

    cdef void _sink(self, Timer timer, Py_ssize_t position) noexcept nogil:
        cdef Py_ssize_t below = 2 * position + 1
        while below < self._count:
            if below + 1 < self._count and _is_before(<Timer> self._heap[below + 1], <Timer> self._heap[below]):
                below += 1
            if not _is_before(<Timer> self._heap[below], timer):
                break
            self._put(<Timer> self._heap[below], position)
            position, below = below, 2 * below + 1
        self._put(timer, position)
