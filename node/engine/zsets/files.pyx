# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sorted sets in RDB files: members with their scores, one by one or packed.

A score is 8 bytes. Before Redis 4.0, it was a length byte followed by text; the lengths 253 to 255 stood for
NaN and the two infinities. A packed score is text.

Source: rdb.c of Redis 2.4 to 8.8.
"""

from libc.math cimport INFINITY, isnan
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from node.engine.files.listpacks cimport Text, begin_listpack, end_listpack, put_entry, put_integer
from node.engine.core.buffer cimport Buffer, append, reserve
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, parse_double, write_double
from node.engine.files.elements cimport (
    LISTPACK, UNKNOWN_COUNT, ONE_BY_ONE, ZIPLIST, Elements, are_complete, expect_elements, is_new, next_element, open_elements, rewind,
    step_length,
)
from node.engine.files.filling cimport Filling, begin_filling, end_filling, fill_in
from node.engine.files.reading cimport Input, has, reply_error, skip_bytes, skip_strings
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length
from node.engine.core.items cimport item_bytes, read_item, write_item
from node.engine.core.limits cimport Limits
from node.engine.core.numbers cimport is_integral
from node.engine.core.ranking cimport Entry, Position, Ranking, entry_in, fill, locate, move_back, sort_entries
from node.engine.core.records cimport DOUBLE, is_big, key_bytes, key_of, new_record
from node.engine.core.table cimport expect_keys
from node.engine.core.values cimport STEP_ELEMENTS, Loaded, Saving, register_code
from node.engine.zsets.value cimport (
    COUNT_BYTES, SMALL_ZSET, BigZset, Cursor, Member, big_zset, finish_zset, new_zset, next_member, open_cursor, put_score,
    width_for, zset_length, zset_type,
)

cdef enum:
    ZSET_TEXT = 3
    ZSET = 5
    ZSET_ZIPLIST = 12
    ZSET_LISTPACK = 17

    SCORE_BYTES = 8
    NO_NUMBER = 253  # in place of the length of a score's text
    GREATEST = 254
    LEAST = 255


# Saving


cdef void _save_packed(const char* record, Saving* to) noexcept nogil:
    cdef char[DOUBLE_BYTES_MAX] text
    cdef Cursor cursor
    cdef Member member
    open_cursor(&cursor, record, 0, zset_length(record))
    begin_listpack(&to.pack)
    while next_member(&cursor, &member):
        put_entry(&to.pack, member.text, member.size)
        if is_integral(member.score):
            put_integer(&to.pack, <int64_t> member.score)
        else:
            put_entry(&to.pack, text, write_double(text, member.score))
    end_listpack(&to.pack, 2 * zset_length(record))
    save_string(to, to.pack.start, to.pack.size)


cdef int _save(const char* record, Saving* to) noexcept nogil:
    """Writes a big set from the highest score down, because Redis inserts fastest at the front."""
    cdef const Ranking* ranking
    cdef Position position
    if not is_big(record):
        _save_packed(record, to)
        return ZSET_LISTPACK
    ranking = &big_zset(record).ranking
    if not to.goes_on:
        to.position = ranking.count  # members still to be written
        write_length(&to.out, to.position)
    if to.position:
        locate(ranking, to.position - 1, &position)
    while to.position and not ends_step(to):
        entry = entry_in(ranking, &position)
        save_string(to, key_of(entry.record), key_bytes(entry.record))
        append(&to.out, &entry.score, SCORE_BYTES)
        move_back(ranking, &position)
        to.position -= 1
    return ZSET


# Loading


cdef bint _skip_texts(Input* data, uint64_t count) noexcept nogil:
    """Whether `count` members with text scores have arrived in full."""
    cdef Input ahead = data[0]
    while count and skip_strings(&ahead, 1) and has(&ahead, 1):
        if not skip_bytes(&ahead, 1 if ahead.at[0] >= NO_NUMBER else 1 + ahead.at[0], 1):
            break
        count -= 1
    data.missing, data.wrong = ahead.missing, ahead.wrong
    return not count


cdef bint _read_score(Elements* members, Input* data, int code, Loaded* value, double* score) noexcept nogil:
    cdef Text text
    cdef size_t size
    if code == ZSET:
        if not has(data, SCORE_BYTES):
            return False
        memcpy(score, data.at, SCORE_BYTES)
        data.at += SCORE_BYTES
        return not isnan(score[0]) or reply_error(data, b"a score that is not a number")
    if code != ZSET_TEXT:
        if next_element(members, data, &value.more, &text) and parse_double(text.start, text.size, score):
            return True
        return reply_error(data, b"a score that is not a number")
    if not has(data, 1):
        return False
    size = data.at[0]
    data.at += 1
    if size in (GREATEST, LEAST):
        score[0] = INFINITY if size == GREATEST else -INFINITY
        return True
    if size == NO_NUMBER:
        return reply_error(data, b"a score that is not a number")
    if not has(data, size):
        return False
    data.at += size
    return parse_double(<const char*> data.at - size, size, score) or reply_error(data, b"a score that is not a number")


cdef inline bint _is_ascending(const char* first, const char* second) noexcept nogil:
    """Whether item `first` sorts before item `second`."""
    cdef const char* one
    cdef const char* other
    cdef size_t size, other_size
    cdef int order
    read_item(first, &one, &size)
    read_item(second, &other, &other_size)
    order = memcmp(one, other, min(size, other_size))
    return order < 0 or (order == 0 and size < other_size)


cdef bint _read_packed(Elements* members, Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    """Reads a packed set directly as a small set. False if invalid (see `data`), too big or unsorted."""
    cdef Text text
    cdef double score, last = 0
    cdef uint32_t count = 0, rank
    cdef size_t before = 0, position
    cdef int width = 2
    cdef char* scores
    value.name.size = 0
    expect_elements(&value.seen, members.count // 2)
    reserve(&value.bytes, COUNT_BYTES)
    value.bytes.size = COUNT_BYTES
    while next_element(members, data, &value.text, &text):
        if <int64_t> text.size > limits.zset_value or not is_new(&value.seen, text.start, text.size):
            return False
        position = value.bytes.size
        write_item(reserve(&value.bytes, item_bytes(text.size)), text.start, text.size)
        value.bytes.size += item_bytes(text.size)
        if not _read_score(members, data, code, value, &score):
            return False
        score += 0.0  # -0 becomes 0
        if count and (score < last or (score == last and not _is_ascending(value.bytes.start + before, value.bytes.start + position))):
            return False
        append(&value.name, &score, SCORE_BYTES)
        width = max(width, width_for(score))
        before, last = position, score
        count += 1
    if data.wrong != NULL or data.missing:
        return False
    scores = reserve(&value.bytes, width * count + 1)
    for rank in range(count):
        put_score(scores + width * rank, width, (<double*> value.name.start)[rank])
    scores[width * count] = <char> width
    value.bytes.size += width * count + 1
    memcpy(value.bytes.start, &count, COUNT_BYTES)
    value.kind = SMALL_ZSET
    return True


cdef void _rank(BigZset* zset, Buffer* read) noexcept nogil:
    """Builds the ranking. Files usually list members in descending order, so reversing leaves them sorted."""
    cdef Entry* entries = <Entry*> read.start
    cdef Py_ssize_t count = zset.table.count, at
    for at in range(count // 2):
        entries[at], entries[count - 1 - at] = entries[count - 1 - at], entries[at]
    sort_entries(entries, count)
    fill(&zset.ranking, entries, count)


cdef bint _read_any(Elements* members, Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    """Reads the remaining members, or one step of them. `value.name` collects an `Entry` for each."""
    cdef BigZset* zset = <BigZset*> value.draft
    cdef uint64_t stop = UNKNOWN_COUNT
    cdef Filling filling
    cdef Entry entry
    cdef Text text
    if value.in_steps and members.form == ONE_BY_ONE:
        stop = step_length(data, code, min(members.count, <uint64_t> STEP_ELEMENTS), _is_complete)
        if not stop:
            return False
    begin_filling(&filling, &zset.table)
    while members.number < stop and next_element(members, data, &value.text, &text):
        if not _read_score(members, data, code, value, &entry.score):
            break
        entry.record = new_record(text.start, text.size, DOUBLE, <const char*> &entry.score, SCORE_BYTES, 0, NULL)
        append(&value.name, &entry, sizeof(Entry))
        fill_in(&filling, entry.record)
    if not end_filling(&filling):
        return reply_error(data, b"a duplicate member")
    if data.wrong != NULL or data.missing:
        return False
    value.left = 0 if members.form != ONE_BY_ONE else members.count - members.number
    if not value.left:
        _rank(zset, &value.name)
        value.draft = NULL
        value.kind = finish_zset(zset, limits, &value.bytes)
    return True


cdef bint _is_complete(Input* data, int code, uint64_t members) noexcept nogil:
    return _skip_texts(data, members) if code == ZSET_TEXT else are_complete(data, members, 1, SCORE_BYTES)


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef int form = LISTPACK if code == ZSET_LISTPACK else ZIPLIST if code == ZSET_ZIPLIST else ONE_BY_ONE
    cdef Elements members
    if value.draft != NULL:
        members.form, members.number, members.count = ONE_BY_ONE, 0, value.left
        return _read_any(&members, data, code, limits, value)
    if not open_elements(&members, data, form, 1 if form == ONE_BY_ONE else 2, &value.pack):
        return False
    if form != ONE_BY_ONE:
        if members.count <= 2 * <uint64_t> limits.zset_entries:
            if _read_packed(&members, data, code, limits, value):
                return True
            if data.wrong != NULL or data.missing:
                return False
        rewind(&members)
        value.bytes.size = 0
    elif not value.in_steps and not _is_complete(data, code, members.count):
        return False
    value.draft, value.name.size = &new_zset().head, 0
    if form == ONE_BY_ONE and not value.grows:
        expect_keys(&(<BigZset*> value.draft).table, members.count)
        reserve(&value.name, members.count * sizeof(Entry))
    return _read_any(&members, data, code, limits, value)


zset_type.save = _save
for _code in (ZSET_TEXT, ZSET, ZSET_ZIPLIST, ZSET_LISTPACK):
    register_code(_code, _load)
