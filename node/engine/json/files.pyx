# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""JSON documents in RDB files. A value is one string, whose content depends on the version:

    2   JSON text. A number follows, and unless that is 0, two strings that mean nothing today
    3   JSON text. All servers with JSON read this one, so it is the one written
    4   CBOR (RFC 8949), with arrays of numbers as little-endian typed arrays (RFC 8746)

Source: files of Redis 8 and valkey-json for version 3; a description of the format for the others.
"""

from libc.math cimport INFINITY, isfinite, ldexp
from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.base.free_memory cimport can_allocate
from node.engine.core.buffer cimport append
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport allocate
from node.engine.core.records cimport VALUE
from node.engine.core.values cimport Loaded, Saving
from node.engine.files.listpacks cimport Text
from node.engine.files.module_values cimport (
    MODULE_CODE, ModuleValue, put_end, put_identifier, put_string, put_string_head, register_module_type, take_end, take_number,
    take_string,
)
from node.engine.files.reading cimport Input, big_endian, has, reply_error, unsigned_at
from node.engine.files.steps cimport STEP_BYTES
from node.engine.files.writing cimport COMPRESS_BYTES_MAX
from node.engine.json.items cimport DEPTH_MAX, FALSE_TAG, NULL_TAG, STRING_BYTES_MAX, TRUE_TAG
from node.engine.json.numbers cimport add_double, add_integer, add_unsigned
from node.engine.json.parsing cimport (
    MEMORY_FACTOR, Opened, Parser, begin_container, close_parser, end_container, open_parser, parse,
)
from node.engine.json.piles cimport Pile, add, close_pile
from node.engine.json.strings cimport begin_string, end_string, letter_bytes
from node.engine.json.value cimport SMALL_DOCUMENT, Document, document_for, json_type, root_of
from node.engine.json.writing cimport TextWalk, Writer, open_text_walk, open_writer, write_item, write_piece
from node.engine.request cimport LARGE_BYTES

from node.engine.core.values import show

cdef enum:
    OLDEST_VERSION = 2
    TEXT_VERSION = 3
    CBOR_VERSION = 4

    # Phases of saving in steps
    MEASURING = 0
    WRITING = 1

    # CBOR's major types
    POSITIVE = 0
    NEGATIVE = 1
    BYTES = 2
    TEXT = 3
    LIST = 4
    MAP = 5
    TAGGED = 6
    SIMPLE = 7

    # What follows them in the first byte
    CBOR_FALSE = 20
    CBOR_TRUE = 21
    CBOR_NULL = 22
    ONE_BYTE = 24
    EIGHT_BYTES = 27
    INDEFINITE = 31
    BREAK = 0xFF

    # The tags of typed arrays, and their bits
    TYPED_FIRST = 64
    TYPED_LAST = 86
    OF_FLOATS = 16
    OF_SIGNED = 8
    LITTLE_ENDIAN_TAG = 4
    OF_BFLOAT16 = 65536


cdef struct Head:  # of a CBOR item
    int major, minor
    uint64_t number


# CBOR. A function that returns False has appended nothing.


cdef bint _read_head(Input* data, Head* head) noexcept nogil:
    cdef int width
    if not has(data, 1):
        return False
    head.major, head.minor, head.number = data.at[0] >> 5, data.at[0] & 31, data.at[0] & 31
    data.at += 1
    if head.minor < ONE_BYTE:
        return True
    if head.minor > EIGHT_BYTES:
        return head.minor == INDEFINITE and TEXT <= head.major <= MAP
    width = 1 << (head.minor - ONE_BYTE)
    if not has(data, width):
        return False
    head.number = big_endian(data.at, width)
    data.at += width
    return True


cdef bint _is_at_break(Input* data) noexcept nogil:
    """Whether an item of indefinite length ends here; if so, skips the mark."""
    if data.at == data.end or data.at[0] != BREAK:
        return False
    data.at += 1
    return True


cdef bint _add_float(Pile* out, uint64_t bits, int width) noexcept nogil:
    cdef uint32_t short_bits = <uint32_t> bits
    cdef int exponent = bits >> 10 & 31
    cdef double number
    cdef float single
    if width == 8:
        memcpy(&number, &bits, 8)
    elif width == 4:
        memcpy(&single, &short_bits, 4)
        number = single
    else:
        number = INFINITY if exponent == 31 else ldexp((bits & 1023) + (1024 if exponent else 0), max(exponent, 1) - 25)
        number = -number if bits >> 15 else number
    if not isfinite(number):
        return False
    add_double(out, number)
    return True


cdef bint _add_piece(Pile* out, Input* data, const Head* head) noexcept nogil:
    cdef const char* at = <const char*> data.at
    cdef int size
    if head.major != TEXT or head.minor == INDEFINITE or not has(data, head.number):
        return False
    add(out, at, head.number)
    data.at += head.number
    while at < <const char*> data.at and (size := letter_bytes(at, <const char*> data.at)):
        at += size
    return at == <const char*> data.at


cdef bint _read_text(Pile* out, Input* data, Head* head) noexcept nogil:
    cdef size_t start = begin_string(out)
    cdef bint is_whole = head.major == TEXT
    if head.minor != INDEFINITE:
        is_whole = _add_piece(out, data, head)
    else:
        while is_whole and not _is_at_break(data):
            is_whole = _read_head(data, head) and _add_piece(out, data, head)
    if is_whole and out.size - start <= STRING_BYTES_MAX:
        end_string(out, start)
        return True
    out.size = start
    return False


cdef bint _read_numbers(Parser* parser, Input* data, uint64_t tag, Opened* array) noexcept nogil:
    """Reads the content of a typed array."""
    cdef int width = 2 if tag == OF_BFLOAT16 else (2 if tag & OF_FLOATS else 1) << (tag & 3)
    cdef uint64_t bits, sign
    cdef Head head
    if tag != OF_BFLOAT16 and not (TYPED_FIRST <= tag <= TYPED_LAST and (width == 1 or tag & LITTLE_ENDIAN_TAG)):
        return False
    if not _read_head(data, &head) or head.major != BYTES or head.number % width or not has(data, head.number):
        return False
    sign = <uint64_t> 1 << (8 * width - 1)
    while array.count < head.number // width:
        bits = unsigned_at(data.at, width)
        if tag == OF_BFLOAT16 or tag & OF_FLOATS:
            if not (_add_float(&parser.items, bits << 16, 4) if tag == OF_BFLOAT16 else _add_float(&parser.items, bits, width)):
                return False
        elif tag & OF_SIGNED:
            add_integer(&parser.items, <int64_t> ((bits ^ sign) - sign))
        else:
            add_unsigned(&parser.items, bits)
        data.at += width
        array.count += 1
    return True


cdef bint _read_container(Parser* parser, Input* data, const Head* head) noexcept nogil:
    cdef bint is_whole = True
    cdef Opened opened
    cdef Head name
    if parser.depth == DEPTH_MAX:
        return False
    begin_container(parser, &opened, head.major == MAP)
    opened.may_repeat = opened.is_object
    if head.major == TAGGED:
        return end_container(parser, &opened, _read_numbers(parser, data, head.number, &opened))
    while is_whole and not (_is_at_break(data) if head.minor == INDEFINITE else opened.count == head.number):
        if opened.is_object:
            is_whole = _read_head(data, &name) and _read_text(&parser.items, data, &name)
        is_whole = is_whole and _read_cbor(parser, data)
        opened.count += 1
    return end_container(parser, &opened, is_whole)


cdef bint _read_cbor(Parser* parser, Input* data) noexcept nogil:
    cdef Head head
    cdef char tag
    if not _read_head(data, &head):
        return False
    if head.major == POSITIVE:
        add_unsigned(&parser.items, head.number)
    elif head.major == NEGATIVE and head.number <= <uint64_t> INT64_MAX:
        add_integer(&parser.items, -1 - <int64_t> head.number)
    elif head.major == NEGATIVE:
        add_double(&parser.items, -1 - <double> head.number)
    elif head.major <= TEXT:
        return _read_text(&parser.items, data, &head)
    elif head.major != SIMPLE:
        return _read_container(parser, data, &head)
    elif CBOR_FALSE <= head.minor <= CBOR_NULL:
        tag = FALSE_TAG if head.minor == CBOR_FALSE else TRUE_TAG if head.minor == CBOR_TRUE else NULL_TAG
        add(&parser.items, &tag, 1)
    else:
        return head.minor > ONE_BYTE and _add_float(&parser.items, head.number, 1 << (head.minor - ONE_BYTE))
    return True


# The value


cdef bint _read_document(Parser* parser, Input* data, int version, Loaded* value) noexcept nogil:
    cdef uint64_t has_strings = 0
    cdef Input cbor
    cdef Text text
    if not take_string(data, &value.text, &text):
        return False
    if text.size > LARGE_BYTES and not can_allocate(MEMORY_FACTOR * text.size):
        return reply_error(data, b"a JSON document that is too large for the available memory")
    if version == CBOR_VERSION:
        cbor = Input(<const unsigned char*> text.start, <const unsigned char*> text.start + text.size, 0, NULL)
        parser.end = text.start + text.size
        if not _read_cbor(parser, &cbor) or cbor.at != cbor.end:
            return reply_error(data, b"a JSON document with invalid CBOR")
    elif not parse(parser, text.start, text.size):
        return reply_error(data, b"a JSON document with invalid text")
    if version == OLDEST_VERSION and not take_number(data, &has_strings):
        return False
    if has_strings and not (take_string(data, &value.text, &text) and take_string(data, &value.text, &text)):
        return False
    return take_end(data)


cdef bint _load(Input* data, int version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef Document* document
    cdef Parser parser
    cdef bint is_whole
    open_parser(&parser)
    parser.is_loading = True
    is_whole = _read_document(&parser, data, version, value)
    if is_whole:
        document = document_for(parser.items.start, parser.items.size)
        if document == NULL:
            value.kind = SMALL_DOCUMENT
            append(&value.bytes, parser.items.start, parser.items.size)
        else:
            value.kind, document.smallest_bytes = VALUE, <uint32_t> document.head.type.bytes(&document.head, 0)
            append(&value.bytes, &document, sizeof(document))
        parser.items.size = 0
    close_parser(&parser)
    return is_whole


cdef void _save_piece(const char* record, Saving* to, Writer* writer) noexcept nogil:
    """Takes one step. The text's length comes first, so a text that is too long to keep is generated twice."""
    if not to.goes_on:
        to.walk, to.pack.size = allocate(sizeof(TextWalk)), 0
        open_text_walk(<TextWalk*> to.walk, root_of(record))
    to.goes_on = write_piece(writer, <TextWalk*> to.walk, STEP_BYTES)
    to.work += writer.text.size
    if to.phase == WRITING:
        append(&to.out, writer.text.start, writer.text.size)
        return
    to.position += writer.text.size
    if to.position <= COMPRESS_BYTES_MAX:
        append(&to.pack, writer.text.start, writer.text.size)
        if not to.goes_on:
            put_string(to, to.pack.start, to.pack.size)
    elif not to.goes_on:
        put_string_head(&to.out, to.position)
        open_text_walk(<TextWalk*> to.walk, root_of(record))
        to.phase, to.goes_on = WRITING, True


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef Writer writer
    open_writer(&writer, 0)
    if not to.goes_on:
        put_identifier(&to.out, &json_type, TEXT_VERSION)
    if to.in_steps:
        _save_piece(record, to, &writer)
    else:
        write_item(&writer, root_of(record))
        put_string(to, writer.text.start, writer.text.size)
    close_pile(&writer.text)
    return MODULE_CODE if to.goes_on else put_end(&to.out)


json_type.save = _save
register_module_type(&json_type, OLDEST_VERSION, CBOR_VERSION, _load)
show("ReJSON-RL", ModuleValue)
