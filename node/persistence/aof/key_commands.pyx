# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Encodes a snapshot's keys as the commands that recreate them, for append-only files and slot migration.

A collection is split over several commands, so that none takes much time or memory. A type without such commands becomes a
RESTORE. Its payload must follow its length, so one that takes several steps is encoded twice: first to measure it.
A step may end anywhere in a command.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.base.borrowed cimport bytes_data, bytes_len
from node.engine.arrays cimport value as arrays
from node.engine.arrays.cells cimport DIGITS_MAX as CELL_DIGITS_MAX, read_cell
from node.engine.core.buffer cimport Buffer, append, reserve
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, write_double
from node.engine.core.memory cimport allocate
from node.engine.core.name_lists cimport NAMES_MAX
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport KIND, TIMED, TYPE, expiry_of, is_big, value_of
from node.engine.core.templates cimport HAS_TEMPLATE, SMALL_HASH, TEMPLATES_MAX, Template, head_of, names_of, template_of
from node.engine.core.values cimport Saving
from node.engine.files.crc64 cimport sum_of
from node.engine.files.listpacks cimport put_bytes
from node.engine.files.steps cimport begin_deferred, ends_step, write_deferred
from node.engine.files.value cimport FOOTER_BYTES, payload_version, save_value
from node.engine.hashes cimport value as hashes
from node.engine.keyspace.snapshot cimport Encoder
from node.engine.lists cimport value as lists
from node.engine.lists.chunks cimport COMPRESSED, chunks_of, span_bytes
from node.engine.lists.runs cimport Item
from node.engine.sets cimport value as sets
from node.engine.streams.value cimport is_stream
from node.engine.strings.value cimport Text, string_at
from node.engine.zsets cimport value as zsets
from node.persistence.aof.arguments cimport (
    DIGITS_MAX, begin_command, put_arg, put_head, put_keyword, put_number, put_unsigned, put_whole,
)
from node.persistence.aof.stream_commands cimport StreamWalk, open_stream, put_stream_part

from node.formats.rdb.primitives import RdbDialect

cdef enum:
    ELEMENTS_MAX = 64  # per command
    COMMAND_BYTES = 1 << 20  # a command ends once its elements pass this
    WHOLE_LIST_CHUNKS_MAX = 1024

cdef enum:  # phases
    HASH, LIST, SET, ZSET, ARRAY, STREAM, DONE, MEASURING, RESTORING


cdef struct Payload:
    bint goes_on  # the pass has begun
    size_t size
    int code
    uint64_t checksum


cdef struct ValueWalk:  # the progress of one value
    int phase
    size_t left, left_in_command, per_command  # elements
    hashes.Cursor fields
    lists.Cursor items
    sets.Cursor members
    zsets.Cursor scored
    arrays.Walk cells
    StreamWalk stream
    Payload payload
    size_t expiring_count
    hashes.Field[NAMES_MAX] expiring  # the fields of this command that have an expiry time


