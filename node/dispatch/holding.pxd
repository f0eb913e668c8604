"""See holding.pyx."""

from node.client.guard cimport ReplyGuard
from node.dispatch.call cimport Call


cdef bint may_write(Call call) noexcept nogil
cdef int note_shown(ReplyGuard guard, Call call) except -1 nogil
cdef int note_refusal(ReplyGuard guard, Call call) except -1 nogil
cdef int note_block(Call call, bint has_run) except -1 nogil
cdef int guard_reply(ReplyGuard guard, Call call, size_t offset, bint is_write, bint is_error) except -1 nogil
