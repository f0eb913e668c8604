# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A client's request while it is served: the engine's `Request`, with its client, command and keys.

The dispatcher has one `Call` for each level of nesting (a script's commands run one level below the script),
and reuses it. The replies to a client's pipelined requests collect here, and are committed to its output
together.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memcpy

from node.base.free_memory cimport can_allocate
from node.base.parallel cimport enter_node_lock, is_parallel, leave_node_lock
from node.client.modes cimport NO_SLOT
from node.client.output cimport UNREAD_BYTES, iovec, share_output
from node.client.overflow cimport overflow
from node.engine.core.blob cimport Blob, release_blob
from node.engine.core.buffer cimport append, clear, close, reserve
from node.engine.core.crc16 cimport slot_in, slot_of
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport HAS_LRU
from node.engine.core.spliced cimport Splice, add_splice, append_run, run_among, run_count
from node.engine.core.table cimport hash_of
from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport BULK_FRAME_BYTES, borrow_db, borrow_permissions, prefetch_records
from node.registry.command cimport ANYWHERE, BLOCKING, WRITE, find_key_range
from node.resp.request cimport COMPLETE, Parser, parse

from node.base.parallel import with_node_lock

cdef enum:
    DIRECT_BYTES = 16384  # replies of this size are sent at once if they may be, instead of copied
    DIRECT_PARTS_MAX = 33
    UNCHECKED_BYTES_MAX = 4 << 20  # of shared strings; beyond that the output limit is checked at once


@cython.no_gc
@cython.final
cdef class Call(Request):
    def __dealloc__(self):
        borrow_client(self, None)
        borrow_command(self, None)
        close(&self._keys)
        close(&self._shared)

    # The request

    cdef int read_next(self, CommandIndex commands, const char* data, size_t size) except -1 nogil:
        """Parses the client's next request, with the results of `parse`. `data` is the rest of its input."""
        cdef Parser* parser = &self.client.parser
        cdef int status
        if self.will_peek(size):
            self._peek(commands, data, size)
        status = parse(parser, self, data, size)
        if status != COMPLETE:
            return status
        self.encoded, self.request_bytes = data if parser.is_canonical else NULL, parser.length
        self.was_peeked = self._next < self._prefetched
        if self.was_peeked:
            if (<Keyspace> self.addressed_db()).only_slot != self._peeked_only_slot:
                self._next_slots[self._next] = NO_SLOT
            if self._next_slots[self._next] != NO_SLOT:
                self.remember_key(self._prefetched_arg, self._next_slots[self._next], self._next_hashes[self._next])
            self._next += 1
        return COMPLETE

    cdef int _peek(self, CommandIndex commands, const char* data, size_t size) except -1 nogil:
        """Locates a key of each of the next requests. They probably have it where the first one has."""
        cdef Parser parser = self.client.parser
        cdef PyObject* command
        cdef size_t at = 0
        cdef int count = 0, arg = 1
        parser.is_peeking, self._peeked_only_slot = True, (<Keyspace> self.addressed_db()).only_slot
        while count < PREFETCHED_MAX and at < size and parse(&parser, self, data + at, size - at) == COMPLETE:
            if not at and self.argc:
                command = commands.find(self.argv[0], self.sizes[0])
                arg = 1 if command == NULL else (<Command> command).first_key
            self._next_slots[count] = NO_SLOT
            if arg < self.argc and (self.sizes[arg] < 1024 or count):
                self._next_slots[count] = slot_in(self._peeked_only_slot, self.argv[arg], self.sizes[arg])
                self._next_hashes[count] = hash_of(self.argv[arg], self.sizes[arg])
            at += parser.length
            count += 1
        self.error.size = 0  # an invalid request is found again when it is its turn
        self._prefetched_arg, self._prefetched, self._next = arg, count, 0
        self.has_peeked = is_parallel and count > 1
        if count > 1 and not is_parallel:
            self.prefetch_next()
        return 0

    cdef void prefetch_next(self) noexcept nogil:
        prefetch_records(self.client.db.slots, self._next_slots, self._next_hashes, self._prefetched)
        if self.client.main_loop is not None:
            self.client.main_loop.stats.prefetched(self._prefetched)

    cdef int use_args(self, list arguments) except -1:
        """Makes a list of `bytes` the request."""
        self.encoded, self.request_bytes = NULL, 0
        return self.set_args(arguments)

    cdef void prepare(self, Command command) noexcept nogil:
        """Makes the request one of `command`, in the client's current context."""
        borrow_command(self, command)
        borrow_db(self, <Keyspace> self.addressed_db())
        borrow_permissions(self, self.client.permissions)
        self.now_ms, self.version = self.client.now_ms, self.client.reply_version
        self.in_unit, self.from_primary = self.client.in_unit, self.client.from_primary
        self.can_wait = command.flags & BLOCKING != 0
        self.tries_again, self.key_count, self.queued_bytes = False, NOT_LOCATED, 0
        self.lru_flag = HAS_LRU if self.db.uses.observed else 0
        self.follow(self.client.changes)

    cdef int locate_keys(self) except -1 nogil:
        """Finds the keys and their slot. A malformed request has none: its handler reports what is wrong."""
        cdef int number, first, last
        if self.key_count != NOT_LOCATED:
            return 0
        self.key_count, self._keys.size, self.is_cross_slot = 0, 0, False
        self.slot = self.db.only_slot if self.command.uses_database and _follows_database(self) else NO_SLOT
        if self.command.range_count < 0:
            return self._ask_for_keys()
        for number in range(self.command.range_count):
            if not find_key_range(&self.command.ranges[number], self, &first, &last):
                self.key_count, self.slot, self.is_cross_slot = 0, NO_SLOT, False
                break
            while first <= last:
                self._add_key(first)
                first += self.command.ranges[number].step
        return 0

    cdef int _ask_for_keys(self) except -1 with gil:
        try:
            found = self.command.keys_of(self.arguments())
        except ValueError:
            return 0
        for arg, _ in found:
            self._add_key(arg)
        return 0

    cdef void _add_key(self, int arg) noexcept nogil:
        if self.db.only_slot >= 0 and not self.command.names_keys:  # a channel or a cursor belongs to no database
            self.remember_key(arg, slot_of(self.argv[arg], self.sizes[arg]), hash_of(self.argv[arg], self.sizes[arg]))
        cdef int slot = self.locate(arg).slot
        (<int*> reserve(&self._keys, sizeof(int)))[0] = arg
        self._keys.size += sizeof(int)
        self.key_count += 1
        if self.slot == NO_SLOT:
            self.slot = slot
        self.is_cross_slot |= slot != self.slot

    cdef size_t size_on_wire(self) noexcept nogil:
        cdef char[20] digits
        cdef int arg
        if not self.request_bytes:
            self.request_bytes = 3 + write_integer(digits, self.argc)
            for arg in range(self.argc):
                self.request_bytes += 5 + write_integer(digits, self.sizes[arg]) + self.sizes[arg]
        return self.request_bytes

    cdef void encode(self, Buffer* into) noexcept nogil:
        """Appends the request in canonical form."""
        if self.encoded != NULL:
            append(into, self.encoded, self.request_bytes)
        else:
            encode_args(into, self.argv, self.sizes, self.argc)

    cdef void share(self, Spliced* into) noexcept nogil:
        """Like `encode`, but refers to a long request instead of copying it."""
        if self.encoded != NULL:
            append_run(into, self.encoded, self.request_bytes, self.source)
        else:
            self.encode(&into.copied)

    # The reply

    cdef int fail(self, bytes error) except -1:
        """Like `reply_error`, for any text."""
        self.error.size = 0
        append(&self.error, PyBytes_AS_STRING(error), PyBytes_GET_SIZE(error))
        return 0

    cdef void reply_with_error(self) noexcept nogil:
        """Appends the call's error to its replies."""
        self.reply(b"-", 1)
        self.reply(self.error.start, self.error.size)
        self.reply(b"\r\n", 2)

    cdef int reply_bytes(self, bytes reply) except -1:
        return self.reply(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))

    cdef int reply_shared(self, const char* data, size_t size, Blob* blob) noexcept nogil:
        if blob.is_copy and self._shared_bytes > UNCHECKED_BYTES_MAX and not can_allocate(size):
            self.is_cut = True
        if self.is_cut or (self._shared_bytes + size > UNCHECKED_BYTES_MAX and not self._may_queue(self.reply_end() + size)):
            self.is_cut = True
            return 0
        self.reply_length(c"$", size)
        add_splice(&self._shared, self.out_bytes, Run(data, size, blob))
        self._shared_bytes += size
        return self.reply(b"\r\n", 2)

    cdef void drop_reply(self, size_t start) noexcept nogil:
        cdef Splice* last
        while self._shared.size and (last := <Splice*> (self._shared.start + self._shared.size) - 1).at > start:
            self._shared.size -= sizeof(Splice)
            self._shared_bytes -= last.run.size
            release_blob(last.run.blob)
        Request.drop_reply(self, start)

    cdef bint _may_grow(self, size_t size) noexcept nogil:
        return self._may_queue(size) and Request._may_grow(self, size)

    cdef bint _may_queue(self, size_t size) noexcept nogil:
        """The output limit of a transaction or script applies to its whole reply, when that is queued."""
        cdef bint may_queue
        if self.client.in_unit:
            return True
        with gil:
            may_queue = with_node_lock(self.client.may_queue, size)
        return may_queue

    cdef bytes take_reply(self):
        reply = PyBytes_FromStringAndSize(self.out, self.out_bytes)
        self.forget_reply()
        return reply

    cdef Run _run(self, size_t index) noexcept nogil:
        return run_among(Run(self.out, self.out_bytes, NULL), &self._shared, index)

    cdef int commit(self, bint may_send) except -1 nogil:
        """Gives the replies to the client. `may_send`: no change has to be written or replicated before them."""
        cdef iovec[DIRECT_PARTS_MAX] parts
        cdef Run run
        cdef size_t index, sent = 0, count = run_count(&self._shared)
        if not self.out_bytes:
            return 0
        if self.client.is_replica:
            self.client.refuse_reply(self.out, self.out_bytes)
            count = 0
        elif may_send and self.reply_end() >= DIRECT_BYTES and self.client.is_connected:
            for index in range(min(count, <size_t> DIRECT_PARTS_MAX)):
                run = self._run(index)
                parts[index] = iovec(<void*> run.start, run.size)
            sent = self.client.worker.send_at_once(self.client, parts, min(count, <size_t> DIRECT_PARTS_MAX), False)
        if self.client.unsent_bytes() > UNREAD_BYTES and not self.client.is_link:
            _check_unread(self)
        for index in range(count if self.client.is_connected else 0):
            run = self._run(index)
            if sent < run.size:
                share_output(self.client.open_output(), run.start + sent, run.size - sent, run.blob)
            sent -= min(sent, run.size)
        if self._shared.size:
            self.drop_reply(0)
            clear(&self._shared)
        self.forget_reply()
        return 0


