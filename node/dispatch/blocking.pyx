# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Clients that block on keys: BLPOP, BZMPOP, XREAD BLOCK and the like.

A command that finds nothing to take blocks its client. When one of its keys changes, no matter how, the key
becomes *ready*, and the dispatcher retries its waiters: first come, first served, right after the command that
changed the key and before any other request, so no client can overtake them. A retry that finds nothing changes
nothing, and the client keeps its position in the queue.

A key has one queue for each thing that waiters *take* from it: a type, or the new entries of a consumer group.
Once a waiter finds nothing, the rest of its queue would not either. So serving the first of very many costs no
more than serving a single one. Pure readers (XREAD) take nothing, and are all tried.

Clients that claim other consumers' pending entries (XREADGROUP CLAIM) may also succeed merely because time
passes, or after a change that has no event name.

Source: https://redis.io/commands/blpop/, "Blocking behavior", "What key is served first?".
"""

from node.dispatch.key_filter cimport count_key
from node.engine.request cimport NOT_REWRITTEN, Request
from node.registry.command cimport find_key_range
from node.resp.request cimport parse_encoded

cdef enum:
    # Argument indexes in XREADGROUP GROUP <name> <consumer> CLAIM <ms>, the form used for retries
    GROUP_AT = 2
    CLAIM_AT = 4

KEYS = b"keys"
"""The `kind` of a block on keys."""

cdef bytes _KEYS = KEYS
cdef bytes _OF_GROUP = b"group:"  # the start of `takes` for the readers of a consumer group


cdef class Waiter(Block):
    """One blocked client with its keys, in the order it named them."""

    def timed_out(self):
        return b"*-1\r\n" if self.client.protocol == 2 else b"_\r\n"

    def cancel(self):
        self._blocking._forget(self)
        if self.at_end is not None:
            self.at_end()

    cdef list args_for(self, bytes key):
        """The request to try after `key` has changed."""
        cdef list args = self.retried
        if self.last > self.first:
            args = args[:self.first] + [key] + args[self.last + 1:]
            if self.command.ranges[0].count_at >= 0:
                args[self.first - 1] = b"1"
        return args


cdef class Queue:
    """Waiters on one key with the same `takes`, oldest first. Finding the first and removing any is O(1)."""


cdef class Entry:
    """A waiter in the queue of one of its keys."""


cdef class Blocking:
    """`waited` has the first queue of each database index and key; `claimed` counts the waiters that claim."""

    def __init__(self, ClientTable clients not None):
        self._clients, self.waited, self.claimed, self.ready = clients, {}, {}, {}
        self._scratch = Request()

    cdef Waiter wait(self, Call call):
        """Queues the client of a request that `waits`. The caller blocks it."""
        cdef Waiter waiter = Waiter.__new__(Waiter)
        cdef size_t length
        cdef int first, last
        find_key_range(&call.command.ranges[0], call, &first, &last)
        waiter.kind, waiter.deadline_ms, waiter.may_time_out = _KEYS, call.wait_until_ms or None, True
        waiter.client, waiter.command, waiter.takes = call.client, call.command, call.command.spec.takes
        waiter.argv = waiter.retried = call.arguments()
        if call.rewritten_count == NOT_REWRITTEN:
            waiter.first, waiter.last = first, last
        else:
            length = call.retry_bytes
            parse_encoded(self._scratch, call.rewritten.start + call.rewritten.size, &length)
            waiter.retried = self._scratch.arguments()
        if waiter.takes == _OF_GROUP:
            # If one consumer finds nothing new, neither would the others of its group.
            waiter.takes += waiter.retried[GROUP_AT]
            waiter.claims = waiter.retried[CLAIM_AT] == b"CLAIM"
            if waiter.claims:
                waiter.takes += b" " + waiter.retried[CLAIM_AT + 1]
        keys = waiter.argv[first:last + 1]
        waiter.keys = [(call.db.index, key) for key in (keys if first == last else dict.fromkeys(keys))]
        waiter._blocking, waiter._entries = self, []
        for name in waiter.keys:
            self._enqueue(waiter, name)
        return waiter

    cdef int _enqueue(self, Waiter waiter, tuple name) except -1:
        cdef Queue queue = self.waited.get(name), before = None
        cdef Entry entry = Entry.__new__(Entry)
        while queue is not None and queue.takes != waiter.takes:
            before, queue = queue, queue.other
        if queue is None:
            queue = Queue.__new__(Queue)
            queue.takes = waiter.takes
            if before is None:
                self.waited[name] = queue
                count_key(&self.filter, name[1], 1)
            else:
                before.other = queue
        entry.waiter, entry.queue, entry.previous = waiter, queue, queue.last
        if queue.last is None:
            queue.first = entry
        else:
            queue.last.next = entry
        queue.last = entry
        waiter._entries.append(entry)
        if waiter.claims:
            self.claimed[name] = self.claimed.get(name, 0) + 1
        return 0

    cdef int _forget(self, Waiter waiter) except -1:
        cdef Entry entry
        cdef Py_ssize_t number
        if waiter.claim_timer is not None:
            waiter.claim_timer.cancel()
        for number in range(len(waiter._entries)):
            entry, name = waiter._entries[number], waiter.keys[number]
            if entry.previous is None:
                entry.queue.first = entry.next
            else:
                entry.previous.next = entry.next
            if entry.next is None:
                entry.queue.last = entry.previous
            else:
                entry.next.previous = entry.previous
            entry.previous = entry.next = None
            if entry.queue.first is None:
                self._drop(name, entry.queue)
            if waiter.claims:
                self.claimed[name] -= 1
                if not self.claimed[name]:
                    del self.claimed[name]
        waiter._entries.clear()
        return 0

    cdef int _drop(self, tuple name, Queue queue) except -1:
        """Removes an empty queue."""
        cdef Queue first = self.waited[name]
        if first is not queue:
            while first.other is not queue:
                first = first.other
            first.other = queue.other
        elif queue.other is None:
            del self.waited[name]
            count_key(&self.filter, name[1], -1)
        else:
            self.waited[name] = queue.other
        return 0

    # Keys change

    cdef int changed(self, int db, bytes key, const char* event) except -1:
        cdef tuple name = (db, key)
        if name in (self.waited if event[0] else self.claimed):
            self.ready[name] = None
        return 0

    cdef int database_replaced(self, int db) except -1:
        """After SWAPDB and the like, any awaited key of the database may exist."""
        for name in self.waited:
            if name[0] == db:
                self.ready[name] = None
        return 0

    def recheck(self, verdict):
        """Unblocks the clients for which `verdict(client, keys)` returns a reply, as after a slot move."""
        cdef Client client
        for client in list(self._clients.blocked.values()):
            if type(client.blocked) is Waiter:
                reply = verdict(client, [key for _, key in (<Waiter> client.blocked).keys])
                if reply is not None:
                    self._clients.unblock(client, reply)

    def count_keys_of_groups(self):
        """How many keys have a blocked reader of a consumer group, which is also woken when the key is deleted."""
        cdef Queue queue
        cdef Py_ssize_t count = 0
        for queue in self.waited.values():
            while queue is not None and not queue.takes.startswith(_OF_GROUP):
                queue = queue.other
            count += queue is not None
        return count
