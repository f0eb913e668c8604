"""Helpers shared by the stream commands: see common.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.request cimport Key, Request
from node.engine.streams.groups cimport Delivery, Group
from node.engine.streams.ids cimport StreamId
from node.engine.streams.value cimport Cursor, Entry


cdef int read_stream(Request request, Key* key, int arg) noexcept nogil
cdef int find_stream(Request request, Key* key, int arg) noexcept nogil
cdef void create_stream(Request request, Key* key) noexcept nogil

cdef bint exact_id(Request request, int arg, StreamId* id) noexcept nogil
cdef bint loose_id(Request request, int arg, StreamId* id) noexcept nogil
cdef bint low_id(Request request, int arg, StreamId* id) noexcept nogil
cdef bint high_id(Request request, int arg, StreamId* id) noexcept nogil

cdef void reply_id(Request request, StreamId id) noexcept nogil
cdef void reply_owner(Request request, const Delivery* delivery) noexcept nogil
cdef const char* reply_entry(Request request, const Cursor* cursor, const Entry* entry) noexcept nogil
cdef size_t measure_entries(Cursor* cursor, int64_t most, size_t extra_bytes) noexcept nogil
cdef int64_t reply_entries(Request request, Cursor* cursor, StreamId high, int64_t most) noexcept nogil

cdef void rewrite_text(Request request, const char* text) noexcept nogil
cdef void rewrite_integer(Request request, int64_t number) noexcept nogil
cdef void rewrite_id(Request request, StreamId id) noexcept nogil
cdef size_t delivery_bytes(Request request, const Key* key, int group) noexcept nogil
cdef void rewrite_claim(Request request, const Key* key, const Group* group, const Delivery* delivery) noexcept nogil
cdef void rewrite_acknowledged(Request request, const Key* key, const Group* group, StreamId id) noexcept nogil
cdef void rewrite_position(Request request, const Key* key, const Group* group) noexcept nogil
cdef void rewrite_consumer(Request request, const Key* key, const Group* group, int consumer) noexcept nogil

cdef void rewrite_ids(Request request, const char* name, const Key* key, const Group* group, const Buffer* ids) noexcept nogil
cdef bint drop_references(Request request, const Key* key, const Buffer* ids) noexcept nogil
