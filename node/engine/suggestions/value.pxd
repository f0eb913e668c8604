"""Dictionaries of suggestions: see value.pyx."""

from node.engine.core.ranking cimport Ranking
from node.engine.core.records cimport big_value
from node.engine.core.table cimport Table
from node.engine.core.values cimport Value
from node.engine.files.listpacks cimport Text
from node.engine.json.strings cimport letter_bytes

cdef enum:
    TEXT_BYTES_MAX = 1024
    NAME_BYTES_MAX = 3 * TEXT_BYTES_MAX  # lower case takes at most half as many bytes again


cdef struct Dictionary:
    Value head
    Table table
    Ranking ranking


cdef struct Name:  # the key of a record
    size_t size
    char[NAME_BYTES_MAX] start


cdef inline size_t width_of(const char* text, size_t size) noexcept nogil:
    """The bytes of the first character; 0 at the end. A byte that is not UTF-8 counts as a character."""
    if size == 0 or <unsigned char> text[0] < 0x80:
        return size != 0
    return letter_bytes(text, text + size) or 1


cdef inline Text span(const char* start, size_t size) noexcept nogil:
    cdef Text text
    text.start, text.size = start, size
    return text


cdef inline Dictionary* dictionary_in(const char* record) noexcept nogil:
    return <Dictionary*> big_value(record)


cdef bint is_text(const char* text, size_t size) noexcept nogil
cdef void fold(const char* text, size_t size, Name* name) noexcept nogil
cdef void name_of(const char* text, size_t size, Name* name) noexcept nogil
cdef size_t folded_bytes(const char* record) noexcept nogil
cdef Text text_of(const char* record) noexcept nogil
cdef float score_of(const char* record) noexcept nogil
cdef Text payload_of(const char* record) noexcept nogil
cdef Dictionary* new_dictionary() noexcept nogil
cdef bint is_dictionary(const char* record) noexcept nogil
cdef void store(Dictionary* dictionary, const char* name, size_t size, float score, Text payload) noexcept nogil
