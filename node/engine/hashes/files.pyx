# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Hashes in RDB files: fields with their values, one by one or packed.

Redis and Valkey store field expiries differently. Redis writes the earliest expiry time first. Each field is
then preceded by its own expiry time, as an offset from the earliest minus one, 0 for none; in a packed hash the
absolute expiry time follows the value instead. Valkey writes each expiry time after its value, -1 for none. A
reader that knows neither format gets the fields without expiry times.

A small hash is written in its own order, on which its template depends. Redis expects a packed hash in the order of its
expiry times, so any other is written field by field.

Redis 8.10 may write all names before all values: see `node.formats.rdb.templates`.

Source: rdb.c of Redis 2.4 to 8.8 and of Valkey 9.0.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from node.engine.files.listpacks cimport FRAME_BYTES_MAX, Text, begin_listpack, end_listpack, put_entry, put_integer, write_text
from node.engine.core.buffer cimport Buffer, append, close, reserve
from node.engine.files.elements cimport (
    LISTPACK, UNKNOWN_COUNT, ONE_BY_ONE, ZIPLIST, ZIPMAP, Elements, are_complete, expect_elements, is_new, next_element,
    open_elements, rewind, step_length,
)
from node.engine.files.filling cimport Filling, begin_filling, end_filling, fill_in
from node.engine.files.reading cimport TIME_BYTES, Input, read_length, read_time, reply_error, skip_lengths, skip_strings
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length, write_string, write_time
from node.engine.hashes.packed cimport (
    AS_HASHTABLE, HAS_EXPIRIES, HASHTABLE_BYTES_MAX, HASHTABLE_FIELDS_MAX, LAST_TRY, PLAIN_HEAD_BYTES, Draft, add_to_draft,
    begin_draft, choose_template, find_name, set_plain_head, write_shared,
)
from node.engine.hashes.value cimport (
    BigHash, Cursor, Field, hash_length, hash_type, is_listpack, new_hash, next_expiry, next_field, open_cursor, order_expiries,
)
from node.engine.core.templates cimport LOADED_KEY, SMALL_HASH, Template, add_name
from node.engine.core.items cimport item_bytes
from node.engine.hashes.short_strings cimport put_item
from node.engine.core.limits cimport Limits
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport STRING, VALUE, new_record
from node.engine.core.table cimport expect_keys
from node.engine.core.values cimport FOR_ALL, FOR_VALKEY, STEP_ELEMENTS, VALKEYS, Loaded, Saving, register_code

cdef enum:
    HASH = 4
    HASH_ZIPMAP = 9
    HASH_ZIPLIST = 13
    HASH_LISTPACK = 16
    EARLY_TIMED_HASH = 22  # from a pre-release: expiry times count from 0
    EARLY_TIMED_LISTPACK = 23  # from a pre-release: without the earliest expiry time
    TIMED_HASH = 24
    TIMED_LISTPACK = 25
    TEMPLATE_LISTPACK = 29
    TEMPLATE_ARRAY = 31
    VALKEY_HASH = VALKEYS | 22

    DRAFT_FIELDS_MAX = 48  # among more, `is_new` finds duplicates faster

cdef enum:  # alone, or the constants above would be unsigned too
    TIME_MAX_MS = 0xFFFFFFFFFFFE


# Saving


cdef bint _is_ordered_by_time(const char* record) noexcept nogil:
    """Fields without an expiry time must come last."""
    cdef Cursor cursor
    cdef Field field
    cdef uint64_t previous = 0
    open_cursor(&cursor, record, 0)
    while next_field(&cursor, &field):
        if <uint64_t> (field.expire_at_ms - 1) < previous:
            return False
        previous = field.expire_at_ms - 1
    return True


cdef void _save_packed(const char* record, Saving* to) noexcept nogil:
    cdef Cursor cursor
    cdef Field field
    cdef char* at
    open_cursor(&cursor, record, 0)
    begin_listpack(&to.pack)
    while next_field(&cursor, &field):
        at = reserve(&to.pack, field.name_size + field.size + 2 * FRAME_BYTES_MAX)
        to.pack.size += write_text(write_text(at, field.name, field.name_size), field.text, field.size) - at
    end_listpack(&to.pack, 2 * hash_length(record))


