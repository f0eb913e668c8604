# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sets in RDB files: members one by one, packed, or as an intset (width, count, then ascending integers).

Source: rdb.c of Redis 2.6 to 8.8; intset.c.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.files.listpacks cimport Text, put_bytes
from node.engine.core.buffer cimport append, reserve
from node.engine.files.elements cimport (
    LISTPACK, UNKNOWN_COUNT, ONE_BY_ONE, Elements, are_complete, expect_elements, is_new, next_element, open_elements, rewind,
    step_length,
)
from node.engine.files.filling cimport Filling, begin_filling, end_filling, fill_in
from node.engine.files.reading cimport Input, read_string, reply_error, reject_empty, signed_at, unsigned_at
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length
from node.engine.core.limits cimport Limits
from node.engine.core.records cimport TRUE, VALUE, is_big, key_bytes, key_of, new_record, value_of
from node.engine.sets.value cimport (
    BigSet, Cursor, Draft, Member, big_set, close_draft, draft_member, finish_draft, has_ints, new_set, next_member, open_cursor,
    set_length, set_type, width_of,
)
from node.engine.core.table cimport expect_keys, following
from node.engine.core.values cimport STEP_ELEMENTS, Loaded, Saving, register_code, release

cdef enum:
    LONG_MEMBER_BYTES = 4096

cdef enum:
    SET = 2
    SET_INTS = 11
    SET_LISTPACK = 20

    INTS_HEADER_BYTES = 8


# Saving


cdef void _save_ints(const char* record, Saving* to) noexcept nogil:
    cdef size_t width = width_of(record), count = set_length(record)
    to.pack.size = 0
    reserve(&to.pack, INTS_HEADER_BYTES)
    put_bytes(to.pack.start, width, 4)
    put_bytes(to.pack.start + 4, count, 4)
    to.pack.size = INTS_HEADER_BYTES
    append(&to.pack, value_of(record), width * count)
    save_string(to, to.pack.start, to.pack.size)


cdef void _save_members(const char* record, Saving* to) noexcept nogil:
    """Writes the members of a big set, resuming at the position saved in `to`."""
    cdef const char* member
    while not ends_step(to) and (member := following(&big_set(record).table, &to.bucket, &to.position)) != NULL:
        save_string(to, key_of(member), key_bytes(member))


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef Cursor cursor
    cdef Member member = Member(NULL, 0, 0, 0)
    if has_ints(record):
        _save_ints(record, to)
        return SET_INTS
    if not to.goes_on:
        write_length(&to.out, set_length(record))
    if is_big(record):
        _save_members(record, to)
        return SET
    open_cursor(&cursor, record)
    while next_member(&cursor, &member):
        save_string(to, member.text, member.size)
    return SET


# Loading


cdef bint _load_ints(Input* data, const Limits* limits, Loaded* value) noexcept nogil:
    """Loads an intset. One with too many members becomes a table directly, as in Redis."""
    cdef Limits strict = limits[0]
    cdef const unsigned char* numbers
    cdef uint64_t count, at
    cdef Draft draft
    cdef Member member
    cdef Text text
    cdef int width
    if not read_string(data, &value.pack, &text):
        return False
    numbers = <const unsigned char*> text.start + INTS_HEADER_BYTES
    if text.size < INTS_HEADER_BYTES:
        return reply_error(data, b"an intset with an incomplete header")
    width, count = <int> unsigned_at(numbers - 8, 4), unsigned_at(numbers - 4, 4)
    if width not in (2, 4, 8) or text.size - INTS_HEADER_BYTES != width * count:
        return reply_error(data, b"an intset with a wrong integer width or count")
    if not count:
        return reject_empty(data)
    for at in range(1, count):
        if signed_at(numbers + (at - 1) * width, width) >= signed_at(numbers + at * width, width):
            return reply_error(data, b"an intset that is out of order")
    strict.set_entries = 0
    memset(&draft, 0, sizeof(Draft))
    member.text, member.hashed = NULL, 0
    for at in range(count):
        member.number = signed_at(numbers + at * width, width)
        draft_member(&draft, &strict, &member)
    _finish(&draft, &strict, value)
    return True


