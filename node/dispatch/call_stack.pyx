# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The calls that a dispatcher has in progress. They nest: a script's command, or the retry of a blocked client, runs
within another request. Each level reuses one `Call`.
"""

from node.base.borrowed cimport list_item, list_len
from node.dispatch.call cimport borrow_client, borrow_command
from node.engine.core.buffer cimport clear, close


cdef class CallStack:
    def __init__(self, Observers observers not None):
        self.observers, self.calls = observers, []

    cdef PyObject* enter(self, Client client) except NULL nogil:
        """Returns the `Call` of the next level, for requests of `client` until `leave`."""
        if self.depth == list_len(self.calls):
            with gil:
                self.calls.append(Call())
        cdef PyObject* call = list_item(self.calls, self.depth)
        borrow_client(<Call> call, client)
        (<Call> call).dispatcher = <PyObject*> self
        (<Call> call)._next = (<Call> call)._prefetched = (<Call> call).has_peeked = 0
        self.depth += 1
        client.depth += 1
        return call

    cdef void leave(self, Call call) noexcept nogil:
        self.observers.end_run(call)
        call.end_args()
        call.source, call.may_share = NULL, False
        clear(&call._keys)
        call.drop_reply(0)
        call.forget_reply()
        if call.has_lists():
            with gil:
                call.drop_lists()
        self.depth -= 1
        call.client.depth -= 1
        if call.client.pending_pushes.size and not call.client.depth:
            call.client.push_bytes(call.client.pending_pushes.start, call.client.pending_pushes.size)
            close(&call.client.pending_pushes)
        borrow_client(call, None)
        borrow_command(call, None)

    def current(self):
        """The client whose request is being served, and the command that is running; None for each if none."""
        cdef Call call = self.calls[self.depth - 1] if self.depth else None
        return (None, None) if call is None else (call.client, call.command)
