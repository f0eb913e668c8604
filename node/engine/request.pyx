# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A request: its arguments, its reply, and the changes to propagate.

A handler gets the arguments, looks up keys, changes their values, and writes the reply. It records each
change (`changed`), and any commands that replicas must get instead of the request (`rewrite`). The caller
applies both. It may be a client's connection, a transaction, a script, a primary's stream, a file, or Python.

A handler that refuses a request has changed nothing.

A reply can be far larger than the request and the data: `MGET k k k …`. When there is no memory for it, or it
passes the client's output limit, it is cut: what does not fit its buffer is not written. The handler runs to
its end, and `run` replaces the reply with an error. Only a pop, or a handler that reads its own reply, checks `is_cut`.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.math cimport ceil
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy, memmove, memset, strcmp, strlen

from node.base.atomics cimport peek_int64, replace_int64
from node.base.borrowed cimport list_item
from node.base.free_memory cimport can_allocate
from node.base.parallel cimport add_count
from node.engine.core.buffer cimport append, close, reserve as reserve_in
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, parse_bound, parse_double, write_double
from node.engine.core.lazyfree cimport EXPIRED
from node.engine.core.memory cimport allocated_bytes, count_heap, free, prefetch, resized
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport HAS_LRU, TIMED, expiry_of, free_record, new_record, timed_record
from node.engine.core.spliced cimport append_run, clear_spliced, close_spliced
from node.engine.core.table cimport (
    HAS_CHANGED, Bucket, bucket_of, find as find_entry, hash_of, home_index, insert, prefetch_entry, preserve, preserve_for, put_back,
    record_at, store_at, take,
)
from node.engine.core.values cimport type_name
from node.engine.keyspace.changes cimport MISSED
from node.engine.keyspace.key_counts cimport count_keys
from node.engine.keyspace.key_expiry cimport add_key_expiry, drop_key_expiry
from node.engine.keyspace.slots cimport table_at

from random import getrandbits


cdef extern from "<string.h>" nogil:
    size_t strnlen(const char* text, size_t most)


cdef enum:
    FIRST_OUT_BYTES = 16384
    REPLY_COPIES = 3  # on its way to the socket
    FIRST_ARGS = 256
    KEPT_ARGS = 16384
    PREFETCHED_KEYS = 16
    FIRST_CHANGES = 16
    FIRST_PARTS = 16
    HEAD_BYTES_MAX = 24
    FEW_BYTES_MAX = 128

cdef const char* _RAN = b"-OOM the command was executed, but its reply is too large\r\n"


