"""Streams as values: see value.pyx."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.core.limits cimport Limits
from node.engine.core.records cimport big_value, is_big
from node.engine.streams.ids cimport StreamId
from node.engine.streams.names cimport Names
from node.engine.streams.order cimport Order, Position
from node.engine.streams.producers cimport Producers
from node.engine.core.values cimport Type, Value

cdef enum:
    REMOVED = 1  # flags of an entry
    SAME_FIELDS = 2

    PACK_HEAD_BYTES = 6


cdef struct Node:
    StreamId base  # less than or equal to the IDs of its entries
    char* pack
    uint32_t size, capacity  # size and capacity, in bytes
    uint32_t first  # offset in `pack` of the first entry that is not removed
    uint32_t live  # entries that are not removed


cdef struct Radix:  # XINFO's cached figures for Redis's radix tree, and the stream nodes that they cover
    int64_t nodes
    uint64_t keys
    StreamId first, last


cdef struct Stream:
    Value head
    Order nodes
    int64_t length, entries_added
    StreamId first_id  # of the first entry; 0 if the stream is empty
    StreamId last_id  # only grows
    StreamId max_deleted_id  # the highest ID deleted explicitly, not by trimming
    Names groups
    Producers* producers  # NULL until IDMP, IDMPAUTO or XCFGSET is used
    Radix radix


cdef struct Entry:
    StreamId id
    const char* start  # its flags
    const char* items  # its fields and values; with SAME_FIELDS only the values
    int64_t pairs
    int flags


cdef struct Cursor:  # iterates over entries
    const Stream* stream
    Position position
    const Node* node  # NULL: past the end
    const char* fields  # the node's master fields, which most of its entries share
    int64_t width  # the number of master fields
    const char* at
    int64_t left  # listpack elements from `at` to the next entry


cdef Type stream_type


cdef inline bint is_stream(const char* record) noexcept nogil:
    return is_big(record) and big_value(record).type == &stream_type


cdef inline Stream* stream_of(const char* record) noexcept nogil:
    return <Stream*> big_value(record)


cdef Stream* new_stream() noexcept nogil
cdef StreamId last_entry_id(const Stream* stream) noexcept nogil

cdef void open_cursor(Cursor* cursor, const Stream* stream, StreamId low) noexcept nogil
cdef bint next_entry(Cursor* cursor, Entry* entry) noexcept nogil
cdef void open_behind(Cursor* cursor, const Stream* stream, StreamId high) noexcept nogil
cdef bint entry_before(Cursor* cursor, Entry* entry) noexcept nogil
cdef bint find_entry(Cursor* cursor, const Stream* stream, StreamId id, Entry* entry) noexcept nogil
cdef void open_node(Cursor* cursor) noexcept nogil
cdef bint read_entry(Cursor* cursor, Entry* entry) noexcept nogil
cdef void set_counts(Node* node, int64_t live, int64_t removed) noexcept nogil
cdef int64_t removed_in(const Node* node) noexcept nogil

cdef void append_entry(
    Stream* stream, StreamId id, const char** argv, const size_t* sizes, int count, size_t text_bytes, const Limits* limits
) noexcept nogil
cdef void fit_last_node(Stream* stream) noexcept nogil
cdef bint remove_entry(Stream* stream, StreamId id) noexcept nogil
cdef int64_t trim_to_length(Stream* stream, int64_t length, int64_t limit, bint whole_nodes) noexcept nogil
cdef int64_t trim_below(Stream* stream, StreamId id, int64_t limit, bint whole_nodes) noexcept nogil
cdef void find_first(Stream* stream) noexcept nogil
