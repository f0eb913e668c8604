"""A request, from its words to its reply, and what others must be told of it: see request.pyx."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy

from node.engine.buffer cimport Buffer
from node.engine.keyspace cimport Keyspace
from node.engine.numbers cimport write_integer
from node.engine.rights cimport Rights
from node.engine.table cimport Table


cdef enum:
    NOT_RETOLD = -1

    # What a type's commands find at a key
    REFUSED = -1  # a value of another type
    MISSING = 0
    FOUND = 1


cdef struct Key:  # one of the request's, as `find` found it; it holds until another key is stored or removed
    const char* name
    size_t size
    int slot
    uint64_t hashed
    Table* table  # of its slot; NULL where that never had a key
    uint64_t* entry
    char* record  # NULL: there is no such key
    bint was_over  # there was one whose time is over: it is gone, or on a replica hidden


cdef struct Change:
    const char* event  # by the name that keyspace notifications give it; "": nobody is notified
    const char* key
    size_t size
    int db
    char kind  # the letter of notify-keyspace-events


cdef struct Part:  # of a value that a command has changed: a field of a hash
    const char* name
    size_t size
    int change  # by its place among the changes


cdef class Request:
    # The words
    cdef const char** words
    cdef size_t* sizes
    cdef int count
    cdef int words_room
    cdef int placed_word, placed_slot  # a key whose slot is known already; 0: none is
    # The session
    cdef Keyspace db
    cdef int64_t now_ms
    cdef int version  # of the protocol
    cdef Rights rights  # of a user that may not do everything, else None
    cdef bint in_unit  # a transaction or a script has called it
    cdef bint obeys  # the primary has done it: no limit is asked
    # The reply
    cdef char* out
    cdef size_t out_bytes
    cdef size_t _out_room
    # What others must be told
    cdef Change* changes
    cdef int change_count
    cdef int _changes_room
    cdef Part* parts
    cdef int part_count
    cdef int _parts_room
    cdef bint is_followed  # whether replicas, files or anybody else are told at all
    cdef Buffer retold  # commands that are propagated in place of the request, encoded
    cdef int retold_count  # of them; NOT_RETOLD: the request itself is propagated
    cdef bint has_expired  # keys whose time was over, which node.keyspace.changes knows of
    cdef Buffer refusal  # why nothing was done, beginning with its code; empty: it was
    cdef bint waits  # for a key, since there is nothing to take now
    cdef int64_t wait_until_ms  # 0: for ever
    cdef bint can_wait  # else a handler that `waits` has changed nothing, and will be called where its client can
    cdef bint tries_again  # for a client that has waited: it has changed nothing if there is still nothing to take
    # Ways of this node
    cdef uint64_t random
    cdef int noted  # NOTED while the use of keys is noted, else 0
    cdef bint notes_new  # keys that come to be are changes, too
    cdef bint notes_replaced  # so are values in whose place another comes, and types that change with them
    cdef bint notes_parts  # changes come with the parts that they concern
    cdef object on_missed  # told of keys that are not there, with the database's number; None: nobody

    cdef void begin(self) noexcept nogil
    cdef void make_room(self, int count) noexcept nogil

    cdef void approach_keys(self, int word, int step) noexcept nogil
    cdef bint find(self, Key* key, int word) noexcept nogil
    cdef bint find_hidden(self, Key* key) noexcept nogil
    cdef bint read(self, Key* key, int word) noexcept nogil
    cdef void put(self, Key* key, int kind, const void* value, size_t size) noexcept nogil
    cdef void drop(self, Key* key) noexcept nogil
    cdef void remove(self, Key* key) noexcept nogil
    cdef void set_deadline(self, Key* key, int64_t deadline_ms) noexcept nogil
    cdef bint is_over(self, int64_t deadline_ms) noexcept nogil
    cdef bint expires(self, Key* key) noexcept nogil
    cdef void select(self, int index) noexcept nogil
    cdef Table* table_of(self, int slot) noexcept nogil
    cdef void _forget(self, Key* key) noexcept nogil
    cdef void changed(self, Key* key, char kind, const char* event) noexcept nogil
    cdef void note_part(self, int word) noexcept nogil
    cdef const char* type_before(self, const Key* key) noexcept nogil
    cdef void note_replaced(self, Key* key, const char* type_before) noexcept nogil
    cdef void retell(self, int count) noexcept nogil
    cdef void retell_word(self, const char* text, size_t size) noexcept nogil
    cdef void retell_removal(self, const Key* key) noexcept nogil

    cdef void _retell_length(self, char kind, int64_t length) noexcept nogil

    cdef bint is_word(self, int word, const char* name) noexcept nogil
    cdef bint integer(self, int word, int64_t* value) noexcept nogil
    cdef bint may_wait_s(self, int word) noexcept nogil
    cdef bint may_wait_ms(self, int word) noexcept nogil
    cdef void wait_with(self, int count) noexcept nogil
    cdef int refuse(self, const char* why) noexcept nogil
    cdef int refuse_word(self, const char* before, int word, const char* after) noexcept nogil
    cdef int refuse_on(self, int word, const char* after) noexcept nogil
    cdef int refuse_type(self) noexcept nogil
    cdef int refuse_syntax(self) noexcept nogil

    cdef void forget_reply(self) noexcept nogil
    cdef int reserve(self, size_t size) noexcept nogil
    cdef int reply(self, const char* data, size_t size) noexcept nogil
    cdef int reply_length(self, char kind, int64_t length) noexcept nogil
    cdef int reply_integer(self, int64_t value) noexcept nogil
    cdef int reply_bulk(self, const char* data, size_t size) noexcept nogil
    cdef int reply_integer_bulk(self, int64_t value) noexcept nogil
    cdef int reply_double(self, double value) noexcept nogil
    cdef int reply_null(self) noexcept nogil
    cdef int reply_null_array(self) noexcept nogil
    cdef void put_head(self, size_t place, char kind, int64_t length) noexcept nogil
    cdef void put_before(self, size_t place, size_t start) noexcept nogil


cdef inline int of_type(Request request, const Key* key, bint (*is_of_type)(const char* record) noexcept nogil) noexcept nogil:
    """What a type's command finds at a key that was looked for: FOUND, MISSING, or REFUSED for a value of another type."""
    if key.record == NULL:
        return MISSING
    if is_of_type(key.record):
        return FOUND
    request.refuse_type()
    return REFUSED


# Runs a command whole: the reply, or why not, and all changes are in the request then. What it returns means nothing.
ctypedef int (*Handler)(Request request) noexcept nogil
