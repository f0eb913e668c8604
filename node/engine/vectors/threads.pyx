# cython: language_level=3, boundscheck=False, wraparound=False
"""Worker threads that never wait for the GIL, neither to take a job nor to report that it is done.

To wait for finished jobs, poll the file descriptor `alarm`. Handing a half-millisecond search to a Python
thread and being notified of its end took longer than the search itself.
"""

from cpython.ref cimport Py_DECREF, Py_INCREF, PyObject
from libc.errno cimport errno
from libc.string cimport strerror

from node.base.platform cimport close_alarm, create_alarm, reset_alarm, ring_alarm


cdef extern from "<pthread.h>" nogil:
    int pthread_mutex_init(pthread_mutex_t* lock, const void* attributes)
    int pthread_mutex_lock(pthread_mutex_t* lock)
    int pthread_mutex_unlock(pthread_mutex_t* lock)
    int pthread_mutex_destroy(pthread_mutex_t* lock)
    int pthread_cond_init(pthread_cond_t* condition, const void* attributes)
    int pthread_cond_wait(pthread_cond_t* condition, pthread_mutex_t* lock)
    int pthread_cond_signal(pthread_cond_t* condition)
    int pthread_cond_broadcast(pthread_cond_t* condition)
    int pthread_cond_destroy(pthread_cond_t* condition)


cdef class Threads:
    """A first-in, first-out queue of jobs for worker threads."""

    def __cinit__(self):
        pthread_mutex_init(&self._lock, NULL)
        pthread_cond_init(&self._has_changed, NULL)
        self._alarm.fd = -1

    def __init__(self):
        if create_alarm(&self._alarm):
            raise OSError(errno, strerror(errno).decode())

    def __dealloc__(self):
        if self._alarm.fd >= 0:
            close_alarm(&self._alarm)
        pthread_cond_destroy(&self._has_changed)
        pthread_mutex_destroy(&self._lock)

    @property
    def alarm(self):
        return self._alarm.fd

    cdef void put(self, Work* work, object owner):
        """Queues a job. Keeps `owner` alive until `done` has returned it."""
        Py_INCREF(owner)
        work.owner, work.next = <PyObject*> owner, NULL
        pthread_mutex_lock(&self._lock)
        if self._first == NULL:
            self._first = work
        else:
            self._last.next = work
        self._last = work
        pthread_cond_signal(&self._has_changed)
        pthread_mutex_unlock(&self._lock)

    def serve(self):
        """A worker thread's loop: runs jobs until `close` is called and the queue is empty."""
        cdef Work* work
        with nogil:
            pthread_mutex_lock(&self._lock)
            while True:
                while self._first == NULL and not self._ends:
                    pthread_cond_wait(&self._has_changed, &self._lock)
                work = self._first
                if work == NULL:
                    break
                self._first = work.next
                pthread_mutex_unlock(&self._lock)
                work.run(work)
                pthread_mutex_lock(&self._lock)
                work.next = self._done
                self._done = work
                ring_alarm(&self._alarm)
            pthread_mutex_unlock(&self._lock)

    def done(self):
        """Returns the owners of the jobs finished since the last call, and resets `alarm`."""
        cdef Work* work
        cdef list owners = []
        reset_alarm(&self._alarm)
        pthread_mutex_lock(&self._lock)
        work = self._done
        self._done = NULL
        pthread_mutex_unlock(&self._lock)
        while work != NULL:
            owners.append(<object> work.owner)
            Py_DECREF(<object> work.owner)
            work = work.next
        return owners

    def close(self):
        """Makes the threads exit once the queue is empty."""
        pthread_mutex_lock(&self._lock)
        self._ends = True
        pthread_cond_broadcast(&self._has_changed)
        pthread_mutex_unlock(&self._lock)
