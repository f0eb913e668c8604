"""A request: its arguments, its reply, and the changes to propagate. See request.pyx."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy

from node.base.borrowed cimport list_len
from node.engine.core.blob cimport Blob
from node.engine.core.buffer cimport Buffer
from node.engine.core.numbers cimport write_integer
from node.engine.core.spliced cimport Spliced
from node.engine.core.table cimport Table
from node.engine.keyspace.changes cimport Changes
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.slots cimport Slots
from node.engine.permissions cimport PermissionCache


cdef enum:
    NOT_REWRITTEN = -1
    BULK_FRAME_BYTES = 32  # at most, around a bulk string
    LARGE_BYTES = 1 << 20  # before it allocates more than this, a command asks whether there is memory

    # Results of looking up a key of a given type
    FAILED = -1  # a value of another type
    MISSING = 0
    FOUND = 1


cdef struct Key:  # the result of `find`; valid until another key is stored or removed
    const char* name
    size_t size
    int slot
    uint64_t hashed
    Table* table  # of its slot; NULL if the slot never had a key
    uint64_t* entry
    char* record  # NULL: there is no such key
    bint was_expired  # the key had expired: it was deleted, or is hidden on a replica


cdef struct Located:  # an argument as a key
    uint64_t hashed
    uint64_t request  # the number of the request for which this was computed
    int slot


cdef struct Change:
    const char* event  # its name in keyspace notifications; "": no notification
    const char* key
    size_t size
    uint64_t hashed
    int db
    char kind  # the letter of notify-keyspace-events


cdef struct Part:  # the part of a value that a command changed: a hash field
    const char* name
    size_t size
    int change  # index into the changes


cdef class Request:
    # The arguments
    cdef const char** argv
    cdef size_t* sizes
    cdef int argc
    cdef int argv_capacity
    cdef list _given, _listed  # owns the arguments after `set_args`; the last result of `arguments`
    cdef uint64_t _listed_number
    cdef Blob* source  # has the arguments, if they are long; else NULL
    cdef Located* _located  # by argument
    cdef uint64_t _number
    # The client
    cdef Keyspace db  # borrowed, like `permissions`: assign only with `borrow_db` and `borrow_permissions`
    cdef int64_t now_ms
    cdef int version  # of the protocol
    cdef PermissionCache permissions  # of a restricted user, else None
    cdef bint in_unit  # called from a transaction or a script
    cdef bint from_primary  # the primary has already run it, so limits are not checked
    cdef bint only_reads  # set before `run`, which resets it: `find` need not preserve keys for a snapshot
    # The reply
    cdef char* out
    cdef size_t out_bytes
    cdef size_t _out_capacity
    cdef bint may_share  # whether `reply_shared` may be called
    cdef bint may_cut  # whether a reply that grows too large is cut short
    cdef bint is_cut  # it was: parts of it are missing
    # Changes to notify and propagate
    cdef Change* changes
    cdef int change_count
    cdef int _changes_capacity
    cdef Part* parts
    cdef int part_count
    cdef int _parts_capacity
    cdef bint is_followed  # whether anything consumes propagated commands: replicas, files or others
    cdef Spliced rewritten  # encoded commands to propagate instead of the request
    cdef int rewritten_count  # how many; NOT_REWRITTEN: the request itself is propagated
    cdef size_t retry_bytes  # of the command that follows them: see `wait_with`
    cdef Buffer error  # the error message, starting with its code; empty: no error
    cdef bint waits  # the client must block on a key: there is nothing to take now
    cdef int64_t wait_until_ms  # 0: for ever
    cdef bint can_wait  # if not, a handler that `waits` changes nothing and is rerun where blocking works
    cdef bint tries_again  # a retry for a blocked client: changes nothing if there is still nothing to take
    # Node settings
    cdef uint64_t random
    cdef int lru_flag  # HAS_LRU while key accesses are recorded, else 0
    cdef bint records_new  # also record the creation of a key as a change
    cdef bint records_replaced  # also record overwritten values, and the type changes they cause
    cdef bint records_parts  # record which parts each change affects

    cdef void run(self, int (*handler)(Request request) noexcept nogil) noexcept nogil
    cdef void begin_changes(self) noexcept nogil
    cdef void reserve_args(self, int count) noexcept nogil
    cdef int set_args(self, list arguments) except -1
    cdef list arguments(self)
    cdef void end_args(self) noexcept nogil
    cdef void drop_lists(self) noexcept
    cdef const Located* locate(self, int arg) noexcept nogil

    cdef inline void begin_args(self, int count) noexcept nogil:
        """Starts a request of `count` arguments, which the caller fills in."""
        if count > self.argv_capacity:
            self.reserve_args(count)
        self.argc = count
        self._number += 1

    cdef inline bint has_lists(self) noexcept nogil:
        return self._listed is not None

    cdef inline void remember_key(self, int arg, int slot, uint64_t hashed) noexcept nogil:
        self._located[arg] = Located(hashed, self._number, slot)

    cdef inline void follow(self, Changes changes) noexcept nogil:
        """Takes over what the node wants recorded of changes."""
        self.is_followed = list_len(changes.sinks) != 0
        self.records_new, self.records_replaced = changes.records_new, changes.records_replaced
        self.records_parts = changes.records_parts

    cdef void prefetch_keys(self, int arg, int step) noexcept nogil
    cdef bint find(self, Key* key, int arg) noexcept nogil
    cdef bint find_hidden(self, Key* key) noexcept nogil
    cdef bint read(self, Key* key, int arg) noexcept nogil
    cdef void put(self, Key* key, int kind, const void* value, size_t size) noexcept nogil
    cdef void drop(self, Key* key) noexcept nogil
    cdef void remove(self, Key* key) noexcept nogil
    cdef void set_expiry(self, Key* key, int64_t expire_at_ms) noexcept nogil
    cdef bint is_over(self, int64_t expire_at_ms) noexcept nogil
    cdef void select(self, int index) noexcept nogil
    cdef void changed(self, Key* key, char kind, const char* event) noexcept nogil
    cdef void record_part(self, int arg) noexcept nogil
    cdef const char* type_before(self, const Key* key) noexcept nogil
    cdef void record_replaced(self, Key* key, const char* type_before) noexcept nogil
    cdef void rewrite(self, int count) noexcept nogil
    cdef void rewrite_arg(self, const char* text, size_t size) noexcept nogil
    cdef void rewrite_as_del(self, const Key* key) noexcept nogil

    cdef void _rewrite_length(self, char kind, int64_t length) noexcept nogil

    cdef bint arg_is(self, int arg, const char* name) noexcept nogil
    cdef bint integer(self, int arg, int64_t* value) noexcept nogil
    cdef bint may_wait_s(self, int arg) noexcept nogil
    cdef bint may_wait_ms(self, int arg) noexcept nogil
    cdef void wait_with(self, int count) noexcept nogil
    cdef bint has_memory(self, size_t size) noexcept nogil
    cdef int reply_error(self, const char* why) noexcept nogil
    cdef int reply_error_with_arg(self, const char* before, int arg, const char* after) noexcept nogil
    cdef int append_error(self, int arg, const char* after) noexcept nogil
    cdef int reply_wrong_type(self) noexcept nogil
    cdef int reply_syntax_error(self) noexcept nogil

    cdef void forget_reply(self) noexcept nogil
    cdef void drop_reply(self, size_t start) noexcept nogil
    cdef bint reserve(self, size_t size) noexcept nogil
    cdef bint _grow(self, size_t size) noexcept nogil
    cdef bint _may_grow(self, size_t size) noexcept nogil
    cdef int reply(self, const char* data, size_t size) noexcept nogil
    cdef int reply_length(self, char kind, int64_t length) noexcept nogil
    cdef int reply_integer(self, int64_t value) noexcept nogil
    cdef int reply_bulk(self, const char* data, size_t size) noexcept nogil
    cdef int reply_shared(self, const char* data, size_t size, Blob* blob) noexcept nogil
    cdef int reply_integer_bulk(self, int64_t value) noexcept nogil
    cdef int reply_double(self, double value) noexcept nogil
    cdef int reply_null(self) noexcept nogil
    cdef int reply_null_array(self) noexcept nogil
    cdef void put_head(self, size_t position, char kind, int64_t length) noexcept nogil
    cdef void put_before(self, size_t position, size_t start) noexcept nogil


cdef extern from * nogil:
    """
    #define shoal_borrow_db(request, value) ((request)->db = (value))
    #define shoal_borrow_permissions(request, value) ((request)->permissions = (value))
    """
    void borrow_db "shoal_borrow_db"(Request request, Keyspace db)
    void borrow_permissions "shoal_borrow_permissions"(Request request, PermissionCache permissions)


cdef void prefetch_records(Slots slots, const int* slot_numbers, const uint64_t* hashes, int count) noexcept nogil


cdef inline int of_type(Request request, const Key* key, bint (*is_of_type)(const char* record) noexcept nogil) noexcept nogil:
    """Checks the type of a looked-up key: FOUND, MISSING, or FAILED if it holds another type."""
    if key.record == NULL:
        return MISSING
    if is_of_type(key.record):
        return FOUND
    request.reply_wrong_type()
    return FAILED


# Runs a command. The reply or error and all changes end up in the request. The return value is ignored.
ctypedef int (*Handler)(Request request) noexcept nogil