@cython.final
cdef class CommandEncoder(Encoder):
    """`dialect` is the kind of server that will run the commands.

    `hint` is an encoded command that lacks its last argument. If given, it is written with the names of each template,
    before the first hash that uses it.
    """

    cdef bytes _hint
    cdef char[TEMPLATES_MAX] _is_hinted

    def __init__(self, dialect, bytes hint not None=b""):
        self.compresses, self._hint = True, hint
        self.reader = (dialect if dialect is RdbDialect.REDIS else RdbDialect.REDIS_7).reader

    cdef void select(self, Buffer* out, int db, size_t key_count, size_t expire_count) noexcept nogil:
        cdef char[DIGITS_MAX] digits
        put_head(out, c"*", 2)
        put_whole(out, b"SELECT", 6)
        put_whole(out, digits, write_integer(digits, db))

    cdef void write(self, const char* record, Saving* to) noexcept nogil:
        if to.commands == NULL:
            to.commands = allocate(sizeof(ValueWalk))
        cdef ValueWalk* walk = <ValueWalk*> to.commands
        cdef bint continues = to.goes_on
        to.work = 0
        if not continues:
            if record[0] & (KIND | TYPE) == SMALL_HASH and head_of(value_of(record)) & HAS_TEMPLATE:
                self._put_hint(template_of(value_of(record)), &to.out)
            _open(walk, record, to)
        if walk.phase == MEASURING:
            _measure_payload(walk, record, to)
        elif walk.phase == RESTORING:
            _put_payload(&walk.payload, record, to)
        elif continues and to.deferred != NULL:
            write_deferred(to)
        else:
            _put_commands(walk, record, to)
        if not to.goes_on and record[0] & TIMED:
            begin_command(to, b"PEXPIREAT", record, 1)
            put_number(to, expiry_of(record))

    cdef void _put_hint(self, const Template* shared, Buffer* out) noexcept nogil:
        if bytes_len(self._hint) and not self._is_hinted[shared.number]:
            self._is_hinted[shared.number] = True
            append(out, bytes_data(self._hint), bytes_len(self._hint))
            put_whole(out, names_of(shared), shared.size)


