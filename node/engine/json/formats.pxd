"""The forms of a value in a reply: see formats.pyx."""

from node.engine.json.common cimport Job
from node.engine.json.items cimport Item
from node.engine.request cimport Request

cdef enum:
    TEXT = 1  # JSON text
    EXPAND1  # RESP3's types, but containers as text
    EXPAND  # RESP3's types
    MARKED  # JSON.RESP's: a container is an array that starts with its bracket


cdef int format_named(Request request, int arg, const char* text_name) noexcept nogil
cdef int read_format(Request request, int arg, const char* text_name) noexcept nogil
cdef int reply_item(Request request, Job* job, Item item, int format) noexcept nogil
