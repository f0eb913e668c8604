# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The clients of a node by id, and which of them are blocked. `node.client.registry` adds CLIENT PAUSE."""

from cpython.object cimport PyObject

from node.base.parallel cimport add_count, assert_node_locked
from node.client.guard cimport NO_ACCESS, READS
from node.registry.command cimport Command

from itertools import count
from secrets import randbits

INTERNAL_ERROR = b"-ERR Internal error; the server's log has the details\r\n"

cdef enum:
    PAUSED_POLL_MS = 10


cdef class ClientTable:
    """Ids are never reused. `blocked_count` counts the clients in a blocking command, and those held back by a
    pause; `deadline_count` those of them that have a timeout.
    """

    def __init__(self, Clock clock not None, Timetable timers not None, Counters stats not None, report):
        """`report` logs and counts an internal error."""
        self.clock, self._timers, self._stats, self._report = clock, timers, stats, report
        self.by_id, self.next_ids, self.guard = {}, count(1), ReplyGuard()
        self.on_removed, self.on_proxied_removed = [], []

    def use_unique_ids(self):
        """Starts the IDs at a random number, so that no other node of a cluster has them, nor a later process. They fit a double."""
        self.next_ids = count((1 << 40) + randbits(52))

    def __iter__(self):
        return iter(list(self.by_id.values()))

    cpdef add(self, Client client):
        client.created_ms = client.last_seen_ms = self.clock.steady()
        self.by_id[client.id] = client
        self.link_count += client.origin_id != 0

    cpdef remove(self, Client client):
        cdef Block block
        if self.by_id.pop(client.id, None) is not None:
            self.link_count -= client.origin_id != 0
        self.stop_block(client)
        for block in (client.key_block, client.replica_block):
            if block is not None:
                block.timer = None  # it refers to the client
        if client.has_state or client.main_loop is None:
            _call_each(self, self.on_removed, client)
        if client.is_proxied():
            _call_each(self, self.on_proxied_removed, client)
        client.leave_topics()

    def abort(self, error, clients=()):
        """Reports a bug in serving these clients, and closes them after their current reply. A blocked client
        gets an error. The link to the primary stays open.
        """
        affected = [client for client in clients if client is not None and not client.from_primary]
        self._report(error, affected[0] if affected else None)
        for client in affected:
            if client.blocked is not None:
                self.unblock(client, INTERNAL_ERROR)
            client.close_after_reply()

    # Blocking

    cpdef block(self, Client client, Block block):
        """Makes the client wait, and arms its timeout."""
        self.stop_block(client)
        client.python_block = block
        self.start_block(client, block)

    cdef int start_block(self, Client client, Block block) except -1 nogil:
        """Like `block`, with one that the client keeps."""
        assert_node_locked()
        if block.has_deadline:
            if block.timer is None:
                with gil:
                    block.timer = self._timers.new_timer(_Timeout(self, client))
            block.timer.start(self.clock.after(block.until_ms - client.now_ms))
        client.block = <PyObject*> block
        self.blocked_count += block.is_counted
        self.deadline_count += block.is_counted and block.has_deadline
        return 0

    def are_reads_paused(self):
        return False

    def unblock(self, Client client not None, bytes reply not None):
        """Replies to a blocked client and resumes it."""
        client.postponed = None
        self.finish_block(client, reply, len(reply))

    def time_out(self, Client client not None):
        """Ends the client's block as its timeout does."""
        outcome = client.blocked.timed_out()
        if isinstance(outcome, list):
            client.asking = True  # it has been admitted here, perhaps while the slot is being imported
            self.retry_as(client, outcome)
        else:
            self.unblock(client, outcome)

    def redirect(self, Client client not None, bytes error not None):
        """Ends a wait that cannot go on here. A client of a proxy port repeats its request instead."""
        client.holds_reply, client.blocked_access = False, NO_ACCESS
        if client.proxy is None or not hasattr(client.blocked, "request"):  # only a wait for keys can be repeated
            self.unblock(client, error)
            return
        client.postponed = client.blocked.request()
        self.stop_block(client)
        client.proceed()

    def refuse_read(self, Client client not None, bytes error not None):
        """Ends the client's block with `error`, if its reply would show data."""
        if client.blocked_access == READS:
            client.blocked_access = NO_ACCESS
            self.unblock(client, error)

    def retry_as(self, Client client not None, list argv not None):
        """Ends the client's block, and runs `argv` in place of its request."""
        client.postponed, client.holds_reply, client.blocked_access = argv, False, NO_ACCESS
        self.stop_block(client)
        client.resume()

    cdef void finish_block(self, Client client, const char* reply, size_t size) noexcept nogil:
        self.stop_block(client)
        if size and reply[0] == c"-":
            if client.command != NULL:
                _count_failure(<Command> client.command)
            self._stats.count_error(reply + 1, size - 3)
        client.answer(reply, size)
        client.proceed()

    def end_block(self, Client client not None):
        """Clears the client's block without replying."""
        self.stop_block(client)

    cdef void stop_block(self, Client client) noexcept nogil:
        cdef PyObject* block = client.block
        assert_node_locked()
        if block == NULL:
            return
        client.block = NULL
        self.blocked_count -= (<Block> block).is_counted
        if (<Block> block).has_deadline:
            self.deadline_count -= (<Block> block).is_counted
            (<Block> block).timer.stop()
        if block == <PyObject*> client.python_block:
            self._cancel(client)
        else:
            (<Block> block).end()

    cdef void _cancel(self, Client client) noexcept with gil:
        cdef Block block = client.python_block
        client.python_block = block.timer = None
        try:
            block.cancel()
        except Exception as failed:  # the caller may be serving another client
            self.abort(failed, [client])


cdef int _call_each(ClientTable clients, list callbacks, Client client) except -1:
    for callback in callbacks:
        try:
            callback(client)
        except Exception as failed:  # the other services must still forget the client
            clients._report(failed, client)
    return 0


cdef inline void _count_failure(Command command) noexcept nogil:
    add_count(&command.counts.failed, 1)


cdef class _Timeout:
    """Ends the client's current block, which cancels the timer however it ends.

    The timeout of a wait for keys says that they are empty. So it waits while reads do, when no such reply can be confirmed.
    """

    cdef ClientTable _clients
    cdef Client _client

    def __cinit__(self, ClientTable clients, Client client):
        self._clients, self._client = clients, client

    def __call__(self):
        if self._client.block == <PyObject*> self._client.key_block and self._clients.are_reads_paused():
            (<Block> self._client.block).timer.start(self._clients.clock.after(PAUSED_POLL_MS))
            return
        try:
            self._clients.time_out(self._client)
        except Exception as failed:  # a bug costs only this client
            self._clients.abort(failed, [self._client])
