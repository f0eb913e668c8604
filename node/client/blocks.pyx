# cython: language_level=3
"""What a blocked client waits for."""

from libc.stdint cimport INT64_MAX

POSTPONED = b"postponed"
"""The kind of a block that CLIENT UNBLOCK does not end: its request waits to start, or runs over several turns."""


cdef class Block:
    """Returned by a handler instead of a reply: the client blocks.

    `deadline_ms` is the client's `now_ms` plus the timeout, None for no timeout; its timer runs on steady time.
    `timed_out` builds the reply on timeout, or the arguments of a request that gives it. `cancel` is
    called however the wait ends, so that the code that would have answered drops it. With `retry`, the
    request runs again when the client resumes. CLIENT UNBLOCK can end a wait that `may_time_out`, even one
    without a deadline.

    For BLPOP, WAIT and the like, each client keeps one block of a compiled subclass, which has `end` in place of
    `cancel`.
    """

    def __init__(self, bytes kind not None, deadline_ms, timed_out, cancel, bint retry=False, bint may_time_out=True):
        self.kind, self.retry, self.may_time_out, self.is_counted = kind, retry, may_time_out, retry or kind != POSTPONED
        self.has_deadline, self.until_ms = deadline_ms is not None, min(deadline_ms or 0, INT64_MAX)
        self._timed_out, self._cancel = timed_out, cancel

    @property
    def deadline_ms(self):
        return self.until_ms if self.has_deadline else None

    def timed_out(self):
        return self._timed_out()

    def cancel(self):
        self._cancel()

    cdef void end(self) noexcept nogil:
        pass
