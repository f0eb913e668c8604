"""The frames that compiled code reads and writes: published messages (see `gossip.wire`) and their receipts.

A light PUBLISH asks for a receipt with a flag in its last reserved field. Receipts are a light MODULE frame with the
ID "ShoalAck", which has a 32-bit count of subscribers for each such message, in order. A node sends an empty one on
each link that it accepts from Shoal, to announce that it may be asked. So Redis and Valkey see neither.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy

cdef enum:  # types
    PUBLISH = 4
    MODULE = 9
    PUBLISHSHARD = 10
    LIGHT = 0x8000

cdef enum:
    VERSION = 1
    WANTS_RECEIPT = 0x8000

cdef enum:  # offsets
    LENGTH_AT = 4
    VERSION_AT = 8
    TYPE_AT = 12
    FLAGS_AT = 14
    MODULE_ID_AT = 16
    MODULE_LENGTH_AT = 24
    COUNTS_AT = 29

cdef enum:
    LIGHT_HEADER_BYTES = 16
    HEADER_BYTES = 2256
    LENGTHS_BYTES = 8  # of the channel and the message
    COUNT_BYTES = 4
    FRAME_BYTES_MAX = (512 << 20) + 65536


cdef inline uint32_t get16(const char* at) noexcept nogil:
    return <uint32_t> <uint8_t> at[0] << 8 | <uint8_t> at[1]


cdef inline uint32_t get32(const char* at) noexcept nogil:
    return get16(at) << 16 | get16(at + 2)


cdef inline void put16(char* at, uint32_t value) noexcept nogil:
    at[0], at[1] = <char> (value >> 8), <char> value


cdef inline void put32(char* at, uint32_t value) noexcept nogil:
    put16(at, value >> 16)
    put16(at + 2, value)


cdef inline void put_light_header(char* frame, uint32_t kind, size_t length) noexcept nogil:
    memcpy(frame, b"RCmb\0\0\0\0\0\0\0\0\0\0\0\0", LIGHT_HEADER_BYTES)
    put32(frame + LENGTH_AT, length)
    put16(frame + VERSION_AT, VERSION)
    put16(frame + TYPE_AT, kind | LIGHT)
