# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Syncs the append-only file in a thread, which takes the GIL only when the file has changed.

A sync covers all that was asked for before it began, and the next one follows at once. After each, `fileno` is readable.

After a failure nothing counts as synced until `forget_error`. The kernel may have dropped the data, and would report
success the next time.
"""

from libc.errno cimport errno

from node.base.clock cimport now_ns
from node.base.parallel cimport pthread_mutex_init, pthread_mutex_unlock
from node.base.platform cimport close_alarm, create_alarm, init_condition, reset_alarm, ring_alarm, sync_data

import os


cdef extern from "<pthread.h>" nogil:
    int pthread_mutex_lock(Mutex* mutex)
    int pthread_cond_wait(Condition* condition, Mutex* mutex)
    int pthread_cond_signal(Condition* condition)


cdef class Syncer:
    """`retired` has the earlier files that are not synced and closed yet."""

    def __init__(self, faults):
        pthread_mutex_init(&self._running, NULL)
        pthread_mutex_init(&self._lock, NULL)
        init_condition(&self._asked)
        self._fd, self._faults, self.retired = -1, faults, []
        if create_alarm(&self._alarm):
            raise OSError(errno, os.strerror(errno))

    def __dealloc__(self):
        if self._alarm.fd > 0:
            close_alarm(&self._alarm)

    def fileno(self):
        return self._alarm.fd

    cdef void ask(self, int fd, Position position) noexcept nogil:
        """Asks for a sync of the file, which has all up to `position` that the retired ones lack."""
        pthread_mutex_lock(&self._lock)
        self._fd, self._wanted = fd, position
        self._is_wanted = self._progress.is_busy = True
        pthread_mutex_unlock(&self._lock)
        pthread_cond_signal(&self._asked)

    def retire(self, appender, then=None):
        """The next sync begins with this file, closes it, and calls `then`, which may raise OSError."""
        self.retired.append((appender, then))
        pthread_mutex_lock(&self._lock)
        self._fd, self._retired_count = -1, self._retired_count + 1
        pthread_mutex_unlock(&self._lock)

    cdef Progress take_progress(self) noexcept nogil:
        """Like `progress`; `fileno` is then unreadable until the next sync has ended."""
        reset_alarm(&self._alarm)
        return self.progress()

    cdef Progress progress(self) noexcept nogil:
        pthread_mutex_lock(&self._lock)
        cdef Progress progress = self._progress
        pthread_mutex_unlock(&self._lock)
        return progress

    def forget_error(self):
        pthread_mutex_lock(&self._lock)
        self._progress.error = 0
        pthread_mutex_unlock(&self._lock)

    def follow_faults(self):
        pthread_mutex_lock(&self._lock)
        self._is_slowed = self._faults.sync_delay_ms > 0
        pthread_mutex_unlock(&self._lock)

    def run(self):
        """The thread; runs until `stop`."""
        cdef bint is_stopped = False
        with nogil:
            while not is_stopped:
                pthread_mutex_lock(&self._lock)
                while not (self._is_wanted or self._is_stopped):
                    pthread_cond_wait(&self._asked, &self._lock)
                is_stopped = self._is_stopped
                pthread_mutex_unlock(&self._lock)
                self._sync()

    def stop(self):
        pthread_mutex_lock(&self._lock)
        self._is_stopped = True
        pthread_mutex_unlock(&self._lock)
        pthread_cond_signal(&self._asked)

    def settle(self):
        """Blocks until all that was asked for is done."""
        with nogil:
            self._sync()

    cdef int _sync(self) except -1 nogil:
        pthread_mutex_lock(&self._running)
        pthread_mutex_lock(&self._lock)
        cdef Position position = self._wanted
        cdef int fd = self._fd, count = self._retired_count, earlier_error = self._progress.error, error = earlier_error
        cdef bint is_wanted = self._is_wanted, is_slowed = self._is_slowed
        if is_wanted:
            self._is_wanted, self._retired_count, self._progress.started_ns = False, 0, now_ns()
        pthread_mutex_unlock(&self._lock)
        if is_wanted:
            if count or is_slowed:
                error = self._finish_retired(count, error)
            if fd >= 0 and not error and sync_data(fd):
                error = errno
            pthread_mutex_lock(&self._lock)
            if not error:
                self._progress.synced = position
            elif not earlier_error:
                self._progress.error = error
            self._progress.is_busy, self._progress.ended_ns = self._is_wanted, now_ns()
            self._progress.started_ns, self._progress.took_ns = 0, self._progress.ended_ns - self._progress.started_ns
            pthread_mutex_unlock(&self._lock)
            ring_alarm(&self._alarm)
        pthread_mutex_unlock(&self._running)
        return 0

    cdef int _finish_retired(self, int count, int error) except -1 with gil:
        """Returns errno."""
        self._faults.before_sync()
        for appender, then in self.retired[:count]:
            try:
                if not error:
                    appender.sync()
                    if then is not None:
                        then()
            except OSError as failed:
                error = failed.errno
            appender.close()
        del self.retired[:count]
        return error