@cython.no_gc
cdef class Request:
    """The current request. The same object is reused for one request after another."""

    def __cinit__(self):
        self._out_capacity = FIRST_OUT_BYTES
        self.out = <char*> _resized_array(NULL, self._out_capacity)
        self.reserve_args(FIRST_ARGS)
        self._changes_capacity = FIRST_CHANGES
        self.changes = <Change*> _resized_array(NULL, FIRST_CHANGES * sizeof(Change))
        self.random = getrandbits(64)
        self.version = 2

    def __dealloc__(self):
        borrow_db(self, None)
        borrow_permissions(self, None)
        _free_array(self.out)
        _free_array(self.argv)
        _free_array(self.sizes)
        _free_array(self._located)
        _free_array(self.changes)
        _free_array(self.parts)
        close_spliced(&self.rewritten)
        close(&self.error)

    cdef void run(self, int (*handler)(Request request) noexcept nogil) noexcept nogil:
        """Runs a handler on the arguments. Its reply follows the earlier ones."""
        cdef size_t start = self.out_bytes
        self.begin_changes()
        self.may_cut = True
        handler(self)
        self.may_cut = self.only_reads = False
        if self.retry_bytes:
            self.rewritten.copied.size, self.retry_bytes = self.retry_bytes - 1, self.rewritten.copied.size - (self.retry_bytes - 1)
            self.rewritten_count -= 1
        if self.is_cut:
            self.drop_reply(start)
            if self.change_count:
                self.reply(_RAN, strlen(_RAN))
            else:
                self.reply_error(b"OOM the reply is too large for the available memory or the output buffer limit")

    cdef void begin_changes(self) noexcept nogil:
        """Forgets the outcome of the last handler, except for its reply."""
        self.change_count = self.part_count = self.error.size = self.retry_bytes = self.waits = 0
        self.rewritten_count = NOT_REWRITTEN

    cdef void reserve_args(self, int count) noexcept nogil:
        """Ensures capacity for `count` arguments."""
        if count > self.argv_capacity:
            self.argv = <const char**> _resized_array(self.argv, count * sizeof(char*))
            self.sizes = <size_t*> _resized_array(self.sizes, count * sizeof(size_t))
            self._located = <Located*> _resized_array(self._located, count * sizeof(Located))
            memset(self._located + self.argv_capacity, 0, (count - self.argv_capacity) * sizeof(Located))
            self.argv_capacity = count

    cdef int set_args(self, list arguments) except -1:
        """Starts a request from a list of `bytes`, and keeps the list."""
        cdef bytes argument
        cdef int arg
        self.begin_args(<int> len(arguments))
        for arg in range(self.argc):
            argument = arguments[arg]
            self.argv[arg], self.sizes[arg] = PyBytes_AS_STRING(argument), PyBytes_GET_SIZE(argument)
        self._given = self._listed = arguments
        self._listed_number = self._number
        return 0

    cdef list arguments(self):
        """The request as a list of `bytes`; always the same list."""
        cdef int arg
        if self._listed is None or self._listed_number != self._number:
            self._listed = [PyBytes_FromStringAndSize(self.argv[arg], self.sizes[arg]) for arg in range(self.argc)]
            self._listed_number = self._number
        return self._listed

    cdef void drop_lists(self) noexcept:
        """Lets go of the lists of `set_args` and `arguments`, if the request `has_lists`. It must have ended."""
        self._given = self._listed = None

    cdef void end_args(self) noexcept nogil:
        """Ends the request, and frees the memory for very many arguments."""
        self.begin_args(0)
        if self.argv_capacity > KEPT_ARGS:
            self.argv_capacity = 0
            self.reserve_args(FIRST_ARGS)
            self._changes_capacity = max(self.change_count, <int> FIRST_CHANGES)
            self.changes = <Change*> _resized_array(self.changes, self._changes_capacity * sizeof(Change))
            _free_array(self.parts)
            self.parts, self.part_count, self._parts_capacity = NULL, 0, 0
        clear_spliced(&self.rewritten)

    # Keys

    cdef void select(self, int index) noexcept nogil:
        """Switches to this database. `Key`s found in another database stay valid."""
        cdef int only_slot = self.db.only_slot
        if index != self.db.index:
            borrow_db(self, <Keyspace> list_item(self.db.databases, index))
        if self.db.only_slot != only_slot:
            self._number += 1  # the keys must be located again

    cdef const Located* locate(self, int arg) noexcept nogil:
        """The slot and hash of the key in an argument; computed once for a request."""
        if self._located[arg].request != self._number:
            self.remember_key(arg, self.db.slot_for(self.argv[arg], self.sizes[arg]), hash_of(self.argv[arg], self.sizes[arg]))
        return &self._located[arg]

    cdef void prefetch_keys(self, int arg, int step) noexcept nogil:
        """Prefetches for the lookup of every `step`th argument from `arg` on."""
        cdef int[PREFETCHED_KEYS] slots
        cdef uint64_t[PREFETCHED_KEYS] hashes
        cdef const Located* key
        cdef int count = 0
        while arg < self.argc:
            key = self.locate(arg)
            slots[count], hashes[count] = key.slot, key.hashed
            count += 1
            arg += step
            if count == PREFETCHED_KEYS or (arg >= self.argc and count > 1):
                prefetch_records(self.db.slots, slots, hashes, count)
                count = 0

    cdef bint find(self, Key* key, int arg) noexcept nogil:
        """Looks up the key in argument `arg`; False if it is missing or expired."""
        key.name, key.size = self.argv[arg], self.sizes[arg]
        if self._located[arg].request == self._number:
            key.slot, key.hashed = self._located[arg].slot, self._located[arg].hashed
        else:
            key.slot, key.hashed = self.db.slot_for(key.name, key.size), hash_of(key.name, key.size)
        key.entry, key.record, key.was_expired = NULL, NULL, False
        key.table = table_at(self.db.slots, key.slot)
        if key.table == NULL:
            return False
        key.entry = find_entry(key.table, key.name, key.size, key.hashed)
        if key.entry == NULL:
            return False
        key.record = record_at(key.entry)
        if key.record[0] & TIMED and expiry_of(key.record) <= self.now_ms and self.db.expire(key.record, key.slot, key.hashed):
            key.entry, key.record, key.was_expired = NULL, NULL, True
            return False
        if not self.only_reads:
            preserve(key.table, key.entry)
        return True

    cdef bint find_hidden(self, Key* key) noexcept nogil:
        """After `find`: whether the key exists, counting expired keys that a replica only hides."""
        if key.was_expired:
            key.entry = find_entry(key.table, key.name, key.size, key.hashed)
            key.record = NULL if key.entry == NULL else record_at(key.entry)
            if not self.only_reads:
                preserve(key.table, key.entry)
        return key.record != NULL

    cdef bint read(self, Key* key, int arg) noexcept nogil:
        """Like `find`, for read commands: counts a hit or a miss."""
        if self.find(key, arg):
            add_count(&self.db.hits, 1)
            return True
        add_count(&self.db.misses, 1)
        if self.db.changes.records_missed:
            self.db.changes.removed(self.db.index, key.name, key.size, key.hashed, MISSED)
        return False

    cdef void put(self, Key* key, int kind, const void* value, size_t size) noexcept nogil:
        """Stores a value at a looked-up key and clears its expiry time. See `new_record` for the parameters."""
        cdef const char* type_before
        kind |= self.lru_flag
        if key.record != NULL:
            type_before = self.type_before(key)
            kind |= key.record[0] & HAS_LRU  # the new value inherits the LRU/LFU data
            self.db.unindex(key.record, key.slot, key.hashed)
            store_at(key.table, key.entry, key.name, key.size, key.hashed, kind, <const char*> value, size)
            key.record = record_at(key.entry)
            self.record_replaced(key, type_before)
            return
        if self.find_hidden(key):  # on a writable replica, or just as a pause ends
            self.db.remove_for(EXPIRED, key.record, key.slot, key.hashed)
            add_count(&self.db.expired_total, 1)
        if key.table == NULL:
            key.table = self.db.slots.create(key.slot)
        key.record = new_record(key.name, key.size, kind, <const char*> value, size, 0, NULL)
        key.entry = insert(key.table, key.record, key.hashed)
        count_keys(&self.db.count, 1)
        while (longest := peek_int64(&self.db.longest)) < key.table.count:
            replace_int64(&self.db.longest, longest, key.table.count)
        if self.records_new:
            self.changed(key, c"n", b"new")

    cdef void drop(self, Key* key) noexcept nogil:
        """Removes a key that was found."""
        self.db.unindex(key.record, key.slot, key.hashed)
        free_record(take(key.table, key.name, key.size, key.hashed))
        key.entry, key.record = NULL, NULL
        count_keys(&self.db.count, -1)

    cdef void remove(self, Key* key) noexcept nogil:
        """Like `drop`, and records a `del` event."""
        self.changed(key, c"g", b"del")
        self.drop(key)

    cdef void set_expiry(self, Key* key, int64_t expire_at_ms) noexcept nogil:
        """Sets the expiry time of an existing key; 0 removes the expiry time."""
        if key.record[0] & TIMED:
            drop_key_expiry(self.db.expiries, key.slot)
        key.record = timed_record(key.record, expire_at_ms)
        put_back(key.entry, key.record)
        if expire_at_ms:
            add_key_expiry(self.db.expiries, key.slot, key.hashed, expire_at_ms)

    cdef bint is_over(self, int64_t expire_at_ms) noexcept nogil:
        """Whether setting this expiry time should delete the key instead; never on a replica."""
        return self.db.removes_at(expire_at_ms, self.now_ms)

    # Changes to notify and propagate

    cdef void changed(self, Key* key, char kind, const char* event) noexcept nogil:
        """Records a change to a key."""
        cdef Change* change
        if self.only_reads:
            preserve_for(key.table, self.db.entry_of(key.name, key.size, key.slot, key.hashed), HAS_CHANGED)
        if self.change_count == self._changes_capacity:
            self._changes_capacity *= 2
            self.changes = <Change*> _resized_array(self.changes, self._changes_capacity * sizeof(Change))
        change = &self.changes[self.change_count]
        change.kind, change.event, change.db = kind, event, self.db.index
        change.key, change.size, change.hashed = key.name, key.size, key.hashed
        self.change_count += 1

    cdef void record_part(self, int arg) noexcept nogil:
        """Records that the next change affects the part named in argument `arg`. Only with `records_parts`."""
        if self.part_count == self._parts_capacity:
            self._parts_capacity = max(FIRST_PARTS, self._parts_capacity * 2)
            self.parts = <Part*> _resized_array(self.parts, self._parts_capacity * sizeof(Part))
        self.parts[self.part_count] = Part(self.argv[arg], self.sizes[arg], self.change_count)
        self.part_count += 1

    cdef const char* type_before(self, const Key* key) noexcept nogil:
        """The type of a value about to be replaced, for `record_replaced`; NULL if missing or not needed."""
        return type_name(key.record) if self.records_replaced and key.record != NULL else NULL

    cdef void record_replaced(self, Key* key, const char* type_before) noexcept nogil:
        """Records that the key was overwritten, and any change of type."""
        if type_before != NULL:
            self.changed(key, c"o", b"overwritten")
            if strcmp(type_before, type_name(key.record)):
                self.changed(key, c"c", b"type_changed")

    cdef void rewrite(self, int count) noexcept nogil:
        """Starts a command of `count` arguments to propagate instead of the request; 0: propagate nothing."""
        if self.rewritten_count == NOT_REWRITTEN:
            clear_spliced(&self.rewritten)
            self.rewritten_count = 0
        if count and self.is_followed:
            self.rewritten_count += 1
            self._rewrite_length(c"*", count)

    cdef void rewrite_arg(self, const char* text, size_t size) noexcept nogil:
        if self.is_followed:
            self._rewrite_length(c"$", size)
            append_run(&self.rewritten, text, size, NULL if self.waits else self.source)  # a retry is parsed again
            append(&self.rewritten.copied, b"\r\n", 2)

    cdef void rewrite_as_del(self, const Key* key) noexcept nogil:
        """Propagates a DEL instead of the request."""
        self.rewrite(2)
        self.rewrite_arg(b"DEL", 3)
        self.rewrite_arg(key.name, key.size)

    cdef void _rewrite_length(self, char kind, int64_t length) noexcept nogil:
        cdef char[HEAD_BYTES_MAX] head
        cdef int size = 1 + write_integer(head + 1, length)
        head[0], head[size], head[size + 1] = kind, c"\r", c"\n"
        append(&self.rewritten.copied, head, size + 2)

    # Arguments

    cdef bint arg_is(self, int arg, const char* name) noexcept nogil:
        """Whether argument `arg` equals `name`, ignoring case. `name` must be lower case."""
        cdef const char* text = self.argv[arg]
        cdef size_t at, size = self.sizes[arg]
        for at in range(size):
            if name[at] == 0 or (text[at] | 0x20 if 65 <= text[at] <= 90 else text[at]) != name[at]:
                return False
        return name[size] == 0

    cdef bint integer(self, int arg, int64_t* value) noexcept nogil:
        """Parses argument `arg` as a 64-bit integer; False if the request is refused."""
        if parse_integer(self.argv[arg], self.sizes[arg], value):
            return True
        self.reply_error(b"ERR value is not an integer or out of range")
        return False

    cdef bint may_wait_s(self, int arg) noexcept nogil:
        """Sets `wait_until_ms` from a timeout in seconds (0: none); False if the request is refused."""
        cdef double seconds
        cdef int64_t latest_ms = INT64_MAX - self.now_ms
        cdef bint is_number = parse_double(self.argv[arg], self.sizes[arg], &seconds)
        if (is_number or parse_bound(self.argv[arg], self.sizes[arg], &seconds)) and seconds * 1000 > latest_ms:
            self.reply_error(b"ERR timeout is out of range")
        elif not is_number:
            self.reply_error(b"ERR timeout is not a float or out of range")
        elif ceil(seconds * 1000) < 0:
            self.reply_error(b"ERR timeout is negative")
        else:
            self.wait_until_ms = <int64_t> ceil(seconds * 1000)
            if self.wait_until_ms:
                self.wait_until_ms += self.now_ms
            return True
        return False

    cdef bint may_wait_ms(self, int arg) noexcept nogil:
        """Like `may_wait_s`, for a timeout in milliseconds."""
        if not parse_integer(self.argv[arg], self.sizes[arg], &self.wait_until_ms):
            self.reply_error(b"ERR timeout is not an integer or out of range")
        elif self.wait_until_ms < 0:
            self.reply_error(b"ERR timeout is negative")
        elif self.wait_until_ms > INT64_MAX - self.now_ms:
            self.reply_error(b"ERR timeout is out of range")
        else:
            if self.wait_until_ms:
                self.wait_until_ms += self.now_ms
            return True
        return False

    cdef void wait_with(self, int count) noexcept nogil:
        """Blocks the client and starts a command of `count` arguments (add them with `rewrite_arg`). When a
        key changes, that command is tried instead of the request. Requires `can_wait`.
        """
        self.waits = self.is_followed = True
        self.rewrite(0)
        self.retry_bytes = self.rewritten.copied.size + 1  # until `run` ends: one more than its offset
        self.rewrite(count)

    cdef bint has_memory(self, size_t size) noexcept nogil:
        """Whether the command may allocate this much; False if the request is refused."""
        if size <= LARGE_BYTES or self.from_primary or can_allocate(size):
            return True
        self.reply_error(b"OOM not enough memory for this command")
        return False

    cdef int reply_error(self, const char* why) noexcept nogil:
        """Makes the reply this error, unless an error is already set."""
        if not self.error.size:
            append(&self.error, why, strlen(why))
        return 0

    cdef int reply_error_with_arg(self, const char* before, int arg, const char* after) noexcept nogil:
        """Like `reply_error`, with argument `arg` in the message, as `append_error` writes it."""
        if not self.error.size:
            self.reply_error(before)
            self.append_error(arg, after)
        return 0

    cdef int append_error(self, int arg, const char* after) noexcept nogil:
        """Appends argument `arg` and then `after` to the error message. As in Redis, the argument ends at a
        zero byte. Its line breaks become spaces.
        """
        cdef size_t at, size = strnlen(self.argv[arg], self.sizes[arg])
        cdef char* out = reserve_in(&self.error, size)
        for at in range(size):
            out[at] = c" " if self.argv[arg][at] in (c"\r", c"\n") else self.argv[arg][at]
        self.error.size += size
        append(&self.error, after, strlen(after))
        return 0

    cdef int reply_wrong_type(self) noexcept nogil:
        return self.reply_error(b"WRONGTYPE Operation against a key holding the wrong kind of value")

    cdef int reply_syntax_error(self) noexcept nogil:
        return self.reply_error(b"ERR syntax error")

    # The reply

    cdef void forget_reply(self) noexcept nogil:
        """Discards the reply, and shrinks the buffer if it has grown very large."""
        self.out_bytes = 0
        if self._out_capacity > LARGE_BYTES:
            _free_array(self.out)
            self._out_capacity = FIRST_OUT_BYTES
            self.out = <char*> _resized_array(NULL, self._out_capacity)

    cdef void drop_reply(self, size_t start) noexcept nogil:
        """Discards the reply that begins at offset `start`."""
        self.out_bytes, self.is_cut = min(start, self.out_bytes), False

    cdef bint reserve(self, size_t size) noexcept nogil:
        """Ensures capacity for `size` more bytes of reply; False if the reply is cut."""
        return self.out_bytes + size <= self._out_capacity or self._grow(self.out_bytes + size)

    cdef bint _grow(self, size_t size) noexcept nogil:
        if self.is_cut or (self.may_cut and size > LARGE_BYTES and not self._may_grow(size)):
            self.is_cut = True
            return False
        self._out_capacity = size + size // 4 if size > LARGE_BYTES else min(2 * size, <size_t> LARGE_BYTES)
        self.out = <char*> _resized_array(self.out, self._out_capacity)
        return True

    cdef bint _may_grow(self, size_t size) noexcept nogil:
        return can_allocate(REPLY_COPIES * size)

    cdef int reply(self, const char* data, size_t size) noexcept nogil:
        if self.reserve(size):
            memcpy(self.out + self.out_bytes, data, size)
            self.out_bytes += size
        return 0

    cdef int reply_length(self, char kind, int64_t length) noexcept nogil:
        """Writes the header of a bulk string (`$`), array (`*`), map (`%`), …, or an integer (`:`)."""
        cdef char* out
        if not self.reserve(HEAD_BYTES_MAX):
            return 0
        out = self.out + self.out_bytes
        out[0] = kind
        if 0 <= length <= 9:
            out[1] = <char> (48 + length)
            out += 2
        else:
            out += 1 + write_integer(out + 1, length)
        out[0] = c"\r"
        out[1] = c"\n"
        self.out_bytes = out + 2 - self.out
        return 0

    cdef int reply_integer(self, int64_t value) noexcept nogil:
        return self.reply_length(c":", value)

    cdef int reply_bulk(self, const char* data, size_t size) noexcept nogil:
        cdef char* out
        if not self.reserve(size + BULK_FRAME_BYTES):
            return 0
        self.reply_length(c"$", size)
        out = self.out + self.out_bytes
        memcpy(out, data, size)
        out[size] = c"\r"
        out[size + 1] = c"\n"
        self.out_bytes += size + 2
        return 0

    cdef int reply_shared(self, const char* data, size_t size, Blob* _blob) noexcept nogil:
        """Like `reply_bulk`, for bytes in a blob. A client's request refers to them."""
        return self.reply_bulk(data, size)

    cdef int reply_integer_bulk(self, int64_t value) noexcept nogil:
        cdef char[20] text
        return self.reply_bulk(text, write_integer(text, value))

    cdef int reply_double(self, double value) noexcept nogil:
        cdef char[DOUBLE_BYTES_MAX] text
        cdef int size = write_double(text, value)
        if self.version == 2:
            return self.reply_bulk(text, size)
        self.reply(b",", 1)
        self.reply(text, size)
        return self.reply(b"\r\n", 2)

    cdef int reply_null(self) noexcept nogil:
        if self.version == 2:
            return self.reply(b"$-1\r\n", 5)
        return self.reply(b"_\r\n", 3)

    cdef int reply_null_array(self) noexcept nogil:
        return self.reply(b"*-1\r\n", 5) if self.version == 2 else self.reply_null()

    cdef void put_head(self, size_t position, char kind, int64_t length) noexcept nogil:
        """Inserts an array header at offset `position` of the reply, once the length is known."""
        cdef size_t end = self.out_bytes
        self.reply_length(kind, length)
        self.put_before(position, end)

    cdef void put_before(self, size_t position, size_t start) noexcept nogil:
        """Moves the end of the reply, from offset `start`, to offset `position`. At most FEW_BYTES_MAX bytes."""
        cdef size_t size = self.out_bytes - start
        cdef char[FEW_BYTES_MAX] few
        memcpy(few, self.out + start, size)
        memmove(self.out + position + size, self.out + position, start - position)
        memcpy(self.out + position, few, size)