cdef void _finish(Draft* draft, const Limits* limits, Loaded* value) noexcept nogil:
    cdef const void* made
    cdef size_t size
    value.kind = finish_draft(draft, limits, &made, &size)
    append(&value.bytes, made, size)
    close_draft(draft)


cdef bint _load_small(Elements* members, Input* data, const Limits* limits, Loaded* value) noexcept nogil:
    """Loads into any encoding. False if the set is invalid (see `data`), has a long member, or seems to have a duplicate."""
    cdef Draft draft
    cdef Member member
    cdef Text text
    cdef bint is_fine = True
    cdef size_t longest = max(<size_t> limits.set_value, <size_t> LONG_MEMBER_BYTES)
    memset(&draft, 0, sizeof(Draft))
    expect_elements(&value.seen, members.count)
    member.hashed = 0
    while is_fine and next_element(members, data, &value.text, &text):
        member.text, member.size = text.start, text.size
        is_fine = text.size <= longest and is_new(&value.seen, text.start, text.size)
        if is_fine:
            draft_member(&draft, limits, &member)
    is_fine = is_fine and data.wrong == NULL and not data.missing
    if is_fine:
        _finish(&draft, limits, value)
    else:
        if draft.big != NULL:
            release(&draft.big.head)
        close_draft(&draft)
    return is_fine


cdef bint _is_complete(Input* data, int code, uint64_t members) noexcept nogil:
    return are_complete(data, members, 1, 0)


cdef bint _load_big(Elements* members, Input* data, Loaded* value) noexcept nogil:
    """Continues reading, to the end or for one step."""
    cdef BigSet* set = <BigSet*> value.draft
    cdef uint64_t stop = UNKNOWN_COUNT
    cdef Filling filling
    cdef Text text
    if value.in_steps and members.form == ONE_BY_ONE:
        stop = step_length(data, SET, min(members.count, <uint64_t> STEP_ELEMENTS), _is_complete)
        if not stop:
            return False
    begin_filling(&filling, &set.table)
    while members.number < stop and next_element(members, data, &value.text, &text):
        fill_in(&filling, new_record(text.start, text.size, TRUE, NULL, 0, 0, NULL))
    if not end_filling(&filling):
        return reply_error(data, b"a duplicate member")
    if data.wrong != NULL or data.missing:
        return False
    value.left = 0 if members.form != ONE_BY_ONE else members.count - members.number
    if not value.left:
        value.kind, value.draft = VALUE, NULL
        append(&value.bytes, &set, sizeof(set))
    return True


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef Elements members
    cdef const unsigned char* start
    if code == SET_INTS:
        return _load_ints(data, limits, value)
    if value.draft != NULL:
        members.form, members.number, members.count = ONE_BY_ONE, 0, value.left
        return _load_big(&members, data, value)
    if not open_elements(&members, data, LISTPACK if code == SET_LISTPACK else ONE_BY_ONE, 1, &value.pack):
        return False
    if members.form == ONE_BY_ONE and not value.in_steps and not _is_complete(data, code, members.count):
        return False
    start = data.at
    if members.count <= <uint64_t> max(limits.set_ints, limits.set_entries):
        if _load_small(&members, data, limits, value):
            return True
        if data.wrong != NULL or data.missing:
            return False
    data.at = start
    rewind(&members)
    value.draft = &new_set().head
    if members.form == ONE_BY_ONE and not value.grows:
        expect_keys(&(<BigSet*> value.draft).table, members.count)
    return _load_big(&members, data, value)


set_type.save = _save
for _code in (SET, SET_INTS, SET_LISTPACK):
    register_code(_code, _load)
