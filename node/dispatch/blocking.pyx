# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Clients that block on keys: BLPOP, BZMPOP, XREAD BLOCK and the like.

A command that finds nothing to take blocks its client. When one of its keys changes, no matter how, the key
becomes *ready*, and the dispatcher retries its waiters: first come, first served, right after the command that
changed the key and before any other request, so no client can overtake them. A retry that finds nothing changes
nothing, and the client keeps its position in the queue.

A key has one queue for each thing that waiters *take* from it: a type, or the new entries of a consumer group.
Once a waiter finds nothing, the rest of its queue would not either. So serving the first of very many costs no
more than serving a single one. Only a waiter that finds too few elements (BLMOVEM EXACTLY) is passed over.
Pure readers (XREAD, TS.READ) take nothing, and are all tried.

Clients that claim other consumers' pending entries (XREADGROUP CLAIM) may also succeed merely because time
passes, or after a change that has no event name.

Source: https://redis.io/commands/blpop/, "Blocking behavior", "What key is served first?".
"""

from libc.string cimport memcmp, memmove, strlen

from node.base.borrowed cimport bytes_data, bytes_len
from node.client.client cimport Client
from node.client.queue cimport dequeue, enqueue
from node.client.topics cimport (
    Walk, add_interest, add_topic, close_topics, detail_of, drop_interests, first_topic, next_topic, open_topics,
)
from node.engine.core.buffer cimport append, clear, close
from node.engine.request cimport NOT_REWRITTEN
from node.registry.command cimport Command, find_key_range
from node.resp.request cimport parse_encoded

cdef enum:
    # Argument indexes in XREADGROUP GROUP <name> <consumer> CLAIM <ms>, the form used for retries
    GROUP_AT = 2
    CLAIM_AT = 4

    # Bits of a topic's mark
    READY = 1
    CLAIMED = 2

cdef const char* _OF_GROUP = b"group:"  # the start of what the readers of a consumer group take


cdef class Waiter(Block):
    """A client's wait for keys. Each is a topic, whose detail is what its waiters take."""

    def __init__(self, Client client not None):
        super().__init__(b"keys", None, None, None)
        self.client = <PyObject*> client

    def __dealloc__(self):
        drop_interests(&self.keys)
        close(&self.requests)

    def timed_out(self):
        at_timeout = (<Command> self.command).spec.at_timeout
        if at_timeout is not None:
            return at_timeout(_arguments_in(&self.requests, self.retried_at))
        return b"*-1\r\n" if (<Client> self.client).protocol == 2 else b"_\r\n"

    def request(self):
        """The arguments of the request that blocked the client."""
        return _arguments_in(&self.requests, 0)

    cdef void end(self) noexcept nogil:
        drop_interests(&self.keys)
        if not (<Client> self.client).depth:  # else a retry is using them
            clear(&self.requests)
        if self.claim_timer is not None or self.at_end is not None:
            self._end_rest()

    cdef void _end_rest(self) noexcept with gil:
        at_end, timer, self.at_end, self.claim_timer = self.at_end, self.claim_timer, None, None
        if timer is not None:
            timer.cancel()
        if at_end is not None:
            at_end()

    cdef void load_sent(self, Call call) noexcept nogil:
        """Makes the request that blocked the client the call's."""
        call.encoded, call.request_bytes = self.requests.start, self.requests.size
        parse_encoded(call, call.encoded, &call.request_bytes)
        call.prepare(<Command> self.command)

    cdef void load_retry(self, Call call, const Topic* key) noexcept nogil:
        """Likewise the request to try after `key` has changed."""
        call.encoded, call.request_bytes = self.requests.start + self.retried_at, self.requests.size - self.retried_at
        parse_encoded(call, call.encoded, &call.request_bytes)
        call.prepare(<Command> self.command)
        if self.last > self.first:
            call.argv[self.first], call.sizes[self.first] = key.name, key.size
            memmove(call.argv + self.first + 1, call.argv + self.last + 1, (call.argc - self.last - 1) * sizeof(char*))
            memmove(call.sizes + self.first + 1, call.sizes + self.last + 1, (call.argc - self.last - 1) * sizeof(size_t))
            call.argc -= self.last - self.first
            if call.command.ranges[0].count_at >= 0:
                call.argv[self.first - 1], call.sizes[self.first - 1] = b"1", 1
            call.encoded, call.request_bytes = NULL, 0


