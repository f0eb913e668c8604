"""See streams.pyx."""

from libc.stdint cimport uint32_t

from node.client.client cimport Client
from node.client.output cimport Output


cpdef enum CloseCode:  # why a stream was closed; the values are part of the protocol
    NORMAL = 0
    OVER_LIMIT = 1  # its client has exceeded a limit on its buffers
    UNKNOWN_USER = 2  # it was refused, as with the next two: none of its requests has run
    UNPROVEN_LOGIN = 3
    UNKNOWN_DATABASE = 4


cdef struct Header:  # of a frame
    uint32_t index, serial
    uint32_t kind, value


cdef class Trunk


cdef class Stream:
    cdef Client client  # None until it is attached, and once it is closed
    cdef Trunk trunk  # None if the other end is in this process or has gone
    cdef Stream _peer  # the other end if it is in this process, else None
    cdef uint32_t _index, _serial
    cdef Output _inbox
    cdef size_t _credit  # bytes that it may send
    cdef size_t _owed  # bytes that were read, for which the other end has yet to get credit
    cdef bint is_queued  # its client is among its worker's `with_input`
    cdef bint _is_paused, _has_input_ended, _has_output_ended
    cdef bint closes_lazily  # its CLOSE waits for the trunk's next flush
    cdef size_t bulk_bytes  # for a link: what the string that it is receiving lacks
    cdef public uint32_t close_code
    cdef public object on_signal

    cdef uint32_t events(self) noexcept nogil
    cdef void notify(self) noexcept nogil
    cdef int _take_data(self, const char* data, size_t size) except -1 nogil
    cdef ssize_t receive(self, char* data, size_t size) noexcept nogil
    cdef void pause(self, bint is_paused) noexcept nogil
    cdef void _grant(self) noexcept nogil
    cdef void flush(self) noexcept nogil
    cdef int signal(self) except -1 nogil
    cdef int _take_signal(self) except -1 with gil
    cdef void _send_control(self, uint32_t kind, uint32_t value) noexcept nogil
    cdef void _take_control(self, uint32_t kind, uint32_t value) noexcept nogil
    cdef void _detach(self) noexcept with gil


cdef class Trunk(Client):
    cdef list _streams  # by index; None where there is none
    cdef list _free_indexes
    cdef uint32_t _serial  # of the last stream that it has opened
    cdef Header _frame  # the last one received
    cdef size_t _missing  # bytes of that frame's data
    cdef public bytes challenge
    cdef public object on_open

    cdef void _write_header(self, Stream stream, uint32_t kind, uint32_t value) noexcept nogil
    cdef void* _addressee(self) noexcept nogil
    cdef int _accept(self, const char* data) except -1 with gil
    cdef Stream _add(self, uint32_t index, uint32_t serial)
    cdef int _fail(self) except -1 with gil
    cdef int end_streams(self) except -1
