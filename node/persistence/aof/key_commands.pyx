# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Encodes a table's keys as the commands that recreate them, for append-only files and slot imports.

Strings, hashes, lists, sets and sorted sets are written here; `node.persistence.aof.commands` does the rest.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t
from libc.string cimport memcpy, strlen

from node.engine.core.buffer cimport Buffer, append, clear, reserve
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, write_double
from node.engine.hashes cimport value as hashes
from node.engine.lists cimport value as lists
from node.engine.lists.runs cimport Item
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport TIMED, expiry_of, key_bytes, key_of
from node.engine.sets cimport value as sets
from node.engine.strings.value cimport Text, string_at
from node.engine.keyspace.partition cimport Table
from node.engine.core.table cimport following
from node.engine.zsets cimport value as zsets

cdef enum:
    DIGITS_MAX = 20
    FRAME_BYTES = 5  # framing of an argument, besides its length and content
    ELEMENTS_MAX = 64  # per command, so that no command runs long

ITEMS_PER_COMMAND = ELEMENTS_MAX

cdef Buffer _out


cdef void _put_arg(const char* text, size_t size) noexcept nogil:
    cdef char* at = reserve(&_out, size + DIGITS_MAX + FRAME_BYTES)
    cdef int digits
    at[0] = c"$"
    digits = write_integer(at + 1, <int64_t> size)
    at += 1 + digits
    at[0], at[1] = c"\r", c"\n"
    memcpy(at + 2, text, size)
    at += 2 + size
    at[0], at[1] = c"\r", c"\n"
    _out.size = at + 2 - _out.start


cdef void _put_number(int64_t number) noexcept nogil:
    cdef char[DIGITS_MAX] digits
    _put_arg(digits, write_integer(digits, number))


cdef void _begin(const char* name, const char* record, size_t arguments) noexcept nogil:
    """Writes a command's name and key; `arguments` more arguments will follow."""
    cdef char[DIGITS_MAX] digits
    append(&_out, b"*", 1)
    append(&_out, digits, write_integer(digits, 2 + arguments))
    append(&_out, b"\r\n", 2)
    _put_arg(name, strlen(name))
    _put_arg(key_of(record), key_bytes(record))


cdef class KeyCommands:
    """Each `step()` returns the next commands; `goes_on` says whether there may be more.

    The table must not change between steps.
    """

    cdef Table _table
    cdef size_t _index, _position  # position of the next key
    cdef const char* _record  # the current key
    cdef size_t _left  # its elements still to write
    cdef hashes.Cursor _fields
    cdef sets.Cursor _members
    cdef zsets.Cursor _scored
    cdef readonly bint goes_on

    def __init__(self, Table table not None):
        self._table, self.goes_on = table, True

    def step(self, size_t bytes_max):
        """Returns about `bytes_max` bytes of commands, the number of keys completed, and a key or None.

        The step stops early at a key whose value cannot be written here, and returns that key.
        """
        cdef size_t count = 0
        other = None
        clear(&_out)
        while _out.size < bytes_max:
            if not self._left:
                self._record = following(self._table.data, &self._index, &self._position)
                if self._record == NULL:
                    self.goes_on = False
                    break
                if not self._open():
                    other = PyBytes_FromStringAndSize(key_of(self._record), key_bytes(self._record))
                    break
            if self._left:
                self._put_elements(min(self._left, <size_t> ELEMENTS_MAX))
            if not self._left:
                count += 1
                if self._record[0] & TIMED:
                    _begin(b"PEXPIREAT", self._record, 1)
                    _put_number(expiry_of(self._record))
        return PyBytes_FromStringAndSize(_out.start, _out.size), count, other

    cdef bint _open(self) noexcept:
        """Starts the current key and writes it if it is a string; False if it cannot be written here."""
        cdef const char* record = self._record
        cdef Text text
        if string_at(record, &text):
            _begin(b"SET", record, 1)
            _put_arg(text.start, text.size)
            return True
        if hashes.is_hash(record) and not hashes.next_expiry(record):
            self._left = hashes.hash_length(record)
            hashes.open_cursor(&self._fields, record, 0)
        elif lists.is_list(record):
            self._left = lists.list_length(record)
        elif sets.is_set(record):
            self._left = sets.set_length(record)
            sets.open_cursor(&self._members, record)
        elif zsets.is_zset(record):
            self._left = zsets.zset_length(record)
            zsets.open_cursor(&self._scored, record, 0, self._left)
        return self._left != 0

    cdef void _put_elements(self, size_t count) noexcept:
        """Writes one command with the next `count` elements."""
        cdef char[DOUBLE_BYTES_MAX] score
        cdef hashes.Field field = hashes.Field(NULL, 0, NULL, 0, 0)
        cdef sets.Member member = sets.Member(NULL, 0, 0, 0)
        cdef zsets.Member scored = zsets.Member(NULL, 0, 0)
        cdef lists.Cursor items  # not kept between steps: it may point into a buffer that all lists share
        cdef Item item = Item(NULL, 0)
        cdef size_t _
        self._left -= count
        if hashes.is_hash(self._record):
            _begin(b"HMSET", self._record, 2 * count)
            for _ in range(count):
                hashes.next_field(&self._fields, &field)
                _put_arg(field.name, field.name_size)
                _put_arg(field.text, field.size)
        elif lists.is_list(self._record):
            _begin(b"RPUSH", self._record, count)
            lists.open_cursor(&items, self._record, lists.list_length(self._record) - self._left - count, count)
            while lists.next_item(&items, &item):
                _put_arg(item.text, item.size)
        elif sets.is_set(self._record):
            _begin(b"SADD", self._record, count)
            for _ in range(count):
                sets.next_member(&self._members, &member)
                if member.text == NULL:
                    _put_number(member.number)
                else:
                    _put_arg(member.text, member.size)
        else:
            _begin(b"ZADD", self._record, 2 * count)
            for _ in range(count):
                zsets.next_member(&self._scored, &scored)
                _put_arg(score, write_double(score, scored.score))
                _put_arg(scored.text, scored.size)
