"""Encodes a stream as commands: see stream_commands.pyx."""

from libc.stdint cimport int64_t, uint32_t

from node.engine.core.values cimport Saving
from node.engine.streams.order cimport Position
from node.engine.streams.producers cimport Sent
from node.engine.streams.value cimport Cursor, Entry


cdef struct StreamWalk:
    int phase
    bint is_checking  # the first pass, which writes nothing
    bint needs_restore  # its result
    bint has_removed, is_mixed  # what it has seen: removed entries, and different field names
    Cursor entries
    Entry entry  # its `items` and `pairs` are those left to write
    const char* field  # the entry's next one, if it has its node's fields; in the first pass, the last node's first
    uint32_t group, producer
    int64_t done  # of the group's consumers or released entries
    Position position
    const Sent* sent


cdef void open_stream(StreamWalk* walk, const char* record) noexcept nogil
cdef bint put_stream_part(StreamWalk* walk, const char* record, Saving* to) noexcept nogil
