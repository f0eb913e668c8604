# cython: language_level=3
"""What a blocked client waits for."""


cdef class Block:
    """Returned by a handler instead of a reply: the client blocks.

    `deadline_ms` is the client's `now_ms` plus the timeout, None for no timeout; its timer runs on steady time.
    `timed_out` builds the reply on timeout. `cancel` is
    called however the wait ends, so that the code that would have answered drops it. With `retry`, the
    request runs again when the client resumes. CLIENT UNBLOCK can end a wait that `may_time_out`, even one
    without a deadline. `timer` is set by the code that watches the deadline.
    """

    def __init__(self, bytes kind not None, deadline_ms, timed_out, cancel, bint retry=False, bint may_time_out=True):
        self.kind, self.deadline_ms, self.retry, self.may_time_out = kind, deadline_ms, retry, may_time_out
        self._timed_out, self._cancel = timed_out, cancel

    def timed_out(self):
        return self._timed_out()

    def cancel(self):
        self._cancel()
