# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A dictionary of suggestions in memory and in files.

Each suggestion is a record of a table. A ranking in which all scores are 0 orders the records by key, so those with
one prefix are neighbours.

    key     the text in lower case; if the text differs from that, a zero byte and the text follow
    value   the score as a float, and the payload

In files, the type is `trietype0`: the number of suggestions, then the text, score and payload of each. Strings that
are not empty end in a zero byte. Version 2 adds a number to each suggestion, which has no use here.
"""

from libc.math cimport isnan
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, memset

from node.engine.core.buffer cimport Buffer, append
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.ranking cimport (
    Position, add_entry, close_chunks, defragment_ranked, defragment_ranking, entry_in, entry_of, locate, move_on, ranking_bytes,
)
from node.engine.core.records cimport STRING, VALUE, is_big, key_bytes, key_of, new_record, stretched_record, value_bytes, value_of
from node.engine.core.table cimport (
    close_some, find, hash_of, insert, next_entry_to_move, open_table, records_bytes, replace, table_bytes,
)
from node.engine.core.values cimport STEP_ELEMENTS, Loaded, Saving, Type
from node.engine.files.module_values cimport (
    MODULE_CODE, put_double, put_end, put_identifier, put_number, put_string, put_terminated, register_module_type, take_double,
    take_end, take_number, take_string,
)
from node.engine.files.reading cimport EMPTY, Input, reply_error
from node.engine.files.steps cimport ends_step

from node.engine.core.values import show
from node.engine.files.module_values import ModuleValue


cdef extern from "Python.h":
    uint32_t lower_case "Py_UNICODE_TOLOWER"(uint32_t character) noexcept nogil  # only reads constant tables


cdef Type _type


# Texts


cdef bint is_text(const char* text, size_t size) noexcept nogil:
    return size <= TEXT_BYTES_MAX and (size == 0 or memchr(text, 0, size) == NULL)


cdef void _add_character(Name* name, uint32_t character) noexcept nogil:
    cdef int width = 1 if character < 0x80 else 2 if character < 0x800 else 3 if character < 0x10000 else 4, at
    for at in range(width - 1, 0, -1):
        name.start[name.size + at] = <char> (0x80 | character & 0x3F)
        character >>= 6
    name.start[name.size] = <char> (character if width == 1 else character | <uint32_t> 0xF00 >> width)
    name.size += width


cdef void fold(const char* text, size_t size, Name* name) noexcept nogil:
    cdef size_t at = 0, width, inner
    cdef uint32_t character
    name.size = 0
    while at < size:
        width, character = width_of(text + at, size - at), <unsigned char> text[at]
        if width == 1:
            name.start[name.size] = <char> (character | 0x20 if c"A" <= character <= c"Z" else character)
            name.size += 1
        else:
            character &= 0x7F >> width
            for inner in range(1, width):
                character = character << 6 | text[at + inner] & 0x3F
            _add_character(name, lower_case(character))
        at += width


cdef void name_of(const char* text, size_t size, Name* name) noexcept nogil:
    fold(text, size, name)
    if name.size != size or memcmp(name.start, text, size):
        name.start[name.size] = 0
        memcpy(name.start + name.size + 1, text, size)
        name.size += 1 + size


# Records


cdef size_t folded_bytes(const char* record) noexcept nogil:
    cdef const char* end = <const char*> memchr(key_of(record), 0, key_bytes(record))
    return key_bytes(record) if end == NULL else <size_t> (end - key_of(record))


cdef Text text_of(const char* record) noexcept nogil:
    cdef size_t start = (folded_bytes(record) + 1) % (key_bytes(record) + 1)
    return span(key_of(record) + start, key_bytes(record) - start)


cdef float score_of(const char* record) noexcept nogil:
    cdef float score
    memcpy(&score, value_of(record), sizeof(float))
    return score


cdef Text payload_of(const char* record) noexcept nogil:
    return span(value_of(record) + sizeof(float), value_bytes(record) - sizeof(float))


# The value


cdef Dictionary* new_dictionary() noexcept nogil:
    cdef Dictionary* dictionary = <Dictionary*> memset(allocate(sizeof(Dictionary)), 0, sizeof(Dictionary))
    dictionary.head.type, dictionary.head.owners = &_type, 1
    open_table(&dictionary.table)
    return dictionary


cdef bint is_dictionary(const char* record) noexcept nogil:
    return is_big(record) and big_value(record).type == &_type


cdef void store(Dictionary* dictionary, const char* name, size_t size, float score, Text payload) noexcept nogil:
    """Adds or replaces a suggestion. `payload` may be that of the one it replaces."""
    cdef uint64_t hashed = hash_of(name, size)
    cdef uint64_t* entry = find(&dictionary.table, name, size, hashed)
    cdef char* record = new_record(name, size, STRING, <const char*> &score, sizeof(float), 0, NULL)
    if payload.size:
        record = stretched_record(record, sizeof(float), 0, payload.size)
        memcpy(value_of(record) + sizeof(float), payload.start, payload.size)
    if entry == NULL:
        insert(&dictionary.table, record, hashed)
        add_entry(&dictionary.ranking, record, 0)
    else:
        entry_of(&dictionary.ranking, record, 0).record = record
        replace(entry, record)


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return dictionary_in(record).table.count


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const Dictionary* dictionary = <const Dictionary*> value
    cdef const Table* table = &dictionary.table
    return sizeof(Dictionary) + table_bytes(table) + records_bytes(table, samples) + ranking_bytes(&dictionary.ranking)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const Ranking* ranking = &(<const Dictionary*> value).ranking
    cdef Dictionary* copy = new_dictionary()
    cdef Position position = Position(0, 0)
    cdef const char* record
    while position.chunk < ranking.size:
        record = entry_in(ranking, &position).record
        store(copy, key_of(record), key_bytes(record), score_of(record), payload_of(record))
        move_on(ranking, &position)
    return &copy.head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    cdef Dictionary* dictionary = <Dictionary*> value
    if close_chunks(&dictionary.ranking) or close_some(&dictionary.table, at):
        return True
    free(dictionary)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef Dictionary* dictionary = <Dictionary*> value
    cdef uint64_t* entry = next_entry_to_move(&dictionary.table, progress)
    if entry == NULL:
        return defragment_ranking(&dictionary.ranking, progress)
    defragment_ranked(&dictionary.ranking, entry, 0)
    return True


# Files


cdef void _put_text(Saving* to, Text text) noexcept nogil:
    if text.size:
        put_terminated(to, text.start, text.size)
    else:
        put_string(to, b"", 0)


cdef bint _take_terminated(Input* data, Buffer* scratch, Text* text) noexcept nogil:
    if not take_string(data, scratch, text):
        return False
    text.size -= text.size != 0
    return True


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef const Ranking* ranking = &dictionary_in(record).ranking
    cdef Position position
    cdef const char* suggestion
    if not to.goes_on:
        put_identifier(&to.out, &_type, 1)
        put_number(&to.out, ranking.count)
    if ranking.count:
        locate(ranking, to.position, &position)
    while to.position < <size_t> ranking.count and not ends_step(to):
        suggestion = entry_in(ranking, &position).record
        _put_text(to, text_of(suggestion))
        put_double(&to.out, score_of(suggestion))
        _put_text(to, payload_of(suggestion))
        move_on(ranking, &position)
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


cdef bint _load(Input* data, int version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef Text text, payload
    cdef Name name
    cdef double score
    cdef uint64_t unused
    if value.draft == NULL:
        if not take_number(data, &value.left):
            return False
        if not value.left:
            return take_end(data) and reply_error(data, EMPTY)
        value.draft = &new_dictionary().head
    for _ in range(min(value.left, <uint64_t> STEP_ELEMENTS) if value.in_steps else value.left):
        if not (
            _take_terminated(data, &value.text, &text) and take_double(data, &score) and _take_terminated(data, &value.more, &payload)
            and (version == 1 or take_number(data, &unused))
        ):
            return False
        if not text.size or not is_text(text.start, text.size) or isnan(score):
            return reply_error(data, b"a suggestion with an invalid text or score")
        name_of(text.start, text.size, &name)
        store(<Dictionary*> value.draft, name.start, name.size, <float> score, payload)
        value.left -= 1
    if value.left:
        return True
    if not take_end(data):
        return False
    value.kind = VALUE
    append(&value.bytes, &value.draft, sizeof(value.draft))
    value.draft = NULL
    return True


_type.name, _type.encoding, _type.length, _type.bytes = b"trietype0", _encoding, _length, _bytes
_type.copy, _type.free, _type.defragment, _type.save = _copy, _free, _defragment, _save
register_module_type(&_type, 1, 2, _load)
show("trietype0", ModuleValue)