cdef void _check_unread(Call call) noexcept nogil:
    """Has a slow reader closed if there is no memory for its next replies. Those in a key's value take none."""
    cdef size_t index, size = 0
    cdef Run run
    for index in range(run_count(&call._shared)):
        run = call._run(index)
        size += run.size if run.blob == NULL or run.blob.is_copy else 0
    if can_allocate(size):
        return
    cdef bint was_held = enter_node_lock()
    overflow(call.client)
    leave_node_lock(was_held)


cdef ServerHandler server_handler(Serve run):
    """For `node.registry.spec.compiled`."""
    cdef ServerHandler handler = ServerHandler()
    handler.run = <void*> run
    return handler


cdef void encode_args(Buffer* into, const char** argv, const size_t* sizes, int argc) noexcept nogil:
    cdef int arg
    append_length(into, c"*", argc)
    for arg in range(argc):
        append_bulk(into, argv[arg], sizes[arg])


cdef void append_length(Buffer* into, char kind, size_t length) noexcept nogil:
    cdef char* out = reserve(into, BULK_FRAME_BYTES)
    cdef int size = 1 + write_integer(out + 1, length)
    out[0], out[size], out[size + 1] = kind, c"\r", c"\n"
    into.size += size + 2


cdef void append_bulk(Buffer* into, const char* data, size_t size) noexcept nogil:
    append_length(into, c"$", size)
    cdef char* out = reserve(into, size + 2)
    memcpy(out, data, size)
    out[size], out[size + 1] = c"\r", c"\n"
    into.size += size + 2


cdef inline bint _follows_database(Call call) noexcept nogil:
    """A module's command without keys goes to an unsharded database's owner if it writes, or from a proxy port."""
    return call.command.route != ANYWHERE or call.command.flags & WRITE or call.client.proxy is not None or call.client.origin_id
