"""Reads JSON text: see parsing.pyx."""

from node.engine.json.items cimport CONTAINER_HEAD_BYTES
from node.engine.json.numbers cimport Precision
from node.engine.json.piles cimport Pile, open_pile, room

cdef enum:
    MEMORY_FACTOR = 6  # reading takes about this many times the input's size, at worst


cdef struct Parser:
    Pile items  # the values read so far, one after the other. It owns the big ones
    const char* end
    const char* error  # why the last call failed
    const char* error_end  # the end of the text that is wrong
    const Precision* precision  # floats in arrays of numbers are rounded to it; NULL: they are not
    size_t big_count  # big containers made
    int depth, deepest
    bint only_checks  # containers are not kept, so any thread may parse
    bint is_loading  # big containers get their smallest layout, which takes longer
    bint has_object  # set by each object


cdef struct Opened:  # a container that is being read
    size_t head, count, big_count
    bint is_object
    bint may_repeat  # two members may have the same name


cdef inline void open_parser(Parser* parser) noexcept nogil:
    open_pile(&parser.items)
    parser.error, parser.precision = NULL, NULL
    parser.big_count = parser.depth = parser.deepest = parser.only_checks = parser.is_loading = parser.has_object = 0


cdef inline const char* behind_space(const char* at, const char* end) noexcept nogil:
    while at < end and <unsigned char> at[0] <= 32 and (at[0] == c" " or at[0] == c"\n" or at[0] == c"\t" or at[0] == c"\r"):
        at += 1
    return at


cdef inline void begin_container(Parser* parser, Opened* opened, bint is_object) noexcept nogil:
    """The caller checks the depth first. Then it appends and counts children, and calls `end_container`."""
    opened.head, opened.count, opened.big_count = parser.items.size, 0, parser.big_count
    opened.is_object, opened.may_repeat = is_object, False
    room(&parser.items, CONTAINER_HEAD_BYTES)
    parser.items.size += CONTAINER_HEAD_BYTES
    parser.has_object |= is_object
    parser.depth += 1
    parser.deepest = max(parser.deepest, parser.depth)


cdef bint end_container(Parser* parser, Opened* opened, bint is_whole) noexcept nogil
cdef const char* read_string(Parser* parser, const char* at, char quote, bint is_in_path) noexcept nogil
cdef const char* read_value(Parser* parser, const char* at) noexcept nogil
cdef bint parse(Parser* parser, const char* text, size_t size) noexcept nogil
cdef void close_parser(Parser* parser) noexcept nogil
