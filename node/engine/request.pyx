# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A request: its arguments, its reply, and the changes to propagate.

A handler gets the arguments, looks up keys, changes their values, and writes the reply. It records each
change (`changed`), and any commands that replicas must get instead of the request (`retell`). The caller
applies both. It may be a client's connection, a transaction, a script, a primary's stream, a file, or Python.

A handler that refuses a request has changed nothing.

A reply can be far larger than the request and the data: `MGET k k k …`. When there is no memory for it, or it
passes the client's output limit, it is cut: what does not fit its buffer is not written. The handler runs to
its end, and `run` replaces the reply with an error. Only a handler that reads its own reply checks `is_cut`.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.object cimport PyObject
from libc.math cimport ceil
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy, memmove, strcmp, strlen

from node.engine.keyspace.field_expiry cimport take_deadline
from node.engine.keyspace.key_expiry cimport add_key_deadline, drop_key_deadline
from node.engine.keyspace.slots cimport table_at
from node.engine.keyspace.partition cimport Table as Partition
from node.engine.buffer cimport append, clear, close, reserve as reserve_in
from node.engine.crc16 cimport slot_of
from node.engine.doubles cimport DOUBLE_BYTES_MAX, parse_bound, parse_double, write_double
from node.engine.memory cimport allocate, free, resized
from node.engine.numbers cimport parse_integer, write_integer
from node.engine.records cimport KIND, NOTED, TIMED, VALUE, deadline_of, free_record, new_record, timed_record
from node.engine.table cimport approach_entry, find as find_entry, hash_of, insert, put_back, record_at, store_at, take
from node.engine.values cimport part_due_ms, type_name

from node.base.free_memory import can_allocate


cdef extern from "<string.h>" nogil:
    size_t strnlen(const char* text, size_t most)


cdef enum:
    FIRST_OUT_BYTES = 16384
    REPLY_COPIES = 3  # on its way to the socket
    FIRST_WORDS = 256
    FIRST_CHANGES = 16
    FIRST_PARTS = 16
    HEAD_BYTES_MAX = 24
    FEW_BYTES_MAX = 128

cdef const char* _RAN = b"-OOM the command was executed, but its reply is too large\r\n"


