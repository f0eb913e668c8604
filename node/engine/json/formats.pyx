# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The forms of a value in a reply: those that FORMAT selects, and that of JSON.RESP."""

from node.engine.json.common cimport reply_written
from node.engine.json.items cimport (
    FAMILY, INTEGER, IS_ARRAY, IS_BOOLEAN, IS_NULL, IS_NUMBER, IS_OBJECT, IS_STRING, TRUE_TAG, Children, count_in, integer_in,
    kind_of, next_child, open_children, text_in,
)
from node.engine.json.numbers cimport double_in
from node.engine.json.writing cimport write_item
from node.engine.replies cimport reply_yes


cdef int format_named(Request request, int arg, const char* text_name) noexcept nogil:
    """0 if there is none. `text_name` is the command's name for TEXT."""
    if request.arg_is(arg, text_name):
        return TEXT
    if request.arg_is(arg, b"expand1"):
        return EXPAND1
    return <int> EXPAND if request.arg_is(arg, b"expand") else 0


cdef int read_format(Request request, int arg, const char* text_name) noexcept nogil:
    """Like `format_named`; 0 if the request is refused."""
    cdef int format = format_named(request, arg, text_name)
    if not format:
        return request.reply_error(b"ERR wrong reply format")
    if format != TEXT and request.version == 2:
        return request.reply_error(b"ERR FORMAT EXPAND and EXPAND1 need RESP3")
    return format


cdef int reply_item(Request request, Job* job, Item item, int format) noexcept nogil:
    cdef int kind = kind_of(item)
    cdef Children children
    cdef Item name, child
    if format == TEXT or (format == EXPAND1 and kind & (IS_ARRAY | IS_OBJECT)):
        write_item(&job.writer, item)
        return reply_written(request, job)
    if kind == IS_NULL:
        return request.reply_null()
    if kind == IS_BOOLEAN and format == MARKED:
        return request.reply(b"+true\r\n", 7) if item.tag == TRUE_TAG else request.reply(b"+false\r\n", 8)
    if kind == IS_BOOLEAN:
        return reply_yes(request, item.tag == TRUE_TAG)
    if kind & IS_NUMBER:
        return request.reply_integer(integer_in(item)) if item.tag & FAMILY == INTEGER else request.reply_double(double_in(item))
    if kind == IS_STRING:
        return request.reply_bulk(text_in(item).start, text_in(item).size)
    if format == MARKED:
        request.reply_length(c"*", 1 + (count_in(item) << (kind == IS_OBJECT)))
        request.reply(<const char*> b"+{\r\n" if kind == IS_OBJECT else <const char*> b"+[\r\n", 4)
    else:
        request.reply_length(c"%" if kind == IS_OBJECT else c"*", count_in(item))
    open_children(&children, item)
    while next_child(&children, &name, &child):
        if kind == IS_OBJECT:
            reply_item(request, job, name, format)
        reply_item(request, job, child, format)
    return 0
