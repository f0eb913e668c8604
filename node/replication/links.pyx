# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a primary knows of its replicas in every turn, and the clients that WAIT for them. `Link` and `Links` are
the bases of the classes in `node.replication.replicas`, which have the rest.
"""

from libc.stdint cimport INT64_MAX

from node.base.borrowed cimport list_item, list_len
from node.client.blocks cimport Block
from node.client.topics cimport Interest, Interests, add_interest, drop_interests
from node.engine.core.numbers cimport write_integer


cdef class Link:
    def __init__(self, Client client not None):
        self.client, self.synced_offset, self.proven_offset = client, -1, -1

    @property
    def position(self):
        """That of the next byte that it needs from the shared buffer."""
        return self.cursor.position


cdef inline bint _counts(Link link) noexcept nogil:
    return link.is_online and not link.is_observer


cdef Py_ssize_t _count_proven(list links, int64_t offset) noexcept nogil:
    cdef Py_ssize_t at, found = 0
    for at in range(list_len(links)):
        found += (<Link> list_item(links, at)).counts and (<Link> list_item(links, at)).proven_offset >= offset
    return found


cdef class Wait(Block):
    """A client's wait until `count` replicas have acknowledged `offset`."""

    cdef Links links
    cdef ClientTable clients
    cdef void* client
    cdef Interests interests
    cdef int64_t offset, count

    def __init__(self, Links links not None, ClientTable clients not None, Client client not None):
        super().__init__(b"wait", None, None, None)
        self.links, self.clients, self.client = links, clients, <void*> client

    def __dealloc__(self):
        drop_interests(&self.interests)

    def timed_out(self):
        return b":%d\r\n" % self.links.having(self.offset)

    cdef void end(self) noexcept nogil:
        drop_interests(&self.interests)


cdef class Links:
    """The `on_ack` callbacks run after each acknowledgement."""

    def __cinit__(self):
        self.all, self.on_ack = [], []

    def __dealloc__(self):
        drop_interests(&self.waits.interests)

    def ask(self, bint synced=False):
        """Asks the replicas for their offsets at the end of this turn; with `synced`, to fsync first."""
        self.wants_ack = True
        self.wants_synced_ack |= synced

    def count(self, int64_t offset):
        """How many replicas have acknowledged `offset`."""
        return self.having(offset)

    cdef Py_ssize_t having(self, int64_t offset) noexcept nogil:
        cdef Py_ssize_t at, found = 0
        for at in range(list_len(self.all)):
            found += _counts(<Link> list_item(self.all, at)) and (<Link> list_item(self.all, at)).ack_offset >= offset
        return found

    def count_synced(self, int64_t offset):
        """How many replicas have `offset` on disk."""
        return sum([_counts(<Link> link) and (<Link> link).synced_offset >= offset for link in self.all])

    cdef int64_t confirmed_by(self, Py_ssize_t awaited, Py_ssize_t needed) noexcept nogil:
        """The commit rule: the highest offset that all `awaited` replicas have, and `needed` of those that count; or -1."""
        cdef int64_t offset, of_all = INT64_MAX, of_enough = -1 if needed else INT64_MAX
        cdef Py_ssize_t at
        for at in range(list_len(self.all)):
            offset = (<Link> list_item(self.all, at)).proven_offset
            if (<Link> list_item(self.all, at)).is_awaited:
                awaited, of_all = awaited - 1, min(of_all, offset)
            if offset > of_enough and _count_proven(self.all, offset) >= needed:
                of_enough = offset
        return -1 if awaited else min(of_all, of_enough)

    cdef int block(self, ClientTable clients, Client client, int64_t offset, int64_t count, int64_t until_ms) except -1 nogil:
        """Asks the replicas, and blocks the client until they answer; `until_ms` is 0 for no timeout."""
        if client.replica_block is None:
            with gil:
                client.replica_block = Wait(self, clients, client)
        cdef void* wait = <void*> client.replica_block
        (<Wait> wait).offset = offset
        (<Wait> wait).count = count
        (<Wait> wait).until_ms = until_ms
        (<Wait> wait).has_deadline = until_ms != 0
        clients.start_block(client, <Wait> wait)
        add_interest(&self.waits, &(<Wait> wait).interests, wait)
        self.wants_ack = True
        return 0

    cdef void end_waits(self) noexcept nogil:
        """Answers the clients whose wait is over."""
        cdef const Interest* each = self.waits.interests.first
        cdef char[24] reply
        cdef void* wait
        cdef Py_ssize_t have
        cdef int size
        while each != NULL:
            wait, each = each.holder, each.next
            if (have := self.having((<Wait> wait).offset)) >= (<Wait> wait).count:
                size = 1 + write_integer(reply + 1, have)
                reply[0], reply[size], reply[size + 1] = c":", c"\r", c"\n"
                (<Wait> wait).clients.finish_block(<Client> (<Wait> wait).client, reply, size + 2)