cdef class Request:
    """The current request. The same object is reused for one request after another."""

    def __cinit__(self):
        self._out_room = FIRST_OUT_BYTES
        self.out = <char*> allocate(self._out_room)
        self.make_room(FIRST_WORDS)
        self._changes_room = FIRST_CHANGES
        self.changes = <Change*> allocate(FIRST_CHANGES * sizeof(Change))
        self.random = <uint64_t> <size_t> <PyObject*> self
        self.version = 2

    def __dealloc__(self):
        free(self.out)
        free(self.words)
        free(self.sizes)
        free(self.changes)
        free(self.parts)
        close(&self.retold)
        close(&self.refusal)

    cdef void run(self, int (*handler)(Request request) noexcept nogil) noexcept nogil:
        """Runs a handler on the arguments. Its reply follows the earlier ones."""
        cdef size_t start = self.out_bytes
        self.change_count = self.part_count = 0
        self.retold_count = NOT_RETOLD
        self.has_expired = self.waits = False
        self.refusal.size = 0
        self.may_cut = True
        handler(self)
        self.may_cut = False
        if self.is_cut:
            self.drop_reply(start)
            if self.change_count:
                self.reply(_RAN, strlen(_RAN))
            else:
                self.refuse(b"OOM the reply is too large for the available memory or the output buffer limit")

    cdef void make_room(self, int count) noexcept nogil:
        """Ensures capacity for `count` arguments."""
        if count > self.words_room:
            self.words = <const char**> resized(self.words, count * sizeof(char*))
            self.sizes = <size_t*> resized(self.sizes, count * sizeof(size_t))
            self.words_room = count

    # Keys

    cdef void select(self, int index) noexcept nogil:
        """Switches to this database. `Key`s found in another database stay valid."""
        if index != self.db.index:
            with gil:
                self.db = self.db.databases[index]

    cdef Table* table_of(self, int slot) noexcept nogil:
        """The table of a slot's keys; NULL if the slot never had a key."""
        cdef PyObject* partition = table_at(self.db.slots, slot)
        return NULL if partition == NULL else &(<Partition> partition).data

    cdef void approach_keys(self, int word, int step) noexcept nogil:
        """Prefetches for the lookup of every `step`th argument from `word` on. Done together, the memory
        accesses overlap; otherwise each lookup would stall several times.
        """
        cdef const Table* table
        while word < self.count:
            table = self.table_of(slot_of(self.words[word], self.sizes[word]))
            if table != NULL:
                approach_entry(table, hash_of(self.words[word], self.sizes[word]))
            word += step

    cdef bint find(self, Key* key, int word) noexcept nogil:
        """Looks up the key in argument `word`; False if it is missing or expired."""
        key.name, key.size = self.words[word], self.sizes[word]
        key.slot = self.placed_slot if word == self.placed_word else slot_of(key.name, key.size)
        key.hashed = hash_of(key.name, key.size)
        key.entry, key.record, key.was_over = NULL, NULL, False
        key.table = self.table_of(key.slot)
        if key.table == NULL:
            return False
        key.entry = find_entry(key.table, key.name, key.size, key.hashed)
        if key.entry == NULL:
            return False
        key.record = record_at(key.entry)
        if key.record[0] & TIMED and deadline_of(key.record) <= self.now_ms and self.expires(key):
            key.entry, key.record, key.was_over = NULL, NULL, True
            return False
        return True

    cdef bint find_hidden(self, Key* key) noexcept nogil:
        """After `find`: whether the key exists, counting expired keys that a replica only hides."""
        if key.was_over:
            key.entry = find_entry(key.table, key.name, key.size, key.hashed)
            key.record = NULL if key.entry == NULL else record_at(key.entry)
        return key.record != NULL

    cdef bint expires(self, Key* key) noexcept nogil:
        """Handles a key past its deadline; returns whether it is now deleted or hidden."""
        with gil:
            self.has_expired = True
            return self.db.expire_found(PyBytes_FromStringAndSize(key.name, key.size), key.slot)

    cdef bint read(self, Key* key, int word) noexcept nogil:
        """Like `find`, for read commands: counts a hit or a miss."""
        if self.find(key, word):
            self.db.hits += 1
            return True
        self.db.misses += 1
        if self.on_missed is not None:
            with gil:
                self.on_missed(PyBytes_FromStringAndSize(key.name, key.size), self.db.index)
        return False

    cdef void put(self, Key* key, int kind, const void* value, size_t size) noexcept nogil:
        """Stores a value at a looked-up key and clears its deadline. See `new_record` for the parameters."""
        cdef const char* type_before
        kind |= self.noted
        if key.record != NULL:
            type_before = self.type_before(key)
            kind |= key.record[0] & NOTED  # the new value inherits the note
            self._forget(key)
            store_at(key.table, key.entry, key.name, key.size, key.hashed, kind, <const char*> value, size)
            key.record = record_at(key.entry)
            self.note_replaced(key, type_before)
            return
        if key.table == NULL:
            with gil:
                key.table = &(<Partition> self.db.partition(key.slot)).data
        key.record = new_record(key.name, key.size, kind, <const char*> value, size, 0, NULL)
        key.entry = insert(key.table, key.record, key.hashed)
        self.db.count += 1
        if key.table.count - 1 == self.db.longest:
            with gil:
                self.db.outgrown(key.slot)
        if self.notes_new:
            self.changed(key, c"n", b"new")

    cdef void drop(self, Key* key) noexcept nogil:
        """Removes a key that was found."""
        self._forget(key)
        free_record(take(key.table, key.name, key.size, key.hashed))
        key.entry, key.record = NULL, NULL
        self.db.count -= 1

    cdef void remove(self, Key* key) noexcept nogil:
        """Like `drop`, and records a `del` event."""
        self.changed(key, c"g", b"del")
        self.drop(key)

    cdef void set_deadline(self, Key* key, int64_t deadline_ms) noexcept nogil:
        """Sets the deadline of an existing key; 0 removes the deadline."""
        if key.record[0] & TIMED:
            drop_key_deadline(self.db.deadlines, key.slot)
        key.record = timed_record(key.record, deadline_ms)
        put_back(key.entry, key.record)
        if deadline_ms:
            add_key_deadline(self.db.deadlines, key.slot, key.hashed, deadline_ms)

    cdef bint is_over(self, int64_t deadline_ms) noexcept nogil:
        """Whether setting this deadline should delete the key instead; never on a replica."""
        if deadline_ms > self.now_ms:
            return False
        with gil:
            return self.db.is_over(deadline_ms, self.now_ms)

    cdef void _forget(self, Key* key) noexcept nogil:
        """Removes the key from the indexes of key and field deadlines."""
        if key.record[0] & TIMED:
            drop_key_deadline(self.db.deadlines, key.slot)
        if key.record[0] & KIND >= VALUE and part_due_ms(key.record):
            take_deadline(self.db.field_deadlines, key.name, key.size, key.hashed)

    # Changes to notify and propagate

    cdef void changed(self, Key* key, char kind, const char* event) noexcept nogil:
        """Records a change to a key."""
        cdef Change* change
        if self.change_count == self._changes_room:
            self._changes_room *= 2
            self.changes = <Change*> resized(self.changes, self._changes_room * sizeof(Change))
        change = &self.changes[self.change_count]
        change.kind, change.event, change.db = kind, event, self.db.index
        change.key, change.size = key.name, key.size
        self.change_count += 1

    cdef void note_part(self, int word) noexcept nogil:
        """Records that the next change affects the part named in argument `word`. Only with `notes_parts`."""
        if self.part_count == self._parts_room:
            self._parts_room = max(FIRST_PARTS, self._parts_room * 2)
            self.parts = <Part*> resized(self.parts, self._parts_room * sizeof(Part))
        self.parts[self.part_count] = Part(self.words[word], self.sizes[word], self.change_count)
        self.part_count += 1

    cdef const char* type_before(self, const Key* key) noexcept nogil:
        """The type of a value about to be replaced, for `note_replaced`; NULL if missing or not needed."""
        return type_name(key.record) if self.notes_replaced and key.record != NULL else NULL

    cdef void note_replaced(self, Key* key, const char* type_before) noexcept nogil:
        """Records that the key was overwritten, and any change of type."""
        if type_before != NULL:
            self.changed(key, c"o", b"overwritten")
            if strcmp(type_before, type_name(key.record)):
                self.changed(key, c"c", b"type_changed")

    cdef void retell(self, int count) noexcept nogil:
        """Starts a command of `count` arguments to propagate instead of the request; 0: propagate nothing."""
        if self.retold_count == NOT_RETOLD:
            clear(&self.retold)
            self.retold_count = 0
        if count and self.is_followed:
            self.retold_count += 1
            self._retell_length(c"*", count)

    cdef void retell_word(self, const char* text, size_t size) noexcept nogil:
        if self.is_followed:
            self._retell_length(c"$", size)
            append(&self.retold, text, size)
            append(&self.retold, b"\r\n", 2)

    cdef void retell_removal(self, const Key* key) noexcept nogil:
        """Propagates a DEL instead of the request."""
        self.retell(2)
        self.retell_word(b"DEL", 3)
        self.retell_word(key.name, key.size)

    cdef void _retell_length(self, char kind, int64_t length) noexcept nogil:
        cdef char[HEAD_BYTES_MAX] head
        cdef int size = 1 + write_integer(head + 1, length)
        head[0], head[size], head[size + 1] = kind, c"\r", c"\n"
        append(&self.retold, head, size + 2)

    # Arguments

    cdef bint is_word(self, int word, const char* name) noexcept nogil:
        """Whether argument `word` equals `name`, ignoring case. `name` must be lower case."""
        cdef const char* text = self.words[word]
        cdef size_t at, size = self.sizes[word]
        for at in range(size):
            if name[at] == 0 or (text[at] | 0x20 if 65 <= text[at] <= 90 else text[at]) != name[at]:
                return False
        return name[size] == 0

    cdef bint integer(self, int word, int64_t* value) noexcept nogil:
        """Parses argument `word` as a 64-bit integer; False if the request is refused."""
        if parse_integer(self.words[word], self.sizes[word], value):
            return True
        self.refuse(b"ERR value is not an integer or out of range")
        return False

    cdef bint may_wait_s(self, int word) noexcept nogil:
        """Sets `wait_until_ms` from a timeout in seconds (0: none); False if the request is refused."""
        cdef double seconds
        cdef int64_t latest_ms = INT64_MAX - self.now_ms
        cdef bint is_number = parse_double(self.words[word], self.sizes[word], &seconds)
        if (is_number or parse_bound(self.words[word], self.sizes[word], &seconds)) and seconds * 1000 > latest_ms:
            self.refuse(b"ERR timeout is out of range")
        elif not is_number:
            self.refuse(b"ERR timeout is not a float or out of range")
        elif ceil(seconds * 1000) < 0:
            self.refuse(b"ERR timeout is negative")
        else:
            self.wait_until_ms = <int64_t> ceil(seconds * 1000)
            if self.wait_until_ms:
                self.wait_until_ms += self.now_ms
            return True
        return False

    cdef bint may_wait_ms(self, int word) noexcept nogil:
        """Like `may_wait_s`, for a timeout in milliseconds."""
        if not parse_integer(self.words[word], self.sizes[word], &self.wait_until_ms):
            self.refuse(b"ERR timeout is not an integer or out of range")
        elif self.wait_until_ms < 0:
            self.refuse(b"ERR timeout is negative")
        elif self.wait_until_ms > INT64_MAX - self.now_ms:
            self.refuse(b"ERR timeout is out of range")
        else:
            if self.wait_until_ms:
                self.wait_until_ms += self.now_ms
            return True
        return False

    cdef void wait_with(self, int count) noexcept nogil:
        """Blocks the client and starts a command of `count` arguments (add them with `retell_word`). When a
        key changes, that command is tried instead of the request. Requires `can_wait`.
        """
        self.waits = self.is_followed = True
        self.retell(count)

    cdef bint has_memory(self, size_t size) noexcept nogil:
        """Whether the command may allocate this much; False if the request is refused."""
        if size <= LARGE_BYTES or self.obeys:
            return True
        with gil:
            if can_allocate(size):
                return True
        self.refuse(b"OOM not enough memory for this command")
        return False

    cdef int refuse(self, const char* why) noexcept nogil:
        """Makes the reply this error, unless an error is already set."""
        if not self.refusal.size:
            append(&self.refusal, why, strlen(why))
        return 0

    cdef int refuse_word(self, const char* before, int word, const char* after) noexcept nogil:
        """Like `refuse`, with argument `word` in the message, as `refuse_on` writes it."""
        if not self.refusal.size:
            self.refuse(before)
            self.refuse_on(word, after)
        return 0

    cdef int refuse_on(self, int word, const char* after) noexcept nogil:
        """Appends argument `word` and then `after` to the error message. As in Redis, the argument ends at a
        zero byte. Its line breaks become spaces.
        """
        cdef size_t at, size = strnlen(self.words[word], self.sizes[word])
        cdef char* out = reserve_in(&self.refusal, size)
        for at in range(size):
            out[at] = c" " if self.words[word][at] in (c"\r", c"\n") else self.words[word][at]
        self.refusal.size += size
        append(&self.refusal, after, strlen(after))
        return 0

    cdef int refuse_type(self) noexcept nogil:
        return self.refuse(b"WRONGTYPE Operation against a key holding the wrong kind of value")

    cdef int refuse_syntax(self) noexcept nogil:
        return self.refuse(b"ERR syntax error")

    # The reply

    cdef void forget_reply(self) noexcept nogil:
        """Discards the reply, and shrinks the buffer if it has grown very large."""
        self.out_bytes = 0
        if self._out_room > LARGE_BYTES:
            free(self.out)
            self._out_room = FIRST_OUT_BYTES
            self.out = <char*> allocate(self._out_room)

    cdef void drop_reply(self, size_t start) noexcept nogil:
        """Discards the reply that begins at offset `start`."""
        self.out_bytes, self.is_cut = start, False

    cdef bint reserve(self, size_t size) noexcept nogil:
        """Ensures capacity for `size` more bytes of reply; False if the reply is cut."""
        return self.out_bytes + size <= self._out_room or self._grow(self.out_bytes + size)

    cdef bint _grow(self, size_t size) noexcept nogil:
        if self.is_cut or (self.may_cut and size > LARGE_BYTES and not self._may_grow(size)):
            self.is_cut = True
            return False
        self._out_room = size + size // 4 if size > LARGE_BYTES else min(2 * size, <size_t> LARGE_BYTES)
        self.out = <char*> resized(self.out, self._out_room)
        return True

    cdef bint _may_grow(self, size_t size) noexcept nogil:
        """The output limit of a transaction or script applies to its whole reply, when that is queued."""
        with gil:
            if self.session != NULL and not self.in_unit and not (<object> self.session).transport.may_queue(size):
                return False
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

    cdef void put_head(self, size_t place, char kind, int64_t length) noexcept nogil:
        """Inserts an array header at offset `place` of the reply, once the length is known."""
        cdef size_t end = self.out_bytes
        self.reply_length(kind, length)
        self.put_before(place, end)

    cdef void put_before(self, size_t place, size_t start) noexcept nogil:
        """Moves the end of the reply, from offset `start`, to offset `place`. At most FEW_BYTES_MAX bytes."""
        cdef size_t size = self.out_bytes - start
        cdef char[FEW_BYTES_MAX] few
        memcpy(few, self.out + start, size)
        memmove(self.out + place + size, self.out + place, start - place)
        memcpy(self.out + place, few, size)
