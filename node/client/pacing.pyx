# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Makes a client's requests wait until it has read its replies.

The reply to a write may be the only copy of what the write took, such as a job. So a client is *owed* from a write until
its output is empty, and is not disconnected for the budget (`node.memory.client_eviction`). While clients are over
the budget, an owed client that is behind waits instead. It waits only for itself, so one that never reads delays no other.

A client may write all its requests before it reads. So its input is buffered meanwhile, and its output may grow as long
as that input.
"""

from node.client.blocks cimport Block
from node.client.budget cimport is_over_budget
from node.client.client cimport READABLE

from node.client.blocks import POSTPONED


cdef extern from "<sys/ioctl.h>" nogil:
    int ioctl(int fd, unsigned long request, ...)
    unsigned long TIOCOUTQ

cdef enum:
    BACKLOG_BYTES = 65536

cdef bint _is_on = False, _are_writes_paused = False  # the node's lock guards them
cdef Block _BEHIND = Block(POSTPONED, None, None, None, retry=True, may_time_out=False)
BEHIND = _BEHIND


cdef bint is_pacing() noexcept nogil:
    return _is_on


cdef bint wait_if_behind(ClientTable clients, Client client, size_t input_bytes) except -1 nogil:
    """Call between requests, with the size of those that are left. Returns whether it has blocked the client."""
    global _is_on
    client.review_writes()
    if not input_bytes or client.block != NULL or client.closing or not _is_behind(client, client.unsent_bytes(), input_bytes):
        return False
    _is_on = _is_on or is_over_budget()
    if _is_on:
        clients.start_block(client, _BEHIND)
        with gil:
            wait_for_reader(client, _Waiter(clients, client, False))
    return _is_on


cdef bint wait_if_paused(ClientTable clients, Client client) except -1 nogil:
    """Call before a write is forwarded, since its reply needs memory here too. Returns whether it has blocked the client."""
    if not _are_writes_paused:
        return False
    clients.start_block(client, _BEHIND)
    with gil:
        wait_for_reader(client, _Waiter(clients, client, True))
    return True


cdef inline bint _is_behind(Client client, size_t output_bytes, size_t input_bytes) noexcept nogil:
    return output_bytes > max(input_bytes, <size_t> BACKLOG_BYTES) and input_bytes < client.main_loop.query_limit_bytes // 2


cdef int wait_for_reader(Client client, waiter) except -1:
    """Calls `waiter.try_resume` whenever the client is flushed, until that returns True."""
    client.paused_links = [*(client.paused_links or ()), waiter]
    if not client.closing and client.block != NULL:
        client.main_loop.watch(client, client.events | READABLE)
    return 0


def would_lose_replies(Client client not None):
    """Whether the node's exit may cost it the reply to a write. With unread requests, the kernel drops its output too."""
    cdef int size = 0
    if client.has_written and (client.output.size or (client.proxy is not None and client.is_holding())) and not client.is_replica:
        return True
    return client.postponed is not None and not ioctl(client.fd, TIOCOUTQ, &size) and size > 0


def pace(clients, *, bint is_over, bint are_writes_paused):
    """Records whether clients are still over the budget, and whether writes pause for them, after it has been enforced."""
    global _is_on, _are_writes_paused
    cdef Client client
    cdef bint is_on = is_over or are_writes_paused
    for client in clients if _is_on > is_on or _are_writes_paused > are_writes_paused else ():
        if client.block == <void*> _BEHIND:
            client.schedule()
    _is_on, _are_writes_paused = is_on, are_writes_paused


cdef class _Waiter:
    cdef ClientTable _clients
    cdef Client _client
    cdef bint _is_write

    def __cinit__(self, ClientTable clients, Client client, bint is_write):
        self._clients, self._client, self._is_write = clients, client, is_write

    def try_resume(self):
        """Waits for half of the backlog to go, since each pause moves the rest of the input."""
        if self._client.block == <void*> _BEHIND:
            if self._is_write and _are_writes_paused:
                return False
            if _is_on and _is_behind(self._client, 2 * self._client.unsent_bytes(), self._client.input.size):
                return False
            self._clients.stop_block(self._client)
            self._client.proceed()
        return True

    def pending_bytes(self):
        return 0
