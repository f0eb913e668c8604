"""See splitting.pyx."""

from libc.stdint cimport int64_t

from node.dispatch.call cimport Call
from node.engine.core.buffer cimport Buffer
from node.proxy.forwarding.link cimport Link


cdef struct Span:  # in `Pieces._text`
    size_t start, end


cdef struct Reply:  # in one of `Pieces._replies`
    const char* start
    size_t size


cdef struct Whole:  # a request
    int route
    int step  # the arguments that go with each key; 0 if it is not split
    int shared_count  # of the arguments in `name` and `rest`, which every part gets
    Span name, rest
    size_t key_count
    int64_t total  # of the parts' counts
    Reply reply  # unless it is made of counts or values


cdef struct Piece:
    int whole  # its index; -1 for a watched key
    int slot
    Span key  # empty for a request without keys
    size_t end  # of the arguments that go with the key
    Reply value
    bint is_done


cdef class Part


cdef class Pieces:
    cdef Buffer _text, _wholes, _pieces
    cdef list _replies
    cdef dict _parts  # by link, or by slot
    cdef int _any_slot

    cdef int add_request(self, Call call) except -1
    cdef int add_transaction(self, Call call) except -1
    cdef void _add(self, int whole, int slot, Span key, size_t end) noexcept
    cdef int begin_division(self) except -1
    cdef int slot_to_assign(self, size_t index) noexcept
    cdef int assign(self, size_t index, Link link) except -1
    cdef list end_division(self)
    cdef bytes reply(self, bint is_transaction)
    cdef void _copy(self, Buffer* into, size_t start, size_t end) noexcept

    cdef inline size_t count(self) noexcept:
        return self._pieces.size // sizeof(Piece)


cdef class Part:
    cdef readonly Link link
    cdef readonly int request_count
    cdef Pieces _all
    cdef Buffer _indexes

    cdef void _add(self, size_t index) noexcept
    cdef size_t _end_of_request(self, size_t first) noexcept
    cdef bytes encode(self, bytes before, list argv, bytes after)
    cdef bytes encode_keys(self, list argv)
    cdef void _append_keys(self, list argv) noexcept
    cdef int answer(self, bytes reply, bint is_transaction) except -1

    cdef inline size_t count(self) noexcept:
        return self._indexes.size // sizeof(size_t)

    cdef inline Piece* piece(self, size_t number) noexcept:
        return <Piece*> self._all._pieces.start + (<size_t*> self._indexes.start)[number]