cdef void* _resized_array(void* array, size_t size) noexcept nogil:
    """A request's arrays belong to the program, like the buffer for input, and shrink after use. Otherwise one read would evict."""
    cdef Py_ssize_t before = allocated_bytes(array)
    count_heap(-<Py_ssize_t> size)  # first, so that no other thread sees it count
    array = resized(array, size)
    count_heap(<Py_ssize_t> size + before - <Py_ssize_t> allocated_bytes(array))
    return array


cdef void _free_array(void* array) noexcept nogil:
    cdef size_t size = allocated_bytes(array)
    free(array)
    count_heap(size)


cdef void prefetch_records(Slots slots, const int* slot_numbers, const uint64_t* hashes, int count) noexcept nogil:
    """Brings the records of up to 16 keys into the processor's cache; a negative slot is skipped.

    A lookup follows three pointers, and would stall at each. Done stage by stage for all keys, the stalls overlap.
    """
    cdef const Table* tables[PREFETCHED_KEYS]
    cdef Bucket* bucket
    cdef int number
    for number in range(count):
        tables[number] = NULL if slot_numbers[number] < 0 else table_at(slots, slot_numbers[number])
        prefetch(tables[number])
    for number in range(count):
        if tables[number] != NULL:
            prefetch(bucket_of(tables[number], hashes[number]))
    for number in range(count):
        if tables[number] != NULL:
            bucket = bucket_of(tables[number], hashes[number])
            prefetch(&bucket.entries[home_index(hashes[number], bucket.capacity)])
    for number in range(count):
        if tables[number] != NULL:
            prefetch_entry(tables[number], hashes[number])
