"""IDs of stream entries, `<milliseconds>-<sequence>`, as one number of 128 bits: see ids.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.numbers cimport write_integer


cdef extern from *:
    """
    /* Aligned like its halves, so that structs with one have no gaps. */
    typedef unsigned __int128 shoal_stream_id __attribute__((aligned(8)));
    #define SHOAL_LAST_ID (~(shoal_stream_id) 0)
    """
    ctypedef unsigned long long StreamId "shoal_stream_id"
    StreamId LAST_ID "SHOAL_LAST_ID"  # the highest possible ID


cdef enum:
    ID_TEXT_BYTES = 41


cdef inline StreamId make_id(uint64_t ms, uint64_t seq) noexcept nogil:
    return (<StreamId> ms << 64) | seq


cdef inline uint64_t ms_of(StreamId id) noexcept nogil:
    return <uint64_t> (id >> 64)


cdef inline uint64_t seq_of(StreamId id) noexcept nogil:
    return <uint64_t> id


cdef inline int write_unsigned(char* text, uint64_t number) noexcept nogil:
    """Writes up to 20 digits; returns how many."""
    cdef int size
    if <int64_t> number >= 0:
        return write_integer(text, <int64_t> number)
    size = write_integer(text, <int64_t> (number // 10))
    text[size] = <char> (48 + number % 10)
    return size + 1


cdef inline int write_id(char* text, StreamId id) noexcept nogil:
    """Writes up to ID_TEXT_BYTES characters; returns how many."""
    cdef int size = write_unsigned(text, ms_of(id))
    text[size] = c"-"
    return size + 1 + write_unsigned(text + size + 1, seq_of(id))


cdef bint parse_id(const char* text, size_t size, uint64_t missing_seq, StreamId* id) noexcept nogil
cdef bint parse_ms(const char* text, size_t size, uint64_t* ms) noexcept nogil