cdef void _save_packed_with_times(const char* record, Saving* to) noexcept nogil:
    cdef Cursor cursor
    cdef Field field
    open_cursor(&cursor, record, 0)
    begin_listpack(&to.pack)
    while next_field(&cursor, &field):
        put_entry(&to.pack, field.name, field.name_size)
        put_entry(&to.pack, field.text, field.size)
        put_integer(&to.pack, field.expire_at_ms)
    end_listpack(&to.pack, 3 * hash_length(record))


cdef void _save_fields(const char* record, Saving* to, int code, int64_t earliest_ms) noexcept nogil:
    """Writes fields, resuming at the position saved in `to`."""
    cdef Cursor cursor
    cdef Field field
    open_cursor(&cursor, record, 0)
    cursor.bucket, cursor.position = to.bucket, to.position
    while not ends_step(to) and next_field(&cursor, &field):
        if code == TIMED_HASH:
            write_length(&to.out, field.expire_at_ms - earliest_ms + 1 if field.expire_at_ms else 0)
        save_string(to, field.name, field.name_size)
        save_string(to, field.text, field.size)
        if code == VALKEY_HASH:
            write_time(&to.out, field.expire_at_ms or -1)
    to.bucket, to.position = cursor.bucket, cursor.position


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef int64_t earliest_ms = next_expiry(record) if to.reader != FOR_ALL else 0
    cdef int code = HASH if not earliest_ms else VALKEY_HASH if to.reader == FOR_VALKEY else TIMED_HASH
    if is_listpack(record) and (code == HASH or (code == TIMED_HASH and _is_ordered_by_time(record))):
        if earliest_ms:
            write_time(&to.out, earliest_ms)
            _save_packed_with_times(record, to)
        else:
            _save_packed(record, to)
        save_string(to, to.pack.start, to.pack.size)
        return TIMED_LISTPACK if earliest_ms else HASH_LISTPACK
    if not to.goes_on:
        if code == TIMED_HASH:
            write_time(&to.out, earliest_ms)
        write_length(&to.out, hash_length(record))
    _save_fields(record, to, code, earliest_ms)
    return code


# Loading


cdef inline int _form_of(int code) noexcept nogil:
    if code in (HASH_LISTPACK, TIMED_LISTPACK, EARLY_TIMED_LISTPACK):
        return LISTPACK
    return ZIPLIST if code == HASH_ZIPLIST else ZIPMAP if code == HASH_ZIPMAP else ONE_BY_ONE


cdef inline int _width_of(int code) noexcept nogil:
    """How many strings a field has."""
    return 3 if code in (TIMED_LISTPACK, EARLY_TIMED_LISTPACK) else 2


cdef bint _is_complete(Input* data, int code, uint64_t fields) noexcept nogil:
    cdef Input ahead = data[0]
    if code not in (TIMED_HASH, EARLY_TIMED_HASH):
        return are_complete(data, fields, 2, TIME_BYTES if code == VALKEY_HASH else 0)
    while fields and skip_lengths(&ahead, 1) and skip_strings(&ahead, 2):
        fields -= 1
    data.missing, data.wrong = ahead.missing, ahead.wrong
    return not fields


cdef bint _check_expiry(Input* data, Field* field, int64_t expire_at_ms) noexcept nogil:
    field.expire_at_ms = expire_at_ms
    return 0 <= expire_at_ms <= <int64_t> TIME_MAX_MS or reply_error(data, b"a field with an invalid expiry time")


cdef bint _read_field(Elements* fields, Input* data, int code, Loaded* value, Field* field, Text* name, Text* text) noexcept nogil:
    """Reads the next field; False at the end, or on an error that `data` records."""
    cdef uint64_t after
    cdef int64_t expire_at_ms
    cdef Text expiry
    field.expire_at_ms = 0
    if code in (TIMED_HASH, EARLY_TIMED_HASH) and fields.number < fields.count:
        if not read_length(data, &after):
            return False
        if after and not _check_expiry(data, field, value.since_ms + <int64_t> min(after, 2 * <uint64_t> TIME_MAX_MS)):
            return False
    if not next_element(fields, data, &value.name, name):
        return False
    if not next_element(fields, data, &value.text, text):
        return False if data.wrong != NULL or data.missing else reply_error(data, b"a field without a value")
    field.name, field.name_size, field.text, field.size = name.start, name.size, text.start, text.size
    if code == VALKEY_HASH:
        if not read_time(data, &expire_at_ms):
            return False
        return expire_at_ms == -1 or _check_expiry(data, field, expire_at_ms or 1)
    if _width_of(code) == 3:
        if not next_element(fields, data, &value.more, &expiry) or not parse_integer(expiry.start, expiry.size, &expire_at_ms):
            return reply_error(data, b"a field whose expiry time is not an integer")
        return _check_expiry(data, field, expire_at_ms)
    return True