cdef void _open(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef Text text
    walk.left_in_command = walk.expiring_count = walk.payload.size = 0
    walk.payload.goes_on, walk.per_command = False, ELEMENTS_MAX
    if string_at(record, &text):
        walk.phase = DONE
        begin_command(to, b"SET", record, 1)
        put_arg(to, text.start, text.size)
    elif hashes.is_hash(record):
        walk.phase, walk.left = HASH, hashes.hash_length(record)
        hashes.open_cursor(&walk.fields, record, 0)
        if hashes.is_listpack(record):  # its template is found by all of its names
            walk.per_command = NAMES_MAX
    elif lists.is_list(record) and not _has_notable_ends(record):
        walk.phase, walk.left = LIST, lists.list_length(record)
        if not is_big(record):  # a second push would add spare capacity
            walk.per_command = walk.left
    elif sets.is_set(record):
        walk.phase, walk.left = SET, sets.set_length(record)
        sets.open_cursor(&walk.members, record)
    elif zsets.is_zset(record):
        walk.phase, walk.left = ZSET, zsets.zset_length(record)
        zsets.open_cursor(&walk.scored, record, 0, walk.left)
    elif arrays.is_array(record):
        walk.phase, walk.left = ARRAY, arrays.array_count(record)
        arrays.open_walk(&walk.cells, record, 0, arrays.NO_INDEX)
    elif is_stream(record):
        walk.phase = STREAM
        open_stream(&walk.stream, record)
    else:
        walk.phase = MEASURING


cdef bint _has_notable_ends(const char* record) noexcept nogil:
    """Whether the ends of a compressed list are a notable part of it. Pushes leave them plain, and RESTORE does not."""
    return is_big(record) and lists.big_list(record).depth and lists.big_list(record).size <= WHOLE_LIST_CHUNKS_MAX


# Collections


cdef void _put_commands(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    if walk.phase == LIST:  # its cursor may point into a buffer that all lists share
        lists.open_cursor(&walk.items, record, lists.list_length(record) - walk.left, walk.left)
    while walk.phase < DONE and not ends_step(to):
        if walk.phase == STREAM:
            if not put_stream_part(&walk.stream, record, to):
                walk.phase = MEASURING if walk.stream.needs_restore else DONE
        elif not walk.left:
            walk.phase = DONE
        elif walk.phase == HASH:
            _put_field(walk, record, to)
        elif walk.phase == LIST:
            _put_item(walk, record, to)
        elif walk.phase == SET:
            _put_member(walk, record, to)
        elif walk.phase == ZSET:
            _put_scored(walk, record, to)
        else:
            _put_cell(walk, record, to)
    to.goes_on = walk.phase != DONE
    if to.deferred != NULL:
        begin_deferred(to, 0)


cdef size_t _command_length(const ValueWalk* walk, const char* record) noexcept nogil:
    """How many of the next elements go into one command."""
    cdef size_t most = min(walk.left, walk.per_command), count = 0, size = 0, start
    if not is_big(record):
        return most
    if walk.phase == LIST:  # reading ahead would decompress
        start = lists.list_length(record) - walk.left
        while most > 1 and span_bytes(lists.big_list(record), start, start + most - 1) > COMMAND_BYTES:
            most //= 2
        return most
    cdef hashes.Cursor fields = walk.fields
    cdef sets.Cursor members = walk.members
    cdef zsets.Cursor scored = walk.scored
    cdef arrays.Walk cells = walk.cells
    cdef hashes.Field field = hashes.Field(NULL, 0, NULL, 0, 0)
    cdef sets.Member member = sets.Member(NULL, 0, 0, 0)
    cdef zsets.Member pair = zsets.Member(NULL, 0, 0)
    cdef Item item = Item(NULL, 0)
    cdef uint64_t index = 0
    cdef char[CELL_DIGITS_MAX] digits
    while count < most and size <= COMMAND_BYTES:
        if walk.phase == HASH:
            hashes.next_field(&fields, &field)
        elif walk.phase == SET:
            sets.next_member(&members, &member)
        elif walk.phase == ZSET:
            zsets.next_member(&scored, &pair)
        else:
            arrays.next_element(&cells, &index, &item)
            read_cell(&item, digits)
        size += field.name_size + field.size + member.size + pair.size + item.size
        count += 1
    return count


cdef inline void _begin_element(ValueWalk* walk, const char* record, Saving* to, const char* command, size_t arguments) noexcept nogil:
    """Counts the next element, of so many arguments, and begins a command for it if the last one is full."""
    if not walk.left_in_command:
        walk.left_in_command = _command_length(walk, record)
        begin_command(to, command, record, arguments * walk.left_in_command)
    walk.left -= 1
    walk.left_in_command -= 1


cdef void _put_field(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef hashes.Field* field = &walk.expiring[walk.expiring_count]
    _begin_element(walk, record, to, b"HMSET", 2)
    hashes.next_field(&walk.fields, field)
    put_arg(to, field.name, field.name_size)
    put_arg(to, field.text, field.size)
    walk.expiring_count += field.expire_at_ms != 0
    while walk.expiring_count and not walk.left_in_command:
        _put_field_expiry(walk, record, to)


cdef void _put_field_expiry(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    """Writes the earliest expiry time in `expiring` for all fields that have it, and removes them.

    In any other order, the times would leave stale entries in the reader's `FieldExpiries`.
    """
    cdef int64_t expire_at_ms = walk.expiring[0].expire_at_ms
    cdef size_t at, count = 0, kept = 0
    for at in range(walk.expiring_count):
        if walk.expiring[at].expire_at_ms < expire_at_ms:
            expire_at_ms, count = walk.expiring[at].expire_at_ms, 0
        count += walk.expiring[at].expire_at_ms == expire_at_ms
    begin_command(to, b"HPEXPIREAT", record, 3 + count)
    put_number(to, expire_at_ms)
    put_keyword(to, b"FIELDS")
    put_unsigned(to, count)
    for at in range(walk.expiring_count):
        if walk.expiring[at].expire_at_ms == expire_at_ms:
            put_arg(to, walk.expiring[at].name, walk.expiring[at].name_size)
        else:
            walk.expiring[kept] = walk.expiring[at]
            kept += 1
    walk.expiring_count = kept


cdef void _put_item(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef Item item = Item(b"", 0)
    _begin_element(walk, record, to, b"RPUSH", 1)
    lists.next_item(&walk.items, &item)
    if walk.items.big != NULL and chunks_of(walk.items.big)[walk.items.chunk].state == COMPRESSED:
        put_whole(&to.out, item.text, item.size)  # the next read of any list overwrites it
        to.work += item.size
    else:
        put_arg(to, item.text, item.size)


cdef void _put_member(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef sets.Member member = sets.Member(NULL, 0, 0, 0)
    _begin_element(walk, record, to, b"SADD", 1)
    sets.next_member(&walk.members, &member)
    if member.text == NULL:
        put_number(to, member.number)
    else:
        put_arg(to, member.text, member.size)


cdef void _put_scored(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef char[DOUBLE_BYTES_MAX] score
    cdef zsets.Member member = zsets.Member(b"", 0, 0)
    _begin_element(walk, record, to, b"ZADD", 2)
    zsets.next_member(&walk.scored, &member)
    put_whole(&to.out, score, write_double(score, member.score))
    put_arg(to, member.text, member.size)


cdef void _put_cell(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef char[CELL_DIGITS_MAX] digits
    cdef uint64_t index = 0
    cdef Item item = Item(b"", 0)
    _begin_element(walk, record, to, b"ARMSET", 2)
    arrays.next_element(&walk.cells, &index, &item)
    read_cell(&item, digits)
    put_unsigned(to, index)
    put_arg(to, item.text, item.size)
    if not walk.left and arrays.array_cursor(record) != arrays.NO_INDEX:
        begin_command(to, b"ARSEEK", record, 1)
        put_unsigned(to, arrays.array_cursor(record) + 1)


# RESTORE


cdef size_t _save_step(Payload* payload, const char* record, Saving* to) noexcept nogil:
    """Appends a step of the value in RDB format, and returns its size."""
    cdef size_t start = to.out.size
    cdef bint is_first = not payload.goes_on
    to.goes_on = payload.goes_on
    cdef int code = save_value(record, to)
    if is_first:
        payload.code = code
    payload.goes_on = to.goes_on
    return to.out.size - start


cdef void _measure_payload(ValueWalk* walk, const char* record, Saving* to) noexcept nogil:
    cdef Payload* payload = &walk.payload
    cdef size_t size = _save_step(payload, record, to)
    to.out.size -= size
    payload.size += size
    if payload.goes_on:
        return
    if size < payload.size:
        _begin_restore(payload, record, to)
        walk.phase, to.goes_on = RESTORING, True
        return
    to.pack.size = 0
    append(&to.pack, to.out.start + to.out.size, size)
    _begin_restore(payload, record, to)
    append(&to.out, to.pack.start, size)
    _sum_last(payload, &to.out, size)
    _end_restore(payload, to)


cdef void _put_payload(Payload* payload, const char* record, Saving* to) noexcept nogil:
    _sum_last(payload, &to.out, _save_step(payload, record, to))
    if not to.goes_on:
        _end_restore(payload, to)


cdef void _begin_restore(Payload* payload, const char* record, Saving* to) noexcept nogil:
    begin_command(to, b"RESTORE", record, 2)
    put_number(to, 0)
    put_head(&to.out, c"$", 1 + payload.size + FOOTER_BYTES)
    payload.checksum = 0
    _put_summed(payload, &to.out, payload.code, 1)


cdef void _end_restore(Payload* payload, Saving* to) noexcept nogil:
    _put_summed(payload, &to.out, payload_version(payload.code, to.reader), 2)
    _put_summed(payload, &to.out, payload.checksum, 8)
    append(&to.out, b"\r\n", 2)


cdef inline void _put_summed(Payload* payload, Buffer* out, uint64_t number, int size) noexcept nogil:
    put_bytes(reserve(out, size), number, size)
    out.size += size
    _sum_last(payload, out, size)


cdef void _sum_last(Payload* payload, const Buffer* out, size_t size) noexcept nogil:
    if size:
        payload.checksum = sum_of(<const unsigned char*> out.start + out.size - size, size, payload.checksum)