cdef class Blocking:
    """`ready` is the queue of the dispatcher that runs the command."""

    def __init__(self, ClientTable clients not None):
        self._clients, self._scratch = clients, Request()

    def __cinit__(self):
        open_topics(&self.keys, False)

    def __dealloc__(self):
        close_topics(&self.keys)
        close(&self.left.items)
        close(&self._takes)

    cdef int wait(self, Call call, Queue* ready) except -1 nogil:
        """Blocks the client of a request that `waits`."""
        if call.client.key_block is None:
            with gil:
                call.client.key_block = Waiter(call.client)
        return self._enqueue(call, <Waiter> call.client.key_block, ready)

    cdef int _enqueue(self, Call call, Waiter waiter, Queue* ready) except -1 nogil:
        cdef Topic* key
        cdef size_t length = call.retry_bytes
        cdef int arg, first, last
        find_key_range(&call.command.ranges[0], call, &first, &last)
        waiter.command, waiter.until_ms, waiter.has_deadline = <PyObject*> call.command, call.wait_until_ms, call.wait_until_ms != 0
        waiter.requests.size, waiter.retried_at, waiter.first, waiter.last, waiter.claims = 0, 0, first, last, False
        call.encode(&waiter.requests)
        clear(&self._takes)
        append(&self._takes, bytes_data(call.command.waits_for), bytes_len(call.command.waits_for))
        if call.rewritten_count != NOT_REWRITTEN:
            waiter.retried_at, waiter.first, waiter.last = waiter.requests.size, 0, 0
            append(&waiter.requests, call.rewritten.copied.start + call.rewritten.copied.size, length)
            if _starts_with(self._takes.start, self._takes.size, _OF_GROUP):
                # If one consumer finds nothing new, neither would the others of its group.
                parse_encoded(self._scratch, waiter.requests.start + waiter.retried_at, &length)
                waiter.claims = self._scratch.arg_is(CLAIM_AT, b"claim")
                if waiter.claims:
                    append(&self._takes, self._scratch.argv[CLAIM_AT + 1], self._scratch.sizes[CLAIM_AT + 1])
                append(&self._takes, b" ", 1)
                append(&self._takes, self._scratch.argv[GROUP_AT], self._scratch.sizes[GROUP_AT])
        self._clients.start_block(call.client, waiter)
        for arg in range(first, last + 1):
            key = add_topic(&self.keys, call.db.index, call.argv[arg], call.sizes[arg], self._takes.start, self._takes.size)
            key.mark |= CLAIMED if waiter.claims else 0
            if key.interests.last == NULL or key.interests.last.own != &waiter.keys:  # else it has named the key before
                add_interest(key, &waiter.keys, <void*> waiter)
        if waiter.claims:  # its first retry finds out when the next is due
            make_ready(waiter.keys.first.topic, ready)
        return 0

    # Keys change

    cdef void changed(self, const Change* change, Queue* ready) noexcept nogil:
        cdef Topic* key = first_topic(&self.keys, change.key, change.size, change.hashed)
        while key != NULL:
            if key.db == change.db and (change.event[0] or key.mark & CLAIMED):
                make_ready(key, ready)
            key = key.other

    cdef void database_replaced(self, int db, Queue* ready) noexcept nogil:
        """After SWAPDB and the like, any awaited key of the database may exist."""
        cdef Walk walk = Walk(0, 0, NULL)
        while next_topic(&self.keys, &walk) != NULL:
            if walk.topic.db == db:
                make_ready(walk.topic, ready)

    def recheck(self, verdict):
        """Unblocks the clients for which `verdict(client, first key)` returns a reply, as after a slot move."""
        cdef Client client
        cdef const Topic* key
        for client in list(self._clients.by_id.values()):
            if client.block == <PyObject*> client.key_block:
                key = (<Waiter> client.key_block).keys.first.topic
                if (reply := verdict(client, key.name[:key.size])) is not None:
                    self._clients.redirect(client, reply)

    # INFO

    def count_keys(self):
        """How many keys have a blocked client."""
        return self._count_keys(b"")

    def count_keys_of_groups(self):
        """How many keys have a blocked reader of a consumer group, which is also woken when the key is deleted."""
        return self._count_keys(_OF_GROUP)

    cdef Py_ssize_t _count_keys(self, const char* takes) noexcept:
        cdef Walk walk = Walk(0, 0, NULL)
        cdef const Topic* other
        cdef Py_ssize_t count = 0
        while next_topic(&self.keys, &walk) != NULL:
            if _is_taken(walk.topic, takes):
                other = walk.topic.other
                while other != NULL and not (other.db == walk.topic.db and _is_taken(other, takes)):
                    other = other.other
                count += other == NULL
        return count


cdef void make_ready(Topic* key, Queue* ready) noexcept nogil:
    if not key.mark & READY:
        key.mark |= READY
        key.pins += 1
        enqueue(ready, key)


cdef Topic* next_ready(Queue* ready) noexcept nogil:
    """A key whose waiters must be tried, for the caller to `unpin`; NULL if there is none."""
    cdef Topic* key = <Topic*> dequeue(ready)
    if key != NULL:
        key.mark &= ~READY
    return key


cdef list _arguments_in(const Buffer* requests, size_t start):
    cdef Request request = Request()
    cdef size_t size = requests.size - start
    parse_encoded(request, requests.start + start, &size)
    return request.arguments()


cdef inline bint _is_taken(const Topic* key, const char* takes) noexcept nogil:
    return key.interests.count and _starts_with(detail_of(key), key.detail_size, takes)


cdef inline bint _starts_with(const char* text, size_t size, const char* start) noexcept nogil:
    return size >= strlen(start) and memcmp(text, start, strlen(start)) == 0