cdef inline void _record_expiry(Loaded* value, int64_t expire_at_ms) noexcept nogil:
    if expire_at_ms and (not value.due_ms or expire_at_ms < value.due_ms):
        value.due_ms = expire_at_ms


cdef bint _read_small(Elements* fields, Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    """Loads a small hash. False if the hash is invalid or incomplete (see `data`), or too big for a record."""
    cdef Field field
    cdef Text name, text
    cdef Draft draft
    cdef size_t count = 0, expected = fields.count // _width_of(code), size, position
    cdef int flags = 0
    cdef char* end
    cdef Buffer* expiries = &value.more
    expiries.size = 0
    begin_draft(&draft)
    if expected > DRAFT_FIELDS_MAX:
        expect_elements(&value.seen, expected)
    reserve(&value.bytes, PLAIN_HEAD_BYTES)
    value.bytes.size = PLAIN_HEAD_BYTES
    while _read_field(fields, data, code, value, &field, &name, &text):
        size = item_bytes(field.name_size) + item_bytes(field.size)
        if flags or <int64_t> max(field.name_size, field.size) > limits.hash_value:
            flags = AS_HASHTABLE
            if expected > HASHTABLE_FIELDS_MAX or value.bytes.size + size > HASHTABLE_BYTES_MAX:
                return False
        end = reserve(&value.bytes, size)
        if expected > DRAFT_FIELDS_MAX:
            add_name(&draft.fingerprint, field.name, field.name_size)
            if not is_new(&value.seen, <const char*> &draft.fingerprint.last, sizeof(uint64_t)):
                if find_name(value.bytes.start + PLAIN_HEAD_BYTES, end, True, field.name, field.name_size, &position) != NULL:
                    return False
        elif not add_to_draft(&draft, value.bytes.start, end, field.name, field.name_size):
            return False
        put_item(put_item(end, field.name, field.name_size), field.text, field.size)
        value.bytes.size += size
        if code >= EARLY_TIMED_HASH:
            append(expiries, &field.expire_at_ms, TIME_BYTES)
            _record_expiry(value, field.expire_at_ms)
        count += 1
    if data.wrong != NULL or data.missing:
        return False
    if value.due_ms:
        flags |= HAS_EXPIRIES
        append(&value.bytes, expiries.start, expiries.size)
        append(&value.bytes, &value.due_ms, TIME_BYTES)
    set_plain_head(value.bytes.start, count, flags | LAST_TRY)
    _share_names(value, &draft)
    value.kind = SMALL_HASH
    return True


cdef void _share_names(Loaded* value, const Draft* draft) noexcept nogil:
    """Gives a plain hash a template, if its names are common."""
    cdef const Template* shared = choose_template(value.bytes.start, draft.fingerprint, LOADED_KEY)
    if shared == NULL:
        return
    value.seen.size = 0
    value.seen.size = write_shared(reserve(&value.seen, value.bytes.size), shared, value.bytes.start, value.bytes.size)
    if value.seen.size:
        value.bytes, value.seen = value.seen, value.bytes


cdef bint _read_big(Elements* fields, Input* data, int code, Loaded* value) noexcept nogil:
    """Continues reading, to the end or for one step."""
    cdef BigHash* hash = <BigHash*> value.draft
    cdef uint64_t stop = UNKNOWN_COUNT
    cdef Field field
    cdef Text name, text
    cdef Filling filling
    if value.in_steps and fields.form == ONE_BY_ONE:
        stop = 2 * step_length(data, code, min(fields.count // 2, <uint64_t> STEP_ELEMENTS), _is_complete)
        if not stop:
            return False
    begin_filling(&filling, &hash.table)
    while fields.number < stop and _read_field(fields, data, code, value, &field, &name, &text):
        fill_in(&filling, new_record(field.name, field.name_size, STRING, field.text, field.size, field.expire_at_ms, NULL))
        _record_expiry(value, field.expire_at_ms)
    if not end_filling(&filling):
        return reply_error(data, b"a duplicate field")
    if data.wrong != NULL or data.missing:
        return False
    value.left = 0 if fields.form != ONE_BY_ONE else fields.count - fields.number
    if not value.left:
        if value.due_ms:
            order_expiries(hash)
        value.kind, value.draft = VALUE, NULL
        append(&value.bytes, &hash, sizeof(hash))
    return True


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef Elements fields
    cdef const unsigned char* start
    if value.draft != NULL:
        fields.form, fields.number, fields.count = ONE_BY_ONE, 0, value.left
        return _read_big(&fields, data, code, value)
    value.since_ms = 0
    if code in (TIMED_HASH, TIMED_LISTPACK):
        if not read_time(data, &value.since_ms):
            return False
        value.since_ms -= 1
    if not open_elements(&fields, data, _form_of(code), _width_of(code), &value.pack):
        return False
    if fields.form == ONE_BY_ONE and not value.in_steps and not _is_complete(data, code, fields.count // 2):
        return False
    start = data.at
    if fields.count // _width_of(code) <= <uint64_t> limits.hash_entries:
        if _read_small(&fields, data, code, limits, value):
            return True
        if data.wrong != NULL or data.missing:
            return False
    data.at = start
    rewind(&fields)
    value.bytes.size, value.due_ms, value.draft = 0, 0, &new_hash().head
    if fields.form == ONE_BY_ONE and not value.grows:
        expect_keys(&(<BigHash*> value.draft).table, fields.count // 2)
    return _read_big(&fields, data, code, value)


cdef bint _pair_up(Input* data, int code, Loaded* value, Buffer* pairs) noexcept nogil:
    """Converts a hash with a template to the body of a HASH."""
    cdef Elements names, texts
    cdef Text name, text
    cdef uint64_t is_unpacked
    if not read_length(data, &is_unpacked):
        return False
    if is_unpacked > 1:
        return reply_error(data, b"a hash template of an unknown format")
    if not open_elements(&names, data, ONE_BY_ONE if is_unpacked else LISTPACK, 1, &value.pack):
        return reply_error(data, b"an invalid hash template") if data.wrong != NULL else False
    cdef Input of_names = data[0]
    cdef Elements counted = names
    while next_element(&counted, data, &value.name, &name):
        pass
    if data.wrong != NULL or data.missing:
        return False
    texts = Elements(ONE_BY_ONE, counted.number, 0, NULL, NULL, NULL, 0)
    if code == TEMPLATE_LISTPACK and not (
        open_elements(&texts, data, LISTPACK, 1, &value.more) and next_element(&texts, data, &value.text, &text)
    ):
        return False if data.missing else reply_error(data, b"a hash without the number of its template")
    write_length(pairs, counted.number)
    while next_element(&texts, data, &value.text, &text):
        if not next_element(&names, &of_names, &value.name, &name):
            return reply_error(data, b"a value without a field")
        write_string(pairs, name.start, name.size, False)
        write_string(pairs, text.start, text.size, False)
    if data.wrong != NULL or data.missing:
        return False
    return names.number == counted.number or reply_error(data, b"a field without a value")


cdef bint _load_with_template(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    """Loads the hash in one step."""
    cdef Buffer pairs
    cdef Input plain
    memset(&pairs, 0, sizeof(pairs))
    cdef bint in_steps = value.in_steps, is_loaded = _pair_up(data, code, value, &pairs)
    if is_loaded:
        plain = Input(<const unsigned char*> pairs.start, <const unsigned char*> pairs.start + pairs.size, 0, NULL)
        value.in_steps = False
        is_loaded = _load(&plain, HASH, limits, value)
        value.in_steps, data.wrong = in_steps, plain.wrong
    close(&pairs)
    return is_loaded


hash_type.save = _save
register_code(TEMPLATE_LISTPACK, _load_with_template)
register_code(TEMPLATE_ARRAY, _load_with_template)
for _code in (
    HASH, HASH_ZIPMAP, HASH_ZIPLIST, HASH_LISTPACK, EARLY_TIMED_HASH, EARLY_TIMED_LISTPACK, TIMED_HASH, TIMED_LISTPACK, VALKEY_HASH,
):
    register_code(_code, _load)
