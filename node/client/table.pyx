# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The clients of a node by id, and which of them are blocked. `node.client.registry` adds CLIENT PAUSE."""

from cpython.bytes cimport PyBytes_AS_STRING

from node.base.timetable cimport Timer

from itertools import count

POSTPONED = b"postponed"
"""The kind of a block that CLIENT UNBLOCK does not end: its request waits to start, or runs over several turns."""

INTERNAL_ERROR = b"-ERR Internal error; the server's log has the details\r\n"

cdef bytes _POSTPONED = POSTPONED


cdef class ClientTable:
    """Ids are never reused. `blocked` has the clients in a blocking command, and those held back by a pause."""

    def __init__(self, Clock clock not None, Timetable timers not None, report, count_error):
        """`report` logs and counts an internal error; `count_error` counts the text of an error reply."""
        self.clock, self._timers, self._report, self._count_error = clock, timers, report, count_error
        self.by_id, self.blocked, self.on_removed, self.next_ids = {}, {}, [], count(1)

    def __iter__(self):
        return iter(list(self.by_id.values()))

    cpdef add(self, Client client):
        client.created_ms = client.last_seen_ms = self.clock.steady()
        self.by_id[client.id] = client

    cpdef remove(self, Client client):
        self.by_id.pop(client.id, None)
        self.end_block(client)
        if not client.has_state and client.host is not None:
            return
        for callback in self.on_removed:
            try:
                callback(client)
            except Exception as failed:  # the other services must still forget the client
                self._report(failed, client)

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
        client.blocked = block
        if block.retry or block.kind != _POSTPONED:
            self.blocked[client.id] = client
        if block.deadline_ms is not None:
            block.timer = self._timers.at(self.clock.steady_after(block.deadline_ms - client.now_ms), _Timeout(self, client))

    cpdef unblock(self, Client client, bytes reply):
        """Replies to a blocked client and resumes it."""
        self.end_block(client)
        client.postponed = None
        if PyBytes_AS_STRING(reply)[0] == c"-":
            if client.last_command is not None:
                client.last_command.counts.failed += 1
            self._count_error(reply[1:len(reply) - 2])
        client.answer(reply)
        client.resume()

    cpdef end_block(self, Client client):
        """Clears the client's block without replying."""
        cdef Block block = client.blocked
        if block is None:
            return
        client.blocked = None
        self.blocked.pop(client.id, None)
        if block.timer is not None:
            (<Timer> block.timer).cancel()
        try:
            block.cancel()
        except Exception as failed:  # the caller may be serving another client
            self.abort(failed, [client])


cdef class _Timeout:
    """Ends the client's current block, which cancels the timer however it ends."""

    cdef ClientTable _clients
    cdef Client _client

    def __cinit__(self, ClientTable clients, Client client):
        self._clients, self._client = clients, client

    def __call__(self):
        try:
            self._clients.unblock(self._client, self._client.blocked.timed_out())
        except Exception as failed:  # a bug costs only this client
            self._clients.abort(failed, [self._client])
